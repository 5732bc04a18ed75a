"""Each overview is wide, has a straight main path and true labels, and hides no arrow, also for a variant."""

import re
from collections.abc import Collection
from itertools import pairwise
from typing import NamedTuple
from xml.etree import ElementTree

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore_lab.diagrams.arrow_labels import PHRASES, label_arrow
from hacore_lab.diagrams.dot import MAX_ROWS_PER_DIAGRAM, Arrows, group_rows
from hacore_lab.diagrams.life_cycles import Arrow, list_main_states, list_outlined_states, list_usual_arrows
from hacore_lab.diagrams.overview import draw_overview
from hacore_lab.diagrams.render import render_svg, table_page
from model_check.report.svg_style import MARKED
from tests.support.repository import ROOT

EACH_TABLE = pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)
SVG = "{http://www.w3.org/2000/svg}"
SERVICE = TABLES["service"]


class DrawnArrow(NamedTuple):
    source: str
    target: str
    """The boxes, such as "started", "started again" and "success after moving"."""
    label: str
    is_thick: bool
    is_marked: bool

    @property
    def states(self) -> Arrow:
        return self.source.split()[0], self.target.split()[0]


class Picture:
    """An overview, as read from its SVG."""

    def __init__(self, svg: str) -> None:
        self.root = ElementTree.fromstring(svg)
        self.nodes = {name_of(node): node for node in self.root.iterfind(".//*[@class='node']")}
        edges = {name_of(edge): edge for edge in self.root.iterfind(".//*[@class='edge']")}
        self.edges = {tuple(re.sub(r":[ew]\b", "", name).split("->")): edge for name, edge in edges.items()}
        self.arrows = [self._read_arrow(name) for name in self.nodes if " to " in name]
        self.steps = {arrow.states for arrow in self.arrows}
        self.labels = {arrow.states: arrow.label for arrow in self.arrows}
        self.notes = join_texts(self.root.findall(f"{SVG}g/{SVG}text"))
        assert len(self.edges) == 2 * len(self.arrows) + 1, "an arrow other than the dot's has no label"

    def _read_arrow(self, name: str) -> DrawnArrow:
        source, target = name.split(" to ")
        tail, head = (self.edges.get((end, name), self.edges.get((name, end))) for end in (source, target))
        assert tail is not None
        assert head is not None
        assert (len(tail.findall(f"{SVG}polygon")), len(head.findall(f"{SVG}polygon"))) == (0, 1), "the arrowhead"
        node = self.nodes[name]
        is_thick = head.findall(f"{SVG}path")[0].get("stroke-width") == "3"
        is_marked = node.find(f".//*[@fill='{MARKED}']") is not None
        return DrawnArrow(source, target, join_texts(node.findall(f".//{SVG}text")), is_thick, is_marked)

    def locate(self, box: str) -> tuple[float, float]:
        (text,) = self.nodes[box].iter(f"{SVG}text")
        return float(text.attrib["x"]), float(text.attrib["y"])

    def list_main_states(self) -> list[str]:
        """Return the states of the thick line from left to right. It must be one straight line that points right."""
        thick = {(arrow.source, arrow.target) for arrow in self.arrows if arrow.is_thick}
        boxes = sorted({box for ends in thick for box in ends}, key=self.locate)
        assert thick == set(pairwise(boxes))
        heights = [self.locate(box)[1] for box in boxes]
        assert heights == pytest.approx(heights[:1] * len(heights), abs=1)
        return [box.removesuffix(" again") for box in boxes]

    def list_omitted(self) -> dict[Arrow, str]:
        """Return the names of the rows of each arrow that is only listed."""
        return {
            (source, target): rows
            for target, sources in re.findall(r"- to (\w+) from ([^-]*)", self.notes)
            for source, rows in re.findall(r"(\w+) \((.*?)\)", sources)
        }


def name_of(group: ElementTree.Element) -> str:
    return group.findtext(f"{SVG}title", "")


def join_texts(texts: Collection[ElementTree.Element]) -> str:
    return " ".join(word for text in texts for word in (text.text or "").split())


