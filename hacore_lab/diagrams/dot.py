"""Diagrams of the tables and of common sequences of rows (stories), as source text for Graphviz.

A small table is one diagram. A large one is an overview of the states that operators see, and one diagram for each of
them, with its phases and the rows that leave it; states of other diagrams are grey stubs. Colour shows where a row
takes effect, a dashed line ends the round, and the number before a row is its place in the order in which the rows of a
state are tried. The same table always gives the same text.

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

import graphviz

from hacore.core.protocol.table import ALWAYS, Row, Scope, State, Table


class Step(NamedTuple):
    """A row that fires. ``actor`` is the heading of its column."""

    actor: str
    row: str
    sentence: str


class Story(NamedTuple):
    """``name`` is part of the file names. Columns are in the order of their first steps."""

    name: str
    title: str
    steps: tuple[Step, ...]


def _list_steps(*steps: tuple[str, str, str]) -> tuple[Step, ...]:
    return tuple(Step(*step) for step in steps)


_SERVICE, _MASTER = "the service's record", "the master"
_LOST_LRM, _LRM = "the LRM of the lost node", "the LRM of the node"
_SOURCE, _TARGET = "a worker on the old node", "a worker on the new node"

STORIES = (
    Story(
        "failover",
        "Failover: a node is cut off from the network",
        _list_steps(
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
        _list_steps(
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
        _list_steps(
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
        _list_steps(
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

MAIN_PATH = (
    "service.new.start",
    "service.started.lost",
    "service.fence.fenced",
    "service.recovery.start",
    "service.started.relocate",
    "service.relocate.done",
    "service.started.stop",
    "service.request_stop.done",
    "service.stopped.start",
    "service.request_start.start",
)
"""The rows to read first. Their states and targets come from the table."""

GENERATED_NOTICE = "Generated from hacore/core/protocol by `hacore protocol diagram`. Change the table, not this file."
"""In every file that is generated here."""

Edges: TypeAlias = dict[tuple[str, str], list[Row]]

MAX_ROWS_PER_DIAGRAM = 24
"""A table with more rows than this is drawn in several pictures."""
MAX_LABELLED_EDGES, MAX_OVERVIEW_EDGES = 11, 20
"""With more edges between its states, a picture of rows or an overview is crowded: too wide in the usual layout."""
LARGE_PT = "13"
"""The size of text in a crowded overview, which a page scales down."""
MAX_TARGETS_ABREAST = 2
"""In a crowded picture, further targets of a state are drawn lower."""

DECISION = "decision"
COLOURS = {
    DECISION: "#444444",
    Scope.LOCAL: "#8a5a00",
    Scope.STORE: "#0058a3",
    Scope.DEVICE: "#b3261e",
    Scope.SERVICE: "#00714f",
}
"""By where a row takes effect; apart also for the colour-blind. The last of several on one edge colours its line."""

LEGEND = {
    DECISION: "decides only",
    Scope.LOCAL: "own memory",
    Scope.STORE: "effect on the store",
    Scope.DEVICE: "effect on a device",
    Scope.SERVICE: "effect on a service",
}
NOTES = (
    "Rows are tried in the order of their numbers: the first whose guard holds fires.",
    "'!': its effect. Dashed, or 'ends': ends the round. Double border: final state.",
    "Grey: part of another diagram.",
)
CROWDED_NOTES = ("A box lists the rows of its state, and an edge their numbers. All other rows stay.", *NOTES)
OVERVIEW_NOTES = (
    "An edge names its rows.",
    "Each state has its own diagram. Dashed: all rows end the round. Double border: final.",
)
MAIN_PATH_NOTES = ("Start, stop, move and failover. An edge names its row. All other rows and states are left out.",)
STORY_NOTES = ("A box is a row that fires, with its guard and its effect ('!'). Edges name the states.",)
GREY, LIGHT, PALE = "#777777", "#cccccc", "#f5f5f2"
FONT = "Courier"
"""The layout's font. All fixed-width fonts are about equally wide, so text fits whichever of them displays it."""
LABEL_WIDTH, NODE_WIDTH, STORY_WIDTH = 30, 30, 28
"""Characters per line, in the labels of edges, states and steps. Three steps side by side fit into 880 pixels."""
PLACES_WIDTH = 8
"""Characters per line, in a label that has only the numbers of rows."""


def dot_sources(table: Table) -> dict[str, str]:
    """The dot text of each picture of a table by the picture's name."""
    if len(table.rows) <= MAX_ROWS_PER_DIAGRAM:
        return {table.name: _state_diagram(table, table.name, table.states)}
    details = {
        f"{table.name}.{shown}": _state_diagram(table, f"{table.name}.{shown}", states)
        for shown, states in group_states(table).items()
        if any(table.by_state[state.name] for state in states)
    }
    main = {f"{table.name}.main_path": _main_path_diagram(table)} if has_main_path(table) else {}
    return {table.name: _overview_diagram(table, set(details)), **main, **details}


