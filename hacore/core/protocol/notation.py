"""The short notation in which the tables are written. :mod:`hacore.core.protocol.table` defines what it means.

A row reads from left to right: its id, the guard under which it fires, the state that it enters, and its actions::

    state_row("node.fence.done", FENCED, "unknown", FREE_LOCK, why="the evidence of fencing is used once")

The id of this row also names the state that it leaves, ``fence``. The states of the LRM and the CRM have phases, which
their ids leave out. So each row of these tables names its state or phase after the id::

    phase_row("lrm.wait.granted", "wait.lock_answered", GRANTED, "active.deadline_answered", KEEP_ALIVE)
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TypedDict, Unpack

from hacore.core.protocol.table import Action, Fact, FactSource, Guard, Row, Scope, State


def _make_fact(source: FactSource, name: str, sentence: str) -> Fact:
    return Fact(name, source, sentence)


def _make_action(scope: Scope, name: str, sentence: str) -> Action:
    return Action(name, scope, sentence)


local_fact = partial(_make_fact, FactSource.LOCAL)
read_fact = partial(_make_fact, FactSource.READ)
store_fact = partial(_make_fact, FactSource.STORE)
device_fact = partial(_make_fact, FactSource.DEVICE)
local_action = partial(_make_action, Scope.LOCAL)
store_action = partial(_make_action, Scope.STORE)
device_action = partial(_make_action, Scope.DEVICE)
service_action = partial(_make_action, Scope.SERVICE)


def make_states(sentences: Mapping[str, str], *, within: str = "", final: bool = False) -> tuple[State, ...]:
    """Return a state for each name and its sentence. With ``within``, they are phases of that state."""
    return tuple(State(name, sentence, within, final) for name, sentence in sentences.items())


class _RowOptions(TypedDict, total=False):
    given: tuple[Fact, ...]
    ends_round: bool
    why: str


def phase_row(row_id: str, state: str, guard: Guard, target: str, *do: Action, **options: Unpack[_RowOptions]) -> Row:
    """Return a row that leaves this state or phase."""
    return Row(row_id, state, guard, target, do, **options)


def state_row(row_id: str, guard: Guard, target: str, *do: Action, **options: Unpack[_RowOptions]) -> Row:
    """Return a row whose id has the form TABLE.STATE.NAME."""
    _, *state, _ = row_id.split(".")
    return Row(row_id, ".".join(state), guard, target, do, **options)