def read_committed(table: Table) -> Picture:
    return Picture((ROOT / f"diagrams/{table.name}/{table.name}.svg").read_text())


def draw(table: Table) -> Picture:
    return Picture(render_svg(draw_overview(table)))


def list_steps(table: Table) -> Arrows:
    """Return the rows by the pair of boxes that they connect."""
    return group_rows(table.rows, table.public_names if len(table.rows) > MAX_ROWS_PER_DIAGRAM else {})


def close_transitively(arrows: Collection[Arrow]) -> set[Arrow]:
    paths = set(arrows)
    while longer := {(start, end) for start, middle in paths for via, end in arrows if via == middle} - paths:
        paths |= longer
    return paths


@EACH_TABLE
def test_overview_is_wider_than_tall(table: Table) -> None:
    _, _, width, height = map(float, read_committed(table).root.attrib["viewBox"].split())
    assert width >= height * 4 / 3


@EACH_TABLE
def test_overview_leads_wherever_the_table_does(table: Table) -> None:
    picture, steps = read_committed(table), list_steps(table)
    assert picture.steps <= steps.keys()
    assert {arrow.source for arrow in picture.arrows} >= {source for source, _ in steps}, "a false dead end"
    assert {target for _, target in picture.steps} == {target for _, target in steps}, "a state has no arrow in"
    assert close_transitively(picture.steps) == close_transitively(steps)
    assert set(list_usual_arrows(table)) <= picture.steps


@EACH_TABLE
def test_each_arrow_is_drawn_or_listed_with_its_rows(table: Table) -> None:
    picture, steps = read_committed(table), list_steps(table)
    omitted = picture.list_omitted()
    assert omitted.keys() == steps.keys() - picture.steps
    assert ("not drawn" in picture.notes) == bool(omitted)
    for arrow, names in omitted.items():
        assert names.split(", ") == [row.id.rpartition(".")[2] for row in steps[arrow]]


def test_overview_draws_few_arrows_to_a_state() -> None:
    picture = read_committed(SERVICE)
    assert {source for source, target in picture.steps if target == "fence"} == {"started"}
    assert picture.list_omitted()["error", "fence"] == "lost"


@EACH_TABLE
def test_main_path_is_a_straight_line_from_left_to_right(table: Table) -> None:
    picture = read_committed(table)
    path = picture.list_main_states()
    assert path == list_main_states(table)
    assert path[0] == table.initial or (table.initial, path[0]) in close_transitively(picture.steps)
    assert set(list_outlined_states(table)) == {state for arrow in list_steps(table) for state in arrow}


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("service", "started fence recovery started"),
        ("node", "online unknown fence unknown online"),
        ("lock", "free held fencing free"),
        ("part", "stopped launching starting running stopping stopped"),
    ],
)
def test_main_path_is_the_failover_or_the_life_cycle(name: str, path: str) -> None:
    assert read_committed(TABLES[name]).list_main_states() == path.split()


@EACH_TABLE
def test_each_arrow_has_one_short_label(table: Table) -> None:
    steps = list_steps(table)
    for arrow in read_committed(table).arrows:
        assert arrow.label == label_arrow(table, steps[arrow.states])
        assert 0 < len(arrow.label) <= 32, f"list a phrase for {arrow}"


@pytest.mark.parametrize("name", PHRASES)
def test_each_phrase_names_all_rows_of_a_drawn_arrow(name: str) -> None:
    steps = list_steps(TABLES[name])
    drawn = {" ".join(row.id for row in steps[arrow]) for arrow in read_committed(TABLES[name]).steps}
    assert PHRASES[name].keys() <= {ids.replace(f"{name}.", "") for ids in drawn}


def test_each_outcome_of_the_worker_has_its_own_box() -> None:
    picture = read_committed(TABLES["worker"])
    final = {state.name for state in TABLES["worker"].states if state.final}
    boxes = [arrow.target for arrow in picture.arrows if arrow.states[1] in final]
    assert len(set(boxes)) == len(boxes) > len(final)
    assert "A dashed box repeats a state." in picture.notes


