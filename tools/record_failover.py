"""Records a failover of a real local cluster as an animated terminal: ``make recording`` writes docs/failover.svg.

Output and times are those of the run. The SVG needs no script and no font file, so GitHub plays it.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from html import escape
from pathlib import Path
from select import PIPE_BUF, select
from textwrap import wrap
from typing import NamedTuple

ADD = """hacore add proc:web --node node1 --set directory=$PWD/www \\
    --command "exec python3 -m http.server 8000 --bind 127.0.0.1\""""
STATUS, POWER_OFF, WHY = "hacore status", "hacore local power node1 off", "hacore why proc:web"
TIMEOUT_S = 60.0
TYPING_S, READING_S, END_S = 1.5, 3.0, 12.0
"""How long a command is shown before its output, then its output, and the end before the recording starts again."""

COLUMNS = 110
FONT_SIZE, LINE_HEIGHT, MARGIN = 13, 18, 16
CHARACTER_WIDTH = 0.6 * FONT_SIZE
STYLE = """
text { font: %dpx ui-monospace, Menlo, Consolas, 'DejaVu Sans Mono', 'Liberation Mono', monospace;
  fill: #1f2328; white-space: pre }
rect { fill: #f6f8fa; stroke: #d1d9e0 } .command { font-weight: bold } .clock { fill: #59636e }
.good { fill: #116329 } .bad { fill: #a40e26 }
@media (prefers-color-scheme: dark) { text { fill: #f0f6fc } rect { fill: #151b23; stroke: #3d444d }
  .clock { fill: #9198a1 } .good { fill: #7ee787 } .bad { fill: #ff9492 } }
"""


class Frame(NamedTuple):
    """What the terminal shows from one moment to the next."""

    duration_s: float
    lines: list[str]
    clock: str = ""


def record(directory: Path) -> list[Frame]:
    """Run the cluster and the commands. Raises TimeoutError if a step does not come about."""
    frames: list[Frame] = []

    def show(command: str, duration_s: float = READING_S) -> None:
        prompt = f"$ {command}".split("\n")
        frames.append(Frame(TYPING_S, [*screen, *prompt]))
        screen.extend([*prompt, *_run(directory, command)])
        if duration_s:
            frames.append(Frame(duration_s, screen.copy()))

    (directory / "www").mkdir()
    with _local_cluster(directory):
        _wait_for(directory, "node1 +online")
        screen: list[str] = []
        show(ADD, 1.0)
        _wait_for(directory, r"(?s)running +node1.*node1 +online.*node2 +online.*node3 +online")
        show(STATUS)
        screen = []
        show(POWER_OFF, 0.0)
        screen += [f"$ {STATUS} --watch"]
        frames += [
            frame._replace(lines=[*screen, *frame.lines]) for frame in _watch_recovery(directory, time.monotonic())
        ]
        screen = []
        show(WHY, END_S)
    return frames


def _watch_recovery(directory: Path, failed_s: float) -> Iterator[Frame]:
    """What ``hacore status --watch`` prints, until the service runs on another node."""
    with _start(directory, f"exec {STATUS} --watch") as watch:
        assert watch.stdout
        pipe = watch.stdout.fileno()
        while report := os.read(pipe, PIPE_BUF).decode():  # each report is one write
            shown_s = time.monotonic()
            lines = [part for line in report.splitlines() for part in wrap(line, COLUMNS)]
            clock = f"{shown_s - failed_s:.0f} s after the power loss"
            if re.search(r"running +node[23]", report):
                watch.terminate()
                yield Frame(READING_S, lines, clock)
                return
            if shown_s > failed_s + TIMEOUT_S:
                watch.terminate()
                raise TimeoutError("the service was not recovered")
            select([pipe], [], [])
            yield Frame(time.monotonic() - shown_s, lines, clock)


@contextmanager
def _local_cluster(directory: Path) -> Iterator[None]:
    with _start(directory, "exec hacore local up --boot 60 > up.log") as cluster:
        try:
            yield
        finally:
            cluster.terminate()


def _start(directory: Path, command: str) -> subprocess.Popen[str]:
    """Start a shell command, with hacore from this Python's environment."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "HACORE_DIR": "hacore-cluster", "COLUMNS": str(COLUMNS)}
    return subprocess.Popen(  # noqa: S602 - runs the commands of this file
        command, shell=True, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True
    )


def _run(directory: Path, command: str) -> list[str]:
    """What a command prints. Raises CalledProcessError if it fails."""
    with _start(directory, command) as process:
        output, _ = process.communicate()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return output.splitlines()


def _wait_for(directory: Path, pattern: str) -> None:
    end_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < end_s:
        if (directory / "hacore-cluster/store.db").exists() and re.search(pattern, "\n".join(_run(directory, STATUS))):
            return
        time.sleep(0.3)
    raise TimeoutError(f"{STATUS} never showed {pattern}")


# ---------------------------------------------------------------------------------------------------------- drawing


def draw(frames: list[Frame]) -> str:
    """The recording as SVG. Without animation it shows the last frame."""
    width = round(max(len(line) for frame in frames for line in frame.lines) * CHARACTER_WIDTH) + 2 * MARGIN
    height = max(len(frame.lines) for frame in frames) * LINE_HEIGHT + 2 * MARGIN
    total_s, start_s = sum(frame.duration_s for frame in frames), 0.0
    rules, groups = [], []
    for number, frame in enumerate(frames):
        start, end = (100 * at_s / total_s for at_s in (start_s, start_s + frame.duration_s))
        start_s += frame.duration_s
        rules.append(
            f"@keyframes f{number} {{ 0% {{ visibility: hidden }} {start:.3f}% {{ visibility: visible }} "
            f"{end:.3f}%, 100% {{ visibility: {'visible' if number == len(frames) - 1 else 'hidden'} }} }}\n"
            f"#f{number} {{ animation: f{number} {total_s:.1f}s step-end infinite }}"
        )
        texts = [_text(MARGIN, row, line) for row, line in enumerate(frame.lines) if line]
        if frame.clock:
            texts.append(_text(width - MARGIN - len(frame.clock) * CHARACTER_WIDTH, 0, frame.clock, "clock"))
        hidden = "" if frame is frames[-1] else ' visibility="hidden"'
        groups.append(f'<g id="f{number}"{hidden}>{"".join(texts)}</g>')
    moving = "@media (prefers-reduced-motion: no-preference) {\n" + "\n".join(rules) + "\n}"
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img">',
            "<title>A node loses its power, and its service starts on another node</title>",
            f"<style>{STYLE % FONT_SIZE}{moving}</style>",
            f'<rect x=".5" y=".5" width="{width - 1}" height="{height - 1}" rx="6"/>',
            *groups,
            "</svg>\n",
        )
    )


def _text(x: float, row: int, line: str, kind: str = "") -> str:
    """A line of the terminal, as wide in every font."""
    if not kind and line.startswith(("$ ", "    --")):
        kind = "command"
    elif re.search(r"  running  ", line):
        kind = "good"
    elif re.search(r"powered off|being fenced", line):
        kind = "bad"
    length, text = len(line) * CHARACTER_WIDTH, escape(line, quote=False).replace("  ", "\xa0\xa0")
    label = f' class="{kind}"' if kind else ""
    y = MARGIN + row * LINE_HEIGHT + FONT_SIZE
    return f'<text x="{x:.0f}" y="{y}" textLength="{length:.1f}"{label}>{text}</text>'


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        Path(*sys.argv[1:] or ["docs/failover.svg"]).write_text(draw(record(Path(scratch))))
