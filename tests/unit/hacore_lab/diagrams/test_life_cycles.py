"""Each overview shows its table's normal life cycle and no false dead end, also for a variant."""

import re
from collections.abc import Collection
from itertools import pairwise
from xml.etree import ElementTree

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore_lab.diagrams.dot import MAX_ROWS_PER_DIAGRAM, dot_sources
from hacore_lab.diagrams.life_cycles import DETOURS, LIFE_CYCLES, Arrow, list_arrows
from hacore_lab.diagrams.render import render_svg, table_page
from model_check.report.svg_style import MARKED
from tests.support.repository import ROOT

EACH_TABLE = pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)
SVG = "{http://www.w3.org/2000/svg}"


def read_arrows(table: Table) -> dict[Arrow, bool]:
    """Return the solid arrows between the states of the committed overview, and whether each is thick."""
    arrows = {}
    for edge in ElementTree.parse(ROOT / f"diagrams/{table.name}/{table.name}.svg").iterfind(".//*[@class='edge']"):
        source, target = edge.findtext(f"{SVG}title", "").split("->")
        line = edge.findall(f"{SVG}path")[0]
        if source != "start" and "stroke-dasharray" not in line.attrib:
            arrows[source, target] = line.get("stroke-width") == "3"
    return arrows


def list_solid_arrows(source: str) -> set[Arrow]:
    return set(re.findall(r"(?m)^\t(\w+) -> (\w+) \[color", source))


def list_steps(table: Table) -> set[Arrow]:
    """Return the pairs of boxes that a row connects."""
    boxes = table.public_names if len(table.rows) > MAX_ROWS_PER_DIAGRAM else {name: name for name in table.by_state}
    return {(boxes[row.state], boxes[row.target]) for row in table.rows if boxes[row.state] != boxes[row.target]}


def close_transitively(arrows: Collection[Arrow]) -> set[Arrow]:
    paths = set(arrows)
    while longer := {(start, end) for start, middle in paths for via, end in arrows if via == middle} - paths:
        paths |= longer
    return paths


@EACH_TABLE
def test_overview_leads_wherever_the_table_does(table: Table) -> None:
    drawn, steps = read_arrows(table), list_steps(table)
    assert drawn.keys() <= steps
    assert {source for source, _ in drawn} == {source for source, _ in steps}, "a false dead end"
    assert {target for _, target in drawn} == {target for _, target in steps}, "a state has no arrow in"
    assert close_transitively(drawn) == close_transitively(steps)


@EACH_TABLE
def test_life_cycle_is_thick_and_leads_from_the_start_back_or_to_an_end(table: Table) -> None:
    drawn = read_arrows(table)
    thick = {arrow for arrow, is_thick in drawn.items() if is_thick}
    assert thick == set(list_arrows(table, LIFE_CYCLES, {}))
    assert set(list_arrows(table, DETOURS, {})) <= drawn.keys()
    for _, state in thick:
        assert (table.initial, state) in close_transitively(thick)
        assert table.states_by_name[state].final or any(source == state for source, _ in thick)


def test_life_cycle_of_a_part_is_drawn_thick() -> None:
    life_cycle = ("stopped", "launching", "starting", "running", "stopping", "stopped")
    drawn = read_arrows(TABLES["part"])
    assert all(drawn[arrow] for arrow in pairwise(life_cycle))


@pytest.mark.thorough
@EACH_TABLE
def test_variant_without_a_listed_step_has_no_false_dead_end(table: Table) -> None:
    for arrow in list_arrows(table, LIFE_CYCLES, {}) + list_arrows(table, DETOURS, {}):
        boxes = table.public_names
        rows = [row for row in table.rows if arrow in {(row.state, row.target), (boxes[row.state], boxes[row.target])}]
        stays = {row.id: table.copy_row(row.id, target=row.state) if row.guard is ALWAYS else () for row in rows}
        variant = table.replace_rows(stays)
        drawn = list_solid_arrows(dot_sources(variant)[table.name])
        assert close_transitively(drawn) == close_transitively(list_steps(variant)), arrow


@pytest.mark.thorough
def test_variant_draws_and_marks_its_new_state_rows_fact_and_action() -> None:
    approved = Fact("APPROVED", FactSource.READ, "An operator has agreed.")
    page = Action("PAGE", Scope.LOCAL, "Page an operator.")
    service = TABLES["service"]
    rows = (
        service.copy_row("service.fence.fenced", target="approval", do=(page,)),
        Row("service.approval.granted", "approval", approved, "recovery"),
        Row("service.approval.wait", "approval", ALWAYS, "approval"),
    )
    variant = service.replace_rows({rows[0].id: rows}, State("approval", "Waits for an operator."))
    sources = dot_sources(variant)
    for name in ("service", "service.main_path"):
        assert {("fence", "approval"), ("approval", "recovery")} <= list_solid_arrows(sources[name])
    marked = " ".join(re.findall(rf'bgcolor="{MARKED}">(.*?)</table>', sources["service"]))
    for text in ("<b>approval</b>", "if APPROVED", "! PAGE", "<b>wait</b>", "new fact APPROVED", "new action PAGE"):
        assert text in marked
    assert MARKED in render_svg(sources["service"])
    assert re.findall(r"`(\w+)` \*\*new", table_page(variant)) == ["approval", "APPROVED", "PAGE"]
