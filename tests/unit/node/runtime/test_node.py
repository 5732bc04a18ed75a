"""The node's process: signals, and the lock that keeps a daemon down."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.admin.machine.processes import lock_holder_pid
from hacore.linux.file_locks import AlreadyRunningError, ProcessLock
from hacore.node.runtime.supervisor import DAEMONS, HOLD_POLL_INTERVAL_S, MAX_FINAL_STARTS, NodeSupervisor
from tests.support.waiting import wait_for_threads


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NodeSupervisor]:
    """A node with fake daemons. Its signal mask is restored, because processes of later tests would inherit it."""
    node = NodeSupervisor(tmp_path, "node1", tmp_path / "home")
    node.home.mkdir(parents=True)
    monkeypatch.setattr(node, "_start", lambda daemon: 1000 + DAEMONS.index(daemon))
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    yield node
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)


def end_daemon(node: NodeSupervisor, daemon: str, code: int) -> None:
    """Make a daemon exit that is due to be restarted."""
    with patch("hacore.node.runtime.supervisor.reap", return_value=[(node.pids[daemon], code)]):
        node._reap()
    wait_for_threads("death report")
    node.start_at_s[daemon] = 0.0


@pytest.mark.parametrize(
    ("stop_request", "code", "log"),
    [
        ("", 1, ""),
        ("", -signal.SIGTERM, "daemon watchdog was killed by signal 15 (Terminated)\n"),
        ("shutdown", -signal.SIGTERM, ""),
        ("shutdown", -signal.SIGKILL, "daemon watchdog was killed by signal 9 (Killed)\n"),
    ],
)
def test_death_by_a_signal_is_logged_unless_the_node_has_sent_it(
    node: NodeSupervisor, capfd: pytest.CaptureFixture[str], stop_request: str, code: int, log: str
) -> None:
    node._start_due()
    node.stop_request = stop_request
    end_daemon(node, "watchdog", code)
    assert capfd.readouterr().err == log


@pytest.mark.parametrize(("code", "stays_down"), [(0, True), (1, False), (-9, False)])
def test_hold_prevents_restarts_only_after_an_orderly_exit(node: NodeSupervisor, code: int, stays_down: bool) -> None:
    with ProcessLock(node.home / "lrm.hold"):
        node._start_due()
        assert set(node.pids) == set(DAEMONS), "it is of no account for a first start"
        end_daemon(node, "lrm", code)
        node._start_due()
        assert ("lrm" not in node.pids) == stays_down
        assert not stays_down or 0 < node._wait_s() <= HOLD_POLL_INTERVAL_S
    node.start_at_s["lrm"] = 0.0
    node._start_due()
    assert set(node.pids) == set(DAEMONS)


def test_lrm_stays_down_while_the_signal_of_an_update_is_pending(node: NodeSupervisor) -> None:
    node._start_due()
    end_daemon(node, "lrm", 0)
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR2})
    signal.raise_signal(signal.SIGUSR2)
    try:
        node._start_due()
    finally:
        signal.sigwait({signal.SIGUSR2})
    assert "lrm" not in node.pids


def test_restart_can_become_a_shutdown_and_then_a_reboot_for_good(node: NodeSupervisor) -> None:
    node.stop_request = "restart"
    for number, request in ((signal.SIGTERM, "shutdown"), (signal.SIGUSR1, "reboot"), (signal.SIGTERM, "reboot")):
        node._handle_signal(number)
        assert node.stop_request == request


@pytest.mark.parametrize(("code", "ending"), [(0, "restart"), (-9, "")])
def test_everything_restarts_once_the_lrm_has_released_its_lock(
    node: NodeSupervisor, monkeypatch: pytest.MonkeyPatch, code: int, ending: str
) -> None:
    asked: list[tuple[str, str]] = []
    monkeypatch.setattr(node, "_signal_daemon", lambda *what: asked.append(what))
    node._start_due()
    node._handle_signal(signal.SIGUSR2)
    node._stop_next()
    assert asked == [("lrm", "restart")], "who guards services is waited for"
    end_daemon(node, "lrm", code)
    node._stop_next()
    assert node.stop_request == ending
    assert asked[1:] == [("crm", "restart")] * (code == 0)


def test_second_process_for_a_node_is_refused(node: NodeSupervisor) -> None:
    with ProcessLock(node.home / "node.lock"):
        with pytest.raises(AlreadyRunningError, match=r"node\.lock"):
            node.run()
        assert lock_holder_pid(node.home / "node.lock") == os.getpid()


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGUSR1])
def test_new_timing_does_not_interrupt_a_shutdown(
    node: NodeSupervisor, monkeypatch: pytest.MonkeyPatch, stop: int
) -> None:
    requests: list[str] = []
    monkeypatch.setattr(node, "_signal_daemon", lambda _, request: requests.append(request))
    node._start_due()
    node._handle_signal(stop)
    node._handle_signal(signal.SIGUSR2)
    node._stop_next()
    assert requests == [node.stop_request]


def test_lrm_that_keeps_crashing_does_not_prevent_a_shutdown(node: NodeSupervisor) -> None:
    node._start_due()
    node._handle_signal(signal.SIGTERM)
    for _ in range(1 + MAX_FINAL_STARTS):
        end_daemon(node, "lrm", 1)
        node._start_due()
    assert "lrm" not in node.pids


def test_held_lrm_starts_once_for_a_shutdown(node: NodeSupervisor) -> None:
    node._start_due()
    with ProcessLock(node.home / "lrm.hold"):
        end_daemon(node, "lrm", 0)
        node._handle_signal(signal.SIGTERM)
        node._start_due()
        end_daemon(node, "lrm", 0)
        node._start_due()
    assert "lrm" not in node.pids


def test_daemon_that_cannot_be_started_is_tried_again(node: NodeSupervisor) -> None:
    node._start_due()
    end_daemon(node, "crm", 1)
    with patch.object(node, "_start", side_effect=BlockingIOError):
        node._start_due()
    assert (set(node.pids), node._wait_s() > 0) == ({"watchdog", "lrm"}, True)
    node.start_at_s["crm"] = 0.0
    node._start_due()
    assert set(node.pids) == set(DAEMONS)
