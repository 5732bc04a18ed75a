"""A model of the worker table alone: one job, for a service in any condition.

The cluster's model has a probe that finds all that runs, and neither locks nor local data. Here a crash, or a failed
start, stop or move, leaves *remains*. A probe reports them as broken, or may miss them after a failed stop or move.
Only a stop that succeeds ends them, or the repair of a group. An operation outside hacore may have locked the service,
or lock it just before an action, which then fails.

Otherwise the service changes only by the worker's actions, because a later crash is found by the next job. Each fact
that is not listed here may have any value.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from hacore.core.protocol import properties
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import worker_table as protocol
from model_check.language.expr import FALSE, TRUE, Domain, Expr, any_of, implies, ite
from model_check.language.model import ActionBody, Context, Model, choice, flag
from model_check.models.rows import Outcomes, TableSemantics, Truth, build_table_model, do_nothing, unknown_if
from model_check.models.second_copy import SERVICE

NODE = Domain("Node", 1)
STARTS, MOVES = ("start", "watch"), ("relocate", "migrate", "balance")
IDLE_JOBS = ("guard", "skip")
"""The jobs for a service that is new, or in error. They must leave it alone."""
JOBS = (*STARTS, "stop", *MOVES, *IDLE_JOBS)

FIELDS = (
    choice("job", JOBS, "What the worker must do."),
    choice(
        "condition",
        ("absent", "healthy", "broken", "hidden"),
        "What is on the node. A broken service has remains that a probe reports, and a hidden one has others.",
    ),
    flag("member_failed", "A member of the group has failed, and those after it may still run."),
    choice("outside_lock", ("none", "in_use", "stale"), "A lock of an operation outside hacore, which may have ended."),
    flag("elsewhere", "The resources document places the service on another node."),
    flag("urgent", protocol.URGENT.sentence),
    flag("recovered", protocol.RECOVERED.sentence),
    flag("withheld", protocol.START_WITHHELD.sentence),
    flag("known_down", protocol.KNOWN_DOWN.sentence),
    flag("pinned", protocol.PINNED.sentence),
    flag("local_data", "The service has data on this node only, which a move must take along."),
    flag("at_target", protocol.AT_TARGET.sentence),
    flag("target_overdue", protocol.TARGET_OVERDUE.sentence),
    flag("stop_done", protocol.STOP_DONE.sentence),
    flag("move_done", protocol.MOVE_DONE.sentence),
    flag("has_failed", "History: a stop, a flush or a move of this job has failed."),
    flag("must_unlock", "History: the job has begun with a lock that it may end, and has not tried that yet."),
    flag("acts_on_remains", f"An action has violated {properties.NO_START_ON_REMAINS.name}."),
    flag("breaks_lock", f"An action has violated {properties.LOCKS_ARE_RESPECTED.name}."),
    flag("exceeds_job", f"An action has violated {properties.ONLY_ALLOWED_ACTIONS.name}."),
)

CIRCUMSTANCES: dict[str, tuple[tuple[str, ...], Mapping[str, object]]] = {
    "the_service_runs": (JOBS, {"condition": "healthy", "member_failed": False}),
    "the_service_crashes_and_leaves_remains": (JOBS, {"condition": "broken"}),
    "a_member_of_the_group_fails": (JOBS, {"condition": "broken", "member_failed": True}),
    "a_backup_locks_the_service": (JOBS, {"outside_lock": "in_use"}),
    "a_backup_leaves_its_lock_behind": (JOBS, {"outside_lock": "stale"}),
    "the_service_is_assigned_to_another_node": (JOBS, {"elsewhere": True}),
    "a_shutdown_makes_the_job_urgent": (JOBS, {"urgent": True}),
    "the_service_comes_from_a_fenced_node": (JOBS, {"recovered": True}),
    "the_gate_withholds_the_start": (STARTS, {"withheld": True}),
    "an_earlier_job_has_found_a_crash": (STARTS, {"known_down": True}),
    "the_service_has_data_that_cannot_move": (MOVES, {"pinned": True}),
    "the_service_has_data_on_this_node_only": (MOVES, {"local_data": True}),
    "the_target_is_this_node": (MOVES, {"at_target": True}),
    "the_target_does_not_guard_its_node": (MOVES, {"target_overdue": True}),
}
"""What may hold before the worker's first step. By event: the jobs to which it applies, and the fields that it sets."""


