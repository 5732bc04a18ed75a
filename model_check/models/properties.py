"""The formulas of the safety properties, and of what must be possible, over the state of the model.

The same formulas are explored and proved. Names and sentences are those of
:mod:`hacore.core.protocol.properties`; liveness is in :mod:`model_check.models.liveness`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from hacore.core.protocol import properties
from model_check.language.expr import Expr, implies
from model_check.language.model import Context, Model
from model_check.models.cached_writes import has_late_write
from model_check.models.configs import ModelConfig
from model_check.models.fields import STARTING_JOBS, Cluster, ClusterModel


@dataclass(frozen=True)
class Property:
    """A named property, as a sentence and as a formula."""

    name: str
    sentence: str
    holds: Callable[..., Expr]
    """Is called with the state. It must hold for all elements that its further parameters stand for."""

    def formula(self, model: Model) -> Expr:
        return self.formula_in(model.state())

    def formula_in(self, c: Context) -> Expr:
        return c.every(partial(self.holds, c))


def list_formulas(model: Model, claimed: Iterable[Property]) -> dict[str, Expr]:
    return {prop.name: prop.formula(model) for prop in claimed}


def has_copy(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service runs on the node, and is no leftover of a variant."""
    return c.runs[n, s] & ~c.is_leftover(n, s)


