"""The fast engine: generates C code for a model, compiles it and caches the library.

Needs a C compiler: ``cc``, or the command in ``$CC``. Libraries are cached in ``$XDG_CACHE_HOME/hacore`` by the hash of
their source, so a model is compiled once, whatever the initial states, limits and invariants of later runs.
"""

from __future__ import annotations

import ctypes
import hashlib
import os
import shlex
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np

from model_check.cache import cache_dir
from model_check.explore.c_source import generate_source
from model_check.explore.result import EngineResult, EngineTask, Progress, State, Words
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel

FLAGS = ("-std=gnu11", "-O1", "-shared", "-fPIC", "-pthread")
"""Compiler flags. -O2 takes twice as long to compile, and the result is not faster."""
MAX_THREADS = 64
PROGRESS_INTERVAL_S = 1.0
"""Interval between progress reports."""
U64, U8 = ctypes.c_uint64, ctypes.c_uint8
U64_POINTER, U8_POINTER = ctypes.POINTER(U64), ctypes.POINTER(U8)
NO_NUMBER = (1 << 64) - 1
"""Marks that no violation or deadlock was found."""


class CompilerError(RuntimeError):
    """The C compiler is missing or failed."""


def compiler_command() -> list[str] | None:
    """Return the command of the C compiler, or None if there is none."""
    command = shlex.split(os.environ.get("CC", "cc"))
    return command if command and shutil.which(command[0]) else None


class SearchStruct(ctypes.Structure):
    """Input and output of the library: the part of the structure in ``search.c.in`` that Python reads or writes."""

    _fields_ = [
        ("starts", U64_POINTER),
        ("start_count", U64),
        ("limit", U64),
        ("wanted", U8_POINTER),
        ("threads", ctypes.c_int32),
        ("deadlock", ctypes.c_int32),
        ("stop", ctypes.c_int32),
        ("failed", ctypes.c_int32),
        ("complete", ctypes.c_int32),
        ("depth", ctypes.c_int32),
        ("broken", U64_POINTER),
        ("stuck", U64_POINTER),
        ("fired", U64_POINTER),
        ("seen", U8_POINTER),
        ("found", U64_POINTER),
        ("expanded", U64_POINTER),
        ("most", U64),
        ("bounds", U64_POINTER),
        ("arrays", U64_POINTER * MAX_THREADS),
        ("rest", U64 * 64),
    ]


class CEngine:
    """A ground model's library, loaded."""

    name = "c"

    def __init__(self, ground: GroundModel, sometimes: Sequence[Expr]) -> None:
        self.library = ctypes.CDLL(str(compile_library(generate_source(ground, sometimes))))
        self.library.predecessor.restype = U64_POINTER
        self.words = ground.word_count
        self.result_sizes = len(ground.instances), len(sometimes)

    def run(self, task: EngineTask) -> EngineResult:
        threads = min(max(task.threads, 1), MAX_THREADS)
        instances, sometimes = self.result_sizes
        run = SearchStruct(
            starts=task.starts.ctypes.data_as(U64_POINTER),
            start_count=len(task.starts),
            limit=NO_NUMBER if task.limit is None else task.limit,
            wanted=(U8 * len(task.wanted))(*task.wanted),
            threads=threads,
            deadlock=task.deadlock,
            broken=(U64 * (1 + self.words))(NO_NUMBER),
            stuck=(U64 * (1 + self.words))(NO_NUMBER),
            fired=(U64 * instances)(),
            seen=(U8 * sometimes)(),
            found=(U64 * threads)(),
            expanded=(U64 * threads)(),
        )
        try:
            self._search(run, task.progress)
            distinct = sum(run.found[:threads])
            if run.failed:
                raise MemoryError(f"no memory for more than {distinct:,} states; set a limit")
            (invariant, *violating), (none, *stuck) = run.broken[: 1 + self.words], run.stuck[: 1 + self.words]
            return EngineResult(
                levels=self._read_levels(run) if task.keep else (),
                distinct=distinct,
                depth=run.depth,
                fired=tuple(run.fired[:instances]),
                violated=None if invariant == NO_NUMBER else (invariant, tuple(violating)),
                deadlocked=None if none == NO_NUMBER else tuple(stuck),
                seen=tuple(map(bool, run.seen[:sometimes])),
                complete=bool(run.complete),
            )
        finally:
            self.library.release(ctypes.byref(run))

    def _search(self, run: SearchStruct, progress: Callable[[Progress], None] | None) -> None:
        """Search in a thread, so that progress can be reported and an interrupt stops the search."""
        search = threading.Thread(target=self.library.search, args=(ctypes.byref(run),))
        begin = time.perf_counter()
        search.start()
        try:
            while search.is_alive():
                search.join(PROGRESS_INTERVAL_S)
                if progress is not None and search.is_alive():
                    found, expanded = sum(run.found[: run.threads]), sum(run.expanded[: run.threads])
                    progress(Progress(found, found / (time.perf_counter() - begin), run.depth, found - expanded))
        finally:
            run.stop = 1
            search.join()

    def _read_levels(self, run: SearchStruct) -> tuple[Words, ...]:
        shape = (run.depth, run.threads)
        bounds = np.ctypeslib.as_array(run.bounds, shape)
        arrays = [
            np.ctypeslib.as_array(run.arrays[thread], (int(bounds[-1, thread]), self.words))
            for thread in range(run.threads)
        ]
        begins = np.vstack((np.zeros(run.threads, np.uint64), bounds[:-1]))
        return tuple(
            np.concatenate([array[a:b] for array, a, b in zip(arrays, begin, end, strict=True)])
            for begin, end in zip(begins, bounds, strict=True)
        )

    def predecessor(self, states: Words, target: State) -> State | None:
        states = np.ascontiguousarray(states)
        goal = (U64 * len(target))(*target)
        found = self.library.predecessor(states.ctypes.data_as(U64_POINTER), U64(len(states)), goal)
        return tuple(found[: self.words]) if found else None


# ------------------------------------------------------------------------------------------------------- libraries


def compile_library(text: str) -> Path:
    """Return the compiled library of a source text. Concurrent processes may compile the same file; the last one
    wins."""
    command = compiler_command()
    if command is None:
        raise CompilerError("no C compiler: install one, name one in $CC, or explore with engine='numpy'")
    name = hashlib.sha256("\0".join((*command, *FLAGS, text)).encode()).hexdigest()[:32]
    kept = cache_dir() / f"{name}.so"
    if not kept.exists():
        with tempfile.TemporaryDirectory(dir=kept.parent) as scratch:
            made, written = Path(scratch, "model.so"), Path(scratch, "model.c")
            written.write_text(text)
            done = subprocess.run([*command, *FLAGS, "-o", made, written], capture_output=True, text=True, check=False)
            if done.returncode:
                raise CompilerError(f"{shlex.join(command)} failed: {done.stderr[:2000]}")
            made.replace(kept)
    return kept
