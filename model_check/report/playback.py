"""Counterexamples as the frames that the player of the HTML report shows."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hacore.core.protocol.table import Table
from model_check.report.diagrams import Diagrams
from model_check.report.formats import rows_of, step_title, summarise_violation
from model_check.report.outcome import Step, Violation

FIELD_TABLES = {"state": "service", "node_state": "node"}
"""The table whose state a field holds, if the field is not named after the table."""


@dataclass(frozen=True, slots=True)
class Machine:
    """One instance of a table, in one state."""

    table: str
    name: str
    """The field of the model that holds the state."""
    state: str


@dataclass(frozen=True, slots=True)
class Frame:
    """One step in the player."""

    label: str
    text: str
    details: Sequence[str]
    changed: Sequence[Machine]
    """The machines that have changed since the previous frame; in the first frame, all machines."""
    diagram: str
    rows: Sequence[str]
    entered: Sequence[str]
    """The states to highlight, as ``TABLE/STATE``."""
    is_routine: bool = False


@dataclass(frozen=True, slots=True)
class Playback:
    """A counterexample."""

    title: str
    summary: str
    frames: Sequence[Frame]
    notes: Sequence[str] = ()
    legend: dict[str, str] = field(default_factory=dict)


def play_violations(check_name: str, violations: Iterable[Violation], diagrams: Diagrams) -> Iterator[Playback]:
    """Yield a playback of each violation that has steps."""
    for violation in violations:
        if frames := _fill_diagrams(list(_make_frames(violation, diagrams))):
            notes = ["The steps marked ↻ repeat for ever."] if violation.cycle else []
            notes += [f"Consequence: {violation.consequence}"] if violation.consequence else []
            summary = summarise_violation(violation)
            yield Playback(f"Counterexample: {check_name}", summary, frames, notes, violation.legend)


def _make_frames(violation: Violation, diagrams: Diagrams) -> Iterator[Frame]:
    steps = (*violation.steps, *violation.cycle)
    machines = _find_machines(steps, diagrams.tables)
    for number, step in enumerate(steps, 1):
        moved = [replace(machines[name], state=new) for name, (_, new) in step.changes.items() if name in machines]
        machines |= {machine.name: machine for machine in moved}
        entered = [(machine.table, machine.state) for machine in moved]
        row, table = diagrams.find_row(step.row), step.row.partition(".")[0]
        if row and all(machine.table != table for machine in moved):
            entered.append((table, row.target))
        fitting = (diagrams.diagram_of_row(step.row), *(diagrams.diagram_of_state(*state) for state in entered))
        yield Frame(
            label=f"{number} ↻" if number > len(violation.steps) else str(number),
            text=step.sentence or step_title(step),
            details=[step_title(step), *(f"{name}: {old} → {new}" for name, (old, new) in step.changes.items())],
            changed=moved if number > 1 else list(machines.values()),
            diagram=next(filter(None, fitting), ""),
            rows=rows_of(step),
            entered=list(map("/".join, entered)),
            is_routine=step.is_routine,
        )


def _fill_diagrams(frames: Sequence[Frame]) -> list[Frame]:
    """Give each frame without a diagram that of the frame before; at the beginning, the first one."""
    shown = next((frame.diagram for frame in frames if frame.diagram), "node")
    return [replace(frame, diagram=(shown := frame.diagram or shown)) for frame in frames]


def _find_machines(steps: Iterable[Step], tables: Mapping[str, Table]) -> dict[str, Machine]:
    """Return the fields that hold states of tables, as they are before the first step."""
    machines: dict[str, Machine] = {}
    for step in steps:
        for name, change in step.changes.items():
            base = name.partition("[")[0]
            table = tables.get(FIELD_TABLES.get(base, base))
            if table and not table.states_by_name.keys().isdisjoint(change):
                machines.setdefault(name, Machine(table.name, name, change[0]))
    return machines
