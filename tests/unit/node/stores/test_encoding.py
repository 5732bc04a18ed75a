"""Values that some program could not use are refused when they are written, and do no harm when they are read."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.node.stores.encoding import MAX_DEPTH, DocumentDecoder, UnstorableValueError, encode_value


def nested(depth: int) -> Any:
    value: Any = "x"
    for _ in range(depth):
        value = [value]
    return value


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"proc:a": {"comment": "M\udcfcller"}}, r"resources proc:a comment: 'M\udcfcller' is not UTF-8 text"),
        ({"proc:a": {"args": ["a", "b\0"]}}, r"resources proc:a args 1: 'b\x00' contains a NUL character"),
        ({"a\0": 1}, r"resources: 'a\x00' contains a NUL character"),
        (nested(MAX_DEPTH + 1), "resources: lists and objects are nested more than 100 deep"),
        (nested(100_000), "resources: lists and objects are nested more than 100 deep"),
    ],
    ids=["not UTF-8", "NUL", "NUL in a name", "deep", "very deep"],
)
def test_unusable_value_is_refused_with_its_place(value: Any, message: str) -> None:
    with pytest.raises(UnstorableValueError) as refused:
        encode_value("resources", value)
    assert str(refused.value) == message


@pytest.mark.parametrize("value", ["Müller", "\U0001f600", "\\u0000", "\\ud800", nested(MAX_DEPTH)])
def test_usable_value_is_read_back_unchanged(value: Any) -> None:
    assert DocumentDecoder().decode(b"a", encode_value("a", value), 1)[1].value == value


@pytest.mark.parametrize(
    ("stored", "value"),
    [
        (b"hello", "hello"),
        (b"", ""),
        (b'{"a": NaN, "b": -Infinity}', {"a": "NaN", "b": "-Infinity"}),
        (b'{"a": 1e400, "b": 1e300}', {"a": "1e400", "b": 1e300}),
        (b"1" * 5000, "1" * 5000),
        (b'"\xff"', "\ufffd"),
        (rb'{"a": "\ud800"}', {"a": r"\ud800"}),
        (rb'{"a": "x\u0000"}', {"a": r"x\x00"}),
        (b"[" * 3000 + b"]" * 3000, "[" * 3000 + "]" * 3000),
        (b"[" * 200 + b"]" * 200, "[" * 200 + "]" * 200),
    ],
    ids=["text", "empty", "NaN", "infinite", "too long", "not UTF-8", "half a character", "NUL", "very deep", "deep"],
)
def test_unusable_value_is_read_as_something_that_can_be_stored(stored: bytes, value: Any) -> None:
    _, document = DocumentDecoder().decode(b"a", stored, 1)
    assert document.value == value
    encode_value("a", document.value)


def test_each_revision_is_decoded_once() -> None:
    decoder = DocumentDecoder()
    _, first = decoder.decode(b"a", "[1]", 1)
    assert decoder.decode(b"a", "[1]", 1)[1] is first
    assert decoder.decode(b"a", "[2]", 2)[1].value == [2]
