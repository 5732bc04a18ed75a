"""The multiplexer's socket and its clients: each end handles any failure of the other."""

import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.watchdog_requests import Accepted, Message, Refused
from hacore.linux.clock import now_s
from hacore.linux.own_process import SurvivingRecord
from hacore.linux.unix_socket import MAX_CLIENTS, MAX_LINE_BYTES, connect, listen
from hacore.node.watchdogs import multiplexer_socket
from hacore.node.watchdogs.multiplexer_socket import MultiplexerRecord, WatchdogClient, WatchdogServer
from tests.support.processes import python_words, run_process
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT

OPEN_LINE = b'{"n": 1, "do": "open", "reset_at_s": 2}\n'
OPENED = Message(1, "open", 2.0)
"""That line, from the first client."""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A path that is longer than a socket's address may be."""
    directory = tmp_path / ("x" * 120)
    directory.mkdir()
    return directory / "mux.sock"


@pytest.fixture
def mux(path: Path) -> Iterator[WatchdogServer]:
    with closing(WatchdogServer(path)) as server:
        yield server


class FakeMultiplexer:
    """A multiplexer that runs in a thread, answers with ``decide``, and records the messages."""

    def __init__(self, path: Path, decide: Callable[[Message], Accepted | Refused]) -> None:
        self.messages: list[Message] = []
        self._socket = WatchdogServer(path)
        self._decide = decide
        self._stopped = False
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._stopped:
            if message := self._socket.receive(now_s() + 0.01):
                self.messages.append(message)
                self._socket.reply(message.client, self._decide(message))
        self._socket.close()

    def close(self) -> None:
        self._stopped = True
        self._thread.join()

    def verbs(self, count: int) -> list[str]:
        """Return the verbs of all messages once there are ``count``."""
        wait_until(lambda: len(self.messages) >= count)
        return [message.verb for message in self.messages]


MuxFactory = Callable[..., FakeMultiplexer]


@pytest.fixture
def start_mux(path: Path) -> Iterator[MuxFactory]:
    with ExitStack() as cleanup:
        yield lambda decide=lambda _: Accepted(): cleanup.enter_context(closing(FakeMultiplexer(path, decide)))


@pytest.fixture
def client(path: Path) -> WatchdogClient:
    return WatchdogClient(path, 5.0)


def receive(mux: WatchdogServer) -> Message:
    message = mux.receive(now_s() + 5)
    assert message
    return message


def open_with_answer(client: WatchdogClient, mux: WatchdogServer) -> int:
    """Let the multiplexer accept the client, and return its number."""
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(client.open, 1.0)
        message = receive(mux)
        mux.reply(message.client, Accepted())
    assert (message.verb, answer.result()) == ("open", Accepted())
    return message.client


def test_client_opens_keeps_alive_and_closes(client: WatchdogClient, start_mux: MuxFactory) -> None:
    mux = start_mux()
    deadline_s = now_s() + 0.1 + 60
    assert client.open(deadline_s) == Accepted()
    assert client.keepalive(deadline_s + 1) == Accepted()
    assert client.close() == Accepted()
    assert client.close() == Refused("not open")
    assert client.keepalive(deadline_s) == Refused("not open")
    assert mux.verbs(4) == ["open", "keepalive", "close", "gone"]
    assert [message.deadline_s for message in mux.messages] == [deadline_s, deadline_s + 1, 0, 0]
    assert client.open(deadline_s) == Accepted()
    assert mux.verbs(5)[4] == "open"
    assert mux.messages[4].client != mux.messages[0].client
    assert client.open(deadline_s) == Refused("already open")


def test_refused_open_leaves_no_connection(client: WatchdogClient, start_mux: MuxFactory) -> None:
    mux = start_mux(lambda _: Refused("not today"))
    assert client.open(1.0) == Refused("not today")
    assert mux.verbs(2) == ["open", "gone"]
    assert client.keepalive(2.0) == Refused("not open")


def test_refused_keepalive_and_close_keep_it(client: WatchdogClient, start_mux: MuxFactory) -> None:
    mux = start_mux(lambda message: Accepted() if message.verb == "open" else Refused("no"))
    assert client.open(1.0) == Accepted()
    assert client.keepalive(2.0) == Refused("no")
    assert client.close() == Refused("no")
    assert client.keepalive(2.0) == Refused("no")
    assert mux.verbs(4) == ["open", "keepalive", "close", "keepalive"]


def test_no_multiplexer(client: WatchdogClient) -> None:
    answer = client.open(1.0)
    assert isinstance(answer, Refused)
    assert answer.reason.startswith("no multiplexer")


@pytest.mark.thorough
def test_multiplexer_that_does_not_answer(path: Path, mux: WatchdogServer) -> None:
    client = WatchdogClient(path, 0.05)
    before = now_s()
    assert isinstance(client.open(1.0), Refused)
    assert now_s() - before < 2
    assert [receive(mux).verb for _ in range(3)] == ["open", "close", "gone"], "the client closed in order"


