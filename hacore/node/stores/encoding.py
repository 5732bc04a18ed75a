"""Encoding of documents, shared by all backends, so that each rejects what another could not store."""

from __future__ import annotations

import gc
import json
import sys
from collections.abc import Callable, Iterable
from math import isfinite

import msgspec

from hacore.core.errors import ArgumentError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HIDDEN, Document

MAX_DEPTH = 100
"""How deeply lists and objects may be nested, the document itself included. Programs fail at some depth."""

_encode = json.JSONEncoder(sort_keys=True, separators=(",", ":"), allow_nan=False).encode


class UnstorableValueError(ArgumentError):
    """A value that cannot be stored; the message shows where it is and why."""

    def __init__(self, place: Iterable[object], reason: str) -> None:
        steps = (ascii(step)[1:-1] if isinstance(step, str) else str(step) for step in place)
        super().__init__(f"{' '.join(steps)}: {reason}")


def encode_key(key: str) -> bytes:
    """Encode a key in UTF-8: it can be compared byte by byte, and every prefix has an upper bound. Raises ValueError
    for an empty key."""
    if not key:
        raise ValueError("a document's key must not be empty")
    return key.encode()


def encode_value(key: str, value: JSON) -> str:
    """Encode a value as ASCII JSON.

    Raises UnstorableValueError for text that no program can use, for values nested too deeply, and for values that
    would not be read back unchanged.
    """
    try:
        text = _encode(value)
        read_back = json.loads(text)
        _refuse_deep_nesting(read_back)
    except RecursionError:
        raise UnstorableValueError([key], f"lists and objects are nested more than {MAX_DEPTH} deep") from None
    except (TypeError, ValueError) as problem:
        raise UnstorableValueError([key], str(problem)) from None
    if _may_have_unusable_text(text):
        _map_texts(value, (key,), _refuse_unusable_text)
    if read_back != value:
        raise UnstorableValueError([key], "the value would not be read back unchanged: use lists, and strings as keys")
    return text


def count_bytes(value: JSON) -> int:
    """Return the length of :func:`encode_value`, without its checks."""
    text = msgspec.json.encode(value)  # ten times as fast, but it does not escape other characters than ASCII
    return len(text if text.isascii() else _encode(value))


def _map_texts(value: JSON, place: tuple[object, ...], change: Callable[[str, tuple[object, ...]], str]) -> JSON:
    """Return the value with all its texts replaced by the result of ``change``, which also gets their places."""
    if isinstance(value, str):
        return change(value, place)
    if isinstance(value, dict):
        return {change(name, place): _map_texts(item, (*place, name), change) for name, item in value.items()}
    if isinstance(value, list):
        return [_map_texts(item, (*place, index), change) for index, item in enumerate(value)]
    return value


def _may_have_unusable_text(text: str) -> bool:
    """Whether the JSON text may contain a NUL or a part of a character. Few documents do."""
    return "\\u0000" in text or "\\ud" in text or "\\uD" in text


def _refuse_unusable_text(text: str, place: tuple[object, ...]) -> str:
    usable = _escape_unusable_text(text, place)
    if usable != text:
        reason = "contains a NUL character" if "\0" in text else "is not UTF-8 text"
        raise UnstorableValueError(place, f"{text!a} {reason}")
    return text


def _escape_unusable_text(text: str, _: tuple[object, ...]) -> str:
    return text.replace("\0", "\\x00").encode(errors="backslashreplace").decode()


def _refuse_deep_nesting(parsed: JSON) -> None:
    """Raise RecursionError, as the parser itself does at a greater depth."""
    level = [parsed]
    for _ in range(MAX_DEPTH):
        level = gc.get_referents(*level)  # the items of all lists and objects, without a loop in Python
        if not level:
            return
    if any(isinstance(part, dict | list) for part in level):
        raise RecursionError


class DocumentDecoder:
    """Decodes the stored documents of one store; each revision only once, because most documents rarely change."""

    def __init__(self) -> None:
        self._decoded: dict[str, Document] = {}

    def decode(self, key: bytes, text: str | bytes, revision: int) -> tuple[str, Document]:
        """Return a document's key and the document. Its value must not be changed in place.

        The value of a document that is not valid JSON is its text. No document of hacore is a text, so readers treat it
        like any other invalid document.
        """
        name = key.decode(errors="backslashreplace")
        if name not in self._decoded or self._decoded[name].revision != revision:
            self._decoded[name] = Document(_decode_value(text), revision)
        return name, self._decoded[name]


def _decode_value(raw: str | bytes) -> JSON:
    text = raw if isinstance(raw, str) else raw.decode(errors="replace")
    try:
        value = parse_json(text)
        _refuse_deep_nesting(value)
    except (ValueError, RecursionError):
        return _escape_unusable_text(text, ())
    return _map_texts(value, (), _escape_unusable_text) if _may_have_unusable_text(text) else value


def parse_json(text: str) -> JSON:
    """Parse JSON. Numbers that could not be written back are returned as texts.

    Such a text is invalid only where a number is needed; the number would prevent all later changes of the document.
    Raises ValueError or RecursionError.
    """
    return json.loads(text, parse_float=_parse_float, parse_int=_parse_int, parse_constant=str)


def _parse_float(text: str) -> float | str:
    """Return the number, or its text if it is infinite."""
    value = float(text)
    return value if isfinite(value) else text


def _parse_int(text: str) -> int | str:
    """Return the number, or its text if no float can represent it: calculations with times would fail."""
    return int(text) if len(text) <= sys.float_info.max_10_exp else text


def leave_out_key(keys: tuple[bytes, bytes], key: bytes) -> list[tuple[bytes, bytes]]:
    """Return half-open ranges with the keys of the range ``keys``, but without ``key`` and those that begin with it."""
    start, end = keys
    parts = [(start, key), (prefix_range(key.decode())[1], end)] if start <= key < end else [keys]
    return [(start, end) for start, end in parts if start < end]


def prefix_range(prefix: str, root: bytes = b"") -> tuple[bytes, bytes]:
    """Return the half-open range of the keys that ``prefix`` selects, below ``root``. UTF-8 has no byte ff."""
    start = root + prefix.encode()
    if not prefix:
        return start, root + HIDDEN.encode()
    return start, start[:-1] + bytes([start[-1] + 1])
