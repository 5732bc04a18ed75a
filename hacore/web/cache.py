"""Keeps clients from making the store or the disk busy."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Generic, TypeVar

from hacore.linux.clock import now_s

A = TypeVar("A")


class Cached(Generic[A]):
    """Calls a blocking function in a thread of its own, and keeps the result for ``keep_s``."""

    def __init__(self, read: Callable[[], A], keep_s: float) -> None:
        self._read, self._keep_s = read, keep_s
        self._thread, self._expires_s = ThreadPoolExecutor(1), 0.0
        self._value: A

    async def get(self) -> A:
        return await asyncio.wrap_future(self._thread.submit(self._current))

    def _current(self) -> A:
        if now_s() >= self._expires_s:
            self._value = self._read()
            self._expires_s = now_s() + self._keep_s
        return self._value
