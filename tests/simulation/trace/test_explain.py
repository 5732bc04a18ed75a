"""Explanations name the right cause, tested on simulated clusters with one known fault or request."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import cache
from pathlib import Path
from shutil import copytree
from typing import Any

import pytest
from click.testing import CliRunner, Result

from hacore.admin.cli import main
from hacore.admin.explain.pending import explain_pending
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import NotInTraceError
from hacore.admin.explain.why import Answer, Question, explain_traced, find_in_traces
from hacore.core.documents.rules import parse_rules
from hacore.core.documents.schema import RESOURCES, RULES, Resource, dump
from hacore.core.protocol.locks import agent_lock_key
from hacore.core.protocol.properties import FENCE_BEFORE_RECOVER, SERVICES_GUARDED, SINGLE_OWNER
from hacore.node.trace.reader import Traces, merge_traces, read_traces
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.trace_writer import write_traces
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SERVICES = {"vm:1": "n1", "vm:2": "n2", "ct:3": "n3"}
Action = Callable[[Simulator], None]


def simulate(directory: Path, action: Action, seconds: float = 25.0) -> Timeline:
    """Return the history of a cluster that is healthy for 8 s, and runs on for ``seconds`` after an action."""
    sim = Simulator(1)
    with write_traces(sim, directory):
        sim.start_cluster(SERVICES, if_isolated="kill")
        sim.run(8.0)
        action(sim)
        sim.run(seconds)
    traces = read_traces([directory])
    return Timeline.of(traces, merge_traces(traces))


def ask(timeline: Timeline, question: Question, subject: str) -> Answer:
    """Return the answer from traces alone."""
    return explain_traced(timeline, find_in_traces(timeline, question, subject))


def summarise(answer: Answer) -> str:
    """Return the paragraphs that precede the steps."""
    return f"{answer.short} {answer.detail}"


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


def kill_multiplexer(sim: Simulator) -> None:
    """Kill the multiplexer and the node's main process, so that the next one has no clients to continue with."""
    sim.nodes["n2"].saved_deadlines.clear()
    sim.disturb(sim.nodes["n2"], 0.0)
    kill("mux")(sim)


def cut_all(sim: Simulator) -> None:
    for name in sim.nodes:
        sim.cut(name)


def lose_writes(sim: Simulator) -> None:
    """Make the store answer reads, but no transactions."""
    sim.defer_write = lambda _, __: lambda _: None


def speed_up_clock(sim: Simulator) -> None:
    """Make the clock of the master's node three times too fast, so that all other nodes seem to be late."""
    sim.checker.disabled_properties = frozenset({FENCE_BEFORE_RECOVER, SINGLE_OWNER, SERVICES_GUARDED})
    node = sim.nodes[Operator(sim).find_master()]
    node.clock_offset_s += (node.clock_rate - 3.3) * sim.now
    node.clock_rate = 3.3


def slow_down_store(sim: Simulator) -> None:
    sim.latency_s = 0.2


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


def kill_lrm_without_resources(sim: Simulator) -> None:
    """Kill the LRM while its successor cannot read which services it guards, so that a reset is necessary."""
    damage(RESOURCES)(sim)
    sim.disturb(sim.nodes["n2"], 9.0)
    kill("lrm")(sim)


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

FENCING_CASES: dict[str, tuple[Action, str, str]] = {
    "cut off": (lambda sim: sim.cut("n2"), "store", "the store did not answer n2: "),
    "no quorum": (combine(cut_all, resist_kills), "quorum", "the store answered no node: on n2, "),
    "no writes": (combine(lose_writes, isolate_peers, resist_kills), "quorum", "writes failed within"),
    "slow store": (
        combine(slow_down_store, isolate_peers, resist_kills),
        "latency",
        "the store answered n2 late or not at all: ",
    ),
    "wrong clock": (speed_up_clock, "clock", "the clock of n3 ran too fast: it measured "),
    "pause": (pause("lrm", seconds=5.9), "pause", "the LRM of n2 was paused: it did nothing for 5."),
    "stopped LRM": (pause("lrm"), "silent", "the LRM of n2 stopped responding"),
    "stopped machine": (pause("lrm", "crm", "mux"), "silent", "all daemons of n2 stopped responding at once"),
    "stopped multiplexer": (pause("mux"), "multiplexer", "the multiplexer of n2 stopped feeding the watchdog"),
    "killed multiplexer": (kill_multiplexer, "killed", "the multiplexer of n2 was killed or crashed"),
    "killed LRM": (kill_lrm_for_long, "killed", "the LRM of n2 was killed or crashed, and restarted"),
    "power": (lambda sim: sim.power_off("n2", "power"), "power", "n2 lost its power"),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "shutdown", "n2 was shut down cleanly"),
    "command": (give_command("fence n2"), "operator", "an operator requested that n2 be fenced"),
}
"""The action, the kind of the first failure, and a part of its description."""
FENCED_BY_MASTER = {"cut off", "power", "shutdown", "command"}
"""In these cases a master fences the node. In the others, the node is back before that."""


