"""Workers on a real node: services that die, break, or cannot be probed for a moment."""

import fcntl
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from hacore.core.daemons.assignments import MAX_PROBES
from hacore.core.operations.driver import split_config, with_timeouts_of
from hacore.core.protocol.requests import (
    EXIT_NOTICE,
    PROGRESS_NOTICE,
    WHOLE,
    CollectOutcomes,
    EmitEvent,
    Health,
    Job,
    Outcome,
    Spawn,
)
from hacore.core.supervision import parts
from hacore.linux.process_search import find_process
from hacore.node.runtime import workers
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from hacore.services import footprint, local_host
from hacore.services.proc import ProcessDriver
from tests.support.store_locations import becomes_true

SID, ADDRESS = "ocf:it", "ocf:address"
CONFIG = {"agent": "test:it"}

AGENT = """#!/bin/sh
cd {place}
echo $1 >> asked
[ -e fail-$1 ] && echo 7 > monitor && exit $(cat fail-$1)
case $1 in
monitor) code=$(head -n 1 monitor); sed -i '1{{$!d}}' monitor; exit $code;;
start) [ "$(cat monitor)" = 5 ] && exit 5; echo 0 > monitor;;
stop) echo 7 > monitor;;
esac
"""
"""An agent whose ``monitor`` returns the codes in a file, one per call; the last one is repeated.

An action exits with the code in the file fail-ACTION if that exists; ``monitor`` then reports "not running"."""


ADDRESS_AGENT = """#!/bin/sh
cd {place}
case $1 in
monitor) [ -e "up-$OCF_RESKEY_ip" ] || exit 7;;
start) touch "up-$OCF_RESKEY_ip";;
stop) rm -f "up-$OCF_RESKEY_ip";;
esac
"""
"""An agent that finds only the instance with the parameters that it is given, as IPaddr2 does."""


class WorkerNode:
    """A node with one service, and a fake agent whose answers are set by the test."""

    def __init__(self, place: Path) -> None:
        self.directory = place
        self.has_failed_cleanup = False
        self.events: list[EmitEvent] = []
        self.workers = Workers("node1", place, Trace(place / "trace", "node1", "lrm"), self.events.append)

    def run_job(self, state: str, *codes: int, **more: Any) -> str:
        """Run a job while the agent's ``monitor`` returns these codes, and return the outcome."""
        (self.directory / "monitor").write_text("".join(f"{code}\n" for code in codes))
        (self.directory / "asked").unlink(missing_ok=True)
        self.workers.spawn(Spawn(Job("request_id", SID, state, CONFIG, **more)))
        outcome = self.await_outcome()
        self.has_failed_cleanup = outcome.problem is not None and outcome.problem.is_cleanup
        has_started = "validate-all" in self.agent_calls()
        assert outcome.side_effects in (None, ())
        assert (outcome.request_id, outcome.sid, outcome.started) == ("request_id", SID, has_started)
        assert (outcome.failed_member, outcome.is_absent, outcome.busy) == ("", False, None)
        return outcome.code

    def run_address_job(self, state: str, ip: str, **more: Any) -> str:
        """Run a job of a service with this address, and return the outcome."""
        config = {"agent": "test:address", "parameters": {"ip": ip}}
        self.workers.spawn(Spawn(Job("request_id", ADDRESS, state, config, **more)))
        return self.await_outcome().code

    def await_outcome(self) -> Outcome:
        """Return the outcome of the next job that ends, and drop the notices."""
        assert becomes_true(lambda: any(it.request_id for it in self.workers.peek_outcomes()))
        (outcome,) = (it for it in self.workers.collect_outcomes(CollectOutcomes()) if it.request_id)
        return outcome

    def addresses(self) -> list[str]:
        """The addresses that are up."""
        return sorted(path.name.removeprefix("up-") for path in self.directory.glob("up-*"))

    def problems(self) -> list[str]:
        return [event.fields["problem"] for event in self.events if event.event == "operation_failed"]

    def agent_calls(self) -> list[str]:
        return (self.directory / "asked").read_text().split()


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[WorkerNode]:
    agents = tmp_path / "ocf" / "resource.d" / "test"
    agents.mkdir(parents=True)
    for name, text in (("it", AGENT), ("address", ADDRESS_AGENT)):
        (agents / name).write_text(text.format(place=tmp_path))
        (agents / name).chmod(0o755)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path / "ocf"))
    monkeypatch.setattr(parts, "RETRY_S", 0.01)
    node = WorkerNode(tmp_path)
    yield node
    node.workers.trace.close()


