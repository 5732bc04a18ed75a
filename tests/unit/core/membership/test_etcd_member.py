"""The files of a member, and the order in which they change, so that each step survives a power loss."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.generation import GENERATION_FILE, GENERATION_KEY, OUTDATED_FILE, Generation
from hacore.core.documents.shape import find_host
from hacore.core.errors import StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member
from hacore.core.membership.etcd_member import (
    DATA_DIRECTORY,
    DECISION_FILE,
    HOLD_FILE,
    OUTDATED_DIRECTORY,
    REJOIN_FILE,
    SETTINGS_FILE,
    UNIT_FILE,
)
from hacore.core.membership.machine_requests import TakeoverCause, WriteFile
from tests.unit.core.membership.scripted_machine import (
    LOG_FILE,
    OWN,
    PEER,
    THIRD,
    TIME_OF_DAY_S,
    A,
    B,
    C,
    ScriptedMachine,
    as_learner,
    as_unstarted,
)

ENDPOINTS = [PEER.client_url]
REMOVAL = f"RemoveEtcdMember id-a through {B}"
PUT_ASIDE = "RenamePath hacore hacore.old1"
OLD_DIRECTORY = f"{DATA_DIRECTORY}.old1"


@pytest.mark.parametrize(
    ("address", "url"), [(A, f"https://{A}:2379"), ("2001:db8::1", "https://[2001:db8::1]:2379"), ("", "https://:2379")]
)
def test_address_is_found_in_its_url(address: str, url: str) -> None:
    assert etcd_member.format_url(address, 2379) == url
    assert find_host(url.upper()) == address


def test_settings_of_the_package_are_not_taken_for_those_of_hacore(machine: ScriptedMachine) -> None:
    assert machine.run(etcd_member.is_etcd_configured())
    machine.files[SETTINGS_FILE] = f"ETCD_INITIAL_ADVERTISE_PEER_URLS={OWN.peer_url}\n"
    assert not machine.run(etcd_member.is_etcd_configured())
    assert machine.run(etcd_member.read_own_address()) == ""


def test_first_member_creates_the_cluster_only_once(machine: ScriptedMachine) -> None:
    """A purge of etcd-server has removed the data, but not the mark."""
    machine.files = {SETTINGS_FILE: "ETCD_OF_THE_PACKAGE=1\n", OUTDATED_FILE: ""}
    machine.run(etcd_member.start_etcd_member("a", A, {"a": OWN.peer_url}))
    assert machine.has_done(
        *("WriteFile etcd", "sync /etc/default", "RemovePath outdated", "sync /etc/etcd"),
        *("MakeDirectory etcd.service.d", "WriteFile hacore.conf", "restart etcd", "sync /etc/default"),
    )
    first, last = (write for write in machine.list_asked(WriteFile) if write.path == SETTINGS_FILE)
    assert "ETCD_INITIAL_CLUSTER_STATE=new\n" in first.text
    assert "ETCD_INITIAL_CLUSTER_STATE=existing\n" in last.text
    assert "ETCD_OF_THE_PACKAGE" not in last.text
    assert last.mode == 0o644
    assert machine.run(etcd_member.read_own_address()) == A


def test_member_with_data_keeps_its_settings_and_its_mark(machine: ScriptedMachine) -> None:
    machine.files[OUTDATED_FILE] = ""
    machine.run(etcd_member.start_etcd_member("a", A, {"a": OWN.peer_url}))
    assert machine.effects[-1] == "start etcd"
    assert not {"WriteFile etcd", "RemovePath outdated"} & {*machine.effects}


def test_member_that_joins_again_changes_only_its_identity(machine: ScriptedMachine) -> None:
    urls = {"c": THIRD.peer_url, "b": PEER.peer_url}
    machine.remove(LOG_FILE)
    machine.files[SETTINGS_FILE] = machine.files[SETTINGS_FILE].replace("TIMEOUT=500", "TIMEOUT=900")
    machine.run(etcd_member.start_etcd_member("c", C, urls))
    expected = etcd_member.HEADING + etcd_member.format_settings("c", C, urls).replace("TIMEOUT=500", "TIMEOUT=900")
    assert sorted(machine.files[SETTINGS_FILE].splitlines()) == sorted(expected.splitlines())
    assert machine.effects.count("WriteFile etcd") == 1


@pytest.mark.parametrize("has_decision", [False, True])
def test_address_changes_last_in_the_settings(machine: ScriptedMachine, has_decision: bool) -> None:
    if has_decision:
        machine.run(etcd_member.record_decision(may_be_old=True))
    machine.run(etcd_member.move_to_address(C))
    assert machine.effects[0] == "stop etcd"
    assert machine.effects[-2:] == ["WriteFile etcd", "sync /etc/default"]
    assert (DECISION_FILE in machine.files) == has_decision
    assert not any(A in text for text in machine.files.values())


def test_damaged_generation_counts_as_none(machine: ScriptedMachine) -> None:
    machine.files[GENERATION_FILE] = "damaged"
    assert machine.run(etcd_member.read_generation()) == 0


def test_generation_that_is_already_written_is_still_synced(machine: ScriptedMachine) -> None:
    machine.generation = 7
    machine.run(etcd_member.write_generation(7))
    assert machine.effects == ["sync /etc/hacore"]


@pytest.mark.parametrize(
    ("own_list", "has_quorum", "is_kept"),
    [
        ([OWN, PEER], True, True),
        ([as_learner(OWN), PEER], False, True),
        ([OWN, PEER], False, False),
        ([replace(OWN, id="of an older store")], True, False),
        ([], False, False),
    ],
)
def test_member_is_discarded_unless_it_works_in_this_store(
    machine: ScriptedMachine, own_list: list[EtcdMember], has_quorum: bool, is_kept: bool
) -> None:
    machine.lists[A] = own_list
    if not has_quorum:
        del machine.stores[A]
    machine.run(etcd_member.discard_failing_member(ENDPOINTS, A))
    assert machine.effects == [] if is_kept else machine.has_done(REMOVAL, PUT_ASIDE)


def test_data_of_a_member_that_is_not_listed_is_put_aside_once(machine: ScriptedMachine) -> None:
    machine.members = [PEER]
    machine.run(etcd_member.discard_failing_member(ENDPOINTS, A))
    assert machine.reports == [f"the data of the old etcd member is now in {DATA_DIRECTORY}.old1"]
    machine.run(etcd_member.discard_failing_member(ENDPOINTS, A))
    assert machine.effects == []


def test_mark_of_a_dropped_member_is_removed_last(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.drop_outdated_member())
    assert machine.effects == []
    machine.files[OUTDATED_FILE] = ""
    machine.failing = {"RemovePath outdated"}
    with pytest.raises(OSError, match="failed"):
        machine.run(etcd_member.drop_outdated_member())
    assert machine.has_done("disable etcd", PUT_ASIDE)
    assert machine.reports == [f"the data of the old etcd member is now in {DATA_DIRECTORY}.old1"]
    machine.failing = set()
    machine.run(etcd_member.drop_outdated_member())
    assert OUTDATED_FILE not in machine.files


@pytest.mark.parametrize(("listed", "is_removed"), [([OWN], True), ([as_unstarted(OWN)], False), ([], False)])
def test_empty_member_joins_with_a_new_id_and_the_generation_of_the_store(
    machine: ScriptedMachine, listed: list[EtcdMember], is_removed: bool
) -> None:
    machine.remove(LOG_FILE)
    machine.members = [*listed, as_unstarted(THIRD), PEER]
    machine.put({GENERATION_KEY: Generation(7)})
    machine.run(etcd_member.add_learner(ENDPOINTS, "a", A))
    assert (REMOVAL in machine.effects) == is_removed
    assert machine.has_done(f"AddLearner {A}", "WriteFile generation", "restart etcd")
    assert machine.generation == 7
    cluster = machine.run(etcd_member.read_setting("ETCD_INITIAL_CLUSTER"))
    assert cluster == f"id-c={THIRD.peer_url},b={PEER.peer_url},a={OWN.peer_url}"


def test_member_with_data_keeps_its_id_and_its_generation(machine: ScriptedMachine) -> None:
    machine.put({GENERATION_KEY: Generation(7)})
    machine.run(etcd_member.add_learner(ENDPOINTS, "a", A))
    assert machine.members == [OWN, PEER]
    assert machine.generation == 0


def test_empty_member_does_not_start_without_a_generation(machine: ScriptedMachine) -> None:
    machine.remove(LOG_FILE)
    del machine.stores[B]
    with pytest.raises(StoreUnavailableError):
        machine.run(etcd_member.add_learner(ENDPOINTS, "a", A))
    assert "restart etcd" not in machine.effects


def test_data_is_put_aside_after_the_note_and_the_decision_and_replaces_no_other(machine: ScriptedMachine) -> None:
    machine.files[f"{DATA_DIRECTORY}.old1/member/wal"] = "older"
    assert machine.run(etcd_member.put_data_aside()) == f"{DATA_DIRECTORY}.old2"
    assert machine.effects == [
        *("RemovePath current.json", "stop etcd", "RemovePath takeover", "sync /etc/etcd"),
        *("RemovePath hacore-etcd-held", "RenamePath hacore hacore.old2", "sync /var/lib/etcd"),
    ]


def test_disposable_data_replaces_the_last_copy(machine: ScriptedMachine) -> None:
    machine.files[f"{OUTDATED_DIRECTORY}/member/wal"] = "older"
    machine.run(etcd_member.begin_rejoin(is_disposable=True))
    assert machine.files[f"{OUTDATED_DIRECTORY}/member/wal"] == "old"


def test_repeated_rejoin_keeps_the_copy_from_before_the_first_one(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.begin_rejoin(is_disposable=True))
    assert machine.has_done("WriteFile hacore.rejoining", "RenamePath hacore hacore.outdated")
    machine.files[LOG_FILE] = "of a learner"
    machine.run(etcd_member.begin_rejoin(is_disposable=True))
    assert PUT_ASIDE in machine.effects
    assert machine.run(etcd_member.find_old_copy()) == OUTDATED_DIRECTORY
    assert machine.files[f"{OUTDATED_DIRECTORY}/member/wal"] == "old"


@pytest.mark.parametrize(
    ("noted", "directories", "found"),
    [
        (OLD_DIRECTORY, [DATA_DIRECTORY, OLD_DIRECTORY, OUTDATED_DIRECTORY], OLD_DIRECTORY),
        (OLD_DIRECTORY, [OUTDATED_DIRECTORY], ""),
        ("", [OUTDATED_DIRECTORY], OUTDATED_DIRECTORY),  # as release 0.3.0 has left it
        ("", [OUTDATED_DIRECTORY, DATA_DIRECTORY], ""),
        ("", [OUTDATED_DIRECTORY, OLD_DIRECTORY], ""),
        ("", [], ""),
    ],
)
def test_old_copy_is_the_noted_one_or_else_the_only_data(
    machine: ScriptedMachine, noted: str, directories: list[str], found: str
) -> None:
    machine.files = {f"{directory}/member/wal": "data" for directory in directories}
    if noted:
        machine.files[REJOIN_FILE] = noted
    assert machine.run(etcd_member.find_old_copy()) == found


def test_note_of_a_rejoin_is_removed_durably_and_once(machine: ScriptedMachine) -> None:
    machine.files[REJOIN_FILE] = OUTDATED_DIRECTORY
    for effects in (["RemovePath hacore.rejoining", "sync /var/lib/etcd"], []):
        machine.run(etcd_member.finish_rejoin())
        assert machine.effects == effects


@pytest.mark.parametrize("has_learner", [False, True])
def test_old_copy_is_back_on_disk_before_its_note_is_removed(machine: ScriptedMachine, has_learner: bool) -> None:
    machine.run(etcd_member.begin_rejoin(is_disposable=True))
    if has_learner:
        machine.files[LOG_FILE] = "of a learner"
    machine.run(etcd_member.restore_old_copy(OUTDATED_DIRECTORY))
    restoration = "RenamePath hacore.outdated hacore"
    assert machine.has_done("stop etcd", restoration, "sync /var/lib/etcd", "RemovePath hacore.rejoining")
    assert (PUT_ASIDE in machine.effects) == has_learner
    assert machine.files[LOG_FILE] == "old"


def test_unit_obeys_the_hold_the_mark_and_the_decision(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.install_unit_settings())
    unit, service = (section.splitlines() for section in machine.files[UNIT_FILE].split("[Service]"))
    assert {f"ConditionPathExists=!{HOLD_FILE}", f"ConditionPathExists=!{OUTDATED_FILE}"} <= {*unit}
    assert f"EnvironmentFile=-{DECISION_FILE}" in service


def test_only_an_outdated_drop_in_is_replaced_and_the_member_keeps_running(machine: ScriptedMachine) -> None:
    machine.files.pop(UNIT_FILE, None)
    machine.run(etcd_member.refresh_unit_settings())
    assert UNIT_FILE not in machine.files, "hacore has set up no member"
    machine.files[UNIT_FILE] = "# Written by hacore."
    machine.run(etcd_member.refresh_unit_settings())
    assert machine.files[UNIT_FILE] == etcd_member.UNIT_SETTINGS
    assert machine.has_done("daemon-reload")
    assert not any(effect.endswith(("start etcd", "stop etcd")) for effect in machine.effects)
    machine.run(etcd_member.refresh_unit_settings())
    assert not machine.effects, "the drop-in is current"


def test_decision_forces_the_member_out_of_reach_of_daemons_and_peers(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.record_decision(may_be_old=True, generation=7))
    assert {
        "ETCD_FORCE_NEW_CLUSTER=true",
        f"ETCD_LISTEN_CLIENT_URLS=https://{A}:2381",
        "ETCD_PEER_TRUSTED_CA_FILE=",
    } <= {*machine.files[DECISION_FILE].splitlines()}


def test_member_is_held_before_its_stop(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.hold_member())
    assert machine.effects == ["WriteFile hacore-etcd-held", "stop etcd"]


def test_member_starts_only_when_the_change_of_the_decision_is_on_disk(machine: ScriptedMachine) -> None:
    machine.run(etcd_member.release_member())
    assert machine.effects == ["sync /etc/etcd", "RemovePath hacore-etcd-held", "start --no-block etcd"]
    machine.run(etcd_member.force_member())
    assert machine.has_done("sync /etc/etcd", "RemovePath outdated", "RemovePath hacore-etcd-held", "start etcd")


@pytest.mark.parametrize("may_be_old", [False, True])
@pytest.mark.parametrize("generation", [0, 7])
def test_decision_is_read_as_it_was_recorded(machine: ScriptedMachine, may_be_old: bool, generation: int) -> None:
    assert machine.run(etcd_member.read_cause()) == TakeoverCause()
    machine.run(
        etcd_member.record_decision(may_be_old=may_be_old, generation=generation, cause=TakeoverCause(0, "hung", "off"))
    )
    assert machine.effects == ["WriteFile takeover", "sync /etc/etcd"]
    assert machine.run(etcd_member.may_be_old()) == may_be_old
    assert machine.run(etcd_member.read_new_generation()) == generation
    assert machine.run(etcd_member.read_cause()) == TakeoverCause(TIME_OF_DAY_S, "hung", "off")


def test_forced_member_loses_only_its_learners(machine: ScriptedMachine) -> None:
    machine.members = [OWN, as_learner(PEER)]
    machine.run(etcd_member.remove_learners(A))
    assert machine.members == [OWN]
