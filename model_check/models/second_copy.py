"""A model of the copy table: one node, one service of another node, and something else that starts it here.

The cluster model assumes that only hacore starts services, so it never finds a copy. Here the documents may change at
any time and in any way, and the LRM acts on what it has read last. Left out are the end of the LRM's process, and
changes between its last read and the stop: an operator's start, or an arrival, just after a real copy has ended.
"""

from __future__ import annotations

from hacore.core.protocol.properties import COPY_IS_STOPPED, ONLY_COPIES_STOPPED, STOP_EXCLUDES_WORKERS
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import copy_table as protocol
from model_check.language.expr import FALSE, TRUE, Count, Domain, Enum, Expr, ite
from model_check.language.model import Context, Model, choice, flag, variable
from model_check.models.rows import TableSemantics, assign, build_table_model

SERVICE = Domain("Service", 1)
PLACE = Enum("place", ("elsewhere", "here", "unmanaged"))

FIELDS = (
    variable("place", PLACE, "Where the documents place the service."),
    variable("read_place", PLACE, "The same, when the LRM has read them last."),
    flag("fresh", "The LRM has read the documents since the table's last step."),
    flag("runs", "The service runs on this node."),
    flag("was_misplaced", "The service has belonged elsewhere at some time since it was found."),
    flag("has_worker", "A worker is busy with the service."),
    flag("blocked", "The LRM starts no worker for the service."),
    choice("stop", ("none", "running", "success", "stuck"), "The last stop of a copy."),
    flag("wrong_stop", "A stop has begun, although the service was not misplaced."),
)


def build_copy_model(table: Table = protocol.COPY) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("copy", table.by_state, "The state in the table.", SERVICE)
    most_steps = len(table.by_state)  # then a state has repeated
    steps = variable("idle_steps", Count(most_steps + 1), "History: the steps in a row with a copy, but no stop.")
    model = build_table_model("second copy", (*FIELDS, state, steps), table, _build_semantics)
    _add_environment(model)
    c = model.state()
    model.invariants = {
        ONLY_COPIES_STOPPED.name: ~c.wrong_stop,
        STOP_EXCLUDES_WORKERS.name: ~((c.stop == "running") & c.has_worker),
        COPY_IS_STOPPED.name: ~(c.idle_steps > most_steps),
    }
    return model


def _build_semantics(c: Context) -> TableSemantics:
    def stop(c: Context) -> None:
        c.stop = "running"
        c.wrong_stop = ~c.was_misplaced

    def end_round(c: Context, target: str, s: Expr) -> str:
        c.fresh = False
        is_known_copy = c.runs & c.fresh & (c.read_place == "elsewhere") & ~c.has_worker
        c.idle_steps = ite(is_known_copy & (c.stop != "running"), c.idle_steps.next(), 0)
        c.was_misplaced = (c.copy[s] == "found") & c.was_misplaced | (c.place == "elsewhere")
        return target

    return TableSemantics(
        state_field="copy",
        params="s",
        facts={
            protocol.COPY_RUNS: c.runs,
            protocol.DOCUMENTS_FRESH: c.fresh,
            protocol.MANAGED: c.read_place != "unmanaged",
            protocol.BELONGS_HERE: c.read_place == "here",
            protocol.HAS_WORKER: c.has_worker,
            protocol.COPY_STOPPED: c.stop == "success",
            protocol.COPY_STUCK: c.stop == "stuck",
        },
        effects={
            protocol.BLOCK_WORKERS: assign("blocked", TRUE),
            protocol.ALLOW_WORKERS: assign("blocked", FALSE),
            protocol.STOP_COPY: stop,
        },
        call_conditions=(TRUE, FALSE),  # a read that fails leaves ``fresh`` false
        on_enter=end_round,
    )


def _add_environment(model: Model) -> None:
    @model.event
    def lrm_reads(c: Context) -> None:
        c.read_place, c.fresh = c.place, True

    @model.event
    def service_leaves(c: Context) -> None:
        c.place, c.was_misplaced = "elsewhere", True

    @model.event
    def worker_begins(c: Context) -> None:
        c.when(c.read_place == "here", ~c.blocked)
        c.has_worker = True

    @model.event
    def stop_succeeds(c: Context) -> None:
        c.when(c.stop == "running")
        c.stop, c.runs = "success", False
        c.idle_steps = 0

    @model.event
    def stop_fails(c: Context) -> None:
        c.when(c.stop == "running")
        c.stop = "stuck"
        c.idle_steps = 0

    model.add_action("world.service_is_assigned", assign("place", "here"))
    model.add_action("world.service_is_unmanaged", assign("place", "unmanaged"))
    model.add_action("world.service_starts", assign("runs", TRUE))
    model.add_action("world.service_ends", assign("runs", FALSE))
    model.add_action("world.worker_ends", assign("has_worker", FALSE))