def build_job_model(table: Table = protocol.WORKER) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("worker_state", ("none", "due", *table.by_state), "The worker's state in the table.", NODE, SERVICE)
    model = build_table_model("worker", (*FIELDS, state), table, build_semantics)
    _add_job(model, table)
    c = model.state()
    has_ended = _has_ended(c, table)
    model.invariants = {
        properties.NO_START_ON_REMAINS.name: ~c.acts_on_remains,
        properties.BROKEN_IS_STOPPED.name: implies(has_ended & _has_remains(c), _may_leave_remains(c)),
        properties.TRUE_OUTCOME.name: _is_outcome_true(c),
        properties.LOCKS_ARE_RESPECTED.name: ~c.breaks_lock & implies(has_ended & _must_wait(c), _may_end_if_locked(c)),
        properties.ONLY_ALLOWED_ACTIONS.name: ~c.exceeds_job,
    }
    return model


# ------------------------------------------------------------------------------------------------------- outcomes


def _has_ended(c: Context, table: Table) -> Expr:
    return c.worker_state[0, 0].isin(*(state.name for state in table.states if state.final))


def _is_outcome_one_of(c: Context, conditions: Mapping[str, Expr]) -> Expr:
    """Whether the worker has one of these outcomes, and that outcome's condition holds."""
    return any_of((c.worker_state[0, 0] == outcome) & condition for outcome, condition in conditions.items())


def _has_remains(c: Context) -> Expr:
    return c.condition.isin("broken", "hidden")


def _has_nothing_to_do(c: Context) -> Expr:
    return c.job.isin(*IDLE_JOBS) | c.at_target


def _is_misplaced(c: Context) -> Expr:
    """A stop is carried out wherever the service belongs."""
    return c.elsewhere & ~c.job.isin("stop", "skip")


def _is_pinned(c: Context) -> Expr:
    """A live move is left to the service's type, which refuses it."""
    return c.pinned & (c.job != "migrate")


def _must_wait(c: Context) -> Expr:
    return (c.outside_lock == "in_use") | ((c.outside_lock == "stale") & ~c.urgent)


def _may_abort(c: Context) -> Expr:
    return c.urgent & (c.outside_lock == "in_use")


def _may_remove_lock(c: Context) -> Expr:
    return c.recovered & (c.outside_lock == "stale")


def _is_outcome_true(c: Context) -> Expr:
    has_left = (c.condition == "absent") & ~c.local_data & ~_is_pinned(c)
    is_as_requested = _has_nothing_to_do(c) | ite(c.job.isin(*STARTS), c.condition == "healthy", has_left)
    is_down = c.job.isin(*STARTS) & (c.condition == "absent")
    lies = {
        "success": ~is_as_requested | _is_misplaced(c),
        "down": ~is_down,
        "retry": ~is_down,
        "failed": ~is_down & ~(c.job.isin(*MOVES) & c.has_failed),
        "stuck": ~c.has_failed & (c.job != "migrate"),  # a live move may be declined
        "unknown": ~c.has_failed,
    }
    return ~_is_outcome_one_of(c, lies)


def _may_leave_remains(c: Context) -> Expr:
    reasons = {
        "success": _has_nothing_to_do(c),
        "busy": _must_wait(c) | ((c.outside_lock == "stale") & c.job.isin(*STARTS)),
        "wrong_node": _is_misplaced(c),
        "ignored": _is_pinned(c) | (c.job == "balance"),
        "held": c.withheld & ~c.member_failed & ~c.has_failed,
        **dict.fromkeys(("stuck", "unknown", "failed"), c.has_failed),
    }
    return _is_outcome_one_of(c, reasons)


