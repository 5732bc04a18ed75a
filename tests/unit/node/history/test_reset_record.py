"""The entries about a reset wait on the disk, and no daemon waits for them."""

import os
import threading
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue

import pytest

from hacore.core.errors import StoreError
from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.cluster_history import RESET_EVENT
from hacore.node.history.history_store import read_history
from hacore.node.history.observer import DaemonObserver
from hacore.node.history.reset_record import get_entry_path, make_reset_entry, save_entry
from hacore.node.reports import history_writer
from hacore.node.reports.history_writer import HistoryWriter, move_saved_entries
from hacore.node.stores import Store
from hacore_lab.local.sqlite import SqliteStore

RESET = make_reset_entry("n1", "boot", 100.0, has_lrm_ended=False)


def refuse_connection() -> Store:
    raise StoreError


def test_daemon_does_not_wait_for_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = SimpleQueue[threading.Thread]()
    monkeypatch.setattr(os, "fsync", lambda _: threads.put(threading.current_thread()))
    writer = HistoryWriter(DaemonObserver("n1"), tmp_path, refuse_connection, lambda _: None)
    writer.observe(EmitEvent("reset_needed", {"reasons": ["a reason"]}), None)
    saver = threads.get()
    assert saver is not threading.current_thread()
    saver.join()
    assert "a reason" in get_entry_path(tmp_path, "reset_needed").read_text()
    writer.finish()


def test_entry_waits_for_the_store_and_is_recorded_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second move is that of a node which has crashed before the removal of the file reached its disk."""
    monkeypatch.setattr(history_writer, "RETRY_S", 0.0)
    SqliteStore.create(path := tmp_path / "store.db")
    outages = [refuse_connection] * 3

    def open_store() -> Store:
        return outages.pop()() if outages else SqliteStore(path, 10.0)

    for _ in range(2):
        save_entry(tmp_path, RESET)
        get_entry_path(tmp_path, "kill_failed").write_text("damaged")
        move_saved_entries(tmp_path, open_store)
        assert not get_entry_path(tmp_path, RESET_EVENT).exists()
    with closing(open_store()) as store:
        assert read_history(store).entries == [RESET]
