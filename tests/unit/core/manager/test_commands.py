"""Commands are checked when they are queued; one that cannot be carried out is refused without other effects."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS, STATUS, lrm_key
from hacore.core.documents.instructions import (
    INSTRUCTION_TYPES,
    ArmCluster,
    BeginShutdown,
    CancelMove,
    CommandError,
    ConfirmOff,
    DisarmCluster,
    DrainNode,
    EndShutdown,
    FenceNode,
    Instruction,
    MigrateService,
    RelocateService,
    ResumeNode,
    StopService,
    append_command,
    list_instructions,
    parse_instruction,
)
from hacore.core.documents.manager_status import Disarm, status_of
from hacore.core.documents.names import InvalidNameError
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.placement.filters import STRICT_RULE
from hacore.core.manager.round_state import MAX_REFUSALS
from hacore.core.protocol.store_requests import Snapshot
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import (
    MASTER_NODE,
    VM,
    WEB,
    ClusterState,
    cluster_with,
    configured_cluster,
    event_fields,
    event_kinds,
    only_event,
)

# ------------------------------------------------------------------------------------------- when it is written


STORED_TEXTS: dict[str, Instruction] = {
    "migrate proc:web n1": MigrateService("proc:web", "n1"),
    "relocate proc:web n1": RelocateService("proc:web", "n1"),
    "stop proc:web 0": StopService("proc:web", 0),
    "cancel-move proc:web": CancelMove("proc:web"),
    "enable-node-maintenance n1": DrainNode("n1"),
    "disable-node-maintenance n1": ResumeNode("n1"),
    "fence n1": FenceNode("n1"),
    "confirm-off n1 17": ConfirmOff("n1", 17),
    "disarm-ha ignore": DisarmCluster("ignore"),
    "arm-ha": ArmCluster(),
    "shutdown-cluster": BeginShutdown(),
    "resume-cluster": EndShutdown(),
}
"""The masters of earlier releases read these texts."""


def test_each_instruction_keeps_its_stored_text() -> None:
    assert {instruction.verb for instruction in STORED_TEXTS.values()} == INSTRUCTION_TYPES.keys()
    for text, instruction in STORED_TEXTS.items():
        assert instruction.text == text
        assert parse_instruction(f"  {text.replace(' ', '   ')}\n") == instruction


MALFORMED = {
    "": "unknown command ''",
    "reboot n1": "unknown command 'reboot'; known commands: migrate, ",
    "Migrate proc:web n2": "unknown command",
    "migrate proc:web": "write: migrate SID NODE",
    "migrate proc:web n2 n3": "write: migrate SID NODE",
    "arm-ha now": "write: arm-ha",
    "migrate web n2": "bad service id 'web'",
    "migrate proc:web N2": "bad node name 'N2'",
    "confirm-off n1 now": "bad revision 'now'",
    "stop proc:web soon": "bad timeout 'soon'",
    "stop proc:web -1": "bad timeout '-1'",
    "stop proc:web 1.5": "bad timeout '1.5'",
    "disarm-ha": "write: disarm-ha MODE",
    "disarm-ha off": "bad mode 'off'",
    "enable-node-maintenance ../n1": "bad node name",
}


@pytest.mark.parametrize(("text", "words"), MALFORMED.items())
def test_malformed_command_is_refused_with_its_reason(text: str, words: str) -> None:
    problem = InvalidNameError if words.startswith(("bad service id", "bad node name")) else CommandError
    with pytest.raises(problem) as refused:
        parse_instruction(text)
    assert str(refused.value).startswith(words)
    assert "\n" not in str(refused.value)
    assert list_instructions([Command(1, text), Command(2, "arm-ha")]) == [ArmCluster()]


@pytest.mark.parametrize("instruction", [FenceNode("N1"), DisarmCluster("off"), StopService("proc:web", 10**400)])
def test_invalid_argument_is_not_queued(instruction: Instruction) -> None:
    with pytest.raises((CommandError, InvalidNameError)):
        append_command(Commands(), instruction)


def test_commands_are_numbered_in_their_order() -> None:
    queue = append_command(
        append_command(Commands(7, [Command(7, "arm-ha")]), DisarmCluster("freeze")), StopService("proc:web", 5)
    )
    assert queue == Commands(9, [Command(7, "arm-ha"), Command(8, "disarm-ha freeze"), Command(9, "stop proc:web 5")])


@given(st.text())
def test_any_text_is_parsed_or_refused(text: str) -> None:
    try:
        instruction = parse_instruction(text)
    except (CommandError, InvalidNameError):
        return
    assert parse_instruction(instruction.text) == instruction


# ---------------------------------------------------------------------------------------- when the master reads it


def idle_cluster(
    *, disarm: str = "", state: str = "started", requested_state: str = "started"
) -> tuple[ClusterState, Snapshot]:
    """A cluster in which the master has nothing to do: proc:web on n1, n2 not online."""
    cluster = cluster_with(state, running=True, resource=Resource("n1", requested_state))
    cluster.lose_nodes("n2", condition="away")
    cluster.lose_nodes("n4")
    if disarm:
        cluster.status.disarm = Disarm("freeze", disarm)
    return cluster, cluster.settle()


def with_commands(snapshot: Snapshot, *texts: str) -> Snapshot:
    """The documents with these commands in the queue, unchecked: the queue may be written by other programs."""
    last = commands_of(snapshot).last_id
    queue = [Command(last + number, text) for number, text in enumerate(texts, 1)]
    return with_documents(snapshot, {COMMANDS: dump(Commands(last + len(texts), queue))})


DISARMING = {"disarm": "disarming"}


@pytest.mark.parametrize(
    ("text", "reason", "world"),
    [
        ("nonsense", "unknown command 'nonsense'", {}),
        ("migrate proc:web", "write: migrate SID NODE", {}),
        ("migrate proc:nope n3", "proc:nope is not managed", {}),
        ("relocate proc:nope n3", "proc:nope is not managed", {}),
        ("stop proc:nope 5", "proc:nope is not managed", {}),
        ("migrate proc:web n2", "n2 is not online", {}),
        ("relocate proc:web n9", "n9 is not online", {}),
        ("migrate proc:web n1", "proc:web is on n1 already", {}),
        ("relocate proc:web n1", "proc:web is on n1 already", {}),
        ("migrate proc:web n3", "proc:web could not be stopped, and may still run on n1; fix", {"state": "error"}),
        (
            "migrate proc:web n3",
            "proc:web is being stopped or restarted; repeat the command when `hacore status proc:web`",
            {"state": "request_stop", "requested_state": "stopped"},
        ),
        ("migrate proc:web n3", "the cluster is paused; run `hacore cluster resume`", DISARMING),
        ("enable-node-maintenance n9", "n9 is not a node of this cluster", {}),
        ("enable-node-maintenance n1", "the cluster is paused", DISARMING),
        ("fence n9", "n9 is not a node of this cluster", {}),
        ("fence n2", "no service is guarded on n2", {}),
        ("fence n1", "no service is guarded on n1", {"state": "stopped", "requested_state": "disabled"}),
        ("fence n1", "the cluster is paused", DISARMING),
        ("arm-ha", "the cluster is not paused", {}),
        ("disarm-ha freeze", "a pause was requested already", DISARMING),
        ("disarm-ha ignore", "a pause was requested already", DISARMING),
        ("confirm-off n1 0", "n1 was online a moment ago", {}),
        ("confirm-off n2 0", "n2 was online a moment ago", {}),
        ("confirm-off n4 0", "the cluster is paused", DISARMING),
        ("confirm-off n4 7", "n4 has been running since it was confirmed to be off", {}),
    ],
)
def test_impossible_command_is_refused_without_other_effects(text: str, reason: str, world: dict[str, Any]) -> None:
    cluster, before = idle_cluster(**world)
    decision = cluster.decide(with_commands(before, text))
    assert event_kinds(decision) == ["command_refused"]
    refusal_fields = only_event(decision, "command_refused")
    assert (refusal_fields["id"], refusal_fields["command"]) == (1, text)
    assert refusal_fields["reason"].startswith(reason)
    assert "`hacore " in refusal_fields["reason"] or text in {"nonsense", "migrate proc:web", "arm-ha"}
    assert set(decision.writes) == {STATUS, COMMANDS}
    assert decision.writes[COMMANDS] == {"last_id": 1, "queue": []}
    refusals = decision.writes[STATUS].pop("refusals")
    assert refusals == [{"id": 1, "text": text, "reason": refusal_fields["reason"]}]
    assert decision.writes[STATUS] == before[STATUS].value


def test_only_the_last_few_refusals_are_kept() -> None:
    cluster, before = idle_cluster()
    status = cluster.decide_status(with_commands(before, *(f"nonsense-{number}" for number in range(MAX_REFUSALS + 3))))
    assert [refusal.id for refusal in status.refusals] == [*range(4, MAX_REFUSALS + 4)]


def test_refused_command_does_not_block_the_next() -> None:
    cluster, before = idle_cluster()
    asked = with_commands(before, "nonsense", "relocate proc:web n3", "stop proc:nope 1")
    decision = cluster.decide(asked)
    assert [fields["id"] for fields in event_fields(decision, "command_refused")] == [1, 3]
    assert cluster.decide_status(asked).services[WEB].target == "n3"


def test_command_is_pending_for_one_round() -> None:
    cluster, before = idle_cluster()
    written = cluster.apply(with_commands(before, "stop proc:web 5"))
    assert commands_of(written).queue == []
    assert cluster.decide(written).events == ()


def test_move_to_a_forbidden_node_is_refused() -> None:
    cluster = ClusterState()
    cluster.add_running(WEB, "n1", "1")
    cluster.add_command(f"migrate {WEB} n2")
    cluster.rules["home"] = NodeAffinity([WEB], {"n1": 0}, strict=True)
    reason = only_event(cluster.decide(), "command_refused")["reason"]
    assert reason == f"the rule home does not allow {WEB} on n2; {STRICT_RULE.advice}"


def test_service_that_could_not_leave_for_maintenance_stays_where_a_later_command_moves_it() -> None:
    """It has never left its node, so there is none to which it returns."""
    cluster = cluster_with("relocate", "n1", "1", target="n2", maintenance_node="n1")
    cluster.answer("failed", "1")
    cluster.add_command("disable-node-maintenance n1")
    snapshot = cluster.settle()
    snapshot = cluster.settle(with_commands(snapshot, f"migrate {WEB} n2"))
    moving = status_of(snapshot).services[WEB]
    assert (moving.state, moving.target) == ("relocate", "n2")
    done = {lrm_key("n1"): dump(make_lrm_status(WEB, moving.request_id, mode="active", result="success"))}
    arrived = status_of(cluster.settle(with_documents(snapshot, done))).services[WEB]
    assert (arrived.state, arrived.node) == ("started", "n2")


@pytest.mark.parametrize("sid", [WEB, VM])
def test_command_takes_effect_in_the_same_round(sid: str) -> None:
    cluster = ClusterState()
    cluster.add_running(sid)
    cluster.add_command(f"migrate {sid} n2")
    record = cluster.decide_status().services[sid]
    assert (record.state, record.target) == ("migrate" if sid == VM else "relocate", "n2")


def test_maintenance_is_requested_once_and_withdrawn() -> None:
    cluster, before = idle_cluster()
    written = cluster.apply(with_commands(before, "enable-node-maintenance n1", "enable-node-maintenance n1"))
    assert status_of(written).maintenance == ["n1"]
    withdrawn = with_commands(written, "disable-node-maintenance n1", "disable-node-maintenance n3")
    assert cluster.decide_status(withdrawn).maintenance == []


def test_master_whose_own_node_is_offline_leaves_commands_queued() -> None:
    cluster = ClusterState()
    cluster.lose_nodes(MASTER_NODE, condition="away")
    cluster.add_command("enable-node-maintenance n1")
    assert COMMANDS not in cluster.decide().writes


def test_second_command_to_a_service_replaces_the_first_with_a_refusal() -> None:
    cluster, before = idle_cluster()
    decision = cluster.decide(with_commands(before, "stop proc:web 5", "relocate proc:web n3"))
    assert "command_refused" in event_kinds(decision)


def test_command_to_an_unguarded_service_is_refused() -> None:
    cluster = configured_cluster()
    cluster.add_command("relocate proc:web n2")
    assert only_event(cluster.decide(), "command_refused")["reason"].startswith("the nodes are checking where")