def test_takeover_shows_what_follows_its_decision() -> None:
    table = TABLES["takeover"]
    ends = {(arrow.source, arrow.target) for arrow in read_committed(table).arrows}
    assert {("switched", "watching again"), ("recovering", "watching again"), ("watching again", "forced")} <= ends
    without = table.replace_rows({"takeover.watching.force": ()})
    assert ("watching", "forced") not in draw(without).steps


# -------------------------------------------------------------------------------------------------------- variants


def test_changed_row_is_marked_and_labelled_with_its_name() -> None:
    assert read_committed(SERVICE).labels["fence", "recovery"] == "master has the node's lock"
    fenced = SERVICE.by_id["service.fence.fenced"]
    picture = draw(SERVICE.replace_rows({fenced.id: SERVICE.copy_row(fenced.id, guard=~fenced.guard)}))
    assert [(arrow.states, arrow.label) for arrow in picture.arrows if arrow.is_marked] == [
        (("fence", "recovery"), "fenced")
    ]
    assert "service.fence.fenced: if ~FENCED → recovery" in picture.notes
    assert picture.labels["recovery", "started"] == "new node found"


def test_phrase_does_not_outlive_the_removal_of_an_earlier_row() -> None:
    copy = TABLES["copy"]
    assert read_committed(copy).labels["found", "stopping"] == "second copy"
    labels = draw(copy.replace_rows({"copy.found.belongs_here": ()})).labels
    assert (labels["found", "stopping"], labels["found", "searching"]) == ("stop", "unmanaged")


def test_main_path_ends_where_a_variant_leaves_it() -> None:
    moved = SERVICE.copy_row("service.fence.fenced", target="freeze")
    source = draw_overview(SERVICE.replace_rows({moved.id: moved}))
    picture = Picture(render_svg(source))
    assert picture.list_main_states() == ["started", "fence"]
    assert ("fence", "freeze") in picture.steps
    assert "a failover" not in source


@pytest.mark.thorough
@EACH_TABLE
def test_variant_without_a_listed_step_has_no_false_dead_end(table: Table) -> None:
    for arrow in list_usual_arrows(table):
        rows = list_steps(table)[arrow]
        stays = {row.id: table.copy_row(row.id, target=row.state) if row.guard is ALWAYS else () for row in rows}
        variant = table.replace_rows(stays)
        drawn = re.findall(r'(?m)^\t+"(\w+)(?: again)? to (\w+)[\w ]*" \[label', draw_overview(variant))
        assert close_transitively(drawn) == close_transitively(list_steps(variant)), arrow


@pytest.mark.thorough
def test_variant_draws_and_marks_its_new_state_rows_fact_and_action() -> None:
    approved = Fact("APPROVED", FactSource.READ, "An operator has agreed.")
    page = Action("PAGE", Scope.LOCAL, "Page an operator.")
    rows = (
        SERVICE.copy_row("service.fence.fenced", target="approval", do=(page,)),
        Row("service.approval.granted", "approval", approved, "recovery"),
        Row("service.approval.wait", "approval", ALWAYS, "approval"),
    )
    variant = SERVICE.replace_rows({rows[0].id: rows}, State("approval", "Waits for an operator."))
    picture = draw(variant)
    assert picture.list_main_states() == ["started", "fence", "approval", "recovery", "started"]
    assert {arrow.label for arrow in picture.arrows if arrow.is_marked} == {"fenced", "granted"}
    assert picture.nodes["approval"].find(f".//*[@fill='{MARKED}']") is not None
    marked = " ".join(re.findall(rf'bgcolor="{MARKED}">(.*?)</table>', draw_overview(variant)))
    for text in ("if APPROVED", "! PAGE", "service.approval.wait", "new fact APPROVED", "new action PAGE"):
        assert text in marked
    assert re.findall(r"`(\w+)` \*\*new", table_page(variant)) == ["approval", "APPROVED", "PAGE"]
