"""The migrations as functions. tests/unit/admin/cli/test_old_formats.py runs them on the data of old releases."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.migrations import FIRST_FORMAT, FORMAT, migrate
from hacore.core.protocol.requests import JSON

NAMES = st.sampled_from(["a", "nodes", "type", "crash_loops", "first_cause", "detail", "lock", "reset_if_fenced"])
VALUES = st.recursive(
    st.booleans() | st.integers() | NAMES | st.sampled_from(["node-affinity", "node-avoidance"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=8,
)


@given(st.dictionaries(st.sampled_from(["resources", "rules", "members", "manager/status", "upgraded/a"]), VALUES))
def test_any_documents_are_converted_only_once(documents: dict[str, JSON]) -> None:
    migrated = migrate(documents, FIRST_FORMAT)
    assert migrate(migrated, FIRST_FORMAT) == migrated
    assert migrate(documents, FORMAT) == documents


def test_invalid_and_unknown_parts_stay() -> None:
    services = {"proc:a": {"node": 7, "later": True, "lock": "backup"}, "proc:b": "damaged"}
    documents = {"resources": services, "rules": {"r": {"type": "node-avoidance", "nodes": ["a"]}}, "members": [7]}
    converted = {"proc:a": {"node": 7, "later": True}, "proc:b": "damaged"}
    assert migrate(documents, FIRST_FORMAT) == documents | {"resources": converted}


@pytest.mark.parametrize(
    ("rule", "is_kept"),
    [
        ({"type": "node-affinity", "nodes": {"gone": 1}, "strict": True}, True),
        ({"type": "node-affinity", "nodes": {"gone": 1}, "strict": True, "disable": True}, False),
        ({"type": "node-affinity", "nodes": {"gone": 1}}, False),
        ({"type": "node-avoidance", "nodes": ["gone"], "strict": True}, False),
    ],
)
def test_rule_of_removed_nodes_stays_if_it_keeps_a_service_from_running(rule: JSON, is_kept: bool) -> None:
    rules = migrate({"members": ["a"], "rules": {"r": rule}}, FIRST_FORMAT)["rules"]
    assert rules == ({"r": rule} if is_kept else {})
