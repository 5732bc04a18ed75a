"""Notifications keep hacore's own cause, and nothing that a service, an agent or a check has printed."""

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.own_causes import OMITTED, drop_event_output, drop_output
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Health
from hacore.core.protocol.store_requests import Document, Snapshot
from tests.support.lrm_reports import make_lrm_status


def reduce_document(key: str, value: JSON) -> JSON:
    return drop_output(Snapshot({key: Document(value, 1)}, 1))[key].value


@pytest.mark.parametrize(
    ("text", "own"),
    [
        ("its main process has ended (exit code 2)", "its main process has ended (exit code 2)"),
        ("proc:web: exited right after its start: 'a: b | CANARY'", "proc:web: exited right after its start"),
        (
            "heartbeat:pgsql failed to start it: CANARY (exit code 1)",
            "heartbeat:pgsql failed to start it (exit code 1)",
        ),
        ("the service has failed: CANARY, which was cut befo", "the service has failed"),
        ("docker run: CANARY", "docker run"),
        ("health check failed: CANARY (exit code 1)", "health check failed: exit code 1"),
        ("health check failed: HTTP status 500 at [::1]:80", "health check failed: HTTP status 500 at [::1]:80"),
    ],
)
def test_texts(text: str, own: str) -> None:
    detail = {"code": "failed", "subject": "proc:web", "text": text, "output": "CANARY", "advice": "do: this"}
    report = {"services": {"proc:power": {"problem": {"detail": detail}}}}
    reduced = {"services": {"proc:power": {"problem": {"detail": {**detail, "text": own, "output": ""}}}}}
    assert reduce_document("lrm/node1", report) == reduced
    of_previous_release = {"problems": {"proc:power": {"reason": text}}}
    assert reduce_document("lrm/node1", of_previous_release) == {"problems": {"proc:power": {"reason": own}}}
    assert reduce_document("presence/node1", {"7 reason": text}) == {"7 reason": own}
    assert drop_event_output("operation_failed", {"problem": text}) == {"problem": own}
    assert drop_event_output("operation_failed", {"problem": own}) == {"problem": own}


@pytest.mark.parametrize(
    ("result", "own"),
    [
        ("CANARY (exit code 1)", "exit code 1"),
        ("CANARY at db:5432 (exit code 1)", "exit code 1"),
        ("CANARY", OMITTED),
        ("db.service has failed: CANARY", "db.service has failed"),
        ("db.service is stopped", "db.service is stopped"),
        ("timed out after 10 s", "timed out after 10 s"),
        ("Connection refused at 127.0.0.1:80", "Connection refused at 127.0.0.1:80"),
    ],
)
def test_results_of_checks(result: str, own: str) -> None:
    assert reduce_document("checks/node1", {"db": {"reason": result}}) == {"db": {"reason": own}}
    status = make_lrm_status("proc:web", "7", health={"": Health("unhealthy", result)})
    reduced = make_lrm_status("proc:web", "7", health={"": Health("unhealthy", own)})
    assert reduce_document("lrm/node1", dump(status)) == dump(reduced)
    assert drop_event_output("node_check", {"problem": result}) == {"problem": own}
    assert drop_event_output("node_check", {"problem": own}) == {"problem": own}


@pytest.mark.parametrize(
    ("error", "own"),
    [
        ("fence_a status exited with 1: Failed: CANARY; CANARY", "fence_a status exited with 1"),
        ("fence_a status timed out", "fence_a status timed out"),
        ("level 1: fence_a: 'ip' is missing", "level 1: fence_a: 'ip' is missing"),
        (
            "fence_a status exited with -9: CANARY; fence_b status exited with 1: CANARY",
            "fence_a status exited with -9; fence_b status exited with 1",
        ),
        (
            "level 1: fence_a off exited with 1: CANARY; level 2: CANARY; level 2: fence_b off timed out",
            "level 1: fence_a off exited with 1; level 2: fence_b off timed out",
        ),
    ],
)
def test_errors_of_fence_devices(error: str, own: str) -> None:
    assert reduce_document("devices/node2", {"power": ["", error]}) == {"power": ["", own]}
    for event in ("power_off_failed", "power_on_failed"):
        assert drop_event_output(event, {"node": "node1", "reason": error}) == {"node": "node1", "reason": own}
        assert drop_event_output(event, {"reason": own}) == {"reason": own}