@pytest.mark.thorough
@pytest.mark.parametrize("case", FENCING_CASES)
def test_fencing_is_explained(case: str, tmp_path: Path) -> None:
    action, kind, text = FENCING_CASES[case]
    answer = ask(simulate(tmp_path, action), Question.FENCED, "n2")
    assert answer.first is not None
    assert (answer.first.kind, text in answer.first.text) == (kind, True), answer.first
    assert answer.first.text in answer.detail
    assert answer.first.at <= answer.at + 0.1
    assert_lines_exist(answer)
    texts = [sentence.text for sentence in answer.then]
    if case == "cut off":
        assert not any("the clock of" in text for text in texts), "all clocks drift, but no more than allowed"
    if case in FENCED_BY_MASTER:
        before = "unknown" if case == "shutdown" else "online"  # a node that has departed is offline at once
        assert sum(f"changed n2 from {before}" in text for text in texts) == 1, texts
        assert any("took the lock of n2 for fencing" in text for text in texts), texts
        assert any("vm:2 from fence to recovery to started" in text for text in texts), texts
    elif kind != "clock":
        assert "the watchdog reset n2: everything on it ended" in texts


def assert_lines_exist(answer: Answer) -> None:
    """Assert that every named trace line exists, and that the sentences are in order."""
    read_lines = cache(lambda path: Path(path).read_bytes().splitlines())
    for sentence in answer.then:
        for place in sentence.lines:
            path, _, number = place.rpartition(":")
            assert json.loads(read_lines(path)[int(number) - 1]), place
    assert [sentence.at for sentence in answer.then] == sorted(sentence.at for sentence in answer.then)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("action", "text"),
    [
        (combine(cut_all, resist_kills), "could not verify the end of vm:2"),
        (combine(cut_all, kill("lrm")), "could not read from the store which services it had to kill"),
        (combine(cut_all, share_storage), "a kill was not enough: vm:2 may have pending writes"),
        (kill_lrm_for_long, "did not pass the deadline on"),
    ],
)
def test_reset_that_was_not_avoided_is_explained(action: Action, text: str, tmp_path: Path) -> None:
    answer = ask(simulate(tmp_path, action, 8.0), Question.FENCED, "n2")
    assert answer.detail.startswith("its watchdog reset it")
    assert text in " ".join(step.text for step in answer.then) + answer.detail


# ------------------------------------------------------------------------------------------------------- outages

