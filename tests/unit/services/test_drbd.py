"""The type ``drbd``, with stand-ins for its programs. FILES is output of drbd-utils 9.22 for DRBD 8.4.11."""

from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.operations.driver import Part, ServiceError, StartRefusedError
from hacore.node.runtime.replica_collector import ReplicaCollector
from hacore.node.runtime.replica_keeper import ReplicaKeeper
from hacore.services import drbd
from hacore.services.drbd import DrbdDriver
from hacore_lab.local.sqlite import SqliteStore
from hacore_lab.testing import ServiceCalls
from tests.support.processes import run_with_title
from tests.support.service_handle import ServiceHandle, fails, open_local

SID = "drbd:shop"
FILES = """\
# resource shop on beta: not ignored, not stacked
# defined at /etc/drbd.d/shop.res:1
resource shop {
    on alpha {
        disk {
            fencing      resource-and-stonith;
        }
        device           /dev/drbd0 minor 0;
        disk             /dev/disk/by-id/LOCAL;
        meta-disk        internal;
        address          ipv4 192.0.2.1:7789;
    }
    on beta {
        disk {
            fencing      resource-and-stonith;
        }
        device           /dev/drbd0 minor 0;
        disk             /dev/disk/by-id/LOCAL;
        meta-disk        internal;
        address          ipv4 192.0.2.2:7789;
    }
    net {
        protocol           C;
    }
    disk {
        fencing          resource-and-stonith;
    }
    handlers {
        fence-peer       "/usr/bin/hacore node claim drbd:$DRBD_RESOURCE && exit 4 || exit 1";
    }
}
"""
PROTOCOL = "protocol           C;"


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The output of a stand-in for drbdadm, on a machine whose resource is down."""
    for name, script in {"drbdadm": f"/bin/cat {tmp_path}/files", "drbdsetup": "echo exists -", "hacore": ""}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "module").write_text("version: 8.4.11 (api:1/proto:86-101)\n")
    (tmp_path / "files").write_text(FILES.replace("/usr/bin/", f"{tmp_path}/"))
    (tmp_path / "hacore.toml").touch()
    monkeypatch.setattr(drbd, "HANDLER_DIR", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(drbd, "MODULE_STATUS", tmp_path / "module")
    return tmp_path / "files"


@pytest.fixture
def driver(files: Path) -> DrbdDriver:
    return DrbdDriver(files.parent, "alpha")


def test_configuration_of_the_guide_is_accepted(files: Path, driver: DrbdDriver) -> None:
    files.write_text(files.read_text().replace("on alpha", "on alpha.example.org"))
    driver.check_recovery(SID, {})
    report = driver.read_replica(SID, {})
    assert report
    assert (report.nodes, report.link, report.is_current) == (("alpha", "beta"), "down", False)
    driver.check_prerequisites(SID, {})


@pytest.mark.parametrize(
    ("old", "new", "fix"),
    [
        (PROTOCOL, "protocol           A;", "set net { protocol C; }"),
        (PROTOCOL, "allow-two-primaries yes;", "set net { allow-two-primaries no; }"),
        (PROTOCOL, "after-sb-0pri    discard-younger-primary;", "set net { after-sb-0pri disconnect; }"),
        (PROTOCOL, "become-primary-on both;", "remove become-primary-on"),
        ("resource-and-stonith", "resource-only", "set disk { fencing resource-and-stonith; }"),
        ("|| exit 1", "|| exit 4", "set handlers { fence-peer"),
        ("/hacore node", "/missing node", "set handlers { fence-peer"),
        ("/hacore node", "/hacore -C /missing node", "the directory of hacore.toml"),
        ("fence-peer ", "split-brain ", "set handlers { fence-peer"),
    ],
)
def test_unsafe_line_is_refused_with_its_fix(files: Path, driver: DrbdDriver, old: str, new: str, fix: str) -> None:
    files.write_text(files.read_text().replace(old, f'{new}\n shared-secret "s3cret";' if ";" in new else new, 1))
    with pytest.raises(ServiceError) as at_add:
        driver.check_recovery(SID, {})
    with pytest.raises(StartRefusedError) as at_start:
        driver.start(SID, {})
    assert fix in str(at_add.value)
    assert "s3cret" not in str(at_add.value)
    report = driver.read_replica(SID, {})
    assert str(at_add.value) == str(at_start.value) == f"{SID}: {report and report.risk}"


def test_node_that_the_resource_does_not_name_is_refused(files: Path) -> None:
    with pytest.raises(StartRefusedError, match="`on node1`"):
        DrbdDriver(files.parent, "node1").start(SID, {})


def test_without_the_module_nothing_runs_or_starts(files: Path) -> None:
    files.with_name("module").unlink()
    driver = ServiceCalls(files.parent, "alpha")
    assert not driver.probe(SID, {})
    driver.stop(SID, {}, None)
    with pytest.raises(StartRefusedError, match="modprobe drbd"):
        driver.start(SID, {})


DRBDSETUP = """#!/bin/sh
cd "$(dirname "$0")"
case $1 in
    events2) echo "exists resource role:$(cat role) suspended:no"; echo "exists device minor:0 disk:$(cat disk)" ;;
    show) cat files ;;
    secondary) [ ! -e busy ] && echo Secondary > role ;;
esac
"""


@pytest.fixture
def primary(files: Path) -> ServiceHandle:
    """A resource that is primary here. It stays so while the file ``busy`` exists."""
    files.with_name("drbdsetup").write_text(DRBDSETUP)
    files.with_name("role").write_text("Primary")
    files.with_name("disk").write_text("UpToDate")
    return open_local(files.parent, SID)


def test_stop_demotes_the_resource(files: Path, primary: ServiceHandle) -> None:
    assert (primary.probe(), primary("probe_copy")) == (True, True)
    primary.stop()
    assert files.with_name("role").read_text().strip() == "Secondary"


def test_resource_that_stays_primary_fails_the_stop(
    files: Path, primary: ServiceHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drbd, "MIN_STOP_S", 0.0)
    files.with_name("busy").touch()
    with pytest.raises(ServiceError, match="drbdsetup secondary 0"):
        primary("stop", 0)


def test_promotion_that_waits_for_the_handler_fails_the_stop(
    files: Path, primary: ServiceHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The resource is still secondary, but it can become primary at any moment."""
    monkeypatch.setattr(drbd, "MIN_STOP_S", 0.0)
    files.with_name("drbdsetup").write_text(DRBDSETUP.replace("minor:0", "minor:9999"))  # no other test has that minor
    with run_with_title("drbdsetup-84 primary 9999"), fails("start"):
        primary("stop", 0)
    primary.stop(0)


@pytest.mark.usefixtures("primary")
def test_primary_without_its_peer_keeps_the_peer_from_starting(files: Path) -> None:
    SqliteStore.create(files.with_name("store"))
    status = Status(replicas={SID: [SID]})
    duties = NodeDuties("alpha", status, {SID: Resource("alpha")}, LrmStatus("active", 0), Settings())
    with closing(SqliteStore(files.with_name("store"), 60)) as store:
        alpha, beta = (ReplicaKeeper(files.parent, node, lambda: store, print) for node in ("alpha", "beta"))
        beta.require_current([Part(SID, {})])
        assert list(ReplicaCollector(alpha, 1).collect(duties)) == [SID]
        alpha.require_current([Part(SID, {})])
        with pytest.raises(StartRefusedError):
            beta.require_current([Part(SID, {})])
