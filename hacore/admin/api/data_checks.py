"""Refuse the new services and the moves that would leave data behind, or mount a disk on two nodes."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hacore.core.documents.local_data import advise_on_local_data, describe_local_data, name_places
from hacore.core.errors import RefusedError
from hacore.core.manager.placement.filters import LATE_MOUNT, Placement
from hacore.core.operations.driver import ServiceError

if TYPE_CHECKING:
    from hacore.admin.api.configuration import Draft


def refuse_local_data(draft: Draft, sid: str, companions: Iterable[str], home: Path, node: str) -> None:
    """Raise RefusedError if this machine shows that a new service keeps data on a node's own disks."""
    from hacore.services.data_search import DataSearch, list_moving_holds
    from hacore.services.local_host import open_service

    resource = draft.services[sid]
    places = []
    with suppress(ServiceError):  # its node reports the data later
        search = DataSearch(open_service(sid, resource.config, home, node, resource.holds), home)
        places = search.find_local(list_moving_holds(draft.services, companions))
    if places:
        raise RefusedError(
            f"{sid} is refused, because it keeps data in {name_places(places)}, which a move or a failover would leave "
            "behind; put the data on a shared disk, and name that with --disk; or if the data may stay behind, add "
            "--local-data, which in a cluster file is `local_data = true`"
        )


def find_data_left_behind(placement: Placement, moved: Iterable[str]) -> dict[str, str]:
    """Return those of these services and their companions whose move needs an override, each with the reason."""
    sids = {companion for sid in moved for companion in placement.rules.companions(sid)}
    return {
        sid: f"{describe_local_data(sid, placement.local_data[sid])}; {advise_on_local_data(sid)}"
        for sid in sorted(sids & placement.local_data.keys())
    }


def refuse_leaving_data(placement: Placement, moved: Iterable[str]) -> None:
    """Raise RefusedError for the first result of :func:`find_data_left_behind`."""
    for reason in find_data_left_behind(placement, moved).values():
        raise RefusedError(f"nothing is moved, because {reason}; or repeat this command with --leave-data")


def list_drained(placement: Placement, node: str) -> list[str]:
    """Return the services that only a drain would move away from the node."""
    started = (sid for sid, record in placement.records.items() if record.node == node and placement.is_wanted(sid))
    return sorted(started) if node in placement.lasting_nodes else []


def refuse_late_mounts(placement: Placement, node: str) -> None:
    """Raise RefusedError if late mounts leave a service of this node no other node to go to."""
    for sid in list_drained(placement, node):
        targets = placement.candidates(sid) - {node}
        if targets and not LATE_MOUNT.keep(placement, sid, targets):
            raise RefusedError(f"nothing is moved, because {LATE_MOUNT.explain(placement, sid, min(targets))}")
