"""Queries to systemd's D-Bus interface (man 5 org.freedesktop.systemd1).

Root uses systemd's private socket, as systemctl does, and so needs no bus daemon. A new connection costs systemd more
than a query, so threads that ask at the same time share one. But it is closed when the last of them is done, because
systemd sends all its signals to each private connection, and queues them while they are not read.
"""

from __future__ import annotations

import os
import re
import socket
import struct
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from typing import Any

from jeepney import DBusAddress, Header, HeaderFields, Message, MessageType, message_bus, new_method_call
from jeepney.auth import BEGIN, make_auth_external
from jeepney.low_level import Variant, calc_msg_size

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
_FIXED_HEADER_BYTES = 16
_NUMBER_BYTES = {b"b": 4, b"i": 4, b"u": 4, b"t": 8}
_TYPES_WITH_LENGTH = {b"s": 1, b"as": 0}
"""With the number of bytes that follow what the length counts."""


class SystemdBus:
    """Queries about ``subject``. Each raises :class:`ServiceError` unless it has an answer in time."""

    def __init__(self, subject: str, timeout_s: float) -> None:
        self._subject = subject
        self._timeout_s = timeout_s

    def read_unit(self, name: str, keys: Collection[str]) -> dict[str, object]:
        """Return those of these properties that the unit has. systemd loads the unit if necessary."""
        # One call per property would cost more, and could mix the states before and after a change.
        label = re.sub(r"[^A-Za-z0-9]", lambda found: f"_{ord(found[0]):02x}", name)
        unit = DBusAddress(f"{_MANAGER.object_path}/unit/{label}", _NAME, _PROPERTIES)
        return _decode_properties(self._ask(new_method_call(unit, "GetAll", "s", ("",))), keys)

    def read_system_state(self) -> str:
        """Return the state of the machine, such as ``running`` or ``stopping``."""
        query = new_method_call(_MANAGER.with_interface(_PROPERTIES), "Get", "ss", (_MANAGER.interface, "SystemState"))
        _signature, state = _decode(self._ask(query))
        return str(state)

    def list_jobs(self) -> list[tuple[str, str]]:
        """Return the unit and the type of each job."""
        jobs = _decode(self._ask(new_method_call(_MANAGER, "ListJobs")))
        return [(unit, kind) for _id, unit, kind, *_ in jobs]

    def _ask(self, query: Message) -> bytes:
        path = PRIVATE_SOCKET if os.geteuid() == 0 else SYSTEM_BUS_SOCKET
        try:
            header, answer = _shared.call(path, query, now_s() + self._timeout_s)
        except TimeoutError:
            raise ServiceError(f"systemd has not answered within {self._timeout_s:g} s", self._subject) from None
        except OSError as error:
            raise ServiceError(f"cannot ask systemd at {path}: {error}", self._subject) from error
        if header.message_type is MessageType.error:
            reason = _decode(answer) if header.body_length else header.fields[HeaderFields.error_name]
            raise ServiceError(f"systemd has rejected a query: {reason}", self._subject)
        return answer


@contextmanager
def open_bus(subject: str, timeout_s: float) -> Iterator[SystemdBus]:
    """Keep the connection between the queries of the block, which must not wait for anything else."""
    with _shared.keep_open():
        yield SystemdBus(subject, timeout_s)


def _decode(answer: bytes) -> Any:
    return Message.from_buffer(answer).body[0]


def _decode_properties(answer: bytes, keys: Collection[str]) -> dict[str, object]:
    """Return these entries of an answer of the type a{sv} (D-Bus specification, "Marshaling")."""
    # A service has 450 properties. To decode them all took a third of an idle LRM's time, so most are skipped.
    header, position = Header.from_buffer(answer)
    read_length = struct.Struct(f"{header.endianness.struct_code()}I").unpack_from
    position += -position % 8 + 8  # the body begins with the length of the array
    properties = {}
    while position < len(answer):
        position += -position % 8
        key_end = position + 4 + read_length(answer, position)[0]
        key = answer[position + 4 : key_end].decode()
        signature_end = key_end + 2 + answer[key_end + 1]
        signature = answer[key_end + 2 : signature_end]
        position = signature_end + 1
        if key not in keys and signature in _NUMBER_BYTES:
            size = _NUMBER_BYTES[signature]
            position += -position % size + size
        elif key not in keys and signature in _TYPES_WITH_LENGTH:
            position += -position % 4
            position += 4 + read_length(answer, position)[0] + _TYPES_WITH_LENGTH[signature]
        else:
            (_signature, value), position = Variant().parse_data(answer, key_end + 1, header.endianness)
            if key in keys:
                properties[key] = value
    return properties


