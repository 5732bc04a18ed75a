"""The files of a simulated machine. A power loss may undo each change of a directory that was not synced since."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from posixpath import dirname

VOLATILE = "/run/"
"""Begins the paths that are in memory, and so end with the boot."""


class FakeDisk:
    """Maps each path to the text of a file, or to an object that stands for a whole directory."""

    def __init__(self, files: Mapping[str, object] = {}) -> None:
        self.files = dict(files)
        self._synced = dict(files)
        self._unsynced: list[Mapping[str, object]] = []

    def __contains__(self, path: str) -> bool:
        return path in self.files

    def read(self, path: str) -> str:
        return str(self.files.get(path, ""))

    def change(self, contents: Mapping[str, object]) -> None:
        """Change these paths of one directory atomically. None removes a path."""
        _apply(contents, self.files)
        if not any(path.startswith(VOLATILE) for path in contents):
            self._unsynced.append(contents)

    def sync(self, directory: str) -> None:
        changes, self._unsynced = self._unsynced, []
        for contents in changes:
            if directory in map(dirname, contents):
                _apply(contents, self._synced)
            else:
                self._unsynced.append(contents)

    def lose_power(self, is_kept: Callable[[], bool]) -> None:
        """Forget what is in memory. ``is_kept`` decides for each unsynced change whether it has reached the disk."""
        for contents in self._unsynced:
            if is_kept():
                _apply(contents, self._synced)
        self.files, self._unsynced = dict(self._synced), []


def _apply(contents: Mapping[str, object], files: dict[str, object]) -> None:
    for path, content in contents.items():
        if content is None:
            files.pop(path, None)
        else:
            files[path] = content
