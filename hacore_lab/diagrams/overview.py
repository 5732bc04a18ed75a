"""The overview of a table, as source text for Graphviz: its states from left to right, and one label per arrow.

The main path is a straight, thick line. Where it returns to a state, that state gets a second, dashed box, so that
arrows need not bend back. The first box of a state has all arrows that leave it. An arrow runs through its label,
because a label between two arrows could belong to either. Arrows that would make a tangle are listed below the picture.
If too many remain, each arrow to a final state gets a box of its own, so that it need not cross the others.
"""

from __future__ import annotations

import textwrap
from collections.abc import Container, Iterable, Mapping, Sequence
from html import escape
from itertools import pairwise

from graphviz import Digraph

from hacore.core.protocol.table import Row, Table
from hacore_lab.diagrams.arrow_labels import join_row_names, label_arrow
from hacore_lab.diagrams.dot import (
    FONT,
    GENERATED_NOTICE,
    MAX_ROWS_PER_DIAGRAM,
    Arrows,
    describe_changes,
    format_cells,
    group_rows,
)
from hacore_lab.diagrams.life_cycles import (
    MAX_ARROWS,
    OUTLINES,
    Arrow,
    list_main_states,
    list_outlined_states,
    list_usual_arrows,
    thin_out,
    trace_main_path,
)
from hacore_lab.diagrams.named_guards import format_guard
from model_check.report.changed_rows import find_changes, find_new_names
from model_check.report.svg_style import MARKED

MAIN_COLOUR, MAIN_FILL = "#0058a3", "#dcebf8"
SIDE_COLOUR, SIDE_TEXT = "#999999", "#555555"
MAIN_GROUP = "main"
"""Graphviz keeps the edges within a group straight, and avoids crossing them."""
LABEL_WIDTH, NOTE_WIDTH = 11, 145
"""Characters per line."""


def draw_overview(table: Table) -> str:
    """Return the dot text of a table's overview. A phase has a box of its own only if the table's outline lists it."""
    outlined = list_outlined_states(table)
    boxes = table.public_names | {state: state for state in outlined if state in table.states_by_name}
    arrows = group_rows(table.rows, boxes)
    path = trace_main_path(table, arrows)
    changed = [arrow for arrow, rows in arrows.items() if _is_changed(table, rows)]
    drawn = thin_out(arrows, {*list_usual_arrows(table), *pairwise(path), *changed})
    main_nodes = _name_nodes(path)
    order = _complete_order(_name_nodes(outlined), [*pairwise(main_nodes), *arrows])

    body = Digraph("cluster_states")
    body.attr(label=_format_title(table, path), labelloc="t", peripheries="0", margin="4")
    for node, state in zip(main_nodes, path, strict=True):
        _add_state(body, table, node, state, is_main=True)
    for state in dict.fromkeys(boxes.values()):
        if state not in path:
            _add_state(body, table, state, state, is_main=False)
    body.node("start", shape="point", width="0.1")
    body.edge("start", boxes[table.initial], color=SIDE_COLOUR, weight="10")
    thick = dict(zip(pairwise(main_nodes), pairwise(path), strict=True))
    thin = {
        (source, _choose_end(source, target, order, main_nodes)): (source, target)
        for source, target in drawn
        if (source, target) not in zip(main_nodes, path[1:], strict=False)
    }
    repeated_ends = _list_repeated_ends(table, thin, path) if len(drawn) > MAX_ARROWS else []
    for source, target in repeated_ends:
        node = f"{target} after {source}"
        _add_state(body, table, node, target, is_main=False)
        order.insert(order.index(source) + 1, node)
        thin[source, node] = thin.pop((source, target))
    columns = _assign_columns([*thick, *thin], order, main_nodes)
    for ends, arrow in (thin | thick).items():
        label = _format_label(table, arrows[arrow], is_main=ends in thick)
        _add_arrow(body, ends, label, columns, is_main=ends in thick)

    graph = Digraph(f"{table.name}: overview", comment=GENERATED_NOTICE)
    graph.attr(rankdir="LR", nodesep="0.2", ranksep="0.22", pad="0.1", fontname=FONT, fontsize="11", labeljust="l")
    omitted = {arrow: rows for arrow, rows in arrows.items() if arrow not in drawn}
    has_second_box = main_nodes != path or bool(repeated_ends)
    graph.attr(label=_format_notes(table, omitted, has_second_box=has_second_box), labelloc="b")
    graph.attr("node", shape="box", fontname=FONT, fontsize="12", margin="0.08,0.04", width="0.5", height="0.36")
    graph.attr("edge", fontname=FONT, fontsize="11", arrowsize="0.7")
    graph.subgraph(body)
    return str(graph.source)