@pytest.mark.parametrize(
    ("state", "codes", "outcome", "asked"),
    [
        ("watch", (0,), "success", "monitor"),
        ("watch", (7,), "down", "monitor"),
        ("watch", (5, 0), "success", "monitor monitor"),  # a transient error
        ("watch", (5, 5, 7), "down", "monitor monitor monitor"),
        ("watch", (5, 5, 5), "unknown", "monitor monitor monitor"),
        ("watch", (1,), "down", "monitor stop monitor"),  # broken: stopped, so that it can be restarted
        ("started", (7,), "success", "monitor validate-all start monitor"),
        ("started", (1,), "success", "monitor stop monitor validate-all start monitor"),
        ("started", (7, 7), "success", "monitor validate-all start monitor"),
        ("started", (5,), "failed", "monitor monitor monitor validate-all start"),  # not installed here
        ("started", (6,), "success", "monitor monitor monitor stop monitor validate-all start monitor"),
        ("request_stop", (127,), "success", "monitor monitor monitor stop monitor"),
        ("stopped", (127,), "unknown", "monitor monitor monitor"),
        ("relocate", (5,), "success", "monitor monitor monitor"),
        ("request_stop", (1,), "success", "monitor stop monitor"),
        ("request_stop", (7,), "success", "monitor"),
        ("error", (1,), "success", "monitor"),  # left alone
        ("new", (1,), "success", "monitor"),
    ],
)
def test_job_outcome(node: WorkerNode, state: str, codes: tuple[int, ...], outcome: str, asked: str) -> None:
    assert node.run_job(state, *codes) == outcome
    assert node.agent_calls() == asked.split()
    assert not node.has_failed_cleanup


def test_broken_service_of_another_node_is_left_alone(node: WorkerNode) -> None:
    assert node.run_job("started", 1, here=False) == "wrong_node"
    assert node.agent_calls() == ["monitor"]


def test_broken_service_that_cannot_be_stopped_has_an_unknown_state(node: WorkerNode) -> None:
    agent = node.directory / "ocf" / "resource.d" / "test" / "it"
    agent.write_text(agent.read_text().replace("stop) echo 7 > monitor;;", "stop) exit 1;;"))
    assert node.run_job("watch", 1) == "unknown"
    assert node.agent_calls() == ["monitor", "stop"]
    assert node.has_failed_cleanup


def test_failed_service_is_stopped_although_the_search_for_its_remains_fails(
    node: WorkerNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: object) -> None:
        raise OSError("no answer")

    monkeypatch.setattr(footprint, "find_held", fail)
    assert (node.run_job("watch", 1), node.agent_calls()) == ("unknown", ["monitor", "stop"])
    assert node.has_failed_cleanup


def test_probe_errors_are_reported(node: WorkerNode) -> None:
    node.run_job("watch", 5, 1, 0)
    failures = node.problems()
    assert len(failures) == 2
    assert "something that the agent needs is missing on this node" in failures[0]
    assert "the service has failed" in failures[1]


# ------------------------------------------------------------------------------- only a stop shows a service's end


@pytest.mark.parametrize("state", ["request_stop", "relocate"])
def test_failed_stop_counts_although_the_service_is_no_longer_found(node: WorkerNode, state: str) -> None:
    (node.directory / "fail-stop").write_text("1")
    assert node.run_job(state, 0) == "stuck"
    node.workers = Workers("node1", node.directory, node.workers.trace)
    assert node.run_job(state, 7) == "stuck"
    (node.directory / "fail-stop").unlink()
    assert (node.run_job(state, 7), node.agent_calls()) == ("success", ["monitor", "stop", "monitor"])
    assert (node.run_job(state, 7), node.agent_calls()) == ("success", ["monitor"])


@pytest.mark.parametrize("state", ["request_stop", "stopped", "relocate", "migrate", "watch", "started"])
def test_service_that_is_no_longer_found_stays_if_its_stop_fails(node: WorkerNode, state: str) -> None:
    assert node.run_job("started", 7) == "success"
    (node.directory / "fail-stop").write_text("1")
    assert node.run_job(state, 7) in {"stuck", "unknown"}
    assert (node.run_job("watch", 0), node.agent_calls()) == ("success", ["monitor"]), "found again, and left alone"


def test_crash_is_followed_by_a_stop(node: WorkerNode) -> None:
    node.run_job("started", 7)
    assert (node.run_job("watch", 7), node.agent_calls()) == ("down", ["monitor", "stop", "monitor"])


