"""The multiplexer's socket: its server, its clients, and the record in which their connections survive a kill.

Each client has one connection, and sends JSON lines. ``n`` numbers them, and is repeated in the answer:

    {"n": 1, "do": "open", "reset_at_s": 61.0}        answered {"n": 1, "ok": true}
    {"n": 2, "do": "keepalive", "reset_at_s": 71.0}       or   {"n": 2, "refused": "the deadline has passed"}
    {"n": 3, "do": "close"}
    {"n": 1, "do": "resume"}                          answered {"n": 1, "ok": true, "reset_at_s": 71.0}

``reset_at_s`` is the deadline, on the node's clock. A client that disconnects, sends anything else, or does not read
its answers is gone; the multiplexer gets one message ``gone`` for it, after all messages that the client had sent.

After an update that has failed halfway, the other end may be of an earlier version. That knows only ``deadline_s``, on
CLOCK_BOOTTIME, which can be minutes away from the node's clock. So each deadline is sent in both forms.
"""

from __future__ import annotations

import selectors
import socket
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.watchdog_requests import NO_ANSWER, Accepted, Message, Refused
from hacore.linux import unix_socket
from hacore.linux.clock import now_s, read_slew_s
from hacore.linux.own_process import SurvivingRecord
from hacore.linux.unix_socket import Connection, Server, SocketClient, connect, get_number
from hacore.node.watchdogs import HardwareWatchdog

MAX_UNANSWERED = 64
"""The most unanswered messages per client. Clients wait for each answer, or time out, before they send the next
message; one with more is disconnected."""


def _encode_deadline(deadline_s: float) -> dict[str, float]:
    return {"reset_at_s": deadline_s, "deadline_s": deadline_s + read_slew_s()}


def _decode_deadline(message: unix_socket.Message) -> float:
    """Return the message's deadline on the node's clock. Raises ValueError if it has none."""
    if "reset_at_s" in message:
        return get_number(message, "reset_at_s")
    return get_number(message, "deadline_s") - read_slew_s()


class WatchdogServer:
    """Listens at ``path`` and serves all clients, only while one of its methods is called.

    ``clients`` are those of a killed multiplexer, with the descriptors of their connections. One without a connection
    is gone.

    A dead multiplexer's socket file is replaced, so the caller must hold the multiplexer's lock.
    """

    def __init__(self, path: Path, clients: Mapping[int, int | None] = {}) -> None:
        self._selector = selectors.DefaultSelector()
        self._received: deque[Message] = deque()
        self._clients: dict[int, tuple[Connection, deque[int]]] = {}
        """The connections that have sent a message, each with the numbers of its unanswered messages."""
        self._server = Server(path, self._selector, self._on_message, self._on_disconnect)
        for number, connection in clients.items():
            if connection is None:
                self._server.reserve(number)
                self._received.append(Message(number, "gone"))
            else:
                self._clients[number] = self._server.adopt(number, socket.socket(fileno=connection)), deque()

    @property
    def connections(self) -> dict[int, int]:
        """The descriptor of each client's connection."""
        return {number: connection.sock.fileno() for number, (connection, _) in self._clients.items()}

    def receive(self, until_s: float) -> Message | None:
        """Return the next message, which may be ``gone``; None if there is none by ``until_s``.

        ``until_s`` is on the node's clock. If it has passed, messages that have arrived already are still returned.
        A client that has never sent a message is never reported as gone.
        """
        while not self._received:
            is_last = now_s() >= until_s
            unix_socket.serve(self._selector, until_s)
            if is_last:
                break
        return self._received.popleft() if self._received else None

    def reply(self, client: int, answer: Accepted | Refused) -> None:
        """Answer the earliest unanswered message of ``client``; does nothing if the client is gone."""
        if client not in self._clients:
            return
        connection, unanswered = self._clients[client]
        n = unanswered.popleft()
        if isinstance(answer, Refused):
            connection.send({"n": n, "refused": answer.reason})
        else:
            deadline = _encode_deadline(answer.deadline_s) if answer.deadline_s else {}
            connection.send({"n": n, "ok": True, **deadline})

    def close(self) -> None:
        """Disconnect all clients and remove the socket file."""
        self._server.close()
        self._selector.close()

    def _on_message(self, connection: Connection, request: unix_socket.Message) -> None:
        action, n = request.get("do"), request.get("n")
        if action not in ("open", "resume", "keepalive", "close") or not isinstance(n, int):
            raise ValueError("unknown message")
        deadline_s = _decode_deadline(request) if action in {"open", "keepalive"} else 0.0
        _, unanswered = self._clients.setdefault(connection.number, (connection, deque()))
        if len(unanswered) >= MAX_UNANSWERED:
            raise ValueError("too many unanswered messages")
        unanswered.append(n)
        self._received.append(Message(connection.number, action, deadline_s))

    def _on_disconnect(self, connection: Connection) -> None:
        if self._clients.pop(connection.number, None):
            self._received.append(Message(connection.number, "gone"))