def _name_nodes(states: Iterable[str]) -> list[str]:
    """Return the names of the states' boxes."""
    nodes: list[str] = []
    for state in states:
        nodes.append(_name_second_box(state) if state in nodes else state)
    return nodes


def _name_second_box(state: str) -> str:
    return f"{state} again"


def _complete_order(listed: Sequence[str], arrows: Iterable[Arrow]) -> list[str]:
    """Return all boxes from left to right. A box that is not listed follows the first one that leads to it."""
    order = list(listed)
    for source, target in arrows:
        if source not in order:
            order.append(source)
        if target not in order:
            order.insert(order.index(source) + 1, target)
    return order


def _choose_end(source: str, target: str, order: Sequence[str], main_nodes: Sequence[str]) -> str:
    """Return the target's second box if only that lies to the right of the source, and otherwise its first."""
    second = _name_second_box(target)
    if second in main_nodes and order.index(target) < order.index(source) < order.index(second):
        return second
    return target


def _list_repeated_ends(table: Table, arrows: Iterable[Arrow], path: Iterable[str]) -> list[Arrow]:
    """Return the arrows to a final state whose box the main path or an earlier arrow already uses."""
    final = {state.name for state in table.states if state.final}
    used, repeated = set(path), []
    for source, target in arrows:
        if target in final and target in used:
            repeated.append((source, target))
        used.add(target)
    return repeated


def _assign_columns(arrows: Iterable[Arrow], order: Sequence[str], main_nodes: Container[str]) -> dict[str, int]:
    """Return the column of each box.

    A box lies to the right of its neighbours that come earlier in ``order``, and not to the left of an earlier box of
    the main path.
    """
    pairs = [sorted(ends, key=order.index) for ends in arrows]
    columns: dict[str, int] = {}
    main_column = 0
    for node in order:
        columns[node] = max([main_column, *(columns[left] + 1 for left, right in pairs if right == node)])
        if node in main_nodes:
            main_column = columns[node]
    return columns


def _add_arrow(graph: Digraph, ends: Arrow, label: str, columns: Mapping[str, int], *, is_main: bool) -> None:
    """Add an arrow as two edges, with its label as a node between them, in the gap next to the source's column."""
    source, target = ends
    middle = f"{source} to {target}"
    graph.node(middle, label, color="white", fontsize="11", margin="0.02,0", width="0", height="0")
    look = {"color": SIDE_COLOUR}
    if is_main:
        graph.node(middle, group=MAIN_GROUP)
        look = {"color": MAIN_COLOUR, "penwidth": "3", "weight": "10"}
    # Each column and each gap is a rank. Graphviz ranks an edge's head to the right of its tail.
    ranks = str(2 * abs(columns[target] - columns[source]) - 1)
    if columns[source] < columns[target]:
        graph.edge(source, middle, dir="none", headport="w", **look)
        graph.edge(middle, target, minlen=ranks, tailport="e", **look)
    else:
        graph.edge(middle, source, dir="none", tailport="e", **look)
        graph.edge(target, middle, dir="back", minlen=ranks, headport="w", **look)


