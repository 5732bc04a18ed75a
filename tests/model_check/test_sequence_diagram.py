"""Counterexamples of real explorations, drawn as sequence diagrams."""

from __future__ import annotations

from collections.abc import Mapping
from xml.etree.ElementTree import Element, fromstring

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.checks.liveness import check_liveness
from model_check.checks.safety import explore_config
from model_check.checks.table_loader import load_tables
from model_check.checks.table_models import TABLE_MODELS
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.liveness import FROZEN_IS_THAWED
from model_check.models.rolling_upgrade import QUICK_UPGRADES
from model_check.report.lanes import DAEMONS, assign_lanes
from model_check.report.narration import ACTORS
from model_check.report.outcome import Check, Step, Violation
from model_check.report.sequence_diagram import FONT_PX, draw_counterexample
from model_check.report.svg_style import CHARACTER_WIDTH, MARKED
from tests.support.repository import ROOT

SVG = "{http://www.w3.org/2000/svg}"


class Picture:
    """What a reader sees, taken from the geometry of the SVG."""

    def __init__(self, check: Check, tables: Mapping[str, Table], old: Mapping[str, Table] | None = None) -> None:
        self.svg = fromstring(draw_counterexample(check.violations[0], tables, old))
        self.lanes = {get_middle(group): get_text(group) for group in self.find("lane")}
        self.marked = [
            (self.lanes[get_middle(box)], get_text(box)) for box in self.find("step") if box[0].get("fill") == MARKED
        ]
        for box in (*self.find("start"), *self.find("step"), *self.find("lane")):
            longest = max(len(text.text or "") for text in box.iter(f"{SVG}text"))
            left, width = float(box[0].attrib["x"]), float(box[0].attrib["width"])
            assert longest * FONT_PX * CHARACTER_WIDTH < width
            assert 0 <= left <= float(self.svg.attrib["width"]) - width

    def find(self, kind: str) -> list[Element]:
        return self.svg.findall(f"*[@class='{kind}']")

    def list_arrows(self) -> list[tuple[str, str, str]]:
        arrows = []
        for group in self.find("message"):
            start, end = group[0].attrib["d"].removeprefix("M").split(" H")
            arrows.append((self.lanes[int(start.partition(",")[0])], get_text(group), self.lanes[int(end)]))
        return arrows


def get_text(element: Element) -> str:
    return " ".join("".join(element.itertext()).split())


def get_middle(group: Element) -> int:
    return int(group[0].attrib["x"]) + int(group[0].attrib["width"]) // 2


@pytest.mark.thorough
def test_steps_are_on_the_lanes_of_their_daemons_and_the_changed_row_is_marked() -> None:
    tables = load_tables(ROOT / "docs/examples/no_fencing.py")
    failover = next(config for config in QUICK_CONFIGS if config.name == "failover")
    picture = Picture(explore_config(failover, tables), tables)
    assert set(picture.lanes.values()) == {"LRM node 0", "workers node 0", "store", "CRM 0"}
    (start,) = picture.find("start")
    assert get_text(start).startswith("1-19. An ordinary start: node 0 arms its watchdog, takes its lock")
    assert len(picture.find("step")) == 6
    assert [lane for lane, _ in picture.marked] == ["CRM 0", "CRM 0"]  # the decision, and its write
    assert all(text.endswith("service.fence.fenced: changed guard") for _, text in picture.marked)
    assert {
        ("LRM node 0", "SPAWN_WORKER", "workers node 0"),
        ("CRM 0", "WRITE_CHANGES", "store"),
    } <= set(picture.list_arrows())
    assert not picture.find("loop")


@pytest.mark.thorough
def test_cycle_is_framed_and_a_removed_row_is_named() -> None:
    service = TABLES["service"].replace_rows({"service.freeze.thaw": (), "service.freeze.thaw_stop": ()})
    tables = {**TABLES, "service": service}
    check = check_liveness(FROZEN_IS_THAWED, tables)
    picture = Picture(check, tables)
    (frame,) = picture.find("loop")
    top, height = int(frame.attrib["y"]), int(frame.attrib["height"])
    inside = [get_text(box) for box in picture.find("step") if top < int(box[0].attrib["y"]) < top + height]
    assert [int(text.partition(".")[0]) for text in inside] == [step.number for step in check.violations[0].cycle]
    assert "service.freeze.thaw: removed" in get_text(picture.svg)


@pytest.mark.thorough
def test_upgrade_marks_what_differs_between_the_versions() -> None:
    old = load_tables(ROOT / "docs/examples/early_active.py")
    picture = Picture(explore_config(QUICK_UPGRADES[0], TABLES, old), TABLES, old)
    marked = dict(picture.marked)
    assert "lrm.wait.set_mode_active: only in the old tables" in marked["LRM node 0"]
    assert "service.freeze.thaw: changed guard" in marked["CRM 0"]
    assert ("environment", "lrm starts", "LRM node 0") in picture.list_arrows()


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("model", "row", "lane"),
    [
        ("watchdog", "watchdog.opening.admit", "multiplexer"),
        ("gate", "gate.due.second_copy", "LRM"),
        ("parts", "part.unknown.up", "supervisor of part"),
        ("second copy", "copy.found.unmanaged", "LRM"),
        ("replica", "replica.begin.claim", "run"),
        ("takeover", "takeover.watching.recover_old", "takeover node"),
    ],
)
def test_separate_model_marks_a_negated_guard_whether_or_not_its_row_fires(model: str, row: str, lane: str) -> None:
    table = TABLES[row.partition(".")[0]]
    tables = {**TABLES, table.name: table.replace_rows({row: table.copy_row(row, guard=~table.by_id[row].guard)})}
    check = next(each for each in TABLE_MODELS if each.name == model).explore(tables)
    picture = Picture(check, tables)
    assert len(picture.find("step")) == sum(not step.is_ordinary for step in check.violations[0].steps)
    assert picture.marked
    assert all(name.startswith(lane) and f"{row}: changed guard" in text for name, text in picture.marked)


def test_each_actor_has_a_lane() -> None:
    assert DAEMONS.keys() == ACTORS.keys()


def test_lane_is_that_of_the_daemon_if_the_step_also_names_another() -> None:
    asking = Step(1, "lrm.lost.ask_peers(n=1, m=0)", "lrm.lost.ask_peers", {})
    assert assign_lanes(asking, {"n": 1, "m": 0}, TABLES).lane == "LRM, node 1"
    fencing = Step(2, "crm.master.power_off(m=0, n=1)", "crm.master.power_off", {})
    assert assign_lanes(fencing, {"m": 0, "n": 1}, TABLES).lane == "CRM 0"


@pytest.mark.parametrize("steps", [(), (Step(1, "Next <a & b>\x1b", "", {"x": ("", "y" * 200)}),)])
def test_run_without_lanes_is_drawn(steps: tuple[Step, ...]) -> None:
    picture = Picture(Check("spec", "Core", "", violations=(Violation("Safe", "", steps),)), TABLES)
    assert len(picture.find("step")) == len(steps)
