"""Diagrams of the rows of tables and of common sequences of rows (stories), as source text for Graphviz.

A state is a box that lists its rows, and each row names its target. So arrows need no labels, which a reader could not
match to them where arrows run side by side.

The rows of a small table are one picture. A large table has one picture for each state, with its phases. The same table
always gives the same text.

On a page that is 880 pixels wide, no text may be smaller than 9 pixels; a test measures that.

A story only chooses rows, and describes them in a sentence. States, guards and effects come from the tables, and a test
finds the rows of each story, in this order, in a simulated run.
"""

from __future__ import annotations

import textwrap
from collections.abc import Container, Iterable, Mapping, Sequence
from html import escape
from itertools import pairwise
from typing import NamedTuple, TypeAlias

from graphviz import Digraph

from hacore.core.protocol.table import ALWAYS, Row, Scope, State, Table
from hacore_lab.diagrams.life_cycles import Arrow
from hacore_lab.diagrams.named_guards import format_guard
from model_check.report.changed_rows import find_changes, find_new_names
from model_check.report.svg_style import MARKED

Step: TypeAlias = tuple[str, str, str]
"""A row that fires: the heading of its column, its id, and a sentence."""


class Story(NamedTuple):
    """``name`` is part of the file names. Columns are in the order of their first steps."""

    name: str
    title: str
    steps: tuple[Step, ...]


_SERVICE, _MASTER = "the service's record", "the master"
_LOST_LRM, _LRM = "the LRM of the lost node", "the LRM of the node"
_SOURCE, _TARGET = "a worker on the old node", "a worker on the new node"

STORIES = (
    Story(
        "failover",
        "Failover: a node is cut off from the network",
        (
            (_LOST_LRM, "lrm.active.unconfirmed", "The store does not confirm the renewal of the node's lock."),
            (_SERVICE, "service.started.lost", "The node has been silent for too long, and is marked for fencing."),
            (_LOST_LRM, "lrm.lost.give_up", "The lease ends, so the LRM kills its services, or the node is reset."),
            (_MASTER, "crm.master.fence", "The lock has expired. It outlives every service of the node."),
            (_MASTER, "crm.master.take_agent_lock", "The master takes the lock, unless it was renewed meanwhile."),
            (_SERVICE, "service.fence.fenced", "The master holds the lock, so the service has ended."),
            (_SERVICE, "service.recovery.start", "Another node is chosen, and its LRM starts the service."),
        ),
    ),
    Story(
        "update",
        "Update: the daemons restart while the services run",
        (
            (_LRM, "lrm.active.set_mode_restart", "The LRM asks the master to freeze its services."),
            (_SERVICE, "service.started.freeze", "The service runs on, but is neither moved nor recovered."),
            (_LRM, "lrm.active.exit_frozen", "All services are frozen, so the watchdog may be closed."),
            (_LRM, "lrm.active.exit", "The LRM releases its lock, and exits."),
            ("the new LRM", "lrm.wait.granted", "The new version has armed the watchdog, and taken the lock."),
            (_SERVICE, "service.freeze.thaw", "The LRM reports that it guards the node, so the freeze ends."),
        ),
    ),
    Story(
        "move",
        "Move: an operator relocates a service",
        (
            (_SERVICE, "service.started.relocate", "The master records the target."),
            (_SOURCE, "worker.begin.hand_over", "The service is stopped on its old node."),
            (_SOURCE, "worker.stopping.done", "The stop has succeeded, and a check finds nothing of the service."),
            (_SERVICE, "service.relocate.done", "Only after that report does the service get its new node."),
            (_TARGET, "worker.begin.start", "The service is started there."),
            (_TARGET, "worker.starting.up", "A check shows that it runs."),
        ),
    ),
    Story(
        "failed_start",
        "Failed start: a service cannot start on its node",
        (
            (_SOURCE, "worker.begin.start", "The service is started, for the last of its tries on this node."),
            (_SOURCE, "worker.starting.undo", "The start has failed. A part may run, so the service is stopped."),
            (_SOURCE, "worker.undoing.failed", "Nothing of the service is left, and the failure is reported."),
            (_SERVICE, "service.started.start_elsewhere", "The master chooses a node that has not been tried."),
            (_SERVICE, "service.relocate.done", "The old node has confirmed that the service does not run there."),
            (_TARGET, "worker.begin.start", "The service is started there."),
            (_TARGET, "worker.starting.up", "A check shows that it runs."),
        ),
    ),
)