def _add_state(graph: Digraph, table: Table, node: str, name: str, *, is_main: bool) -> None:
    state = table.states_by_name[name]
    look = {"color": SIDE_COLOUR, "fillcolor": "white", "style": "rounded,filled", "label": name}
    if is_main:
        look |= {"color": MAIN_COLOUR, "fillcolor": MAIN_FILL, "penwidth": "1.5", "label": f"<<b>{name}</b>>"}
        look["group"] = MAIN_GROUP
    if node != name:
        look["style"] += ",dashed"
    if state in find_new_names(table):
        look["fillcolor"] = MARKED
    if state.final:
        look["peripheries"] = "2"
    if len(table.rows) > MAX_ROWS_PER_DIAGRAM and table.by_state[name]:
        look["URL"] = f"{table.name}.{state.public_name}.svg"
    graph.node(node, **look)


def _is_changed(table: Table, rows: Sequence[Row]) -> bool:
    return not find_changes(table).keys().isdisjoint(row.id for row in rows)


def _format_label(table: Table, rows: Sequence[Row], *, is_main: bool) -> str:
    lines = map(escape, textwrap.wrap(label_arrow(table, rows), LABEL_WIDTH, break_long_words=False))
    if is_main:
        cells = [f'<font color="{MAIN_COLOUR}"><b>{line}</b></font>' for line in lines]
    else:
        cells = [f'<font color="{SIDE_TEXT}">{line}</font>' for line in lines]
    background = f' bgcolor="{MARKED}"' if _is_changed(table, rows) else ""
    body = "".join(f"<tr><td>{cell}</td></tr>" for cell in cells)
    return f'<<table border="0" cellspacing="1" cellpadding="0"{background}>{body}</table>>'


def _format_title(table: Table, path: Sequence[str]) -> str:
    """Return the table's name, and what happens on its main path, unless a variant has cut that path short."""
    lines = [f'<font point-size="16"><b>The {table.name} table</b></font>']
    listed = list_main_states(table)
    if listed and [state for state in path if state in listed] == listed:
        caption = f"Thick line: {OUTLINES[table.name].title}."
        lines.append(f'<font point-size="12" color="{MAIN_COLOUR}"><b>{caption}</b></font>')
    return f'<<table border="0">{format_cells([lines])}</table>>'


def _format_notes(table: Table, omitted: Arrows, *, has_second_box: bool) -> str:
    """Return the text below the picture: its signs, the arrows that are left out, and the changes of a variant."""
    signs = ["The dot marks the initial state."]
    if any(state.final for state in table.states):
        signs.append("A double box is a final state.")
    if has_second_box:
        signs.append("A dashed box repeats a state.")
    notes = [" ".join(signs)]
    sources: dict[str, list[str]] = {}
    for (source, target), rows in omitted.items():
        sources.setdefault(target, []).append(f"{source} ({join_row_names(rows)})")
    if sources:
        notes.append("These arrows are not drawn; their rows are in brackets:")
        notes += (f"- to {target} from {', '.join(each)}" for target, each in sources.items())
    cells = format_cells([_wrap_notes(notes, SIDE_TEXT)])
    if changes := describe_changes(table):
        changes += (_describe_row(table, row) for row in table.rows if row.id in find_changes(table))
        cells += format_cells([_wrap_notes(changes, "black")], is_marked=True)
    return f'<<table border="0">{cells}</table>>'


def _describe_row(table: Table, row: Row) -> str:
    words = [f"{row.id}: if {format_guard(table, row.guard)}"]
    if row.do:
        words.append(f"! {', '.join(map(str, row.do))}")
    if row.given:
        words.append(f"given {' & '.join(map(str, row.given))}")
    return " ".join([*words, f"→ {row.target}"])


def _wrap_notes(notes: Iterable[str], colour: str) -> list[str]:
    lines = (line for note in notes for line in textwrap.wrap(note, NOTE_WIDTH, subsequent_indent="  "))
    return [f'<font color="{colour}">{escape(line)}</font>' for line in lines]
