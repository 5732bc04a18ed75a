"""Machines that `cluster recover` has left behind get their power back. The simulator checks that one store serves."""

from collections.abc import Callable

import pytest

from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY
from hacore.core.documents.shape import ETCD_KEY, endpoints_of, etcd_urls_of
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership.etcd_member import DATA_DIRECTORY, DECISION_FILE
from hacore.core.membership.machine_requests import AskEtcdMembers
from hacore.core.protocol.properties import ONE_STORE
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.tables.takeover_table import TAKEOVER
from hacore_lab.sim.members.fake_systemd import SimMachine
from hacore_lab.sim.members.machine_handlers import MachineHandlers
from tests.simulation.daemons.generation_scenarios import (
    Room,
    pause_member_near_older_store,
    recover_outdated_machine,
    rejoin_removed_node_as_witness,
    reload_node_near_older_store,
    resume_older_store,
    stall_disk_of_older_store,
)
from tests.simulation.daemons.simulated_cluster import violates
from tests.simulation.daemons.weakened_variants import with_table
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]


def boot_cut_off(room: Room) -> None:
    room.cut("n1")
    room.boot("n1")
    room.assert_no_daemons("n1")
    room.heal("n1")


def boot_then_lose_link(room: Room) -> None:
    room.boot("n1")
    room.wait_until(60, lambda: room.is_outdated("n1"))
    room.cut("n1")
    room.power_off("n1", "n2")
    room.boot("n1")
    room.assert_no_daemons("n1")  # although the device reports n2 off
    room.heal("n1")
    room.boot("n2")


def boot_both_cut_off(room: Room) -> None:
    room.power_off("n2")
    room.cut("n1")
    room.boot("n1", "n2")
    room.assert_no_daemons("n1", "n2")
    room.heal("n1")


@pytest.mark.parametrize("bring_back", [boot_cut_off, boot_then_lose_link, boot_both_cut_off])
def test_former_survivor_serves_nothing_until_it_has_rejoined(bring_back: Callable[[Room], None]) -> None:
    room = Room()
    room.make_two_stores()
    bring_back(room)
    room.wait_for_rejoin()
    assert not room.is_outdated("n1")


def test_only_voter_that_needs_no_evidence_is_noticed() -> None:
    room = Room(tables=with_table(TAKEOVER.replace_rows({"takeover.watching.alone": ()})))
    room.make_two_stores()
    with violates(ONE_STORE.name):
        boot_cut_off(room)


@pytest.mark.parametrize("evidence", ["device", "peer", "operator"])
def test_only_voter_serves_after_a_boot_once_it_has_evidence(evidence: str) -> None:
    room = Room()
    room.take_over()
    room.sim.nodes["n2"].has_device = False
    room.boot("n1")
    room.assert_no_daemons("n1")
    if evidence == "device":
        room.sim.nodes["n2"].has_device = True
    elif evidence == "peer":
        room.boot("n2")
    else:
        room.recover("n1")
    room.wait_for_all(200)


def test_only_voter_does_not_trust_the_device_of_a_spare_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    room = Room()
    is_on = vars(SimMachine)["is_on"].fget
    monkeypatch.setattr(SimMachine, "is_on", property(lambda it: it.name != "n2" and is_on(it)))
    room.run(70)  # the device reports off while n2 runs
    for name, other in (("n1", "n2"), ("n2", "n1")):
        room.power_off(other)
        room.boot_and_recover(name)
    boot_cut_off(room)


def test_only_voter_trusts_a_device_after_each_boot() -> None:
    room = Room()
    room.sim.unsynced_loss_probability = 1.0
    room.take_over()
    for _ in range(2):
        room.boot("n1")
        room.wait_for_services("n1")
        room.power_off("n1")


def test_recovery_is_refused_while_a_device_reports_on() -> None:
    room = Room()
    room.power_off("n2")
    room.wait_for_services("n1")
    room.cut("n2")
    room.boot("n2")
    assert "the fence device of n1 reports on" in room.finish(room.sim.recover("n2"))
    assert DECISION_FILE not in room.sim.nodes["n2"].disk


def test_older_store_that_has_resumed_gives_way() -> None:
    resume_older_store()


def test_older_store_with_a_stalled_disk_is_reset_before_the_newer_one_serves() -> None:
    stall_disk_of_older_store()


