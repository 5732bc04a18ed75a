"""Log the exceptions after which a process continues, so that none goes unnoticed, and none fills the journal."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from traceback import walk_tb
from typing import ClassVar, TypeAlias

LOGGED_FRAMES = 4

ErrorTypes: TypeAlias = tuple[type[Exception], ...]


def _print_line(line: str) -> None:
    with suppress(OSError, ValueError):  # stderr is broken or closed
        print(line, file=sys.stderr, flush=True)


class ErrorLog:
    """Logs each new exception of one task. It leaves out the ``expected`` ones, which other code reports.

    An exception is new unless one with the same type and error number was raised at the same place. Its text does not
    count, because that may have a time or a process id.
    """

    write_line: ClassVar[Callable[[str], None]] = _print_line
    """Where this process logs. A daemon sets a function that does not wait for the journal."""

    def __init__(self, task: str, expected: ErrorTypes = ()) -> None:
        self._task = task
        self._expected = expected
        self._logged: set[tuple[object, ...]] = set()
        self.last_type = ""
        """The name of the type of the last unexpected exception; "" if there was none."""

    def add(self, error: BaseException) -> None:
        """Log the exception if it is unexpected and new."""
        if isinstance(error, self._expected):
            return
        self.last_type = type(error).__name__
        # A full traceback would read source files, and the disk may hang.
        places = [f"{frame.f_globals.get('__name__')}:{line}" for frame, line in walk_tb(error.__traceback__)]
        identity = (type(error), getattr(error, "errno", None), *places)
        if identity in self._logged:
            return
        self._logged.add(identity)
        message = f"the task '{self._task}' has failed: {error!r}"
        if places:
            message += f" at {' > '.join(places[-LOGGED_FRAMES:])}"
        ErrorLog.write_line(message)

    @contextmanager
    def catch(self) -> Iterator[None]:
        """Pass an exception of the block to :meth:`add`, and continue after the block."""
        try:
            yield
        except Exception as error:
            self.add(error)

    def clear(self) -> None:
        """Forget all exceptions, so that each is new again."""
        self._logged.clear()
        self.last_type = ""
