"""Workers on a real node: services that die, break, or cannot be probed for a moment."""

import fcntl
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

import pytest

from hacore.core.operations.driver import split_config, with_timeouts_of
from hacore.core.protocol.job_requests import MAX_PROBES, ExitNotice, Outcome, ProgressNotice
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE, Health
from hacore.linux.process_search import find_process
from hacore.node.runtime import workers
from hacore.services import holds, local_host
from hacore.services.proc import ProcessDriver
from tests.support.waiting import wait_until
from tests.system.runtime.worker_node import SLEEP, WorkerNode, install_agent

SID, ADDRESS = "ocf:it", "ocf:address"
CONFIG = {"agent": "test:it"}

AGENT = """
echo $1 >> calls
[ -e fail-$1 ] && echo 7 > monitor && exit $(cat fail-$1)
case $1 in
monitor) code=$(head -n 1 monitor); sed -i '1{$!d}' monitor; exit $code;;
start) [ "$(cat monitor)" = 5 ] && exit 5; echo 0 > monitor;;
stop) echo 7 > monitor;;
esac
"""
"""An agent whose ``monitor`` returns the codes in a file, one per call; the last one is repeated.

An action exits with the code in the file fail-ACTION if that exists; ``monitor`` then reports "not running"."""


ADDRESS_AGENT = """
case $1 in
monitor) [ -e "up-$OCF_RESKEY_ip" ] || exit 7;;
start) touch "up-$OCF_RESKEY_ip";;
stop) rm -f "up-$OCF_RESKEY_ip";;
esac
"""
"""An agent that finds only the instance with the parameters that it is given, as IPaddr2 does."""


@pytest.fixture
def node(node: WorkerNode) -> WorkerNode:
    install_agent(node.home, "address", ADDRESS_AGENT)
    return node.manage(SID, CONFIG, AGENT)


def run_job(node: WorkerNode, state: str, *codes: int, **more: Any) -> str:
    """Run a job while the agent's ``monitor`` returns these codes, and return the outcome."""
    node.write("monitor", "".join(f"{code}\n" for code in codes))
    outcome = node.run(state, **more)
    assert outcome.side_effects in (None, ())
    assert (outcome.request_id, outcome.sid, outcome.started) == ("1", SID, "validate-all" in node.calls())
    assert (outcome.failed_member, outcome.is_absent, outcome.busy) == ("", False, None)
    return outcome.code


def run_at(node: WorkerNode, state: str, ip: str = "old") -> str:
    """Run a job of a service with this address, and return the outcome."""
    return node.run(state, {"agent": "test:address", "parameters": {"ip": ip}}, ADDRESS).code


def check_stop_at(node: WorkerNode, ip: str) -> None:
    """Stop the service, whose configuration now has this address. No instance may be left."""
    assert (run_at(node, "request_stop", ip), node.running()) == ("success", set())


def has_failed_cleanup(node: WorkerNode) -> bool:
    return bool(node.outcome.problem and node.outcome.problem.is_cleanup)


def list_problems(node: WorkerNode) -> list[str]:
    return [event.fields["problem"] for event in node.events if event.event == "operation_failed"]


@contextmanager
def hang_monitors(node: WorkerNode) -> Iterator[None]:
    """Begin twice as many checks as may run at a time. Each that runs adds a line to the file ``gate``."""
    install_agent(node.home, "slow", "echo >> gate; flock gate true")
    with (node.home / "gate").open("w") as closed:
        fcntl.flock(closed, fcntl.LOCK_EX)
        for number in range(2 * MAX_PROBES):
            node.spawn("watch", {"agent": "test:slow", "monitor_timeout_s": 1000}, f"ocf:s{number}")
        wait_until(lambda: len(node.read("gate")) >= MAX_PROBES)
        yield
    node.await_workers()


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
        ("started", (5,), "failed", "monitor monitor monitor validate-all start stop monitor"),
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
    assert run_job(node, state, *codes) == outcome
    assert node.calls().replace(",", "") == asked
    assert not has_failed_cleanup(node)


def test_broken_service_of_another_node_is_left_alone(node: WorkerNode) -> None:
    assert run_job(node, "started", 1, here=False) == "wrong_node"
    assert node.calls() == "monitor"


