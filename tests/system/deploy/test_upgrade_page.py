"""Updates machines from the last release node by node, as docs/upgrade.md describes, and goes back."""

import json
import shutil
from pathlib import Path

import pytest

from benchmarks.builds import LAST_RELEASE
from hacore import __version__
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.documents.document_keys import FORMAT_KEY
from hacore.core.documents.migrations import FORMAT
from hacore.core.protocol import previous_release
from hacore.linux.external_programs import try_program
from hacore.services.unit.start_condition import FILE_NAME, UNIT_DIRECTORY
from tests.support.needs import require
from tests.support.packages import provide_release_package
from tests.support.systemd_machine import ROOT
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    UPDATES,
    DeployedCluster,
    read_steps,
)

HAS_HISTORY = try_program("git", "-C", str(ROOT), "cat-file", "-e", LAST_RELEASE)
pytestmark = [*DEPLOY_MARKS, require("the git history with the last release", is_met=HAS_HISTORY), pytest.mark.search]

UNITS = r"""
cd /etc/systemd/system
install='[Install]\nWantedBy=multi-user.target\n'
printf "[Service]\nExecStart=sleep 86399\n$install" > job.service
printf "[Socket]\nListenStream=/run/job.socket\n$install" > job.socket
printf "[Timer]\nOnActiveSec=1\n$install" > job.timer
printf "[Service]\nExecStart=sleep 86398\n$install" > db.service
printf '[Unit]\nRequires=db.service\nAfter=db.service\n' > shop.service
printf "[Service]\nExecStartPre=systemctl is-active db\nExecStart=sleep 86397\n$install" >> shop.service
systemctl daemon-reload
"""
"""shop.service starts only with db.service, which is a later member of its group."""
UNIT_NAMES = ("job.service", "job.socket", "job.timer", "db.service", "shop.service")
UPDATE = "apt-get install -y ./hacore_*.deb"
DOWNGRADE = "apt-get install -y --allow-downgrades /srv/shared/old.deb"
OLD_SERVICES = """
hacore add proc:web --node beta --if-isolated reset --comment 'the shop' \\
    --command 'exec python3 -m http.server 8000 --bind 127.0.0.1'
hacore add unit:job --node gamma
hacore add group:shop --node gamma --members unit:shop,unit:db
hacore add proc:off --node alpha --command 'exec sleep 86400' --state stopped
hacore set proc:web --apart unit:job
/usr/lib/hacore/bin/python -c "
from pathlib import Path
from hacore.node.config.machine import open_store
open_store(Path('/etc/hacore'), 10).transact({}, {'replica/record/data': {'current': ['gamma']}})"
"""


@pytest.fixture(scope="session")
def old_package() -> Path:
    return provide_release_package()


def test_way_from_the_last_release_and_back(cluster: DeployedCluster, old_package: Path) -> None:
    set_up_old_cluster(cluster, old_package)
    check_rollback(cluster)
    processes = find_processes(cluster)
    assert [name for name, pid in processes.items() if pid] == ["beta", "gamma"]

    for name in cluster.machines:
        cluster.run_ok(name, UPDATE)
        cluster.settle()
        assert find_processes(cluster) == processes
    assert (cluster.running_versions(), find_processes(cluster)) == (dict.fromkeys(processes, __version__), processes)
    cluster.wait_for_success(cluster.machines["beta"], f"hacore cluster document {FORMAT_KEY}")
    cluster.wait_for("the migration", lambda: cluster.operate("beta").read_document(FORMAT_KEY) == {"number": FORMAT})
    check_documents(cluster)
    check_late_downgrade(cluster)

    cluster.set_version("99.1")
    cluster.run_section(*next(step for step in read_steps(UPDATES) if step[0].startswith("Update all")))
    assert (cluster.running_versions(), find_processes(cluster)) == (dict.fromkeys(processes, "99.1"), processes)

    cluster.operate("alpha").move("proc:web", "alpha")
    assert [*cluster.find_web_service()] == ["alpha"], "the new version can stop what the old one has started"
    cluster.operate("alpha").move("group:shop", "beta")
    enable_units(cluster)
    check_removal(cluster)
    assert not cluster.reset_machines()


