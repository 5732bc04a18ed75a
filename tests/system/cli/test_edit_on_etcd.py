"""``hacore edit`` with a real etcd."""

import shlex
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.api.store_access import read
from hacore.admin.cli import main
from hacore.core.documents.schema import resources_of
from hacore.node.stores.etcd import EtcdStore
from tests.support.clusters.process_cluster import hacore_command
from tests.support.etcd.member import MAX_WAIT_S, needs_etcd, one_member, wait_for_answer
from tests.system.cli.test_doctor_on_etcd import TRIAL
from tests.unit.cli.healthy_host import HealthyHost

WEB = "proc:web"


@pytest.mark.slow
@needs_etcd
def test_edit_keeps_a_secret_and_a_concurrent_change(
    host: HealthyHost, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    cluster, editor = host.cluster, tmp_path / "editor.sh"
    other_command = shlex.join(hacore_command(cluster.directory, "set", WEB, "--comment", "meanwhile"))
    editor.write_text(f'sed -i s/serve/serve2/ "$1" && {other_command}')
    with one_member(tmp_path_factory.mktemp("etcd")) as member, closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
        host.write(f'node = "node1"\n{TRIAL}[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n')
        wait_for_answer(store)
        cluster.run_ok("cluster", "create", "--node", "node1", "--set", "timing.store_timeout=2s")
        cluster.run_ok("add", WEB, "--command", "serve", "--set", "environment.TOKEN=s3cret", "--no-wait")
        words = ["-C", str(cluster.directory), "edit", "--no-wait"]
        result = CliRunner().invoke(main, words, input="y\n", env={"VISUAL": f"sh {editor}"})
        web = resources_of(read(store))[WEB]
    assert result.exit_code == 0, result.output
    assert "s3cret" not in result.output
    assert (web.config, web.comment) == ({"command": "serve2", "environment": {"TOKEN": "s3cret"}}, "meanwhile")
