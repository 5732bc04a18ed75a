"""Which events of a daemon become entries of the history."""

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT
from hacore.core.documents.progress import describe_stall, name_stall
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Document, Read, Snapshot
from hacore.node.history.cluster_history import UNOBSERVED_EVENT
from hacore.node.history.observer import REPEAT_AFTER_S, DaemonObserver


def test_failure_that_recurs_at_each_check_is_recorded_rarely() -> None:
    observer = DaemonObserver("n1")

    def is_recorded(at_s: float, event: str = "operation_failed", sid: str = "ocf:a", problem: str = "code 5") -> bool:
        return bool(observer.observe(EmitEvent(event, {"sid": sid, "problem": problem}), None, at_s))

    assert is_recorded(0)
    assert is_recorded(1, sid="ocf:b")
    assert not is_recorded(6)
    assert is_recorded(REPEAT_AFTER_S)
    assert is_recorded(REPEAT_AFTER_S + 1, problem="code 6")
    assert is_recorded(REPEAT_AFTER_S + 2, "service_started")
    assert is_recorded(REPEAT_AFTER_S + 3, problem="code 6")


def test_hang_is_recorded_once_for_the_services_that_it_hides() -> None:
    records = {"proc:a": {"node": "n1", "state": "started"}, "proc:b": {"node": "n1", "state": "stopped"}}
    documents = {STATUS: Document({"services": records}, 1)}
    observer = DaemonObserver("n1")

    def read(revision: int, hangs: dict[str, bool]) -> list[tuple[str, list[str]]]:
        snapshot = Snapshot(documents | {HANGS_REPORT.key("n1"): Document(hangs, revision)}, revision)
        return [(entry.event, entry.services) for entry in observer.observe(Read(()), snapshot, revision)]

    assert read(1, {}) == []
    assert read(2, {"disk": False}) == [(UNOBSERVED_EVENT, ["proc:a"])]
    assert read(3, {"disk": True}) == []


def test_crm_records_once_that_a_stalled_lrm_hides_services() -> None:
    documents = {STATUS: Document({"services": {"proc:a": {"node": "n1", "state": "started"}}}, 1)}
    observer = DaemonObserver("n1", "boot")

    def read(revision: int, *daemons: str) -> list[tuple[str, list[str]]]:
        defects = Document({name_stall(daemon): describe_stall(daemon) for daemon in daemons}, revision)
        snapshot = Snapshot(documents | {DEFECTS_REPORT.key("n1"): defects}, revision)
        return [(entry.event, entry.services) for entry in observer.observe(Read(()), snapshot, revision)]

    assert read(1) == [("node_started", [])]
    assert read(2) == read(3, "crm") == []
    assert read(4, "lrm") == [(UNOBSERVED_EVENT, ["proc:a"])]
    assert read(5, "lrm") == []
