"""JSON lines over unix stream sockets (man 7 unix).

A message is a JSON object on one line in UTF-8, no longer than MAX_LINE_BYTES, newline included. All sockets of a node
and of a local cluster use this format; the messages themselves are described in the modules that define them.

The path of a socket is limited to 108 bytes, which many directories exceed. Sockets are therefore bound and reached
through /proc/self/fd/N/NAME, where N is their open directory.
"""

from __future__ import annotations

import json
import os
import selectors
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeAlias

from hacore.linux.clock import now_s

Message: TypeAlias = dict[str, Any]

MAX_LINE_BYTES = 65536
MAX_CLIENTS = 64
"""More clients than a node has processes that connect. Further ones are disconnected, before file descriptors run
out."""

MAX_WAIT_S = 1.0
"""Selectors do not count the time that the machine is suspended, but the node's clock does: so waits are kept short."""


def get_number(message: Message, key: str) -> float:
    """Return the finite number at ``key`` of ``message``. Raises ValueError if there is none."""
    value = message.get(key)
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) <= sys.float_info.max:
        raise ValueError(f"{key} must be a finite number")
    return float(value)


def encode(message: Message) -> bytes:
    """Encode a message as one line."""
    return json.dumps(message, allow_nan=False).encode() + b"\n"


class _LineDecoder:
    """Decodes messages from a stream that arrives in pieces of any size."""

    def __init__(self) -> None:
        self._partial_line = b""

    def feed(self, data: bytes) -> Iterator[Message]:
        """Yield the messages that ``data`` completes. Raises ValueError at the first line that is not a message."""
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            if len(line) >= MAX_LINE_BYTES:
                raise ValueError("a line is too long")
            try:
                message = json.loads(line)
            except RecursionError:
                raise ValueError("a line is nested too deeply") from None
            if not isinstance(message, dict):
                raise ValueError("a line is not a JSON object")
            yield message
        if len(self._partial_line) >= MAX_LINE_BYTES:
            raise ValueError("a line is too long")


@contextmanager
def _short_path(path: Path) -> Iterator[str]:
    """Yield a short name that reaches ``path`` through a descriptor of its directory."""
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


def connect(path: Path, timeout_s: float) -> socket.socket:
    """Connect to the socket at ``path``, with ``timeout_s`` as its timeout. Raises OSError if no process listens
    there."""
    with socket.socket(socket.AF_UNIX) as sock, _short_path(path) as name:
        sock.settimeout(max(timeout_s, 0.001))
        sock.connect(name)
        return sock.dup()


def listen(path: Path) -> socket.socket:
    """Return a non-blocking socket that listens at ``path``, accessible to this user only.

    An old socket file is replaced, so the caller must hold a lock that excludes a second server.
    """
    with socket.socket(socket.AF_UNIX) as listener, _short_path(path) as name:
        listener.setblocking(False)
        os.fchmod(listener.fileno(), 0o600)  # bind gives this mode to the socket file
        path.unlink(missing_ok=True)
        listener.bind(name)
        listener.listen(MAX_CLIENTS)
        return listener.dup()


class SocketClient:
    """The client's end of a connection. Every method raises OSError if the server is dead, absent or too slow."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self._decoder = _LineDecoder()
        self._received: list[Message] = []

    @property
    def file(self) -> int:
        """The connection's descriptor."""
        return self._sock.fileno()

    def send(self, message: Message, timeout_s: float) -> None:
        """Send one message, in at most ``timeout_s``."""
        self._sock.settimeout(max(timeout_s, 0.001))
        self._sock.sendall(encode(message))

    def receive(self, until_s: float) -> Message:
        """Return the next message. Raises TimeoutError at ``until_s``, and ConnectionError if the
        server has disconnected or its answer is malformed."""
        while not self._received:
            left_s = until_s - now_s()
            if left_s <= 0:
                raise TimeoutError("timed out waiting for an answer")
            self._sock.settimeout(left_s)
            data = self._sock.recv(4096)
            if not data:
                raise ConnectionResetError("connection closed by the other end")
            try:
                self._received += self._decoder.feed(data)
            except ValueError as problem:
                raise ConnectionError(f"malformed answer: {problem}") from None
        return self._received.pop(0)

    def is_disconnected(self) -> bool:
        """Whether the server has closed the connection."""
        self._sock.setblocking(False)
        try:
            return self._sock.recv(1, socket.MSG_PEEK) == b""
        except BlockingIOError:
            return False
        except OSError:
            return True

    def close(self) -> None:
        self._sock.close()