def test_broken_service_that_cannot_be_stopped_has_an_unknown_state(node: WorkerNode) -> None:
    install_agent(node.home, "it", AGENT.replace("stop) echo 7 > monitor;;", "stop) exit 1;;"))
    assert run_job(node, "watch", 1) == "unknown"
    assert node.calls() == "monitor, stop"
    assert has_failed_cleanup(node)


def test_failed_service_is_stopped_although_the_search_for_its_remains_fails(
    node: WorkerNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: object) -> None:
        raise OSError("no answer")

    monkeypatch.setattr(holds, "find_held", fail)
    assert (run_job(node, "watch", 1), node.calls()) == ("unknown", "monitor, stop")
    assert has_failed_cleanup(node)


def test_probe_errors_are_reported(node: WorkerNode) -> None:
    run_job(node, "watch", 5, 1, 0)
    failures = list_problems(node)
    assert len(failures) == 2
    assert "something that the agent needs is missing on this node" in failures[0]
    assert "the service has failed" in failures[1]


# ------------------------------------------------------------------------------- only a stop shows a service's end


@pytest.mark.parametrize("state", ["request_stop", "relocate"])
def test_failed_stop_counts_although_the_service_is_no_longer_found(node: WorkerNode, state: str) -> None:
    node.write("fail-stop", "1")
    assert run_job(node, state, 0) == "stuck"
    node.restart_lrm()
    assert run_job(node, state, 7) == "stuck"
    node.remove("fail-stop")
    assert (run_job(node, state, 7), node.calls()) == ("success", "monitor, stop, monitor")
    assert (run_job(node, state, 7), node.calls()) == ("success", "monitor")


@pytest.mark.parametrize("state", ["request_stop", "stopped", "relocate", "migrate", "watch", "started"])
def test_service_that_is_no_longer_found_stays_if_its_stop_fails(node: WorkerNode, state: str) -> None:
    assert run_job(node, "started", 7) == "success"
    node.write("fail-stop", "1")
    assert run_job(node, state, 7) in {"stuck", "unknown"}
    assert (run_job(node, "watch", 0), node.calls()) == ("success", "monitor"), "found again, and left alone"


def test_crash_is_followed_by_a_stop(node: WorkerNode) -> None:
    run_job(node, "started", 7)
    assert (run_job(node, "watch", 7), node.calls()) == ("down", "monitor, stop, monitor")


def test_exit_is_reported_before_the_stop_has_ended(node: WorkerNode) -> None:
    run_job(node, "started", 7)
    node.write("monitor", "7\n")
    node.spawn("watch")
    node.await_workers()
    reason = Reason(Cause.FAILED, node.sid, "test:it reports that it is not running")
    failed = Health("failed", detail=reason)
    *_, notice, outcome = node.collect()
    assert notice == ProgressNotice(node.sid, {WHOLE: failed})
    assert isinstance(outcome, Outcome)
    assert (outcome.code, outcome.health) == ("down", {})


def test_command_whose_main_process_has_died_is_stopped_although_its_child_lives(node: WorkerNode) -> None:
    node.sid, node.config = "proc:it", {"command": f"sleep 1000 & echo $$ $! > {node.home}/pids; exec sleep 1000"}
    assert node.run("started").code == "success"
    main, child = map(int, node.read("pids").split())
    os.kill(main, signal.SIGKILL)
    wait_until(node.workers.peek_outcomes)
    (notice,) = node.collect()
    assert (type(notice), notice.health[WHOLE].state) == (ExitNotice, "unobserved")
    assert (node.run("watch").code, find_process(child)) == ("down", None)


def test_only_a_watched_process_without_a_health_check_is_self_reporting(node: WorkerNode) -> None:
    def is_self_reporting(state: str, **more: Any) -> bool:
        outcome = node.run(state, {"command": "exec sleep 1000"}, "proc:it", **more)
        assert outcome.code == "success"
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
        return node.run(state, {**CONFIG, "monitor_timeout_s": 0.5}).code, node.calls().count("stop")

    assert run_job(node, "started", 7) == "success"
    install_agent(node.home, "it", AGENT.replace("monitor) ", "monitor) exec sleep 1000; "))
    assert run("request_stop") == ("success", 1)
    node.write("fail-stop", "1")
    assert run("relocate") == ("stuck", 1)


