"""A model of the gate table: one service on one node, whose job and obstacles may change between any two turns.

The cluster model lets any job be late, and assumes that a service with a worker gets no second one. This model checks
that assumption, and that no kind of start gets past an obstacle. The lengths of the pauses are left to the simulator.
"""

from __future__ import annotations

from hacore.core.protocol.properties import NO_EARLY_MOVE, NO_EARLY_START, ONE_JOB_PER_SERVICE
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import gate_table as protocol
from model_check.language.expr import FALSE, TRUE, Expr, any_of
from model_check.language.model import ActionBody, Context, Model, choice, flag
from model_check.models.rows import UNKNOWN, TableSemantics, assign, build_table_model, unknown_if
from model_check.models.second_copy import SERVICE

JOBS = ("none", "start", "repair", "upkeep", "stop", "early_move", "shutdown")
"""A stop stands for any move, too, except for a live move whose target is not guarded yet."""
NEVER_READY = {"none", "early_move"}
START_OBSTACLES = (protocol.CHECKS_FAILING, protocol.CRASH_PAUSE, protocol.RETRY_PAUSE, protocol.STOP_PAUSE)
REQUEST_OBSTACLES = (protocol.AWAITS_SEARCH, protocol.AWAITS_EARLIER, protocol.AWAITS_CHECKS)
FLAGS = {
    fact: fact.name.lower()
    for fact in (*START_OBSTACLES, *REQUEST_OBSTACLES, protocol.JOB_RUNNING, protocol.COPY_STOPPING)
}
"""The facts that the model tracks, with the names of their fields."""

FIELDS = (
    choice("due_job", JOBS, "The job that is due."),
    flag("withheld", "That job has its start withheld."),
    flag("passed", "The job has become ready, and nothing has changed since, so the LRM may choose it."),
    *(flag(name, fact.sentence) for fact, name in FLAGS.items()),
)


def build_gate_model(table: Table = protocol.GATE) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("gate", table.by_state, "The state in the table.", SERVICE)
    model = build_table_model("gate", (*FIELDS, state), table, _build_semantics)
    _add_environment(model)
    c = model.state()
    has_obstacle = any_of(c.read(FLAGS[fact], []) for fact in START_OBSTACLES)
    has_obstacle |= (c.due_job == "start") & any_of(c.read(FLAGS[fact], []) for fact in REQUEST_OBSTACLES)
    model.invariants = {
        ONE_JOB_PER_SERVICE.name: ~(c.passed & (c.job_running | c.copy_stopping)),
        NO_EARLY_START.name: ~(c.passed & _may_start(c) & has_obstacle & ~c.withheld),
        NO_EARLY_MOVE.name: ~(c.passed & (c.due_job == "early_move")),
    }
    return model


def list_possibilities(c: Context) -> dict[str, Expr]:
    """Return what must happen in some run, by its sentence."""
    is_ready = c.passed & ~c.withheld
    each_job = {f"A due {job} gets ready.": is_ready & (c.due_job == job) for job in JOBS if job not in NEVER_READY}
    is_failing = c.checks_failing & c.crash_pause
    return each_job | {"A stop gets ready while the start must wait.": is_ready & (c.due_job == "stop") & is_failing}


def _may_start(c: Context) -> Expr:
    return c.due_job.isin("start", "repair", "upkeep")


def _build_semantics(c: Context) -> TableSemantics:
    def enter(c: Context, target: str, _: Expr) -> str:
        c.passed = target == "ready"
        if target == "due":
            c.overwrite("withheld", [], value=False)
        return target

    return TableSemantics(
        state_field="gate",
        params="s",
        facts={
            **{fact: c.read(name, []) for fact, name in FLAGS.items()},
            protocol.JOB_DUE: c.due_job != "none",
            protocol.FOR_SHUTDOWN: c.due_job == "shutdown",
            protocol.MAY_START: _may_start(c),
            protocol.UNANSWERED: c.due_job.isin("start", "stop", "early_move"),
            protocol.CHECK_DUE: unknown_if(_may_start(c)),
            protocol.AWAITS_OWNER: UNKNOWN,
            protocol.LOCK_PAUSE: UNKNOWN,
            protocol.FAILED_THIS_ROUND: UNKNOWN,
            protocol.AWAITS_DEPENDENTS: unknown_if(c.due_job.isin("stop", "early_move")),
            protocol.AWAITS_TARGET: c.due_job == "early_move",
        },
        effects={protocol.WITHHOLD_START: assign("withheld", TRUE)},
        call_conditions=(TRUE, FALSE),
        on_enter=enter,
    )


def _add_environment(model: Model) -> None:
    def change(name: str, value: object) -> ActionBody:
        def apply(c: Context) -> None:
            c.when(~c.gate[0].isin("due", "delayed"))  # the facts stay the same within a turn
            c.write(name, [], value)
            c.passed = False
            c.withheld = False

        return apply

    for job in JOBS:
        model.add_action(f"world.{job}_is_due", change("due_job", job))
    for name in FLAGS.values():
        model.add_action(f"world.{name}_begins", change(name, TRUE))
        model.add_action(f"world.{name}_ends", change(name, FALSE))
