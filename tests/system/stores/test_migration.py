"""A migration on each kind of store: its steps fit into a transaction, and any of them can be interrupted."""

from contextlib import closing
from itertools import count, islice

import pytest

from hacore.core.documents.document_keys import RESOURCES, STATUS, UPDATE
from hacore.core.documents.stored_format import plan_migration_step
from hacore.core.protocol.store_requests import Conflict
from hacore.node.stores import Store
from tests.support.old_formats import load_store, read_all, read_values, take_steps
from tests.support.store_locations import StoreLocation, commit


def test_migration_continues_after_each_write(location: StoreLocation, store: Store) -> None:
    """A write without an answer may also take effect later, or be repeated."""
    load_store(store, "0.3.0-then-0.4.0")
    old = read_values(store)
    list(take_steps(store))
    expected = read_values(store)
    for done in count(1):
        changed = {key for key in old | read_values(store) if old.get(key) != expected.get(key)}
        commit(store, {key: old.get(key) for key in changed})
        steps = list(islice(take_steps(store), done))
        if len(steps) < done:
            break
        with closing(location.open()) as successor:
            list(take_steps(successor))
        assert all(isinstance(store.transact(step.checks, step.writes), Conflict) for step in steps)
        assert read_values(store) == expected
    assert done > 4


def test_more_documents_than_etcd_takes_at_once_are_migrated(store: Store) -> None:
    for hundred in range(3):
        commit(store, {f"upgraded/node{hundred}-{number}": "boot" for number in range(100)})
    services = {f"proc:s{number}": {"node": "a", "lock": "backup", "comment": "x" * 100} for number in range(2000)}
    commit(store, {RESOURCES: services})
    list(take_steps(store))
    values = read_values(store)
    assert values.keys() == {"format", STATUS, RESOURCES}
    assert values[RESOURCES].keys() == services.keys()


@pytest.mark.parametrize("change", [{UPDATE: {"node": "node1"}}, {"members": ["node1", "node2", "node3", "node5"]}])
def test_rollback_or_new_node_overtakes_the_first_step(store: Store, change: dict[str, object]) -> None:
    load_store(store, "0.4.0")
    step = plan_migration_step(read_all(store))
    commit(store, change)
    assert isinstance(store.transact(step.checks, step.writes), Conflict)


def test_change_of_an_operator_is_not_overwritten(store: Store) -> None:
    load_store(store, "0.4.0")
    next(take_steps(store))
    step = plan_migration_step(read_all(store))
    commit(store, {RESOURCES: read_values(store)[RESOURCES] | {"proc:new": {"node": "node1"}}})
    assert isinstance(store.transact(step.checks, step.writes), Conflict)
    list(take_steps(store))
    assert "proc:new" in read_values(store)[RESOURCES]
