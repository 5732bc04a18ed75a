"""Runs a program, and waits for its end.

Drivers use hacore.services.execution.helper_process instead, because they must be able to cancel their programs.
"""

from __future__ import annotations

import subprocess
from typing import Any

NOT_STARTED = 127
TIMED_OUT = 124
"""These two exit codes are those of a shell and of timeout(1)."""


def run_program(
    *command: str, timeout_s: float | None = None, shows_output: bool = False, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Return the exit code and the output. If the program cannot start or takes too long, ``stderr`` has the reason.

    With ``shows_output``, the program writes to this process's output instead. ``options`` are those of
    ``subprocess.run``.
    """
    pipe = None if shows_output else subprocess.PIPE
    options = {"stdout": pipe, "stderr": pipe, **options}
    try:
        done = subprocess.run(command, timeout=timeout_s, check=False, **options)
    except OSError as problem:
        return subprocess.CompletedProcess(command, NOT_STARTED, "", str(problem))
    except subprocess.TimeoutExpired as problem:
        return subprocess.CompletedProcess(command, TIMED_OUT, "", str(problem))
    output = (done.stdout or b"").decode(errors="replace")
    errors = (done.stderr or b"").decode(errors="replace")
    return subprocess.CompletedProcess(command, done.returncode, output, errors)


def try_program(*command: str, timeout_s: float | None = None) -> bool:
    """Return whether the program is installed, and succeeds in time."""
    return run_program(*command, timeout_s=timeout_s).returncode == 0
