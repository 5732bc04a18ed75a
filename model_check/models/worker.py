"""The meaning of the worker table's facts and actions in the cluster model: one worker per node and service.

With the event ``service_breaks``, any probe may answer *broken*, whether or not anything of the service is left, and
any stop may be reported as failed. Only *stopped* and a stop that succeeded are reliable. A group runs if any member
does. Any probe may also find a flush due. The writes that wait for a flush are not modelled; the simulator has them.

With the event ``service_locked``, any probe may find the service busy, or its data local. Locks and data are not
modelled. A worker behaves for an urgent move as for one that is not locked, and for a recovered stop as for a start.
"""

from __future__ import annotations

from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import worker_table as protocol
from model_check.language.model import FALSE, TRUE, Context, Expr, ite, some
from model_check.models.configs import ModelConfig
from model_check.models.fields import OUTCOMES, Dimensions
from model_check.models.rows import UNKNOWN, ActionOutcome, TableSemantics, ThreeValued, unknown_if

MOVE_JOBS = ("relocate", "migrate", "balance")


def build_semantics(dims: Dimensions, config: ModelConfig) -> TableSemantics:
    def kind(*kinds: str):  # type: ignore[no-untyped-def]
        return lambda c, n, s: c.worker_job[n, s].isin(*kinds)

    may_break = TRUE if config.has("service_breaks") else FALSE
    may_be_locked = TRUE if config.has("service_locked") else FALSE

    def has_data(c: Context, n: Expr, s: Expr) -> ThreeValued:
        return unknown_if(may_be_locked & c.worker_job[n, s].isin(*MOVE_JOBS))

    def is_urgent(c: Context, n: Expr, s: Expr) -> ThreeValued:
        halts = c.worker_job[n, s] == "halt"
        return ThreeValued(halts, halts & ~may_be_locked)  # any lock may be a package upgrade

    def running(c: Context, n: Expr, s: Expr) -> ThreeValued:
        # For a live move, BROKEN alone stands for that answer, because its row precedes all that test RUNNING.
        return ThreeValued(c.runs[n, s] | (may_break & (c.worker_job[n, s] != "migrate")), c.runs[n, s])

    return TableSemantics(
        table="worker",
        state_field="worker",
        params={"n": dims.node, "s": dims.service},
        facts={
            protocol.ASSIGNED_HERE: lambda c, n, s: UNKNOWN if config.has("node_edited") else TRUE,
            protocol.IN_ERROR: kind("skip"),
            protocol.WANT_RUNNING: kind("start"),
            protocol.WANT_STOPPED: kind("stop", "halt"),
            protocol.WANT_MOVED: kind("migrate"),
            protocol.WANT_BALANCED: kind("balance"),
            protocol.WANT_MONITORED: kind("watch"),
            protocol.WANT_GUARDED: kind("guard"),
            protocol.AT_TARGET: lambda c, n, s: FALSE,
            protocol.TARGET_OVERDUE: lambda c, n, s: unknown_if(TRUE if config.has("stop_fails") else FALSE),
            protocol.MOVE_DONE: lambda c, n, s: ~c.runs[n, s],
            protocol.RETRIES_LEFT: lambda c, n, s: UNKNOWN if config.has("start_fails") else unknown_if(FALSE),
            protocol.RESTART_DUE: lambda c, n, s: unknown_if(TRUE if config.has("service_dies") else FALSE),
            protocol.CRASH_LOOPING: lambda c, n, s: unknown_if(TRUE if config.has("service_dies") else FALSE),
            protocol.RUNNING: running,
            protocol.BROKEN: lambda c, n, s: unknown_if(may_break),
            protocol.UNFLUSHED: lambda c, n, s: unknown_if(may_break),
            protocol.REPAIRABLE: lambda c, n, s: unknown_if(may_break & c.runs[n, s]),
            protocol.BUSY: lambda c, n, s: unknown_if(may_be_locked),
            protocol.OPERATION_RUNS: lambda c, n, s: unknown_if(may_be_locked),
            protocol.URGENT: is_urgent,
            protocol.RECOVERED: kind("start"),
            protocol.DATA_TO_SEND: has_data,
            protocol.PINNED: has_data,
            protocol.STOP_DONE: lambda c, n, s: ThreeValued(~c.runs[n, s], ~c.runs[n, s] & ~may_break),
        },
        effects=build_effects(dims, config),
        on_enter=end_worker,
    )


def build_effects(dims: Dimensions, config: ModelConfig) -> dict[Action, list[ActionOutcome]]:
    def start(c: Context, n: Expr, s: Expr) -> None:
        def refuses(k: Expr) -> Expr:
            is_holder: Expr = (c.holder[s] == k) & (k != n)
            return is_holder & ~c.released_early[k, s]

        c.runs[n, s] = c.runs[n, s] | ~(some(dims.node, refuses) if config.has("outside_move") else FALSE)

    def stop(c: Context, n: Expr, s: Expr) -> None:
        c.runs[n, s] = False

    def move(c: Context, n: Expr, s: Expr) -> None:
        c.when(~c.target[s].is_none())
        c.runs[:, s] = lambda m: ite(c.target[s] == m, True, c.runs[m, s] & ~(m == n))

    def do_nothing(c: Context, n: Expr, s: Expr) -> None:
        pass

    failures = {
        "start": [ActionOutcome(" (fails)", do_nothing)] if config.has("start_fails") else [],
        "stop": [ActionOutcome(" (fails)", do_nothing)] if config.has("stop_fails") else [],
    }
    return {
        protocol.START_SERVICE: [ActionOutcome("", start), *failures["start"]],
        protocol.RESTART_MEMBERS: [ActionOutcome("", start)],
        protocol.STOP_SERVICE: [ActionOutcome("", stop), *failures["stop"]],
        protocol.STOP_FOR_RESTART: [ActionOutcome("", stop), *failures["stop"]],
        protocol.MOVE_SERVICE: [ActionOutcome("", move), *failures["stop"]],
    }


def end_worker(c: Context, target: str, n: Expr, s: Expr) -> str:
    """End a worker that has reached a final state, and keep its outcome if the request is still current.

    Returns the worker's next state.
    """
    if target not in (*OUTCOMES, "retry", "busy"):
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
    return "none"
