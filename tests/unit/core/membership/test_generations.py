"""What a machine records about a higher generation, when it refuses to start, and which devices it believes."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import PAIR_KEY, SETTINGS
from hacore.core.documents.generation import GENERATION_KEY, OUTDATED_FILE, Generation
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.documents.shape import WITHDRAWN
from hacore.core.evidence.reset import PowerHistory
from hacore.core.membership import generations
from hacore.core.membership.generations import CREDIBLE_FILE, DEVICES_FILE
from hacore.core.membership.machine_requests import QueryDevices, WriteFile
from tests.unit.core.membership.scripted_machine import DEVICE, LOG_FILE, OWN, PEER, ScriptedMachine, as_learner

OTHER_DEVICE = FenceDevice("fence_ipmilan", {"ip": "192.0.2.103"})
VAGUE_DEVICE = FenceDevice("fence_dummy")
"""Its "off" does not prove that the machine is off."""
HAS_BEEN_ON = PowerHistory(on_s=50, alive_s=50)
HAS_BEEN_OFF = PowerHistory(off_s=40, alive_s=50)


def test_mark_is_on_disk_before_the_higher_generation(machine: ScriptedMachine) -> None:
    """After a crash in the other order, the old data would count as that of the new generation."""
    machine.run(generations.give_up_store(7))
    assert machine.has_done(
        "WriteFile hacore.conf",
        "WriteFile outdated",
        "sync /etc/etcd",
        "WriteFile generation",
        "sync /etc/hacore",
        "daemon-reload",
        "stop etcd",
    )
    assert machine.generation == 7


def test_machine_without_a_member_records_only_the_generation(machine: ScriptedMachine) -> None:
    machine.remove(LOG_FILE)
    machine.run(generations.give_up_store(7))
    assert machine.effects == ["WriteFile generation", "sync /etc/hacore"]


@pytest.mark.parametrize("number", [6, 7])
def test_generation_that_is_not_higher_changes_nothing(machine: ScriptedMachine, number: int) -> None:
    machine.generation = 7
    machine.run(generations.give_up_store(number))
    assert machine.effects == []


@pytest.mark.parametrize(("failing", "generation"), [("nothing", 7), ("WriteFile outdated", 0)])
def test_running_machine_is_reset_even_if_its_disk_fails(
    machine: ScriptedMachine, failing: str, generation: int
) -> None:
    machine.failing = {failing}
    machine.run(generations.leave_running_store(7))
    assert machine.effects[-1] == "ResetMachine"
    assert machine.generation == generation


def find_refusal(machine: ScriptedMachine, *, needs_note: bool = True) -> str:
    refusal = machine.run(generations.explain_refusal(machine.snapshot, needs_note=needs_note))
    return refusal[0] if refusal else ""


def test_outdated_machine_is_refused_even_without_a_store(machine: ScriptedMachine) -> None:
    assert machine.run(generations.explain_refusal(None, needs_note=True)) is None
    machine.files[OUTDATED_FILE] = ""
    assert machine.run(generations.explain_refusal(None, needs_note=True))


@pytest.mark.parametrize(("number", "is_refused"), [(6, True), (7, False), (8, False)])
def test_store_of_a_lower_generation_is_refused(machine: ScriptedMachine, number: int, is_refused: bool) -> None:
    machine.generation = 7
    machine.put({GENERATION_KEY: Generation(number)})
    assert find_refusal(machine, needs_note=False).startswith("the store that answers") == is_refused


@pytest.mark.parametrize("exception", ["a note", "no pair", "no member", "a new pair"])
def test_member_of_a_pair_needs_a_note(machine: ScriptedMachine, exception: str) -> None:
    assert "may have continued without it" in find_refusal(machine)
    assert find_refusal(machine, needs_note=False) == ""
    match exception:
        case "a note":
            machine.note()
        case "no pair":
            machine.put({PAIR_KEY: None})
            machine.members = [OWN]
        case "no member":
            machine.remove(LOG_FILE)
        case "a new pair":
            machine.config = replace(machine.config, is_pair=False)
    assert find_refusal(machine) == ""


def test_only_a_lone_voter_waits_while_its_pair_ends(machine: ScriptedMachine) -> None:
    machine.put({PAIR_KEY: {WITHDRAWN: []}})
    assert not find_refusal(machine)
    machine.members = [OWN, as_learner(PEER)]
    assert find_refusal(machine)


@pytest.mark.parametrize(
    ("levels", "states", "is_off"),
    [
        ([[DEVICE]], ["off"], True),
        ([[DEVICE]], [""], False),
        ([[DEVICE], [OTHER_DEVICE]], ["", "off"], True),
        ([[DEVICE], [OTHER_DEVICE]], ["on", "off"], False),
        ([[DEVICE, OTHER_DEVICE]], ["", "off"], False),
        ([[FenceDevice("fence_ipmilan")]], ["off"], False),
        ([[]], [], False),
    ],
)
def test_peer_is_off_if_a_whole_level_of_credible_devices_reports_that(
    machine: ScriptedMachine, levels: list[list[FenceDevice]], states: list[str], is_off: bool
) -> None:
    machine.run(generations.save_credible_devices([[DEVICE, OTHER_DEVICE]], [HAS_BEEN_ON] * 2))
    machine.answers[QueryDevices] = states
    assert machine.run(generations.is_reported_off(levels)) == is_off


@pytest.mark.parametrize("text", ["damaged", '[{"agent": "fence_dummy"}]'])
def test_file_cannot_make_a_vague_device_credible(machine: ScriptedMachine, text: str) -> None:
    machine.files[CREDIBLE_FILE] = text
    assert not machine.run(generations.is_reported_off([[VAGUE_DEVICE]]))


@pytest.mark.parametrize(
    ("histories", "is_credible"),
    [
        ([HAS_BEEN_ON], True),
        ([PowerHistory(on_s=50)], False),
        ([HAS_BEEN_ON, PowerHistory()], True),
        ([HAS_BEEN_ON, HAS_BEEN_OFF], False),
    ],
)
def test_device_is_credible_if_it_reported_on_when_the_peer_was_last_alive(
    machine: ScriptedMachine, histories: list[PowerHistory], is_credible: bool
) -> None:
    for history in histories:
        machine.run(generations.save_credible_devices([[DEVICE]], [history]))
    assert machine.run(generations.is_reported_off([[DEVICE]])) == is_credible


def test_credible_devices_are_written_once_and_only_for_root(machine: ScriptedMachine) -> None:
    machine.run(generations.save_credible_devices([[DEVICE]], [HAS_BEEN_ON]))
    assert [write.mode for write in machine.list_asked(WriteFile)] == [0o600]
    machine.run(generations.save_credible_devices([[DEVICE, VAGUE_DEVICE]], [HAS_BEEN_ON] * 2))
    assert machine.effects == []


def test_devices_are_saved_when_they_change_and_only_for_root(machine: ScriptedMachine) -> None:
    machine.run(generations.save_devices(machine.snapshot))
    assert machine.effects == []
    machine.put({SETTINGS: Settings(fencing={"b": [[DEVICE]]})})
    machine.run(generations.save_devices(machine.snapshot))
    assert [(write.path, write.mode) for write in machine.list_asked(WriteFile)] == [(DEVICES_FILE, 0o600)]
    machine.run(generations.save_devices(machine.snapshot))
    assert machine.effects == []


def test_other_nodes_are_powered_if_a_saved_device_reports_on(machine: ScriptedMachine) -> None:
    assert machine.run(generations.find_powered_nodes("a")) == []
    machine.put({SETTINGS: Settings(fencing={"a": [[DEVICE]], "b": [[OTHER_DEVICE], [DEVICE]], "c": [[VAGUE_DEVICE]]})})
    machine.run(generations.save_devices(machine.snapshot))
    machine.answers[QueryDevices] = lambda query: ["on" if device == DEVICE else "" for device in query.devices]
    assert machine.run(generations.find_powered_nodes("a")) == ["b"]
