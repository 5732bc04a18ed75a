"""Sends a client only what has changed since its last answer. static/live.js applies the changes.

The *version* of an answer is a hash of its JSON, so it means the same after a restart, and on another node. A *delta*
turns an old JSON value into a new one, and has one of three forms:

    {"value": NEW}
    {"keys": {KEY: DELTA, ...}, "removed": [KEY, ...]}    for an object; its other keys stay
    {"items": [{"value": NEW}, [START, STOP], ...]}       for an array: new items, and slices of the old array
"""

from __future__ import annotations

from hashlib import sha256
from typing import Any

import msgspec

MAX_VERSIONS = 16
"""A client that lags further behind gets the whole answer."""


class RecentAnswers:
    """The latest answers of one route. All clients share them, so their number does not depend on the clients."""

    def __init__(self) -> None:
        self._by_version: dict[str, bytes] = {}
        """The one that was sent last is the last."""

    def encode_delta(self, answer: bytes, since: str) -> bytes:
        """Return the ``version`` of a JSON answer, and the ``delta`` from the version ``since``, unless it is that."""
        version = sha256(answer).hexdigest()[:16]
        old = self._by_version.get(since, b"null")
        self._remember(version, answer)
        if version == since:
            return msgspec.json.encode({"version": version})
        delta = find_delta(msgspec.json.decode(old), msgspec.json.decode(answer))
        return msgspec.json.encode({"version": version, "delta": delta})

    def _remember(self, version: str, answer: bytes) -> None:
        self._by_version.pop(version, None)
        self._by_version[version] = answer
        if len(self._by_version) > MAX_VERSIONS:
            del self._by_version[next(iter(self._by_version))]


def find_delta(old: object, new: object) -> dict[str, Any]:
    """Return the delta that turns one decoded JSON value into another."""
    if isinstance(old, dict) and isinstance(new, dict):
        changed = [key for key in new if key not in old or old[key] != new[key]]
        removed = [key for key in old if key not in new]
        return {"keys": {key: find_delta(old.get(key), new[key]) for key in changed}, "removed": removed}
    if isinstance(old, list) and isinstance(new, list):
        return {"items": _reuse_items(old, new)}
    return {"value": new}


def _reuse_items(old: list[object], new: list[object]) -> list[Any]:
    positions = {msgspec.json.encode(item): position for position, item in enumerate(old)}
    parts: list[Any] = []
    stop = None
    for item in new:
        position = positions.get(msgspec.json.encode(item))
        if position is None:
            parts.append({"value": item})
            stop = None
        elif position == stop:
            stop = position + 1
            parts[-1][1] = stop
        else:
            stop = position + 1
            parts.append([position, stop])
    return parts