GENERATED_NOTICE = "Generated from hacore/core/protocol by `hacore protocol diagram`. Change the table, not this file."
"""In every file that is generated here."""

Arrows: TypeAlias = dict[Arrow, list[Row]]

MAX_ROWS_PER_DIAGRAM = 24
"""A table with more rows than this is drawn in several pictures."""
MAX_STACKED_ROWS = 6
"""A state with more rows than this shows them in three columns, or else it would be a wall of text."""
MAX_TARGETS_ABREAST = 2
"""Further targets of a state are drawn lower, because a picture may grow only downwards."""

DECISION = "decision"
COLOURS = {
    DECISION: "#444444",
    Scope.LOCAL: "#8a5a00",
    Scope.STORE: "#0058a3",
    Scope.DEVICE: "#b3261e",
    Scope.SERVICE: "#00714f",
}
"""By where a row takes effect; apart also for the colour-blind. The last of several on one arrow colours its line."""

LEGEND = {
    DECISION: "decides only",
    Scope.LOCAL: "own memory",
    Scope.STORE: "effect on the store",
    Scope.DEVICE: "effect on a device",
    Scope.SERVICE: "effect on a service",
}
SIGNS = "Actions follow '!'. The store writes only if the conditions after 'given' hold."
TABLE_NOTE = f"The first row of a box whose guard holds fires. {SIGNS}"
STATE_NOTE = f"The first row of a box whose guard holds fires. Grey boxes are in other pictures. {SIGNS}"
STORY_NOTE = f"A box is a row that fires, with its guard. The arrows between boxes name the states. {SIGNS}"
GREY, LIGHT, PALE = "#777777", "#cccccc", "#f5f5f2"
FONT = "Courier"
"""The layout's font. All fixed-width fonts are about equally wide, so text fits whichever of them displays it."""
BOX_WIDTH, WIDE_BOX_WIDTH, STORY_WIDTH = 32, 84, 28
"""Characters per line. Three narrow boxes, or three steps of a story, fit into 880 pixels side by side."""


def dot_sources(table: Table) -> dict[str, str]:
    """The dot text of each picture of a table's rows by the picture's name."""
    if len(table.rows) <= MAX_ROWS_PER_DIAGRAM:
        return {
            f"{table.name}.rows": _draw_rows(table, f"{table.name}: all rows", TABLE_NOTE, table.states, table.rows)
        }
    sources = {}
    for shown, states in group_states(table).items():
        if rows := [row for state in states for row in table.by_state[state.name]]:
            sources[f"{table.name}.{shown}"] = _draw_rows(table, f"{table.name}.{shown}", STATE_NOTE, states, rows)
    return sources


