"""A guest that was moved without hacore is followed. On a lost node, it waits until that node is verified to be off."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.evidence import verdicts
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.properties import SINGLE_OWNER
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.faults.truth_checker import TruthChecker, list_warnings
from hacore_lab.sim.node_links import fencing_setting
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES, SimulatedCluster, pin, violates
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "guest:1"


@pytest.fixture
def cluster() -> SimulatedCluster:
    return SimulatedCluster(SID, "ct:2")


def move_by_hand(cluster: SimulatedCluster, target: str) -> None:
    cluster.run(5)
    cluster.stop_by_hand(SID, "n1")
    cluster.services.owners[SID] = target


def move_to_n3(cluster: SimulatedCluster) -> None:
    move_by_hand(cluster, "n3")
    cluster.wait_for_state(SID, "new")


def test_guest_is_followed_and_not_taken_back(monkeypatch: pytest.MonkeyPatch) -> None:
    def migrate_to_n2() -> None:
        cluster = SimulatedCluster(SID, "ct:2")
        move_by_hand(cluster, "n2")
        cluster.start_by_hand(SID, "n2")
        cluster.run(30)
        assert cluster.is_running(SID)
        assert cluster.find_nodes(SID) == ["n2"]

    migrate_to_n2()
    monkeypatch.setattr(verdicts, "find_holder", lambda *_: "")
    with violates("SingleOwner"):
        migrate_to_n2()


def test_only_a_confirmation_after_the_move_counts() -> None:
    cluster = SimulatedCluster(SID)
    cluster.power_off("n3")
    cluster.run(20)
    cluster.confirm_off("n3")
    move_to_n3(cluster)
    cluster.assert_state(40, SID, "new")
    cluster.confirm_off("n3")
    cluster.wait_for_running(SID, within_s=10)


def test_fencing_device_replaces_the_confirmation() -> None:
    cluster = SimulatedCluster(SID, timing=Timing(reboot_s=30))
    cluster.set_settings(fencing=fencing_setting(cluster.nodes))
    cluster.cut("n3")
    move_to_n3(cluster)
    cluster.wait_for_running(SID, within_s=600)
    assert not cluster.nodes["n3"].powered


def hand_mastership_to(cluster: SimulatedCluster, name: str) -> None:
    """Pause the other CRMs until this one is master. They keep their memory."""
    pause_s = 2 * cluster.timing.lock_ttl_s
    for other, node in cluster.nodes.items():
        if other != name and node.powered:
            cluster.pause(other, "crm", pause_s)
    cluster.run(pause_s + 5)
    assert cluster.find_master() == name


def test_confirmation_does_not_count_after_another_master_has_followed() -> None:
    cluster = SimulatedCluster(SID)
    cluster.sim.checker.disabled_properties = ALL_PROPERTIES - {SINGLE_OWNER}
    cluster.power_off("n3")
    hand_mastership_to(cluster, "n1")
    cluster.confirm_off("n3")
    cluster.run(5)
    hand_mastership_to(cluster, "n2")
    cluster.boot("n3")  # without services, its LRM does not write its lock
    cluster.run(20)
    cluster.cut("n3")
    move_to_n3(cluster)
    cluster.start_by_hand(SID, "n3")
    hand_mastership_to(cluster, "n1")
    cluster.assert_state(40, SID, "new")


def start_where_registered(cluster: SimulatedCluster, sid: str = SID) -> str:
    """Start the guest without hacore, where Proxmox VE would show it. Returns that node."""
    node = cluster.nodes[cluster.services.owners[sid]]
    node.running.add(sid)
    cluster.sim.checker.on_service_running(node, sid)
    return node.name


def read_place(cluster: SimulatedCluster, sid: str = SID) -> tuple[str, str]:
    record = cluster.read_record(sid)
    return record["state"], record["node"]


def cut_when_chosen(cluster: SimulatedCluster, name: str) -> None:
    """Cut the node off before its LRM guards the guest that it has just read of. n1 returns as a further node."""

    def cut(_: object) -> None:
        cluster.boot("n1")
        cluster.cut(name)

    cluster.on_row(f"{name}/lrm", "lrm.wait.needed", cut)
    cluster.wait_until(60, lambda: cluster.nodes[name].cut_off)


def assert_waits_for_holder(cluster: SimulatedCluster, name: str) -> None:
    """The guest keeps running on the node that is cut off, and is recovered when that node is confirmed to be off."""
    cluster.run(60)
    assert (read_place(cluster), cluster.find_nodes(SID)) == (("new", name), [name])
    cluster.power_off(name)
    cluster.confirm_off(name)
    cluster.wait_for_running(SID, within_s=20)


def assert_start_on_n1_is_awaited(cluster: SimulatedCluster) -> None:
    """The stopped guest is moved back to n1 and started without hacore, and n1 is cut off."""
    cluster.services.owners[SID] = "n1"
    cluster.cut(start_where_registered(cluster))
    cluster.request(SID, "started")
    assert_waits_for_holder(cluster, "n1")


@pytest.mark.parametrize("requested", ["started", "stopped"])
@pytest.mark.thorough
def test_guest_recovered_to_its_unknown_holder_runs_once(cluster: SimulatedCluster, requested: str) -> None:
    """The holder's free lock once counted as fencing, although its LRM had never guarded the guest."""
    move_by_hand(cluster, "n3")
    start_where_registered(cluster)
    cluster.power_off("n1")
    cluster.request(SID, requested)
    cut_when_chosen(cluster, "n3")
    cluster.request(SID, "started")
    assert_waits_for_holder(cluster, "n3")


