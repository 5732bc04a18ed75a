"""Fault episodes: a node is either connected or hit by faults, so that properties can speak of healthy nodes.

In most configurations any call may fail at any moment, and any daemon may pause for ever. So nothing is guaranteed to
happen, and no watchdog reset is ever needless. With ``fault_episodes``, each node is in one of two conditions:

- During a fault episode, none of the node's calls is answered, its LRM may be arbitrarily slow, the node may lose
  power, and masters may presume it lost. Once they do, they presume so until the episode ends.
- Otherwise the node is *connected*: its calls are answered, masters see it, and its LRM is prompt. Time passes only if
  the LRM has ended a round since the last tick, so a round takes less than two ticks.

Episodes begin and end at any moment; a single lost answer is a short episode. A CRM dies only while some node has an
episode. No other CRM can take the lock from a live master, and calls of CRMs are always answered, but CRMs may pause.

With ``defects``, an episode is that of a node which is alive but cannot work: its calls are all answered, so its LRM
can still renew the lock.
"""

from __future__ import annotations

from model_check.language.expr import FALSE, TRUE, Expr, ite
from model_check.models.fields import Cluster, ClusterModel, faults_allowed, is_marked
from model_check.models.rows import UNKNOWN, ThreeValued


def fault_possible(c: Cluster, n: Expr) -> Expr:
    """Whether a fault may hit this node now."""
    return (c.fault[n] != "none") if c.config.fault_episodes else faults_allowed(c, n)


def fault_possible_anywhere(c: Cluster) -> Expr:
    """Whether a fault may hit some part of the cluster now."""
    return c.some(lambda n: c.fault[n] != "none") if c.config.fault_episodes else TRUE


def lrm_call_conditions(c: Cluster, n: Expr) -> tuple[Expr, Expr]:
    """Return when the calls of this node's LRM may be answered, and when they may fail."""
    if c.config.defects:
        return TRUE, FALSE
    return (c.fault[n] == "none") if c.config.fault_episodes else TRUE, fault_possible(c, n)


def presumed_lost(c: Cluster, n: Expr) -> ThreeValued:
    """Whether a master presumes the node lost. Where faults are possible, it may be wrong."""
    if not c.has("suspect"):
        return ThreeValued(FALSE, FALSE)
    return ThreeValued(fault_possible(c, n), c.fault[n] == "presumed_lost" if c.config.fault_episodes else FALSE)


def seen_online(c: Cluster, n: Expr) -> ThreeValued:
    """Whether a master has seen the node recently."""
    return ThreeValued(c.fault[n] != "presumed_lost" if c.config.fault_episodes else TRUE, ~presumed_lost(c, n).may)


def manager_lock_available(c: Cluster, m: Expr) -> ThreeValued:
    """Whether a CRM may take the manager lock."""
    if not c.config.fault_episodes:
        return UNKNOWN
    return ThreeValued.of(~c.some(lambda j: (j != m) & c.token_current[j]))


def add_actions(model: ClusterModel) -> None:
    if not model.config.fault_episodes:
        return

    @model.event
    def node_is_cut_off(c: Cluster, n: Expr) -> None:
        c.when(c.fault[n] == "none", faults_allowed(c, n))
        c.fault[n] = "cut_off"
        c.reset_justified[n] = "yes"

    @model.event_if("suspect")
    def node_is_presumed_lost(c: Cluster, n: Expr) -> None:
        c.when(c.fault[n] == "cut_off")
        c.fault[n] = "presumed_lost"

    @model.event
    def node_is_back(c: Cluster, n: Expr) -> None:
        c.when(c.fault[n] != "none")
        c.fault[n] = "none"


# ---------------------------------------------------------------------------------------------- pace of LRMs


def on_tick(c: Cluster) -> None:
    """Time may pass only if the LRM of every connected node has ended a round since the last tick."""
    if c.config.fault_episodes:
        c.when(c.every(lambda n: (c.fault[n] != "none") | ~c.round_due[n] | (c.lrm[n] == "exited")))
        c.round_due[:] = True


def on_round_end(c: Cluster, n: Expr) -> None:
    if c.config.fault_episodes:
        c.round_due[n] = False


# ------------------------------------------------------------------------------------------- needless resets


def on_renewal_granted(c: Cluster, n: Expr) -> None:
    """The next deadline rests on a renewal that was sent while connected; no master had marked the node by then."""
    if c.config.fault_episodes:
        c.reset_justified[n] = ite(
            (c.reset_justified[n] == "yes") & ~_marked_or_planned(c, n),
            "until_deadline_moves",
            c.reset_justified[n],
        )


def on_deadline_moved(c: Cluster, n: Expr) -> None:
    if c.config.fault_episodes:
        c.reset_justified[n] = ite(c.reset_justified[n] == "until_deadline_moves", "no", c.reset_justified[n])


def _marked_or_planned(c: Cluster, n: Expr) -> Expr:
    """Whether the node is marked for fencing, or a master is about to mark it."""
    marking_rows = [row.id for row in c.model.tables["service"].rows if row.target == "fence"]
    planned = c.some(lambda m: (c.plan_node[m] == n) & c.plan[m].isin(*marking_rows))
    return is_marked(c, n) | planned
