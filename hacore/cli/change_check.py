"""The check before ``hacore set`` changes a service: the new configuration must not run on another node already.

The command stores the configuration as a proposal next to the current one, and the LRMs search for it as for a new
service. No service is ever started with a proposal, so a command that is killed changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click
from msgspec.structs import replace

from hacore.cli import wait
from hacore.cli.documents import read, update
from hacore.cli.service_options import changed_start_settings
from hacore.devices.store import Store
from hacore.manager.documents import PROPOSAL_PREFIX, RESOURCES, Resource, resources_of, status_of
from hacore.manager.new_services import collect_reports
from hacore.protocol.requests import Snapshot

REPORT_TIMEOUT_S = 30.0
CHECKED_TYPES = ("ocf:", "unit:", "group:")
"""Types whose configuration determines which instance is managed. The other types identify it by the service's id."""


def is_check_needed(snapshot: Snapshot, sid: str, new: Resource) -> bool:
    """Whether the change must be checked. A service without a record is checked by the master, as a new one."""
    from hacore.devices.resources import list_exclusive_uses

    if new.state == "ignored" or sid not in status_of(snapshot).services or not sid.startswith(CHECKED_TYPES):
        return False
    old = resources_of(snapshot)[sid]
    if not new.member_ids() and (used := list_exclusive_uses(sid, new.config)) != [sid]:
        return used != list_exclusive_uses(sid, old.config)
    return bool(changed_start_settings(old, new))  # with other agents, any parameter may name the instance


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
        return wait.Progress("", done=all(_collect_reports(snapshot, resource).values()) or None)

    def remove_proposal(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot).items()
        return {other: without_proposal(it) if it.proposal_id == proposal_id else it for other, it in configured}

    seen = read(store)
    if not is_check_needed(seen, sid, make_change(seen)):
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


def require_absent_elsewhere(snapshot: Snapshot, sid: str, new: Resource) -> None:
    """Raise ClickException unless every other node in operation has reported that ``new`` does not run there."""
    stored = resources_of(snapshot)[sid]
    if not stored.proposal_id or stored.proposed_config != new.config:
        raise click.ClickException(f"{sid} was changed by another command meanwhile; run this one again")
    reports = _collect_reports(snapshot, stored)
    override = "if you are sure that it does not run there, add --no-check"
    for answer, problem in (
        ("running", f"already runs on {{}}; stop it there, or {override}"),
        ("unknown", f"could not be checked on {{}}; see the log of hacore there, or {override}"),
        ("", f"was not checked in time on {{}}; see `hacore status`, or {override}"),
    ):
        if nodes := ", ".join(node for node, report in reports.items() if report == answer):
            raise click.ClickException(f"{sid} was not changed, because its new configuration {problem.format(nodes)}")


def _collect_reports(snapshot: Snapshot, resource: Resource) -> dict[str, str]:
    return collect_reports(snapshot, status_of(snapshot), resource.proposal_id, resource.node)
