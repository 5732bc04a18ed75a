"""A model of the part table: one service on one node, with three parts. The middle one may be restorable.

The cluster model takes a service as one thing, and relies on its worker for one claim: a service that is reported as
ended has ended. This model shows that the part table keeps the claim.

Starts and stops take time, fail, and may outlast the request. A monitor may err or report a failure at any time, and
may miss a part that was started or seen. The LRM may forget all states at any time, as a new process does. Assumed are
only that no monitor misses a part that was started by hand until it was seen once, that a refused start has started
nothing, that a stop which succeeds has ended its part, and that a new LRM leaves a part alone until the task
that its predecessor has begun is over.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from hacore.core.protocol.properties import ENDED_ONLY_IF_ALL_PARTS, ONE_ACTION_PER_PART, PARTS_KEEP_ORDER
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import part_table as protocol
from model_check.language.expr import TRUE, Domain, Expr, any_of, implies, ite, some
from model_check.language.model import Context, Model, choice, flag
from model_check.models.rows import UNKNOWN, TableSemantics, ThreeValued, build_table_model, unknown_if

PART = Domain("Part", 3, "q")

RUN_REQUESTS = ("run", "clear", "spent")
"""A start or repair; a repair without starts; and one in which each part has failed already."""
REQUESTS = ("none", *RUN_REQUESTS, "end")

FIELDS = (
    choice("request", REQUESTS, "The request on which the worker waits."),
    flag("part_runs", "Something of the part runs.", PART),
    flag("record", "The part has a start record.", PART),
    flag("may_hide", "The part was started or seen, so a monitor may miss it. No fact depends on this.", PART),
    choice("task", ("none", "start", "stop"), "The action that is in progress.", PART),
    choice(
        "event",
        ("none", "running", "starting", "absent", "broken", "unclear", "done", "failed", "refused"),
        "The result of a task, until the part's next step.",
        PART,
    ),
    flag("restorable", "A repair restarts the part alone, as it does an address.", PART),
    flag("inherited", "The task was begun by an earlier LRM, so its result is lost.", PART),
    flag("unconfirmed", "History: no monitor has found the part running since its last action or failure.", PART),
    flag("overlaps", "An action has begun while the part had another one."),
    flag("wrong_order", "An action has begun without a request, or too early."),
)


def build_part_model(table: Table = protocol.PART) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("part", table.by_state, "The state in the table.", PART)
    model = build_table_model("parts", (*FIELDS, state), table, build_semantics)
    _add_monitors(model)
    _add_environment(model)
    c = model.state()
    is_reported_ended = _is_idle(c) & c.every(lambda p: _has_ended(c, p))
    model.invariants = {
        ENDED_ONLY_IF_ALL_PARTS.name: implies(is_reported_ended, ~c.some(lambda p: _may_run(c, p))),
        ONE_ACTION_PER_PART.name: ~c.overlaps,
        PARTS_KEEP_ORDER.name: ~c.wrong_order,
    }
    return model


def _has_ended(c: Context, p: Expr) -> Expr:
    return c.part[p] == "stopped"


def _may_run(c: Context, p: Expr) -> Expr:
    return c.part_runs[p] | (c.task[p] == "start")


def _precedes(first: Expr, second: Expr) -> Expr:
    return any_of((first == one) & (second == other) for other in range(PART.size) for one in range(other))


def _any_later(p: Expr, holds: Callable[[Expr], Expr]) -> Expr:
    return some(PART, lambda q: _precedes(p, q) & holds(q))


def _any_earlier(p: Expr, holds: Callable[[Expr], Expr]) -> Expr:
    return some(PART, lambda q: _precedes(q, p) & holds(q))


def _is_needed(p: Expr) -> Expr:
    """Whether another part comes after this one. The history of the last part would only multiply the states."""
    return p != PART.size - 1


def _is_up(c: Context, p: Expr) -> Expr:
    return (c.part[p] == "running") | ((c.part[p] == "unknown") & c.record[p])


def _is_known_to_run(c: Context, p: Expr) -> Expr:
    """Whether the part runs for all that this LRM has seen, whichever state it has. A new LRM has only the record."""
    return c.record[p] & ~c.unconfirmed[p] & ((c.task[p] == "none") | c.inherited[p])


def _is_down(c: Context, p: Expr) -> Expr:
    return c.part[p].isin(*sorted(protocol.DOWN_STATES))


def _must_wait_for_later(c: Context, p: Expr) -> Expr:
    is_restored = c.restorable[p] & c.request.isin(*RUN_REQUESTS)
    return _any_later(p, partial(_may_run, c)) & ~is_restored


def build_semantics(c: Context) -> TableSemantics:
    p = c.symbol("p")
    event = c.event[p].isin

    def begin(task: str, c: Context, p: Expr) -> None:
        c.when(~c.inherited[p])
        c.task[p] = task
        c.overlaps = c.task[p] != "none"

    def start(c: Context, p: Expr) -> None:
        begin("start", c, p)
        lacks_earlier = _any_earlier(p, lambda q: ~_is_known_to_run(c, q))
        c.wrong_order = (c.request != "run") | lacks_earlier | _must_wait_for_later(c, p)

    def stop(c: Context, p: Expr) -> None:
        begin("stop", c, p)
        is_repeated = (c.request == "spent") & c.part[p].isin("failed", "stuck")
        c.wrong_order = (c.request == "none") | is_repeated | _must_wait_for_later(c, p)

    def record(c: Context, p: Expr) -> None:
        c.record[p] = True

    def take_event(c: Context, target: str, p: Expr) -> str:
        c.may_hide[p] = c.may_hide[p] | c.event[p].isin("running", "starting")
        may_have_record = c.record[p] | (c.event[p] == "starting")  # without one, the part is in doubt anyway
        is_doubted = c.unconfirmed[p] | c.event[p].isin("starting", "absent", "broken")
        c.unconfirmed[p] = is_doubted & (c.event[p] != "running") & _is_needed(p) & may_have_record
        c.event[p] = "none"
        return target

    return TableSemantics(
        state_field="part",
        params="p",
        facts={
            protocol.SEEN_RUNNING: event("running"),
            protocol.SEEN_STARTING: event("starting"),
            protocol.SEEN_ABSENT: event("absent"),
            protocol.SEEN_BROKEN: event("broken"),
            protocol.NO_ANSWER: event("unclear"),
            protocol.MONITOR_FAILING: UNKNOWN,
            protocol.UNHEALTHY: unknown_if(c.record[p]),
            protocol.RECORDED: c.record[p],
            protocol.ACTION_DONE: event("done"),
            protocol.ACTION_FAILED: event("failed"),
            protocol.START_REFUSED: event("refused"),
            protocol.RUN_REQUESTED: c.request.isin(*RUN_REQUESTS),
            protocol.END_REQUESTED: c.request == "end",
            protocol.EARLIER_READY: unknown_if(~_any_earlier(p, lambda q: ~_is_up(c, q))),
            protocol.EARLIER_DOWN: _any_earlier(p, lambda q: _is_down(c, q) & ~c.restorable[q]),
            protocol.RESTORABLE: c.restorable[p],
            protocol.LATER_ENDED: ~_any_later(p, lambda q: ~_has_ended(c, q)),
            protocol.STOPS_ONLY: c.request == "clear",
            protocol.TRIED: ThreeValued(TRUE, c.request == "spent"),
        },
        effects={protocol.START_PART: start, protocol.STOP_PART: stop, protocol.RECORD_PART: record},
        on_enter=take_event,
    )


def _add_monitors(model: Model) -> None:
    def monitor_answers(answer: str, c: Context, p: Expr) -> None:
        is_possible = {"running": c.part_runs[p], "starting": c.part_runs[p], "absent": ~c.part_runs[p] | c.may_hide[p]}
        c.when(c.task[p] == "none", _awaits_result(c), is_possible.get(answer, TRUE))
        c.event[p] = answer

    def part_is_found(answer: str, c: Context, p: Expr) -> None:
        c.when(c.request == "none", c.task[p] == "none", _is_idle(c))
        c.part_runs[p], c.event[p] = True, answer

    for answer in ("running", "starting", "absent", "broken", "unclear"):
        model.add_action(f"world.monitor_{answer}", partial(monitor_answers, answer))
    for answer in ("running", "starting", "broken", "unclear"):
        model.add_action(f"world.found_{answer}", partial(part_is_found, answer))


def _add_environment(model: Model) -> None:
    def task_ends(task: str, result: str, runs: bool | None, c: Context, p: Expr) -> None:
        c.when(c.task[p] == task, _awaits_result(c))
        c.task[p] = "none"
        event = "failed" if (task, result) == ("stop", "refused") else result
        c.event[p] = ite(c.inherited[p], c.event[p], event)
        c.unconfirmed[p] = ~c.inherited[p] & _is_needed(p)
        c.inherited[p] = False
        if result != "refused":
            c.record[p] = c.may_hide[p] = (task, result) != ("stop", "done")
        if runs is not None:
            c.part_runs[p] = runs

    def part_crashes(c: Context, p: Expr) -> None:
        c.part_runs[p] = False

    def middle_becomes_address(c: Context) -> None:
        c.when(c.request == "none", _is_idle(c))
        c.restorable[:] = lambda p: p == 1

    def lrm_forgets(c: Context) -> None:
        c.part[:], c.event[:] = "unknown", "none"
        c.inherited[:] = lambda p: c.task[p] != "none"
        c.unconfirmed[:] = False

    def worker_requests(request: str, c: Context) -> None:
        c.when(_is_idle(c))
        c.request = request

    def operator_deletes_record(c: Context, p: Expr) -> None:
        c.when(c.request == "none", ~c.part_runs[p], c.task[p] == "none", _is_idle(c))
        c.record[p], c.may_hide[p], c.event[p] = False, False, "absent"

    for task, result, runs in (
        ("start", "done", True),
        ("start", "failed", True),
        ("start", "refused", None),
        ("stop", "done", False),
        ("stop", "failed", None),
        ("stop", "refused", None),  # it fails without any sign of the part, so it writes no record
    ):
        model.add_action(f"world.{task}_{result}", partial(task_ends, task, result, runs))
    for request in REQUESTS:
        model.add_action(f"world.request_{request}", partial(worker_requests, request))
    model.event(operator_deletes_record)
    model.event(part_crashes)
    model.event(middle_becomes_address)
    model.event(lrm_forgets)


def _is_idle(c: Context) -> Expr:
    """Whether no result waits for a step. The worker takes one result at a time, so the others are still to come."""
    return c.every(lambda p: c.event[p] == "none")


def _awaits_result(c: Context) -> Expr:
    """A spent request gets no results, which saves states: each of its steps is possible in a plain one, too."""
    return _is_idle(c) & (c.request != "spent")