class _Connection:
    """Unlike jeepney's own connections, this one can be cancelled, and needs no bus. Its methods raise OSError."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(POLL_INTERVAL_S)
        self._received = b""
        self._serials = count(1)

    def open(self, path: str, until_s: float) -> None:
        self._socket.connect(path)
        # systemd overlooks a call that it reads together with BEGIN. So BEGIN goes first, and the call after the OK.
        self._socket.sendall(b"\0" + make_auth_external() + BEGIN, socket.MSG_NOSIGNAL)
        while b"\r\n" not in self._received:
            self._receive(until_s)
        verdict, _, self._received = self._received.partition(b"\r\n")
        if not verdict.startswith(b"OK "):
            raise PermissionError("the authentication has failed")
        if path == SYSTEM_BUS_SOCKET:
            self.call(message_bus.Hello(), until_s)

    def call(self, query: Message, until_s: float) -> tuple[Header, bytes]:
        """Return the header and the whole of the answer to this call. Signals are discarded."""
        serial = next(self._serials)
        self._socket.sendall(query.serialise(serial), socket.MSG_NOSIGNAL)
        while True:
            message = self._read_message(until_s)
            header, _end = Header.from_buffer(message)
            if header.fields.get(HeaderFields.reply_serial) == serial:
                return header, message

    def close(self) -> None:
        self._socket.close()

    def _read_message(self, until_s: float) -> bytes:
        while len(self._received) < _FIXED_HEADER_BYTES or len(self._received) < calc_msg_size(self._received):
            self._receive(until_s)
        size = calc_msg_size(self._received)
        message = self._received[:size]
        self._received = self._received[size:]
        return message

    def _receive(self, until_s: float) -> None:
        while True:
            _require_time_left(until_s)
            with suppress(TimeoutError):
                if not (data := self._socket.recv(READ_BYTES)):
                    raise ConnectionResetError("the connection was closed")
                self._received += data
                return


class _SharedConnection:
    """The connection of this process. Its threads take turns, each with its own deadline."""

    def __init__(self) -> None:
        self._turn = threading.Lock()
        self._connection: _Connection | None = None
        self._counting = threading.Lock()
        self._user_count = 0

    @contextmanager
    def keep_open(self) -> Iterator[None]:
        with self._counting:
            self._user_count += 1
        try:
            yield
        finally:
            with self._counting:
                self._user_count -= 1
                if not self._user_count:
                    self._close()

    def call(self, path: str, query: Message, until_s: float) -> tuple[Header, bytes]:
        """See :meth:`_Connection.call`. A lost connection to the private socket is made again."""
        while True:
            try:
                return self._call_in_turn(path, query, until_s)
            except (ConnectionError, FileNotFoundError):
                # With `systemctl daemon-reexec`, as in its upgrade, systemd closes all connections, and its socket.
                if path != PRIVATE_SOCKET or now_s() >= until_s:
                    raise
            pause(POLL_INTERVAL_S)

    def _call_in_turn(self, path: str, query: Message, until_s: float) -> tuple[Header, bytes]:
        while not self._turn.acquire(timeout=POLL_INTERVAL_S):
            _require_time_left(until_s)
        try:
            if self._connection is None:
                self._connection = _Connection()
                self._connection.open(path, until_s)
            return self._connection.call(query, until_s)
        except BaseException:
            self._close()
            raise
        finally:
            self._turn.release()

    def _close(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection = None


_shared = _SharedConnection()


def _require_time_left(until_s: float) -> None:
    """Raise TimeoutError after the deadline, and :class:`CancelledError` in a cancelled thread."""
    raise_if_cancelled()
    if now_s() >= until_s:
        raise TimeoutError
