"""The emulated hardware watchdog behaves like /dev/watchdog."""

import errno
import os
import selectors
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hacore.linux.clock import now_s
from hacore.linux.unix_socket import SocketClient, connect, serve
from hacore.node.watchdogs import HardwareWatchdog
from hacore_lab.local.emulated_watchdog import EmulatedWatchdog, EmulatedWatchdogClient
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT


class WatchdogThread:
    """An emulated watchdog whose event loop runs in a thread; the tests are its clients."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._selector = selectors.DefaultSelector()
        self.watchdog = EmulatedWatchdog(path, self._selector)
        self._stopped = False
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._stopped:
            serve(self._selector, now_s() + 0.005)

    def stop(self) -> None:
        self._stopped = True
        self._thread.join()
        self.watchdog.close()
        self._selector.close()

    def expires_s(self) -> float | None:
        return self.watchdog.expires_s

    def armed_until_s(self) -> float:
        expires_s = self.watchdog.expires_s
        assert expires_s is not None
        return expires_s

    def open(self, timeout_s: float = 60.0) -> EmulatedWatchdogClient:
        return EmulatedWatchdogClient.open(self.path, timeout_s)

    def wait_for_expiry(self, expires_s: float | None) -> None:
        wait_until(lambda: self.expires_s() == expires_s)

    def settle(self) -> None:
        """Wait until all earlier messages are processed: then an invalid one gets its client disconnected."""
        caller = SocketClient(connect(self.path, 5))
        caller.send({}, 5)
        with pytest.raises(ConnectionError):
            caller.receive(now_s() + 5)
        caller.close()


@pytest.fixture
def watchdog_thread(tmp_path: Path) -> Iterator[WatchdogThread]:
    room = WatchdogThread(tmp_path / "watchdog.sock")
    yield room
    room.stop()


def test_opening_arms_and_feeding_restarts(watchdog_thread: WatchdogThread) -> None:
    assert watchdog_thread.expires_s() is None
    assert not watchdog_thread.watchdog.has_expired(float("inf"))
    before = now_s()
    client: HardwareWatchdog = watchdog_thread.open()
    opened = watchdog_thread.armed_until_s()
    assert before + 60 <= opened <= now_s() + 60
    client.feed()
    wait_until(lambda: watchdog_thread.armed_until_s() > opened)
    assert watchdog_thread.armed_until_s() <= now_s() + 60, "the timeout counts from the call"
    assert watchdog_thread.watchdog.has_expired(watchdog_thread.armed_until_s())
    assert not watchdog_thread.watchdog.has_expired(now_s())


def test_magic_close_disarms(watchdog_thread: WatchdogThread) -> None:
    client = watchdog_thread.open()
    client.close()
    watchdog_thread.wait_for_expiry(None)
    client.close()
    with pytest.raises(OSError, match="Bad file descriptor"):
        client.feed()
    assert watchdog_thread.expires_s() is None


def test_second_open_is_refused_and_harmless(watchdog_thread: WatchdogThread) -> None:
    first = watchdog_thread.open()
    with pytest.raises(OSError, match=os.strerror(errno.EBUSY)):
        watchdog_thread.open(90.0)
    assert watchdog_thread.armed_until_s() < now_s() + 61
    first.close()
    watchdog_thread.wait_for_expiry(None)
    watchdog_thread.open(90.0).close()


@pytest.mark.parametrize("timeout_s", [0.0, -1.0])
def test_invalid_timeout_is_refused(watchdog_thread: WatchdogThread, timeout_s: float) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        watchdog_thread.open(timeout_s)
    assert watchdog_thread.expires_s() is None


def test_killed_client_leaves_watchdog_armed_and_unavailable(watchdog_thread: WatchdogThread) -> None:
    program = (
        "import sys, time; from pathlib import Path\n"
        "from hacore_lab.local.emulated_watchdog import EmulatedWatchdogClient\n"
        "client = EmulatedWatchdogClient.open(Path(sys.argv[1]), 60.0); print(flush=True); time.sleep(600)"
    )
    command = [sys.executable, "-c", program, str(watchdog_thread.path)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.kill()
    watchdog_thread.settle()
    armed = watchdog_thread.armed_until_s()
    with pytest.raises(OSError, match=os.strerror(errno.EBUSY)):
        watchdog_thread.open()
    assert watchdog_thread.armed_until_s() == armed


def send_raw(watchdog_thread: WatchdogThread, *messages: dict[str, object]) -> SocketClient:
    caller = SocketClient(connect(watchdog_thread.path, 5))
    for message in messages:
        caller.send(message, 5)
    return caller


def test_feed_cancels_earlier_magic(watchdog_thread: WatchdogThread) -> None:
    t = now_s()
    caller = send_raw(watchdog_thread, {"do": "open", "timeout_s": 60, "t": t}, {"do": "magic"}, {"do": "feed", "t": t})
    caller.receive(now_s() + 5)
    caller.close()
    watchdog_thread.settle()
    assert watchdog_thread.armed_until_s() >= t + 60, "closed without the magic"


def test_only_messages_sent_before_expiry_count(watchdog_thread: WatchdogThread) -> None:
    t = now_s()
    caller = send_raw(watchdog_thread, {"do": "open", "timeout_s": 20, "t": t - 30}, {"do": "feed", "t": t - 11})
    caller.receive(now_s() + 5)
    watchdog_thread.wait_for_expiry(t + 9)
    caller.send({"do": "feed", "t": t - 25}, 5)
    watchdog_thread.wait_for_expiry(t - 5)
    caller.send({"do": "feed", "t": now_s()}, 5)
    caller.send({"do": "magic"}, 5)
    caller.close()
    watchdog_thread.settle()
    assert watchdog_thread.armed_until_s() == t - 5, "a reset that is due cannot be prevented"


def test_future_timestamps_are_ignored(watchdog_thread: WatchdogThread) -> None:
    send_raw(watchdog_thread, {"do": "open", "timeout_s": 20, "t": now_s() + 1000}).receive(now_s() + 5)
    assert watchdog_thread.armed_until_s() <= now_s() + 20


def test_only_the_client_that_opened_can_feed(watchdog_thread: WatchdogThread) -> None:
    opener = watchdog_thread.open()
    before = watchdog_thread.armed_until_s()
    with pytest.raises(ConnectionError):
        send_raw(watchdog_thread, {"do": "feed", "t": now_s()}).receive(now_s() + 5)
    assert watchdog_thread.armed_until_s() == before
    opener.close()


def test_watchdog_stays_armed_after_invalid_message(watchdog_thread: WatchdogThread) -> None:
    with connect(watchdog_thread.path, 5) as link:
        link.sendall(b'{"do": "open", "timeout_s": 60, "t": 0.5}\n')
        link.recv(100)
        link.sendall(b"V\n")
        assert link.recv(100) == b""
    assert watchdog_thread.armed_until_s() == 60.5


def test_power_cycle_disarms_and_disconnects(tmp_path: Path) -> None:
    selector = selectors.DefaultSelector()
    watchdog = EmulatedWatchdog(tmp_path / "watchdog.sock", selector)
    caller = SocketClient(connect(tmp_path / "watchdog.sock", 5))
    caller.send({"do": "open", "timeout_s": 60, "t": now_s()}, 5)
    while watchdog.expires_s is None:
        serve(selector, now_s() + 1)
    caller.receive(now_s() + 5)
    watchdog.power_cycle()
    assert not watchdog.has_expired(float("inf"))
    assert caller.is_disconnected()
    with suppress(OSError):
        caller.send({"do": "feed", "t": now_s()}, 5)
    serve(selector, now_s())
    assert not watchdog.has_expired(float("inf"))
    watchdog.close()
    assert not (tmp_path / "watchdog.sock").exists()


def test_open_without_hardware_fails(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        EmulatedWatchdogClient.open(tmp_path / "watchdog.sock", 60.0)


def test_feeding_removed_hardware_fails(tmp_path: Path) -> None:
    room = WatchdogThread(tmp_path / "watchdog.sock")
    client = room.open()
    room.stop()
    with pytest.raises(OSError, match="pipe"):
        client.feed()
    with pytest.raises(OSError, match="pipe"):
        client.close()