def has_main_path(table: Table) -> bool:
    """Whether the table has a picture of its main path."""
    return any(row in table.by_id for row in MAIN_PATH)


def story_source(story: Story, tables: Mapping[str, Table]) -> str:
    """The dot text of a story. Between two of its steps, an actor's edge has the state that operators see."""
    graph = _new_graph(story.title, STORY_NOTES, {})
    graph.attr(rankdir="TB", ranksep="0.1", nodesep="0.2")
    last_steps: dict[str, int] = {}
    for number, (actor, row_id, sentence) in enumerate(story.steps, 1):
        table = tables[row_id.partition(".")[0]]
        row, before = table.by_id[row_id], last_steps.get(actor, 0)
        if not before:
            graph.node(f"{actor} 0", f"<<b>{escape(actor)}</b>>", shape="plaintext", group=actor)
        text = [escape(line) for line in textwrap.wrap(f"{number}. {sentence}", STORY_WIDTH)]
        name = f'<font point-size="10" color="{COLOURS[effect_kind(row)]}">{row.id}</font>'
        label = _format_paragraphs([text, [name, *_describe_row(row, STORY_WIDTH)]])
        graph.node(f"{actor} {number}", f"<{label}>", fillcolor=PALE, color=GREY, group=actor)
        state = f" {table.public_names[row.state]}"
        graph.edge(f"{actor} {before}", f"{actor} {number}", state, minlen=str(number - before), color=GREY)
        last_steps[actor] = number
    with graph.subgraph() as headings:
        headings.attr(rank="same")
        for left, right in pairwise(last_steps):
            headings.edge(f"{left} 0", f"{right} 0", style="invis")
    return str(graph.source)


def group_states(table: Table) -> dict[str, tuple[State, ...]]:
    """The states by what an operator sees of them: each state that has phases, with its phases."""
    shown = dict.fromkeys(state.public_name for state in table.states)
    return {name: tuple(state for state in table.states if state.public_name == name) for name in shown}


def effect_kind(row: Row) -> str:
    """Where a row takes effect; a row that does nothing decides only."""
    if row.effect:
        return row.effect.scope
    return Scope.LOCAL if row.do else DECISION


def short_id(table: Table, row: Row) -> str:
    """A row's id without the table's name."""
    return row.id.removeprefix(f"{table.name}.")


# -------------------------------------------------------------------------------------------------- whole pictures


def _state_diagram(table: Table, name: str, states: Sequence[State]) -> str:
    """States with all rows that leave them."""
    inside = {state.name for state in states}
    edges = _group_edges(row for row in table.rows if row.state in inside)
    if _is_crowded(edges):
        return _crowded_diagram(table, name, states, edges)
    graph = _new_graph(name, NOTES, edges)
    if table.initial in inside:
        _add_start(graph, table.initial)
    for shown, phases in group_states(table).items():
        here = [state for state in phases if state.name in inside]
        with graph.subgraph(name=f"cluster_{shown}" if len(here) > 1 else None) as part:
            if len(here) > 1:
                part.attr(label=shown, style="rounded,filled", fillcolor=PALE, color=LIGHT, fontsize="12", margin="14")
            for state in here:
                loop = edges.get((state.name, state.name), [])
                _add_node(
                    part, state, _describe_entries(table, state, inside), _format_rows(table, loop) if loop else ""
                )
    for (source, target), rows in edges.items():
        _add_edge(graph, source, _add_end(graph, source, target, inside), rows, _format_rows(table, rows))
    return str(graph.source)


