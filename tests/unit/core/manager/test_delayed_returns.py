"""The forecast of returns, for the delays that last too long for a simulation, or need an exact state."""

from __future__ import annotations

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.manager_status import CrashLoop, NodeFailure
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.manager.dry_run import plan, with_documents
from hacore.core.manager.queries import find_delayed_returns, read_state
from hacore.core.protocol.service_results import WHOLE, Health, RunningAction
from hacore.services.registry import describe_service
from tests.unit.core.manager.cluster_state import WEB, ClusterState

DB = "proc:db"


def make_cluster() -> ClusterState:
    """Return a cluster in which WEB runs on n1, and prefers n2."""
    cluster = ClusterState(rules={"home": NodeAffinity([WEB], {"n2": 1})})
    cluster.add_running(WEB)
    cluster.answer("success")
    return cluster


def test_move_that_is_due_is_no_delayed_return() -> None:
    cluster = make_cluster()
    cluster.status.failures["n3"] = {"": 1}
    assert find_delayed_returns(read_state(cluster.snapshot())) == {}


def test_return_after_a_slow_start() -> None:
    cluster = make_cluster()
    cluster.add(WEB, "started")
    cluster.put_report(WEB, health={WHOLE: Health("starting", action=RunningAction("start", 0.0, None))})
    assert find_delayed_returns(read_state(cluster.snapshot())) == {WEB: "n2"}


def test_return_once_the_failure_of_a_companion_is_forgotten() -> None:
    cluster = make_cluster()
    cluster.add_running(DB, request_id="8")
    cluster.answer("success", "8")
    cluster.resources[DB].failback = False
    cluster.rules["pair"] = ResourceAffinity([WEB, DB], "positive")
    cluster.status.failures["n2"] = {DB: 1}
    cluster.status.overcome_failures = [NodeFailure("n2", DB)]
    assert find_delayed_returns(read_state(cluster.snapshot())) == {WEB: "n2", DB: "n2"}


def test_plan_has_the_return_of_a_crashing_service_only_if_the_change_affects_it() -> None:
    cluster = make_cluster()
    cluster.status.crash_loops[WEB] = CrashLoop(2, is_looping=True)
    unchanged = plan(cluster.snapshot(), lambda seen: seen, describe=describe_service)
    assert (unchanged.events, unchanged.nodes) == ((), {WEB: "n1"})
    rules = {RULES: dump({"home": NodeAffinity([WEB], {"n3": 1})})}
    changed = plan(cluster.snapshot(), lambda seen: with_documents(seen, rules), describe=describe_service)
    assert (changed.events[-1].fields["node"], changed.nodes) == ("n3", {WEB: "n3"})