def test_failed_start_is_followed_by_a_stop(node: WorkerNode) -> None:
    node.write("fail-start", "1")
    assert (run_job(node, "started", 7), node.calls().endswith("start, stop, monitor")) == ("failed", True)
    node.write("fail-stop", "1")
    assert (run_job(node, "started", 7), has_failed_cleanup(node)) == ("unknown", True)
    assert run_job(node, "relocate", 7) == "stuck"


@pytest.mark.parametrize("code", ["4", "5", "6"])
@pytest.mark.parametrize(("refused", "outcomes"), [("validate-all", "failed success"), ("start", "unknown stuck")])
def test_only_a_refusal_before_the_start_action_needs_no_stop(
    node: WorkerNode, code: str, refused: str, outcomes: str
) -> None:
    for action in (refused, "stop"):
        node.write(f"fail-{action}", code)
    assert [run_job(node, "started", 7), run_job(node, "relocate", 7)] == outcomes.split()


def test_validation_that_hangs_is_a_refusal(node: WorkerNode) -> None:
    install_agent(node.home, "it", AGENT.replace("monitor) ", "validate-all) exec sleep 1000;;\nmonitor) "))
    node.write("monitor", "7\n")
    assert node.run("started", {**CONFIG, "start_timeout_s": 0.2}).code == "failed"
    assert node.calls() == "monitor, validate-all"


def test_agent_that_refuses_everything_for_a_while_does_not_trap_its_service(node: WorkerNode) -> None:
    install_agent(node.home, "it", AGENT.replace("stop) ", "stop) exit 4; "))
    assert (run_job(node, "relocate", 4), node.calls().endswith("stop")) == ("stuck", True)
    assert (run_job(node, "relocate", 7), node.calls()) == ("success", "monitor")


def test_record_that_the_disk_rejects_still_counts(node: WorkerNode) -> None:
    node.workers.started.path(SID).parent.mkdir(mode=0o700)
    node.workers.started.path(SID).mkdir()
    assert run_job(node, "watch", 0) == "success"
    assert (run_job(node, "relocate", 7), node.calls()) == ("success", "monitor, stop, monitor")


def test_operator_can_declare_the_end_by_deleting_the_record(node: WorkerNode) -> None:
    node.write("fail-stop", "1")
    assert run_job(node, "request_stop", 0) == "stuck"
    node.workers.started.path(SID).unlink()
    assert run_job(node, "request_stop", 7) == "success"


# ------------------------------------------------------------------------------- a configuration that has changed


def test_service_is_stopped_with_the_configuration_it_was_started_with(node: WorkerNode) -> None:
    assert run_at(node, "started") == "success"
    assert run_at(node, "watch", "new") == "success", "the old instance runs"
    check_stop_at(node, "new")
    assert run_at(node, "started", "new") == "success"
    assert node.running() == {"new"}


def test_adopted_service_is_stopped_with_the_configuration_it_was_found_with(node: WorkerNode) -> None:
    node.write("up-old")
    assert run_at(node, "new") == "success"
    check_stop_at(node, "new")


def test_service_that_was_restarted_by_hand_is_found(node: WorkerNode) -> None:
    run_at(node, "started")
    node.set_running("new")
    assert run_at(node, "watch", "new") == "success"
    check_stop_at(node, "newest")


def test_stop_includes_the_instance_of_a_changed_configuration(node: WorkerNode) -> None:
    run_at(node, "started")
    node.write("up-new")
    check_stop_at(node, "new")


def test_record_is_private_and_outlives_the_process(node: WorkerNode) -> None:
    run_at(node, "started")
    assert node.workers.started.path(ADDRESS).stat().st_mode & 0o777 == 0o600
    node.restart_lrm()
    check_stop_at(node, "new")
    assert not node.workers.started.path(ADDRESS).exists()


def test_timeouts_take_effect_at_once() -> None:
    started = {"agent": "x:y", "parameters": {"ip": "192.0.2.7"}, "stop_timeout_s": 60, "monitor_timeout_s": 5}
    assert with_timeouts_of({"agent": "x:z", "stop_timeout_s": 90}, split_config(started)[0]) == {
        "agent": "x:y",
        "parameters": {"ip": "192.0.2.7"},
        "stop_timeout_s": 90,
    }


