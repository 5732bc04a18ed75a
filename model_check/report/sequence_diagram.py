"""A counterexample as a sequence diagram in SVG: a lane per daemon, time downwards, and the changed rows in yellow.

Lanes and steps form a grid, so the picture needs no layout program. All text has a fixed-width font, which makes its
width known.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from textwrap import wrap
from typing import NamedTuple
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.report.changed_rows import find_effective_changes
from model_check.report.formats import clean_xml, step_title, summarise_violation
from model_check.report.lanes import ENVIRONMENT, ON_NODE
from model_check.report.narration import abridge
from model_check.report.outcome import Step, Violation
from model_check.report.svg_style import CHARACTER_WIDTH, FONTS, MARKED

FONT_PX, LINE_PX, PADDING_PX, MARGIN_PX = 11, 14, 6, 14
PAGE_PX, MIN_LANE_PX, STEP_PX = 880, 100, 300
"""Widths. The picture is wider than the page only if its lanes need that."""
INK, GREY, LIGHT, PALE, BLUE, RED, ROSE = "#222222", "#666666", "#bbbbbb", "#f5f5f2", "#0058a3", "#b3261e", "#fdecea"

NOTE = (
    "Time runs downwards. A box is a step of the lane through its middle, with the row that fires and the fields of "
    "the model that change. An arrow is a request, or an event that interrupts a daemon."
)
ABRIDGED_NOTE = "Gaps in the numbers are routine steps, which are left out."


class Line(NamedTuple):
    """Text in a box. It is wrapped to the width of the box."""

    text: str
    colour: str = INK
    weight: str = "normal"


def draw_counterexample(
    violation: Violation, tables: Mapping[str, Table] = TABLES, old: Mapping[str, Table] | None = None
) -> str:
    """Return the SVG. It marks the rows that differ from hacore's, or from ``old`` in a rolling upgrade."""
    changes = find_effective_changes(tables, old)
    shown = abridge(violation)
    canvas = Canvas(_list_lanes((*shown.steps, *shown.cycle)))
    note = f"{NOTE} {ABRIDGED_NOTE}" if shown.folded + len(shown.steps) < len(violation.steps) else NOTE
    canvas.add_banner([Line(f"A run that violates {violation.property}", weight="bold"), Line(note, GREY)], "none")
    if changes:
        heading = "The new tables differ from the old ones:" if old else "The tables differ from hacore's:"
        canvas.add_banner([Line(heading, weight="bold"), *_describe_changes(changes, shown)], MARKED)
    top = canvas.add_lane_names()
    if shown.folded:
        canvas.add_wide_step([Line(f"1-{shown.folded}. {shown.start}")])
    for step in shown.steps:
        _add_step(canvas, step)
    if shown.cycle:
        start = canvas.begin_frame("Loop: these steps repeat for ever")
        for step in shown.cycle:
            _add_step(canvas, step)
        canvas.end_frame(start)
    canvas.add_lifelines(top)
    canvas.add_lane_names()
    canvas.add_banner([Line(summarise_violation(violation), RED, "bold"), Line(violation.consequence)], ROSE)
    return canvas.finish()


def _list_lanes(steps: Sequence[Step]) -> list[str]:
    """Return the lanes from left to right: the environment, node 0, whatever the nodes share, and the other nodes."""

    def rank(lane: str) -> tuple[bool, float]:
        node = lane.partition(ON_NODE)[2]
        return lane != ENVIRONMENT, int(node) if node else 0.5

    return sorted(dict.fromkeys(lane for step in steps for lane in (step.lane, *step.messages)), key=rank)


def _describe_changes(changes: Mapping[str, str], violation: Violation) -> Iterable[Line]:
    for row, change in changes.items():
        numbers = [str(step.number) for step in (*violation.steps, *violation.cycle) if row in step.marks]
        where = f"yellow steps: {', '.join(numbers)}" if numbers else "does not fire in this run"
        yield Line(f"{row}: {change}; {where}")


def _add_step(canvas: Canvas, step: Step) -> None:
    marks = [Line(f"{row}: {change}", RED, "bold") for row, change in step.marks.items()]
    fields = [Line(f"{place}: {old} → {new}", GREY) for place, (old, new) in step.changes.items()]
    lines = [Line(f"{step.number}. {step.sentence}"), Line(step_title(step), BLUE), *fields, *marks]
    canvas.add_step(step.lane, lines, MARKED if marks else PALE)
    for lane, label in step.messages.items():
        canvas.add_arrow(step.lane, lane, label)