def test_exit_is_reported_before_the_stop_has_ended(node: WorkerNode) -> None:
    node.run_job("started", 7)
    (node.directory / "monitor").write_text("7\n")
    node.workers.spawn(Spawn(Job("request_id", SID, "watch", CONFIG)))
    assert becomes_true(lambda: not node.workers.list_jobs())
    failed = Health("failed", "test:it reports that it is not running")
    reports = [(it.code, it.health) for it in node.workers.collect_outcomes(CollectOutcomes())]
    assert reports[-2:] == [(PROGRESS_NOTICE, {WHOLE: failed}), ("down", {})]


def test_command_whose_main_process_has_died_is_stopped_although_its_child_lives(node: WorkerNode) -> None:
    def run(state: str) -> str:
        command = f"sleep 1000 & echo $$ $! > {node.directory}/pids; exec sleep 1000"
        node.workers.spawn(Spawn(Job("1", "proc:it", state, {"command": command})))
        return node.await_outcome().code

    assert run("started") == "success"
    main, child = map(int, (node.directory / "pids").read_text().split())
    os.kill(main, signal.SIGKILL)
    assert becomes_true(lambda: bool(node.workers.peek_outcomes()))
    (notice,) = node.workers.collect_outcomes(CollectOutcomes())
    assert (notice.code, notice.health[WHOLE].state) == (EXIT_NOTICE, "unobserved")
    assert (run("watch"), find_process(child)) == ("down", None)


def test_only_a_watched_process_without_a_health_check_is_self_reporting(node: WorkerNode) -> None:
    def is_self_reporting(state: str, **more: Any) -> bool:
        node.workers.spawn(Spawn(Job("1", "proc:it", state, {"command": "exec sleep 1000"}, **more)))
        assert becomes_true(lambda: not node.workers.list_jobs())
        (outcome,) = (it for it in node.workers.collect_outcomes(CollectOutcomes()) if it.code == "success")
        return outcome.is_self_reporting

    with patch("hacore.node.reports.monitoring.open_pidfd", side_effect=OSError("too many open files")):
        assert not is_self_reporting("started")
        assert not is_self_reporting("watch")
    assert is_self_reporting("watch")
    assert not is_self_reporting("watch", checks={"": {"command": "true"}})
    assert not is_self_reporting("request_stop")


def test_subclass_of_a_self_reporting_driver_is_probed_regularly() -> None:
    class Extended(ProcessDriver):
        """A plug-in that may observe more than the main process."""

    assert ProcessDriver.works_while_alive
    assert not Extended.works_while_alive


def test_monitor_that_hangs_shows_no_end_without_a_stop_by_the_same_worker(node: WorkerNode) -> None:
    def run(state: str) -> tuple[str, int]:
        (node.directory / "asked").write_text("")
        node.workers.spawn(Spawn(Job("1", SID, state, {**CONFIG, "monitor_timeout_s": 0.5})))
        return node.await_outcome().code, node.agent_calls().count("stop")

    assert node.run_job("started", 7) == "success"
    agent = node.directory / "ocf/resource.d/test/it"
    agent.write_text(agent.read_text().replace("monitor) ", "monitor) exec sleep 1000; "))
    assert run("request_stop") == ("success", 1)
    (node.directory / "fail-stop").write_text("1")
    assert run("relocate") == ("stuck", 1)


def test_failed_start_is_followed_by_a_stop(node: WorkerNode) -> None:
    (node.directory / "fail-start").write_text("1")
    assert (node.run_job("started", 7), node.agent_calls()[-3:]) == ("failed", ["start", "stop", "monitor"])
    (node.directory / "fail-stop").write_text("1")
    assert (node.run_job("started", 7), node.has_failed_cleanup) == ("unknown", True)
    assert node.run_job("relocate", 7) == "stuck"


def test_refused_start_needs_no_stop(node: WorkerNode) -> None:
    for action in ("validate-all", "stop"):
        (node.directory / f"fail-{action}").write_text("6")
    assert (node.run_job("started", 7), node.run_job("relocate", 7)) == ("failed", "success")


def test_record_that_the_disk_rejects_still_counts(node: WorkerNode) -> None:
    node.workers.started.path(SID).parent.mkdir(mode=0o700)
    node.workers.started.path(SID).mkdir()
    assert node.run_job("watch", 0) == "success"
    assert (node.run_job("relocate", 7), node.agent_calls()) == ("success", ["monitor", "stop", "monitor"])


