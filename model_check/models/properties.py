"""The formulas of the safety properties, and of what must be possible, over the state of the model.

The same formulas are explored, proved and printed for TLC. Names and sentences are those of
:mod:`hacore.core.protocol.properties`; liveness is in :mod:`model_check.models.liveness`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from hacore.core.protocol import properties
from model_check.language.model import Context, Expr, Model, every, implies, some
from model_check.models.fields import Dimensions

Formula = Callable[[Context, Dimensions], Expr]


@dataclass(frozen=True)
class Property:
    """A named property, as a sentence and as a formula."""

    name: str
    sentence: str
    formula: Formula


def runs_managed(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the service runs on the node, except after a move without hacore that its record has yet to follow."""
    runs: Expr = c.runs[n, s] & (c.holder[s] != n) & (c.moved_to[s] != n)
    return runs


def halts_without_shutdown(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether a worker stops the service without a request, although its node does not shut down."""
    halts: Expr = (c.worker[n, s] != "none") & (c.worker_job[n, s] == "halt") & (c.requested_exit[n] != "shutdown")
    return halts


def single_owner(c: Context, dims: Dimensions) -> Expr:
    node = dims.node
    return every(
        dims.service,
        lambda s: every(node, lambda n: every(node, lambda k: (n == k) | ~c.runs[n, s] | ~c.runs[k, s])),
    )


def no_late_write(c: Context, dims: Dimensions) -> Expr:
    def is_bound_to(n: Expr, s: Expr) -> Expr:
        is_free = c.state[s].isin("recovery", "stopped", "request_start")
        is_kept = ((c.node_of[s] == n) & ~is_free) | (c.holder[s] == n)
        return is_kept & every(dims.node, lambda k: (k == n) | ~c.runs[k, s])

    return every(dims.node, lambda n: every(dims.service, lambda s: implies(c.pending_write[n, s], is_bound_to(n, s))))


def fence_before_recover(c: Context, dims: Dimensions) -> Expr:
    def runs_nowhere(s: Expr) -> Expr:
        def starting(n: Expr) -> Expr:
            return (c.worker[n, s] != "none") & c.worker_job[n, s].isin("start", "migrate")

        return every(dims.node, lambda n: ~runs_managed(c, n, s) & ~starting(n))

    return every(dims.service, lambda s: implies(c.state[s] == "recovery", runs_nowhere(s)))


def one_master(c: Context, dims: Dimensions) -> Expr:
    def valid(m: Expr) -> Expr:
        return c.token_current[m]

    alone = every(dims.manager, lambda m: every(dims.manager, lambda k: (m == k) | ~valid(m) | ~valid(k)))
    return alone & ~c.stale_write


def frozen_untouched(c: Context, dims: Dimensions) -> Expr:
    def touched(n: Expr, s: Expr) -> Expr:
        asked = (c.worker[n, s] != "none") & c.worker_current[n, s]
        return asked | c.job_current[n, s] | halts_without_shutdown(c, n, s)

    return every(
        dims.service,
        lambda s: implies(
            c.state[s] == "freeze",
            every(dims.node, lambda n: ~touched(n, s)) & (c.target[s].is_none()),
        ),
    )


def node_guarded(c: Context, dims: Dimensions) -> Expr:
    def may_release(n: Expr, s: Expr) -> Expr:
        untouched = (c.node_of[s] == n) & c.state[s].isin("freeze", "new")
        arriving = (c.target[s] == n) & c.state[s].isin("migrate", "fence")
        return (c.worker[n, s] == "none") & (~runs_managed(c, n, s) | untouched | arriving)

    return every(dims.node, lambda n: c.armed[n] | every(dims.service, lambda s: may_release(n, s)))


def ack_once(c: Context, dims: Dimensions) -> Expr:
    def once(n: Expr, s: Expr) -> Expr:
        busy = (
            (c.worker[n, s] != "none")
            & c.worker_current[n, s]
            & ~(c.worker_job[n, s] == "watch")
            & ~(c.state[s] == "stopped")
        )
        return ~busy | ((c.outcome[n, s] == "none") & (c.published_outcome[s] == "none"))

    return every(dims.node, lambda n: every(dims.service, lambda s: once(n, s)))


def error_untouched(c: Context, dims: Dimensions) -> Expr:
    def touched(n: Expr, s: Expr) -> Expr:
        has_acted = ~c.worker[n, s].isin("none", "begin") & c.worker_current[n, s]
        return halts_without_shutdown(c, n, s) | has_acted

    return every(dims.service, lambda s: implies(c.state[s] == "error", every(dims.node, lambda n: ~touched(n, s))))


def one_place(c: Context, dims: Dimensions) -> Expr:
    def known(n: Expr, s: Expr) -> Expr:
        return (c.node_of[s] == n) | (c.target[s] == n)

    return every(dims.service, lambda s: every(dims.node, lambda n: ~runs_managed(c, n, s) | known(n, s)))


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


def no_needless_reset(c: Context, dims: Dimensions) -> Expr:
    """No deadline of a node passes that was connected ever since it sent the renewal that the deadline rests on, and
    that no master had given up as lost by then."""
    return every(dims.node, lambda n: (c.reset_justified[n] != "no") | ~c.armed[n] | dims.is_deadline_ahead(c, n))


NO_NEEDLESS_RESET = Property(*properties.NO_NEEDLESS_RESET, no_needless_reset)
"""Only a model with fault episodes knows whether a node is connected: :mod:`model_check.models.fault_episodes`."""


def add_safety(model: Model, dims: Dimensions) -> None:
    """Add the safety properties to a model's invariants."""
    for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET) if "reset_justified" in model.fields else SAFETY_PROPERTIES:
        model.invariants[prop.name] = prop.formula(model.state(), dims)


