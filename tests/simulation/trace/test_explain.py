"""Explanations name the right cause, tested on simulated clusters with one known fault or request."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from hacore.admin.api.status_reader import StatusReader
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.incidents import explain_move
from hacore.admin.explain.why import explain
from hacore.core.documents.document_keys import RESOURCES, RULES
from hacore.core.documents.resources import Resource
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.tracing import traced_in_long_tests
from tests.support.simulated_incidents import (
    BRING_BACK,
    KILLED,
    SERVICES,
    Action,
    ask,
    boot,
    combine,
    cut_all,
    cut_off,
    fail_start,
    give_command,
    isolate_peers,
    kill,
    kill_lrm_for_long,
    lose_power,
    pause,
    read_evidence,
    simulate,
)
from tests.unit.admin.cli.transcript import compare_with_golden

pytestmark = traced_in_long_tests


def request_stop(sim: Simulator) -> None:
    Operator(sim).request("vm:2", "stopped")


def shut_down(sim: Simulator) -> None:
    sim.shut_down("n2", "shutdown")


def lose_store(sim: Simulator, seconds: float = 60.0) -> None:
    """Let all nodes reach their peers, but not the store."""

    def set_failing(fails: bool) -> None:
        for node in sim.nodes.values():
            node.store_fails = fails

    set_failing(True)
    sim.schedule(seconds, lambda: set_failing(False))


def assert_contains(text: str, expected: str) -> None:
    """Fail unless the text has each part of ``expected``. The parts are separated by " ... "."""
    assert all(part in text for part in expected.split(" ... ")), text


def resist_kills(sim: Simulator) -> None:
    sim.services.stuck.add("vm:2")


def share_storage(sim: Simulator) -> None:
    sim.services.on_shared_storage.add("vm:2")


# ------------------------------------------------------------------------------------------------------- fencing

FENCING_CASES: dict[str, tuple[Action, str]] = {
    "cut off": (cut_off, "after it stopped answering at 00:00:0.. n2 had to give up vm:2"),
    "power": (lose_power, "after it stopped answering at 00:00:0"),
    "shutdown": (shut_down, "after it was shut down."),
    "command": (give_command("fence n2"), "because an operator requested it."),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", FENCING_CASES)
def test_fencing_is_explained(case: str, tmp_path: Path) -> None:
    action, text = FENCING_CASES[case]
    simulate(tmp_path, action)
    answer = ask(tmp_path, "n2")
    assert re.search(f"It was fenced at [^,]*, {text}", answer.text)
    texts = [step.text for step in answer.timeline]
    before = "unknown" if case == "shutdown" else "online"  # a node that has departed is offline at once
    assert sum(f"changed n2 from {before}" in text for text in texts) == 1, texts
    assert any("vm:2 from fence to recovery to started" in text for text in texts), texts


RESET = "The watchdog reset n2, because hacore"
INCIDENT_CASES: dict[str, tuple[Action, float, str]] = {
    "hanging LRM": (pause("lrm"), 12, f". {RESET} had stopped feeding it."),
    "killed LRM": (kill_lrm_for_long, 12, f". {RESET} had ended, and was not back in time."),
    "failed kill": (combine(cut_all, resist_kills), 12, f"could not verify that this worked ... {RESET}"),
    "failed kill, not marked": (
        combine(cut_all, resist_kills),
        7,
        "It was reset ... could not verify that this worked",
    ),
    "shared storage": (combine(cut_off, share_storage), 12, f"vm:2 may have pending writes ... {RESET}"),
    "shared storage, not marked": (combine(cut_all, share_storage), 7, "It was reset ... vm:2 may have pending writes"),
    "command": (give_command("fence n2"), 12, f"give up vm:2, because it was being fenced ... {RESET}"),
    "marked": (give_command("fence n2"), 7, "Its fencing began ... because it was being fenced"),
    "just marked": (give_command("fence n2"), 2, "n2 is being fenced. Its fencing began ... an operator requested it"),
    "reset after a fencing": (
        combine(lose_power, 15, boot, 3, BRING_BACK, 5, pause("lrm")),
        12,
        f"It was reset at ... UTC. {RESET}",
    ),
    "ongoing outage": (lose_store, 6, "It had an outage ... agreed that it keeps its services"),
    "resumed": (
        kill("lrm"),
        5,
        "It kept its services through an outage ... hacore crashed on n2, and was back in time",
    ),
    "request lost": (combine(lose_store, isolate_peers), 5, f"{KILLED} ... no agreement from n1 and n3"),
    "peer down": (
        combine(lose_store, lambda sim: sim.power_off("n1", "power")),
        5,
        f"{KILLED} ... no agreement from n1",
    ),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", INCIDENT_CASES)
def test_reset_or_outage_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, expected = INCIDENT_CASES[case]
    simulate(tmp_path, action, seconds, if_isolated="kill")  # the resets happen all the same
    text = ask(tmp_path, "n2").text
    assert_contains(text, expected)
    assert "again since" not in text


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("off_s", "ending"),
    [
        (15.0, "it has booted since, and has no record of a reset."),
        (0.1, "for an unknown reason; see `hacore history n2`."),
    ],
)
def test_earlier_reset_does_not_explain_a_power_loss(off_s: float, ending: str, tmp_path: Path) -> None:
    """After the short power loss, the node is back before a master marks it."""
    simulate(tmp_path, combine(pause("lrm"), 20, BRING_BACK, 5, lose_power, off_s, boot), 5.0)
    answer = ask(tmp_path, "n2").text
    assert answer.endswith(ending)
    assert (RESET in answer) == (off_s < 1)


# --------------------------------------------------------------------------------------------------------- moves


def restrict_to(node: str, strict: bool = True) -> Action:
    """Return the action that adds a rule for the node of vm:2."""
    rule = {"type": "node-affinity", "resources": ["vm:2"], "nodes": {node: 0}, "strict": strict}
    return lambda sim: sim.write(RULES, {"home": rule})


RESTRICT_WHILE_FROZEN = combine(give_command("disarm-ha freeze"), 8, restrict_to("n3"), 1, give_command("arm-ha"))
"""The master thaws and moves vm:2 in one step."""
DRAIN = give_command("enable-node-maintenance n2")


MOVE_CASES: dict[str, tuple[Action, str, str]] = {
    "power": (lose_power, "vm:2", "It ran again "),
    "fence": (cut_off, "vm:2", "n2 was fenced, after it stopped answering"),
    "shutdown": (shut_down, "vm:2", "n2 was fenced, after it was shut down"),
    "command": (give_command("migrate vm:1 n3"), "vm:1", "an operator requested it"),
    "maintenance": (DRAIN, "vm:2", "n2 was drained"),
    "rule": (restrict_to("n3"), "vm:2", "vm:2 runs only on n3 (rule home)."),
    "rule, after a disarm": (RESTRICT_WHILE_FROZEN, "vm:2", "UTC: vm:2 runs only on n3 (rule home)."),
    "removal afterwards": (
        combine(give_command("migrate vm:1 n3"), 15, lambda sim: sim.write(RESOURCES, {})),
        "vm:1",
        "from n1 to n3",
    ),
    "failed start": (fail_start, "vm:2", "its start failed on n2: timed out"),
}
COLD_MOVES = {"power", "fence", "shutdown"}
"""The moves that end with a start. The others are live, or their start fails."""


@pytest.mark.thorough
@pytest.mark.parametrize("case", MOVE_CASES)
def test_move_is_explained(case: str, tmp_path: Path) -> None:
    action, sid, text = MOVE_CASES[case]
    simulate(tmp_path, action)
    _, history = read_evidence(tmp_path)
    *_, move = (it for it in history.find(sid, "service_state") if it.moved_to)
    answer = explain_move(history, sid, move, 0.0)
    assert answer.text.startswith(f"It moved from {SERVICES[sid]} to ")
    assert text in answer.text
    assert any(step.text.startswith(f"{sid} started on") for step in answer.steps) == (case in COLD_MOVES)


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        (
            combine(DRAIN, 15, give_command("disable-node-maintenance n2")),
            "n2 was resumed after a drain.",
        ),
        (combine(restrict_to("n2", strict=False), give_command("relocate vm:2 n1")), "vm:2 prefers n2 (rule home)."),
    ],
    ids=["after a drain", "in the decision that ends a move"],
)
def test_return_is_explained(action: Action, reason: str, tmp_path: Path) -> None:
    simulate(tmp_path, action, 10.0)
    answer = ask(tmp_path, "vm:2")
    assert_contains(answer.text, f"It moved from n1 to n2 at ... UTC: {reason}")
    assert not answer.missing


# -------------------------------------------------------------------------------------------------------- waiting


def hang_stop(sim: Simulator) -> None:
    sim.services.hanging.add("vm:2")
    request_stop(sim)


def lose_node_during_update(sim: Simulator) -> None:
    sim.nodes["n2"].disabled_daemons.add("lrm")
    sim.send_signal(sim.nodes["n2"], "lrm", "restart")
    sim.schedule(4.0, lambda: sim.power_off("n2", "power"))


def stop_during_backup(sim: Simulator) -> None:
    Operator(sim).set_lock("vm:2", "backup")
    Operator(sim).configure("vm:2", Resource("n2", "stopped"))


def reboot_without_return(sim: Simulator) -> None:
    sim.nodes["n2"].is_defective = True
    sim.shut_down("n2", "reboot")


def lose_listed_nodes(sim: Simulator) -> None:
    """Leave only n1 running, which was off when n2 last renewed its lock."""
    sim.needs_majority = False
    sim.power_off("n1", "power")
    sim.run(12.0)
    for name in sim.nodes:
        sim.power_off(name, "power")
    sim.run(1.0)
    sim.boot("n1")


def ask_waiting(sim: Simulator, sid: str) -> str:
    view = ClusterView(Snapshot(sim.store.documents, sim.store.revision), sim.now)
    return explain(view, ClusterHistory(), sid).text


PENDING_CASES: dict[str, tuple[Action, float, str, str]] = {
    "a listed node": (lose_listed_nodes, 17.0, "vm:2", "only n2 and n3 can determine ... check that n2 is off and run"),
    "a place during maintenance": (
        combine(restrict_to("n2"), DRAIN),
        25.0,
        "",
        "the rule ... does not allow vm:2 on n1, n3 ... vm:2 has not left n2",
    ),
    "a slow stop": (hang_stop, 5.0, "vm:2", "vm:2 is stopping on n2"),
    "a confirmation": (lose_node_during_update, 20.0, "vm:2", "hacore node fence n2 --already-off"),
    "a reboot": (
        reboot_without_return,
        20.0,
        "vm:2",
        "vm:2 was stopped for a reboot of n2. Next: the services of n2 start elsewhere if it does not return",
    ),
    "arming": (give_command("disarm-ha freeze"), 10.0, "vm:2", "The cluster is paused ... run `hacore cluster resume`"),
    "a repair": (lambda sim: sim.write(RESOURCES, "damaged"), 3.0, "vm:2", "The document resources is invalid"),
    "a backup": (
        stop_during_backup,
        25.0,
        "vm:2",
        "vm:2 is left alone on n2 until",
    ),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", PENDING_CASES)
def test_waiting_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, sid, short = PENDING_CASES[case]
    assert_contains(ask_waiting(simulate(tmp_path, action, seconds), sid), short)


def test_confirmation_ends_the_wait_for_a_listed_node(tmp_path: Path) -> None:
    confirm = combine(lose_listed_nodes, 15, lambda sim: Operator(sim).confirm_off("n2"))
    assert ask_waiting(simulate(tmp_path, confirm, 7.0), "vm:2") == "vm:2 is running on n1."


def crash(sim: Simulator) -> None:
    sim.nodes["n2"].running.discard("vm:2")


def crash_repeatedly(sim: Simulator) -> None:
    crash(sim)
    sim.schedule(0.5, lambda: crash_repeatedly(sim))


SITUATIONS: dict[str, tuple[Action, float, str]] = {
    "all is well": (lambda _: None, 2.0, ",vm:1,n1,vn:1,n22,other,moved vm:1,fenced n2,waiting"),
    "n2 has just lost its power": (lose_power, 7.0, ",vm:2,n2"),
    "n2 has lost its power, and is back": (combine(lose_power, 15, boot), 5.0, "vm:2,n2,vm:2 --verbose"),
    "n2 was cut off": (cut_off, 15.0, "n2"),
    "the store was down for 6 s": (lambda sim: lose_store(sim, 6.0), 12.0, "n2"),
    "vm:2 has crashed once": (crash, 12.0, "vm:2"),
    "vm:2 keeps crashing": (crash_repeatedly, 14.0, "vm:2"),
    "vm:2 cannot start anywhere": (fail_start, 25.0, ",vm:2"),
    "vm:2 cannot be stopped": (combine(resist_kills, request_stop), 30.0, "vm:2"),
    "vm:2 is allowed only on a lost node": (combine(restrict_to("n2"), lose_power), 20.0, "vm:2"),
    "vm:2 was stopped": (request_stop, 5.0, "vm:2"),
    "a rule was added": (restrict_to("n3"), 9.0, "vm:2"),
    "n2 is drained": (DRAIN, 8.0, "vm:2,n2"),
}


@pytest.mark.thorough
def test_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StatusReader, "read_view", lambda _: read_evidence(tmp_path)[0])  # as if it still ran
    with compare_with_golden("why", tmp_path) as transcript:
        for situation, (action, seconds, questions) in SITUATIONS.items():
            simulate(tmp_path, action, seconds)
            transcript.note(situation)
            for question in questions.split(","):
                transcript.run(f"why {question}".strip())


def test_fencing_after_a_failed_stop(tmp_path: Path) -> None:
    stopped = Resource("n2", "stopped", fence_if_stuck=True)
    simulate(tmp_path, combine(resist_kills, lambda sim: Operator(sim).configure("vm:2", stopped)))
    assert "because vm:2 could not be stopped there" in ask(tmp_path, "n2").text
