"""Try mutants against tests that pytest has collected once.

A trial replaces the code of one function in memory, and runs the tests that call that function, up to the first
failure. No file is changed, and no process is started, because even a fork takes longer than most trials.
"""

from __future__ import annotations

import gc
import inspect
import signal
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import CodeType, FrameType, FunctionType

import pytest

from tools.mutation.mutants import Mutant

ENDLESS_LOOP_S = 2.0
"""Of CPU time, for tests that take milliseconds."""
DEADLOCK_S = 120


def list_functions(code: CodeType) -> Iterator[CodeType]:
    """Yield the outermost functions of a module or class."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType) and constant.co_flags & inspect.CO_OPTIMIZED:
            yield constant
        elif isinstance(constant, CodeType):
            yield from list_functions(constant)


def run_test(test: pytest.Function) -> None:
    """Run a test with its fixtures, and raise its failure, because describing that would take longer than the test."""
    test._initrequest()  # discards the fixtures of its last run
    signal.setitimer(signal.ITIMER_PROF, ENDLESS_LOOP_S)
    signal.alarm(DEADLOCK_S)
    try:
        test.ihook.pytest_runtest_setup(item=test)
        test.runtest()
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.alarm(0)
        if "tmp_path" in test.fixturenames:  # it is removed only after the report of a success
            test.ihook.pytest_runtest_makereport(item=test, call=pytest.CallInfo.from_call(lambda: None, "call"))
        test.ihook.pytest_runtest_teardown(item=test, nextitem=test.session)  # keeps the fixtures of the session


def is_failing(test: pytest.Function) -> bool:
    try:
        run_test(test)
    except (Exception, pytest.fail.Exception):
        return True
    return False


class ModuleTrials:
    """The trials of one module. Raises the failure of any test that fails without a mutant."""

    def __init__(self, path: Path, tests: Sequence[pytest.Function]) -> None:
        for timer in (signal.SIGPROF, signal.SIGALRM):
            signal.signal(timer, lambda *_: pytest.fail("the test hangs"))
        self._path = str(path)
        self._originals = self._compile(path.read_text())
        self._callers = self._find_callers(tests)
        gc.unfreeze()  # frozen objects are not listed
        functions = (it for it in gc.get_objects() if type(it) is FunctionType)
        self._functions = {it.__code__: it for it in functions if it.__code__.co_filename == self._path}
        gc.freeze()

    def _compile(self, source: str) -> list[CodeType]:
        # The code inherits this module's import from __future__, which all modules of hacore have, too.
        return list(list_functions(compile(source, self._path, "exec")))

    def _find_callers(self, tests: Sequence[pytest.Function]) -> dict[int, list[pytest.Function]]:
        """Return the tests that call each function, by its first line; the fastest first."""
        durations_s, callers, called = {}, defaultdict(list), set[int]()

        def record_call(frame: FrameType, *_: object) -> None:
            if frame.f_code.co_filename == self._path:
                called.add(frame.f_code.co_firstlineno)

        threading.settrace(record_call)
        sys.settrace(record_call)
        for test in tests:
            called.clear()
            began_s = time.process_time()
            run_test(test)
            durations_s[test] = time.process_time() - began_s
            for line in called.copy():
                callers[line].append(test)
        sys.settrace(None)
        threading.settrace(None)
        return {line: sorted(found, key=durations_s.__getitem__) for line, found in callers.items()}

    def is_caught(self, mutant: Mutant) -> bool:
        """Whether a test fails or hangs with the mutant, and passes again without it."""
        original = [code for code in self._originals if code.co_firstlineno <= mutant.line][-1]
        function, callers = self._functions[original], self._callers.get(original.co_firstlineno, [])
        function.__code__ = self._compile(mutant.source)[-1]
        failed = next(filter(is_failing, callers), None)
        function.__code__ = self._compile(mutant.original_source)[-1]
        if failed is None:
            return False
        if is_failing(failed):  # such a test would seem to catch all further mutants
            raise RuntimeError(f"{failed.nodeid} also fails without the mutant {mutant.name}; it must keep no state")
        callers.remove(failed)
        callers.insert(0, failed)  # it is likely to catch the next mutant, too
        return True
