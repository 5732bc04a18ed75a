"""State diagrams for the HTML report, and which of their parts each step of a counterexample highlights.

Graphviz identifies each element of a drawing by its title: a state, or two states and an arrow. Here each state gets
the id ``DIAGRAM/STATE`` and each edge ``DIAGRAM/STATE/STATE``. Both carry attributes for report.js: ``data-state`` with
``TABLE/STATE``, ``data-rows`` with the ids of the rows that the edge represents. Fonts and colours are kept.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from hacore.protocol.table import Row, Table
from model_check.report.formats import rows_of
from model_check.report.outcome import Step, Violation

SvgSources: TypeAlias = Mapping[str, Sequence[str]]
"""The SVG texts of each table's diagrams, by table name."""

OVERVIEW_SEPARATOR = ": "
"""Follows the table's name in the title of an overview, a diagram of the states that operators see."""
FIELD_TABLES = {"state": "service", "node_state": "node"}
"""The table whose state a field holds, if the field is not named after the table."""
SVG_NAMESPACE = "{http://www.w3.org/2000/svg}"


@dataclass
class StepHighlight:
    """What the diagram beside the steps shows for one step."""

    rows: list[str]
    diagram: str
    link: str
    """The id of the first row's edge, or else of the state that was entered; "" if no diagram shows them."""
    states: dict[str, str]
    """The state of each machine after the step: ``TABLE/STATE`` by the field that holds it."""
    moved: list[str]
    """The fields of the machines whose state changed."""
    entered: list[str]
    """The states that they entered, and the state in which a row stayed."""


class Diagrams:
    """The diagrams that a page may show. ``included`` holds those that were requested."""

    def __init__(self, tables: Mapping[str, Table], svg_sources: SvgSources) -> None:
        self.tables, self.included = tables, dict[str, Element]()
        self._svgs = {
            name: (table, text)
            for table in tables.values()
            for text in svg_sources.get(table.name, ())
            if (name := _title(ElementTree.fromstring(text)).partition(OVERVIEW_SEPARATOR)[0])  # noqa: S314 - drawn by this program
        }

    def __contains__(self, name: str) -> bool:
        return name in self._svgs

    def diagram_of_state(self, table: str, state: str) -> str:
        """Return the diagram that details a state, or else its table's overview; "" if there is none."""
        if table not in self.tables or state not in self.tables[table].states_by_name:
            return ""
        detail = f"{table}.{self.tables[table].states_by_name[state].public_name}"
        return self.include(next((name for name in (detail, table) if name in self._svgs), ""))

    def diagram_of_row(self, row: str) -> tuple[str, str]:
        """Return the diagram that shows a row, and the id of the row's edge in it."""
        found = self.find_row(row)
        diagram = self.diagram_of_state(found.id.partition(".")[0], found.state) if found else ""
        return (diagram, f"{diagram}/{found.state}/{found.target}") if found and diagram else ("", "")

    def find_row(self, row: str) -> Row | None:
        table = self.tables.get(row.partition(".")[0])
        return table.by_id.get(row) if table else None

    def include(self, name: str) -> str:
        """Add a diagram to ``included``, and return its name."""
        if name and name not in self.included:
            table, text = self._svgs[name]
            self.included[name] = _annotate(ElementTree.fromstring(text), name, table)  # noqa: S314 - drawn by this program
        return name


def _title(svg: Element) -> str:
    return svg.findtext(f"{SVG_NAMESPACE}g/{SVG_NAMESPACE}title") or ""


def _annotate(svg: Element, name: str, table: Table) -> Element:
    """Give a drawing ids that are unique on the page, and remove links that lead out of it."""
    overview = OVERVIEW_SEPARATOR in _title(svg)
    drawn_as = {state.name: state.public_name if overview else state.name for state in table.states}
    for element in svg.iter():
        element.tag = element.tag.removeprefix(SVG_NAMESPACE)
        if element.tag == "a":
            element.tag = "g"
        for key in [key for key in element.attrib if key == "id" or key.startswith("{")]:
            del element.attrib[key]
    svg.attrib |= {"role": "img", "aria-label": f"State diagram {name}"}
    for group in svg.iter("g"):
        match group.get("class"):
            case "node":
                _mark_node(group, name, table)
            case "edge":
                _mark_edge(group, name, table, drawn_as)
            case "graph":
                _remove_background(group)
    return svg


