"""Hides what may be secret in documents and requests, before they are written to a trace or shown.

The configuration of a service or a fence device may contain passwords under any name. No daemon examines it, so all
of it is hidden; only the fields that are known to be public are not.

Hidden values keep their types, and texts their number of lines. So a daemon that is replayed with them finds the same
parts of the documents invalid.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any, TypeAlias, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import asdict, replace

from hacore.core.documents.checks import Check
from hacore.core.documents.document_catalog import type_of
from hacore.core.documents.document_keys import ADMITTED, RESOURCES, RULES, SETTINGS
from hacore.core.documents.generation import GENERATION_KEY
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.documents.rules import CheckOfNode
from hacore.core.documents.secret_masks import MASK, Outline, hide, mask_secrets
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.snapshot_filter import list_parts
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.round_requests import Clock, RowFired
from hacore.core.protocol.store_requests import Snapshot, Transact


def _list_public(struct: type[Struct], *secret: str) -> dict[str, Outline]:
    return {name: name not in secret for name in struct.__struct_fields__}


_CHECK = _list_public(Check, "command", "http")
_CHECK_OF_NODE = _list_public(CheckOfNode, "command", "http")
_CHECKS = {"*": _CHECK}
_SERVICE = {
    **_list_public(Resource, "config"),
    **_list_public(Admitted, "config", "proposed_config", "earlier_configs"),
    "health": _CHECK,
    "member_health": _CHECKS,
}
_OUTLINES: dict[str, Outline] = {
    RESOURCES: {"*": _SERVICE},
    ADMITTED: {"*": _SERVICE},
    SETTINGS: {**_list_public(Settings), "fencing": {"*": [[{"agent": True}]]}},
}
_FREQUENT_PUBLIC_REQUESTS = {Clock, RowFired}
_DAEMONS_DOCUMENTS = ("lock/", "heartbeat/", "machine/", "owners", "holds")
"""Prefixes of documents whose content is public, although :func:`type_of` does not know them."""

R = TypeVar("R", bound=Request[Any])


def hide_document(key: str, value: JSON) -> JSON:
    """Return the value of the document ``key`` without its secrets."""
    if key == RULES and isinstance(value, dict):
        return {id_: _hide_check(rule) for id_, rule in value.items()}
    return hide(value, _OUTLINES.get(key, _is_public(key)))


def hide_request(request: R) -> R:
    """Return the request without the secrets in documents that it writes, in jobs, and in a field ``config``."""
    if type(request) in _FREQUENT_PUBLIC_REQUESTS:
        return request
    if isinstance(request, Transact):
        return replace(request, writes={key: hide_document(key, value) for key, value in request.writes.items()})
    values = asdict(request)
    hidden = {name: hide(item) if name == "config" else _hide_jobs(item) for name, item in values.items()}
    return request if hidden == values else replace(request, **hidden)


def _hide_jobs(value: object) -> object:
    if isinstance(value, tuple) and value and isinstance(value[0], Job | tuple):
        return tuple([_hide_jobs(item) for item in value])
    if isinstance(value, Job):
        # Jobs and documents must be hidden alike, because a replay makes the jobs from the hidden documents.
        return replace(value, config=hide(value.config), checks=hide(dict(value.checks), _CHECKS))
    return value


EncodedValue: TypeAlias = "msgspec.Raw | dict[str, EncodedValue]"
"""A JSON text, or an object of such values. Texts are immutable, and differ for 1, 1.0 and true."""

_encode = msgspec.json.Encoder().encode


def to_json_text(value: object) -> msgspec.Raw:
    """Return a value as a JSON text."""
    return msgspec.Raw(_encode(value))


class DocumentHider:
    """Encodes documents as JSON without their secrets. Unchanged documents and services are hidden only once."""

    def __init__(self) -> None:
        self._documents: dict[str, tuple[int, EncodedValue]] = {}
        """The last revision of each document, and its hidden form."""
        self._services: dict[str, dict[bytes, msgspec.Raw]] = {RESOURCES: {}, ADMITTED: {}}
        """By document: the hidden text of each service, by its real text."""

    def hide_snapshot(self, snapshot: Snapshot) -> EncodedValue:
        """Return the snapshot without secrets."""
        documents = {}
        for key, document in snapshot.documents.items():
            known = self._documents.get(key)
            if known is None or known[0] != document.revision:
                hidden = {"value": self.hide_value(key, document.value), "revision": to_json_text(document.revision)}
                known = self._documents[key] = document.revision, hidden
            documents[key] = known[1]
        return {"documents": documents, "revision": to_json_text(snapshot.revision)}

    def hide_value(self, key: str, value: JSON) -> EncodedValue:
        """Return the result of :func:`hide_document`. Each member has its own text, so that changes are found fast."""
        if not isinstance(value, dict):
            return to_json_text(hide_document(key, value))
        if key in self._services:
            with suppress(UnicodeEncodeError):  # a secret need not be valid Unicode
                return self._hide_services(key, value)
        return {name: to_json_text(item) for name, item in hide_document(key, value).items()}

    def _hide_services(self, key: str, services: dict[str, JSON]) -> EncodedValue:
        known = self._services[key]
        current = {}
        hidden: dict[str, EncodedValue] = {}
        for sid, service in services.items():
            text = _encode(service)
            hidden[sid] = current[text] = known.get(text) or to_json_text(hide(service, _SERVICE))
        self._services[key] = current
        return hidden


def _hide_check(rule: JSON) -> JSON:
    """Hide what a rule's check runs. A valid URL is replaced by another, so that the rule stays valid."""
    if not isinstance(rule, dict) or "check" not in rule:
        return rule
    hidden = hide(rule["check"], _CHECK_OF_NODE)
    with suppress(InvalidInputError, AttributeError, KeyError, TypeError):
        Check(http=rule["check"]["http"])
        hidden["http"] = "http://hidden"
    return {**rule, "check": hidden}


@lru_cache(maxsize=1024)
def _is_public(key: str) -> bool:
    """Whether a document contains no secrets. An unknown one may be a copy of another, made by an operator."""
    return key not in {*_OUTLINES, RULES} and (type_of(key) is not None or key.startswith(_DAEMONS_DOCUMENTS))


# ---------------------------------------------------------------------------------------------- output for operators


def find_masks(value: JSON, *place: str | int) -> Iterator[tuple[str | int, ...]]:
    """Yield the keys and indexes that lead to each masked value."""
    if value == MASK:
        yield place
    for key, item in list_parts(value):
        yield from find_masks(item, *place, key)


def refuse_masks(value: JSON, *place: str) -> None:
    """Raise InvalidInputError if the value was copied from masked output: it would replace a secret by the mask."""
    for found in find_masks(value, *place):
        raise InvalidInputError(f"{' '.join(map(str, found))}: {MASK} stands for a hidden value; write the value")


def mask_document(key: str, value: JSON) -> JSON:
    """Return a document without environment variables and passwords."""
    if key == GENERATION_KEY and isinstance(value, dict):
        # After a trial restore, the keys in old_clusters could reset the real cluster.
        return {name: hide(item) if name == "old_clusters" else item for name, item in value.items()}
    return value if _is_public(key) else mask_secrets(value)
