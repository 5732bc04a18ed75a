"""The real takeover, `cluster recover`, `restore` and `join`, after each fault, and with a crash after each call."""

from itertools import product

import pytest

from hacore.core.evidence.observations import EtcdMember
from hacore_lab.sim.faults.member_faults import CLUSTER_FAULTS, CRASH_EFFECTS, PAIR_FAULTS, Crash, MemberFaultRun
from hacore_lab.sim.faults.member_sequences import MemberSequenceRun
from hacore_lab.sim.members.fake_etcd import change_members
from hacore_lab.sim.members.machine_simulator import MachineSimulator
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]
SERVICES = {"ct:1": "n1", "ct:2": "n2"}
SEEDS = range(4)
CASES = [*product(PAIR_FAULTS, [2]), *product(dict.fromkeys(CLUSTER_FAULTS), [3, 5])]
"""The kinds of faults, each with a number of machines."""


def run(seed: int, kind: str, nodes: int, crash: Crash | None) -> int:
    """Return the number of calls that have changed something."""
    simulation = MemberFaultRun(seed, SERVICES, kind, nodes)
    simulation.crash = crash
    simulation.run()
    return simulation.calls


@pytest.mark.parametrize(("kind", "nodes"), CASES)
def test_one_store_serves_after_the_fault(kind: str, nodes: int) -> None:
    for seed in SEEDS:
        run(seed, kind, nodes, None)


@pytest.mark.search
@pytest.mark.parametrize("effect", CRASH_EFFECTS)
@pytest.mark.parametrize(("kind", "nodes"), CASES)
def test_one_store_serves_after_a_crash_at_each_call(kind: str, nodes: int, effect: str) -> None:
    for calls in range(1, run(0, kind, nodes, None) + 1):
        run(calls % len(SEEDS), kind, nodes, Crash(calls, effect))


@pytest.mark.parametrize("effect", CRASH_EFFECTS)
def test_takeover_and_rejoin_survive_a_crash_at_each_call(effect: str) -> None:
    for calls in range(1, run(0, "power_loss", 2, None) + 1):
        run(0, "power_loss", 2, Crash(calls, effect))


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_recover_names_the_survivor_with_the_newest_data(asked: str) -> None:
    sim = MachineSimulator(0, nodes=5)
    sim.start_cluster(SERVICES)
    sim.run(20)
    sim.nodes["n1"].stop_etcd(sim.now)
    sim.run(20)
    for name in ("n3", "n4", "n5"):
        sim.power_off(name, "power")
    sim.run(120)  # the survivors are reset, and boot
    command = sim.recover(asked)
    sim.run(30)
    assert "`systemctl poweroff` on n1, and then `hacore cluster recover` on n2" in command.error


@pytest.mark.parametrize("nodes", [2, 3])
def test_forced_member_keeps_no_learner(nodes: int) -> None:
    sim = MachineSimulator(0, nodes=nodes)
    sim.start_cluster(SERVICES)
    sim.run(20)
    server = sim.nodes["n1"]
    change_members(server.find_quorum(), EtcdMember("late", "", "https://192.0.2.9:2380", "", is_learner=True))
    for name in {*sim.nodes} - {"n1"}:
        sim.power_off(name, "power")
    if not sim.is_pair:
        sim.run(120)  # the survivor is reset, and boots
        sim.recover("n1")
    sim.run(60)
    assert server.open_data
    assert [member.name for member in server.open_data.state.members.values()] == ["n1"]


@pytest.mark.parametrize("seeds", [SEEDS, pytest.param(range(100, 150), marks=pytest.mark.search)])
@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_one_store_serves_after_random_faults_and_commands(nodes: int, seeds: range) -> None:
    for seed in seeds:
        MemberSequenceRun(seed, SERVICES, nodes).run()