STORE_DOWN = lose_store("n1", "n2", "n3")
KEPT, KILLED = "n2 kept its services, and renewed its lock again", "n2 stayed up without a reset"
OUTAGE_CASES: dict[str, tuple[Action, float, str, str]] = {
    "survived": (lose_store("n1", "n2", "n3", seconds=6.0), 9.0, KEPT, "n1, n2 and n3 extended the lease of n2"),
    "ongoing": (STORE_DOWN, 6.0, "n2 has not renewed its lock for", "the store answered no node"),
    "resumed": (kill("lrm"), 5.0, KEPT, "the LRM of n2 resumed"),
    "marked": (give_command("fence n2"), 7.0, "n2 was reset", "give up vm:2 (the master had marked n2 for fencing)"),
    "request lost": (combine(STORE_DOWN, isolate_peers), 5.0, KILLED, "did not reach n3"),
    "reply lost": (
        *(combine(STORE_DOWN, lambda sim: sim.nodes["n1"].unreachable_peers.add("n2")), 5.0, KILLED),
        "the agreement of n1 did not arrive in time",
    ),
    "peer down": (combine(STORE_DOWN, lambda sim: sim.power_off("n1", "power")), 5.0, KILLED, "n1 was not running"),
    "refused": (lose_store("n2"), 27.0, KILLED, "refused to extend the lease after isolation_s"),
    "invalid document": (kill_lrm_without_resources, 9.0, "n2 was reset", "the document resources was invalid"),
    "invalid lock": (damage(agent_lock_key("n2")), 6.0, "n2 ", "was invalid (it names no owner)"),
    "reset needed": (combine(cut_all, share_storage), 7.0, "n2 was reset", "vm:2 may have pending writes"),
    "reset": (combine(cut_all, resist_kills), 7.0, "n2 was reset", "could not verify the end of vm:2"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", OUTAGE_CASES)
def test_outage_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, result, text = OUTAGE_CASES[case]
    answer = ask(simulate(tmp_path, action, seconds), Question.OUTAGE, "n2")
    assert answer.detail.startswith(result)
    assert text in summarise(answer)
    assert_lines_exist(answer)


def test_outage_is_explained_from_the_traces_of_one_machine(tmp_path: Path) -> None:
    simulate(tmp_path, lose_store("n2"), 25.0)
    assert "its trace is not here" in run_why("outage", "n2", "--json", "--trace", tmp_path / "nodes/n2").output
    assert "n1 has extended the lease of n2" in run_why("waiting", "--json", "--trace", tmp_path / "nodes/n1").output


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
    "power": (lambda sim: sim.power_off("n2", "power"), "vm:2", "It was down for "),
    "fence": (lambda sim: sim.cut("n2"), "vm:2", "n2 was fenced, because the store did not answer n2"),
    "shutdown": (lambda sim: sim.shut_down("n2", "shutdown"), "vm:2", "n2 was fenced, because n2 was shut down"),
    "command": (give_command("migrate vm:1 n3"), "vm:1", "an operator requested it"),
    "maintenance": (give_command("enable-node-maintenance n2"), "vm:2", "n2 was in maintenance"),
    "rule": (lambda sim: restrict_nodes(sim, n3=1), "vm:2", "rule only: vm:2 on n3=1 only."),
    "rule, after a disarm": (restrict_while_disarmed, "vm:2", "to n3: rule only: vm:2 on n3=1 only."),
    "failed start": (fail_start, "vm:2", "its start failed on n2"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", MOVE_CASES)
def test_move_is_explained(case: str, tmp_path: Path) -> None:
    action, sid, text = MOVE_CASES[case]
    answer = ask(simulate(tmp_path, action), Question.MOVED, sid)
    assert answer.short.startswith(f"{sid} moved from {SERVICES[sid]} to ")
    assert text in summarise(answer)
    assert any(sentence.text.startswith(f"{sid} runs on") for sentence in answer.then) == (case != "failed start")
    assert (answer.first is None) == (case not in {"power", "fence", "shutdown"})
    assert_lines_exist(answer)


def test_removal_is_not_a_move(tmp_path: Path) -> None:
    def migrate_and_remove(sim: Simulator) -> None:
        give_command("migrate vm:1 n3")(sim)
        sim.schedule(15.0, lambda: sim.write(RESOURCES, {}))

    history = simulate(tmp_path, migrate_and_remove, 20.0)
    assert ask(history, Question.MOVED, "vm:1").short.startswith("vm:1 moved from n1 to n3: ")


def test_return_after_maintenance_is_explained(tmp_path: Path) -> None:
    def maintain(sim: Simulator) -> None:
        give_command("enable-node-maintenance n2")(sim)
        sim.schedule(15.0, lambda: give_command("disable-node-maintenance n2")(sim))

    answer = ask(simulate(tmp_path, maintain, 25.0), Question.MOVED, "vm:2")
    assert answer.short == "vm:2 moved from n1 to n2: the maintenance of n2 ended, and vm:2 returns."
    assert_lines_exist(answer)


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


def stop_all_crms(sim: Simulator) -> None:
    for name in sim.nodes:
        sim.disable_daemon(name, "crm")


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


PENDING_CASES: dict[str, tuple[Action, float, str, str, str]] = {
    "nothing": (lambda _: None, 2.0, "", "the cluster waits for nothing.", ""),
    "a fence": (
        *(lambda sim: sim.power_off("n2", "power"), 7.0, ""),
        " s ago; n2 is being fenced ... vm:2 on n2: requested started, now in state fence",
        "last seen online longer ago than the offline delay",
    ),
    "extensions": (lose_store("n2"), 6.0, "vm:2", "none fails over, while its peers extend its lease", ""),
    "the last extension": (lose_store("n2"), 25.0, "vm:2", "allows no failover for another", "killed vm:2"),
    "a listed node": (
        lose_listed_nodes,
        30.0,
        "vm:2",
        "lists no running node, only n2 and n3 ... fencing confirm n2",
        "",
    ),
    "a place": (
        lose_node_without_spare,
        25.0,
        "vm:2",
        "in state recovery ... vm:2 cannot run on n1, n3: a strict rule does not allow vm:2 on n1, n3",
        "from fence to recovery",
    ),
    "a place during maintenance": (
        *(maintain_without_spare, 25.0, ""),
        "a strict rule does not allow vm:2 on n1, n3 ... the maintenance of n2 waits for vm:2 to leave",
        "",
    ),
    "an operator": (fail_stop, 30.0, "vm:2", "in state error", "stop failed: vm:2 on n2"),
    "a slow stop": (hang_stop, 5.0, "vm:2", "requested stopped, now in state request_stop", "busy with vm:2 for 4."),
    "an LRM": (
        *(lambda sim: sim.schedule(0.8, lambda: sim.send_signal(sim.nodes["n2"], "lrm", "restart")), 2.2, "vm:2"),
        "the LRM of n2 was stopped 1.",
        "requests release for a restart",
    ),
    "a confirmation": (lose_node_during_update, 20.0, "vm:2", "n2 lost its power ... hacore fencing confirm n2", ""),
    "a reboot": (
        *(reboot_without_return, 20.0, "vm:2"),
        "n2 was shut down cleanly ... vm:2 was stopped for a reboot of n2, and starts elsewhere if n2 does not return",
        "",
    ),
    "arming": (give_command("disarm-ha freeze"), 10.0, "vm:2", "the cluster is disarmed ... until `hacore arm`", ""),
    "a master": (stop_all_crms, 20.0, "", "there is no master: all CRMs were stopped", ""),
    "a master, after a power loss": (
        combine(stop_all_crms, lambda sim: sim.schedule(3.0, lambda: sim.power_off("n2", "power"))),
        *(8.0, "vm:2", "vm:2 on n2: ended with its node", "there is no master"),
    ),
    "a repair": (damage(RESOURCES), 3.0, "vm:2", "the document resources is invalid", ""),
    "the store": (cut_all, 3.0, "", "the store answered no node", "n3 is master, but has not renewed its lock"),
    "writes": (lose_writes, 3.0, "", "the store answered no node", "writes failed"),
    "one node's connection": (lambda sim: sim.cut("n2"), 2.5, "", "the store did not answer n2", "answered n1 and n3"),
    "nothing, as it is requested stopped": (
        request_state("stopped"),
        15.0,
        "vm:2",
        "waits for nothing: it is stopped",
        "",
    ),
    "power": (switch_off, 3.0, "vm:2", "the cluster is down: n1 lost its power", ""),
}


@pytest.mark.thorough
@pytest.mark.parametrize("case", PENDING_CASES)
def test_waiting_is_explained(case: str, tmp_path: Path) -> None:
    action, seconds, sid, short, then = PENDING_CASES[case]
    answer = explain_pending(simulate(tmp_path, action, seconds), sid)
    assert all(part in answer.short for part in short.split(" ... ")), answer.short
    assert then in " ".join(sentence.text for sentence in answer.then)
    assert "multiplexer" not in answer.short
    assert_lines_exist(answer)


def test_traces_that_grow_during_decoding_cause_no_false_alarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    simulate(tmp_path / "now", lambda _: None, 0.0)
    simulate(tmp_path / "later", lambda _: None, 5.0)
    add_line = Traces.add_line

    def add_first_line_slowly(traces: Traces, *arguments: Any) -> None:
        if not traces.by_daemon:
            for node in ("n2", "n3"):
                copytree(tmp_path / "later/nodes" / node, tmp_path / "now/nodes" / node, dirs_exist_ok=True)
        add_line(traces, *arguments)

    monkeypatch.setattr(Traces, "add_line", add_first_line_slowly)
    assert run_why("waiting", "--trace", tmp_path / "now").output == "the cluster waits for nothing.\n"


def test_confirmation_ends_the_wait_for_a_listed_node(tmp_path: Path) -> None:
    confirm = combine(lose_listed_nodes, lambda sim: sim.schedule(28.0, lambda: Operator(sim).confirm_off("n2")))
    assert explain_pending(simulate(tmp_path, confirm, 35.0), "vm:2").short == "vm:2 waits for nothing: it runs on n1."


def test_events_that_did_not_happen_are_refused(tmp_path: Path) -> None:
    history = simulate(tmp_path, lambda _: None, 2.0)
    questions: tuple[tuple[Callable[[], Answer], str], ...] = (
        (lambda: ask(history, Question.FENCED, "n2"), "no fencing of n2"),
        (lambda: ask(history, Question.FENCED, "n9"), "no node n9, only n1, n2, n3"),
        (lambda: ask(history, Question.OUTAGE, "n2"), "no outage of n2"),
        (lambda: ask(history, Question.MOVED, "vm:1"), "no move of vm:1"),
        (lambda: ask(history, Question.MOVED, "vm:9"), "the trace has no service vm:9"),
        (
            lambda: explain_pending(history, "vm:9"),
            "vm:9 is not managed at the end of the trace, only ct:3, vm:1, vm:2",
        ),
    )
    for question, text in questions:
        with pytest.raises(NotInTraceError, match=text):
            question()


def run_why(*arguments: object) -> Result:
    return CliRunner().invoke(main, ["why", *map(str, arguments)])


def test_command_and_exit_codes(tmp_path: Path) -> None:
    simulate(tmp_path, lambda sim: sim.cut("n2"))
    explained = run_why("fenced", "n2", "--trace", tmp_path)
    assert explained.exit_code == 0, explained.output
    assert explained.output.startswith("n2 was fenced, after it stopped responding.")
    assert "From the traces: it gave up its services without a reset, because the store did" in explained.output
    assert "From the traces: n2 stayed up without a reset: " in run_why("outage", "n2", "--trace", tmp_path).output
    assert "no longer fed" not in explained.output
    assert "What failed first, " in explained.output
    assert "nodes/n2/trace/lrm.jsonl:" in explained.output
    answer = json.loads(run_why("fenced", "n2", "--trace", tmp_path, "--json").output)
    assert answer["first"]["kind"] == "store"
    refused = run_why("moved", "vm:1", "--trace", tmp_path)
    assert (refused.exit_code, refused.output.count("\n")) == (1, 1)
    (tmp_path / "empty").mkdir()
    assert run_why("waiting", "--trace", tmp_path / "empty").exit_code == 2
    (tmp_path / "empty" / "hacore.toml").write_text(f'state = "{tmp_path / "nodes" / "n2"}"')
    own = CliRunner().invoke(main, ["-C", str(tmp_path / "empty"), "why", "waiting"])
    assert own.exit_code == 0, "without --trace, the traces of this machine's daemons are read"


def test_request_waits_for_a_backup(tmp_path: Path) -> None:
    simulate(tmp_path, lambda sim: Operator(sim).configure("vm:2", Resource("n2", "stopped", lock="backup")))
    assert "vm:2 is left alone on n2 until" in " ".join(run_why("waiting", "vm:2", "--trace", tmp_path).output.split())


def test_fencing_after_a_failed_stop(tmp_path: Path) -> None:
    def request_stop(sim: Simulator) -> None:
        sim.services.stuck.add("vm:2")
        Operator(sim).configure("vm:2", Resource("n2", "stopped", fence_if_stuck=True))

    history = simulate(tmp_path, request_stop)
    assert "because vm:2 could not be stopped there" in str(ask(history, Question.FENCED, "n2"))
