"""Documents round-trip, malformed ones are refused with document and field, and names are checked."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.document_codec import DocumentError, dump
from hacore.core.documents.document_keys import (
    COMMANDS,
    DYNAMIC_STATS,
    MEMBERS,
    RESOURCES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    lrm_key,
)
from hacore.core.documents.load_figures import (
    Capacity,
    DynamicStats,
    StaticStats,
    Usage,
    dynamic_stats_of,
    static_stats_of,
)
from hacore.core.documents.lrm_status import LrmStatus, ServiceReport, lrm_of
from hacore.core.documents.manager_status import Disarm, ServiceRecord, Status, status_of
from hacore.core.documents.names import InvalidNameError, check_node, check_sid
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.settings_document import Settings, settings_of
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.protocol.store_requests import Snapshot
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import make_snapshot

EMPTY = Snapshot({}, 0)


def test_absent_documents_do_not_share_their_defaults() -> None:
    status_of(EMPTY).nodes["n1"] = "online"
    commands_of(EMPTY).queue.append(Command(1, "arm-ha"))
    lrm_of(EMPTY, "n1").services["vm:1"] = ServiceReport(exits=1)
    assert (Status().nodes, Commands().queue, LrmStatus().services) == ({}, [], {})
    assert ServiceRecord("started", "n1", "1").failed_nodes is not ServiceRecord("started", "n1", "1").failed_nodes


@pytest.mark.parametrize("field", sorted({*LrmStatus.__struct_encode_fields__} - {"generation"}))
def test_invalid_entry_of_an_lrm_status_leaves_the_other_fields_valid(field: str) -> None:
    seen = leave_out_invalid(make_snapshot({lrm_key("n1"): {"generation": 4, field: {"vm:1": 1.5}}}))
    assert lrm_of(seen, "n1") == LrmStatus(generation=4)


READERS: dict[str, Any] = {
    STATUS: status_of,
    RESOURCES: resources_of,
    SETTINGS: settings_of,
    STATIC_STATS: static_stats_of,
    DYNAMIC_STATS: dynamic_stats_of,
    MEMBERS: node_names_of,
    COMMANDS: commands_of,
    lrm_key("n1"): lambda seen: lrm_of(seen, "n1"),
}
RECORDS = {"vm:1": ServiceRecord("migrate", "n1", "4", target="n2")}
EXAMPLES = {
    STATUS: Status("n1", {"n1": "online"}, RECORDS, ["n2"], Disarm("freeze", "deferred"), 4),
    RESOURCES: {"proc:a": Resource("n1", config={"command": ["sleep", "9"], "deep": {"x": [1, None]}})},
    SETTINGS: Settings("migrate", rebalance_on_start=True, timing={"round_s": 0.2}),
    STATIC_STATS: StaticStats({"n1": Capacity(8.0, 2**33)}, {"vm:1": Capacity(0.5, 2**31)}),
    DYNAMIC_STATS: DynamicStats({"n1": Usage(1.5, 2**31)}, {"vm:1": Usage(0.25, 2**30)}),
    MEMBERS: ["n1", "n2"],
    COMMANDS: Commands(3, [Command(3, "arm-ha")]),
    lrm_key("n1"): make_lrm_status("vm:1", "4", mode="active", generation=2, result="success"),
}


@pytest.mark.parametrize("key", READERS)
def test_documents_round_trip(key: str) -> None:
    stored = msgspec.json.decode(msgspec.json.encode(dump(EXAMPLES[key])))
    found = READERS[key](make_snapshot({key: stored}))
    assert (found, dump(found)) == (EXAMPLES[key], stored)
    assert READERS[key](EMPTY) == type(found)(), "an absent document has the defaults"


@pytest.mark.parametrize(
    ("key", "value", "words"),
    [
        (STATUS, [], "document 'manager/status': Expected `object`"),
        (STATUS, {"services": {"proc:a": {"state": "started"}}}, "missing required field `node`"),
        (STATUS, {"last_request_id": "9"}, "$.last_request_id"),
        (RESOURCES, {"proc:a": {}}, "missing required field `node`"),
        (RESOURCES, {"proc:a": {"node": "n1", "state": "running"}}, "state 'running' is not one of started, stopped, "),
        (RESOURCES, {"proc:a": {"node": "n1", "max_restart": -1}}, "max_restart must be at least 0"),
        (SETTINGS, {"shutdown_policy": "none"}, "shutdown_policy 'none' is not one of conditional, "),
        (SETTINGS, {"scheduler": "fair"}, "scheduler 'fair' is not one of basic, static, dynamic"),
        (SETTINGS, {"rebalance_method": "luck"}, "rebalance_method 'luck' is not one of bruteforce, topsis"),
        (SETTINGS, {"rebalance_margin": -0.1}, "rebalance_margin must be at least 0"),
        (STATIC_STATS, {"nodes": {"n1": {"maxcpu": 4}}}, "node n1 must have processors and memory"),
        (DYNAMIC_STATS, {"services": {"vm:1": {"cpu": -4}}}, "processors and memory must be numbers of at least 0"),
        (MEMBERS, "n1", "document 'members': Expected `array`"),
        (COMMANDS, {"queue": [{"id": 1}]}, "missing required field `text`"),
    ],
)
def test_malformed_document_is_refused_with_its_name_and_field(key: str, value: Any, words: str) -> None:
    with pytest.raises(DocumentError) as refused:
        READERS[key](make_snapshot({key: value}))
    assert str(refused.value).startswith(f"document '{key}': ")
    assert words in str(refused.value)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize("sid", ["proc:web", "vm:100", "ct:a-b_c.D@1", "p2:" + "x" * 63])
def test_valid_service_id_is_accepted(sid: str) -> None:
    assert check_sid(sid) == sid


@pytest.mark.parametrize(
    "sid", ["", "web", "proc:", ":web", "Proc:web", "proc:-web", "proc:web ", "proc:a/b", "proc:web\n", "p:" + "x" * 64]
)
def test_invalid_service_id_is_refused(sid: str) -> None:
    with pytest.raises(InvalidNameError, match="bad service id"):
        check_sid(sid)


@pytest.mark.parametrize("node", ["n1", "a", "node-1", "0a", "x" * 63])
def test_valid_node_name_is_accepted(node: str) -> None:
    assert check_node(node) == node


@pytest.mark.parametrize("node", ["", "N1", "-a", "a-", "a.b", "a/b", "..", "a\n", "x" * 64, "knö"])
def test_invalid_node_name_is_refused(node: str) -> None:
    with pytest.raises(InvalidNameError, match="bad node name"):
        check_node(node)


@given(st.text(max_size=12))
def test_name_never_leaves_its_directory_or_key(name: str) -> None:
    """Names become parts of keys and of paths."""
    try:
        check_node(name)
    except InvalidNameError:
        return
    assert not set(name) & set("/.\0\n ")
    assert len(lrm_key(name).split("/")) == 2
