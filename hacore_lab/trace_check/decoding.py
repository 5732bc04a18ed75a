"""Turn the fields of trace lines into values again: the reverse of :mod:`hacore.node.trace.format`."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from typing import Any

import msgspec

from hacore.core.documents.validation import valid_value
from hacore.core.protocol.description_requests import ServiceFacts
from hacore.core.protocol.job_requests import Notice, Outcome, Receipt
from hacore.core.protocol.lease_requests import LeaseMessage
from hacore.core.protocol.power_requests import PowerOnOutcome, PowerOutcome, PowerReport
from hacore.core.protocol.store_requests import Committed, Conflict, Snapshot, Unavailable, Votes
from hacore.core.protocol.watchdog_requests import Accepted, Message, Refused
from hacore.core.protocol.worker_requests import Observation

ANSWER_KINDS = {
    kind.__name__: kind
    for kind in (Accepted, Committed, Conflict, Message, Observation, Refused, Snapshot, Unavailable, Votes)
}
"""Kinds of answers that are written with the kind's name."""
ROUNDING_S = 2e-6
"""By how much rounding may change the difference of two recorded times."""


def read_valid(documents: Mapping[str, Any], key: str) -> Any:
    """Return the valid parts of one of the documents that a read has recorded."""
    return valid_value(key, documents.get(key, {}).get("value"))


def read_result(lrm_status: Mapping[str, Any], request_id: str) -> str:
    """Return the outcome of a request in the recorded status of an LRM; "" if it has none."""
    for report in lrm_status.get("services", {}).values():
        if answer := report.get("answers", {}).get(request_id):
            return str(answer.get("result", ""))
    return ""


def as_recorded(value: object) -> Any:
    """Return a value as a reader of the trace gets it: with lists and dictionaries in place of other containers."""
    return msgspec.json.decode(msgspec.json.encode(value))


_ANSWER_TYPES: dict[str, Any] = {
    "CheckEnds": tuple[Receipt, ...],
    "CollectAgreements": tuple[LeaseMessage, ...],
    "CollectLeaseRequests": tuple[LeaseMessage, ...],
    "CollectPowerOnOutcomes": tuple[PowerOnOutcome, ...],
    "CollectPowerOutcomes": tuple[PowerOutcome, ...],
    "CollectPowerReports": tuple[PowerReport, ...],
    "DescribeServices": dict[str, ServiceFacts],
    "FindResetReasons": tuple[str, ...],
    "FindServices": tuple[Outcome, ...],
    "FindCopies": tuple[Outcome, ...],
    "PendingSignals": frozenset[str],
}


def _is_notice(entry: Mapping[str, Any]) -> bool:
    return "notice" in entry


def select_outcomes(answer: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the recorded answer to ``CollectOutcomes`` without the notices."""
    return [entry for entry in answer if not _is_notice(entry)]


def decode_answer(kind: str, raw: Any) -> Any:
    """Decode the recorded answer to a request of this kind. Raises ValidationError."""
    if kind == "CollectOutcomes":
        entries = msgspec.convert(raw, list[dict[str, Any]])
        return tuple(msgspec.convert(entry, Notice if _is_notice(entry) else Outcome) for entry in entries)
    if kind in _ANSWER_TYPES:
        return msgspec.convert(raw, _ANSWER_TYPES[kind])
    if isinstance(raw, dict) and len(raw) == 1:
        ((name, value),) = raw.items()
        if name in ANSWER_KINDS:
            return msgspec.convert(value, ANSWER_KINDS[name])
    return raw


class SeriesExpander:
    """Restores the whole lines from the deltas that a :class:`hacore.node.trace.format.LineSeries` has written."""

    def __init__(self) -> None:
        self._bases: dict[str, tuple[int, dict[str, Any]]] = {}
        """The checksum and the content of the last line, by series."""

    def expand(self, text: bytes, line: dict[str, Any]) -> dict[str, Any]:
        """Return the whole line for a text and its decoded form. Lines share their unchanged parts.

        The result still has its ``delta`` if that is malformed, or if the base is missing or damaged.
        """
        if "series" not in line:
            return line
        series = str(line["series"])
        checksum, base = self._bases.pop(series, (None, {}))
        whole = {key: value for key, value in line.items() if key not in {"series", "base", "delta"}}
        if "delta" in line:
            if checksum is None or line.get("base") != checksum:
                return line
            try:
                whole |= _apply_delta({key: value for key, value in base.items() if key not in whole}, line["delta"])
            except (KeyError, TypeError, OverflowError):
                return line
        self._bases[series] = zlib.crc32(text), whole
        return whole


def _apply_delta(base: object, delta: object) -> dict[str, Any]:
    """Return a changed copy of an object. Raises KeyError, TypeError or OverflowError if the delta does not fit."""
    if not isinstance(base, dict) or not isinstance(delta, dict):
        raise TypeError("a delta and its base must be objects")
    result, added = dict(base), []
    for key, change in delta.items():
        match change:
            case []:
                del result[key]
            case [value] if key in base:
                result[key] = value
            case [value, position] if key not in base:
                added.append((position, key, value))
            case _:
                result[key] = _apply_delta(base[key], change)
    if not added:
        return result
    items = list(result.items())
    for position, key, value in added:
        items.insert(position, (key, value))
    return dict(items)
