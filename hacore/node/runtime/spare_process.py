"""A spare multiplexer, which shortens the time until a killed one is replaced."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from hacore.linux.clock import now_s
from hacore.linux.priority import protect_process


class SpareProcess:
    """The parent's end of a spare multiplexer: a process that has loaded its program, and waits until it is needed.

    Loading takes half a second, and more on a machine that is short of memory. A killed multiplexer leaves only three
    quarters of ``hardware_s`` for that. The spare opens nothing and decides nothing until it is activated.

    ``start`` starts the process with the given standard input, and returns its pid.
    """

    def __init__(self, start: Callable[[int], int]) -> None:
        read_end, self._pipe = os.pipe()
        try:
            self.pid, self.started_s = start(read_end), now_s()
        except OSError:
            self.close()
            raise
        finally:
            os.close(read_end)

    def activate(self) -> bool:
        """Let the process run, and close this end; False if the process has died."""
        try:
            return bool(os.write(self._pipe, b"."))
        except BrokenPipeError:
            return False
        finally:
            self.close()

    def close(self) -> None:
        """Close this end. A process that was not activated exits."""
        os.close(self._pipe)


def wait_until_needed() -> bool:
    """In the spare: wait for the activation; False if the parent has closed its end instead."""
    list(protect_process())  # the multiplexer reports what is not permitted
    is_needed = bool(os.read(0, 1))
    with Path(os.devnull).open("rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    return is_needed
