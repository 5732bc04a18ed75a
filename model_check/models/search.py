"""The search that precedes the first start of a new service, which may already run on another node without hacore.

With the event ``runs_elsewhere``, a service may have such an *unmanaged copy* when it is configured. Each other node
answers the search in a step of its own, at any time or never, and an answer counts only for its request.

The master does not wait for a lost node whose lock has ended. The assumption *Other starters* excludes a copy on such a
node, so one step stands for both the answer *absent* and that excuse.
"""

from __future__ import annotations

from hacore.core.protocol.tables.service_table import RECORD_ARRIVAL, RUNS_NOWHERE_ELSE
from model_check.language.expr import Expr
from model_check.models.fields import Cluster
from model_check.models.meaning import Meaning
from model_check.models.rows import UNKNOWN, Truth, unknown_if

SEARCH = Meaning("The other nodes search for a new service.")
SEARCH.reference("unmanaged_copy", "s", "Another node on which the new service runs.", to="n")
SEARCH.flag("searched", "ns", "The node has not found the service for its current request, or is excused.")
SEARCH.flag("arrived", "s", "The record notes that the service has come from another node.")


@SEARCH.fact(RUNS_NOWHERE_ELSE)
def runs_nowhere_else(c: Cluster, s: Expr) -> Truth:
    """For a registered service, the registration may replace the answers."""
    if not c.has("runs_elsewhere"):
        return UNKNOWN
    is_complete = c.every(lambda k: (c.node_of[s] == k) | c.searched[k, s])
    return unknown_if(is_complete | c.arrived[s] | (c.followed[s] & c.registered[s]))


@SEARCH.on(RECORD_ARRIVAL)
def record_arrival(c: Cluster, s: Expr) -> None:
    c.arrived[s] = c.has("runs_elsewhere")


@SEARCH.event(only_with="runs_elsewhere")
def service_runs_elsewhere(c: Cluster, n: Expr, s: Expr) -> None:
    """Choose the copy with which the service was configured. A registered service runs only at its holder."""
    is_untouched = c.startable_by_hand[s] & ~c.arrived[s] & c.every(lambda m: c.plan_service[m] != s)
    c.when(is_untouched, c.node_of[s] != n, ~c.searched[n, s], ~c.registered[s])
    c.when(c.unmanaged_copy[s].is_none(), c.every(lambda k: ~c.runs[k, s]))
    c.unmanaged_copy[s] = n


@SEARCH.event(only_with="runs_elsewhere")
def unmanaged_copy_ends(c: Cluster, s: Expr) -> None:
    c.when(~c.unmanaged_copy[s].is_none())
    c.unmanaged_copy[s] = None


@SEARCH.event(only_with="runs_elsewhere")
def search_finds_nothing(c: Cluster, n: Expr, s: Expr) -> None:
    c.when(c.state[s] == "new", c.node_of[s] != n, c.unmanaged_copy[s] != n)
    c.searched[n, s] = True
