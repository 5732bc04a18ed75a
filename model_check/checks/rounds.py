"""Check that each round of a daemon ends, and that the daemon exits on request, for all values of its facts.

A daemon takes steps until a row ends its round, and only then sleeps, takes new requests, or serves the next service.
The models allow a round of any length. So a solver searches each table for a cycle of rows without such an end, while
the facts stay the same. The daemon's own actions may change them: :data:`PROGRESS` has what each action uses up.
A cycle that needs another fact than an answer to change back and forth is not found.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import z3

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import EXITS_ON_REQUEST, ROUNDS_END, PropertyDeclaration
from hacore.core.protocol.table import ALWAYS, Action, Fact, Guard, Row, Table
from hacore.core.protocol.tables import GRANTED, RESTART_REQUESTED, SHUTDOWN_REQUESTED
from hacore.core.protocol.tables import crm_table as crm
from hacore.core.protocol.tables import lrm_table as lrm
from hacore.core.protocol.tables import takeover_table as takeover
from hacore.core.protocol.tables import watchdog_table as watchdog
from model_check.checks.row_runs import describe_run, find_path
from model_check.proof.lint import guard_to_z3, list_firing_cases
from model_check.report.outcome import Check, Verdict

ANSWERS = (GRANTED, lrm.ACCEPTED, lrm.NOTHING_LEFT, takeover.STEP_DONE)
"""The facts that refer to the last action. Each action of a cycle may get another answer."""

REPLIES = frozenset({watchdog.ACCEPT, watchdog.REFUSE})
"""The multiplexer takes one message per round, so a round that went on would answer it twice."""

PROGRESS: dict[Action, Guard] = {
    crm.AGREE: ~crm.LEASE_REQUESTED,
    crm.DROP_LEASE_REQUEST: ~crm.LEASE_REQUESTED,
    crm.WRITE_CHANGES: ~GRANTED | ~crm.CHANGES_NEEDED,
    crm.TAKE_AGENT_LOCK: ~GRANTED | ~(crm.FENCE_LOCK_DUE | crm.POWERED_OFF),
    crm.POWER_OFF: ~crm.POWER_OFF_DUE,
    lrm.END_ORPHANS: ~lrm.RESUME_DUE,
    lrm.SET_MODE_ACTIVE: lrm.MODE_ACTIVE,
    lrm.SET_MODE_IDLE: lrm.MODE_IDLE,
    lrm.SET_MODE_RESTART: lrm.MODE_RESTART,
    lrm.SET_MODE_SHUTDOWN: lrm.MODE_SHUTDOWN,
    lrm.SET_MODE_MAINTENANCE: lrm.MODE_MAINTENANCE,
    lrm.SET_MODE_DISARM: lrm.MODE_DISARM,
    lrm.PUBLISH: ~GRANTED | (lrm.RELEASE_PUBLISHED & ~lrm.RESULTS_NEW),
    lrm.SPAWN_WORKER: ~(lrm.JOB_READY | lrm.STOP_READY | lrm.STOP_DUE | lrm.UPKEEP_READY),
    lrm.EXTEND_DEADLINE: ~lrm.PEERS_AGREED,
    takeover.HOLD_MEMBER: ~takeover.STEP_DONE | takeover.MEMBER_HELD,
    takeover.CLEAR_DECISION: ~takeover.DECISION_RECORDED,
    watchdog.FEED_HARDWARE: ~watchdog.FEED_DUE & ~watchdog.TIMEOUT_LONG,
    watchdog.FEED_LONG: ~watchdog.FEED_DUE,
    watchdog.CLOSE_HARDWARE: ~watchdog.HARDWARE_OPEN,
}
"""By action: what holds in the end, if a round repeats that action again and again.

Assumed is that the disk takes the removal of a decision in the end. The takeover table retries that without a pause.
"""


EXIT_REQUESTS: dict[str, Guard] = {
    "crm": (RESTART_REQUESTED | SHUTDOWN_REQUESTED) & ~crm.DEPARTURE_PENDING,
    "lrm": RESTART_REQUESTED & ~SHUTDOWN_REQUESTED & ~lrm.STOPS_UNREPORTED,
}
"""By table: when its daemon must exit."""
GUARDING_STATES = {state for state in lrm.LRM.by_state if not state.startswith(("wait", "maintenance.empty"))}
"""In these states, an LRM waits for the master before it exits. The liveness of the cluster's model covers that."""


