"""The pools of stored services that ZFS does not protect: see :mod:`hacore.core.documents.pool_protection`."""

from __future__ import annotations

from collections.abc import Iterator

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, WarningCode
from hacore.core.documents.pool_protection import explain_unprotected, read_pool_reports


def check_pools(view: ClusterView, sid: str, node: str) -> Iterator[Condition]:
    """Yield the first unprotected pool of the service, whose node is ``node``."""
    resource = view.resources.get(sid)
    if resource is None:
        return
    managed = view.describe(sid, resource.config).holds if view.describe else ()
    for name in (*managed, *resource.holds):
        kind, _, pool = name.partition(":")
        if kind == "pool" and (reason := explain_unprotected(pool, node, read_pool_reports(view.snapshot))):
            problem = f"ZFS would let two nodes import the pool of {sid}"
            yield WarningCode.POOL_UNPROTECTED(sid, problem, reason.advice, cause=reason.text)
            return
