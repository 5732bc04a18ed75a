"""The parts of a real LRM are connected: its workers get all guards of a start. No round runs, and nothing starts."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import NEEDED_MOUNTS
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.needed_mounts import NeededMounts
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.operations.driver import Part, ServiceError, StartRefusedError
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Document, Snapshot, Unavailable
from hacore.linux.error_log import ErrorLog
from hacore.linux.file_access import make_private_directory
from hacore.node.config.machine import state_path
from hacore.node.runtime.lrm_host import LrmHost
from hacore.node.runtime.supervisor import INSTANCE_VARIABLE
from hacore.services.disk_identity import DiskUser, ForeignDiskError
from hacore_lab.local.sqlite import SqliteStore


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LrmHost]:
    create(tmp_path, ["alpha", "beta"], {})
    make_private_directory(state_path(tmp_path, "alpha"))
    monkeypatch.setenv(INSTANCE_VARIABLE, "this boot")
    monkeypatch.setattr(ErrorLog, "write_line", ErrorLog.write_line)  # the host replaces it
    host = LrmHost(Lrm("alpha", Timing()), tmp_path, os.getpid())
    yield host
    host.history.finish()
    host.trace.close()
    host.store.close()
    host.background.finish()


def test_outdated_replica_is_not_started(host: LrmHost) -> None:
    parts = [Part("drbd:r0", {})]
    host.workers.require_current(parts)
    host.store.transact({}, {record_key("drbd:r0"): {"current": ["beta"]}})
    with pytest.raises(StartRefusedError, match="beta"):
        host.workers.require_current(parts)


def test_timer_is_not_started_while_its_last_run_is_unknown(host: LrmHost, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("timed out"))
    with pytest.raises(StartRefusedError, match="last run is unknown"):
        host.workers.require_current([Part("unit:backup.timer", {})])


def test_service_is_not_started_without_the_share_that_has_its_data(host: LrmHost, tmp_path: Path) -> None:
    part = Part("proc:db", {"command": "true"})
    needed = NeededMounts(shares=frozenset({str(tmp_path / "share")}))
    host.daemon.snapshot = Snapshot({NEEDED_MOUNTS: Document({part.sid: dump(needed)}, 1)}, 1)
    with pytest.raises(ServiceError, match="not mounted"):
        host.workers.require_storage(part.sid, part.config, (), part, is_started=False)


def test_disk_is_refused_if_its_name_may_mean_another_one_here(host: LrmHost, tmp_path: Path) -> None:
    sid, config = "disk:data", {"disk": f"/dev/sdzz:{tmp_path}/data"}
    status = Status(services={sid: ServiceRecord("started", "alpha", "1", has_moved=True)})
    host.daemon.duties = NodeDuties("alpha", status, {sid: Resource("beta", config=config)}, LrmStatus(), Settings())
    driver = host.workers.get_driver(sid)
    assert isinstance(driver, DiskUser)
    with pytest.raises(ForeignDiskError):
        driver.check_disks(sid, config, check_presence=lambda: None)


@pytest.mark.parametrize("doubt", ["outage", "shutdown", "lost lock"])
def test_units_get_no_permission_from_duties_that_may_not_hold(host: LrmHost, doubt: str) -> None:
    lrm = host.daemon
    lrm.quorate = True
    assert host._get_current_duties() is lrm.duties
    if doubt == "outage":
        lrm.quorate = False
    elif doubt == "shutdown":
        lrm.signals = frozenset({"shutdown"})
    else:
        lrm.stepper.state = "lost_agent_lock"
    assert host._get_current_duties() is None
