"""The format of trace lines. Real and simulated daemons write the same lines.

Every line has ``t`` (the node's clock in seconds, when the answer arrived), ``node`` and ``daemon``. A worker's lines
also have ``worker`` (the service) and ``request_id``. In addition, each line has exactly one of these:

``begin``    the start of a process: its ``boot`` (lines with the same boot have the same clock), its ``version``, the
             digest of its ``tables``, and its ``timing``. With ``again`` it is repeated, at the head of a file or after
             ``lost`` lines, which could not be written because the disk or the writing process failed. A real CRM
             or LRM also records the ``instance`` of its machine
``row``      a row that fired: the states ``from`` and ``to``, and the ``facts`` that held. If the row chooses changes
             of the documents, ``decided`` lists the rows behind these changes
``event``    an event for operators, with its fields in ``about``
``request``  a request: its kind, its fields, and its ``answer``. Fields that may be secret are omitted, as in the
             request's ``repr``

Jobs and outcomes lack the fields that have their default values. In the trace of a real daemon, lines with documents
contain only the changes, which the lab's reader reverses: see :class:`LineSeries`.
"""

from __future__ import annotations

import zlib
from typing import Any, TypeAlias

import msgspec

from hacore import __version__
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent, RowFired
from hacore.core.protocol.tables.watchdog_table import WATCHDOG
from hacore.core.protocol.watchdog_requests import CloseHardware, Message, OpenHardware, Reply, ShortenTimeout

HARDWARE_EVENTS_FILE = "events.jsonl"
"""The log of a local cluster's emulated hardware: watchdog resets, and nodes that were switched on or off."""
UNNAMED_KINDS = frozenset({"float", "bool", "NoneType", "tuple", "frozenset", "dict"})


WATCHDOG_DIGEST = f"{zlib.crc32(repr(WATCHDOG.rows).encode()):08x}"
"""A real multiplexer's ``tables``. For the digest of all tables, it would have to lock them and OpenSSL in memory.

Unlike that digest, this one also changes when a row is only reworded.
"""


def process_start(boot: str, timing: Timing, tables_digest: str, instance: str = "") -> dict[str, Any]:
    """Return the fields of a process's first line."""
    about = {"boot": boot, "version": __version__, "tables": tables_digest, "timing": timing.settings()}
    return {"begin": {**about, "instance": instance} if instance else about}


def request_line(request: Request[Any], answer: object) -> dict[str, Any]:
    """Return the fields of a request's line, with the answer if the request has one."""
    recorded = request_fields(request)
    if "request" in recorded:
        kind = type(answer).__name__
        recorded["answer"] = answer if kind in UNNAMED_KINDS else {kind: answer}
    return recorded


ROUTINE_ROWS = frozenset(
    {"watchdog.armed.feed", "watchdog.armed.feed_long", "watchdog.armed.wait", "watchdog.closed.wait"}
)
"""Rows that fire in every round of an idle multiplexer."""
_RECORDED_BY_MUX = (EmitEvent, Reply, OpenHardware, ShortenTimeout, CloseHardware)


def is_routine(request: Request[Any], answer: object) -> bool:
    """Return whether a multiplexer omits the request from its trace, because it must not wait for a disk that often."""
    if isinstance(request, RowFired):
        return request.row in ROUTINE_ROWS
    return not isinstance(request, _RECORDED_BY_MUX) and not isinstance(answer, Message)


def request_fields(request: Request[Any]) -> dict[str, Any]:
    """Return the fields of a request's line without the answer."""
    if isinstance(request, RowFired):
        row = {"row": request.row, "from": request.state, "to": request.target, "facts": request.facts}
        return {**row, "decided": request.decisions} if request.decisions else row
    if isinstance(request, EmitEvent):
        return {"event": request.event, "about": request.fields}
    if isinstance(request, Reply):
        return {"request": "Reply", "client": request.client, "reply": {type(request.answer).__name__: request.answer}}
    return {"request": type(request).__name__, **request.public_fields()}


# ---------------------------------------------------------------------------------------------------------- deltas

_encode = msgspec.json.Encoder().encode
_Value: TypeAlias = msgspec.Raw | dict[str, Any]
"""A JSON text, or an object of such values."""
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class LineSeries:
    """Writes lines as deltas against the previous line of the same series.

    Each line of a series has its name in ``series``. The first one is whole. In place of their content, the others
    have ``base``, the CRC-32 of the previous line's text, and ``delta``, which has for each key that has changed:

    ``[]``                  the key was removed
    ``[VALUE]``             the key has another value
    ``[VALUE, POSITION]``   the key is new. The order of keys is kept, because a replay depends on it
    ``{...}``               the delta of the key's object
    """

    def __init__(self) -> None:
        self._bases: dict[str, tuple[int, dict[str, Any]]] = {}
        """The checksum and the content of the last line, by series."""

    def encode(self, head: dict[str, Any], content: dict[str, Any]) -> bytes:
        """Return the text of a line. ``head`` includes ``series``, is always written, and has fixed keys."""
        line = head | content
        if head["series"] in self._bases:
            checksum, base = self._bases[head["series"]]
            if (delta := _find_delta(base, content)) is not None:
                line = {**head, "base": checksum, "delta": delta}
        text = _encode(line)
        self._bases[head["series"]] = zlib.crc32(text), content
        return text


def _split_object(value: _Value) -> dict[str, Any] | None:
    """Return the members of an object; None for any other value."""
    if isinstance(value, dict):
        return value
    return _decode_fields(value) if memoryview(value)[0] == ord("{") else None


def _find_delta(before: _Value, after: _Value) -> dict[str, Any] | None:
    """Return the delta of two objects; None if one is no object, or if their common keys are in another order."""
    if (new := _split_object(after)) is None or (old := _split_object(before)) is None:
        return None
    delta: dict[str, Any] = {}
    if list(old) != list(new):
        if [key for key in old if key in new] != [key for key in new if key in old]:
            return None
        delta = {key: [] for key in old if key not in new}
    for position, (key, value) in enumerate(new.items()):
        previous = old.get(key)
        if previous is None:
            delta[key] = [value, position]
        elif value is not previous and (type(value) is dict or value != previous):  # == ignores the order of keys
            inner = _find_delta(previous, value)
            if inner != {}:
                delta[key] = inner or [value]
    return delta
