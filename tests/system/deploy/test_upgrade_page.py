"""Updates machines with the package of 0.3.0 node by node, as docs/howto/deploy.md describes."""

import json
import shutil
from pathlib import Path

import pytest

from benchmarks.builds import export_build
from hacore import __version__
from hacore.admin.explain.vocabulary import ServiceState
from hacore.linux.systemd_units import run_program
from tests.support.needs import require
from tests.support.systemd_machine import ROOT
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    PAGE,
    DeployedCluster,
    build_package,
    read_steps,
)

PREVIOUS_RELEASE = "4a59b715"
HAS_HISTORY = run_program("git", "-C", str(ROOT), "cat-file", "-e", PREVIOUS_RELEASE)
pytestmark = [*DEPLOY_MARKS, require("the git history with release 0.3.0", is_met=HAS_HISTORY)]

OLD_SERVICES = """
hacore add proc:web --node beta --if-isolated reset --comment 'the shop' \\
    --command 'exec python3 -m http.server 8000 --bind 127.0.0.1'
hacore add unit:job --node gamma
hacore add proc:off --node alpha --command 'exec sleep 86400' --state stopped
hacore set proc:web --apart unit:job
/usr/lib/hacore/bin/python -c "
from pathlib import Path
from hacore.node.config.machine import open_store
open_store(Path('/etc/hacore'), 10).transact({}, {'replica/record/data': {'current': ['gamma']}})"
"""


@pytest.fixture(scope="session")
def old_package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(export_build(PREVIOUS_RELEASE, tmp_path_factory.mktemp("old")))


def test_way_from_the_last_release(cluster: DeployedCluster, old_package: Path) -> None:
    set_up_old_cluster(cluster, old_package)
    processes = find_processes(cluster)
    assert [name for name, pid in processes.items() if pid] == ["beta", "gamma"]

    for name in cluster.machines:
        cluster.run_ok(name, "apt-get install -y ./hacore_*.deb")
        cluster.settle()
        assert find_processes(cluster) == processes
    assert (cluster.running_versions(), find_processes(cluster)) == (dict.fromkeys(processes, __version__), processes)
    check_documents(cluster)

    cluster.set_version("99.1")
    cluster.run_section(*next(step for step in read_steps(PAGE) if step[0].startswith("Update all")))
    assert (cluster.running_versions(), find_processes(cluster)) == (dict.fromkeys(processes, "99.1"), processes)

    cluster.operate("alpha").move("proc:web", "alpha")
    assert [*cluster.find_web_service()] == ["alpha"], "the new version can stop what the old one has started"
    assert not cluster.reset_machines()


def set_up_old_cluster(cluster: DeployedCluster, package: Path) -> None:
    shutil.copy(package, cluster.shared / "old.deb")
    unit = r"printf '[Service]\nExecStart=sleep 86399\n' > /etc/systemd/system/job.service; systemctl daemon-reload"
    cluster.run_on_all(f"apt-get install -y /srv/shared/old.deb etcd-server etcd-client\n{unit}")
    cluster.run_ok("alpha", "hacore cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 --node gamma=10.0.0.3")
    for name in ("beta", "gamma"):
        cluster.run_ok(name, "hacore node join root@alpha")
    cluster.run_ok("alpha", OLD_SERVICES)


def find_processes(cluster: DeployedCluster) -> dict[str, str]:
    """Return the pids of the services, by machine."""
    find = "pgrep -xf 'python3 -m http.server .*|sleep 86399' || true"
    return {name: machine.run_ok(find) for name, machine in cluster.machines.items()}


def check_documents(cluster: DeployedCluster) -> None:
    beta = cluster.operate("beta")
    status = beta.status()
    assert {sid: (status.service_states[sid], service.node) for sid, service in status.services.items()} == {
        "proc:off": (ServiceState.STOPPED, "alpha"),
        "proc:web": (ServiceState.RUNNING, "beta"),
        "unit:job": (ServiceState.RUNNING, "gamma"),
    }
    exported = beta.export()
    web = exported["services"]["proc:web"]
    assert (web["if_isolated"], web["comment"]) == ("reset", "the shop")
    assert "apart" in json.dumps(exported)
    assert beta.read_document("replica/record/data") == {"current": ["gamma"]}