def test_operator_can_declare_the_end_by_deleting_the_record(node: WorkerNode) -> None:
    (node.directory / "fail-stop").write_text("1")
    assert node.run_job("request_stop", 0) == "stuck"
    node.workers.started.path(SID).unlink()
    assert node.run_job("request_stop", 7) == "success"


# ------------------------------------------------------------------------------- a configuration that has changed


def test_service_is_stopped_with_the_configuration_it_was_started_with(node: WorkerNode) -> None:
    assert node.run_address_job("started", "192.0.2.7") == "success"
    assert node.run_address_job("watch", "192.0.2.8") == "success", "the old instance runs"
    assert node.run_address_job("request_stop", "192.0.2.8") == "success"
    assert node.addresses() == []
    assert node.run_address_job("started", "192.0.2.8") == "success"
    assert node.addresses() == ["192.0.2.8"]


def test_adopted_service_is_stopped_with_the_configuration_it_was_found_with(node: WorkerNode) -> None:
    (node.directory / "up-192.0.2.7").touch()
    assert node.run_address_job("new", "192.0.2.7") == "success"
    assert node.run_address_job("request_stop", "192.0.2.8") == "success"
    assert node.addresses() == []


def test_service_that_was_restarted_by_hand_is_found(node: WorkerNode) -> None:
    node.run_address_job("started", "192.0.2.7")
    (node.directory / "up-192.0.2.7").rename(node.directory / "up-192.0.2.8")
    assert node.run_address_job("watch", "192.0.2.8") == "success"
    assert node.run_address_job("request_stop", "192.0.2.9") == "success"
    assert node.addresses() == []


def test_stop_includes_the_instance_of_a_changed_configuration(node: WorkerNode) -> None:
    node.run_address_job("started", "192.0.2.7")
    (node.directory / "up-192.0.2.8").touch()
    assert (node.run_address_job("request_stop", "192.0.2.8"), node.addresses()) == ("success", [])


def test_record_is_private_and_outlives_the_process(node: WorkerNode) -> None:
    node.run_address_job("started", "192.0.2.7")
    assert node.workers.started.path(ADDRESS).stat().st_mode & 0o777 == 0o600
    node.workers = Workers("node1", node.directory, node.workers.trace)
    node.run_address_job("request_stop", "192.0.2.8")
    assert node.addresses() == []
    assert not node.workers.started.path(ADDRESS).exists()


def test_timeouts_take_effect_at_once() -> None:
    started = {"agent": "x:y", "parameters": {"ip": "192.0.2.7"}, "stop_timeout_s": 60, "monitor_timeout_s": 5}
    assert with_timeouts_of({"agent": "x:z", "stop_timeout_s": 90}, split_config(started)[0]) == {
        "agent": "x:y",
        "parameters": {"ip": "192.0.2.7"},
        "stop_timeout_s": 90,
    }


