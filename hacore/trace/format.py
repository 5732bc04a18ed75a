"""The format of trace lines. Real and simulated daemons write the same lines.

Every line has ``t`` (CLOCK_BOOTTIME in seconds, when the answer arrived), ``node`` and ``daemon``. A worker's lines
also have ``worker`` (the service) and ``request_id``. In addition, each line has exactly one of these:

``begin``    the start of a process: its ``boot`` (lines with the same boot have the same clock), its ``version``, the
             digest of its ``tables``, and its ``timing``. With ``again`` it is repeated, at the head of a file or after
             ``lost`` lines, which could not be written because the disk or the writing process failed. A real CRM
             or LRM also records the ``instance`` of its machine
``row``      a row that fired: the states ``from`` and ``to``, and the ``facts`` that held. If the row chooses changes
             of the documents, ``decided`` lists the rows behind these changes
``event``    an event for operators, with its fields in ``about``
``request``  a request: its kind, its fields, and its ``answer``. Fields that the request omits from its ``repr`` may be
             secret, and are omitted here as well
"""

from __future__ import annotations

from dataclasses import fields
from functools import cache
from typing import Any

import msgspec

from hacore import __version__
from hacore.protocol.catalog import TABLES, digest
from hacore.protocol.durations import Timing
from hacore.protocol.requests import (
    Accepted,
    CloseHardware,
    Committed,
    Conflict,
    EmitEvent,
    LeaseMessage,
    Message,
    Observation,
    OpenHardware,
    Outcome,
    PowerOutcome,
    Refused,
    Reply,
    Request,
    RowFired,
    ServiceFacts,
    ShortenTimeout,
    Snapshot,
    Unavailable,
)

ANSWER_KINDS = {
    kind.__name__: kind
    for kind in (Accepted, Committed, Conflict, Message, Observation, Refused, Snapshot, Unavailable)
}
"""Kinds of answers that are written with the kind's name."""
UNNAMED_KINDS = frozenset({"float", "bool", "NoneType", "tuple", "frozenset", "dict"})
ROUNDING_S = 2e-6
"""By how much rounding may change the difference of two recorded times."""


@cache
def own_tables_digest() -> str:
    """Return the digest of the tables that this program runs."""
    return digest(TABLES.values())


def process_start(boot: str, timing: Timing, instance: str = "") -> dict[str, Any]:
    """Return the fields of a process's first line."""
    about = {"boot": boot, "version": __version__, "tables": own_tables_digest(), "timing": timing.settings()}
    return {"begin": {**about, "instance": instance} if instance else about}


def recorded_timing(begin: dict[str, Any]) -> Timing:
    """Return the timing that :func:`process_start` has recorded."""
    return Timing(**begin["timing"])


def as_recorded(value: object) -> Any:
    """Return a value as a reader of the trace gets it: with lists and dictionaries in place of other containers."""
    return msgspec.json.decode(msgspec.json.encode(value))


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
    open_names = _public_fields(type(request))  # type: ignore[arg-type] # mypy takes a type for unhashable
    return {"request": type(request).__name__, **{name: getattr(request, name) for name in open_names}}


@cache
def _public_fields(kind: type[Any]) -> tuple[str, ...]:
    """Return the fields of a kind of request that are not secret."""
    return tuple(each.name for each in fields(kind) if each.repr)


_ANSWER_TYPES: dict[str, Any] = {
    "CollectAgreements": tuple[LeaseMessage, ...],
    "CollectLeaseRequests": tuple[LeaseMessage, ...],
    "CollectOutcomes": tuple[Outcome, ...],
    "CollectPowerOutcomes": tuple[PowerOutcome, ...],
    "DescribeServices": dict[str, ServiceFacts],
    "FindResetReasons": tuple[str, ...],
    "FindServices": tuple[Outcome, ...],
    "FindCopies": tuple[Outcome, ...],
    "PendingSignals": frozenset[str],
}


def decode_answer(kind: str, raw: Any) -> Any:
    """Decode the recorded answer to a request of this kind. Raises ValidationError."""
    if kind in _ANSWER_TYPES:
        return msgspec.convert(raw, _ANSWER_TYPES[kind])
    if isinstance(raw, dict) and len(raw) == 1:
        ((name, value),) = raw.items()
        if name in ANSWER_KINDS:
            return msgspec.convert(value, ANSWER_KINDS[name])
    return raw
