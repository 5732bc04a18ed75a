"""A short connection to systemd's D-Bus interface (man 5 org.freedesktop.systemd1).

Root uses systemd's private socket, as systemctl does, and so needs no bus daemon. No connection is kept for later:
systemd sends all its signals to each private connection, and queues them while they are not read.
"""

from __future__ import annotations

import os
import re
import socket
from contextlib import suppress
from itertools import count
from typing import Any

from jeepney import DBusAddress, HeaderFields, Message, MessageType, Parser, message_bus, new_method_call
from jeepney.auth import BEGIN, make_auth_external

from hacore.core.operations.driver import ServiceError
from hacore.linux.clock import now_s
from hacore.services.execution import pause, raise_if_cancelled

PRIVATE_SOCKET = "/run/systemd/private"
SYSTEM_BUS_SOCKET = "/run/dbus/system_bus_socket"
POLL_INTERVAL_S = 0.02
"""How soon a cancellation is noticed, and how soon a lost connection is made again."""
READ_BYTES = 64 * 1024

_NAME = "org.freedesktop.systemd1"
_PROPERTIES = "org.freedesktop.DBus.Properties"
_MANAGER = DBusAddress("/org/freedesktop/systemd1", _NAME, f"{_NAME}.Manager")


class SystemdBus:
    """Queries of one thread about ``subject``. Each raises :class:`ServiceError` unless it has an answer in time."""

    def __init__(self, subject: str, timeout_s: float) -> None:
        self._subject = subject
        self._timeout_s = timeout_s
        self._path = PRIVATE_SOCKET if os.geteuid() == 0 else SYSTEM_BUS_SOCKET
        self._connection: _Connection | None = None

    def read_unit(self, name: str) -> dict[str, object]:
        """Return all properties of a unit. systemd loads the unit if necessary."""
        # One call per property would cost as much, and could mix the states before and after a change.
        label = re.sub(r"[^A-Za-z0-9]", lambda found: f"_{ord(found[0]):02x}", name)
        unit = DBusAddress(f"{_MANAGER.object_path}/unit/{label}", _NAME, _PROPERTIES)
        properties = self._ask(new_method_call(unit, "GetAll", "s", ("",)))
        return {key: value for key, (_signature, value) in properties.items()}

    def read_system_state(self) -> str:
        """Return the state of the machine, such as ``running`` or ``stopping``."""
        query = new_method_call(_MANAGER.with_interface(_PROPERTIES), "Get", "ss", (_MANAGER.interface, "SystemState"))
        _signature, state = self._ask(query)
        return str(state)

    def list_jobs(self) -> list[tuple[str, str]]:
        """Return the unit and the type of each job."""
        return [(unit, kind) for _id, unit, kind, *_ in self._ask(new_method_call(_MANAGER, "ListJobs"))]

    def close(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection = None

    def _ask(self, query: Message) -> Any:
        try:
            answer = self._exchange(query, now_s() + self._timeout_s)
        except TimeoutError:
            raise ServiceError(f"systemd has not answered within {self._timeout_s:g} s", self._subject) from None
        except OSError as error:
            raise ServiceError(f"cannot ask systemd at {self._path}: {error}", self._subject) from error
        if answer.header.message_type is MessageType.error:
            reason = answer.body[0] if answer.body else answer.header.fields[HeaderFields.error_name]
            raise ServiceError(f"systemd has rejected a query: {reason}", self._subject)
        return answer.body[0]

    def _exchange(self, query: Message, until_s: float) -> Message:
        """Return the answer, if necessary from a new connection. Raises OSError."""
        while True:
            try:
                if self._connection is None:
                    self._connection = _Connection()
                    self._connection.open(self._path, until_s)
                return self._connection.call(query, until_s)
            except (ConnectionError, FileNotFoundError):
                # With `systemctl daemon-reexec`, as in its upgrade, systemd closes all connections, and its socket.
                self.close()
                if self._path != PRIVATE_SOCKET or now_s() >= until_s:
                    raise
            pause(POLL_INTERVAL_S)


class _Connection:
    """Unlike jeepney's own connections, this one can be cancelled, and needs no bus. Its methods raise OSError."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(POLL_INTERVAL_S)
        self._parser = Parser()
        self._serials = count(1)

    def open(self, path: str, until_s: float) -> None:
        self._socket.connect(path)
        # systemd overlooks a call that it reads together with BEGIN. So BEGIN goes first, and the call after the OK.
        self._socket.sendall(b"\0" + make_auth_external() + BEGIN, socket.MSG_NOSIGNAL)
        received = b""
        while b"\r\n" not in received:
            received += self._receive(until_s)
        verdict, _, messages = received.partition(b"\r\n")
        if not verdict.startswith(b"OK "):
            raise PermissionError("the authentication has failed")
        self._parser.add_data(messages)
        if path == SYSTEM_BUS_SOCKET:
            self.call(message_bus.Hello(), until_s)

    def call(self, query: Message, until_s: float) -> Message:
        """Return the answer to this call, and discard the signals before it."""
        serial = next(self._serials)
        self._socket.sendall(query.serialise(serial), socket.MSG_NOSIGNAL)
        while True:
            for message in iter(self._parser.get_next_message, None):
                if message.header.fields.get(HeaderFields.reply_serial) == serial:
                    return message
            self._parser.add_data(self._receive(until_s))

    def close(self) -> None:
        self._socket.close()

    def _receive(self, until_s: float) -> bytes:
        while now_s() < until_s:
            raise_if_cancelled()
            with suppress(TimeoutError):
                if data := self._socket.recv(READ_BYTES):
                    return data
                raise ConnectionResetError("the connection was closed")
        raise TimeoutError
