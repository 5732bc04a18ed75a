"""The cache of the compiled search, and of the results of checks and proofs.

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


def digest_program(paths: Iterable[Path], without: Iterable[Path] = ()) -> str:
    """Return a hash of these files and directories, ``without`` some files, and of Python's and the solvers' versions.

    It depends on neither the place nor the times of the files, so a cache can be restored on another machine.
    """
    left_out = set(map(str, without))
    contents = []
    for path in map(str, paths):
        for file in _list_files(path):
            if file not in left_out:
                with open(file, "rb") as stream:  # noqa: PTH123 - paths take longer to make than files to read
                    contents.append((file.removeprefix(path), hashlib.sha256(stream.read()).digest()))
    return digest(contents, _list_versions())


@functools.cache
def _list_versions() -> tuple[object, ...]:
    return sys.version_info[:2], *map(version, SOLVER_PACKAGES)


def _list_files(path: str) -> list[str]:
    """Return the files in and below a directory, or the file itself."""
    found = [path] if Path(path).is_file() else []
    for directory, inner, names in os.walk(path):
        inner[:] = [name for name in inner if name != "__pycache__"]
        found += [f"{directory}/{name}" for name in names]
    return sorted(filter(os.path.isfile, found))


class ResultCache:
    """Results by key. Unless ``is_enabled``, nothing is read or written.

    Worker processes read the programs and the files ``tables`` again. So after a change of these, a result may not
    belong to its key, and is not stored.
    """

    def __init__(self, is_enabled: bool = True, tables: Iterable[Path] = ()) -> None:
        self.is_enabled = is_enabled
        paths = (*INPUT_DIRS, *tables) if is_enabled else ()
        self._inputs = [file for path in paths for file in _list_files(str(path))]
        self._change_times = self._read_change_times()

    @functools.cached_property
    def checker_digest(self) -> str:
        """A hash of the model checker's own files."""
        return digest_program([Path(__file__).parent])

    def _read_change_times(self) -> list[int]:
        return [status.st_ctime_ns for status in map(os.stat, self._inputs)]

    def has(self, key: str) -> bool:
        """Return whether there is a result."""
        return self.is_enabled and _find_path(key).exists()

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
