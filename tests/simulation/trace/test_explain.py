"""Explanations name the right cause, tested on simulated clusters with one known fault or request."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hacore import Cluster
from hacore.admin.cli import main
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.pending import explain_waiting
from hacore.admin.explain.why import Answer
from hacore.core.documents.rules import parse_rules
from hacore.core.documents.schema import RESOURCES, RULES, Resource, dump
from hacore.core.errors import NotFoundError
from hacore.core.protocol.locks import agent_lock_key
from hacore.core.protocol.requests import Snapshot
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history
from tests.simulation.tracing import traced_in_long_tests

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


def ask(directory: Path, question: str) -> Answer:
    """Return the answer to the words after ``hacore why``."""
    method, subject = question.split()
    with Cluster.open(directory) as cluster:
        answer: Answer = getattr(cluster.why(), method)(subject)
    assert [step.at for step in answer.then] == sorted(step.at for step in answer.then)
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
    "cut off": (lambda sim: sim.cut("n2"), "after it stopped responding. The LRM of n2 had to give up vm:2"),
    "power": (lambda sim: sim.power_off("n2", "power"), "after it stopped responding."),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "after it was shut down."),
    "command": (give_command("fence n2"), "because an operator requested it."),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", FENCING_CASES)
def test_fencing_is_explained(case: str, tmp_path: Path) -> None:
    action, text = FENCING_CASES[case]
    simulate(tmp_path, action)
    answer = ask(tmp_path, "fenced n2")
    assert answer.short.startswith(f"n2 was fenced, {text}")
    texts = [step.text for step in answer.then]
    before = "unknown" if case == "shutdown" else "online"  # a node that has departed is offline at once
    assert sum(f"changed n2 from {before}" in text for text in texts) == 1, texts
    assert any("vm:2 from fence to recovery to started" in text for text in texts), texts


RESET = "The watchdog of n2 reset the machine, because its LRM"
RESET_CASES: dict[str, tuple[Action, str]] = {
    "hanging LRM": (pause("lrm"), f". {RESET} did not extend its deadline."),
    "killed LRM": (kill_lrm_for_long, f". {RESET} had ended, and no new one took over in time."),
    "failed kill": (combine(cut_all, resist_kills), "could not verify the end of vm:2"),
    "shared storage": (combine(lambda sim: sim.cut("n2"), share_storage), "vm:2 may have pending writes"),
    "command": (give_command("fence n2"), "give up vm:2 (the master had marked n2 for fencing)"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", RESET_CASES)
def test_reset_is_explained(case: str, tmp_path: Path) -> None:
    action, text = RESET_CASES[case]
    simulate(tmp_path, action, 12.0, if_isolated="kill")  # these resets happen all the same
    answer = ask(tmp_path, "fenced n2")
    assert text in answer.short
    assert RESET in answer.short
    assert "again since" not in answer.short


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("off_s", "ending"),
    [(15.0, "a new boot id, and no record of a reset."), (0.1, "for an unknown reason; see `hacore history n2`.")],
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
    answer = ask(tmp_path, "fenced n2").short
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
    assert ask(tmp_path, "fenced n2").short.startswith(f"n2 was reset. {RESET}")


# ------------------------------------------------------------------------------------------------------- outages

STORE_DOWN = lose_store("n1", "n2", "n3")
KEPT, KILLED = "n2 kept its services, and renewed its lock again", "n2 gave up its services, and needed no reset"
OUTAGE_CASES: dict[str, tuple[Action, float, str, str]] = {
    "survived": (lose_store("n1", "n2", "n3", seconds=6.0), 9.0, KEPT, "n1, n2 and n3 extended the lease of n2"),
    "ongoing": (STORE_DOWN, 6.0, "n2 did not renew its lock in time", "extended the lease of n2"),
    "resumed": (kill("lrm"), 5.0, KEPT, "the LRM of n2 resumed"),
    "marked": (give_command("fence n2"), 7.0, "n2 needed a reset", "(the master had marked n2 for fencing)"),
    "request lost": (combine(STORE_DOWN, isolate_peers), 5.0, KILLED, "n1 and n3 did not extend its lease"),
    "peer down": (combine(STORE_DOWN, lambda sim: sim.power_off("n1", "power")), 5.0, KILLED, "n1 did not extend"),
    "reset needed": (combine(cut_all, share_storage), 7.0, "n2 needed a reset", "vm:2 may have pending writes"),
    "reset": (combine(cut_all, resist_kills), 7.0, "n2 needed a reset", "could not verify the end of vm:2"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", OUTAGE_CASES)
def test_outage_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, result, text = OUTAGE_CASES[case]
    simulate(tmp_path, action, seconds, if_isolated="kill")
    answer = ask(tmp_path, "outage n2")
    assert answer.short.startswith(result)
    assert text in answer.short


# --------------------------------------------------------------------------------------------------------- moves


def fail_start(sim: Simulator) -> None:
    sim.services.failing.add("vm:2")
    sim.nodes["n2"].running.discard("vm:2")


def restrict_nodes(sim: Simulator, **nodes: int) -> None:
    """Add a rule that allows vm:2 only on these nodes."""
    only = {"type": "node-affinity", "id": "only", "resources": ["vm:2"], "nodes": nodes, "strict": 1}
    sim.write(RULES, dump(parse_rules([only], RULES)))


def restrict_while_disarmed(sim: Simulator) -> None:
    """Add a rule while vm:2 is frozen, so that the master thaws and moves it in one step."""
    give_command("disarm-ha freeze")(sim)
    sim.schedule(8.0, lambda: restrict_nodes(sim, n3=1))
    sim.schedule(9.0, lambda: give_command("arm-ha")(sim))


MOVE_CASES: dict[str, tuple[Action, str, str]] = {
    "power": (lambda sim: sim.power_off("n2", "power"), "vm:2", "It ran again "),
    "fence": (lambda sim: sim.cut("n2"), "vm:2", "n2 was fenced, after it stopped responding"),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "vm:2", "n2 was fenced, after it was shut down"),
    "command": (give_command("migrate vm:1 n3"), "vm:1", "an operator requested it"),
    "maintenance": (give_command("enable-node-maintenance n2"), "vm:2", "n2 was in maintenance"),
    "rule": (lambda sim: restrict_nodes(sim, n3=1), "vm:2", "rule only: vm:2 on n3=1 only."),
    "rule, after a disarm": (restrict_while_disarmed, "vm:2", "to n3: rule only: vm:2 on n3=1 only."),
    "failed start": (fail_start, "vm:2", "its start failed on n2"),
}
COLD_MOVES = {"power", "fence", "shutdown"}
"""The moves that end with a start. The others are live, or their start fails."""


@pytest.mark.thorough
@pytest.mark.parametrize("case", MOVE_CASES)
def test_move_is_explained(case: str, tmp_path: Path) -> None:
    action, sid, text = MOVE_CASES[case]
    simulate(tmp_path, action)
    answer = ask(tmp_path, f"moved {sid}")
    assert answer.short.startswith(f"{sid} moved from {SERVICES[sid]} to ")
    assert text in answer.short
    assert any(sentence.text.startswith(f"{sid} runs on") for sentence in answer.then) == (case in COLD_MOVES)


def test_removal_is_not_a_move(tmp_path: Path) -> None:
    def migrate_and_remove(sim: Simulator) -> None:
        give_command("migrate vm:1 n3")(sim)
        sim.schedule(15.0, lambda: sim.write(RESOURCES, {}))

    simulate(tmp_path, migrate_and_remove, 20.0)
    assert ask(tmp_path, "moved vm:1").short.startswith("vm:1 moved from n1 to n3: ")


def test_return_after_maintenance_is_explained(tmp_path: Path) -> None:
    def maintain(sim: Simulator) -> None:
        give_command("enable-node-maintenance n2")(sim)
        sim.schedule(15.0, lambda: give_command("disable-node-maintenance n2")(sim))

    simulate(tmp_path, maintain, 25.0)
    answer = ask(tmp_path, "moved vm:2")
    assert answer.short == "vm:2 moved from n1 to n2: the maintenance of n2 ended, and vm:2 returns."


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
    return explain_waiting(view, ClusterHistory(), sid).short


PENDING_CASES: dict[str, tuple[Action, float, str, str]] = {
    "nothing": (lambda _: None, 2.0, "", "the cluster waits for nothing."),
    "a fence": (
        *(lambda sim: sim.power_off("n2", "power"), 7.0, ""),
        "n2 is being fenced ... vm:2 on n2: requested started, now in state fence",
    ),
    "a listed node": (lose_listed_nodes, 30.0, "vm:2", "lists no running node, only n2 and n3 ... fencing confirm n2"),
    "a place": (
        *(lose_node_without_spare, 25.0, "vm:2"),
        "in state recovery ... vm:2 cannot run on n1, n3: a strict rule does not allow vm:2 on n1, n3",
    ),
    "a place during maintenance": (
        *(maintain_without_spare, 25.0, ""),
        "a strict rule does not allow vm:2 on n1, n3 ... the maintenance of n2 waits for vm:2 to leave",
    ),
    "an operator": (fail_stop, 30.0, "vm:2", "in state error"),
    "a slow stop": (hang_stop, 5.0, "vm:2", "requested stopped, now in state request_stop"),
    "a confirmation": (lose_node_during_update, 20.0, "vm:2", "hacore fencing confirm n2"),
    "a reboot": (
        *(reboot_without_return, 20.0, "vm:2"),
        "vm:2 was stopped for a reboot of n2, and starts elsewhere if n2 does not return",
    ),
    "arming": (
        give_command("disarm-ha freeze"),
        10.0,
        "vm:2",
        "the cluster is disarmed ... until `hacore cluster resume`",
    ),
    "a repair": (damage(RESOURCES), 3.0, "vm:2", "the document resources is invalid"),
    "a backup": (
        lambda sim: Operator(sim).configure("vm:2", Resource("n2", "stopped", lock="backup")),
        *(25.0, "vm:2", "vm:2 is left alone on n2 until"),
    ),
    "nothing, as it is requested stopped": (request_state("stopped"), 15.0, "vm:2", "waits for nothing: it is stopped"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", PENDING_CASES)
def test_waiting_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, sid, short = PENDING_CASES[case]
    answer = ask_waiting(simulate(tmp_path, action, seconds), sid)
    assert all(part in answer for part in short.split(" ... ")), answer


def test_confirmation_ends_the_wait_for_a_listed_node(tmp_path: Path) -> None:
    confirm = combine(lose_listed_nodes, lambda sim: sim.schedule(28.0, lambda: Operator(sim).confirm_off("n2")))
    assert ask_waiting(simulate(tmp_path, confirm, 35.0), "vm:2") == "vm:2 waits for nothing: it runs on n1."


def test_events_that_did_not_happen_are_refused(tmp_path: Path) -> None:
    sim = simulate(tmp_path, lambda _: None, 2.0)
    for question, text in {
        "fenced n2": "no fencing of n2",
        "fenced n9": "no node n9, only n1, n2, n3",
        "outage n2": "no outage of n2",
        "moved vm:1": "no move of vm:1",
        "moved vm:9": "no service vm:9",
    }.items():
        with pytest.raises(NotFoundError, match=text):
            ask(tmp_path, question)
    with pytest.raises(NotFoundError, match="no service vm:9"):
        ask_waiting(sim, "vm:9")


def test_command_and_exit_codes(tmp_path: Path) -> None:
    def run_why(*words: str) -> Result:
        return CliRunner().invoke(main, ["-C", str(tmp_path), "why", *words])

    simulate(tmp_path, lambda sim: sim.cut("n2"))
    explained = run_why("fenced", "n2")
    assert explained.exit_code == 0, explained.output
    assert explained.output.startswith("n2 was fenced, after it stopped responding.")
    assert run_why("outage", "n2").output.startswith("n2 needed a reset")
    assert json.loads(run_why("fenced", "n2", "--json").output).keys() == {"short", "at", "date", "then", "missing"}
    refused = run_why("moved", "vm:1")
    assert (refused.exit_code, refused.output.count("\n")) == (1, 1)


def test_fencing_after_a_failed_stop(tmp_path: Path) -> None:
    def request_stop(sim: Simulator) -> None:
        sim.services.stuck.add("vm:2")
        Operator(sim).configure("vm:2", Resource("n2", "stopped", fence_if_stuck=True))

    simulate(tmp_path, request_stop)
    assert "because vm:2 could not be stopped there" in ask(tmp_path, "fenced n2").short
