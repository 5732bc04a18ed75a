"""The data that old releases have written, and a migration without a master."""

import json
from collections.abc import Iterator

from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.stored_format import format_of, plan_migration_step
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Snapshot, Transact
from hacore.node.stores import Store
from tests.support.repository import ROOT

FIXTURES = ROOT / "tests/fixtures/formats"
RELEASES = ("0.3.0", "0.3.0-then-0.4.0", "0.4.0")


def load_store(store: Store, release: str) -> None:
    """Write the documents of a release's store, in their original order."""
    for line in (FIXTURES / release / "store.jsonl").read_text().splitlines():
        _, key, value = json.loads(line)
        assert isinstance(store.transact({}, {key: value}), Committed)


def read_all(store: Store) -> Snapshot:
    snapshot = store.read(("",))
    assert isinstance(snapshot, Snapshot)
    return snapshot


def read_values(store: Store) -> dict[str, JSON]:
    return {key: document.value for key, document in read_all(store).documents.items()}


def take_steps(store: Store) -> Iterator[Transact]:
    """Migrate the store, and yield each transaction after its commit."""
    while format_of(read_all(store)).complete < FORMAT:
        step = plan_migration_step(read_all(store))
        assert isinstance(store.transact(step.checks, step.writes), Committed)
        yield step
