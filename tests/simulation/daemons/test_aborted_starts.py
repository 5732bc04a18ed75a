"""An operator's stop or move ends a start that is under way. The master's own moves wait for it."""

import pytest

from hacore.admin.cli.status_text import format_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.why import explain
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES, STATIC_STATS
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.protocol.worker_requests import Start, Stop
from hacore.core.supervision import part_machine
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim import simulated_parts
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, Symptom
from tests.simulation.daemons.health_clusters import GROUP, SERVER
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer
from tests.support.lrm_reports import list_reported

pytestmark = pytest.mark.thorough
SERVICES = pytest.mark.parametrize("sid", ["vm:1", GROUP])


@pytest.fixture(autouse=True)
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(simulated_parts._DELAYS_S, "times_out", 600.0)


def hang_in_start(sid: str, symptom: Symptom = "times_out") -> SimulatedCluster:
    """Return a cluster in which the restart of a plain service, or the repair of a group, hangs on n1."""
    cluster = SimulatedCluster(sid)
    cluster.run(cluster.timing.monitor_s)
    part = SERVER if sid == GROUP else sid
    cluster.inject("n1", sid, "start", symptom, part)
    cluster.crash(sid, part)
    cluster.run(2 * (cluster.timing.monitor_s + part_machine.SLOW_ACTION_S))
    return cluster


@SERVICES
@pytest.mark.parametrize("command", ["stop {} 10", "shutdown-cluster"])
def test_stop_ends_the_start(sid: str, command: str) -> None:
    cluster = hang_in_start(sid)
    cluster.give_command(command.format(sid))
    cluster.wait_for_state(sid, "stopped")
    assert cluster.list_events("start_aborted", "start_failed") == ["start_aborted"]
    assert not cluster.find_nodes(sid)
    assert cluster.show(sid).action is None


@SERVICES
@pytest.mark.parametrize("command", ["relocate {} n2", "migrate {} n2", "enable-node-maintenance n1"])
def test_move_ends_the_start_without_a_failure(sid: str, command: str) -> None:
    cluster = hang_in_start(sid)
    cluster.give_command(command.format(sid))
    cluster.wait_for_recovery(sid, "n1")
    assert not lrm_of(cluster.snapshot, "n1").problems
    assert cluster.show(sid).exits == 1


@SERVICES
def test_failback_waits_until_the_start_has_ended(sid: str) -> None:
    cluster = hang_in_start(sid)
    cluster.sim.write(RULES, dump({"home": prefer(sid, "n2")}))
    cluster.assert_state(60, sid, "started")
    cluster.services.faults.operations.clear()
    cluster.wait_for_start(sid, "n2", 600)
    assert not cluster.list_events("start_aborted")


@SERVICES
def test_move_waits_for_a_start_that_cannot_be_ended_and_stops_it_when_it_lands(sid: str) -> None:
    cluster = hang_in_start(sid, "hangs")
    cluster.begin_move(sid, "n2", "relocate")
    cluster.assert_state(15, sid, "relocate")
    action = cluster.show(sid).action
    assert action
    assert (action.kind, action.member, action.limit_s) == ("start", SERVER if sid == GROUP else None, AGENT_TIMEOUT_S)
    cluster.services.faults.operations.clear()
    cluster.wait_for_start(sid, "n2")


def test_status_shows_the_age_of_the_start_without_further_writes() -> None:
    cluster = hang_in_start(GROUP)
    revision = cluster.snapshot["lrm/n1"].revision
    cluster.run(30)
    assert cluster.snapshot["lrm/n1"].revision == revision
    (answer,) = lrm_of(cluster.snapshot, "n1").answers.values()
    action = answer.health[SERVER].action
    assert action
    view = ClusterView(cluster.snapshot, action.began_at_s + 12)
    assert f"start of {SERVER}: 12 s (limit 20 s)" in format_status(view, ClusterHistory(), verbose=False)
    assert f"start of {SERVER}: 12 s (limit 20 s)" in explain(view, ClusterHistory(), GROUP).text


def test_side_effect_during_the_stop_of_an_aborted_start_prevents_the_move() -> None:
    cluster = hang_in_start("ocf:1")
    present = cluster.nodes["n1"].side_effects.present
    cluster.on_request(Stop, lambda *_: present.setdefault("container:late", ""))
    cluster.begin_move("ocf:1", "n2", "relocate")
    cluster.wait_for_state("ocf:1", "started")
    assert cluster.show("ocf:1").node == "n1"
    assert list_reported(lrm_of(cluster.snapshot, "n1"), "side_effects") == {"ocf:1": ["container:late"]}


def test_rebalancing_waits_until_the_start_has_ended() -> None:
    cluster = hang_in_start(GROUP)
    cluster.configure("ct:2", Resource("n1", rebalance=False))
    cluster.wait_for_start("ct:2", "n1")
    nodes = {node: {"maxcpu": 4, "maxmem": 4} for node in cluster.nodes}
    services = {sid: {"maxcpu": 1, "maxmem": 1} for sid in (GROUP, "ct:2")}
    cluster.sim.write(STATIC_STATS, {"nodes": nodes, "services": services})
    cluster.set_settings(scheduler="static", rebalance=True)
    cluster.assert_state(60, GROUP, "started")
    cluster.services.faults.operations.clear()
    cluster.wait_for_recovery(GROUP, "n1", 120)
    assert cluster.list_events("rebalance", "start_aborted") == ["rebalance"]


def test_failback_that_is_decided_early_in_a_start_waits_for_it() -> None:
    cluster = SimulatedCluster("ct:1")
    cluster.run(cluster.timing.monitor_s)
    cluster.inject("n1", "ct:1", "start", "times_out")
    cluster.on_request(Start, lambda *_: cluster.set_rules(home=prefer("ct:1", "n2")))
    cluster.crash("ct:1")
    cluster.wait_for_state("ct:1", "relocate")
    cluster.assert_state(60, "ct:1", "relocate")
    cluster.services.faults.operations.clear()
    cluster.wait_for_start("ct:1", "n2")
    assert not cluster.list_events("start_aborted")
