"""A simulated pair survives the loss of either machine, and the survivor's services keep running."""

import pytest

from hacore.core.documents.document_keys import COMMANDS
from hacore.core.documents.resources import Resource
from hacore.core.protocol.properties import TRUE_CONFIRMATION
from hacore.core.protocol.tables.takeover_table import TAKEOVER
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.members.machine_simulator import MachineSimulator
from tests.simulation.daemons.simulated_cluster import violates
from tests.simulation.daemons.simulated_machines import PEERS, TIMING, Pair
from tests.simulation.daemons.weakened_variants import change_row, with_table
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]
TAKEOVER_ROWS = [
    "suspecting.hold",
    "held.continue",
    "switched.continue",
    "watching.force",
    "forced.continue",
    "confirmed.continue",
    "closing.continue",
    "watching.release",
]


@pytest.mark.parametrize("is_frozen", [False, True])
@pytest.mark.parametrize("is_master", [False, True])
def test_services_are_recovered_right_after_the_takeover(is_master: bool, is_frozen: bool) -> None:
    pair = Pair()
    master = pair.find_master()
    lost = master if is_master else PEERS[master]
    node, survivor = pair.nodes[lost], pair.nodes[PEERS[lost]]
    if is_frozen:
        pair.update_lrm(lost)
        pair.wait_for_lrm_exit(lost)
        assert [*map(pair.service_state, node.running)] == ["freeze"]
    pair.power_off(lost)
    takeover_s = pair.wait_undisturbed(survivor.name, lambda: pair.sim.can_reach_store(survivor))
    recovery_s = pair.wait_for_failover(survivor.name)
    assert recovery_s < TIMING.offline_delay_s
    assert takeover_s + recovery_s < TIMING.failover_s
    assert not pair.list_events("power_off_asked")
    assert pair.status["failures"][lost] == {"": 1}, "a failback must wait, as in other clusters"


@pytest.mark.parametrize(("without_link", "survivor"), [("", "n1"), ("n1", "n2"), ("n2", "n1")])
def test_one_machine_survives_a_cut_link(without_link: str, survivor: str) -> None:
    pair = Pair()
    pair.use_outlets()
    pair.nodes["n1"].unreachable_peers.add("n2")
    if without_link:
        pair.cut(without_link)
    pair.wait_for_failover(survivor)
    assert not pair.nodes[PEERS[survivor]].powered
    pair.boot(PEERS[survivor])
    pair.assert_nothing_moves()


def test_short_outage_switches_nothing_off() -> None:
    pair = Pair()
    pair.cut_briefly(TIMING.outage_s - 0.1, "n2")
    pair.assert_nothing_moves()


@pytest.mark.parametrize("has_power", [False, True])
def test_services_stay_while_the_devices_are_dead(has_power: bool) -> None:
    pair = Pair()
    pair.devices.behaviours = ["fails", "hangs"]
    pair.cut("n2")
    if not has_power:
        pair.power_off("n2")
    pair.assert_nothing_moves()
    pair.power_off("n2")
    pair.devices.behaviours = ["works"]
    pair.wait_for_failover("n1")


@pytest.mark.parametrize("has_taken_over", [False, True])
def test_machine_that_boots_alone_waits_for_its_peer(has_taken_over: bool) -> None:
    pair = Pair()
    pair.power_off("n1")
    if has_taken_over:
        pair.wait_for_failover("n2")
    pair.power_off("n2")
    pair.boot("n1")
    pair.assert_nothing_moves()
    pair.bring_back("n2")
    pair.wait_for_all(60)


def test_loser_returns_and_takes_over_later() -> None:
    pair = Pair()
    for lost in ("n1", "n2", "n1"):
        pair.power_off(lost)
        pair.wait_for_failover(PEERS[lost])
        pair.bring_back(lost)


@pytest.mark.parametrize("row", TAKEOVER_ROWS)
def test_takeover_continues_after_a_crash_of_the_daemon(row: str) -> None:
    pair = Pair()
    pair.on_row("n1/takeover", f"takeover.{row}", pair.sim.kill)
    pair.power_off("n2")
    pair.wait_for_failover("n1")


@pytest.mark.parametrize("row", TAKEOVER_ROWS[3:])
def test_takeover_continues_after_a_boot_once_it_is_decided(row: str) -> None:
    pair = Pair()
    pair.on_row("n1/takeover", f"takeover.{row}", lambda _: pair.power_off("n1"))
    pair.power_off("n2")
    pair.wait_for_power_off("n1")
    pair.boot("n1")
    pair.wait_for_failover("n1")


def test_services_are_recovered_although_the_master_forgets_the_confirmation() -> None:
    pair = Pair()
    pair.use_outlets()
    pair.cut("n2")
    pair.wait_until(30, lambda: pair.read(COMMANDS))
    pair.wait_until(30, lambda: not pair.read(COMMANDS).get("queue"))
    pair.kill("n1", "crm")
    pair.wait_for_failover("n1")


@pytest.mark.parametrize("is_bmc", [True, False])
def test_takeover_follows_a_power_off_by_the_master_only_if_already_off_counts(is_bmc: bool) -> None:
    pair = Pair()
    if not is_bmc:
        pair.use_outlets()
    master = pair.find_master()
    pair.give_command(f"fence {PEERS[master]}")
    pair.wait_for_power_off(PEERS[master])
    if is_bmc:
        pair.wait_for_failover(master)
    else:
        pair.assert_nothing_moves()


@pytest.mark.parametrize("is_outdated", [False, True])
def test_survivor_promotes_only_a_current_replica(is_outdated: bool) -> None:
    pair, sid, name = Pair(), "disk:db", "mirror:r0"
    pair.sim.add_mirror(name, "n1", "n2")
    pair.configure(sid, Resource("n1", config={"device": name}))
    pair.wait_until(60, lambda: pair.is_running(sid) and not pair.sim.find_replica_problem())
    pair.sim.mirrors[name].is_cut = is_outdated
    pair.run(10)
    pair.power_off("n1")
    pair.wait_for_failover("n2")
    pair.run(20)
    assert pair.find_nodes(sid) == ([] if is_outdated else ["n2"])


def test_takeover_without_a_verified_power_off_is_noticed() -> None:
    pair = Pair(tables=with_table(change_row(TAKEOVER, "takeover.held.continue", do=())))
    pair.cut("n2")
    with violates(TRUE_CONFIRMATION.name):
        pair.run(60)


@pytest.mark.parametrize("kinds", [(), ("power", "cut", "partition", "shutdown", "replica_link")])
@pytest.mark.parametrize("seed", range(4))
def test_pair_converges_after_random_faults(seed: int, kinds: tuple[str, ...]) -> None:
    FaultRun(seed, assign_round_robin(4, 2), 60, fault_kinds=kinds, make_simulator=MachineSimulator).run()