def runs_managed(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service runs on the node, except after a move without hacore that its record has yet to follow."""
    return has_copy(c, n, s) & (c.holder[s] != n) & (c.moved_to[s] != n)


def has_anything(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the node has a copy of the service, a write of it, or anything that may start it without a request."""
    may_act = c.has_worker(n, s) | c.job_pending[n, s] | c.kept[n, s] | c.stray_start[n, s]
    return c.runs[n, s] | has_late_write(c, n, s) | may_act


def is_such_job(c: Cluster, n: Expr, s: Expr, job: Expr, *kinds: str) -> Expr:
    """Whether a job is of one of these kinds. A leftover's start does not count, but its live move does."""
    return job.isin(*kinds) & ~(c.is_leftover(n, s) & (job == "start"))


def halts_without_shutdown(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether a worker stops the service without a request, although its node does not shut down."""
    return c.has_worker(n, s) & (c.worker_job[n, s] == "halt") & (c.requested_exit[n] != "shutdown")


def single_owner(c: Cluster, s: Expr, n: Expr, k: Expr) -> Expr:
    return (n == k) | ~has_copy(c, n, s) | (~has_copy(c, k, s) & (c.unmanaged_copy[s] != k))


def no_late_write(c: Cluster, n: Expr, s: Expr) -> Expr:
    is_free = c.state[s].isin("recovery", "stopped", "request_start")
    is_kept = ((c.node_of[s] == n) & ~is_free) | (c.holder[s] == n)
    may_arrive = has_late_write(c, n, s) & ~c.is_leftover(n, s)
    return implies(may_arrive, is_kept & c.every(lambda k: (k == n) | ~has_copy(c, k, s)))


def fence_before_recover(c: Cluster, s: Expr) -> Expr:
    def starting(n: Expr) -> Expr:
        return c.has_worker(n, s) & is_such_job(c, n, s, c.worker_job[n, s], *STARTING_JOBS)

    return implies(c.state[s] == "recovery", c.every(lambda n: ~runs_managed(c, n, s) & ~starting(n)))


def has_one_token(c: Cluster) -> Expr:
    return c.every(lambda m, j: (m == j) | ~c.token_current[m] | ~c.token_current[j])


def one_master(c: Cluster) -> Expr:
    return has_one_token(c) & ~c.stale_write


def has_current_worker(c: Cluster, n: Expr, s: Expr) -> Expr:
    return c.has_worker(n, s) & c.worker_current[n, s]


def frozen_untouched(c: Cluster, s: Expr) -> Expr:
    def touched(n: Expr) -> Expr:
        return has_current_worker(c, n, s) | c.job_current[n, s] | halts_without_shutdown(c, n, s)

    return implies(c.state[s] == "freeze", c.every(lambda n: ~touched(n)) & c.target[s].is_none())


def arriving(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service is being moved here while it runs, or has been and the master does not know it yet."""
    return (c.target[s] == n) & c.state[s].isin("migrate", "fence")


def node_guarded(c: Cluster, n: Expr) -> Expr:
    def may_release(s: Expr) -> Expr:
        untouched = (c.node_of[s] == n) & c.state[s].isin("freeze", "new")
        return ~c.has_worker(n, s) & (~runs_managed(c, n, s) | untouched | arriving(c, n, s))

    return c.armed[n] | c.every(may_release)


def ack_once(c: Cluster, n: Expr, s: Expr) -> Expr:
    busy = has_current_worker(c, n, s) & (c.worker_job[n, s] != "watch") & (c.state[s] != "stopped")
    return implies(busy, ~c.has_outcome(n, s) & ~c.is_answered(s))


def error_untouched(c: Cluster, s: Expr) -> Expr:
    def touched(n: Expr) -> Expr:
        has_acted = ~c.worker[n, s].isin("none", "begin") & c.worker_current[n, s]
        return halts_without_shutdown(c, n, s) | has_acted

    return implies(c.state[s] == "error", c.every(lambda n: ~touched(n)))


def one_place(c: Cluster, s: Expr, n: Expr) -> Expr:
    return implies(runs_managed(c, n, s), (c.node_of[s] == n) | (c.target[s] == n))


SAFETY_PROPERTIES = (
    Property(*properties.SINGLE_OWNER, single_owner),
    Property(*properties.FENCE_BEFORE_RECOVER, fence_before_recover),
    Property(*properties.ONE_MASTER, one_master),
    Property(*properties.FROZEN_UNTOUCHED, frozen_untouched),
    Property(*properties.NODE_GUARDED, node_guarded),
    Property(*properties.ACK_ONCE, ack_once),
    Property(*properties.ERROR_UNTOUCHED, error_untouched),
    Property(*properties.ONE_PLACE, one_place),
    Property(*properties.NO_LATE_WRITE, no_late_write),
)


def no_needless_reset(c: Cluster, n: Expr) -> Expr:
    """No deadline of a node passes that was connected ever since it sent the renewal that the deadline rests on, and
    that no master had given up as lost by then."""
    return (c.reset_justified[n] != "no") | ~c.armed[n] | c.is_deadline_ahead(n)


NO_NEEDLESS_RESET = Property(*properties.NO_NEEDLESS_RESET, no_needless_reset)
"""Only a model with fault episodes knows whether a node is connected: :mod:`model_check.models.fault_episodes`."""


def list_checked(config: ModelConfig) -> tuple[Property, ...]:
    """Return the safety properties that an exploration of the configuration checks."""
    return (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET) if config.fault_episodes else SAFETY_PROPERTIES


def add_safety(model: ClusterModel) -> ClusterModel:
    """Add the safety properties to a model's invariants, and return the model."""
    model.invariants |= list_formulas(model, list_checked(model.config))
    return model


# ------------------------------------------------------------------------------------------------- reachability


def is_elsewhere(c: Cluster) -> Expr:
    return c.some(lambda s, n: (n != 0) & (c.node_of[s] == n) & (c.state[s] == "started") & c.runs[n, s])


def is_thawed(c: Cluster) -> Expr:
    """Whether an LRM that had requested its release guards its services again, and none is frozen."""

    def guards(n: Expr) -> Expr:
        asked = (c.generation[n] != 0) & (c.mode[n] == "active") & (c.requested_exit[n] == "none")
        thawed = c.every(lambda s: c.runs[n, s] & (c.state[s] == "started"))
        return asked & thawed & (c.lrm[n] == "active.working")

    return c.some(guards) & (c.disarm == "armed")


def has_lrm_exited(c: Cluster) -> Expr:
    def runs_on(n: Expr) -> Expr:
        return c.some(lambda s: (c.state[s] == "freeze") & c.runs[n, s])

    return c.some(lambda n: (c.lrm[n] == "exited") & ~c.armed[n] & runs_on(n))


def is_disarmed(c: Cluster) -> Expr:
    frozen = c.some(lambda s: (c.state[s] == "freeze") & c.some(lambda n: c.runs[n, s]))
    return frozen & (c.disarm == "disarmed")


def is_emptied(c: Cluster) -> Expr:
    return is_elsewhere(c) & c.some(lambda n: c.lrm[n] == "maintenance.empty")


def is_overtaken(c: Cluster) -> Expr:
    writes = c.some(lambda m: c.token_current[m] & c.granted[m] & (c.crm[m] == "master.write_answered"))
    return writes & c.some(lambda m: ~c.token_current[m] & (c.crm[m] == "master.writing"))


def has_batch_of_starts(c: Cluster) -> Expr:
    def is_chosen(n: Expr, s: Expr) -> Expr:
        return c.job_pending[n, s] & (c.job_kind[n, s] == "start") & ~c.runs[n, s]

    return c.some(lambda n, s: is_chosen(n, s) & c.some(lambda t: (t != s) & is_chosen(n, t)))


REACHABILITY_PROPERTIES = {
    prop.name: prop
    for prop in (
        Property(*properties.RECOVERY, is_elsewhere),
        Property(*properties.UPDATE, has_lrm_exited),
        Property(*properties.DISARM, is_disarmed),
        Property(*properties.THAW, is_thawed),
        Property(*properties.MOVE, is_elsewhere),
        Property(*properties.MAINTENANCE, is_emptied),
        Property(*properties.NEW_MASTER, is_overtaken),
        Property(*properties.BATCH, has_batch_of_starts),
    )
}
"""States that must be reachable in the configurations that name them (:attr:`ModelConfig.reaches`)."""
