"""The fast engine: a search in C, which gets the model as a circuit.

Needs a C compiler: ``cc``, or the command in ``$CC``. The search is compiled once for each size of a state, and its
library is cached in ``$XDG_CACHE_HOME/hacore`` by the hash of its source.
"""

from __future__ import annotations

import ctypes
import os
import shlex
import shutil
import subprocess
import tempfile
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from functools import cached_property
from itertools import chain
from pathlib import Path

import numpy as np

from model_check.cache import cache_dir, digest
from model_check.explore.circuit import BITS_PER_WORD, EVER, NEVER, Circuit, CircuitStep
from model_check.explore.commutation import list_commuting_steps
from model_check.explore.result import PROGRESS_INTERVAL_S, Engine, EngineTask, Exploration, Progress, Words
from model_check.language.ground import State

FLAGS = ("-std=gnu11", "-shared", "-fPIC", "-pthread", "-O2")
SEARCH_SOURCE = Path(__file__).with_name("search.c.in")
MAX_THREADS = 64
U64 = ctypes.c_uint64
U32 = ctypes.c_uint32
U8 = ctypes.c_uint8
U64_POINTER, U32_POINTER, U8_POINTER = ctypes.POINTER(U64), ctypes.POINTER(U32), ctypes.POINTER(U8)
ALL_BITS = (1 << 64) - 1
NO_NUMBER = ALL_BITS
"""Marks that no violation or deadlock was found."""


class CompilerError(RuntimeError):
    """The C compiler failed."""


def compiler_command() -> list[str]:
    """Return the command of the C compiler; empty if there is none."""
    command = shlex.split(os.environ.get("CC", "cc"))
    return command if command and shutil.which(command[0]) else []


class GatesStruct(ctypes.Structure):
    """The gates of a circuit, as in ``search.c.in``."""

    _fields_ = [("count", ctypes.c_int64), ("inputs", U32_POINTER)]

    @classmethod
    def of(cls, circuit: Circuit) -> GatesStruct:
        return cls(len(circuit.gates), _make_array(U32, chain.from_iterable(circuit.gates)))


class ModelStruct(ctypes.Structure):
    """A model, as in ``search.c.in``."""

    _fields_ = [
        ("for_steps", GatesStruct),
        ("for_checks", GatesStruct),
        ("instances", ctypes.c_int64),
        ("invariants", ctypes.c_int64),
        ("sometimes", ctypes.c_int64),
        ("steps", U64_POINTER),
        ("bits", U32_POINTER),
        ("commutes", U8_POINTER),
        ("checks", U32_POINTER),
    ]


def _make_array(kind: type[U32 | U64], numbers: Iterable[int]) -> object:
    listed = [*numbers]
    return (kind * len(listed))(*listed)


def _pack_step(step: CircuitStep, word_count: int) -> tuple[list[int], list[int]]:
    """Return the numbers of a step's structure in ``search.c.in``, and those of its computed bits."""
    kept, ones, computed = [ALL_BITS] * word_count, [0] * word_count, []
    for bit, wire in step.bits.items():
        word, shift = divmod(bit, BITS_PER_WORD)
        if wire in {NEVER, EVER}:
            kept[word] &= ~(1 << shift)
            ones[word] |= wire << shift
        else:
            computed.append((bit, wire))
    return [step.guard, len(computed), *kept, *ones], [*chain.from_iterable(computed)]


class SearchStruct(ctypes.Structure):
    """Input and output of the library: the part of the structure in ``search.c.in`` that Python reads or writes."""

    _fields_ = [
        ("model", ModelStruct),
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
        ("arrays", ctypes.c_void_p * MAX_THREADS),
        ("rest", U64 * 64),
    ]


