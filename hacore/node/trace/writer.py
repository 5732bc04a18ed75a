"""The trace of a daemon: one JSON line for each request with its answer, and for each row that fired.

The format is described in :mod:`hacore.node.trace.format`. Daemons never wait for the disk: a process of its own writes
the lines, :mod:`hacore.node.trace.trace_file`. If it is killed with the daemon, the last line may be truncated, so
readers skip invalid JSON.

Deltas refer only to lines of the same segment. A file is rotated only between segments, and a new segment begins after
lost lines. So each file can be read by itself.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import msgspec

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.clock import boot_id, now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.trace import trace_file
from hacore.node.trace.format import WATCHDOG_DIGEST, LineSeries, process_start, request_line

MAX_FILE_BYTES = 16 * 1024 * 1024
"""The size up to which a trace file grows before it is rotated; one older file is kept."""
SEGMENTS_PER_FILE = 4
"""More segments repeat whole documents more often, but a damaged line then affects fewer others."""
MAX_UNSENT_BYTES = 16 * 1024 * 1024
"""How much is kept in memory while the disk is full or does not answer. Further lines are lost."""
CLOSE_TIMEOUT_S = 5.0
"""How long an orderly exit waits for the disk."""
CLOSE_POLL_S = 0.002
RESTART_DELAY_S = 0.2
"""How long after its end the writing process is replaced, so that one that cannot start takes little CPU."""

_encode = msgspec.json.Encoder().encode


class PlainTrace:
    """Appends lines to ``path``. Lines survive if the process is killed. Threads may share a trace.

    It hides no secrets, and so needs none of the documents' modules: the multiplexer would lock them in memory.
    """

    tables_digest = WATCHDOG_DIGEST

    def __init__(self, path: Path, node: str, daemon: str) -> None:
        self.source = {"node": node, "daemon": daemon}
        self._writer = _TraceWriter(path)

    def write_start(self, timing: Timing, instance: str = "") -> None:
        """Write the line that starts a process run; it is repeated at the beginning of each rotated file."""
        self._writer.start_run(self._make_head() | process_start(boot_id(), timing, self.tables_digest, instance))

    def write_request(self, request: Request[Any], answer: object) -> None:
        """Write a request and its answer as one line. Raises nothing: a daemon must not end because of its trace."""
        head = self._make_head()
        try:
            self._write_line(head, request, answer)
        except Exception as problem:
            about = {"request": type(request).__name__, "problem": ascii(problem)}
            self._writer.write(head | request_line(EmitEvent("trace_incomplete", about), None))

    def _make_head(self) -> dict[str, Any]:
        return {"t": round(now_s(), 6), **self.source}

    def _write_line(self, head: dict[str, Any], request: Request[Any], answer: object) -> None:
        self._writer.write(head | request_line(request, answer))

    def close(self) -> None:
        """Wait until all lines are written, unless the disk does not answer."""
        self._writer.close()


class _TraceWriter:
    """Sends lines to the process that writes them to the disk. Never waits for it."""

    def __init__(self, path: Path) -> None:
        self._header: dict[str, Any] = {}
        """The line that starts the process run. It is repeated after lost lines."""
        self._lock = threading.Lock()
        self._unsent, self._lost = bytearray(), 0
        self._segment_bytes = MAX_FILE_BYTES // SEGMENTS_PER_FILE
        self._segment_mark = b"%b%d\n" % (trace_file.SEGMENT_MARK, self._segment_bytes)
        self._series = LineSeries()
        self._room_bytes = 0
        """How much still fits into the current segment; 0 ends the segment."""
        self._command = [sys.executable, "-I", "-S", trace_file.__file__, str(path), str(MAX_FILE_BYTES)]
        self._process, self._pipe = self._start_process()
        self._is_broken = False
        self._replacement = BackgroundTask(self._replace_process, "restart the trace writer")  # may wait for the disk

    def _start_process(self) -> tuple[subprocess.Popen[bytes], IO[bytes]]:
        process = subprocess.Popen(self._command, stdin=subprocess.PIPE, start_new_session=True)
        assert process.stdin
        os.set_blocking(process.stdin.fileno(), False)
        return process, process.stdin

    def _replace_process(self) -> None:
        time.sleep(RESTART_DELAY_S)
        self._process.wait()
        started = self._start_process()
        with self._lock:
            self._pipe.close()
            self._process, self._pipe = started
            self._is_broken = False

    def start_run(self, header: dict[str, Any]) -> None:
        """Send the first line of the process run."""
        with self._lock:
            self._header, self._room_bytes = header, 0
            self._unsent += trace_file.HEADER_MARK + self._repeat_header(lost=0)
        self.write(header)

    def _repeat_header(self, lost: int) -> bytes:
        return _encode({**self._header, "again": True, "lost": lost}) + b"\n"

    def write(self, line: dict[str, Any], content: dict[str, Any] | None = None) -> None:
        """Send a line, or the head and the content of a line of a series.

        The line is lost if the disk has not answered for too long; the next line that is sent records that.
        """
        with self._lock:
            self._send()
            if len(self._unsent) > MAX_UNSENT_BYTES:
                self._lost += 1
                return
            if self._lost:
                self._unsent += self._repeat_header(self._lost)
                self._lost = self._room_bytes = 0
            text = self._encode_line(line, content)
            if len(text) > self._room_bytes:
                self._unsent += self._segment_mark
                self._series, self._room_bytes = LineSeries(), self._segment_bytes
                text = self._encode_line(line, content)
            self._room_bytes -= len(text)
            self._unsent += text
            self._send()

    def _encode_line(self, line: dict[str, Any], content: dict[str, Any] | None) -> bytes:
        text = _encode(line) if content is None else self._series.encode(line, content)
        return text + b"\n"

    def _send(self) -> None:
        try:
            while self._unsent and not (self._is_broken or self._pipe.closed):
                del self._unsent[: os.write(self._pipe.fileno(), self._unsent)]
        except BlockingIOError:
            pass
        except BrokenPipeError:  # the process was killed, with the lines that it had not written yet
            self._is_broken, self._room_bytes = True, 0
            lost = self._unsent.count(b"\n") - self._unsent.count(self._segment_mark)
            self._unsent[:] = trace_file.HEADER_MARK + self._repeat_header(lost=0) + self._repeat_header(lost)
        # When a killed process was not replaced, its trace ended silently, and the check of the traces reported a
        # double run for lack of the stop on the old node.
        if self._is_broken:
            self._replacement.start()

    def close(self) -> None:
        """Wait until everything is written, but not longer than CLOSE_TIMEOUT_S."""
        until_s = now_s() + CLOSE_TIMEOUT_S
        while self._unsent and now_s() < until_s:
            time.sleep(CLOSE_POLL_S)
            with self._lock:
                self._send()
        with self._lock:
            self._pipe.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(max(0.0, until_s - now_s()))
