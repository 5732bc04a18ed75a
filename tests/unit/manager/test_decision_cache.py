"""The master's caches never change a decision."""

from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hacore.core.documents.rules import StartOrder
from hacore.core.documents.schema import RULES, STATUS, DocumentError, ServiceRecord, Status, dump, status_of
from hacore.core.manager import round_state, services
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.requests import Document, Snapshot
from tests.unit.manager.cluster_state import MASTER_NODE, WEB, ClusterState, apply_decision, decide
from tests.unit.manager.cluster_strategies import clusters


def check_cached_decisions(cluster: ClusterState) -> None:
    """The second decision is about the same documents, the third about what the first one wrote."""
    cache, before = DecisionCache(), cluster.snapshot()
    alone = decide(MASTER_NODE, before, cluster.observations)
    for _ in range(2):
        assert decide(MASTER_NODE, before, cluster.observations, cache=cache) == alone
    written = apply_decision(before, alone)
    assert decide(MASTER_NODE, written, cluster.observations, cache=cache) == decide(
        MASTER_NODE, written, cluster.observations
    )


@given(clusters())
def test_cache_changes_no_decision(cluster: ClusterState) -> None:
    check_cached_decisions(cluster)


def rewrite_documents(snapshot: Snapshot, number: int) -> Snapshot:
    """The same documents with new revisions."""
    documents = snapshot.documents.items()
    return Snapshot({key: Document(old.value, 1000 * number + old.revision) for key, old in documents}, 1)


@pytest.mark.thorough
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(clusters(), min_size=2, max_size=3))
def test_cache_of_other_documents_changes_no_decision(turns: list[ClusterState]) -> None:
    cache = DecisionCache()
    for number, cluster in enumerate(turns):
        snapshot = rewrite_documents(cluster.snapshot(), number)
        assert decide(MASTER_NODE, snapshot, cluster.observations, cache=cache) == decide(
            MASTER_NODE, snapshot, cluster.observations
        )


def running_cluster() -> ClusterState:
    cluster = ClusterState()
    cluster.add_service(WEB, ServiceRecord("started", "n1", "1", running=True))
    return cluster


def test_unchanged_service_is_skipped() -> None:
    cache, cluster = DecisionCache(), running_cluster()
    decide(MASTER_NODE, cluster.snapshot(), cluster.observations, cache=cache)
    with patch.object(services, "step", side_effect=AssertionError):
        decide(MASTER_NODE, cluster.snapshot(), cluster.observations, cache=cache)


def test_stop_of_a_dependent_costs_no_step_of_other_services() -> None:
    cache, cluster = DecisionCache(), running_cluster()
    cluster.add_service("proc:app", ServiceRecord("started", "n1", "2", running=True))
    cluster.add_service("proc:db", ServiceRecord("started", "n2", "3", running=True))
    rules = {"needs": StartOrder(["proc:app"], ["proc:db"], restart=True)}
    before = with_documents(cluster.snapshot(), {RULES: dump(rules)})
    decide(MASTER_NODE, before, cluster.observations, cache=cache)
    crashed = with_documents(before, {"lrm/n2": {"mode": "active", "results": {"3": "down"}}})
    with patch.object(services, "step", wraps=services.step) as step:
        decide(MASTER_NODE, crashed, cluster.observations, cache=cache)
    assert {call.args[1] for call in step.call_args_list} == {"proc:app", "proc:db"}


def test_skipping_a_service_whose_node_is_lost_is_detected() -> None:
    def rests(self: RoundState, sid: str) -> bool:
        return sid in self.cache.skipped_steps

    cache, before, later = DecisionCache(), running_cluster(), running_cluster()
    later.lose_nodes("n1")
    snapshot = rewrite_documents(later.snapshot(), 1)
    decide(MASTER_NODE, before.snapshot(), before.observations, cache=cache)
    with patch.object(RoundState, "can_skip", rests):
        assert decide(MASTER_NODE, snapshot, later.observations, cache=cache) != decide(
            MASTER_NODE, snapshot, later.observations
        )
    assert decide(MASTER_NODE, snapshot, later.observations, cache=cache) == decide(
        MASTER_NODE, snapshot, later.observations
    )


def test_change_of_a_cached_record_is_detected() -> None:
    cluster = ClusterState()
    cluster.add_service(WEB, ServiceRecord("started", "n1", "1"))
    cluster.lose_nodes("n1")

    def uncopied(status: Status) -> Status:
        return status

    with patch.object(round_state, "working_copy", uncopied), pytest.raises(AssertionError):
        check_cached_decisions(cluster)


def test_document_is_decoded_once_per_revision() -> None:
    cache = DecisionCache()
    old = Snapshot({STATUS: Document({"master": "n1"}, 1)}, 1)
    new = Snapshot({STATUS: Document({"master": "n2"}, 2)}, 2)
    assert cache.read(old, STATUS, status_of) is cache.read(old, STATUS, status_of)
    assert cache.read(new, STATUS, status_of).master == "n2"


def test_null_entry_is_reported() -> None:
    snapshot = Snapshot({STATUS: Document({"services": {WEB: None}}, 1)}, 1)
    with pytest.raises(DocumentError):
        DecisionCache().status(snapshot)