def _may_end_if_locked(c: Context) -> Expr:
    """The operation may stop and start the service, so the master must not conclude anything from its condition."""
    reasons = {
        "busy": ~c.must_unlock,
        "wrong_node": TRUE,
        "success": c.job.isin(*IDLE_JOBS, *STARTS),
        "unknown": c.has_failed,
        "stuck": c.has_failed & (c.urgent | (c.job == "migrate")),
        "failed": c.has_failed & c.job.isin(*MOVES),
    }
    return _is_outcome_one_of(c, reasons)


# ---------------------------------------------------------------------------------------------- facts and actions


def _list_facts(c: Context) -> dict[Fact, Truth]:
    is_broken = c.condition == "broken"
    return {
        protocol.IN_ERROR: c.job == "skip",
        protocol.WANT_GUARDED: c.job == "guard",
        protocol.WANT_RUNNING: c.job == "start",
        protocol.WANT_MONITORED: c.job == "watch",
        protocol.WANT_STOPPED: c.job == "stop",
        protocol.WANT_MOVED: c.job == "migrate",
        protocol.WANT_BALANCED: c.job == "balance",
        protocol.RUNNING: c.condition.isin("healthy", "broken"),
        protocol.BROKEN: is_broken,
        protocol.REPAIRABLE: unknown_if(is_broken),
        protocol.MEMBER_FAILED: is_broken & c.member_failed,
        protocol.STOP_DONE: c.stop_done,
        protocol.MOVE_DONE: c.move_done,
        protocol.BUSY: c.outside_lock != "none",
        protocol.OPERATION_RUNS: c.outside_lock == "in_use",
        protocol.ASSIGNED_HERE: ~c.elsewhere,
        protocol.URGENT: c.urgent,
        protocol.RECOVERED: c.recovered,
        protocol.START_WITHHELD: c.withheld,
        protocol.KNOWN_DOWN: c.known_down,
        protocol.PINNED: c.pinned,
        protocol.DATA_TO_SEND: c.local_data,
        protocol.AT_TARGET: c.at_target,
        protocol.TARGET_OVERDUE: c.target_overdue,
    }


def _list_permissions(c: Context) -> dict[Action, Expr]:
    """Return when the job allows each action that changes the service."""
    is_start, is_leaving = c.job.isin(*STARTS), c.job.isin(*MOVES) & ~_is_pinned(c)
    must_stay = (c.job == "balance") & (c.condition != "absent")
    may_stop = is_start | (is_leaving & ~must_stay) | (c.job == "stop")
    return {
        protocol.START_SERVICE: is_start & ~c.withheld,
        protocol.RESTART_MEMBERS: is_start & ~(c.withheld & (c.member_failed | c.known_down)),
        protocol.STOP_MEMBERS: may_stop,
        protocol.STOP_SERVICE: may_stop,
        protocol.STOP_FOR_RESTART: may_stop,
        protocol.MOVE_SERVICE: (c.job == "migrate") & ~c.target_overdue & (c.condition != "absent"),
        protocol.SEND_DATA: is_leaving & c.local_data & (c.condition != "healthy"),
    }


def _become(condition: str, c: Context, *, has_failed_member: bool = False) -> None:
    c.overwrite("condition", [], condition)
    c.overwrite("member_failed", [], has_failed_member)


def _answer(name: str, has_succeeded: bool, c: Context) -> None:
    c.overwrite(name, [], has_succeeded)
    if not has_succeeded:
        c.overwrite("has_failed", [], value=True)


def _list_ends(answer: str) -> Outcomes:
    """Return the outcomes of a stop or a move, which reports its success in the field ``answer``."""

    def succeed(c: Context) -> None:
        _answer(answer, True, c)
        _become("absent", c)
        if answer == "move_done":
            c.local_data = False

    def leave(condition: str, c: Context) -> None:
        _answer(answer, False, c)
        _become(condition, c)

    return {
        "": succeed,
        "(fails)": partial(_answer, answer, False),
        "(half done)": partial(leave, "broken"),
        "(hides remains)": partial(leave, "hidden"),
    }


