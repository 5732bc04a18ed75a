"""`cluster recover` and `cluster restore` refuse while another machine may run, and continue after an interruption."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.takeover import Takeover
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.generation import GENERATION_KEY, MICROSECONDS, OUTDATED_FILE, Generation
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.shape import WITHDRAWN
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member, recovery
from hacore.core.membership.etcd_member import CURRENT_FILE, DECISION_FILE, OUTDATED_DIRECTORY, SETTINGS_FILE
from hacore.core.membership.generations import DEVICES_FILE
from hacore.core.membership.machine_requests import (
    AskRevision,
    FindListening,
    Pause,
    PingNodes,
    QueryDevices,
    RecordCommand,
)
from hacore.core.membership.recovery import ConfirmOldCopy, CreateStore
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore_lab.sim.cluster_state import MemoryStore
from tests.unit.core.membership.scripted_machine import (
    ANY_MEMBER,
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
)

REPLICA = record_key("drbd:r0")
DECISION = "WriteFile takeover"
RESTORATION = "RenamePath hacore.outdated hacore"
RELEASE = ["sync /etc/etcd", "RemovePath hacore-etcd-held", "start --no-block etcd"]


class Survivor(ScriptedMachine):
    """A machine without a quorum. Its member confirms calls again after it was forced."""

    def __init__(self) -> None:
        super().__init__()
        self.put({REPLICA: {"current": ["a"]}, heartbeat_key("a"): {}, heartbeat_key("b"): {}})
        del self.stores[A], self.stores[B]
        self.before["RemovePath takeover"] = self.serve_alone
        self.listening: list[str] = []
        self.answers[FindListening] = lambda query: [host for host in query.addresses if host in self.listening]

    def serve_alone(self) -> None:
        self.stores[A] = self.store
        self.members = [OWN]

    def leave_pair(self) -> None:
        self.config = replace(self.config, is_pair=False)
        self.put({PAIR_KEY: None})

    def recover(self) -> None:
        self.run(recovery.recover_etcd_member(Takeover()))

    def let_peer_show(self, sign: str) -> None:
        match sign:
            case "etcd at":
                self.listening = [B]
                self.answers[AskRevision] = 0
            case "b still answers":
                self.answers[PingNodes] = {"b": 0.0}
            case "device of b reports on":
                self.files[DEVICES_FILE] = '{"b": [[{"agent": "fence_ipmilan"}]]}'
                self.answers[QueryDevices] = ["on"]


SIGNS_OF_LIFE = ["etcd at", "b still answers", "device of b reports on"]


@pytest.fixture
def survivor() -> Survivor:
    return Survivor()


@pytest.mark.parametrize("is_current", [False, True])
def test_services_and_replicas_are_kept_only_by_a_current_member(survivor: Survivor, is_current: bool) -> None:
    if is_current:
        survivor.note()
    survivor.recover()
    assert survivor.has_done("WriteFile hacore.conf", "daemon-reload", "sync /etc/default", "stop etcd", DECISION)
    assert survivor.effects.count(DECISION) == 1
    assert "WriteFile hacore.probe" not in survivor.effects
    assert survivor.has_done("stop hacore", DECISION) != is_current
    assert bool(survivor.get(REPLICA)["current"]) == is_current
    assert survivor.generation == TIME_OF_DAY_S * MICROSECONDS
    assert CURRENT_FILE in survivor.files


def test_new_generation_is_higher_than_any_that_was_met_even_if_the_clock_is_behind(survivor: Survivor) -> None:
    met = round(2 * TIME_OF_DAY_S * MICROSECONDS)
    survivor.generation = met
    survivor.recover()
    assert survivor.get(GENERATION_KEY)["number"] > met


def test_recovery_of_a_larger_cluster_runs_no_round_after_its_end(survivor: Survivor) -> None:
    survivor.leave_pair()
    del survivor.before["RemovePath takeover"]

    def elect_late(_: Pause) -> None:
        survivor.now_s += 1
        if DECISION in survivor.effects:
            survivor.serve_alone()

    survivor.answers[Pause] = elect_late
    survivor.recover()
    assert A in survivor.stores
    assert survivor.effects[-1] == "start --no-block etcd"


def test_recovery_of_a_pair_that_ends_needs_no_note(survivor: Survivor) -> None:
    survivor.put({PAIR_KEY: {WITHDRAWN: []}})
    survivor.recover()
    assert CURRENT_FILE not in survivor.files


@pytest.mark.parametrize("missing", [SETTINGS_FILE, LOG_FILE])
def test_machine_without_a_member_is_refused(survivor: Survivor, missing: str) -> None:
    survivor.remove(missing)
    with pytest.raises(RefusedError, match="has no data"):
        survivor.recover()
    assert survivor.effects == []


@pytest.mark.parametrize("members", [[], [as_learner(OWN), PEER]])
def test_member_without_a_vote_is_refused(survivor: Survivor, members: list[EtcdMember]) -> None:
    survivor.members = members
    with pytest.raises(RefusedError, match="has not finished joining"):
        survivor.recover()


def test_outdated_member_is_recovered_although_it_does_not_start(survivor: Survivor) -> None:
    survivor.files[OUTDATED_FILE] = ""
    survivor.members = []
    survivor.recover()
    assert OUTDATED_FILE not in survivor.files


def test_store_with_a_quorum_is_refused(survivor: Survivor) -> None:
    survivor.stores[A] = survivor.store
    with pytest.raises(RefusedError, match="has a quorum"):
        survivor.recover()


@pytest.mark.parametrize("is_current", [False, True])
def test_only_voter_is_recovered_again_unless_it_is_current(survivor: Survivor, is_current: bool) -> None:
    survivor.serve_alone()
    survivor.members.append(as_learner(PEER))
    if is_current:
        survivor.note()
    survivor.recover()
    assert (DECISION in survivor.effects) != is_current


@pytest.mark.parametrize("sign", SIGNS_OF_LIFE)
def test_recovery_is_refused_while_another_machine_may_run(survivor: Survivor, sign: str) -> None:
    survivor.let_peer_show(sign)
    with pytest.raises(RefusedError, match=sign):
        survivor.recover()
    assert survivor.effects == RELEASE


@pytest.fixture
def rejoining(survivor: Survivor) -> Survivor:
    """A survivor that had put its data aside for a rejoin. Its member votes again once that data is back."""
    survivor.before.clear()
    survivor.run(etcd_member.begin_rejoin(is_disposable=True))
    survivor.before[RESTORATION] = survivor.lists.clear
    survivor.before[DECISION] = lambda: survivor.before.update({"RemovePath takeover": survivor.serve_alone})
    survivor.lists[A] = [as_learner(OWN), PEER]
    survivor.answers[ConfirmOldCopy] = None
    return survivor


@pytest.mark.parametrize("has_learner", [False, True])
def test_unfinished_rejoin_is_recovered_from_the_old_copy(rejoining: Survivor, has_learner: bool) -> None:
    if has_learner:
        rejoining.files[LOG_FILE] = "of a learner"
    rejoining.recover()
    assert rejoining.list_asked(ConfirmOldCopy) == [ConfirmOldCopy(OUTDATED_DIRECTORY)]
    assert rejoining.has_done(RESTORATION, DECISION)
    assert rejoining.files[LOG_FILE] == "old"


@pytest.mark.parametrize("progress", ["vote", "decision"])
def test_old_copy_does_not_replace_a_member_that_votes_or_is_being_recovered(
    rejoining: Survivor, progress: str
) -> None:
    rejoining.files[LOG_FILE] = "new"
    if progress == "vote":
        del rejoining.lists[A]
    else:
        rejoining.run(etcd_member.record_decision(may_be_old=False, generation=7))
    rejoining.recover()
    assert rejoining.files[LOG_FILE] == "new"


@pytest.mark.parametrize("obstacle", [*SIGNS_OF_LIFE, "not confirmed", "has no data"])
def test_refused_recovery_leaves_the_old_copy_aside(rejoining: Survivor, obstacle: str) -> None:
    if obstacle == "not confirmed":
        rejoining.answers[ConfirmOldCopy] = RefusedError(obstacle)
    elif obstacle == "has no data":
        rejoining.remove(SETTINGS_FILE)
    else:
        rejoining.let_peer_show(obstacle)
    with pytest.raises(RefusedError, match=obstacle):
        rejoining.recover()
    assert rejoining.effects == []


def test_member_that_only_etcd_lists_is_asked_too(survivor: Survivor) -> None:
    survivor.members.append(THIRD)
    survivor.listening = [C]
    survivor.answers[AskRevision] = 0
    with pytest.raises(RefusedError, match=f"etcd at {C}"):
        survivor.recover()


@pytest.mark.parametrize(("node", "restarted"), [("a", ["start --no-block hacore"]), ("", [])])
def test_machine_that_answers_after_the_hold_undoes_the_recovery(
    survivor: Survivor, node: str, restarted: list[str]
) -> None:
    survivor.config = replace(survivor.config, node=node)
    survivor.before["stop etcd"] = partial(survivor.let_peer_show, "b still answers")
    with pytest.raises(RefusedError, match="b still answers"):
        survivor.recover()
    assert survivor.effects[survivor.effects.index("stop etcd") :] == ["stop etcd", *RELEASE, *restarted]


def test_machine_that_returns_after_the_decision_does_not_undo_it(survivor: Survivor) -> None:
    survivor.before[DECISION] = partial(survivor.let_peer_show, "b still answers")
    survivor.recover()
    assert CURRENT_FILE in survivor.files


@pytest.mark.parametrize("may_be_old", [False, True])
def test_interrupted_recovery_of_old_data_checks_the_others_again(survivor: Survivor, may_be_old: bool) -> None:
    survivor.leave_pair()
    survivor.run(etcd_member.record_decision(may_be_old=may_be_old, generation=7))
    survivor.let_peer_show("b still answers")
    if may_be_old:
        with pytest.raises(RefusedError):
            survivor.recover()
    else:
        survivor.recover()
    assert (DECISION_FILE in survivor.files) == may_be_old


@pytest.mark.parametrize("failing", ["stop hacore", "start etcd"])
def test_recovery_that_does_not_advance_fails(survivor: Survivor, failing: str) -> None:
    survivor.leave_pair()
    survivor.failing = {failing}
    survivor.before["daemon-reload"] = survivor.serve_alone  # a quorum alone is no recovery
    with pytest.raises(OperationFailedError, match="does not continue alone"):
        survivor.recover()


@pytest.mark.parametrize(
    ("revisions", "advice"),
    [
        ({A: 5, B: 6}, "`systemctl poweroff` on a, and then `hacore cluster recover` on b"),
        ({A: 5, B: 5}, "`systemctl poweroff` on b, and then `hacore cluster recover` on a"),
        ({A: 5, B: 0}, f"etcd at {B} still answers"),
    ],
)
def test_refusal_names_the_survivor_with_the_newest_data(
    survivor: Survivor, revisions: dict[str, int], advice: str
) -> None:
    survivor.listening = [B]
    survivor.answers[AskRevision] = lambda query: revisions[query.address]
    with pytest.raises(RefusedError, match=advice):
        survivor.recover()


@pytest.mark.parametrize("difference", ["has a quorum", "is not listed"])
def test_survivor_that_may_have_another_history_is_not_compared(survivor: Survivor, difference: str) -> None:
    survivor.listening = [B]
    if difference == "has a quorum":
        survivor.stores[B] = MemoryStore()
    else:
        survivor.members = [OWN, THIRD]
    with pytest.raises(RefusedError, match="still answers"):
        survivor.recover()


@pytest.mark.parametrize("sign", SIGNS_OF_LIFE)
def test_address_is_not_changed_while_another_machine_may_run(survivor: Survivor, sign: str) -> None:
    survivor.let_peer_show(sign)
    with pytest.raises(RefusedError, match=sign):
        survivor.run(recovery.change_address(C))
    assert survivor.effects == []


def test_node_stops_before_its_address_changes(survivor: Survivor) -> None:
    survivor.run(recovery.change_address(C))
    assert survivor.has_done("stop hacore", "WriteFile etcd")


def test_backup_has_the_configuration_and_no_current_replica(survivor: Survivor) -> None:
    configuration: dict[str, Any] = {SETTINGS: {}, RESOURCES: {}, RULES: {}}
    survivor.put(configuration | {STATUS: {}})
    assert recovery.select_documents(survivor.snapshot) == configuration | {REPLICA: {"current": []}}


BACKUP: dict[str, Any] = {MEMBERS: ["a"], RULES: {}, GENERATION_KEY: dump(Generation(7))}


@pytest.fixture
def restore(survivor: Survivor) -> Callable[..., list[str]]:
    """The command, on a machine whose new store is empty."""
    survivor.put({MEMBERS: None})
    survivor.answers[CreateStore] = ["a"]
    return lambda *, is_repeated=False: survivor.run(
        recovery.restore_store([A, B], BACKUP, "restore", is_repeated=is_repeated)
    )


def test_restore_writes_the_members_last(survivor: Survivor, restore: Callable[..., list[str]]) -> None:
    assert restore() == ["a"]
    assert survivor.has_done(f"commit {RULES}", f"commit {GENERATION_KEY}", f"commit {MEMBERS}")
    assert survivor.list_asked(RecordCommand) == [RecordCommand("restore")]
    assert survivor.generation == 7


@pytest.mark.parametrize(("is_repeated", "has_data"), [(False, True), (True, False)])
def test_restore_is_refused_while_an_old_machine_answers(
    survivor: Survivor, restore: Callable[..., list[str]], is_repeated: bool, has_data: bool
) -> None:
    survivor.listening = [B]
    if not has_data:
        survivor.remove(LOG_FILE)
    with pytest.raises(RefusedError, match=f"etcd at {B}"):
        restore(is_repeated=is_repeated)
    assert not survivor.list_asked(CreateStore)


def test_repeated_restore_keeps_what_has_joined_and_changed(
    survivor: Survivor, restore: Callable[..., list[str]]
) -> None:
    survivor.put({MEMBERS: ["a", "b"], GENERATION_KEY: Generation(6)})
    survivor.listening = [B]
    restore(is_repeated=True)
    assert survivor.effects == ["WriteFile generation", "sync /etc/hacore"]
    assert survivor.generation == 6


def test_restore_does_not_overwrite_a_cluster_that_appears(
    survivor: Survivor, restore: Callable[..., list[str]]
) -> None:
    survivor.before[f"commit {RULES}"] = lambda: survivor.put({MEMBERS: ["c"]})
    with pytest.raises(StoreUnavailableError, match="has not confirmed"):
        restore()
    assert survivor.get(RULES) is None


@pytest.mark.parametrize(("lost_at", "problem"), [(CreateStore, "answer: no quorum"), (RecordCommand, "generation")])
def test_restore_fails_without_the_store(
    survivor: Survivor, restore: Callable[..., list[str]], lost_at: type, problem: str
) -> None:
    survivor.answers[lost_at] = lambda _: survivor.stores.pop(ANY_MEMBER)
    with pytest.raises(StoreUnavailableError, match=problem):
        restore()
