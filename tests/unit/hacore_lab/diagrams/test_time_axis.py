"""The picture of the timing has the times of a new cluster, each at its place on the axis."""

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from hacore.admin.api.timing import preview_timing
from hacore.core.protocol.durations import PRESETS, Timing
from hacore_lab.diagrams.render import render_svg
from hacore_lab.diagrams.time_axis import draw_timing
from tests.support.repository import ROOT

SVG = "{http://www.w3.org/2000/svg}"


def check_picture(svg: str, timing: Timing) -> None:
    """Check each figure against the timing, and that a vertical line marks its place on the axis."""
    root = ElementTree.fromstring(svg)
    texts = {text.text or "": text for text in root.iter(f"{SVG}text")}
    marks = {name: float(at_s) for name, at_s in re.findall(r"(?m)^(.*): ([\d.]+) s$", "\n".join(texts))}
    reset_s = timing.watchdog_s + timing.reset_s
    expired_s = timing.heartbeat_s + timing.call_timeout_s + timing.lock_ttl_s
    expected = {
        "last renewal of its lock": 0,
        "kill": timing.watchdog_s - timing.kill_s,
        "watchdog's deadline": timing.watchdog_s,
        "latest reset": reset_s,
        "earliest expiry of the lock": timing.lock_ttl_s,
        "latest expiry": expired_s,
        "latest recovery": expired_s + timing.round_s + 4 * timing.call_timeout_s,
        "latest start": timing.failover_s,
    }
    assert marks == pytest.approx(expected, abs=0.0051)
    assert marks["latest reset"] < marks["earliest expiry of the lock"]
    inequality = f"reset by {reset_s:.2f} s < expiry from {timing.lock_ttl_s:.2f} s"
    assert inequality in " ".join(" ".join(texts).split())

    zero_x, ten_x = (float(texts[tick].attrib["x"]) for tick in ("0 s", "10 s"))
    starts = (line.attrib["d"][1:].partition(",")[0] for line in root.iterfind(f".//*[@class='edge']/{SVG}path"))
    lines_s = [(float(x) - zero_x) / (ten_x - zero_x) * 10 for x in starts]
    for name, at_s in expected.items():
        assert pytest.approx(at_s, abs=0.05) in lines_s, name


def test_committed_picture_has_the_timing_of_a_new_cluster(tmp_path: Path) -> None:
    timing, _ = preview_timing(tmp_path, {})
    check_picture((ROOT / "diagrams/timing.svg").read_text(), timing)
    assert "(timing.svg)" in (ROOT / "diagrams/README.md").read_text()


@pytest.mark.parametrize("preset", ["fast", "switch-reboot"])
def test_picture_follows_the_timing(tmp_path: Path, preset: str) -> None:
    timing, _ = preview_timing(tmp_path, PRESETS[preset])
    check_picture(render_svg(draw_timing(timing)), timing)
