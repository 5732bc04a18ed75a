"""A model of the copy table: one node, one service of another node, and something else that starts it here.

The cluster model assumes that only hacore starts services, so it never finds a copy. Here the documents may change at
any time and in any way, and the LRM acts on what it has read last. Left out are the end of the LRM's process, and
changes between its last read and the stop: an operator's start, or an arrival, just after a real copy has ended.
"""

from __future__ import annotations

from hacore.core.protocol.properties import ONLY_COPIES_STOPPED, STOP_EXCLUDES_WORKERS
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import copy_table as protocol
from model_check.language.model import BOOL, FALSE, TRUE, Context, Domain, Enum, Expr, Field, Model
from model_check.models.rows import ActionOutcome, Effect, TableSemantics, add_rows

SERVICE = Domain("Service", 1)
PLACES = ("elsewhere", "here", "unmanaged")
PLACE = Enum("place", PLACES)
STOP = Enum("stop", ("none", "running", "success", "stuck"))

FIELDS = (
    Field("place", PLACE, (), "elsewhere", "Where the documents place the service."),
    Field("read_place", PLACE, (), "elsewhere", "The same, when the LRM has read them last."),
    Field("fresh", BOOL, (), False, "The LRM has read the documents since the table's last step."),
    Field("runs", BOOL, (), False, "The service runs on this node."),
    Field("was_misplaced", BOOL, (), False, "The service has belonged elsewhere at some time since it was found."),
    Field("has_worker", BOOL, (), False, "A worker is busy with the service."),
    Field("blocked", BOOL, (), False, "The LRM starts no worker for the service."),
    Field("stop", STOP, (), "none", "The last stop of a copy."),
    Field("wrong_stop", BOOL, (), False, "A stop has begun, although the service was not misplaced."),
)


def build_copy_model(table: Table = protocol.COPY) -> Model:
    """Build the model, with its properties as invariants."""
    state = Field("copy", Enum("copy", tuple(table.by_state)), (SERVICE,), table.initial, "The state in the table.")
    model = Model("second copy", (*FIELDS, state))
    add_rows(model, _build_semantics(), table)
    _add_environment(model)
    c = model.state()
    model.invariants = {
        ONLY_COPIES_STOPPED.name: ~c.wrong_stop,
        STOP_EXCLUDES_WORKERS.name: ~((c.stop == "running") & c.has_worker),
    }
    return model


def _assign(field: str, value: object) -> Effect:
    return lambda c, **_: setattr(c, field, value)


def _build_semantics() -> TableSemantics:
    def stop(c: Context, **_: Expr) -> None:
        c.stop = "running"
        c.wrong_stop = ~c.was_misplaced

    def end_round(c: Context, target: str, s: Expr) -> str:
        c.fresh = False
        c.was_misplaced = (c.copy[s] == "found") & c.was_misplaced | (c.place == "elsewhere")
        return target

    return TableSemantics(
        table="copy",
        state_field="copy",
        params={"s": SERVICE},
        facts={
            protocol.COPY_RUNS: lambda c, s: c.runs,
            protocol.DOCUMENTS_FRESH: lambda c, s: c.fresh,
            protocol.MANAGED: lambda c, s: c.read_place != "unmanaged",
            protocol.BELONGS_HERE: lambda c, s: c.read_place == "here",
            protocol.HAS_WORKER: lambda c, s: c.has_worker,
            protocol.COPY_STOPPED: lambda c, s: c.stop == "success",
            protocol.COPY_STUCK: lambda c, s: c.stop == "stuck",
        },
        local_effects={
            protocol.BLOCK_WORKERS: _assign("blocked", TRUE),
            protocol.ALLOW_WORKERS: _assign("blocked", FALSE),
        },
        effects={protocol.STOP_COPY: [ActionOutcome("", stop)]},
        call_conditions=lambda c, s: (TRUE, FALSE),  # a read that fails leaves ``fresh`` false
        on_enter=end_round,
    )


def _add_environment(model: Model) -> None:
    def lrm_reads(c: Context) -> None:
        c.read_place, c.fresh = c.place, True

    def service_leaves(c: Context) -> None:
        c.place, c.was_misplaced = "elsewhere", True

    def worker_begins(c: Context) -> None:
        c.when(c.read_place == "here", ~c.blocked)
        c.has_worker = True

    def stop_succeeds(c: Context) -> None:
        c.when(c.stop == "running")
        c.stop, c.runs = "success", False

    def stop_fails(c: Context) -> None:
        c.when(c.stop == "running")
        c.stop = "stuck"

    for action in (lrm_reads, service_leaves, worker_begins, stop_succeeds, stop_fails):
        model.add_action(f"world.{action.__name__}", action, {})
    model.add_action("world.service_is_assigned", _assign("place", "here"), {})
    model.add_action("world.service_is_unmanaged", _assign("place", "unmanaged"), {})
    model.add_action("world.service_starts", _assign("runs", TRUE), {})
    model.add_action("world.service_ends", _assign("runs", FALSE), {})
    model.add_action("world.worker_ends", _assign("has_worker", FALSE), {})
