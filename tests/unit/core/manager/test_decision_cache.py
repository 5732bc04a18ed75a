"""The master's caches never change a decision."""

from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hacore.core.documents.document_codec import DocumentError, dump
from hacore.core.documents.document_keys import RULES, STATUS
from hacore.core.documents.load_figures import Capacity, StaticStats
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.node_reports import CHECKS_REPORT
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck, StartOrder
from hacore.core.manager import round_state, services
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.store_requests import Document, Snapshot
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import (
    NODES,
    VM,
    WEB,
    ClusterState,
    apply_decision,
    cluster_with,
    make_snapshot,
)
from tests.unit.core.manager.cluster_strategies import clusters


def check_cached_decisions(cluster: ClusterState) -> None:
    """The second decision is about the same documents, the third about what the first one wrote."""
    cache, before = DecisionCache(), cluster.snapshot()
    alone = cluster.decide(before)
    for _ in range(2):
        assert cluster.decide(before, cache) == alone
    written = apply_decision(before, alone)
    assert cluster.decide(written, cache) == cluster.decide(written)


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
        assert cluster.decide(snapshot, cache) == cluster.decide(snapshot)


def running_cluster() -> ClusterState:
    return cluster_with("started", "n1", "1", running=True)


def test_unchanged_service_is_skipped() -> None:
    cache, cluster = DecisionCache(), running_cluster()
    cluster.decide(cache=cache)
    with patch.object(services, "step", side_effect=AssertionError):
        cluster.decide(cache=cache)


def test_stop_of_a_dependent_costs_no_step_of_other_services() -> None:
    cache, cluster = DecisionCache(), running_cluster()
    cluster.add_running("proc:app", "n1", "2")
    cluster.add_running("proc:db", "n2", "3")
    rules = {"needs": StartOrder(["proc:app"], ["proc:db"], restart=True)}
    before = with_documents(cluster.snapshot(), {RULES: dump(rules)})
    cluster.decide(before, cache)
    crashed = with_documents(before, {"lrm/n2": dump(make_lrm_status("proc:db", "3", mode="active", result="down"))})
    with patch.object(services, "step", wraps=services.step) as step:
        cluster.decide(crashed, cache)
    assert {call.args[1] for call in step.call_args_list} == {"proc:app", "proc:db"}


def test_move_of_an_unrelated_service_ends_the_wait_after_a_failed_check() -> None:
    """The check may be failing on n3, too. So the service leaves only when n2 is the last node with room."""
    cache, cluster = DecisionCache(), running_cluster()
    cluster.rules = {"link": NodeCheck([WEB], CheckOfNode("true"))}
    cluster.static = StaticStats(dict.fromkeys(NODES, Capacity(1, 3 << 30)))
    cluster.resources[WEB] = Resource("n1", memory="2G")
    reports = {CHECKS_REPORT.key(node): {"link": {"state": "passing"}} for node in NODES}
    failing = {CHECKS_REPORT.key("n1"): {"link": {"state": "failing", "failed_after": ["n2"]}}}
    for number, (node, state) in enumerate([("n1", "started"), ("n3", "relocate")]):
        cluster.add(VM, "started", node, "2", running=True, resource=Resource(node, memory="2G"))
        snapshot = rewrite_documents(with_documents(cluster.snapshot(), reports | failing), number)
        assert status_of(apply_decision(snapshot, cluster.decide(snapshot, cache))).services[WEB].state == state


def test_skipping_a_service_whose_node_is_lost_is_detected() -> None:
    def rests(self: RoundState, sid: str) -> bool:
        return sid in self._skipped_steps

    cache, before, later = DecisionCache(), running_cluster(), running_cluster()
    later.lose_nodes("n1")
    snapshot = rewrite_documents(later.snapshot(), 1)
    before.decide(cache=cache)
    with patch.object(RoundState, "can_skip", rests):
        assert later.decide(snapshot, cache) != later.decide(snapshot)
    assert later.decide(snapshot, cache) == later.decide(snapshot)


def test_change_of_a_cached_record_is_detected() -> None:
    cluster = cluster_with("started", "n1", "1")
    cluster.lose_nodes("n1")

    with patch.object(round_state, "working_copy", lambda status: status), pytest.raises(AssertionError):
        check_cached_decisions(cluster)


def test_document_is_decoded_once_per_revision() -> None:
    cache = DecisionCache()
    old = Snapshot({STATUS: Document({"master": "n1"}, 1)}, 1)
    new = Snapshot({STATUS: Document({"master": "n2"}, 2)}, 2)
    assert cache.read(old, STATUS, status_of) is cache.read(old, STATUS, status_of)
    assert cache.read(new, STATUS, status_of).master == "n2"


def test_null_entry_is_reported() -> None:
    snapshot = make_snapshot({STATUS: {"services": {WEB: None}}})
    with pytest.raises(DocumentError):
        DecisionCache().status(snapshot)