def story_source(story: Story, tables: Mapping[str, Table]) -> str:
    """The dot text of a story. Between two of its steps, an actor's edge has its state, without the phase."""
    graph = _new_graph(story.title, STORY_NOTE, [], [])
    graph.attr(ranksep="0.1")
    graph.attr("node", style="rounded,filled", fillcolor=PALE, margin="0.1")
    last_steps: dict[str, int] = {}
    for number, (actor, row_id, sentence) in enumerate(story.steps, 1):
        table = tables[row_id.partition(".")[0]]
        row, before = table.by_id[row_id], last_steps.get(actor, 0)
        if not before:
            graph.node(f"{actor} 0", f"<<b>{escape(actor)}</b>>", shape="plaintext", group=actor)
        text = map(escape, textwrap.wrap(f"{number}. {sentence}", STORY_WIDTH))
        lines = [*text, _paint(row, row.id), *_describe_row(table, row, STORY_WIDTH)]
        graph.node(f"{actor} {number}", f"<{_format_lines(lines)}>", group=actor)
        state = f" {table.public_names[row.state]}"
        graph.edge(f"{actor} {before}", f"{actor} {number}", state, minlen=str(number - before), color=GREY)
        last_steps[actor] = number
    with graph.subgraph() as headings:
        headings.attr(rank="same")
        for left, right in pairwise(last_steps):
            headings.edge(f"{left} 0", f"{right} 0", style="invis")
    return str(graph.source)


def group_states(table: Table) -> dict[str, tuple[State, ...]]:
    """Return each state that is no phase, together with its phases, by its name."""
    shown = dict.fromkeys(state.public_name for state in table.states)
    return {name: tuple(state for state in table.states if state.public_name == name) for name in shown}


def effect_kind(row: Row) -> str:
    """Where a row takes effect; a row that does nothing decides only."""
    if row.effect:
        return row.effect.scope
    return Scope.LOCAL if row.do else DECISION


# -------------------------------------------------------------------------------------------------- whole pictures


def _draw_rows(table: Table, title: str, note: str, states: Sequence[State], rows: Sequence[Row]) -> str:
    """Draw states, each with those of ``rows`` that it has, in full."""
    graph = _new_graph(title, note, rows, describe_changes(table))
    for state in states:
        own = [row for row in rows if row.state == state.name]
        is_wide = len(states) == 1 or len(own) > MAX_STACKED_ROWS
        sentence = _wrap(state.sentence, WIDE_BOX_WIDTH if is_wide else BOX_WIDTH, GREY)
        _add_box(graph, table, state, sentence, [_format_row(table, row, is_wide) for row in own])
    _add_arrows(graph, group_rows(rows, {}), [state.name for state in states])
    return str(graph.source)


def group_rows(rows: Iterable[Row], boxes: Mapping[str, str]) -> Arrows:
    """Group the rows that leave a box by the boxes that they connect. ``boxes`` names the box of a phase."""
    arrows: Arrows = {}
    for row in rows:
        source, target = boxes.get(row.state, row.state), boxes.get(row.target, row.target)
        if source != target:
            arrows.setdefault((source, target), []).append(row)
    return arrows


def describe_changes(table: Table) -> list[str]:
    """Return a sentence for each difference between a variant and hacore's table."""
    new = [f"new {type(name).__name__.lower()} {name.name}: {name.sentence}" for name in find_new_names(table)]
    return [*(f"{row}: {change}" for row, change in find_changes(table).items()), *new]


# ------------------------------------------------------------------------------------------------------ the pieces


def _new_graph(title: str, note: str, rows: Iterable[Row], changes: Sequence[str]) -> Digraph:
    """Return an empty picture. Its heading explains the colours of ``rows``, and lists the changes of a variant."""
    kinds = set(map(effect_kind, rows))
    colours = (f'<font color="{COLOURS[each]}"><b>{text}</b></font>' for each, text in LEGEND.items() if each in kinds)
    lines = [f'<font point-size="14"><b>{escape(title)}</b></font>', "   ".join(colours)]
    heading = format_cells([lines + _wrap(note, colour=GREY)])
    if changes:
        heading += format_cells([[line for change in changes for line in _wrap(change)]], is_marked=True)
    graph = Digraph(title, comment=GENERATED_NOTICE)
    graph.attr(nodesep="0.1", ranksep="0.3", fontname=FONT, fontsize="11")
    graph.attr(label=f'<<table border="0">{heading}</table>>', labelloc="t", labeljust="l")
    graph.attr("node", shape="box", style="rounded", fontname=FONT, fontsize="11", margin="0.05", height="0.3")
    graph.attr("edge", fontname=FONT, fontsize="10", arrowsize="0.7")
    return graph