def test_record_of_an_earlier_boot_is_void(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    run_at(node, "started")
    monkeypatch.setattr(local_host, "boot_id", lambda: "another boot")
    assert node.workers.started.read(ADDRESS) is None


@pytest.mark.parametrize("text", [b"", b"{", b"[]", b'{"boot": 1}', b"\xff", b'{"boot": "x", "config": {"a": "\xff"}}'])
def test_malformed_record_is_reported_and_replaced(node: WorkerNode, text: bytes) -> None:
    run_at(node, "started")
    node.workers.started.path(ADDRESS).write_bytes(text)
    assert run_at(node, "watch") == "success"
    assert "cannot read" in "".join(list_problems(node))
    check_stop_at(node, "new")


def test_service_is_not_started_if_its_configuration_cannot_be_recorded(node: WorkerNode) -> None:
    node.write("services", "not a directory")
    assert run_at(node, "started") == "failed"
    assert not node.running()
    assert "cannot write" in "".join(list_problems(node))


def test_message_names_the_record_if_its_configuration_cannot_be_used_any_more(node: WorkerNode) -> None:
    node.workers.started.write(ADDRESS, {"agent": "test:removed"})
    assert run_at(node, "request_stop") == "stuck"
    failures = [event.fields for event in node.events if event.event == "operation_failed"]
    assert f"delete {node.workers.started.path(ADDRESS)}" in failures[-1]["advice"]


def test_start_does_not_wait_for_checks(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "TURN_WAIT_S", 1000.0)
    with hang_monitors(node):
        assert run_job(node, "started", 7) == "success"
        assert len(node.read("gate")) == MAX_PROBES
    assert len(node.collect()) == 2 * MAX_PROBES


@pytest.mark.parametrize(("sid", "config"), [("proc:it", SLEEP), (ADDRESS, {"agent": "test:address"})])
def test_monitors_that_hang_delay_no_other_check(node: WorkerNode, sid: str, config: Any) -> None:
    with hang_monitors(node):
        outcome = node.run("watch", config, sid)
    assert (outcome.sid, outcome.code) == (sid, "down")


def test_agent_whose_start_and_monitor_fail_is_stopped_and_can_leave(node: WorkerNode) -> None:
    """As an agent does that calls a missing program: after its start, each monitor exits with 127."""
    actions = "start) touch tried; exit 127;; monitor) [ -e tried ] && exit 127; exit 7;;"
    install_agent(node.home, "it", f"echo $1 >> calls\ncase $1 in {actions} esac\n")
    assert (run_job(node, "started"), node.calls().endswith("start, stop, monitor")) == ("failed", True)
    assert (run_job(node, "relocate"), node.calls().count("stop")) == ("success", 1)


def test_only_a_worker_that_is_blocked_beyond_its_timeouts_hangs(node: WorkerNode) -> None:
    """One worker waits for its agent, and is seen doing so. The other is blocked in a system call."""
    record = node.workers.started.path(SID)
    record.parent.mkdir(exist_ok=True)
    os.mkfifo(record)
    node.write("monitor", "7\n")
    install_agent(node.home, "address", f"while [ -p {record} ]; do sleep 0.1; done; exit 7\n")
    for sid, name in ((SID, "test:it"), (ADDRESS, "test:address")):
        node.spawn("new", {"agent": name, "stop_timeout_s": 1}, sid)
    try:
        with patch.object(workers, "MAX_SILENCE_S", 1.0):
            wait_until(lambda: node.workers.list_hanging() == [SID])
    finally:
        with record.open("r+b", buffering=0):
            record.unlink()
    node.await_workers()


def test_failed_stop_for_a_move_is_reported_instead_of_its_consequence(node: WorkerNode) -> None:
    members = {"members": [SID, ADDRESS], "it": CONFIG, "address": {"agent": "test:address"}}
    node.write("monitor", "7\n")
    node.write("fail-stop", "1")
    install_agent(node.home, "it", AGENT.replace("&& echo 7 > monitor ", ""))  # it survives the stop
    for state in ("started", "relocate"):
        outcome = node.run(state, members, "group:all")
    assert (outcome.code, node.running()) == ("stuck", set())
    assert outcome.problem
    assert str(outcome.problem.reason).startswith(f"{SID}: ")