def test_record_of_an_earlier_boot_is_void(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node.run_address_job("started", "192.0.2.7")
    monkeypatch.setattr(local_host, "boot_id", lambda: "another boot")
    assert node.workers.started.read(ADDRESS) is None


@pytest.mark.parametrize("text", [b"", b"{", b"[]", b'{"boot": 1}', b"\xff", b'{"boot": "x", "config": {"a": "\xff"}}'])
def test_malformed_record_is_reported_and_replaced(node: WorkerNode, text: bytes) -> None:
    node.run_address_job("started", "192.0.2.7")
    node.workers.started.path(ADDRESS).write_bytes(text)
    assert node.run_address_job("watch", "192.0.2.7") == "success"
    assert "cannot read" in "".join(node.problems())
    assert node.run_address_job("request_stop", "192.0.2.8") == "success"
    assert node.addresses() == []


def test_service_is_not_started_if_its_configuration_cannot_be_recorded(node: WorkerNode) -> None:
    (node.directory / "services").write_text("not a directory")
    assert node.run_address_job("started", "192.0.2.7") == "failed"
    assert node.addresses() == []
    assert "cannot write" in "".join(node.problems())


def test_message_names_the_record_if_its_configuration_cannot_be_used_any_more(node: WorkerNode) -> None:
    node.workers.started.write(ADDRESS, {"agent": "test:removed"})
    assert node.run_address_job("request_stop", "192.0.2.7") == "stuck"
    assert f"delete {node.workers.started.path(ADDRESS)}" in node.problems()[-1]


def test_start_does_not_wait_for_checks(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "TURN_WAIT_S", 1000.0)
    gate, agent = node.directory / "gate", node.directory / "ocf/resource.d/test/slow"
    agent.write_text(f"#!/bin/sh\necho >> {gate}\nflock {gate} true\n")
    agent.chmod(0o755)
    with gate.open("w") as closed:
        fcntl.flock(closed, fcntl.LOCK_EX)
        for number in range(2 * MAX_PROBES):
            node.workers.spawn(Spawn(Job(str(number), f"ocf:s{number}", "watch", {"agent": "test:slow"})))
        assert becomes_true(lambda: len(gate.read_text()) >= MAX_PROBES)
        assert node.run_job("started", 7) == "success"
        assert len(gate.read_text()) == MAX_PROBES
    assert becomes_true(lambda: len(node.workers.peek_outcomes()) == 2 * MAX_PROBES)


@pytest.mark.parametrize("sid", ["proc:it", ADDRESS])
def test_monitors_that_hang_delay_no_other_check(node: WorkerNode, sid: str) -> None:
    gate, agent = node.directory / "gate", node.directory / "ocf/resource.d/test/slow"
    agent.write_text(f"#!/bin/sh\necho >> {gate}\nflock {gate} true\n")
    agent.chmod(0o755)
    config = {"agent": "test:address"} if sid == ADDRESS else {"command": "exec sleep 1000"}
    with gate.open("w") as closed:
        fcntl.flock(closed, fcntl.LOCK_EX)
        for number in range(2 * MAX_PROBES):
            hanging = {"agent": "test:slow", "monitor_timeout_s": 1000}
            node.workers.spawn(Spawn(Job(str(number), f"ocf:s{number}", "watch", hanging)))
        assert becomes_true(lambda: len(gate.read_text()) >= MAX_PROBES)
        node.workers.spawn(Spawn(Job("crashed", sid, "watch", config)))
        assert becomes_true(lambda: [(it.sid, it.code) for it in node.workers.peek_outcomes()] == [(sid, "down")])
    assert becomes_true(lambda: not node.workers.list_jobs())


def test_agent_whose_start_and_monitor_fail_is_stopped_and_can_leave(node: WorkerNode) -> None:
    """As an agent does that calls a missing program: after its start, each monitor exits with 127."""
    agent = node.directory / "ocf/resource.d/test/it"
    actions = "start) touch tried; exit 127;; monitor) [ -e tried ] && exit 127; exit 7;;"
    agent.write_text(f"#!/bin/sh\ncd {node.directory}\necho $1 >> asked\ncase $1 in {actions} esac\n")
    assert (node.run_job("started"), node.agent_calls()[-3:]) == ("failed", ["start", "stop", "monitor"])
    assert (node.run_job("relocate"), node.agent_calls().count("stop")) == ("success", 1)


def test_only_a_worker_that_is_blocked_beyond_its_timeouts_hangs(node: WorkerNode) -> None:
    """One worker waits for its agent, and is seen doing so. The other is blocked in a system call."""
    record = node.workers.started.path(SID)
    record.parent.mkdir(exist_ok=True)
    os.mkfifo(record)
    (node.directory / "monitor").write_text("7\n")
    agent = node.directory / "ocf" / "resource.d" / "test" / "address"
    agent.write_text(f"#!/bin/sh\nwhile [ -p {record} ]; do sleep 0.1; done; exit 7\n")
    for sid, name in ((SID, "test:it"), (ADDRESS, "test:address")):
        node.workers.spawn(Spawn(Job("1", sid, "new", {"agent": name, "stop_timeout_s": 1})))
    try:
        with patch.object(workers, "MAX_SILENCE_S", 1.0):
            assert becomes_true(lambda: node.workers.list_hanging() == [SID])
    finally:
        with record.open("r+b", buffering=0):
            record.unlink()
    assert becomes_true(lambda: not node.workers.list_jobs())


def test_failed_stop_for_a_move_is_reported_instead_of_its_consequence(node: WorkerNode) -> None:
    members = {"members": [SID, ADDRESS], "it": CONFIG, "address": {"agent": "test:address"}}
    (node.directory / "monitor").write_text("7\n")
    (node.directory / "fail-stop").write_text("1")
    agent = node.directory / "ocf/resource.d/test/it"
    agent.write_text(agent.read_text().replace("&& echo 7 > monitor ", ""))  # it survives the stop
    for state in ("started", "relocate"):
        node.workers.spawn(Spawn(Job("request_id", "group:all", state, members)))
        assert becomes_true(lambda: not node.workers.list_jobs())
        outcome = node.workers.collect_outcomes(CollectOutcomes())[-1]
    assert (outcome.code, node.addresses()) == ("stuck", [])
    assert outcome.problem
    assert outcome.problem.reason.startswith(f"{SID}: ")