class Canvas:
    """An SVG with lanes, which is filled from the top down."""

    def __init__(self, lanes: Sequence[str]) -> None:
        outside = 2 * MARGIN_PX + STEP_PX
        gaps = max(len(lanes) - 1, 1)
        self._width = max(PAGE_PX, outside + gaps * MIN_LANE_PX)
        self._lane_width = min((self._width - outside) // gaps, STEP_PX)
        left = (self._width - (len(lanes) - 1) * self._lane_width) // 2
        self._x = {lane: left + number * self._lane_width for number, lane in enumerate(lanes)}
        self._y = MARGIN_PX
        self._svg = Element("svg", {"xmlns": "http://www.w3.org/2000/svg", "font-family": FONTS})
        _add(self._svg, "rect", width="100%", height="100%", fill="white")
        self._lifelines = _add(self._svg, "g", stroke=LIGHT, stroke_width=1.5)

    def add_banner(self, lines: Iterable[Line], fill: str) -> None:
        """Add text across all lanes."""
        self._add_box(self._width // 2, self._width - 2 * MARGIN_PX, lines, fill, "none")
        self._y += PADDING_PX

    def add_lane_names(self) -> int:
        """Add the name of each lane, and return where the names end."""
        width = min(self._lane_width - PADDING_PX, 2 * MIN_LANE_PX)
        names = {lane: [line for part in lane.split(", ") for line in _wrap(part, width)] for lane in self._x}
        height = max(map(len, names.values()), default=0) * LINE_PX + 2 * PADDING_PX
        for lane, x in self._x.items():
            group = _add(self._svg, "g", class_="lane", text_anchor="middle")
            _add(group, "rect", x=x - width // 2, y=self._y, width=width, height=height, rx=4, fill=INK)
            _add_text(group, x, self._y + PADDING_PX, [Line(text, "white", "bold") for text in names[lane]])
        self._y += height + 2 * PADDING_PX
        return self._y - 2 * PADDING_PX

    def add_step(self, lane: str, lines: Iterable[Line], fill: str) -> None:
        """Add a box whose middle is on a lane."""
        top = self._y
        self._add_box(self._x[lane], STEP_PX, lines, fill, LIGHT).set("class", "step")
        _add(self._svg, "circle", cx=self._x[lane], cy=top, r=3.5, fill=INK)
        self._y += 2 * PADDING_PX

    def add_wide_step(self, lines: Iterable[Line]) -> None:
        """Add a box across all lanes."""
        self._add_box(self._width // 2, self._width - 2 * MARGIN_PX, lines, PALE, LIGHT).set("class", "start")
        self._y += 2 * PADDING_PX

    def add_arrow(self, source: str, target: str, label: str) -> None:
        """Add an arrow with its label above it."""
        start, end, y = self._x[source], self._x[target], self._y + PADDING_PX
        back = -8 if start < end else 8
        group = _add(self._svg, "g", class_="message", text_anchor="start" if start < end else "end")
        _add(group, "path", d=f"M{start},{y} H{end}", stroke=BLUE, stroke_width=1.5)
        _add(group, "path", d=f"M{end},{y} l{back},-4 v8 z", fill=BLUE)
        _add_text(group, start - back // 2, y - LINE_PX - 2, [Line(label, BLUE)])
        self._y = y + 2 * PADDING_PX

    def begin_frame(self, label: str) -> int:
        """Begin a frame around the next steps, and return where it begins."""
        top = self._y
        self.add_banner([Line(label, RED, "bold")], ROSE)
        return top

    def end_frame(self, top: int) -> None:
        """Draw the frame that begins at ``top``."""
        size = {"width": self._width - MARGIN_PX, "height": self._y - top}
        _add(self._svg, "rect", x=MARGIN_PX // 2, y=top, **size, fill="none", stroke=RED, class_="loop")
        self._y += 2 * PADDING_PX

    def add_lifelines(self, top: int) -> None:
        """Draw the line of each lane from ``top`` to here, behind everything else."""
        for x in self._x.values():
            _add(self._lifelines, "path", d=f"M{x},{top} V{self._y}")

    def finish(self) -> str:
        """Return the text of the SVG."""
        height = self._y + PADDING_PX
        self._svg.attrib |= {"width": str(self._width), "height": str(height), "font-size": str(FONT_PX)}
        self._svg.set("viewBox", f"0 0 {self._width} {height}")
        indent(self._svg, "")
        return clean_xml(tostring(self._svg, "unicode")) + "\n"

    def _add_box(self, middle: int, width: int, lines: Iterable[Line], fill: str, stroke: str) -> Element:
        wrapped = [line._replace(text=text) for line in lines for text in _wrap(line.text, width)]
        left, height = middle - width // 2, len(wrapped) * LINE_PX + 2 * PADDING_PX
        group = _add(self._svg, "g")
        _add(group, "rect", x=left, y=self._y, width=width, height=height, rx=4, fill=fill, stroke=stroke)
        _add_text(group, left + PADDING_PX, self._y + PADDING_PX, wrapped)
        self._y += height
        return group


def _wrap(text: str, box_px: int) -> list[str]:
    return wrap(text, int((box_px - 2 * PADDING_PX) / (FONT_PX * CHARACTER_WIDTH)), break_on_hyphens=False)


def _add_text(parent: Element, x: int, top: int, lines: Iterable[Line]) -> None:
    for number, line in enumerate(lines):
        baseline = top + number * LINE_PX + FONT_PX
        _add(parent, "text", x=x, y=baseline, fill=line.colour, font_weight=line.weight).text = line.text


def _add(parent: Element, tag: str, **attributes: object) -> Element:
    """Add an element. In the names of its attributes, an underscore stands for a hyphen."""
    named = {name.rstrip("_").replace("_", "-"): str(value) for name, value in attributes.items()}
    return SubElement(parent, tag, named)
