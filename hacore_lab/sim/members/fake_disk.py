"""The files of a simulated machine. A power loss may undo each change of a directory that was not synced since."""

from __future__ import annotations

from collections.abc import Callable
from posixpath import dirname

VOLATILE = "/run/"
"""Begins the paths that are in memory, and so end with the boot."""


class FakeDisk(dict[str, object]):
    """Maps each path to the text of a file, or to an object that stands for a whole directory."""

    def __init__(self) -> None:
        self._synced: dict[str, object] = {}
        self._unsynced: list[dict[str, object]] = []

    def read(self, path: str) -> str:
        return str(self.get(path, ""))

    def change(self, contents: dict[str, object]) -> None:
        """Change these paths of one directory atomically. None removes a path."""
        self._show(contents)
        if not any(path.startswith(VOLATILE) for path in contents):
            self._unsynced.append(contents)

    def sync(self, directory: str) -> None:
        for contents in [it for it in self._unsynced if directory in map(dirname, it)]:
            self._synced |= contents
            self._unsynced.remove(contents)

    def lose_power(self, is_kept: Callable[[], bool]) -> None:
        """Forget what is in memory. ``is_kept`` decides for each unsynced change whether it has reached the disk."""
        for contents in self._unsynced:
            if is_kept():
                self._synced |= contents
        self._unsynced.clear()
        self.clear()
        self._show(self._synced)

    def _show(self, contents: dict[str, object]) -> None:
        self.update(contents)
        for path, content in contents.items():
            if content is None:
                del self[path]
