"""Conversion between the JSON of a document and its typed value."""

from collections.abc import Callable
from typing import TypeVar

import msgspec

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot


class DocumentError(InvalidInputError):
    """A document is malformed; the message names the document and the field."""


T = TypeVar("T")


def convert(value: JSON, kind: type[T], key: str) -> T:
    """Decode the document ``key``, or a part of it. Raises DocumentError."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as problem:
        raise DocumentError(f"document '{key}': {problem}") from None


def parse(document: Document, kind: type[T], key: str) -> T:
    """Decode the document as ``kind``. If it is absent, the result is empty, or has the defaults."""
    return kind() if document.value is None else convert(document.value, kind, key)


def read_if_valid(snapshot: Snapshot, key: str, kind: type[T]) -> T | None:
    """Decode a document as ``kind``; returns None if it is absent or invalid."""
    try:
        return msgspec.convert(snapshot[key].value, kind)
    except msgspec.ValidationError:
        return None


def make_reader(key: str, kind: type[T]) -> Callable[[Snapshot], T]:
    """Return the function that decodes this document of a snapshot. That function raises DocumentError."""
    return lambda snapshot: parse(snapshot[key], kind, key)


def dump(value: object) -> JSON:
    """Encode a value for the store."""
    return msgspec.to_builtins(value)