def _add_box(graph: Digraph, table: Table, state: State, note: list[str], rows: list[str]) -> None:
    background = f' bgcolor="{MARKED}"' if state in find_new_names(table) else ""
    heading = f'<tr><td align="left" colspan="3"{background}>{_format_lines([f"<b>{state.name}</b>", *note])}</td></tr>'
    label = f'<<table border="0" color="{LIGHT}" cellspacing="0">{"<hr/>".join([heading, *rows])}</table>>'
    graph.node(state.name, label, peripheries="2" if state.final else "1")
    if state.name == table.initial:
        graph.node("start", shape="point", width="0.12", style="filled")
        graph.edge("start", state.name)


def _add_arrows(graph: Digraph, arrows: Arrows, inside: Container[str]) -> None:
    for source, target in arrows:
        end = target
        if target not in inside:  # each arrow gets a grey box of its own, which keeps the arrow short
            end = f"{source} to {target}"
            graph.node(end, target, color=GREY, fontcolor=GREY, fontsize="9")
        colour = COLOURS[max(map(effect_kind, arrows[source, target]), key=list(COLOURS).index)]
        index = [ends for ends in arrows if ends[0] == source].index((source, target))
        graph.edge(source, end, color=colour, minlen=str(1 + index // MAX_TARGETS_ABREAST))


def _format_row(table: Table, row: Row, is_wide: bool) -> str:
    """Return a row's name, its description and its target: side by side in a wide box, and otherwise stacked."""
    place = table.by_state[row.state].index(row) + 1
    name = [_paint(row, f"{place}  {row.id.partition('.')[2]}")]
    description = _describe_row(table, row, BOX_WIDTH)
    if row.guard is ALWAYS and place > 1:
        description[:0] = _wrap("otherwise")
    target = _wrap("stays" if row.target == row.state else f"→ {row.target}")
    if row.ends_round:
        target += _wrap("ends the round", colour=GREY)
    cells = [name, description, target] if is_wide else [name + description + target]
    return format_cells(cells, row.id in find_changes(table))


def _describe_row(table: Table, row: Row, width: int) -> list[str]:
    """Return the lines with a row's guard, its actions, and the conditions of its write."""
    lines = [] if row.guard is ALWAYS else _wrap(f"if {format_guard(table, row.guard)}", width)
    if row.do:
        lines += _wrap(f"! {', '.join(map(str, row.do))}", width, COLOURS[effect_kind(row)])
    if row.given:
        lines += _wrap(f"given {' & '.join(map(str, row.given))}", width, COLOURS[Scope.STORE])
    return lines


def _paint(row: Row, text: str) -> str:
    return f'<font point-size="9" color="{COLOURS[effect_kind(row)]}"><b>{escape(text)}</b></font>'


def _wrap(text: str, width: int = WIDE_BOX_WIDTH, colour: str = "black") -> list[str]:
    lines = textwrap.wrap(text, width, break_long_words=False)
    return [f'<font point-size="9" color="{colour}">{escape(line)}</font>' for line in lines]


def format_cells(cells: Iterable[Iterable[str]], is_marked: bool = False) -> str:
    """Return one line of a box: cells side by side, each with its lines of text."""
    background = f' bgcolor="{MARKED}"' if is_marked else ""
    tags = (f'<td align="left"{background}>{_format_lines(lines)}</td>' for lines in cells)
    return f"<tr>{''.join(tags)}</tr>"


def _format_lines(lines: Iterable[str]) -> str:
    """Lines one below the other, each in its own cell: Graphviz sets lines within a cell too close."""
    cells = "".join(f'<tr><td align="left">{line}</td></tr>' for line in lines) or "<tr><td></td></tr>"
    return f'<table align="left" border="0" cellspacing="1" cellpadding="0">{cells}</table>'
