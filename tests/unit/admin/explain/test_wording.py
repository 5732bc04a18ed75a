"""The history and notifications have a plain sentence for everything that they show by default."""

import re

from hacore.admin.api.history import report_history
from hacore.admin.explain.vocabulary import COMMANDS
from hacore.admin.explain.wording import ROW_REASONS, SENTENCES, describe_entry, is_internal
from hacore.core.documents.instructions import INSTRUCTION_TYPES
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.cluster_history import CHANGES, DOCUMENT_BY_EVENT, ClusterHistory, Entry
from hacore.node.history.event_types import EVENTS, INFO, STATE_SEVERITY
from hacore.node.history.observer import DaemonObserver


def test_each_shown_event_has_a_plain_sentence() -> None:
    events = {name for name, kind in EVENTS.items() if kind.severity < INFO}
    events |= {name for name, key in DOCUMENT_BY_EVENT.items() if key != CHANGES}
    shown = {*STATE_SEVERITY, *((name, "") for name in events - {event for event, _ in STATE_SEVERITY})}
    for event, to in shown - {("master_changed", "")}:
        text = describe_entry(ClusterHistory(), Entry(0, "n1", event, node="n1", about={"to": to}))
        assert not re.search(r"CRM|LRM|master|heartbeat|=", text), text
    assert {key.split()[0] for key in SENTENCES} <= {*EVENTS, *DOCUMENT_BY_EVENT}


def test_each_command_and_reason_exists() -> None:
    assert COMMANDS.keys() == set(INSTRUCTION_TYPES.values())
    assert ROW_REASONS.keys() <= {name for id_ in TABLES["service"].by_id for name in (id_, id_.rpartition(".")[2])}


def test_node_is_not_online_again_without_a_new_heartbeat() -> None:
    steps = [("unknown fence", 5.0), ("fence unknown", 0.0), ("unknown online", 5.0), ("online unknown", 5.0)]
    entries = [
        Entry(
            9, "n1", "node_state", at, node="n2", about=dict(zip(("from", "to"), way.split(), strict=True)), since_s=s
        )
        for at, (way, s) in enumerate([*steps, ("unknown online", 60.0)])
    ]
    assert [is_internal(ClusterHistory(entries), entry) for entry in entries] == [False, False, True, True, False]


def test_failure_has_its_reason_and_is_listed_once_until_a_start() -> None:
    attempt = [("operation_failed", {"problem": "not found"}), ("start_failed", {})]
    events = [*attempt, *attempt, ("service_started", {}), *attempt, attempt[0]]
    entries = [Entry(at, "n1", event, at, ["proc:a"], "n1", about) for at, (event, about) in enumerate(events)]
    assert [entry.text for entry in report_history(ClusterHistory(entries), "", 0.0, None).entries] == [
        "proc:a could not be started on n1 (2 times): not found",
        "proc:a started on n1",
        "proc:a could not be started on n1: not found",
        "proc:a had a problem on n1: not found",
    ]


def test_aborted_start_is_not_listed_as_a_problem() -> None:
    observer = DaemonObserver("n1")
    failure = EmitEvent("operation_failed", {"sid": "ocf:a", "problem": "was aborted"})
    abort = EmitEvent("start_aborted", {"sid": "ocf:a"})
    entries = [*observer.observe(failure, None, 1.0), *observer.observe(abort, None, 2.0)]
    shown = report_history(ClusterHistory(entries), "", 0.0, None).entries
    assert [entry.event for entry in shown] == ["start_aborted"]
