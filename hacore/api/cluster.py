"""A connection to a cluster: the entry point of the Python API."""

from __future__ import annotations

from pathlib import Path
from typing import Self

from hacore.api.store_access import open_store
from hacore.drivers.stores import Store


class Cluster:
    """A connection to the store of a cluster. Use :meth:`open` in a ``with`` statement."""

    def __init__(self, directory: Path, store: Store) -> None:
        self.directory, self.store = directory, store

    @classmethod
    def open(cls, directory: str | Path) -> Self:
        """Connect to the cluster whose directory is given, as in ``hacore -C DIR``. Raises StoreError."""
        return cls(Path(directory), open_store(Path(directory)))

    def close(self) -> None:
        """Close the connection."""
        self.store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
