"""Derive from a counterexample of the cluster's model a schedule that real daemons can follow.

The search takes the steps in order. If a daemon does not fire a step's row within a few rounds, the search repeats the
run so far, and tries that step under the conditions that the row's guard suggests. A step that no condition brings
about is left out: the model also allows steps that no real daemon takes, such as one on the facts of a failed read.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Flag, auto
from functools import partial

from hacore.core.protocol.table import FactSource, Table
from hacore.core.protocol.tables import crm_table
from model_check.models.configs import ModelConfig
from tests.replay.conditions import list_causes
from tests.replay.directed_cluster import DirectedCluster, Move, find_row
from tests.replay.model_steps import ModelStep
from tests.replay.stepped_simulator import TURN_S

_RECORD_ACTIONS = frozenset(
    {crm_table.CHOOSE_CHANGES, crm_table.WRITE_CHANGES, crm_table.CHOOSE_NODE_TO_FENCE, crm_table.TAKE_AGENT_LOCK}
)


class Liberty(Flag):
    """How a schedule may differ from the order of the counterexample."""

    NONE = 0
    PROMPT_WORKERS = auto()
    """Workers need no turns. The model counts a chosen start as harm, and the simulator only a running service."""
    PROMPT_MASTER = auto()
    """A master decides just before it writes, so that it can read in the meantime."""
    LATE_MASTER = auto()
    """A master's changes wait for its last one. A real master writes rows at once that the model writes one by one."""
    LATE_TICKS = auto()
    """No time passes before the first job. A real LRM would renew its lock first, which the model need not do."""
    ONLY_EVENTS = auto()
    """The daemons need no turns, and have started the services before the first event."""


@dataclass(frozen=True)
class Schedule:
    config: ModelConfig
    liberty: Liberty
    moves: tuple[Move, ...] = ()

    def adding(self, move: Move) -> Schedule:
        return replace(self, moves=(*self.moves, move))

    def follow(self, cluster: DirectedCluster) -> bool:
        """Perform all moves in a new cluster, and return whether the last one has happened."""
        cluster.sim.holds_workers = Liberty.PROMPT_WORKERS not in self.liberty
        if Liberty.ONLY_EVENTS in self.liberty:
            cluster.release_all()
            cluster.sim.run(TURN_S)
        has_happened = True
        for move in self.moves:
            has_happened = cluster.perform(move)
            if Liberty.ONLY_EVENTS in self.liberty:
                cluster.sim.run(TURN_S)
        return has_happened


def _is_awaited(step: ModelStep, tables: Mapping[str, Table], liberty: Liberty) -> bool:
    """Whether the moment of the step matters. A row that neither reads nor acts may fire at any time."""
    row = find_row(tables, step.row) if step.row else None
    if row is None or step.table == "worker":
        return True
    if crm_table.CHOOSE_CHANGES in row.do:
        return Liberty.PROMPT_MASTER not in liberty
    return bool(row.do) or any(fact.source is not FactSource.LOCAL for fact in tables[step.table].facts_of(row.state))


def _complete_writes(steps: Sequence[ModelStep]) -> Iterator[ModelStep]:
    """Give each write of a master the parameters of its decision."""
    decided: dict[str, ModelStep] = {}
    for step in steps:
        if step.decided_row in decided:
            yield replace(step, parameters={**decided.pop(step.decided_row).parameters, **step.parameters})
            continue
        if step.decided_row:
            decided[step.decided_row] = step
        yield step


def _delay_master(steps: Sequence[ModelStep], tables: Mapping[str, Table]) -> list[ModelStep]:
    def is_about_records(step: ModelStep) -> bool:
        row = find_row(tables, step.row) if step.table == "crm" else None
        return row is not None and not _RECORD_ACTIONS.isdisjoint(row.do)

    end = max((number + 1 for number, step in enumerate(steps) if step.decided_row), default=0)
    return [*sorted(steps[:end], key=is_about_records), *steps[end:]]


def _delay_ticks(steps: Sequence[ModelStep]) -> list[ModelStep]:
    end = next((number + 1 for number, step in enumerate(steps) if step.row.endswith(".spawn")), 0)
    return [*sorted(steps[:end], key=lambda step: step.event == "time_passes"), *steps[end:]]


def _fixes_facts_of(earlier: ModelStep, step: ModelStep) -> bool:
    """Whether real code may evaluate the step's facts in an earlier step already."""
    if step.table == "worker":  # the LRM chooses the job
        return earlier.table == "lrm" and bool(earlier.choice)
    return bool(step.decided_row and earlier.decided_row)  # the master decides both rows at once


def _list_attempts(schedule: Schedule, step: ModelStep, tables: Mapping[str, Table]) -> Iterator[Schedule]:
    row_id = step.decided_row or step.row
    table = tables[row_id.partition(".")[0]]
    causes = list_causes(table, table.by_id[row_id])
    for conditions in causes:
        yield schedule.adding(Move(step, conditions))
    moves = schedule.moves
    earlier = [number for number, move in enumerate(moves) if _fixes_facts_of(move.step, step)]
    if not (earlier or step.decided_row):
        return
    number = max(earlier, default=0)
    while number and moves[number - 1].step.decided_row == moves[number].step.decided_row != "":
        number -= 1  # from the write back to its decision
    for conditions in causes:
        changed = Move(moves[number].step, (*conditions, *moves[number].conditions))
        yield replace(schedule, moves=(*moves[:number], changed, *moves[number + 1 :])).adding(Move(step))


def derive_schedule(
    config: ModelConfig, tables: Mapping[str, Table], steps: Sequence[ModelStep], liberty: Liberty
) -> Schedule:
    """Return the schedule for daemons with these tables. Raises EndlessDecisionError."""
    if Liberty.ONLY_EVENTS in liberty:
        return Schedule(config, liberty, tuple(Move(step) for step in steps if step.event))
    steps = [step for step in _complete_writes(steps) if _is_awaited(step, tables, liberty)]
    if Liberty.LATE_MASTER in liberty:
        steps = _delay_master(steps, tables)
    if Liberty.LATE_TICKS in liberty:
        steps = _delay_ticks(steps)
    schedule = Schedule(config, liberty)
    make_cluster = partial(DirectedCluster, config, tables, has_interlock=False)
    cluster = make_cluster()
    schedule.follow(cluster)
    for step in steps:
        if cluster.perform(Move(step)) or step.event:
            schedule = schedule.adding(Move(step))
            continue
        for attempt in _list_attempts(schedule, step, tables):
            cluster = make_cluster()
            if attempt.follow(cluster):
                schedule = attempt
                break
        else:
            if step.table == "worker":  # it takes other rows instead, and must not block its service
                schedule = schedule.adding(Move(step))
            cluster = make_cluster()
            schedule.follow(cluster)
    return schedule