class WatchdogClient:
    """A client of the multiplexer at ``path``. Every method returns within ``timeout_s`` and raises nothing.

    If the multiplexer is dead, absent or slow, the answer is ``Refused``.

    A registration uses a new connection, which lasts until ``close``. If it ends otherwise, the multiplexer treats the
    daemon as dead and lets its deadline pass. So a process that forks without exec must not leave the connection open
    in its children, where it would outlive the daemon.
    """

    def __init__(self, path: Path, timeout_s: float) -> None:
        self._path = path
        self._timeout_s = timeout_s
        self._client: SocketClient | None = None
        self._sent_count = 0

    @property
    def is_open(self) -> bool:
        """Whether this process is registered, or may be."""
        return self._client is not None

    def open(self, deadline_s: float) -> Accepted | Refused:
        """Register with a deadline: the node is reset at ``deadline_s`` unless it is moved before.

        Refused means that this process is not registered.
        """
        return self._register("open", **_encode_deadline(deadline_s))

    def resume(self) -> Accepted | Refused:
        """Register in the place of a client that has vanished; the answer has its deadline.

        After a timeout this process vanishes in turn. It must not send ``close``: that deadline guards services.
        """
        return self._register("resume")

    def _register(self, verb: str, **fields: float) -> Accepted | Refused:
        until_s = now_s() + self._timeout_s
        if self._client is not None:
            if not self._client.is_disconnected():
                return Refused("already open")
            self._disconnect()
        try:
            self._client = SocketClient(connect(self._path, self._timeout_s))
        except OSError as problem:
            return Refused(f"no multiplexer: {_error_text(problem)}")
        answer = self._ask(verb, until_s, **fields)
        if isinstance(answer, Refused):
            if answer == NO_ANSWER and verb == "open":
                self._send_close()
            self._disconnect()
        return answer

    def keepalive(self, deadline_s: float) -> Accepted | Refused:
        """Move the deadline. After a Refused because of a timeout, it may have been moved nevertheless."""
        return self._ask("keepalive", now_s() + self._timeout_s, **_encode_deadline(deadline_s))

    def close(self) -> Accepted | Refused:
        """Unregister, which removes the deadline. After a Refused this process may still be registered.

        The connection is closed even if no answer comes in time: the multiplexer receives the ``close`` before the end
        of the connection, and this process may open again.
        """
        answer = self._ask("close", now_s() + self._timeout_s)
        if answer == NO_ANSWER:
            self._send_close()  # a multiplexer that was killed may have taken the first one with it
        if isinstance(answer, Accepted) or answer == NO_ANSWER:
            self._disconnect()
        return answer

    def _ask(self, verb: str, until_s: float, **fields: float) -> Accepted | Refused:
        if self._client is None:
            return Refused("not open")
        self._sent_count += 1
        try:
            self._client.send({"n": self._sent_count, "do": verb, **fields}, until_s - now_s())
        except (OSError, ValueError) as problem:  # the line may be incomplete, so the connection is unusable
            self._disconnect()
            return Refused(_error_text(problem))
        return self._receive_answer(self._client, until_s)

    def _receive_answer(self, client: SocketClient, until_s: float) -> Accepted | Refused:
        """Return the answer to the last request. Late answers to earlier requests are skipped."""
        while True:
            try:
                answer = client.receive(until_s)
            except TimeoutError:
                return NO_ANSWER
            except OSError as problem:
                self._disconnect()
                return Refused(f"lost the connection to the multiplexer: {_error_text(problem)}")
            if answer.get("n") == self._sent_count:
                if answer.get("ok") is not True:
                    return Refused(str(answer.get("refused")))
                with suppress(ValueError):  # only the answer to ``resume`` has a deadline
                    return Accepted(_decode_deadline(answer))
                return Accepted()

    def _send_close(self) -> None:
        """Send ``close`` without waiting, so that an unanswered request leaves no deadline behind."""
        if self._client is not None:
            with suppress(OSError):
                self._client.send({"n": self._sent_count + 1, "do": "close"}, 0.0)

    def _disconnect(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None


def _error_text(problem: Exception) -> str:
    return getattr(problem, "strerror", None) or str(problem) or type(problem).__name__


class _Content(Struct):
    timing: dict[str, int | float]
    deadlines: dict[int, float]
    """By client, on CLOCK_BOOTTIME, because the next multiplexer may be of another version."""
    connected: tuple[int, ...]
    """The clients whose connections are the record's last files. The first ones are the watchdog's."""
    slew_s: float | None = None
    """By how much that clock was ahead of the node's."""


class MultiplexerRecord:
    """What a killed multiplexer leaves to the next one: deadlines, the open watchdog, and its clients' connections.

    So clients notice at most that an answer is missing. The node's main process keeps the record. If that is killed as
    well, the hardware resets the machine. ``resume`` continues with the files of a watchdog that was left open, and
    raises OSError if that does not answer.

    The attributes are what was left when this process started; they are empty unless there were clients.
    """

    def __init__(self, record: SurvivingRecord, resume: Callable[[Sequence[int]], HardwareWatchdog]) -> None:
        self._record = record
        data, files = record.read()
        left = msgspec.json.decode(data, type=_Content) if data else _Content({}, {}, ())
        first = len(files) - len(left.connected)
        self.timing = Timing.from_settings(left.timing) if data else None
        self.watchdog = resume(files[:first]) if data else None
        slew_s = read_slew_s() if left.slew_s is None else left.slew_s
        self.deadlines = {client: deadline_s - slew_s for client, deadline_s in left.deadlines.items()}
        self.connections = dict.fromkeys(left.deadlines) | dict(zip(left.connected, files[first:], strict=True))
        """The descriptor of each client's connection; None for a client that was gone."""

    def write(
        self, timing: Timing, deadlines: Mapping[int, float], connections: Mapping[int, int], watchdog: HardwareWatchdog
    ) -> None:
        """Save these values and open files. Raises OSError if that fails; the record is empty then."""
        connected = tuple(number for number in deadlines if number in connections)
        slew_s = read_slew_s()
        slewed = {client: deadline_s + slew_s for client, deadline_s in deadlines.items()}
        content = _Content(timing.settings(), slewed, connected, slew_s)
        files = (*watchdog.files, *(connections[number] for number in connected))
        self._record.write(msgspec.json.encode(content), files)

    def clear(self) -> None:
        """Leave nothing. This must come before the watchdog is closed, because only the last close disarms it."""
        self._record.clear()
