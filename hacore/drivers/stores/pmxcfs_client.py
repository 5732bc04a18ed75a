"""Calls to pmxcfs with a deadline: a worker process makes them, and is killed if it hangs."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.drivers.stores import StoreError, pmxcfs_worker
from hacore.drivers.stores.pmxcfs_content import Content
from hacore.linux.clock import now_s

RESTART_DELAY_S = 5.0
"""A watching worker that has exited is restarted no sooner than this after its start."""

_ending_processes: list[subprocess.Popen[bytes]] = []
"""Killed and nudging workers that are not reaped yet: one that hangs in pmxcfs exits only when pmxcfs answers."""


class NoAnswerError(Exception):
    """There was no answer in time, or an error that may be transient."""


def _spawn(mode: str, path: Path, stdin: int, stdout: int) -> subprocess.Popen[bytes]:
    _ending_processes[:] = [process for process in _ending_processes if process.poll() is None]
    command = [sys.executable, "-I", "-S", pmxcfs_worker.__file__, mode, str(path)]
    return subprocess.Popen(command, stdin=stdin, stdout=stdout, start_new_session=True)


def _kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    _ending_processes.append(process)


class PmxcfsClient:
    """Sends requests to a :mod:`hacore.drivers.stores.pmxcfs_worker`, one at a time."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._process: subprocess.Popen[bytes] | None = None
        self._sock: socket.socket | None = None
        self._nudging: subprocess.Popen[bytes] | None = None

    def ask(self, request: Mapping[str, Any], until_s: float) -> dict[str, Any]:
        """Return the answer. Raises NoAnswerError if there is none by ``until_s``, StoreError if an operator must
        act."""
        try:
            answer = self._exchange(json.dumps(request).encode() + b"\n", until_s)
        except OSError as problem:
            self.close()
            self._nudge()
            raise NoAnswerError(f"{self._path}: no answer from pmxcfs ({problem})") from None
        except BaseException:  # the answer may still come, and must not be taken for the next one
            self.close()
            raise
        if "error" not in answer and "action_required" not in answer:
            return answer
        self.close()
        if "action_required" in answer:
            raise StoreError(answer["action_required"])
        raise NoAnswerError(answer["error"])

    def close(self) -> None:
        """End the worker. The next request starts a new one."""
        if self._process:
            _kill(self._process)
        if self._sock:
            self._sock.close()
        self._process = self._sock = None

    def _nudge(self) -> None:
        """End a write that hangs, in a process of its own, because the nudge may hang as well."""
        if self._nudging is None or self._nudging.poll() is not None:
            with suppress(OSError):
                self._nudging = _spawn("nudge", self._path, subprocess.DEVNULL, subprocess.DEVNULL)
                _ending_processes.append(self._nudging)

    def _exchange(self, request: bytes, until_s: float) -> dict[str, Any]:
        if self._sock is None:
            self._sock, worker_sock = socket.socketpair()
            with worker_sock:
                self._process = _spawn("answer", self._path, worker_sock.fileno(), worker_sock.fileno())
        self._sock.settimeout(_left_s(until_s))
        self._sock.sendall(request)
        answer_line = bytearray()
        while not answer_line.endswith(b"\n"):
            self._sock.settimeout(_left_s(until_s))
            if not (data := self._sock.recv(1 << 20)):
                raise ConnectionResetError("the worker process has exited")
            answer_line += data
        answer: dict[str, Any] = json.loads(answer_line)
        return answer


def _left_s(until_s: float) -> float:
    left_s = until_s - now_s()
    if left_s <= 0:
        raise TimeoutError("timed out")
    return left_s


class PmxcfsWatch:
    """Tracks the documents' revisions through a watching worker. Calls never wait: only the worker can hang."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe, self._started_s = -1, 0.0
        self._partial_line = b""
        self._base_text = ""
        self._content = Content()

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.drivers.stores.Store.has_changed`."""
        with self._lock:
            self._update()
            return self._content.has_changed(since, prefixes)

    def _update(self) -> None:
        if self._process is None or (self._process.poll() is not None and now_s() > self._started_s + RESTART_DELAY_S):
            self._stop()
            self._pipe, write_end = os.pipe2(os.O_CLOEXEC)
            os.set_blocking(self._pipe, False)
            self._process = _spawn("watch", self._path, subprocess.PIPE, write_end)
            self._started_s, self._partial_line = now_s(), b""
            os.close(write_end)
        with suppress(BlockingIOError):
            while data := os.read(self._pipe, 1 << 20):
                self._partial_line += data
        *lines, self._partial_line = self._partial_line.split(b"\n")
        for update in map(json.loads, lines):
            self._base_text = update["content"] or self._base_text
            with suppress(ValueError):  # a read reports the damage
                self._content = Content.of(update["head"], self._base_text)

    def close(self) -> None:
        """Stop watching."""
        with self._lock:
            self._stop()

    def _stop(self) -> None:
        if self._process:
            assert self._process.stdin
            self._process.stdin.close()
            _kill(self._process)
            os.close(self._pipe)
            self._process = None
