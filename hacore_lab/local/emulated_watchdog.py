"""An emulated hardware watchdog: run by the local cluster's process, opened by a node's multiplexer through a unix
socket.

It behaves like /dev/watchdog (Documentation/watchdog/watchdog-api.rst in the kernel's source): it can be opened once at
a time, is armed by opening, fed by writing, and disarmed only by closing it after the magic letter. It is stricter in
one respect: once left armed, it cannot be opened again before a power cycle, because opening and closing it properly
would disarm it.

A connection corresponds to an open file. Its messages are JSON lines; ``t`` is when the client called, on the
clock that both ends share:

    {"do": "open", "timeout_s": 10.0, "t": 52.1}   answered {"ok": true}, {"error": "EBUSY"} or {"error": "EINVAL"}
    {"do": "feed", "t": 54.1}                      not answered; cancels an earlier magic
    {"do": "set", "timeout_s": 4.0, "t": 54.1}     not answered; sets the timeout, and feeds
    {"do": "shorten", "t": 54.1}                   not answered; sets the shortest timeout, and feeds
    {"do": "magic", "t": 54.1}                     not answered; if the connection ends now, the watchdog is disarmed

The timeout counts from ``t``: real hardware has no queue, so time in the socket's queue must not extend the timeout. If
the connection ends without the magic, the watchdog is fed once more, as the kernel does.
"""

from __future__ import annotations

import errno
import os
import selectors
import socket
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from msgspec import Struct

from hacore.linux.clock import now_s
from hacore.linux.unix_socket import Connection, Message, Server, SocketClient, connect, get_number
from hacore.node.config.machine import WatchdogDevice

SHORTEST_TIMEOUT_S = 0.1
ANSWER_TIMEOUT_S = 1.0
"""How long a client waits for the emulated hardware, which answers at once if it works at all."""


class EmulatedWatchdog:
    """The hardware's end, served by the event loop of its owner, which must reset the machine at ``expires_s``.

    Raises OSError if it cannot listen at ``path``.
    """

    def __init__(self, path: Path, selector: selectors.BaseSelector) -> None:
        self.expires_s: float | None = None
        """When the machine must be reset, on the node's clock. None: disarmed."""
        self._timeout_s = 0.0
        self._opener: Connection | None = None
        self._magic_close = False
        self._server = Server(path, selector, self._on_message, self._on_disconnect)

    def has_expired(self, at_s: float) -> bool:
        """Whether the machine had to be reset at ``at_s`` or before."""
        return self.expires_s is not None and self.expires_s <= at_s

    def power_cycle(self) -> None:
        """Apply a reset of the machine: the watchdog is disarmed and closed, and messages sent before are discarded."""
        self._server.drop_all()
        self.expires_s = None

    def close(self) -> None:
        """Remove the hardware."""
        self._server.close()

    def _on_message(self, client: Connection, message: Message) -> None:
        match message.get("do"):
            case "open":
                self._open(client, message)
            case _ if client is not self._opener:
                raise ValueError("the watchdog is not open")
            case "feed":
                self._magic_close = False
                self._restart_timeout(get_number(message, "t"))
            case "set":
                self._timeout_s = get_number(message, "timeout_s")
                self._restart_timeout(get_number(message, "t"))
            case "shorten":
                self._timeout_s = min(self._timeout_s, SHORTEST_TIMEOUT_S)
                self._restart_timeout(get_number(message, "t"))
            case "magic":
                self._magic_close = True
            case _:
                raise ValueError("unknown message")

    def _open(self, client: Connection, message: Message) -> None:
        timeout_s, t = get_number(message, "timeout_s"), get_number(message, "t")
        if self._opener is not None or self.expires_s is not None:
            client.send({"error": "EBUSY"})
        elif timeout_s <= 0:
            client.send({"error": "EINVAL"})
        else:
            self._opener, self._timeout_s, self._magic_close = client, timeout_s, False
            self._restart_timeout(t)
            client.send({"ok": True})

    def _restart_timeout(self, called_s: float) -> None:
        """Restart the timeout from ``called_s``, unless it had expired by then: a reset that is due cannot be
        prevented."""
        called_s = min(called_s, now_s())
        if not self.has_expired(called_s):
            self.expires_s = called_s + self._timeout_s

    def _on_disconnect(self, client: Connection) -> None:
        if client is self._opener:
            self._opener = None
            if not self._magic_close:
                self._restart_timeout(now_s())
            elif not self.has_expired(now_s()):
                self.expires_s = None


class EmulatedWatchdogClient(Struct):
    """The client's end; a :class:`hacore.node.watchdogs.HardwareWatchdog`. Created by :meth:`open`."""

    _client: SocketClient
    description: str = "the emulated watchdog of a local cluster"

    @classmethod
    def open(cls, path: Path, timeout_s: float) -> EmulatedWatchdogClient:
        """Open and arm the watchdog at ``path``: it resets the machine ``timeout_s`` after it was last fed.

        Raises OSError: EBUSY if it is open or was left armed, EINVAL if it does not support this timeout, another error
        if it does not answer; then it may be armed nevertheless.
        """
        called_s = now_s()
        client = SocketClient(connect(path, ANSWER_TIMEOUT_S))
        try:
            client.send({"do": "open", "timeout_s": timeout_s, "t": called_s}, ANSWER_TIMEOUT_S)
            answer = client.receive(called_s + ANSWER_TIMEOUT_S)
            if error := answer.get("error"):
                code = getattr(errno, error)
                raise OSError(code, os.strerror(code), str(path))
        except BaseException:
            client.close()
            raise
        return cls(client)

    @property
    def files(self) -> tuple[int, ...]:
        """See :attr:`hacore.node.watchdogs.HardwareWatchdog.files`."""
        return (self._client.file,)

    def feed(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.feed`."""
        self._call("feed")

    def set_timeout(self, timeout_s: float) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.set_timeout`."""
        self._call("set", timeout_s=timeout_s)

    def shorten_timeout(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.shorten_timeout`."""
        self._call("shorten")

    def _call(self, what: str, **arguments: float) -> None:
        self._client.send({"do": what, **arguments, "t": now_s()}, ANSWER_TIMEOUT_S)

    def close(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.close`."""
        if self._client.file >= 0:
            with closing(self._client):
                self._call("magic")


class EmulatedDevice(WatchdogDevice, frozen=True):
    """The watchdog of a node whose ``hacore.toml`` names no device. The multiplexer imports it by its name."""

    def open(self, home: Path, timeout_s: float) -> EmulatedWatchdogClient:
        return EmulatedWatchdogClient.open(home / "watchdog.sock", timeout_s)

    def resume(self, files: Sequence[int]) -> EmulatedWatchdogClient:
        (connection,) = files
        return EmulatedWatchdogClient(SocketClient(socket.socket(fileno=connection)))
