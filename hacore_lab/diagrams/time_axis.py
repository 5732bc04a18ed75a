"""The timing of a failover on a time axis, as source text for Graphviz. One unit of a position is one point."""

from __future__ import annotations

import textwrap
from html import escape
from itertools import count
from math import ceil

from graphviz import Digraph

from hacore.core.protocol.durations import Timing
from hacore_lab.diagrams.dot import FONT, GENERATED_NOTICE
from model_check.report.svg_style import CHARACTER_WIDTH

TIMING_TITLE = "Timing: a lost node is reset before its lock expires"

AXIS_WIDTH = 780
MAX_TICKS = 12
NODE_Y, MASTER_Y, AXIS_Y = 250, 150, 50
"""The heights of the two bars and of the axis."""
BAR_HEIGHT, LINE_HEIGHT, FONT_SIZE = 34, 15, 12
RED, BLUE, GREY = "#b3261e", "#0058a3", "#555555"
RUNNING, ENDING, WAITING, WORKING = "#cfe9d9", "#f6cfcb", "#dcebf8", "#eeeeee"
"""The colours of the bars."""


def draw_timing(timing: Timing) -> str:
    """Return the dot text of the picture, with the times that ``hacore cluster timing --verbose`` prints."""
    kill_s = _find_moment_s(timing, "kills its services")
    deadline_s = _find_moment_s(timing, "deadline passes")
    reset_s = _find_moment_s(timing, "has reset the node")
    expired_s = _find_moment_s(timing, "lock has expired")
    recovery_s = _find_moment_s(timing, "recovery decided")
    start_s = _find_moment_s(timing, "starts the services")
    # The timeline is the slowest failover. Safety depends on the fastest, in which the master sees the renewal at once.
    expiry_s = timing.lock_ttl_s
    end_s = ceil(start_s * 1.2)  # leaves room for the text of the last bar

    canvas = _Canvas(end_s)
    canvas.write(0, NODE_Y + 135, TIMING_TITLE, size=16, is_bold=True)
    canvas.write(
        0, NODE_Y + 114, "With the defaults of a new cluster, no fence device, and the master on another node."
    )

    canvas.write_left(0, NODE_Y, "lost node", is_bold=True)
    canvas.add_bar(0, kill_s, NODE_Y, RUNNING, "cut off, but its services still run")
    canvas.add_bar(kill_s, reset_s, NODE_Y, ENDING, "they may still run")
    canvas.add_bar(reset_s, end_s, NODE_Y, "white", "nothing runs here")
    canvas.add_mark(0, NODE_Y, 32, "last renewal of its lock")
    canvas.add_mark(kill_s, NODE_Y, 32, "kill", is_left=True)
    canvas.add_mark(deadline_s, NODE_Y, 54, "watchdog's deadline", is_left=True)
    canvas.add_mark(reset_s, NODE_Y, 76, "latest reset", RED, is_left=True)

    canvas.write_left(0, MASTER_Y, "master", is_bold=True)
    canvas.add_bar(0, expiry_s, MASTER_Y, WAITING, "the lock is valid, so the master must wait")
    canvas.add_bar(expiry_s, start_s, MASTER_Y, WORKING, "takes the expired lock, and recovers")
    canvas.add_bar(start_s, end_s, MASTER_Y, RUNNING, "services start elsewhere")
    canvas.add_mark(expiry_s, MASTER_Y, -32, "earliest expiry of the lock", BLUE, is_left=True)
    canvas.add_mark(expired_s, MASTER_Y, -54, "latest expiry", is_left=True)
    canvas.add_mark(recovery_s, MASTER_Y, -76, "latest recovery")
    canvas.add_mark(start_s, MASTER_Y, -32, "latest start")

    between_y = (NODE_Y + MASTER_Y) / 2
    canvas.add_line((reset_s, NODE_Y + BAR_HEIGHT / 2), (reset_s, between_y), RED, width=3)
    canvas.add_line((expiry_s, between_y), (expiry_s, MASTER_Y - BAR_HEIGHT / 2), BLUE, width=3)
    canvas.write_left(reset_s, between_y, f"reset by {reset_s:.2f} s  <", RED, size=15, is_bold=True)
    canvas.write(expiry_s, between_y, f"expiry from {expiry_s:.2f} s", BLUE, size=15, is_bold=True)
    canvas.add_axis()
    canvas.write(0, AXIS_Y - 42, "The gap between reset and expiry covers the drift of the clocks.", GREY)
    return str(canvas.graph.source)