def _remove_background(graph: Element) -> None:
    """Remove background and title: the page has its own."""
    for element in (graph.find("title"), graph.find("polygon")):
        if element is not None:
            graph.remove(element)


def _mark_node(group: Element, name: str, table: Table) -> None:
    """Mark a state. A stub, titled ``STATE to STATE``, represents a state that another diagram details."""
    source, _, target = group.findtext("title", "").rpartition(" to ")
    state = table.states_by_name.get(target)
    if state is not None:
        group.attrib |= {"data-state": f"{table.name}/{state.name}", **({} if source else {"id": f"{name}/{target}"})}
        _set_title(group, f"{state.name}: {state.sentence}")
        _mark_labels(group, [row for row in table.by_state[state.name] if row.target == state.name])


def _mark_edge(group: Element, name: str, table: Table, drawn_as: Mapping[str, str]) -> None:
    source, _, end = group.findtext("title", "").partition("->")
    target = end.rpartition(" to ")[2]
    rows = [row for row in table.rows if (drawn_as[row.state], drawn_as[row.target]) == (source, target)]
    if rows:
        group.attrib |= {"id": f"{name}/{source}/{target}", "data-rows": " ".join(row.id for row in rows)}
        _set_title(group, "\n".join(f"{row.id}: {row.guard}" for row in rows))
        _mark_labels(group, rows)


def _set_title(group: Element, text: str) -> None:
    title = group.find("title")
    assert title is not None
    title.text = text


def _mark_labels(group: Element, rows: Iterable[Row]) -> None:
    """Mark labels of rows. A label is ``NUMBER  ID``, the id without the table's name."""
    names = {row.id.partition(".")[2]: row.id for row in rows}
    for text in group.iter("text"):
        number, _, label = (text.text or "").replace("\xa0", " ").partition(" ")
        if number.isdigit() and label.strip() in names:
            text.set("data-rows", names[label.strip()])


# ---------------------------------------------------------------------------------------------------- highlights


def step_highlights(violation: Violation, diagrams: Diagrams) -> list[StepHighlight]:
    """Return the highlight of each step. A step that no diagram shows keeps the diagram of the step before.

    Every state that a machine takes on is included in some diagram.
    """
    steps = (*violation.steps, *violation.cycle)
    states, highlights = _initial_states(steps, diagrams.tables), list[StepHighlight]()
    for step in steps:
        tables = {field: state.partition("/")[0] for field, state in states.items()}
        moved = {field: f"{tables[field]}/{new}" for field, (_, new) in step.changes.items() if field in tables}
        states |= moved
        row, (diagram, link) = diagrams.find_row(step.row), diagrams.diagram_of_row(step.row)
        for field in moved:
            if not diagram and (diagram := diagrams.diagram_of_state(tables[field], step.changes[field][1])):
                link = f"{diagram}/{step.changes[field][1]}"
        own = step.row.partition(".")[0]
        stays = [f"{own}/{row.target}"] if row and own not in {tables[field] for field in moved} else []
        highlights.append(
            StepHighlight(rows_of(step), diagram, link, dict(states), list(moved), [*moved.values(), *stays])
        )
    for state in dict.fromkeys(state for highlight in highlights for state in highlight.states.values()):
        diagrams.diagram_of_state(*state.split("/", 1))
    previous = next((highlight.diagram for highlight in highlights if highlight.diagram), "")
    for highlight in highlights:
        highlight.diagram = previous = highlight.diagram or previous
    return highlights


def _initial_states(steps: Iterable[Step], tables: Mapping[str, Table]) -> dict[str, str]:
    """Return the fields that hold states of tables, with their values before the first step as ``TABLE/STATE``."""
    initial: dict[str, str] = {}
    for step in steps:
        for field, change in step.changes.items():
            base = field.partition("[")[0]
            table = tables.get(FIELD_TABLES.get(base, base))
            if table and not table.states_by_name.keys().isdisjoint(change):
                initial.setdefault(field, f"{table.name}/{change[0]}")
    return dict(sorted(initial.items()))