# ------------------------------------------------------------------------------------------------- reachability


def is_elsewhere(c: Context, dims: Dimensions) -> Expr:
    def up(n: Expr, s: Expr) -> Expr:
        return (n != 0) & (c.node_of[s] == n) & (c.state[s] == "started") & c.runs[n, s]

    return some(dims.service, lambda s: some(dims.node, lambda n: up(n, s)))


def is_thawed(c: Context, dims: Dimensions) -> Expr:
    """Whether an LRM that had requested its release guards its services again, and none is frozen."""

    def guards(n: Expr) -> Expr:
        asked: Expr = ~(c.generation[n] == 0) & (c.mode[n] == "active") & (c.requested_exit[n] == "none")
        thawed = every(dims.service, lambda s: c.runs[n, s] & (c.state[s] == "started"))
        return asked & thawed & (c.lrm[n] == "active.working")

    return some(dims.node, guards) & (c.disarm == "armed")


def has_lrm_exited(c: Context, dims: Dimensions) -> Expr:
    def runs_on(n: Expr) -> Expr:
        return some(dims.service, lambda s: (c.state[s] == "freeze") & c.runs[n, s])

    return some(dims.node, lambda n: (c.lrm[n] == "exited") & ~c.armed[n] & runs_on(n))


def is_disarmed(c: Context, dims: Dimensions) -> Expr:
    frozen = some(dims.service, lambda s: (c.state[s] == "freeze") & some(dims.node, lambda n: c.runs[n, s]))
    return frozen & (c.disarm == "disarmed")


def is_emptied(c: Context, dims: Dimensions) -> Expr:
    return is_elsewhere(c, dims) & some(dims.node, lambda n: c.lrm[n] == "maintenance.empty")


def is_overtaken(c: Context, dims: Dimensions) -> Expr:
    def writes(m: Expr) -> Expr:
        return c.token_current[m] & c.granted[m] & (c.crm[m] == "master.write_answered")

    def is_deposed(k: Expr) -> Expr:
        return ~c.token_current[k] & (c.crm[k] == "master.writing")

    return some(dims.manager, writes) & some(dims.manager, is_deposed)


def has_batch_of_starts(c: Context, dims: Dimensions) -> Expr:
    def is_chosen(n: Expr, s: Expr) -> Expr:
        chosen: Expr = c.job_pending[n, s] & (c.job_kind[n, s] == "start") & ~c.runs[n, s]
        return chosen

    def has_another(n: Expr, s: Expr) -> Expr:
        return some(dims.service, lambda t: (t != s) & is_chosen(n, t))

    return some(dims.node, lambda n: some(dims.service, lambda s: is_chosen(n, s) & has_another(n, s)))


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


__all__ = ["REACHABILITY_PROPERTIES", "SAFETY_PROPERTIES", "Property", "add_safety", "some"]
