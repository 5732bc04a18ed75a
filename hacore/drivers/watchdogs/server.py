"""The multiplexer's socket: receives the clients' messages, and sends the answers.

Each client has one connection, and sends JSON lines. ``n`` numbers them, and is repeated in the answer:

    {"n": 1, "do": "open", "deadline_s": 61.0}        answered {"n": 1, "ok": true}
    {"n": 2, "do": "keepalive", "deadline_s": 71.0}       or   {"n": 2, "refused": "the deadline has passed"}
    {"n": 3, "do": "close"}
    {"n": 1, "do": "resume"}                          answered {"n": 1, "ok": true, "deadline_s": 71.0}

``deadline_s`` is absolute, on CLOCK_BOOTTIME. A client that disconnects, sends anything else, or does not read its
answers is gone; the multiplexer gets one message ``gone`` for it, after all messages that the client had sent before.
"""

from __future__ import annotations

import selectors
import socket
from collections import deque
from collections.abc import Mapping
from pathlib import Path

from hacore.linux import unix_socket
from hacore.linux.clock import now_s
from hacore.linux.unix_socket import Connection, Server, get_number
from hacore.protocol.requests import Accepted, Message, Refused

MAX_UNANSWERED = 64
"""The most unanswered messages per client. Clients wait for each answer, or time out, before they send the next
message; one with more is disconnected."""


class _Client:
    """A connection that has sent at least one message."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.unanswered: deque[int] = deque()


class WatchdogServer:
    """Listens at ``path`` and serves all clients, only while one of its methods is called.

    ``clients`` are those of a killed multiplexer, with the descriptors of their connections. One without a connection
    is gone.

    Raises OSError with EADDRINUSE if another multiplexer listens at ``path``; a dead one's socket file is replaced.
    """

    def __init__(self, path: Path, clients: Mapping[int, int | None] | None = None) -> None:
        self._selector = selectors.DefaultSelector()
        self._received: deque[Message] = deque()
        self._clients: dict[int, _Client] = {}
        self._server = Server(path, self._selector, self._on_message, self._on_disconnect)
        for number, connection in (clients or {}).items():
            if connection is None:
                self._server.reserve(number)
                self._received.append(Message(number, "gone"))
            else:
                self._clients[number] = _Client(self._server.adopt(number, socket.socket(fileno=connection)))

    @property
    def connections(self) -> dict[int, int]:
        """The descriptor of each client's connection."""
        return {number: client.connection.sock.fileno() for number, client in self._clients.items()}

    def receive(self, until_s: float) -> Message | None:
        """Return the next message, which may be ``gone``; None if there is none by ``until_s``.

        ``until_s`` is on CLOCK_BOOTTIME. If it has passed, messages that have arrived already are still returned. A
        client that has never sent a message is never reported as gone.
        """
        while not self._received:
            is_last = now_s() >= until_s
            unix_socket.serve(self._selector, until_s)
            if is_last:
                break
        return self._received.popleft() if self._received else None

    def reply(self, client: int, answer: Accepted | Refused) -> None:
        """Answer the earliest unanswered message of ``client``; does nothing if the client is gone."""
        client_state = self._clients.get(client)
        if client_state is None:
            return
        n = client_state.unanswered.popleft()
        if isinstance(answer, Refused):
            client_state.connection.send({"n": n, "refused": answer.reason})
        else:
            deadline = {"deadline_s": answer.deadline_s} if answer.deadline_s else {}
            client_state.connection.send({"n": n, "ok": True, **deadline})

    def close(self) -> None:
        """Disconnect all clients and remove the socket file."""
        self._server.close()
        self._selector.close()

    def _on_message(self, connection: Connection, request: unix_socket.Message) -> None:
        action, n = request.get("do"), request.get("n")
        if action not in ("open", "resume", "keepalive", "close") or not isinstance(n, int):
            raise ValueError("unknown message")
        deadline_s = get_number(request, "deadline_s") if action in {"open", "keepalive"} else 0.0
        message = Message(connection.number, action, deadline_s)
        client = self._clients.setdefault(connection.number, _Client(connection))
        if len(client.unanswered) >= MAX_UNANSWERED:
            raise ValueError("too many unanswered messages")
        client.unanswered.append(n)
        self._received.append(message)

    def _on_disconnect(self, connection: Connection) -> None:
        if self._clients.pop(connection.number, None) is not None:
            self._received.append(Message(connection.number, "gone"))