@pytest.mark.thorough
def test_guest_configured_on_its_unknown_holder_runs_once(cluster: SimulatedCluster) -> None:
    cluster.stop(SID)
    cluster.cut("n3")
    cluster.services.owners[SID] = "n3"
    start_where_registered(cluster)
    cluster.configure(SID, Resource("n3"))
    assert_waits_for_holder(cluster, "n3")


@pytest.mark.parametrize("row", ["lrm.wait.needed", "lrm.active.publish", "worker.begin.start", "worker.starting.up"])
@pytest.mark.thorough
def test_second_failure_during_a_failover_needs_no_operator(cluster: SimulatedCluster, row: str) -> None:
    cluster.power_off("n1")

    def fail(_: object) -> None:
        cluster.sim.schedule(0.0, cluster.power_off, "n3")

    cluster.on_row("n3/" + row.partition(".")[0], row, fail)
    cluster.wait_for_start(SID, "n2", 120)
    assert not cluster.nodes["n3"].powered


@pytest.mark.parametrize("if_isolated", ["default", "kill"])
@pytest.mark.parametrize(("sid", "verb"), [(SID, "relocate"), ("guest:vm1", "migrate")])
@pytest.mark.thorough
def test_stopped_guest_that_was_moved_and_is_started_by_hand_runs_once(sid: str, verb: str, if_isolated: str) -> None:
    """Its registration once stayed on the old node, which no watchdog guarded any more."""
    cluster = SimulatedCluster(sid, "ct:2", if_isolated=if_isolated)
    cluster.stop(sid)
    cluster.give_command(f"{verb} {sid} n3")
    cluster.wait_until(30, lambda: read_place(cluster, sid) == ("stopped", "n3"))
    cluster.run(5)
    cluster.cut(start_where_registered(cluster, sid))
    cluster.run(60)
    cluster.request(sid, "started")
    cluster.wait_for_running(sid)
    assert cluster.boot_numbers() == [1, 1, 2]


def test_node_whose_guest_is_stopped_is_not_reset(cluster: SimulatedCluster) -> None:
    cluster.stop(SID)
    cluster.run(5)
    cluster.cut("n1")
    cluster.run(60)
    assert not cluster.count_resets()


@pytest.mark.thorough
def test_guest_that_is_moved_back_to_its_old_node_runs_once(cluster: SimulatedCluster) -> None:
    cluster.stop(SID)
    cluster.give_command(f"relocate {SID} n2")
    cluster.sim.run(400, lambda: not cluster.nodes["n1"].armed)
    assert_start_on_n1_is_awaited(cluster)


