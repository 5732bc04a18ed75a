"""Explanations name the right cause, tested on simulated clusters with one known fault or request."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import connect_store, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.incidents import explain_move
from hacore.admin.explain.why import Answer, explain
from hacore.core.documents.rules import parse_rules
from hacore.core.documents.schema import RESOURCES, RULES, Resource, dump
from hacore.core.protocol.locks import agent_lock_key
from hacore.core.protocol.requests import Snapshot
from hacore.node.history.cluster_history import ClusterHistory, read_heartbeat_s
from hacore.node.history.history_store import read_history
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history
from tests.simulation.tracing import traced_in_long_tests
from tests.unit.cli.transcript import compare_with_golden

pytestmark = traced_in_long_tests
SERVICES = {"vm:1": "n1", "vm:2": "n2", "ct:3": "n3"}
Action = Callable[[Simulator], None]


def simulate(directory: Path, action: Action, seconds: float = 25.0, if_isolated: str = "reset") -> Simulator:
    """Record the history of a cluster that is healthy for 8 s, and runs on for ``seconds`` after an action."""
    sim = Simulator(1)
    with record_history(sim, directory):
        sim.start_cluster(SERVICES, if_isolated=if_isolated)
        sim.run(8.0)
        action(sim)
        sim.run(seconds)
    return sim


def read_evidence(directory: Path) -> tuple[ClusterView, ClusterHistory]:
    """Return the cluster as it was at its last heartbeat, and its history."""
    with connect_store(directory) as store:
        documents = read_unchecked(store)
        now_s = max(read_heartbeat_s(documents, node) for node in ClusterView(documents, 0.0).nodes)
        return ClusterView(documents, now_s), read_history(store)


def ask(directory: Path, subject: str) -> Answer:
    """Return the answer of ``hacore why SUBJECT``."""
    answer = explain(*read_evidence(directory), subject)
    assert [step.at_s for step in answer.timeline] == sorted(step.at_s for step in answer.timeline)
    assert not re.search(r"CRM|LRM|master|heartbeat|\[", answer.text)
    return answer


def give_command(text: str) -> Action:
    """Return the action of an operator who gives a command."""
    return lambda sim: Operator(sim).give_command(text)


def request_state(state: str) -> Action:
    return lambda sim: Operator(sim).request("vm:2", state)


def pause(*kinds: str, seconds: float = 60.0) -> Action:
    def pause_daemons(sim: Simulator) -> None:
        for kind in kinds:
            sim.pause(sim.nodes["n2"].daemons[kind], seconds)

    return pause_daemons


def kill(kind: str) -> Action:
    return lambda sim: sim.kill(sim.nodes["n2"].daemons[kind])


def cut_all(sim: Simulator) -> None:
    for name in sim.nodes:
        sim.cut(name)


def lose_store(*names: str, seconds: float = 60.0) -> Action:
    """Return the action after which these nodes reach their peers, but not the store."""

    def set_failing(sim: Simulator, fails: bool = True) -> None:
        for name in names:
            sim.nodes[name].store_fails = fails
        if fails:
            sim.schedule(seconds, lambda: set_failing(sim, False))

    return set_failing


def combine(*actions: Action) -> Action:
    def run_all(sim: Simulator) -> None:
        for action in actions:
            action(sim)

    return run_all


def damage(key: str) -> Action:
    return lambda sim: sim.write(key, {"owner": 7} if key == agent_lock_key("n2") else "damaged")


def resist_kills(sim: Simulator) -> None:
    sim.services.stuck.add("vm:2")


def share_storage(sim: Simulator) -> None:
    sim.services.on_shared_storage.add("vm:2")


def isolate_peers(sim: Simulator) -> None:
    sim.nodes["n2"].unreachable_peers.update({"n1", "n3"})


def kill_lrm_for_long(sim: Simulator) -> None:
    """Kill the LRM, and start the next one just after the deadline."""
    node = sim.nodes["n2"]
    node.disabled_daemons.add("lrm")
    kill("lrm")(sim)
    left_s = max(node.saved_deadlines.values()) - sim.read_clock(node)
    sim.disturb(node, left_s)
    sim.schedule(left_s + 0.05, lambda: sim.enable_daemon("n2", "lrm"))


# ------------------------------------------------------------------------------------------------------- fencing

FENCING_CASES: dict[str, tuple[Action, str]] = {
    "cut off": (lambda sim: sim.cut("n2"), "after it stopped answering at 00:00:0.. n2 had to give up vm:2"),
    "power": (lambda sim: sim.power_off("n2", "power"), "after it stopped answering at 00:00:0"),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "after it was shut down."),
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
RESET_CASES: dict[str, tuple[Action, str]] = {
    "hanging LRM": (pause("lrm"), f". {RESET} had stopped feeding it."),
    "killed LRM": (kill_lrm_for_long, f". {RESET} had ended, and was not back in time."),
    "failed kill": (combine(cut_all, resist_kills), "could not verify that this worked"),
    "shared storage": (combine(lambda sim: sim.cut("n2"), share_storage), "vm:2 may have pending writes"),
    "command": (give_command("fence n2"), "give up vm:2, because it was being fenced"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", RESET_CASES)
def test_reset_is_explained(case: str, tmp_path: Path) -> None:
    action, text = RESET_CASES[case]
    simulate(tmp_path, action, 12.0, if_isolated="kill")  # these resets happen all the same
    answer = ask(tmp_path, "n2")
    assert text in answer.text
    assert RESET in answer.text
    assert "again since" not in answer.text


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

    def reset_and_lose_power(sim: Simulator) -> None:
        pause("lrm")(sim)
        sim.run(20.0)
        give_command("relocate vm:2 n2")(sim)
        sim.run(5.0)
        sim.power_off("n2", "power")
        sim.run(off_s)
        sim.boot("n2")

    simulate(tmp_path, reset_and_lose_power, 5.0)
    answer = ask(tmp_path, "n2").text
    assert answer.endswith(ending)
    assert (RESET in answer) == (off_s < 1)


@pytest.mark.thorough
def test_reset_after_an_earlier_fencing_is_the_answer(tmp_path: Path) -> None:
    def lose_power_and_reset(sim: Simulator) -> None:
        sim.power_off("n2", "power")
        sim.run(15.0)
        sim.boot("n2")
        sim.run(3.0)
        give_command("relocate vm:2 n2")(sim)
        sim.run(5.0)
        pause("lrm")(sim)

    simulate(tmp_path, lose_power_and_reset, 12.0)
    assert re.search(f"It was reset at [^.]*. {RESET}", ask(tmp_path, "n2").text)


# ------------------------------------------------------------------------------------------------------- outages

STORE_DOWN = lose_store("n1", "n2", "n3")
KEPT, KILLED = "It kept its services through an outage", "It gave up its services without a reset"
OUTAGE_CASES: dict[str, tuple[Action, float, str, str]] = {
    "survived": (
        lose_store("n1", "n2", "n3", seconds=6.0),
        9.0,
        KEPT,
        "n1 and n3 agreed that it keeps its services",
    ),
    "ongoing": (STORE_DOWN, 6.0, "It had an outage", "agreed that it keeps its services"),
    "resumed": (kill("lrm"), 5.0, KEPT, "hacore crashed on n2, and was back in time"),
    "marked": (give_command("fence n2"), 7.0, "Its fencing began", "because it was being fenced"),
    "request lost": (combine(STORE_DOWN, isolate_peers), 5.0, KILLED, "no agreement from n1 and n3"),
    "peer down": (combine(STORE_DOWN, lambda sim: sim.power_off("n1", "power")), 5.0, KILLED, "no agreement from n1"),
    "reset needed": (combine(cut_all, share_storage), 7.0, "It was reset", "vm:2 may have pending writes"),
    "reset": (combine(cut_all, resist_kills), 7.0, "It was reset", "could not verify that this worked"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", OUTAGE_CASES)
def test_outage_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, result, text = OUTAGE_CASES[case]
    simulate(tmp_path, action, seconds, if_isolated="kill")
    answer = ask(tmp_path, "n2")
    assert result in answer.text
    assert text in answer.text


# --------------------------------------------------------------------------------------------------------- moves


def fail_start(sim: Simulator) -> None:
    sim.services.failing.add("vm:2")
    sim.nodes["n2"].running.discard("vm:2")


def restrict_nodes(sim: Simulator, **nodes: int) -> None:
    """Add a rule that allows vm:2 only on these nodes."""
    only = {"type": "node-affinity", "id": "home", "resources": ["vm:2"], "nodes": nodes, "strict": 1}
    sim.write(RULES, dump(parse_rules([only], RULES)))


def restrict_while_disarmed(sim: Simulator) -> None:
    """Add a rule while vm:2 is frozen, so that the master thaws and moves it in one step."""
    give_command("disarm-ha freeze")(sim)
    sim.schedule(8.0, lambda: restrict_nodes(sim, n3=1))
    sim.schedule(9.0, lambda: give_command("arm-ha")(sim))


MOVE_CASES: dict[str, tuple[Action, str, str]] = {
    "power": (lambda sim: sim.power_off("n2", "power"), "vm:2", "It ran again "),
    "fence": (lambda sim: sim.cut("n2"), "vm:2", "n2 was fenced, after it stopped answering"),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "vm:2", "n2 was fenced, after it was shut down"),
    "command": (give_command("migrate vm:1 n3"), "vm:1", "an operator requested it"),
    "maintenance": (give_command("enable-node-maintenance n2"), "vm:2", "n2 was drained"),
    "rule": (lambda sim: restrict_nodes(sim, n3=1), "vm:2", "vm:2 runs only on n3 (rule home)."),
    "rule, after a disarm": (restrict_while_disarmed, "vm:2", "UTC: vm:2 runs only on n3 (rule home)."),
    "failed start": (fail_start, "vm:2", "its start failed on n2: timed out"),
}
COLD_MOVES = {"power", "fence", "shutdown"}
"""The moves that end with a start. The others are live, or their start fails."""


@pytest.mark.thorough
@pytest.mark.parametrize("case", MOVE_CASES)
def test_move_is_explained(case: str, tmp_path: Path) -> None:
    action, sid, text = MOVE_CASES[case]
    simulate(tmp_path, action)
    view, history = read_evidence(tmp_path)
    answer = explain_move(history, sid, view.time_of_day_s)
    assert answer
    assert answer.text.startswith(f"It moved from {SERVICES[sid]} to ")
    assert text in answer.text
    assert any(step.text.startswith(f"{sid} started on") for step in answer.steps) == (case in COLD_MOVES)


def test_removal_is_not_a_move(tmp_path: Path) -> None:
    def migrate_and_remove(sim: Simulator) -> None:
        give_command("migrate vm:1 n3")(sim)
        sim.schedule(15.0, lambda: sim.write(RESOURCES, {}))

    simulate(tmp_path, migrate_and_remove, 20.0)
    view, history = read_evidence(tmp_path)
    answer = explain_move(history, "vm:1", view.time_of_day_s)
    assert answer
    assert answer.text.startswith("It moved from n1 to n3 ")


def test_failback_that_begins_with_the_end_of_a_move_is_explained(tmp_path: Path) -> None:
    def move_away(sim: Simulator) -> None:
        sim.write(RULES, {"home": {"type": "node-affinity", "resources": ["ct:3"], "nodes": {"n3": 0}}})
        give_command("relocate ct:3 n1")(sim)

    simulate(tmp_path, move_away, 5.0)
    answer = ask(tmp_path, "ct:3")
    assert answer.text.endswith("UTC: ct:3 prefers n3 (rule home).")
    assert not answer.missing


def test_return_after_maintenance_is_explained(tmp_path: Path) -> None:
    def maintain(sim: Simulator) -> None:
        give_command("enable-node-maintenance n2")(sim)
        sim.schedule(15.0, lambda: give_command("disable-node-maintenance n2")(sim))

    simulate(tmp_path, maintain, 25.0)
    answer = ask(tmp_path, "vm:2")
    assert re.search(r"It moved from n1 to n2 at .*: n2 was resumed after a drain, and vm:2 returns\.$", answer.text)


# -------------------------------------------------------------------------------------------------------- waiting


def hang_stop(sim: Simulator) -> None:
    sim.services.hanging.add("vm:2")
    request_state("stopped")(sim)


def fail_stop(sim: Simulator) -> None:
    sim.services.stuck.add("vm:2")
    request_state("stopped")(sim)


def lose_node_without_spare(sim: Simulator) -> None:
    restrict_nodes(sim, n2=0)
    sim.power_off("n2", "power")


def maintain_without_spare(sim: Simulator) -> None:
    restrict_nodes(sim, n2=0)
    give_command("enable-node-maintenance n2")(sim)


def lose_node_during_update(sim: Simulator) -> None:
    sim.nodes["n2"].disabled_daemons.add("lrm")
    sim.send_signal(sim.nodes["n2"], "lrm", "restart")
    sim.schedule(4.0, lambda: sim.power_off("n2", "power"))


def reboot_without_return(sim: Simulator) -> None:
    sim.nodes["n2"].is_defective = True
    sim.shut_down("n2", "reboot")


def switch_off(sim: Simulator) -> None:
    for name in sim.nodes:
        sim.power_off(name, "power")


def lose_listed_nodes(sim: Simulator) -> None:
    """Leave only n1 running, which was off when n2 last renewed its lock."""
    sim.needs_majority = False
    sim.power_off("n1", "power")
    sim.schedule(12.0, lambda: switch_off(sim))
    sim.schedule(13.0, lambda: sim.boot("n1"))


def ask_waiting(sim: Simulator, sid: str) -> str:
    view = ClusterView(Snapshot(sim.store.documents, sim.store.revision), sim.now)
    return explain(view, ClusterHistory(), sid).text


PENDING_CASES: dict[str, tuple[Action, float, str, str]] = {
    "nothing": (lambda _: None, 2.0, "", "The cluster waits for nothing."),
    "a fence": (
        *(lambda sim: sim.power_off("n2", "power"), 7.0, ""),
        "n2 is being fenced ... vm:2 waits for n2 to be fenced",
    ),
    "a listed node": (lose_listed_nodes, 30.0, "vm:2", "only n2 and n3 can determine ... check that n2 is off and run"),
    "a place": (
        *(lose_node_without_spare, 25.0, "vm:2"),
        "vm:2 is waiting ... It cannot be recovered: the rule ... does not allow vm:2 on n1, n3",
    ),
    "a place during maintenance": (
        *(maintain_without_spare, 25.0, ""),
        "the rule ... does not allow vm:2 on n1, n3 ... vm:2 has not left n2",
    ),
    "an operator": (fail_stop, 30.0, "vm:2", "vm:2 has FAILED. It could not be stopped, and may still run on n2"),
    "a slow stop": (hang_stop, 5.0, "vm:2", "vm:2 is stopping on n2"),
    "a confirmation": (lose_node_during_update, 20.0, "vm:2", "hacore node fence n2 --already-off"),
    "a reboot": (
        *(reboot_without_return, 20.0, "vm:2"),
        "It was stopped for a reboot of n2. Next: it starts elsewhere if n2 does not return",
    ),
    "arming": (
        give_command("disarm-ha freeze"),
        10.0,
        "vm:2",
        "the cluster is paused ... run `hacore cluster resume`",
    ),
    "a repair": (damage(RESOURCES), 3.0, "vm:2", "the document resources is invalid"),
    "a backup": (
        lambda sim: Operator(sim).configure("vm:2", Resource("n2", "stopped", lock="backup")),
        *(25.0, "vm:2", "It is left alone on n2 until"),
    ),
    "nothing, as it is requested stopped": (request_state("stopped"), 15.0, "vm:2", "vm:2 is stopped, as requested"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", PENDING_CASES)
def test_waiting_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, sid, short = PENDING_CASES[case]
    answer = ask_waiting(simulate(tmp_path, action, seconds), sid)
    assert all(part.lower() in answer.lower() for part in short.split(" ... ")), answer


def test_confirmation_ends_the_wait_for_a_listed_node(tmp_path: Path) -> None:
    confirm = combine(lose_listed_nodes, lambda sim: sim.schedule(28.0, lambda: Operator(sim).confirm_off("n2")))
    assert ask_waiting(simulate(tmp_path, confirm, 35.0), "vm:2") == "vm:2 is running on n1."


def crash(sim: Simulator) -> None:
    sim.nodes["n2"].running.discard("vm:2")


def crash_repeatedly(sim: Simulator) -> None:
    crash(sim)
    sim.schedule(0.5, lambda: crash_repeatedly(sim))


def lose_power_for_a_while(sim: Simulator) -> None:
    sim.power_off("n2", "power")
    sim.schedule(15.0, lambda: sim.boot("n2"))


SITUATIONS: dict[str, tuple[Action, float, str]] = {
    "all is well": (lambda _: None, 2.0, ",vm:1,n1,vn:1,n22,other,moved vm:1,fenced n2,waiting"),
    "n2 has just lost its power": (lambda sim: sim.power_off("n2", "power"), 7.0, ",vm:2,n2"),
    "n2 has lost its power, and is back": (lose_power_for_a_while, 20.0, "vm:2,n2,vm:2 --verbose"),
    "n2 was cut off": (lambda sim: sim.cut("n2"), 15.0, "n2"),
    "the store was down for 6 s": (lose_store("n1", "n2", "n3", seconds=6.0), 12.0, "n2"),
    "vm:2 has crashed once": (crash, 12.0, "vm:2"),
    "vm:2 keeps crashing": (crash_repeatedly, 14.0, "vm:2"),
    "vm:2 cannot start anywhere": (fail_start, 25.0, ",vm:2"),
    "vm:2 cannot be stopped": (fail_stop, 30.0, "vm:2"),
    "vm:2 is allowed only on a lost node": (lose_node_without_spare, 20.0, "vm:2"),
    "vm:2 was stopped": (request_state("stopped"), 5.0, "vm:2"),
    "a rule was added": (lambda sim: restrict_nodes(sim, n3=1), 9.0, "vm:2"),
    "n2 is drained": (give_command("enable-node-maintenance n2"), 8.0, "vm:2,n2"),
}


@pytest.mark.thorough
def test_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StatusReader, "read_view", lambda _: read_evidence(tmp_path)[0])  # as if it still ran
    with compare_with_golden("why", tmp_path) as transcript:
        for situation, (action, seconds, questions) in SITUATIONS.items():
            for file in tmp_path.glob("store.db*"):
                file.unlink()
            simulate(tmp_path, action, seconds)
            transcript.note(situation)
            for question in questions.split(","):
                transcript.run(f"why {question}".strip())


def test_fencing_after_a_failed_stop(tmp_path: Path) -> None:
    def request_stop(sim: Simulator) -> None:
        sim.services.stuck.add("vm:2")
        Operator(sim).configure("vm:2", Resource("n2", "stopped", fence_if_stuck=True))

    simulate(tmp_path, request_stop)
    assert "because vm:2 could not be stopped there" in ask(tmp_path, "n2").text
