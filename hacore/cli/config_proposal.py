"""The check before ``hacore set`` changes a service: the new configuration must not run on another node already.

The command stores the configuration as a proposal next to the current one, and the LRMs search for it as for a new
service. No service is ever started with a proposal, so a command that is killed changes nothing. The master
does the same search for changes that were written in another way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from hacore.api.store_access import describe_service, read, update
from hacore.cli import wait
from hacore.documents.schema import PROPOSAL_PREFIX, RESOURCES, Resource, resources_of
from hacore.drivers.stores import Store
from hacore.manager.change_rules import collect_proposal_reports, is_search_needed
from hacore.protocol.requests import Snapshot

REPORT_TIMEOUT_S = 30.0


@contextmanager
def propose(store: Store, sid: str, make_change: Callable[[Snapshot], Resource]) -> Iterator[None]:
    """Propose the change if it must be checked, and wait for the reports. The proposal ends with the context."""
    proposal_id = ""

    def add_proposal(snapshot: Snapshot) -> dict[str, Resource]:
        nonlocal proposal_id
        configured, new = resources_of(snapshot), make_change(snapshot)
        proposal_id = f"{PROPOSAL_PREFIX}{snapshot.revision}"
        return {**configured, sid: replace(configured[sid], proposed_config=new.config, proposal_id=proposal_id)}

    def check_progress(snapshot: Snapshot) -> wait.Progress:
        resource = resources_of(snapshot).get(sid)
        if resource is None or resource.proposal_id != proposal_id:
            return wait.Progress("", done=False)
        return wait.Progress("", done=all(collect_proposal_reports(snapshot, resource).values()) or None)

    def remove_proposal(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot).items()
        return {other: without_proposal(it) if it.proposal_id == proposal_id else it for other, it in configured}

    seen = read(store)
    if not is_search_needed(seen, sid, make_change(seen), describe_service):
        yield
        return
    update(store, RESOURCES, add_proposal)
    try:
        wait.follow(store, check_progress, REPORT_TIMEOUT_S)
        yield
    finally:
        update(store, RESOURCES, remove_proposal)


def without_proposal(resource: Resource) -> Resource:
    return replace(resource, proposed_config={}, proposal_id="")