class Connection:
    """A client of a :class:`Server`. ``number`` is never given to another client of that server."""

    def __init__(self, number: int, sock: socket.socket, drop: Callable[[Connection], None]) -> None:
        self.number = number
        self.sock = sock
        self.decoder = _LineDecoder()
        self._drop = drop

    def send(self, message: Message) -> None:
        """Send a message without waiting. A client that is gone, or does not read, is disconnected."""
        line = encode(message)
        try:
            sent = self.sock.send(line)
        except OSError:
            sent = 0
        if sent != len(line):
            self._drop(self)


class Server:
    """Listens at ``path`` and serves clients in the event loop of its owner: see :func:`serve`.

    ``on_message`` may raise ValueError for an invalid message. Its client is then disconnected, like one that sends
    anything but JSON lines. ``on_disconnect`` is called once for each client that disconnected or was disconnected.
    """

    def __init__(
        self,
        path: Path,
        selector: selectors.BaseSelector,
        on_message: Callable[[Connection, Message], None],
        on_disconnect: Callable[[Connection], None],
    ) -> None:
        self._path = path
        self._selector = selector
        self._on_message = on_message
        self._on_disconnect = on_disconnect
        self._connections: set[Connection] = set()
        self._last_number = 0
        self._listener = listen(path)
        selector.register(self._listener, selectors.EVENT_READ, self._accept)

    def reserve(self, number: int) -> None:
        """Give no later client this number."""
        self._last_number = max(self._last_number, number)

    def adopt(self, number: int, sock: socket.socket) -> Connection:
        """Serve a client that is connected already, and give no later one the same number."""
        sock.setblocking(False)
        self.reserve(number)
        connection = Connection(number, sock, self.drop)
        self._connections.add(connection)
        self._selector.register(sock, selectors.EVENT_READ, lambda: self._receive(connection))
        return connection

    def drop(self, connection: Connection) -> None:
        """Disconnect a client."""
        if connection in self._connections:
            self._connections.remove(connection)
            self._selector.unregister(connection.sock)
            connection.sock.close()
            self._on_disconnect(connection)

    def drop_all(self) -> None:
        """Disconnect all clients."""
        for connection in list(self._connections):
            self.drop(connection)

    def close(self) -> None:
        """Disconnect all clients, stop listening and remove the socket file."""
        self.drop_all()
        self._selector.unregister(self._listener)
        self._listener.close()
        self._path.unlink(missing_ok=True)

    def _accept(self) -> None:
        try:
            sock, _ = self._listener.accept()
        except OSError:
            return  # the client disconnected before it was accepted
        if len(self._connections) >= MAX_CLIENTS:
            sock.close()
            return
        self.adopt(self._last_number + 1, sock)

    def _receive(self, connection: Connection) -> None:
        try:
            data = connection.sock.recv(65536) if connection in self._connections else b""
        except BlockingIOError:
            return
        except OSError:
            data = b""
        try:
            for message in connection.decoder.feed(data):
                self._on_message(connection, message)
                if connection not in self._connections:
                    return
        except ValueError:
            data = b""
        if not data:
            self.drop(connection)


def serve(selector: selectors.BaseSelector, until_s: float) -> None:
    """Handle the events that are pending in ``selector``; wait for one until ``until_s`` at most, and MAX_WAIT_S at
    most.

    The data of every registration is a function without arguments, called when its file is readable.
    """
    wait_s = max(until_s - now_s(), 0.0)
    for key, _ in selector.select(min(wait_s, MAX_WAIT_S)):
        key.data()