def enable_units(cluster: DeployedCluster) -> None:
    """Enable and start all units on all machines, as a configuration tool would."""
    processes = find_processes(cluster)
    for machine in cluster.machines.values():
        for unit in UNIT_NAMES:
            cluster.wait_for_success(machine, f"systemctl show -P DropInPaths {unit} | grep -q {FILE_NAME}")
    cluster.run_on_all(f"systemctl enable {' '.join(UNIT_NAMES)}; systemctl start job job.timer db shop")
    assert find_processes(cluster) == processes


def check_units_are_released(cluster: DeployedCluster, name: str) -> None:
    """Check that the units are disabled on this machine, and have no start condition."""
    enabled = cluster.run(name, f"systemctl is-enabled {' '.join(UNIT_NAMES)}").stdout.split()
    assert enabled == ["disabled"] * len(UNIT_NAMES)
    assert FILE_NAME not in cluster.run_ok(name, f"systemctl show -P DropInPaths {' '.join(UNIT_NAMES)}")
    assert cluster.run_ok(name, f"find {UNIT_DIRECTORY} -name {FILE_NAME}") == ""


def check_removal(cluster: DeployedCluster) -> None:
    """Remove the package from alpha, which has no unit, and boot it."""
    cluster.operate("alpha").stop("proc:web")
    cluster.run_ok("alpha", "apt-get remove -y hacore")
    check_units_are_released(cluster, "alpha")
    cluster.take_down("alpha", "systemctl reboot")
    cluster.machines["alpha"].boot()
    assert not cluster.machines["alpha"].has(f"systemctl is-active {' '.join(UNIT_NAMES)}")


def check_rollback(cluster: DeployedCluster) -> None:
    """Update all machines but one, and downgrade them again. The units run on the second one."""
    processes = find_processes(cluster)
    for command in (UPDATE, DOWNGRADE):
        for name in ("beta", "gamma"):
            cluster.run_ok(name, command)
            assert find_processes(cluster) == processes
    assert cluster.running_versions() == dict.fromkeys(processes, previous_release.VERSION)
    cluster.run_ok("alpha", "hacore move group:shop beta; hacore move group:shop gamma")


def check_late_downgrade(cluster: DeployedCluster) -> None:
    """After the migration, apt refuses the old package. With dpkg, that restarts no daemon, and can be undone."""
    processes = find_processes(cluster)
    assert "cannot use this cluster's store" in cluster.run("beta", DOWNGRADE).stderr
    assert __version__ in cluster.run_ok("beta", "hacore --version")
    cluster.run_ok("beta", "dpkg -i /srv/shared/old.deb")
    assert cluster.running_versions()["beta"] == __version__
    cluster.run_ok("beta", UPDATE)
    cluster.settle()
    assert find_processes(cluster) == processes


def set_up_old_cluster(cluster: DeployedCluster, package: Path) -> None:
    shutil.copy(package, cluster.shared / "old.deb")
    cluster.run_on_all(f"apt-get install -y /srv/shared/old.deb etcd-server etcd-client\n{UNITS}")
    cluster.run_ok("alpha", "hacore cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 --node gamma=10.0.0.3")
    for name in ("beta", "gamma"):
        cluster.run_ok(name, "hacore node join root@alpha")
    cluster.run_ok("alpha", OLD_SERVICES)


def find_processes(cluster: DeployedCluster) -> dict[str, str]:
    """Return the pids of the services, by machine."""
    find = "pgrep -xf 'python3 -m http.server .*|sleep 8639.' || true"
    return {name: machine.run_ok(find) for name, machine in cluster.machines.items()}


def check_documents(cluster: DeployedCluster) -> None:
    beta = cluster.operate("beta")
    status = beta.status()
    assert {sid: (status.service_states[sid], service.node) for sid, service in status.services.items()} == {
        "group:shop": (ServiceState.RUNNING, "gamma"),
        "proc:off": (ServiceState.STOPPED, "alpha"),
        "proc:web": (ServiceState.RUNNING, "beta"),
        "unit:job": (ServiceState.RUNNING, "gamma"),
    }
    exported = beta.export()
    web = exported["services"]["proc:web"]
    assert (web["if_isolated"], web["comment"]) == ("reset", "the shop")
    assert "apart" in json.dumps(exported)
    assert beta.read_document("replica/record/data") == {"current": ["gamma"]}
