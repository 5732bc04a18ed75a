"""Strategies that damage a valid input, because random bytes would never get past the first check."""

import json

from hypothesis import strategies as st

_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=4,
)


@st.composite
def damage_bytes(draw: st.DrawFn, valid: bytes) -> bytes:
    """Return the bytes with a few of them overwritten, or without their end."""
    at, patch = draw(st.integers(0, len(valid))), draw(st.binary(max_size=4))
    return valid[:at] + patch + valid[at + len(patch) :] if patch else valid[:at]


@st.composite
def _replace_part(draw: st.DrawFn, value: object) -> object:
    if isinstance(value, dict) and value and draw(st.integers(0, 5)):
        name = draw(st.sampled_from(sorted(value)))
        return value | {name: draw(_replace_part(value[name]))}
    if isinstance(value, list) and value and draw(st.integers(0, 5)):
        return [draw(_replace_part(value[0])), *value[1:]]
    return draw(_VALUES)


def damage_json(valid: object) -> st.SearchStrategy[bytes]:
    """Return the value's JSON with damaged bytes, or with another value at any depth."""
    return _replace_part(valid).map(lambda it: json.dumps(it).encode()) | damage_bytes(json.dumps(valid).encode())
