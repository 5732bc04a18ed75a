"""The code keeps those rules of the model of holds that span several starts of a service."""

from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest

from hacore.core.documents.document_keys import HOLDS, OWNERS, RESOURCES
from hacore.core.operations.acquisition import acquire, acquire_names
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.job_requests import HoldView, Permit
from hacore.core.protocol.requests import run_requests
from hacore.core.protocol.store_requests import Committed, Document, Read, Snapshot, Transact
from hacore.interlock.hold_records import NAMES, HoldRequest, make_key, read_holds
from hacore.interlock.holdings import Holdings
from hacore.interlock.permits import Permits

SID = "proc:web"
STAY = 7


class Host:
    """A node that owns the service, and a store. The service has the record of the name ``old``, and does not run."""

    def __init__(self) -> None:
        owners: Any = {"awaited": [], "services": {SID: {"state": "guarded", "node": "a", "since": STAY}}}
        documents = {OWNERS: owners, RESOURCES: {SID: {"node": "a"}}, HOLDS: {make_key("old"): [SID, NAMES]}}
        self.snapshot = Snapshot({key: Document(value, STAY) for key, value in documents.items()}, STAY)
        self.permits = Permits()
        self.permits.accept(Permit(SID, 1, may_start=True, holds=HoldView(STAY, STAY, {make_key("old"): NAMES})))
        self.started = self
        self.unflushed = SimpleNamespace(has=lambda _: False)
        self.used: set[str] = set()
        self.before_write: list[Callable[[], object]] = []
        self.after_verification: list[Callable[[], object]] = []

    def has(self, _: str) -> bool:
        is_started = bool(self.used)
        if self.after_verification:
            self.after_verification.pop()()
        return is_started

    def list_exclusive_uses(self, _: str, config: dict[str, str]) -> list[str]:
        return [config["name"]]

    def write_holds(self, holdings: Holdings) -> None:
        if self.before_write:
            self.before_write.pop()()
        run_requests(holdings.write_waiting("a"), {Read: lambda _: self.snapshot, Transact: self._commit})

    def _commit(self, request: Transact) -> Committed:
        revision = self.snapshot.revision + 1
        written = {key: Document(value, revision) for key, value in request.writes.items()}
        self.snapshot = Snapshot({**self.snapshot.documents, **written}, revision)
        return Committed(revision)

    def start(self, name: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Try a start. ``meanwhile`` happens after it has got its holds, and before it has a start record."""
        host: Any = self
        with suppress(ServiceError), self.permits.changing(SID):
            acquire_names(host, self.permits, SID, {"name": name})
            meanwhile()
            self.used.add(name)

    def list_unrecorded(self) -> list[str]:
        return [name for name in self.used if make_key(name) not in read_holds(self.snapshot)]


def cancel() -> None:
    raise ServiceError("cancelled", SID)


def test_single_start_releases_the_earlier_name() -> None:
    host = Host()
    host.start("new")
    assert (host.used, [*read_holds(host.snapshot)]) == ({"new"}, [make_key("new")])


def test_release_of_a_cancelled_start_takes_nothing_from_the_next_start() -> None:
    host = Host()
    host.before_write.append(cancel)
    host.start("new")
    host.start("old")
    host.write_holds(host.permits.holdings)  # as for any other service
    assert (host.used, host.list_unrecorded()) == ({"old"}, [])


def test_start_releases_nothing_while_another_one_is_in_progress() -> None:
    host = Host()
    host.start("old", meanwhile=lambda: host.start("new"))
    assert (host.used, host.list_unrecorded()) == ({"old", "new"}, [])


@pytest.mark.parametrize("moment", ["after_verification", "before_write"])
def test_start_does_not_use_what_another_one_is_releasing(moment: str) -> None:
    host = Host()
    getattr(host, moment).append(lambda: host.start("old"))
    host.start("new")
    assert "new" in host.used
    assert host.list_unrecorded() == []


def test_empty_request_of_an_earlier_stay_does_not_revive_a_released_hold() -> None:
    host: Any = Host()
    host.start("new")
    host.permits.holdings.enqueue(HoldRequest(SID, NAMES, frozenset(), is_replacing=True), HoldView(STAY - 1, 1, {}))
    host.write_holds(host.permits.holdings)
    acquire(host, host.permits, HoldRequest(SID, NAMES, frozenset({make_key("old")})))
    assert make_key("old") in read_holds(host.snapshot)
