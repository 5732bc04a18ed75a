"""Reduces reports and events to hacore's own causes, for notifications. These leave the cluster, and what a service
has printed may contain secrets that no node can recognise.

A :class:`Reason` loses its field ``output``. But the last line of an agent or a check is also quoted within texts, and
many reports have only a text. So a text keeps only what is known to be hacore's: the clause before its first colon, and
an exit code. That holds for the reports of every release, and of every plug-in.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from hacore.core.documents import node_reports
from hacore.core.documents.schema import STATUS, lrm_key
from hacore.core.protocol.requests import JSON, Snapshot

OMITTED = "see `hacore status` for the cause"

_QUOTING_DOCUMENTS = (
    STATUS,
    lrm_key(""),
    node_reports.BOOT_STARTERS_REPORT.prefix,
    node_reports.CHECKS_REPORT.prefix,
    node_reports.COPIES_REPORT.prefix,
    node_reports.PREREQUISITES_REPORT.prefix,
    node_reports.PRESENCE_REPORT.prefix,
    node_reports.REPLICAS_REPORT.prefix,
)
"""The prefixes of the documents that may quote a service, its agent or a check."""
_OWN_FIELDS = ("advice", "risk", "held_back", "power")
"""The ends of the names of the fields in these documents that quote none."""
_QUOTING_EVENT_FIELDS = frozenset({"problem", "reason", "reasons"})
_OWN_EVENTS = frozenset({"document_error", "store_unavailable", "power_off_failed", "power_on_failed"})

_FIRST_CLAUSE = r"(?s)([a-z0-9]+:[\w.@-]+: )*.*?(?=: |\Z)"
"""It may follow the ids of services."""
_EXIT_CODE = r"\bexit code -?\d+(?=\)?\Z)"
_HEALTH_CHECK_FAILED = "health check failed: "
_OWN_CHECK_RESULT = (
    r"timed out after \S+ s( at \S+)?\Z|(HTTP status \d+|[A-Za-z ]+) at [\w.:\[\]-]+\Z|an earlier run still hangs\Z"
    r"|the (lookup of its host name|node was paused) [^:]+|\S+\.[a-z]+ (has failed\b|is [a-z ]+\Z)"
)
"""The results of checks without a command. The output of a command is always followed by its exit code."""


def drop_output(snapshot: Snapshot) -> Snapshot:
    """Return the documents without anything that a service, an agent or a check has printed."""
    documents = dict(snapshot.documents)
    for key, document in snapshot.documents.items():
        if key.startswith(_QUOTING_DOCUMENTS):
            has_checks = key.startswith(node_reports.CHECKS_REPORT.prefix)
            documents[key] = replace(document, value=_reduce(document.value, has_checks=has_checks))
    return Snapshot(documents, snapshot.revision)


def drop_event_output(event: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of an event without anything that a service, an agent or a check has printed."""
    reduced = dict(fields)
    if event in _OWN_EVENTS:
        return reduced
    reduce_text = _reduce_check_result if event == "node_check" else _reduce_text
    for name in _QUOTING_EVENT_FIELDS.intersection(fields):
        value = fields[name]
        reduced[name] = [*map(reduce_text, value)] if isinstance(value, list | tuple) else reduce_text(str(value))
    return reduced


def _reduce(value: JSON, *, has_checks: bool) -> JSON:
    """Return a part of a document without output. With ``has_checks``, a bare ``reason`` is the result of a check."""
    if isinstance(value, str):
        return _reduce_text(value)
    if not isinstance(value, dict):
        return value  # lists have only names and commands
    reduced = {}
    for name, item in value.items():
        if name.endswith(_OWN_FIELDS) and ":" not in name:  # the id of a service may end like a field
            reduced[name] = item
        elif name == "output" and "code" in value:
            reduced[name] = ""
        elif name == "reason" and has_checks and isinstance(item, str) and not value.get("detail"):
            reduced[name] = _reduce_check_result(item)
        else:
            reduced[name] = _reduce(item, has_checks=has_checks or name == "health")
    return reduced


def _reduce_text(text: str) -> str:
    clause = re.match(_FIRST_CLAUSE, text)
    assert clause
    rest = text[clause.end() :]
    if not rest:
        return text
    if f"{clause[0]}: ".endswith(_HEALTH_CHECK_FAILED):
        return f"{clause[0]}: {_reduce_check_result(rest[2:])}"
    if exit_code := re.search(_EXIT_CODE, rest):
        return f"{clause[0]} ({exit_code[0]})"
    return clause[0]


def _reduce_check_result(text: str) -> str:
    if not text:
        return ""
    found = re.search(_EXIT_CODE, text) or re.match(_OWN_CHECK_RESULT, text)
    return found[0] if found else OMITTED
