"""The cache of compiled models, and of the results of checks and proofs.

A result is stored under a hash of everything that it depends on, so a change makes it unreachable instead of stale.
Only successes are stored: a failure is found again each time. The files may be deleted at any time.
"""

from __future__ import annotations

import functools
import hashlib
import os
import sys
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from importlib.metadata import version
from importlib.resources import files
from pathlib import Path
from typing import TypeVar

import msgspec

from model_check.shared_data import find_shared

A = TypeVar("A")

RESULTS_VARIABLE = "HACORE_RESULTS_DIR"
"""Names a directory for the results, instead of one in :func:`cache_dir`."""
INPUT_DIRS = (*(Path(str(files(package))) for package in ("hacore", "model_check")), find_shared("spec"))
SOLVER_PACKAGES = ("z3-solver", "numpy")


def cache_dir() -> Path:
    """Return the user's cache, or if it is not writable, a temporary directory."""
    try:
        path = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "hacore")
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    except (OSError, RuntimeError):
        return Path(_temporary_dir().name)
    return path if os.access(path, os.W_OK) else Path(_temporary_dir().name)


@functools.cache
def _temporary_dir() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(prefix="hacore-")


def digest(*parts: object) -> str:
    """Return a hash of values whose ``repr`` shows all of their content."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]


def digest_program(paths: Iterable[Path]) -> str:
    """Return a hash of these files and directories, and of the versions of Python and the solvers.

    It depends on neither the place nor the times of the files, so a cache can be restored on another machine.
    """
    contents = [
        (str(file.relative_to(path)), hashlib.sha256(file.read_bytes()).digest())
        for path in paths
        for file in _list_files(path)
    ]
    return digest(contents, sys.version_info[:2], *map(version, SOLVER_PACKAGES))


def _list_files(path: Path) -> list[Path]:
    return [file for file in (path, *sorted(path.rglob("*"))) if file.is_file() and "__pycache__" not in file.parts]


class ResultCache:
    """Results by key. Unless ``is_enabled``, nothing is read or written.

    Worker processes read the programs and the files ``tables`` again. So after a change of these, a result may not
    belong to its key, and is not stored.
    """

    def __init__(self, is_enabled: bool = True, tables: Iterable[Path] = ()) -> None:
        self.is_enabled, self._inputs = is_enabled, (*INPUT_DIRS, *tables)
        self._change_times = self._read_change_times()

    def _read_change_times(self) -> dict[Path, int]:
        return {file: file.stat().st_ctime_ns for path in self._inputs for file in _list_files(path)}

    def load(self, key: str, kind: type[A]) -> A | None:
        """Return a result; None if there is none, or its file is damaged."""
        if self.is_enabled:
            with suppress(OSError, msgspec.DecodeError):
                return msgspec.json.decode(_find_path(key).read_bytes(), type=kind)
        return None

    def store(self, key: str, result: object) -> None:
        """Store a result, if the directory can be written. Of several processes, the last one wins."""
        with suppress(OSError):
            if self.is_enabled and self._read_change_times() == self._change_times:
                path = _find_path(key)
                path.parent.mkdir(parents=True, exist_ok=True)
                scratch = path.with_suffix(f".{os.getpid()}")
                scratch.write_bytes(msgspec.json.encode(result))
                scratch.replace(path)


def _find_path(key: str) -> Path:
    return Path(os.environ.get(RESULTS_VARIABLE) or cache_dir() / "results", f"{key}.json")
