"""The command lines with which a node starts its own processes, after ``python -m hacore``.

    -C DIR daemon node NAME --joined LOCK HOME
    -C DIR daemon crm|lrm|reporter NAME --parent PID
    -C DIR daemon watchdog NAME [--parent PID] [--record FD FD] [--spare]

These processes run as long as the machine, so each loads only its own program, and none loads :mod:`hacore.admin.cli`.
During an update or a rollback, the main process of one version starts the daemons of another: do not change the lines.
"""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

from hacore.core.errors import HacoreError

PROGRAMS = (
    "runtime.supervisor",
    "runtime.crm_host",
    "runtime.lrm_host",
    "runtime.multiplexer_host",
    "reporter.reporter_host",
)
"""The modules below ``hacore.node`` that the processes run."""


def load_program(name: str) -> ModuleType:
    """Import one of :data:`PROGRAMS`."""
    return import_module(f"hacore.node.{name}")


def run_program(words: list[str]) -> bool:
    """Run the process that the words describe, until it ends; False if they describe none. Exits after an error."""
    try:
        match words:
            case ["-C", directory, "daemon", "node", node, "--joined", lock, home]:
                load_program("runtime.supervisor").NodeSupervisor(Path(directory), node, Path(home)).run(int(lock))
            case ["-C", directory, "daemon", "crm", node, "--parent", init_pid]:
                load_program("runtime.crm_host").run_crm(Path(directory), node, int(init_pid))
            case ["-C", directory, "daemon", "lrm", node, "--parent", init_pid]:
                load_program("runtime.lrm_host").run_lrm(Path(directory), node, int(init_pid))
            case ["-C", directory, "daemon", "reporter", node, "--parent", init_pid]:
                load_program("reporter.reporter_host").run_reporter(Path(directory), node, int(init_pid))
            case ["-C", directory, "daemon", "watchdog", node, *options]:
                init, record = _read_numbers(options, "--parent", 1), _read_numbers(options, "--record", 2)
                run = load_program("runtime.multiplexer_host").run_watchdog_mux
                run(Path(directory), node, *init, descriptors=record, is_spare="--spare" in options)
            case _:
                return False
    except (HacoreError, OSError) as problem:  # any other is a bug, and keeps its traceback
        sys.exit(f"hacore: {problem}")
    except KeyboardInterrupt:  # from the terminal of `hacore daemon node`
        sys.exit(1)
    return True


def _read_numbers(options: list[str], name: str, count: int) -> tuple[int, ...]:
    return tuple(map(int, options[options.index(name) + 1 :][:count])) if name in options else ()
