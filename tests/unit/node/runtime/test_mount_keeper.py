"""A search for the mounts of services that hangs, as on a stalled disk."""

import threading

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.node.runtime import mount_keeper
from hacore.services import data_mounts


def test_hanging_search_is_reported_and_delays_no_round(tmp_path, monkeypatch):
    disk_answers = threading.Event()
    monkeypatch.setattr(data_mounts, "has_data_mounts", lambda: not disk_answers.wait())
    monkeypatch.setattr(mount_keeper, "OVERDUE_S", -1.0)
    status = Status(services={"proc:db": ServiceRecord("started", "alpha", "1", running=True)})
    duties = NodeDuties("alpha", status, {"proc:db": Resource("alpha")}, LrmStatus(), Settings())
    keeper = mount_keeper.MountKeeper(tmp_path, "alpha", dict, lambda: None)
    try:
        keeper.observe(duties)
        keeper.observe(duties)
        assert [task.failure for task in keeper.safety_tasks.values()] == ["TimeoutError"]
    finally:
        disk_answers.set()
