"""What a waiting command says about the stops that have ended with a kill."""

from __future__ import annotations

from collections.abc import Iterator

from hacore.admin.explain.cluster_view import ClusterView


def describe_kills(before: ClusterView, view: ClusterView) -> Iterator[str]:
    """Yield a warning for each kill that a node has reported since ``before``.

    That includes other services than the command's own, because it may stop their dependents and companions, too.
    """
    for node, lrm in sorted(view.lrms.items()):
        for sid, kills in sorted(lrm.kills.items()):
            known = before.lrms[node].kills.get(sid, []) if node in before.lrms else []
            for kill in kills:
                if kill not in known:
                    subject = sid if kill.part == sid else f"{kill.part} of {sid}"
                    yield f"warning: {subject} was killed on {node}, because {kill.cause}; unsaved data may be lost"