def _find_moment_s(timing: Timing, words: str) -> float:
    """Return the time of the one moment in the timeline whose sentence has these words."""
    (at_s,) = (at_s for at_s, sentence in timing.timeline() if words in sentence)
    return at_s


class _Canvas:
    """A graph whose nodes have fixed positions: a time from 0 to ``end_s``, and a height."""

    def __init__(self, end_s: int) -> None:
        self._end_s = end_s
        self._scale = AXIS_WIDTH / end_s
        self._numbers = count()
        self.graph = Digraph("timing", comment=GENERATED_NOTICE)
        self.graph.attr(layout="neato", inputscale="72", pad="0.15", outputorder="nodesfirst")
        self.graph.attr("node", shape="box", fontname=FONT, fontsize=str(FONT_SIZE), margin="0", fixedsize="true")

    def write(
        self, at_s: float, y: float, text: str, colour: str = "black", *, size: int = FONT_SIZE, is_bold: bool = False
    ) -> None:
        """Write a text that begins at a time."""
        self._add_text(at_s * self._scale + _measure(text, size) / 2, y, text, colour, size, is_bold=is_bold)

    def write_left(
        self, at_s: float, y: float, text: str, colour: str = "black", *, size: int = FONT_SIZE, is_bold: bool = False
    ) -> None:
        """Write a text that ends at a time."""
        self.write(at_s - _measure(text, size) / self._scale, y, text, colour, size=size, is_bold=is_bold)

    def add_bar(self, from_s: float, to_s: float, y: float, fill: str, text: str) -> None:
        """Draw a period, with its text inside."""
        width = (to_s - from_s) * self._scale
        lines = textwrap.wrap(text, max(1, int(width / (FONT_SIZE * CHARACTER_WIDTH)) - 1), break_long_words=False)
        look = {"style": "filled", "fillcolor": fill, "color": "#999999"}
        self._add_node((from_s + to_s) / 2 * self._scale, y, width, BAR_HEIGHT, label=r"\n".join(lines), **look)

    def add_mark(
        self, at_s: float, bar_y: float, rise: float, text: str, colour: str = GREY, *, is_left: bool = False
    ) -> None:
        """Draw a line from a bar to the name and time of a moment. A negative ``rise`` leads downwards."""
        side = 1 if rise > 0 else -1
        self.add_line((at_s, bar_y + side * BAR_HEIGHT / 2), (at_s, bar_y + rise + side * LINE_HEIGHT / 2), colour)
        write = self.write_left if is_left else self.write
        write(at_s, bar_y + rise, f"{text}: {round(at_s, 2):g} s", colour, is_bold=colour != GREY)

    def add_line(self, start: tuple[float, float], end: tuple[float, float], colour: str, width: int = 1) -> None:
        """Draw a line between two points, each a time and a height."""
        ends = [self._add_node(at_s * self._scale, y, 0, 0, shape="point", style="invis") for at_s, y in (start, end)]
        self.graph.edge(*ends, dir="none", color=colour, penwidth=str(width))

    def add_axis(self) -> None:
        """Draw the axis with its ticks."""
        self.add_line((0, AXIS_Y), (self._end_s, AXIS_Y), "black")
        for at_s in range(0, self._end_s + 1, 5 * ceil(self._end_s / (5 * MAX_TICKS))):
            self.add_line((at_s, AXIS_Y), (at_s, AXIS_Y - 5), "black")
            self._add_text(at_s * self._scale, AXIS_Y - LINE_HEIGHT, f"{at_s} s", "black", FONT_SIZE, is_bold=False)

    def _add_text(self, x: float, y: float, text: str, colour: str, size: int, *, is_bold: bool) -> None:
        label = f"<<b>{escape(text)}</b>>" if is_bold else text
        look = {"color": "#ffffff00", "fontcolor": colour, "fontsize": str(size)}
        self._add_node(x, y, _measure(text, size), size + 6, label=label, **look)

    def _add_node(self, x: float, y: float, width: float, height: float, **look: str) -> str:
        name = str(next(self._numbers))
        self.graph.node(name, pos=f"{x:.2f},{y:g}!", width=f"{width / 72:.3f}", height=f"{height / 72:.3f}", **look)
        return name


def _measure(text: str, size: int) -> float:
    """Return the width of a text, with a margin on each side."""
    return (len(text) * size + 2 * FONT_SIZE) * CHARACTER_WIDTH
