"""`hacore apply` and `move` as a pipeline uses them, with real daemons."""

import socket
from pathlib import Path

from hacore.admin.cli.json_output import ErrorKind
from tests.support.cluster_operator import expect_error
from tests.system.runtime.running_clusters import QUICK_TIMING, run_cluster

FILE = """\
[services."proc:app"]
command = "exec sleep 1000"
shared_storage = false
health = {{ {app}, interval = "0.2s", retries = 1, start_period = "1s" }}

[services."group:shop"]
members = ["proc:first", "proc:second"]
shared_storage = false
first.command = "exec sleep 1001"
first.health = {{ {first}, interval = "0.2s", retries = 1, start_period = "1s" }}
second.command = "exec sleep 1002"
"""


def test_wrong_health_check_fails_the_pipeline(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    with run_cluster(tmp_path, timing=QUICK_TIMING) as cluster, socket.create_server(("127.0.0.1", 0)) as server:
        operator = cluster.operator
        right = f'tcp = "127.0.0.1:{server.getsockname()[1]}"'
        server.listen(10_000)

        def apply(app: str = right, first: str = right) -> None:
            path.write_text(FILE.format(app=app, first=first))
            operator.apply(path)

        apply()
        operator.apply(path, prune=True, stop=True)
        assert not cluster.running_services()

        node = operator.status().services["proc:app"].node
        assert operator.move("proc:app").node != node

        with expect_error(ErrorKind.FAILED, "proc:app", "chek-app"):
            apply(app='command = "chek-app"')
        with expect_error(ErrorKind.FAILED, "proc:first", "127.0.0.1:1"):
            apply(first='tcp = "127.0.0.1:1"')
        apply()
        with expect_error(ErrorKind.FAILED, "proc:app", "127.0.0.1:1"):
            operator.set("proc:app", health_tcp="127.0.0.1:1")
