"""May a service be taken from the node with which it is registered outside hacore, as a guest of Proxmox VE is?"""

from __future__ import annotations

from collections.abc import Callable, Collection


def find_holder(node: str, owner: str, released_by: Collection[str], read_status: Callable[[str], str | None]) -> str:
    """Return the ``owner`` if the service may run there, so that ``node`` must not take it; else "".

    ``released_by`` are the nodes on which hacore has ended the service. It may have been started again by hand, which
    only a node that is online can show: ``read_status`` returns None for any other. That a node is offline releases
    nothing, because its guests keep running.
    """
    if owner in {"", node}:
        return ""
    return "" if owner in released_by and read_status(owner) in {None, "stopped"} else owner
