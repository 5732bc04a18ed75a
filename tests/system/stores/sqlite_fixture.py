"""The fixture ``store`` for tests that concern only SQLite."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.node.stores import Store
from hacore_lab.local.sqlite import SqliteStore
from tests.support.store_locations import MAX_WAIT_S


@pytest.fixture
def store(path: Path) -> Iterator[Store]:
    with closing(SqliteStore(path, MAX_WAIT_S)) as opened:
        yield opened
