"""The check before a service is changed: the new configuration must not run on another node already.

The caller stores the configuration as a proposal next to the current one, and the LRMs search for it as for a new
service. No service is ever started with a proposal, so a caller that is killed changes nothing. The master
does the same search for changes that were written in another way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from hacore.api.goals import Progress
from hacore.api.operation import follow
from hacore.api.store_access import StoreConnection, describe_service, read, update
from hacore.documents.schema import PROPOSAL_PREFIX, RESOURCES, Resource, resources_of
from hacore.manager.dry_run import collect_proposal_reports, is_search_needed
from hacore.protocol.requests import Snapshot

REPORT_TIMEOUT_S = 30.0


@contextmanager
def propose(cluster: StoreConnection, sid: str, make_change: Callable[[Snapshot], Resource]) -> Iterator[None]:
    """Propose the change if it must be checked, and wait for the reports. The proposal ends with the context."""
    proposal_id = ""

    def add_proposal(snapshot: Snapshot) -> dict[str, Resource]:
        nonlocal proposal_id
        configured, new = resources_of(snapshot), make_change(snapshot)
        proposal_id = f"{PROPOSAL_PREFIX}{snapshot.revision}"
        return {**configured, sid: replace(configured[sid], proposed_config=new.config, proposal_id=proposal_id)}

    def check_progress(snapshot: Snapshot) -> Progress:
        resource = resources_of(snapshot).get(sid)
        if resource is None or resource.proposal_id != proposal_id:
            return Progress("", done=False)
        return Progress("", done=all(collect_proposal_reports(snapshot, resource).values()) or None)

    def remove_proposal(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot).items()
        return {name: without_proposal(old) if old.proposal_id == proposal_id else old for name, old in configured}

    seen = read(cluster.store)
    if not is_search_needed(seen, sid, make_change(seen), describe_service):
        yield
        return
    update(cluster.store, RESOURCES, add_proposal)
    try:
        follow(cluster, check_progress, REPORT_TIMEOUT_S)
        yield
    finally:
        update(cluster.store, RESOURCES, remove_proposal)


def without_proposal(resource: Resource) -> Resource:
    return replace(resource, proposed_config={}, proposal_id="")
