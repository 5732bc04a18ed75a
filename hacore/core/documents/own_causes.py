"""Reduces reports and events to hacore's own causes, for notifications. These leave the cluster, and what a service
has printed may contain secrets that no node can recognise.

A :class:`Reason` loses its field ``output``. But the last line of an agent or a check is also quoted within texts, and
many reports have only a text. So a text keeps only what is known to be hacore's: the clause before its first colon, and
an exit code. That holds for the reports of every release, and of every plug-in.

The error of a fence device quotes the agent only after an exit code, so it keeps all that precedes the quotation.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from hacore.core.documents import node_reports
from hacore.core.documents.document_catalog import NODE_REPORTS
from hacore.core.documents.document_keys import STATUS, lrm_key
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

OMITTED = "see `hacore status` for the cause"

_QUOTING_DOCUMENTS = (STATUS, lrm_key(""), *(report.prefix for report in NODE_REPORTS if report.may_quote))
"""The prefixes of the documents that may quote a service, its agent or a check."""
_OWN_FIELDS = ("advice", "risk", "held_back", "power")
"""The ends of the names of the fields in these documents that quote none."""
_QUOTING_EVENT_FIELDS = frozenset({"problem", "reason", "reasons"})
_OWN_EVENTS = frozenset({"document_error", "store_unavailable"})
_DEVICE_EVENTS = frozenset({"power_off_failed", "power_on_failed"})

_FIRST_CLAUSE = r"(?s)([a-z0-9]+:[\w.@-]+: )*.*?(?=: |\Z)"
"""It may follow the ids of services."""
_EXIT_CODE = r"\bexit code -?\d+(?=\)?\Z)"
_HEALTH_CHECK_FAILED = "health check failed: "
_OWN_CHECK_RESULT = (
    r"timed out after \S+ s( at \S+)?\Z|(HTTP status \d+|[A-Za-z ]+) at [\w.:\[\]-]+\Z|an earlier run still hangs\Z"
    r"|the (lookup of its host name|node was paused) [^:]+|\S+\.[a-z]+ (has failed\b|is [a-z ]+\Z)"
)
"""The results of checks without a command. The output of a command is always followed by its exit code."""
_FENCE_OUTPUT = r"( exited with -?\d+): "
_FENCE_FAILURE = r"; (?:level \d+: )?fence_[\w-]+ (?:status|off|on|metadata) (?:exited with -?\d+|timed out)"
"""The failure of a further device. Nothing else marks the end of the previous agent's output."""


def drop_output(snapshot: Snapshot) -> Snapshot:
    """Return the documents without anything that a service, an agent or a check has printed."""
    documents = dict(snapshot.documents)
    for key, document in snapshot.documents.items():
        if key.startswith(_QUOTING_DOCUMENTS):
            has_checks = key.startswith(node_reports.CHECKS_REPORT.prefix)
            documents[key] = replace(document, value=_reduce(document.value, has_checks=has_checks))
        elif key.startswith(node_reports.DEVICES_REPORT.prefix):
            documents[key] = replace(document, value=_reduce_device_errors(document.value))
    return Snapshot(documents, snapshot.revision)


def drop_event_output(event: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of an event without anything that a service, an agent or a check has printed."""
    reduced = dict(fields)
    if event in _OWN_EVENTS:
        return reduced
    if event in _DEVICE_EVENTS:
        return {name: _reduce_device_errors(value) for name, value in fields.items()}
    reduce_text = _reduce_check_result if event == "node_check" else _reduce_text
    for name in _QUOTING_EVENT_FIELDS.intersection(fields):
        value = fields[name]
        reduced[name] = [*map(reduce_text, value)] if isinstance(value, list | tuple) else reduce_text(str(value))
    return reduced


def drop_fence_output(error: str) -> str:
    """Return the error of one or more fence devices without anything that their agents have printed."""
    output = re.search(_FENCE_OUTPUT, error)
    if not output:
        return error
    further = re.findall(_FENCE_FAILURE, error[output.end() :])
    return error[: output.end(1)] + "".join(further)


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


def _reduce_device_errors(value: JSON) -> JSON:
    """Return a report or an error of fence devices without the output of their agents."""
    if isinstance(value, dict):
        return {node: _reduce_device_errors(errors) for node, errors in value.items()}
    if isinstance(value, list):
        return [_reduce_device_errors(error) for error in value]
    return drop_fence_output(value) if isinstance(value, str) else value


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