@pytest.mark.parametrize("has_local_data", [False, True])
@pytest.mark.thorough
def test_stopped_guest_runs_once_if_it_is_started_on_its_fenced_node(
    cluster: SimulatedCluster, has_local_data: bool
) -> None:
    """The new node takes the registration at once, unless data would be lost. The release ends with the return."""
    cluster.services.with_local_data.update([SID] if has_local_data else [])
    cluster.stop(SID)
    cluster.power_off("n1")
    cluster.wait_until(60, lambda: read_place(cluster) == ("stopped", "n3"))
    assert cluster.services.owners[SID] == ("n1" if has_local_data else "n3")
    cluster.boot("n1")
    cluster.wait_until(30, lambda: "released_by" not in cluster.read_record(SID))
    assert_start_on_n1_is_awaited(cluster)


@pytest.mark.thorough
def test_guest_that_is_added_again_while_its_node_is_cut_off_runs_once(cluster: SimulatedCluster) -> None:
    cluster.configure(SID, None)
    cluster.sim.run(400, lambda: not cluster.nodes["n1"].armed)
    cluster.cut("n1")
    cluster.configure(SID, Resource("n2"))
    assert_waits_for_holder(cluster, "n1")


@pytest.mark.parametrize(("node", "is_removed"), [("n1", True), ("n2", True), ("n3", True), ("n3", False)])
def test_service_removed_or_edited_during_a_repeated_live_move_ends_on_its_target(node: str, is_removed: bool) -> None:
    """A refusal once led to the state error, whose way out started the service on its source again."""
    cluster = SimulatedCluster("vm:1", "ct:2")
    cluster.move("vm:1", "n2", 20, "migrate")
    cluster.kill("n1", "lrm")
    cluster.configure("vm:1", None if is_removed else Resource(node))
    cluster.on_row("n1/worker", "worker.begin.wrong_node", lambda _: cluster.configure("vm:1", Resource(node)))
    cluster.wait_for_running("vm:1")
    assert cluster.find_nodes("vm:1") == ["n2"]


@pytest.mark.thorough
def test_guest_that_was_migrated_while_ignored_is_followed(cluster: SimulatedCluster) -> None:
    """It stayed new on its former node, without protection (seed 164)."""
    cluster.give("disarm-ha ignore", 20)
    move_by_hand(cluster, "n2")
    cluster.start_by_hand(SID, "n2")
    cluster.give("arm-ha", 30)
    assert (cluster.service_state(SID), cluster.find_nodes(SID)) == ("started", ["n2"])


@pytest.mark.thorough
@pytest.mark.parametrize(("is_live", "starts"), [(True, 1), (False, 2)])
def test_dependent_of_a_migrated_guest_restarts_only_if_the_guest_does(
    cluster: SimulatedCluster, is_live: bool, starts: int
) -> None:
    cluster.set_rules(needs=StartOrder(["ct:2"], [SID], strict=True, restart=True))
    move_by_hand(cluster, "n3")
    if is_live:
        cluster.start_by_hand(SID, "n3")
    cluster.run(30)
    assert cluster.is_running(SID, "ct:2")
    assert RealState(cluster.sim).count_calls("start", "ct:2") == starts


@pytest.mark.thorough
def test_status_admits_that_a_guest_without_a_node_may_run() -> None:
    cluster = SimulatedCluster(SID)
    cluster.set_rules(home=pin(SID, "n1"))
    move_by_hand(cluster, "n3")
    cluster.start_by_hand(SID, "n3")
    cluster.power_off("n1")
    cluster.wait_for_state(SID, "recovery", 60)
    checker = TruthChecker(cluster.sim)
    view = checker.read_view()
    assert view.services[SID].observed == "unknown"
    assert not list(checker.find_untruths(view))
    unaware = replace(view, describe=None)
    assert f"{SID} is shown as recovery, but runs on ['n3']" in checker.find_untruths(unaware)
    assert any("may have been migrated" in it.text for it in list_warnings(view, SID))
