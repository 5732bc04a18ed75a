"""The history on each store, and the thread that writes it."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.cluster_history import MAX_BYTES, SERVICES, Entry
from hacore.node.history.history_store import append, read_history
from hacore.node.history.observer import DaemonObserver
from hacore.node.reports import history_writer
from hacore.node.reports.history_writer import HistoryWriter
from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import needs_etcd, one_member
from tests.support.store_locations import (
    MAX_WAIT_S,
    StoreLocation,
    becomes_true,
    commit,
    read_snapshot,
)


def list_services(store: Store) -> list[str]:
    return sorted(sid for entry in read_history(store).entries for sid in entry.services)


def test_full_history_fits_next_to_large_documents(store: Store) -> None:
    commit(store, {"resources": "x" * 900_000})
    for key in MAX_BYTES:
        append(store, key, [Entry(float(at_s), key, "added", about={"": "x" * 300}) for at_s in range(500)])
    assert read_history(store).dropped_until_s.keys() == MAX_BYTES.keys()
    assert list(read_snapshot(store, "").documents) == ["resources"]


def test_simultaneous_writers_lose_nothing(location: StoreLocation, store: Store, tmp_path: Path) -> None:
    writers = [HistoryWriter(DaemonObserver(node), tmp_path, location.open, pytest.fail) for node in "abc"]
    for number, writer in enumerate(writers):
        writer.observe(EmitEvent("service_exited", {"sid": f"proc:{number}"}), None)
    assert becomes_true(lambda: list_services(store) == ["proc:0", "proc:1", "proc:2"])
    for writer in writers:
        writer.finish()


@pytest.mark.parametrize("location", ["sqlite"], indirect=True)
def test_crash_loop_is_written_rarely_and_delays_no_other_document(
    location: StoreLocation, store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_writer, "BURST_WRITES", 1)
    monkeypatch.setattr(history_writer, "FLUSH_TIMEOUT_S", MAX_WAIT_S)
    writer = HistoryWriter(DaemonObserver("a"), tmp_path, location.open, pytest.fail)
    for number in range(5):
        writer.observe(EmitEvent("service_exited", {"sid": f"proc:{number}"}), None)
        assert number > 1 or becomes_true(lambda number=number: len(list_services(store)) > number)  # type: ignore[misc]
    revision = read_snapshot(store, SERVICES)[SERVICES].revision
    writer.observe(EmitEvent("recovery_blocked", {"sid": "proc:x"}), None)
    assert becomes_true(lambda: "proc:x" in list_services(store))
    assert read_snapshot(store, SERVICES)[SERVICES].revision == revision
    writer.finish()
    assert len(list_services(store)) == 6


@needs_etcd
def test_entries_of_an_outage_are_written_after_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_writer, "RETRY_S", 0.1)
    is_retried, calls = threading.Event(), list[object]()

    def count_calls(store: Store, key: str, entries: list[Entry]) -> None:
        if calls:
            is_retried.set()
        calls.append(key)
        append(store, key, entries)

    monkeypatch.setattr(history_writer, "append", count_calls)
    with one_member(tmp_path) as member, member.connect() as store:
        member.pause()
        writer = HistoryWriter(DaemonObserver("a"), tmp_path, lambda: EtcdStore((member.url,), 0.5), pytest.fail)
        writer.observe(EmitEvent("service_exited", {"sid": "proc:a"}), None)
        assert is_retried.wait(MAX_WAIT_S)
        member.resume()
        assert becomes_true(lambda: list_services(store) == ["proc:a"])
        writer.finish()
