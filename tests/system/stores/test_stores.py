"""The guarantees of every store, tested on each backend: semantics, comparison with a dict, and concurrency."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

from hacore.core.daemons.replica_runs import InspectReplica, check, require_current
from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.errors import RefusedError
from hacore.core.protocol.store_requests import (
    ABSENT,
    HIDDEN,
    HISTORY,
    Committed,
    Conflict,
    Document,
    Snapshot,
    Unavailable,
)
from hacore.linux.tasks import map_in_parallel
from hacore.node.runtime.replica_claims import claim, run_on_store
from hacore.node.stores import Store, is_selected
from tests.support.etcd.member import needs_etcd
from tests.support.processes import python_words
from tests.support.repository import ROOT
from tests.support.store_locations import StoreLocation, commit, committed_revision, read_snapshot
from tests.support.waiting import wait_until

# ------------------------------------------------------------------------------------------------------- semantics


def test_new_store_is_empty(store: Store) -> None:
    new = read_snapshot(store, "")
    assert new.documents == {}
    assert store.transact({}, {}) == Committed(new.revision)
    assert store.read(()) == new


def test_every_writing_transaction_has_the_next_revision(store: Store) -> None:
    first = read_snapshot(store).revision + 1
    assert store.transact({}, {"a": 1, "b": {"x": [1, None]}}) == Committed(first)
    assert store.transact({"a": first}, {"a": 2}) == Committed(first + 1)
    documents = {"a": Document(2, first + 1), "b": Document({"x": [1, None]}, first)}
    assert store.read(("",)) == Snapshot(documents, first + 1)
    assert store.read(("b", "a")) == Snapshot(documents, first + 1)


def test_repeated_claim_of_a_replica_fails_a_check_that_has_read_before(store: Store) -> None:
    def claim_after_inspection(_: InspectReplica) -> ReplicaReport:
        claim(store, "a", "mirror:r0", print)  # the value stays the same, so only the revision shows it
        return ReplicaReport("mirror:r0", ("a", "b"), True, "connected", True, True)

    claim(store, "a", "mirror:r0", print)
    assert run_on_store(check("a", "mirror:r0"), store, {InspectReplica: claim_after_inspection}).state == "again"
    with pytest.raises(RefusedError, match="no current replica"):
        run_on_store(require_current("b", "mirror:r0"), store, {})


def test_conflict_names_the_key_and_writes_nothing(store: Store) -> None:
    one = commit(store, {"a": 1, "b": 1})
    assert store.transact({"a": one, "b": one + 6}, {"a": 2, "c": 2}) == Conflict("b")
    assert store.transact({"a": 0}, {"c": 2}) == Conflict("a")
    assert store.transact({"c": one}, {"c": 2}) == Conflict("c")
    assert read_snapshot(store, "") == Snapshot({"a": Document(1, one), "b": Document(1, one)}, one)


def test_transaction_without_writes_only_checks(store: Store) -> None:
    one = commit(store, {"a": 1})
    assert store.transact({"a": one, "b": 0}, {}) == Committed(one)
    assert store.transact({"a": 0}, {}) == Conflict("a")
    assert read_snapshot(store).revision == one


def test_removed_key_is_absent_and_never_has_an_old_revision_again(store: Store) -> None:
    one = commit(store, {"a": 1})
    assert store.transact({"a": one}, {"a": None, "never": None}) == Committed(one + 1)
    assert read_snapshot(store, "a")["a"] == ABSENT
    assert store.transact({"a": one}, {}) == store.transact({"a": one + 1}, {}) == Conflict("a")
    assert store.transact({"a": 0}, {"a": 1}) == Committed(one + 2)
    assert read_snapshot(store, "a")["a"] == Document(1, one + 2)


@pytest.mark.parametrize("key", ["%", "_", "a'b", "\x00", "\x00a", "ü/ß", "\ud7ff", "\ue000", "\U0010ffff", "k" * 5000])
def test_any_key_is_only_itself(store: Store, key: str) -> None:
    documents = {"a": 0, "b": 0, key: 1, f"{key}{key}": 2}
    commit(store, documents)
    for prefix in ("a", key, key * 2, key * 3):
        found = read_snapshot(store, prefix).documents
        assert {name: found[name].value for name in found} == {
            name: value for name, value in documents.items() if name.startswith(prefix)
        }


@pytest.mark.parametrize("key", [f"{HIDDEN}secret", f"{HISTORY}changes"])
def test_hidden_document_is_read_only_on_request(store: Store, key: str) -> None:
    since = commit(store, {"a": 1})
    revision = committed_revision(store.transact({key: 0}, {key: 2}))
    assert read_snapshot(store, "").documents == {"a": Document(1, since)}
    assert read_snapshot(store, key[:-1]).documents == {key: Document(2, revision)}
    assert store.transact({key: 0}, {key: 3}) == Conflict(key)


def test_values_are_read_back_equal(store: Store) -> None:
    value = {"b": [1.5, -1, 10**30, True, None, "", "\\x00ß\U0001f600"], "a": {"": {}}}
    commit(store, {"a": value, "b": False, "c": 0, "d": ""})
    assert [read_snapshot(store, "")[key].value for key in "abcd"] == [value, False, 0, ""]


@pytest.mark.parametrize("key", ["", "b"])
@pytest.mark.parametrize("value", [{1: 2}, (1,), float("nan"), float("inf"), {1}])
def test_invalid_keys_and_values_are_refused(store: Store, key: str, value: Any) -> None:
    with pytest.raises((ValueError, TypeError)):
        store.transact({}, {"a": 1, key: value if key else 1})
    assert read_snapshot(store, "").documents == {}


@pytest.mark.parametrize("location", ["sqlite", pytest.param("etcd", marks=needs_etcd)], indirect=True)
def test_one_megabyte_can_be_stored(store: Store) -> None:
    """Not on pmxcfs, whose files have a megabyte at most."""
    for key in "abc":
        commit(store, {key: key * 1_400_000})
    assert [read_snapshot(store, "")[key].value for key in "abc"] == [key * 1_400_000 for key in "abc"]


KEYS = st.sampled_from(["a", "aa", "a\U0010ffff", "b", "b%", "\x00", "\ud7ff", "\ue000", "\U0010ffff"])
PREFIXES = st.lists(st.just("") | KEYS, max_size=3).map(tuple)
TEXTS = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]))
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXTS, inner, max_size=3),
    max_leaves=5,
)


class DictModelMachine(RuleBasedStateMachine):
    """Two stores with the same documents, one of which is reopened now and then, behave like a dict."""

    location: StoreLocation

    def __init__(self) -> None:
        super().__init__()
        self.own_location = self.location.create_another()
        self.stores = [self.own_location.open(), self.own_location.open()]
        self.documents: dict[str, Document] = {}
        self.changed_at: dict[str, int] = {}
        self.base = self.number = read_snapshot(self.stores[0]).revision

    def teardown(self) -> None:
        for store in self.stores:
            store.close()

    def revision(self, key: str) -> int:
        return self.documents.get(key, ABSENT).revision

    @rule(which=st.booleans(), right=st.sets(KEYS, max_size=3), writes=st.dictionaries(KEYS, VALUES, max_size=4))
    def transact(self, which: bool, right: set[str], writes: dict[str, Any]) -> None:
        changing = any(value is not None or key in self.documents for key, value in writes.items())
        number = committed_revision(self.stores[which].transact({key: self.revision(key) for key in right}, writes))
        assert number == self.number + 1 if changing else number - self.number in {0, bool(writes)}
        self.number = number
        for key, value in writes.items():
            if value is not None or key in self.documents:
                self.changed_at[key] = self.number
            self.documents[key] = Document(value, self.number)
            if value is None:
                del self.documents[key]

    @rule(which=st.booleans(), key=KEYS, off=st.sampled_from([-1, 1, 2]), writes=st.dictionaries(KEYS, VALUES))
    def conflict(self, which: bool, key: str, off: int, writes: dict[str, Any]) -> None:
        assert self.stores[which].transact({key: self.revision(key) + off}, writes) == Conflict(key)

    @rule(which=st.booleans(), prefixes=PREFIXES)
    def read(self, which: bool, prefixes: tuple[str, ...]) -> None:
        found = {key: document for key, document in self.documents.items() if is_selected(key, prefixes)}
        assert self.stores[which].read(prefixes) == Snapshot(found, self.number)

    @rule(which=st.booleans(), prefixes=PREFIXES, ago=st.integers(0, 4))
    def changed(self, which: bool, prefixes: tuple[str, ...], ago: int) -> None:
        since = max(self.number - ago, self.base)
        newer = any(is_selected(key, prefixes) for key, revision in self.changed_at.items() if revision > since)
        if newer and not self.own_location.reports_changes_at_once:
            wait_until(lambda: self.stores[which].has_changed(since, prefixes))
        elif self.own_location.reports_changes_at_once:
            assert self.stores[which].has_changed(since, prefixes) == newer

    @rule()
    def reopen(self) -> None:
        self.stores[0].close()
        self.stores[0] = self.own_location.open()


def test_it_does_what_a_dict_does(location: StoreLocation) -> None:
    machine = type("Machine", (DictModelMachine,), {"location": location})
    run_state_machine_as_test(machine, settings=settings(max_examples=location.max_examples, stateful_step_count=25))


# --------------------------------------------------------------------------------------------------------- changed


def test_has_changed_reports_writes_of_this_process(store: Store) -> None:
    new = read_snapshot(store).revision
    assert not store.has_changed(new, ("",))
    a = commit(store, {"a": 1})
    wait_until(lambda: store.has_changed(new, ("",)))
    assert not store.has_changed(new, ("b",))
    b = commit(store, {"b": 1})
    wait_until(lambda: store.has_changed(new, ("b",)))
    assert not store.has_changed(a, ("a",))
    removed = commit(store, {"a": None})
    commit(store, {"a": None})
    wait_until(lambda: store.has_changed(b, ("a",)))
    assert not store.has_changed(removed, ("a",))


CHILD = """
import os, signal, sys, time
from pathlib import Path
from hacore.node.stores import etcd
from hacore.proxmox import pmxcfs
from hacore_lab.local import sqlite
from hacore.core.protocol.store_requests import Committed