class CEngine(Engine):
    """The library of the search, and a ground model in the form that it takes."""

    name = "c"

    @cached_property
    def library(self) -> ctypes.CDLL:
        source = SEARCH_SOURCE.read_text().replace("@WORDS@", str(self.ground.word_count))
        library = ctypes.CDLL(str(compile_library(source)))
        library.predecessor.restype = U64_POINTER
        return library

    @cached_property
    def _model(self) -> ModelStruct:
        ground = self.ground
        for_steps, for_checks = Circuit(ground), Circuit(ground)
        steps = [_pack_step(for_steps.add_step(instance), ground.word_count) for instance in ground.instances]
        checks = [*map(for_checks.add_formula, (*ground.invariants.values(), *self.sometimes))]
        commutes = b"".join(bits.to_bytes(len(steps) // 8 + 1, "little") for bits in list_commuting_steps(ground))
        return ModelStruct(
            for_steps=GatesStruct.of(for_steps),
            for_checks=GatesStruct.of(for_checks),
            instances=len(steps),
            invariants=len(ground.invariants),
            sometimes=len(self.sometimes),
            steps=_make_array(U64, (number for numbers, _ in steps for number in numbers)),
            bits=_make_array(U32, (number for _, numbers in steps for number in numbers)),
            commutes=(U8 * len(commutes)).from_buffer_copy(commutes),
            checks=_make_array(U32, checks),
        )

    def run(self, task: EngineTask) -> Exploration:
        ground, threads = self.ground, task.threads
        broken, stuck = ((U64 * (1 + ground.word_count))(NO_NUMBER) for _ in range(2))
        fired, seen = (U64 * len(ground.instances))(), (U8 * len(self.sometimes))()
        run = SearchStruct(
            model=self._model,
            starts=task.starts.ctypes.data_as(U64_POINTER),
            start_count=len(task.starts),
            limit=task.limit,
            wanted=(U8 * len(task.wanted))(*task.wanted),
            threads=threads,
            deadlock=task.deadlock,
            broken=broken,
            stuck=stuck,
            fired=fired,
            seen=seen,
            found=(U64 * threads)(),
            expanded=(U64 * threads)(),
        )
        try:
            self._search(run, task.progress)
        finally:
            arrays = [self._adopt_states(run, thread) for thread in range(threads)]
            bounds = [] if run.failed else run.bounds[: run.depth * threads]
            self.library.release_bounds(ctypes.byref(run))
        if run.failed:
            raise MemoryError(f"no memory for more than {sum(run.found[:threads]):,} states; set a limit")
        by_thread = (np.split(array, bounds[thread::threads])[:-1] for thread, array in enumerate(arrays))
        return Exploration(
            self,
            [*fired],
            [*map(bool, seen)],
            [*zip(*by_thread, strict=True)],
            None if broken[0] == NO_NUMBER else ([*ground.invariants][broken[0]], tuple(broken[1:])),
            None if stuck[0] == NO_NUMBER else tuple(stuck[1:]),
            bool(run.complete),
        )

    def _search(self, run: SearchStruct, progress: Callable[[Progress], None]) -> None:
        """Search in a thread, so that progress can be reported and an interrupt stops the search."""
        search = threading.Thread(target=self.library.search, args=(ctypes.byref(run),))
        begin = time.perf_counter()
        search.start()
        try:
            while search.is_alive():
                search.join(PROGRESS_INTERVAL_S)
                if search.is_alive():
                    found, expanded = sum(run.found[: run.threads]), sum(run.expanded[: run.threads])
                    progress(Progress(found, found / (time.perf_counter() - begin), run.depth, found - expanded))
        finally:
            run.stop = 1
            search.join()

    def _adopt_states(self, run: SearchStruct, thread: int) -> Words:
        """Return the states that a thread has found. Their memory is released when nothing refers to them any more."""
        if not (address := run.arrays[thread]):
            return np.zeros((0, self.ground.word_count), np.uint64)
        memory = (U64 * (run.found[thread] * self.ground.word_count)).from_address(address)
        weakref.finalize(memory, self.library.release_states, ctypes.c_void_p(address), U64(run.most))
        return np.frombuffer(memory, np.uint64).reshape(-1, self.ground.word_count)

    def predecessor(self, states: Words, target: State) -> State:
        goal = (U64 * len(target))(*target)
        among = states.ctypes.data_as(U64_POINTER)
        found = self.library.predecessor(ctypes.byref(self._model), among, U64(len(states)), goal)
        return tuple(found[: len(target)])


# ------------------------------------------------------------------------------------------------------- libraries


def compile_library(text: str) -> Path:
    """Return the compiled library of a source text. Concurrent processes may compile the same file; the last one
    wins."""
    command = [*compiler_command(), *FLAGS]
    kept = cache_dir() / f"{digest(command, text)}.so"
    if not kept.exists():
        with tempfile.TemporaryDirectory(dir=kept.parent) as scratch:
            made, written = Path(scratch, "model.so"), Path(scratch, "model.c")
            written.write_text(text)
            done = subprocess.run([*command, "-o", made, written], capture_output=True, text=True, check=False)
            if done.returncode:
                raise CompilerError(f"{shlex.join(command)} failed: {done.stderr[:2000]}")
            made.replace(kept)
    return kept