def _crowded_diagram(table: Table, name: str, states: Sequence[State], edges: Edges) -> str:
    """States with their rows in their boxes, where rows add to the picture's height instead of its width."""
    inside = {state.name for state in states}
    graph = _new_graph(name, CROWDED_NOTES, edges)
    graph.attr(ranksep="0.25", nodesep="0.15")
    graph.attr("node", fontsize="9", margin="0.04")
    if table.initial in inside:
        _add_start(graph, table.initial)
    for state in states:
        rows = table.by_state[state.name]
        _add_node(graph, state, _describe_entries(table, state, inside), _format_rows(table, rows) if rows else "")
        for index, ((source, target), shared) in enumerate(_group_edges(rows).items()):
            places = ", ".join(str(rows.index(row) + 1) for row in shared)
            label = _format_paragraphs([textwrap.wrap(places, PLACES_WIDTH)])
            end = _add_end(graph, source, target, inside)
            _add_edge(graph, source, end, shared, label, minlen=str(1 + index // MAX_TARGETS_ABREAST))
    return str(graph.source)


def _main_path_diagram(table: Table) -> str:
    """Only the rows of ``MAIN_PATH``, and their states."""
    edges = _group_edges(row for row in table.rows if row.id in MAIN_PATH)
    graph = _new_graph(f"{table.name}: the main path", MAIN_PATH_NOTES, edges)
    _add_start(graph, table.initial)
    for state in table.states:
        if any(state.name in ends for ends in edges):
            _add_node(graph, state, "")
    for (source, target), rows in edges.items():
        _add_edge(graph, source, target, rows, _format_row_names(rows))
    return str(graph.source)


def _overview_diagram(table: Table, details: Container[str]) -> str:
    """The states that operators see, and the rows that lead from one to another. If crowded, only their names."""
    seen = {state.name: state.public_name for state in table.states}
    edges = _group_edges((row for row in table.rows if seen[row.state] != seen[row.target]), seen)
    title = f"{table.name}: what operators see"
    crowded = len(edges) > MAX_OVERVIEW_EDGES
    graph = _new_graph(title, OVERVIEW_NOTES, edges)
    if crowded:
        graph.attr(nodesep="0.1", label=_heading(title, OVERVIEW_NOTES, edges, LARGE_PT), fontsize=LARGE_PT)
        graph.attr("node", fontsize=LARGE_PT)
        graph.attr("edge", fontsize=LARGE_PT)
    _add_start(graph, seen[table.initial])
    for shown, states in group_states(table).items():
        link = f"{table.name}.{shown}"
        more = {"URL": f"{link}.svg"} if link in details else {}
        state = table.states_by_name[shown]
        if crowded:
            _add_box(graph, state, f"<b>{shown}</b>", tooltip=state.sentence, **more)
        else:
            _add_node(graph, state, f"{len(states)} phases" if len(states) > 1 else "", "", **more)
    for (source, target), rows in edges.items():
        _add_edge(graph, source, target, rows, _format_row_names(rows))
    return str(graph.source)


def _group_edges(rows: Iterable[Row], shown_names: Mapping[str, str] | None = None) -> Edges:
    """The rows by the two states that they connect, each state by the name under which it is ``seen``."""
    edges: Edges = {}
    for row in rows:
        ends = (row.state, row.target) if shown_names is None else (shown_names[row.state], shown_names[row.target])
        edges.setdefault(ends, []).append(row)
    return edges


def _is_crowded(edges: Edges) -> bool:
    """Whether a diagram would be too wide with its rows as edge labels."""
    return not _is_fan(edges) and sum(source != target for source, target in edges) > MAX_LABELLED_EDGES


def _is_fan(edges: Edges) -> bool:
    """Whether all edges leave one state."""
    return len({source for source, _ in edges}) <= 1


def _describe_entries(table: Table, state: State, inside: Container[str]) -> str:
    """How a state is entered from other pictures."""
    ids = [short_id(table, row) for row in table.rows if row.target == state.name and row.state not in inside]
    return f"entered by {', '.join(ids)}" if ids else ""


# ------------------------------------------------------------------------------------------------------ the pieces


def _new_graph(title: str, notes: Iterable[str], edges: Edges) -> graphviz.Digraph:
    """An empty picture. It grows downwards: a fan is read from left to right, all others from top to bottom."""
    graph = graphviz.Digraph(title, comment=GENERATED_NOTICE)
    direction = {"rankdir": "LR", "nodesep": "0.3"} if _is_fan(edges) else {"rankdir": "TB", "nodesep": "0.2"}
    graph.attr(**direction, ranksep="0.5", bgcolor="white")
    graph.attr(label=_heading(title, notes, edges), labelloc="t", labeljust="l", fontname=FONT, fontsize="11")
    graph.attr("node", shape="box", style="rounded,filled", fillcolor="white", fontname=FONT, fontsize="11")
    graph.attr("edge", fontname=FONT, fontsize="10", arrowsize="0.7")
    return graph


def _heading(title: str, notes: Iterable[str], edges: Edges, notes_pt: str = "9") -> str:
    """What the picture shows, and what its colours and signs mean."""
    kinds = {effect_kind(row) for rows in edges.values() for row in rows}
    colours = (f'<font color="{COLOURS[each]}"><b>{text}</b></font>' for each, text in LEGEND.items() if each in kinds)
    grey = (f'<font point-size="{notes_pt}" color="{GREY}">{escape(note)}</font>' for note in notes)
    lines = (f'<font point-size="14"><b>{escape(title)}</b></font>', "   ".join(colours), *grey)
    return f"<{_format_lines(filter(None, lines), 'left')}>"


def _add_start(graph: graphviz.Digraph, initial: str) -> None:
    graph.node("start", shape="point", width="0.12", color="black", fillcolor="black")
    graph.edge("start", initial)


def _add_node(graph: graphviz.Digraph, state: State, note: str, rows: str = "", **more: str) -> None:
    """A state's box. ``rows`` has at least the rows that lead back to it: next to a loop, edges would cross them."""
    notes = [escape(line) for line in textwrap.wrap(state.sentence, NODE_WIDTH)]
    notes += [f"<i>{escape(line)}</i>" for line in textwrap.wrap(note, NODE_WIDTH)]
    grey = [f'<font point-size="9" color="{GREY}">{line}</font>' for line in notes]
    label = _format_lines([f"<b>{state.name}</b>", *grey])
    if rows:
        cells = f"<tr><td>{label}</td></tr><hr/><tr><td>{rows}</td></tr>"
        label = f'<table border="0" cellspacing="0" cellpadding="2">{cells}</table>'
    _add_box(graph, state, label, **more)


def _add_box(graph: graphviz.Digraph, state: State, label: str, **more: str) -> None:
    peripheries = "2" if state.final else "1"
    graph.node(state.name, f"<{label}>", peripheries=peripheries, **more)


def _add_end(graph: graphviz.Digraph, source: str, target: str, inside: Container[str]) -> str:
    """Return the node at which an edge ends. Each edge out of the picture gets a stub of its own, to keep it short."""
    if target in inside:
        return target
    stub = f"{source} to {target}"
    graph.node(stub, target, color=GREY, fontcolor=GREY, style="rounded", fontsize="10")
    return stub


def _add_edge(graph: graphviz.Digraph, source: str, target: str, rows: Sequence[Row], label: str, **more: str) -> None:
    """One edge for all rows between two states; a loop is light, because most loops only wait."""
    strongest = max((effect_kind(row) for row in rows), key=list(COLOURS).index)
    graph.edge(
        source,
        target,
        "" if source == target else f"<{label}>",
        color=COLOURS[strongest] + ("60" if source == target else ""),
        style="dashed" if all(row.ends_round for row in rows) else "solid",
        tooltip="\n".join(f"{row.id}: {row.guard}" for row in rows),
        **more,
    )


def _format_lines(lines: Iterable[str], align: str = "center") -> str:
    """Lines one below the other, each in its own cell: Graphviz sets lines within a cell too close."""
    cells = (f'<tr><td align="{align}">{line}</td></tr>' for line in lines)
    return f'<table border="0" cellspacing="0" cellpadding="0">{"".join(cells)}</table>'


def _format_paragraphs(paragraphs: Iterable[Iterable[str]]) -> str:
    """Paragraphs of lines, with some space between them."""
    cells = (f'<tr><td align="left">{_format_lines(lines, "left")}</td></tr>' for lines in paragraphs)
    return f'<table border="0" cellspacing="4" cellpadding="0">{"".join(cells)}</table>'


def _format_row_names(rows: Iterable[Row]) -> str:
    """The last part of each row's id."""
    return _format_paragraphs([dict.fromkeys(row.id.rpartition(".")[2] for row in rows)])


def _format_rows(table: Table, rows: Sequence[Row]) -> str:
    """The rows that share an edge or a box: the place and id of each, its guard, its effect."""
    mixed = any(row.ends_round for row in rows) and not all(row.ends_round for row in rows)
    return _format_paragraphs(_row_lines(table, row, mixed and row.ends_round) for row in rows)


def _row_lines(table: Table, row: Row, ends_round: bool) -> list[str]:
    colour = COLOURS[effect_kind(row)]
    place = table.by_state[row.state].index(row) + 1
    sign = f'  <font point-size="9" color="{GREY}">ends</font>' if ends_round else ""
    lines = [f'<font color="{colour}"><b>{place}  {short_id(table, row)}</b></font>{sign}']
    if row.guard is ALWAYS and place > 1:
        lines.append('<font point-size="9"><i>otherwise</i></font>')
    return lines + _describe_row(row, LABEL_WIDTH)


def _describe_row(row: Row, width: int) -> list[str]:
    """The lines with a row's guard and its effect."""
    guard = [] if row.guard is ALWAYS else textwrap.wrap(str(row.guard), width, break_long_words=False)
    effect = [f'<font point-size="9" color="{COLOURS[effect_kind(row)]}">! {row.effect}</font>'] if row.effect else []
    return [*(f'<font point-size="9">{escape(line)}</font>' for line in guard), *effect]
