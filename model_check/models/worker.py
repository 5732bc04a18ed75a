"""The meaning of the worker table's facts and actions in the cluster model: one worker per node and service.

With the event ``service_breaks``, any probe may answer *broken*, whether or not anything of the service is left, and
any stop may be reported as failed. Only *stopped* and a stop that succeeded are reliable. A group runs if any member
does. Any probe may also find a flush due; for the writes that need one, see :mod:`model_check.models.cached_writes`.

With the event ``service_locked``, any probe may find the service busy, or its data local. Locks and data are not
modelled. A worker behaves for an urgent move as for one that is not locked, and for a recovered stop as for a start.
"""

from __future__ import annotations

from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import worker_table as protocol
from model_check.language.expr import BOOL, FALSE, TRUE, Expr, ite, lift
from model_check.language.model import ActionBody
from model_check.models.cached_writes import flush_if_recorded, stop_and_flush, stop_without_flush
from model_check.models.fields import OUTCOMES, Cluster
from model_check.models.properties import has_anything
from model_check.models.rows import UNKNOWN, Outcomes, TableSemantics, ThreeValued, Truth, unknown_if


def build_semantics(c: Cluster) -> TableSemantics:
    n, s = map(c.symbol, "ns")
    effects: dict[Action, ActionBody | Outcomes] = {
        protocol.START_SERVICE: {"": _start, "(fails)": _fail_if("start_fails")},
        protocol.RESTART_MEMBERS: _start,
        protocol.STOP_SERVICE: _list_stop_outcomes(stop_and_flush),
        protocol.STOP_FOR_RESTART: _list_stop_outcomes(stop_without_flush),
        protocol.FLUSH_WRITES: _list_stop_outcomes(flush_if_recorded),
        protocol.MOVE_SERVICE: {"": _move, "(fails)": _fail_if("stop_fails")},
    }
    return TableSemantics("worker", "ns", _list_facts(c, n, s), effects, on_enter=end_worker)


def _list_facts(c: Cluster, n: Expr, s: Expr) -> dict[Fact, Truth]:
    job, runs, is_stop_done = c.worker_job[n, s], c.runs[n, s], ~c.stop_failed[n, s]
    is_unstopped, is_unflushed = c.cached_writes[n, s] == "unstopped", c.cached_writes[n, s] == "unflushed"
    may_break, may_be_locked = lift(c.has("service_breaks"), BOOL), lift(c.has("service_locked"), BOOL)
    halts, has_data = job == "halt", unknown_if(may_be_locked & job.isin("relocate", "migrate", "balance"))
    return {
        protocol.ASSIGNED_HERE: UNKNOWN if c.has("node_edited") else TRUE,
        protocol.IN_ERROR: job == "skip",
        protocol.WANT_RUNNING: job == "start",
        protocol.WANT_STOPPED: job.isin("stop", "halt"),
        protocol.WANT_MOVED: job == "migrate",
        protocol.WANT_BALANCED: job == "balance",
        protocol.WANT_MONITORED: job == "watch",
        protocol.WANT_GUARDED: job == "guard",
        protocol.AT_TARGET: FALSE,
        protocol.TARGET_OVERDUE: unknown_if(c.has("stop_fails")),
        protocol.MOVE_DONE: ~runs,
        protocol.RETRIES_LEFT: unknown_if(c.has("start_fails")),
        protocol.START_TIMED_OUT: unknown_if(may_break),
        protocol.RESTART_DUE: unknown_if(c.has("service_dies")),
        protocol.CRASH_LOOPING: unknown_if(c.has("service_dies")),
        # For a live move, BROKEN alone stands for that answer, because its row precedes all that test RUNNING.
        protocol.RUNNING: ThreeValued(runs | is_unstopped | (may_break & (job != "migrate")), runs | is_unstopped),
        protocol.BROKEN: ThreeValued(is_unstopped | may_break, is_unstopped & ~runs),
        protocol.UNFLUSHED: ThreeValued(is_unflushed | may_break, is_unflushed),
        protocol.REPAIRABLE: unknown_if(may_break & runs),
        protocol.KNOWN_DOWN: unknown_if(may_break),
        protocol.MEMBER_FAILED: unknown_if(may_break),
        protocol.START_WITHHELD: unknown_if(may_break),
        protocol.BUSY: unknown_if(may_be_locked),
        protocol.OPERATION_RUNS: unknown_if(may_be_locked),
        protocol.URGENT: ThreeValued(halts, halts & ~may_be_locked),  # any lock may be a package upgrade
        protocol.RECOVERED: job == "start",
        protocol.DATA_TO_SEND: has_data,
        protocol.PINNED: has_data,
        protocol.STOP_DONE: ThreeValued(is_stop_done, is_stop_done & ~may_break),
    }


def _fail_if(event: str) -> ActionBody:
    return lambda c: c.when(c.has(event))


def _start(c: Cluster, n: Expr, s: Expr) -> None:
    is_refused = c.some(lambda k: (c.holder[s] == k) & (k != n) & ~c.released_early[k, s]) & c.has("outside_move")
    c.runs[n, s] = c.runs[n, s] | ~is_refused


def _list_stop_outcomes(effect: ActionBody) -> Outcomes:
    """Return the outcomes of a stop or a flush. A stop that fails at its flush is a failure, then an exit."""

    def succeed(c: Cluster, n: Expr, s: Expr) -> None:
        c.apply(effect)
        c.stop_failed[n, s] = False

    def fail(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.has("stop_fails"))
        c.stop_failed[n, s] = True

    return {"": succeed, "(fails)": fail}


def _move(c: Cluster, n: Expr, s: Expr) -> None:
    """A target that still has a leftover of the service accepts no second instance."""
    target = c.target[s]
    c.when(~target.is_none(), ~(c.is_leftover(target, s) & has_anything(c, target, s)))
    flush_if_recorded(c, n, s)
    c.runs[:, s] = lambda k: ite(c.target[s] == k, True, c.runs[k, s] & (k != n))


def end_worker(c: Cluster, target: str, n: Expr, s: Expr) -> str:
    """End a worker that has reached a final state, and keep its outcome if the request is still current.

    Returns the worker's next state.
    """
    if target not in (*OUTCOMES, "retry", "busy", "held"):
        return target
    halt = c.worker_job[n, s] == "halt"
    unknown_before = (c.outcome[n, s] == "unknown") | (c.published_outcome[s] == "unknown")
    watched = (c.worker_job[n, s] == "watch") & ~unknown_before if target == "success" else FALSE
    moved_live = c.worker_job[n, s] == "migrate" if target == "unknown" else FALSE  # then the LRM looks again
    if target in OUTCOMES:
        reported = c.worker_current[n, s] & ~halt & ~watched & ~moved_live
        c.outcome[n, s] = ite(reported, target, c.outcome[n, s])
    if target == "success":
        c.stopped_for_shutdown[n, s] = c.stopped_for_shutdown[n, s] | halt
    c.worker_job[n, s] = "start"
    c.worker_current[n, s] = False
    c.overwrite("stop_failed", [n, s], value=False)
    return "none"