def check_rounds(tables: Mapping[str, Table]) -> Check:
    """Check the tables that have rounds. A violation has the rows that lead to the cycle, and those that repeat."""
    with_rounds = [tables[name] for name, own in TABLES.items() if any(row.ends_round for row in own.rows)]
    sentence = f"{ROUNDS_END.sentence} {EXITS_ON_REQUEST.sentence}"
    check = Check("prove", "rounds", sentence, figures={"tables": len(with_rounds)})
    for table in with_rounds:
        if row := _find_missing_end(table):
            run = describe_run(ROUNDS_END, [*find_path(table, row.state), row], [], tables)
            return check.judge(Verdict.LIVENESS, f"{ROUNDS_END.name} does not hold: {row.id} must end the round", run)
        for prop, rows, premise in _list_searches(table):
            if cycle := _find_cycle(table, rows, premise):
                run = describe_run(prop, find_path(table, cycle[0].state), cycle, tables)
                return check.judge(Verdict.LIVENESS, f"{prop.name} does not hold", run)
    return check


def _list_searches(table: Table) -> Iterator[tuple[PropertyDeclaration, list[Row], Guard]]:
    """Yield each property, the rows that must not form a cycle, and the condition under which they must not."""
    yield ROUNDS_END, [row for row in table.rows if not row.ends_round], ALWAYS
    if table.name in EXIT_REQUESTS:
        excused = GUARDING_STATES if table.name == "lrm" else set()
        yield EXITS_ON_REQUEST, [row for row in table.rows if row.state not in excused], EXIT_REQUESTS[table.name]


def _find_missing_end(table: Table) -> Row | None:
    """Return a row that goes on with the round, although nothing is left to do in it."""
    for row in table.rows:
        is_last = table.states_by_name[row.target].final or not REPLIES.isdisjoint(row.do)
        if is_last and not row.ends_round:
            return row
    return None


def _find_cycle(table: Table, rows: Sequence[Row], premise: Guard) -> list[Row]:
    """Return some of the rows that can repeat for ever while the premise holds; none if there is no such cycle."""
    cases = list_firing_cases(table.rows)
    is_taken = {row.id: z3.And(_is_in_cycle(row.state), _bind_answers(cases[row.id], row.state)) for row in rows}
    solver = z3.Solver()
    solver.add(z3.Or(*is_taken.values()), *map(guard_to_z3, (premise, *TABLES[table.name].assumptions)))
    for state in table.states_by_name:
        solver.add(z3.Implies(_is_in_cycle(state), z3.Or([is_taken[row.id] for row in rows if row.state == state])))
    solver.add(*(z3.Implies(is_taken[row.id], _continues_cycle(row)) for row in rows))
    if solver.check() == z3.unsat:
        return []
    model = solver.model()
    taken = (row for row in rows if model.eval(is_taken[row.id], model_completion=True))
    return _extract_cycle({row.state: row for row in taken})


def _is_in_cycle(state: str) -> z3.BoolRef:
    return z3.Bool(f"cycle has {state}")


def _get_answer(fact: Fact, state: str) -> z3.BoolRef:
    return z3.Bool(f"{fact} in {state}")


def _bind_answers(formula: z3.BoolRef, state: str) -> z3.BoolRef:
    """Return the formula with the answers that the daemon has in this state."""
    return z3.substitute(formula, *((guard_to_z3(fact), _get_answer(fact, state)) for fact in ANSWERS))


def _continues_cycle(row: Row) -> z3.BoolRef:
    progress = [_bind_answers(guard_to_z3(PROGRESS[action]), row.target) for action in row.do if action in PROGRESS]
    kept_answers = [_get_answer(fact, row.target) == _get_answer(fact, row.state) for fact in ANSWERS if not row.effect]
    return z3.And(_is_in_cycle(row.target), *progress, *kept_answers)


def _extract_cycle(next_rows: Mapping[str, Row]) -> list[Row]:
    """Follow the row of each state until one repeats, and return the rows from that one on."""
    row, path = next(iter(next_rows.values())), []
    while row not in path:
        path.append(row)
        row = next_rows[row.target]
    return path[path.index(row) :]