def test_daemons_do_not_turn_to_the_store_of_a_lost_peer() -> None:
    pause_member_near_older_store()


def test_reloaded_node_waits_for_the_store_of_its_generation() -> None:
    reload_node_near_older_store()


def test_data_of_an_older_store_outlasts_a_reboot() -> None:
    room = Room()
    room.make_two_stores()
    disk = room.sim.nodes["n1"].disk
    room.boot("n1")
    room.wait_for_rejoin()
    (aside,) = (path for path in disk if path.startswith(f"{DATA_DIRECTORY}.old"))
    data = disk[aside]
    room.run(10)
    room.shut_down("n1", "reboot")
    room.wait_until(120, lambda: room.sim.nodes["n2"].is_alone)
    room.wait_for_rejoin()
    assert disk[aside] is data
    assert f"{DATA_DIRECTORY}.old2" not in disk


def test_later_of_two_recoveries_counts() -> None:
    room = Room()
    room.power_off("n1", "n2")
    for name in ("n2", "n1"):
        room.boot_and_recover(name)
        room.power_off(name)
    later = room.sim.store
    room.boot("n1", "n2")
    room.wait_for_rejoin()
    assert room.sim.store is later


def test_old_machine_remembers_a_higher_generation() -> None:
    room, old = Room(nodes=3), ("n2", "n3")
    room.power_off(*old)
    room.recover("n1")
    room.boot(*old)
    room.assert_no_daemons(*old)
    room.cut("n1")
    room.power_off(*old)
    room.boot(*old)
    room.assert_no_daemons(*old)
    room.heal("n1")
    for name in old:
        room.join(name, "n1")
    room.wait_until(60, lambda: all(room.nodes[name].daemons for name in old))


def test_daemons_call_no_lost_member_until_it_has_joined_again() -> None:
    room = Room(nodes=3)
    urls = etcd_urls_of(room.snapshot)
    room.power_off("n2", "n3")
    room.recover("n1")
    assert room.read(ETCD_KEY) == {"n1": urls["n1"], "n2": "", "n3": ""}
    room.boot("n2")
    room.join("n2", "n1")
    assert endpoints_of(room.snapshot) == [urls["n1"], urls["n2"]]


def test_outdated_machine_is_recovered_when_the_newer_store_is_lost() -> None:
    recover_outdated_machine()


def test_join_replaces_a_member_whose_old_store_has_a_quorum() -> None:
    room = Room(nodes=3)
    room.power_off("n1", "n3")
    room.recover("n2")
    room.power_off("n2")
    room.boot_and_recover("n1")
    room.sim.nodes["n2"].enabled_units.remove("hacore")  # like a witness, it never learns the new generation
    room.boot("n2")
    room.run(5)
    room.join("n2", "n1")
    assert room.sim.is_current("n2")


def test_pair_without_a_list_of_its_voters_gets_no_third_one() -> None:
    """hacore 0.2.0 wrote no such list, and without it the pair cannot end."""
    room = Room(nodes=3)
    room.sim.replace_machine("n3")
    room.sim.write(MEMBERS, ["n1", "n2"])
    assert not room.finish(room.sim.remove_member("n1", "n3"))
    assert room.read(PAIR_KEY) is True
    room.sim.write(ETCD_KEY, None)
    error = room.finish(room.sim.join("n3", "n1"))
    assert [member.name for member in room.sim.newest_log.state.list_voters()] == ["n1", "n2"]
    assert "no third machine" in error


def test_removed_node_returns_as_a_witness() -> None:
    rejoin_removed_node_as_witness()


def test_recovery_waits_for_a_member_that_still_replays_its_log(monkeypatch: pytest.MonkeyPatch) -> None:
    room, ask_members, lengths = Room(nodes=3), MachineHandlers._ask_members, [1, 0]

    def list_first_members(host: MachineHandlers, request: AskEtcdMembers) -> RequestGenerator[list[EtcdMember]]:
        members = yield from ask_members(host, request)
        return members[: lengths.pop(0)] if lengths else members

    room.power_off("n1", "n2")
    monkeypatch.setattr(MachineHandlers, "_ask_members", list_first_members)
    room.recover("n3")
    assert not lengths
