"""The search for local data examines a service often only after its own change."""

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.node.reports import data_watch
from hacore.node.reports.data_watch import LONGEST_INTERVAL_S, LocalDataCollector
from hacore.services.data_search import DataSearch


def make_duties(*sids):
    status = Status(services={sid: ServiceRecord("started", "a", "1", running=True) for sid in sids})
    resources = {sid: Resource("a", config={"command": "sleep 1"}) for sid in sids}
    return NodeDuties("a", status, resources, LrmStatus(), Settings())


def test_new_service_does_not_repeat_the_search_of_the_others(tmp_path, monkeypatch):
    searched = []
    clock_s = [0.0]
    monkeypatch.setattr(data_watch, "now_s", lambda: clock_s[0])
    monkeypatch.setattr(DataSearch, "find_local", lambda search, *_: searched.append(search._sid) or [])
    collector = LocalDataCollector(tmp_path)

    def collect(after_s, *sids):
        clock_s[0] += after_s
        searched.clear()
        collector.collect(make_duties(*sids))
        return searched.copy()

    for _ in range(8):
        assert collect(collector.interval_s, "proc:old") == ["proc:old"]
    assert collector.interval_s == LONGEST_INTERVAL_S
    both = ["proc:old", "proc:new"]
    assert collect(0, *both) == ["proc:new"]
    assert [collect(collector.interval_s, *both) for _ in range(5)] == [["proc:new"]] * 3 + [both] * 2