def test_late_answer_is_not_taken_for_the_next_one(path: Path, mux: WatchdogServer) -> None:
    client = WatchdogClient(path, 1.0)
    number = open_with_answer(client, mux)
    assert isinstance(client.keepalive(2.0), Refused)
    receive(mux)
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(client.keepalive, 3.0)
        receive(mux)
        mux.reply(number, Accepted())
        mux.reply(number, Refused("the second"))
    assert answer.result() == Refused("the second")


def test_client_can_open_again_after_an_unanswered_close(path: Path, mux: WatchdogServer) -> None:
    client = WatchdogClient(path, 0.2)
    open_with_answer(client, mux)
    assert isinstance(client.close(), Refused)
    assert [receive(mux).verb for _ in range(3)] == ["close", "close", "gone"]
    open_with_answer(client, mux)


def test_multiplexer_that_dies(client: WatchdogClient, start_mux: MuxFactory) -> None:
    mux = start_mux()
    client.open(1.0)
    mux.close()
    assert isinstance(client.keepalive(2.0), Refused)
    assert client.keepalive(3.0) == Refused("not open")
    assert isinstance(client.open(1.0), Refused)
    start_mux()
    assert client.open(1.0) == Accepted()


def test_client_whose_multiplexer_was_replaced_may_open_again(client: WatchdogClient, start_mux: MuxFactory) -> None:
    mux = start_mux()
    client.open(1.0)
    mux.close()
    mux = start_mux()
    assert client.open(1.0) == Accepted()
    assert mux.verbs(1) == ["open"]


def test_invalid_answer_counts_as_refused(path: Path) -> None:
    listener = listen(path)
    listener.setblocking(True)

    def babble() -> None:
        link, _ = listener.accept()
        with link:
            link.sendall(b"hello\n")
            link.recv(100)

    thread = threading.Thread(target=babble)
    thread.start()
    assert isinstance(WatchdogClient(path, 5.0).open(1.0), Refused)
    thread.join()
    listener.close()


def test_invalid_deadline_is_refused(client: WatchdogClient, start_mux: MuxFactory) -> None:
    start_mux()
    assert isinstance(client.open(float("nan")), Refused)
    assert client.open(1.0) == Accepted()


# ------------------------------------------------------------------------------------------- the multiplexer's end


def test_receive_times_out(mux: WatchdogServer) -> None:
    before = now_s()
    assert mux.receive(before + 0.05) is None
    assert before + 0.04 < now_s() < before + 2
    assert mux.receive(0.0) is None


def test_pending_messages_are_received_after_the_deadline(path: Path, mux: WatchdogServer) -> None:
    with connect(path, 5) as link:
        link.sendall(b'{"n": 1, "do": "open", "reset_at_s": 7.5}\n')
        mux.receive(0.0)  # lets it in
        assert mux.receive(0.0) == Message(1, "open", 7.5)


def test_partial_and_batched_messages(path: Path, mux: WatchdogServer) -> None:
    with connect(path, 5) as first, connect(path, 5) as second:
        first.sendall(b'{"n": 1, "do": "op')
        second.sendall(b'{"n": 7, "do": "open", "reset_at_s": 2}\n{"n": 8, "do": "close"}\n{"n"')
        assert receive(mux) == Message(2, "open", 2.0)
        assert receive(mux) == Message(2, "close")
        assert mux.receive(now_s() + 0.02) is None
        first.sendall(b'en", "reset_at_s": 3}\n')
        assert receive(mux) == Message(1, "open", 3.0)
        mux.reply(2, Accepted())
        mux.reply(2, Refused("why"))
        mux.reply(1, Accepted())
        assert second.recv(200) == b'{"n": 7, "ok": true}\n{"n": 8, "refused": "why"}\n'
        assert first.recv(200) == b'{"n": 1, "ok": true}\n'
    assert {receive(mux), receive(mux)} == {Message(1, "gone"), Message(2, "gone")}


GARBAGE = [
    b"garbage\n",
    b"[]\n",
    b"\xff\xfe\n",
    b"[" * 5000 + b"\n",
    b"x" * (MAX_LINE_BYTES + 1),
    b'{"n": 2}\n',
    b'{"n": 2, "do": "fly"}\n',
    b'{"do": "close"}\n',
    b'{"n": 2, "do": "keepalive"}\n',
    b'{"n": 2, "do": "keepalive", "reset_at_s": "soon"}\n',
    b'{"n": 2, "do": "keepalive", "reset_at_s": true}\n',
    b'{"n": 2, "do": "keepalive", "reset_at_s": NaN}\n',
    b'{"n": 2, "do": "keepalive", "reset_at_s": Infinity}\n',
    b'{"n": 2, "do": "keepalive", "reset_at_s": 1' + b"0" * 400 + b"}\n",
    b'{"n": 2, "do": "keepalive", "reset_at_s": 3}\n' * 100,
]


