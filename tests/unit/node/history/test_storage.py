"""The history stays within its bounds, keeps what matters, and tolerates invalid documents."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HISTORY
from hacore.node.history.cluster_history import DAY_S, MAX_BYTES, MOVES, PROTECTED_DAYS, Entry
from hacore.node.history.history_store import append, read_history
from hacore.node.stores import Store
from hacore.node.stores.encoding import encode_value
from tests.support.store_locations import read_snapshot
from tests.unit.admin.cli.fake_cluster import FakeCluster


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(FakeCluster(tmp_path).store) as opened:
        yield opened


def make_entry(day: int, second: int, sid: str) -> Entry:
    return Entry(float(day * DAY_S + second), "n1", "service_state", services=[sid], about={"cause": "ü" * 50})


@pytest.mark.parametrize("services", [1, 1000], ids=["crash loop", "storm of many services"])
def test_month_of_storms_displaces_neither_an_old_entry_nor_the_latest(store: Store, services: int) -> None:
    old = make_entry(0, 0, "proc:0")
    append(store, MOVES, [old])
    for day in range(1, 32):
        storm = [make_entry(day, second, f"proc:{second % services}") for second in range(100)]
        append(store, MOVES, storm)
        assert len(encode_value(MOVES, read_snapshot(store, HISTORY)[MOVES].value["entries"])) <= MAX_BYTES[MOVES] + 1
    history = read_history(store)
    assert (history.entries[0], history.entries[-30:]) == (old, storm[-30:])
    assert history.dropped_until_s.keys() == {MOVES}


def test_entries_beyond_the_protected_days_are_dropped_first_but_only_for_space(store: Store) -> None:
    old, recent = make_entry(0, 0, "proc:a"), make_entry(PROTECTED_DAYS + 1, 0, "proc:b")
    append(store, MOVES, [old, recent])
    assert read_history(store).entries == [old, recent]
    append(store, MOVES, [make_entry(PROTECTED_DAYS + 1, second, "proc:c") for second in range(1, 200)])
    assert read_history(store).entries[0] == recent


def test_repeated_write_adds_nothing(store: Store) -> None:
    entries = [make_entry(0, second, "proc:a") for second in range(3)]
    append(store, MOVES, entries[:2])
    append(store, MOVES, entries)
    assert read_history(store).entries == entries


@pytest.mark.parametrize("value", ["text", [1], {"entries": 1}, {"entries": [{"at_s": 1e99, "host": "", "event": ""}]}])
def test_invalid_document_is_left_out_and_replaced(store: Store, value: JSON) -> None:
    store.transact({}, {MOVES: value})
    assert read_history(store).entries == []
    append(store, MOVES, [make_entry(0, 0, "proc:a")])
    assert read_history(store).entries == [make_entry(0, 0, "proc:a")]