store, name = eval(sys.argv[1]), sys.argv[2]
"""

WRITE_ONE = "store.transact({}, {name: 1})"
REMOVE_ONE = "store.transact({}, {name: None})"

INCREMENT = """
done = 0
while done < 50:
    counter = store.read(("counter",))["counter"]
    done += isinstance(store.transact({"counter": counter.revision}, {"counter": counter.value + 1}), Committed)
"""

INTERRUPT_PARENT = """
while True:
    time.sleep(0.001)
    os.kill(int(name), signal.SIGUSR1)
"""


@contextmanager
def spawn_all(program: str, location: StoreLocation, *names: str) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Yield one process per name; those left at the end are killed."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    command = python_words(CHILD + program, location.open_expression())
    children = [subprocess.Popen([*command, name], env=environment) for name in names]
    try:
        yield children
    finally:
        for child in children:
            child.kill()
            child.wait()


def test_changed_sees_other_processes_and_ignores_other_prefixes(location: StoreLocation, store: Store) -> None:
    mine = commit(store, {"mine/a": 1, "other/a": 1})
    assert not store.has_changed(mine, ("mine/",))
    with spawn_all(WRITE_ONE, location, "other/b") as [child]:
        assert child.wait() == 0
    wait_until(lambda: store.has_changed(mine, ("other/",)))
    assert not store.has_changed(mine, ("mine/",))
    with spawn_all(REMOVE_ONE, location, "mine/a") as [child]:
        assert child.wait() == 0
    wait_until(lambda: store.has_changed(mine, ("none", "mine/")))
    assert store.has_changed(mine, ("mine/",))
    assert not store.has_changed(mine + 2, ("",))
    assert not store.has_changed(mine, ())


# ------------------------------------------------------------------------------------------------------ many at once


def test_no_update_is_lost_between_processes(location: StoreLocation, store: Store) -> None:
    first = commit(store, {"counter": 0})
    with spawn_all(INCREMENT, location, *"abcd") as children:
        assert [child.wait() for child in children] == [0] * 4
    assert read_snapshot(store, "counter")["counter"] == Document(200, first + 200)


def test_threads_share_a_store(store: Store) -> None:
    first = commit(store, {"counter": 0})

    def increment(_: int) -> None:
        done = 0
        while done < 25:
            counter = read_snapshot(store, "counter")["counter"]
            done += isinstance(store.transact({"counter": counter.revision}, {"counter": counter.value + 1}), Committed)

    map_in_parallel(increment, range(4))
    assert read_snapshot(store, "counter")["counter"] == Document(100, first + 100)


class InterruptionError(Exception):
    pass


def test_interrupted_transaction_is_whole_and_the_next_one_works(location: StoreLocation, store: Store) -> None:
    armed, interrupted, number = False, 0, 0

    def interrupt(*_: object) -> None:
        nonlocal armed, interrupted
        if armed:
            armed = False
            interrupted += 1
            raise InterruptionError

    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with closing(location.open()) as another, spawn_all(INTERRUPT_PARENT, location, str(os.getpid())):
            while interrupted < location.max_examples:
                number += 1
                with suppress(InterruptionError):
                    armed = True
                    commit(store, {"left": number, "right": number})
                    armed = False
                revision = commit(another, {"another": number})
                assert commit(store, {}) >= revision
    finally:
        signal.signal(signal.SIGUSR1, before)
    found = read_snapshot(store, "")
    assert found["left"] == found["right"]


# ------------------------------------------------------------------------------------------------------- its own end


def test_closed_store_is_unavailable(store: Store) -> None:
    one = commit(store, {"a": 1})
    store.close()
    store.close()
    assert store.read(("",)) == store.transact({}, {"a": 2}) == Unavailable("this process has closed the store")
    assert not store.has_changed(one - 1, ("",))


def test_store_is_not_used_across_a_fork(store: Store) -> None:
    child = os.fork()
    if child == 0:
        try:
            store.read(("",))
        except RuntimeError:
            os._exit(7)
        finally:
            os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