@pytest.mark.parametrize("garbage", GARBAGE, ids=range(len(GARBAGE)))
def test_only_clients_that_send_invalid_messages_are_disconnected(
    path: Path, mux: WatchdogServer, garbage: bytes
) -> None:
    with connect(path, 5) as good, connect(path, 5) as bad:
        good.sendall(OPEN_LINE)
        assert receive(mux) == OPENED
        bad.sendall(OPEN_LINE)
        assert receive(mux) == Message(2, "open", 2.0)
        bad.sendall(garbage)
        while (message := receive(mux)) != Message(2, "gone"):
            assert message == Message(2, "keepalive", 3.0)
        mux.reply(2, Accepted())  # the client is gone
        good.sendall(b'{"n": 2, "do": "keepalive", "reset_at_s": 3}\n')
        assert receive(mux) == Message(1, "keepalive", 3.0)


def test_silent_client_is_never_reported_as_gone(path: Path, mux: WatchdogServer) -> None:
    connect(path, 5).close()
    with connect(path, 5) as link:
        link.sendall(b"garbage\n")
        assert mux.receive(now_s() + 0.05) is None


def test_client_that_does_not_read_answers_is_disconnected(path: Path, mux: WatchdogServer) -> None:
    with connect(path, 5) as link:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        for n in range(10000):
            try:
                link.sendall(b'{"n": %d, "do": "keepalive", "reset_at_s": 2}\n' % n)
            except OSError:
                break
            if receive(mux).verb == "gone":
                return
            mux.reply(1, Refused("no" * 1000))
        assert receive(mux) == Message(1, "gone")


def test_too_many_clients_are_refused(path: Path, mux: WatchdogServer) -> None:
    crowd = []
    for _ in range(MAX_CLIENTS + 5):
        crowd.append(connect(path, 5))
        mux.receive(0.0)
    refused = [link for link in crowd if _is_closed(link)]
    assert refused == crowd[MAX_CLIENTS:]
    crowd[0].sendall(OPEN_LINE)
    assert receive(mux) == OPENED
    for link in crowd:
        link.close()


def _is_closed(link: socket.socket) -> bool:
    link.setblocking(False)
    try:
        return link.recv(1) == b""
    except BlockingIOError:
        return False


# ------------------------------------------------------------------------------------------------- the socket file


def test_stale_socket_file_is_replaced(path: Path) -> None:
    program = (
        "import sys; from pathlib import Path; from hacore.node.watchdogs.multiplexer_socket import WatchdogServer\n"
        "mux = WatchdogServer(Path(sys.argv[1])); print(flush=True); mux.receive(float('inf'))"
    )
    with run_process(*python_words(program, path), cwd=ROOT):
        pass  # it is killed once it is ready
    assert path.exists()
    mux = WatchdogServer(path)
    assert path.stat().st_mode & 0o777 == 0o600
    with connect(path, 5) as link:
        link.sendall(OPEN_LINE)
        assert receive(mux) == OPENED
    mux.close()
    assert not path.exists()


def test_killed_client_is_gone(path: Path, mux: WatchdogServer) -> None:
    program = (
        "import sys; from pathlib import Path; from hacore.node.watchdogs.multiplexer_socket import WatchdogClient\n"
        "client = WatchdogClient(Path(sys.argv[1]), 600.0); client.open(5.0)"
    )
    with subprocess.Popen(python_words(program, path), cwd=ROOT) as process:
        assert receive(mux) == Message(1, "open", 5.0)
        process.kill()
    assert receive(mux) == Message(1, "gone")


def test_new_client_does_not_get_the_number_of_a_vanished_one(path: Path) -> None:
    """Otherwise it would count as admitted, and could not resume. After its timeout it must not send ``close``."""
    mux = WatchdogServer(path, {1: None})
    assert isinstance(WatchdogClient(path, 0.1).resume(), Refused)
    messages = [receive(mux) for _ in range(3)]
    mux.close()
    assert messages == [Message(1, "gone"), Message(2, "resume"), Message(2, "gone")]


# ------------------------------------------------------------------------------------------------------ the record


@pytest.mark.parametrize("slew_s", [-300.0, 300.0])
def test_record_keeps_the_deadlines_on_a_slewed_clock(monkeypatch: pytest.MonkeyPatch, slew_s: float) -> None:
    monkeypatch.setattr(multiplexer_socket, "read_slew_s", lambda: slew_s)
    kept = SurvivingRecord.create()
    MultiplexerRecord(kept, Mock()).write(Timing(), {1: 1000.0}, {}, Mock(files=()))
    monkeypatch.setattr(multiplexer_socket, "read_slew_s", lambda: 2 * slew_s)
    assert MultiplexerRecord(kept, Mock()).deadlines == {1: 1000.0}