def _list_changes() -> dict[Action, Outcomes]:
    """Return the outcomes of each action that changes the service. The one that fails changes nothing."""
    run, await_start = partial(_become, "healthy"), partial(_become, "broken")
    fail_member = partial(_become, "broken", has_failed_member=True)
    repair: Outcomes = {"(fails)": do_nothing, "(ends all)": partial(_become, "absent")}
    return {
        protocol.START_SERVICE: {"": run, "(fails)": do_nothing, "(half done)": fail_member},
        protocol.RESTART_MEMBERS: {"": run, "(half done)": fail_member, "(slow)": await_start, **repair},
        protocol.STOP_MEMBERS: {"": await_start, **repair},
        protocol.STOP_SERVICE: _list_ends("stop_done"),
        protocol.STOP_FOR_RESTART: _list_ends("stop_done"),
        protocol.MOVE_SERVICE: _list_ends("move_done"),
        protocol.SEND_DATA: _list_ends("move_done"),
    }


def _judge_outcomes(action: Action, outcomes: Outcomes) -> Outcomes:
    """Let each outcome record which properties the action violates, and add the one in which a lock comes first."""

    def perform(effect: ActionBody, c: Context) -> None:
        needs_clean_node = action in {protocol.START_SERVICE, protocol.MOVE_SERVICE, protocol.SEND_DATA}
        c.acts_on_remains = _has_remains(c) & needs_clean_node
        c.breaks_lock = _must_wait(c)
        c.exceeds_job = ~_list_permissions(c)[action] | _has_nothing_to_do(c) | _is_misplaced(c)
        effect(c)

    def meet_lock(c: Context) -> None:
        outcomes["(fails)"](c)
        c.outside_lock = "in_use"

    return {name: partial(perform, effect) for name, effect in {**outcomes, "(locked)": meet_lock}.items()}


def build_semantics(c: Context) -> TableSemantics:
    def fail_to_flush(c: Context) -> None:
        _answer("stop_done", False, c)
        c.condition = ite(c.condition == "absent", "hidden", c.condition)  # the writes that are left are remains, too

    def unlock(is_allowed: Expr, c: Context) -> None:
        c.must_unlock = False
        c.breaks_lock = ~is_allowed
        c.exceeds_job = c.job.isin(*IDLE_JOBS) | _is_misplaced(c)

    effects: dict[Action, ActionBody | Outcomes] = {
        **{action: _judge_outcomes(action, outcomes) for action, outcomes in _list_changes().items()},
        protocol.FLUSH_WRITES: {"": partial(_answer, "stop_done", True), "(fails)": fail_to_flush},
        protocol.ABORT_OPERATION: partial(unlock, _may_abort(c)),
        protocol.REMOVE_LOCK: partial(unlock, _may_remove_lock(c)),
    }
    return TableSemantics("worker_state", "ns", _list_facts(c), effects, call_conditions=(TRUE, FALSE))


def _add_job(model: Model, table: Table) -> None:
    def become_due(job: str, c: Context) -> None:
        c.when(c.worker_state[0, 0] == "none")
        c.job = job
        c.worker_state[0, 0] = "due"

    def prepare(jobs: tuple[str, ...], changes: Mapping[str, object], c: Context) -> None:
        c.when(c.worker_state[0, 0] == "due", c.job.isin(*jobs))
        for name, value in changes.items():
            c.write(name, [], value)

    for job in JOBS:
        model.add_action(f"world.a_job_is_due_to_{job}_the_service", partial(become_due, job))
    for event, (jobs, changes) in CIRCUMSTANCES.items():
        model.add_action(f"world.{event}", partial(prepare, jobs, changes))

    @model.event
    def the_worker_begins(c: Context) -> None:
        c.when(c.worker_state[0, 0] == "due")
        c.worker_state[0, 0] = table.initial
        c.must_unlock = _must_wait(c) & (_may_abort(c) | _may_remove_lock(c))

    @model.event
    def the_job_is_over(c: Context) -> None:
        """No other job follows, because the first one begins in each condition."""
        c.when(_has_ended(c, table))
