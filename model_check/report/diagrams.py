"""State diagrams in which the player can highlight states and rows.

Graphviz identifies each element of a drawing by its title: a state, or two states and an arrow. Here states get the
attribute ``data-state`` with ``TABLE/STATE``; edges and labels get ``data-rows`` with the ids of their rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from hacore.core.protocol.table import Row, Table

OVERVIEW_SEPARATOR = ": "
"""Follows the table's name in the title of an overview, a diagram of the states that operators see."""
SVG_NAMESPACE = "{http://www.w3.org/2000/svg}"


@dataclass(frozen=True)
class Diagrams:
    """Tables, and their drawings as SVG: by ``TABLE`` for a whole table, by ``TABLE.STATE`` for details."""

    tables: Mapping[str, Table]
    drawings: Mapping[str, str]

    def diagram_of_state(self, table: str, state: str) -> str:
        """Return the diagram that details a state, or else that of its table; "" if there is none."""
        found = self.tables[table].states_by_name.get(state)
        names = (f"{table}.{found.public_name}", table) if found else ()
        return next((name for name in names if name in self.drawings), "")

    def diagram_of_row(self, row: str) -> str:
        """Return the diagram that shows a row; "" if there is none."""
        found = self.find_row(row)
        return self.diagram_of_state(row.partition(".")[0], found.state) if found else ""

    def find_row(self, row: str) -> Row | None:
        table = self.tables.get(row.partition(".")[0])
        return table.by_id.get(row) if table else None

    def annotate(self, name: str) -> str:
        """Return a drawing with marked states and rows, and without ids and links, for use within a page."""
        svg = ElementTree.fromstring(self.drawings[name])  # noqa: S314 - drawn by this program
        return ElementTree.tostring(_annotate(svg, name, self.tables[name.partition(".")[0]]), "unicode")


def _annotate(svg: Element, name: str, table: Table) -> Element:
    overview = OVERVIEW_SEPARATOR in svg.findtext(f"{SVG_NAMESPACE}g/{SVG_NAMESPACE}title", "")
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
                _mark_node(group, table)
            case "edge":
                _mark_edge(group, table, drawn_as)
            case "graph":
                _remove_background(group)
    return svg


def _remove_background(graph: Element) -> None:
    """Remove background and title: the page has its own."""
    for element in (graph.find("title"), graph.find("polygon")):
        if element is not None:
            graph.remove(element)


def _mark_node(group: Element, table: Table) -> None:
    """Mark a state. A stub, titled ``STATE to STATE``, represents a state that another diagram details."""
    state = table.states_by_name.get(group.findtext("title", "").rpartition(" to ")[2])
    if state is not None:
        group.attrib |= {"data-state": f"{table.name}/{state.name}"}
        _set_title(group, f"{state.name}: {state.sentence}")
        _mark_labels(group, table.by_state[state.name])


def _mark_edge(group: Element, table: Table, drawn_as: Mapping[str, str]) -> None:
    source, _, end = group.findtext("title", "").partition("->")
    target = end.rpartition(" to ")[2]
    rows = [row for row in table.rows if (drawn_as[row.state], drawn_as[row.target]) == (source, target)]
    if rows:
        group.attrib |= {"data-rows": " ".join(row.id for row in rows)}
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
