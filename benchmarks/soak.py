"""Check that no process and no directory keeps growing while a cluster is busy for hours.

Three real nodes have the default timing, and the etcd of `hacore cluster create`. One service keeps crashing, one keeps
moving, services with ever new names are added and removed, and the others must be left alone.

A figure *keeps growing* if its minimum rises from the second quarter of the run to the third, and again to the fourth.
So the warm-up, a single step, and a sawtooth that is shorter than a quarter do not count. A short run is all warm-up.

After each sample, build/soak.md has the table so far, and build/soak.jsonl all samples. The exit code is 1 if a figure
keeps growing, a command fails, or a process ends that should not. Run it as root from the repository: ``make soak``.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from functools import partial
from operator import attrgetter
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from benchmarks.command_line import make_parser, run_benchmark
from benchmarks.pacemaker.clusters import SecureCluster
from benchmarks.pacemaker.usage import read_field
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from hacore.linux.procfs import read_file, read_process
from hacore.node.trace.writer import MAX_FILE_BYTES
from tests.support.cluster_operator import CommandError
from tests.support.repository import ROOT

MIB = 1024 * 1024
QUIET_COUNT = 24
PAUSE_S = 4.0
MAX_CRASH_INTERVAL_S = 300.0
"""A crash loop ends after this time without a crash."""
QUARTERS = 4
TABLE_FILE, SAMPLES_FILE = ROOT / "build/soak.md", ROOT / "build/soak.jsonl"
PROCESSES = {
    "etcd": "*etcd --logger * ",
    "main process": "* daemon node *",
    "spare multiplexer": "* daemon watchdog *--spare *",
    "multiplexer": "* daemon watchdog *",
    "CRM": "* daemon crm *",
    "LRM": "* daemon lrm *",
    "reporter": "* daemon reporter *",
    **{f"trace writer of {name}": f"*trace_file.py */{name}.jsonl *" for name in ("watchdog", "crm", "lrm")},
}
"""The name of each process, by the first of these patterns that matches its command line."""
CAPS = {
    "* state/trace/: MiB": 3 * 2 * MAX_FILE_BYTES / MIB,
    "* state/trace/: files": 3 * 2,
    "* state/services/: MiB": 2 * 10,  # the log of the crashing service; logs of removed services show in the files
    # etcd keeps five logs of 64 MB and five snapshots. It prepares the next log, and deletes the oldest a little late.
    "* etcd/member/wal/: MiB": 7 * 64,
    "* etcd/member/wal/: files": 7,
    "* etcd/member/snap/: files": 7,
}
"""The documented limits of figures that may need more than a soak to reach them."""
NOISE, ETCD_NOISE = 0.01, 0.05
"""The share by which a minimum must rise. The memory of etcd varies more, because of its garbage collector."""


def judge(name: str, values: Sequence[float]) -> str:
    """Return "grows", "below its cap" for a figure that may still grow, or ""."""
    if len(values) < QUARTERS:
        return ""
    second, third, fourth = (
        min(values[len(values) * n // QUARTERS : len(values) * (n + 1) // QUARTERS]) for n in (1, 2, 3)
    )
    factor = 1 + (ETCD_NOISE if name.endswith("etcd: MiB") else NOISE)
    if third <= second * factor or fourth <= third * factor:
        return ""
    is_capped = any(fnmatch(name, pattern) and values[-1] <= cap for pattern, cap in CAPS.items())
    return "below its cap" if is_capped else "grows"


class Figure(Struct, frozen=True):
    """The course of one figure."""

    values: list[float]
    """At the start, after each third, and so at the end."""
    verdict: str
    """The result of :func:`judge`."""


class SoakReport(Struct, frozen=True):
    """The answer of --json. The soak has passed if there are no failures."""

    samples: int
    figures: dict[str, Figure]
    failures: list[str]


def summarise(samples: Sequence[Mapping[str, float]], problems: Sequence[str]) -> SoakReport:
    report = SoakReport(len(samples), {}, list(problems))
    for name in sorted({name for sample in samples for name in sample}):
        values = [sample.get(name, 0) for sample in samples]
        shown = [values[(len(values) - 1) * third // 3] for third in (0, 1, 2, 3)]
        report.figures[name] = Figure(shown, judge(name, values))
        if report.figures[name].verdict == "grows":
            report.failures.append(f"{name} keeps growing")
    return report


def format_report(report: SoakReport) -> str:
    """Return the table with its conclusion."""
    lines = ["| | start | 1/3 | 2/3 | end | |", "|---|--:|--:|--:|--:|---|"]
    for name, figure in report.figures.items():
        cells = (f"{round(value, 2):g}" for value in figure.values)
        lines.append(f"| {name} | {' | '.join(cells)} | {figure.verdict} |")
    conclusion = [f"FAILED: {failure}" for failure in report.failures]
    return "\n".join([*lines, "", *(conclusion or [f"Nothing keeps growing in {report.samples} samples."]), ""])


def _measure_directories(label: str, top: Path) -> dict[str, float]:
    """Return the size and the number of the entries in each directory."""
    figures = {}
    for directory, _, _ in os.walk(top):
        sizes = []
        for path in Path(directory).iterdir():
            with suppress(FileNotFoundError):
                sizes.append(path.lstat().st_size)
        name = f"{label}{directory.removeprefix(str(top))}/"
        figures |= {f"{name}: MiB": sum(sizes) / MIB, f"{name}: files": len(sizes)}
    return figures


class Soak:
    """The workload on a running cluster, and its measurement. A restarted daemon would hide a leak, so that fails."""

    def __init__(self, cluster: SecureCluster) -> None:
        self._cluster, self.problems = cluster, list[str]()
        for number in range(QUIET_COUNT):
            sid, node = f"proc:quiet{number}", cluster.nodes[number % 3]
            health = {"command": "true"} if number < QUIET_COUNT // 4 else {}
            cluster.configure({sid: replace(cluster.make_service(sid, node), health=health)})
        cluster.add_service("proc:mover", "node1")
        cluster.settle()
        self._quiet = {sid: at for sid, at in cluster.running_services().items() if sid != "proc:mover"}
        self._pids = {
            f"{node} {name}": pid for node in cluster.nodes for name, pid in self._find_processes(node).items()
        }
        self._crashes = cluster.detector_dir / "crashes"
        self._crashes.touch()
        cluster.add_commands({"proc:crasher": f"echo >> {self._crashes}; echo crashing; sleep 2; exit 1"})

    def _find_processes(self, node: str) -> dict[str, int]:
        found: dict[str, int] = {}
        # The oldest come first, because a worker has the command line of its daemon.
        processes = filter(None, map(read_process, self._cluster.list_pids(node)))
        for process in sorted(processes, key=attrgetter("start_ticks")):
            command = (read_file(f"/proc/{process.pid}/cmdline") or b"").replace(b"\0", b" ").decode()
            names = [name for name, pattern in PROCESSES.items() if fnmatch(command, pattern)]
            if names and not command.startswith("sh "):
                found.setdefault(names[0], process.pid)
        assert found.keys() == PROCESSES.keys(), f"{node} has only {found}"
        return found

    def work(self, number: int) -> None:
        """Move the mover, and add and remove a service with a new name."""
        sid, node = f"proc:new{number}", self._cluster.nodes[(number + 1) % 3]
        operator = self._cluster.operator
        command = "echo started; exec sleep infinity"
        for change in (
            partial(operator.move, "proc:mover", node),
            partial(operator.add, sid, node=node, shared_storage=False, command=command),
            partial(operator.remove, sid, stop=True),
        ):
            try:
                change()
            except CommandError as error:
                self.problems.append(str(error))
        time.sleep(PAUSE_S)

    def check(self) -> None:
        """Raise AssertionError if a quiet service was touched, a service ran twice, or the crash loop has ended."""
        cluster = self._cluster
        touched = self._quiet.items() - cluster.running_services().items()
        assert not touched, f"quiet services were touched: {sorted(touched)}{cluster.format_timeline()}"
        assert not cluster.detector_events("overlap"), f"a service ran twice{cluster.format_timeline()}"
        assert time.time() - self._crashes.stat().st_mtime < MAX_CRASH_INTERVAL_S, "the crash loop has ended"

    def count_crashes(self) -> int:
        return self._crashes.stat().st_size

    def sample(self) -> dict[str, float]:
        cluster = self._cluster
        figures: dict[str, float] = {"store: keys": len(cluster.read().documents)}
        for name, pid in self._pids.items():
            assert Path(f"/proc/{pid}").exists(), f"{name} has ended{cluster.format_timeline()}"
            figures[f"{name}: MiB"] = read_field(pid, "status", "RssAnon") / 1024
            figures[f"{name}: threads"] = read_field(pid, "status", "Threads")
            figures[f"{name}: descriptors"] = len([*Path(f"/proc/{pid}/fd").iterdir()])
        for node in cluster.nodes:
            figures[f"{node}: processes"] = len(cluster.list_pids(node))
            figures |= _measure_directories(f"{node} state", cluster.home(node))
            figures |= _measure_directories(f"{node} etcd", cluster.config_dir(node) / "etcd")
            figures[f"{node}: control groups"] = len([*os.walk(f"/proc/{cluster.find_init(node)}/root/sys/fs/cgroup")])
        return figures


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("minutes", nargs="?", type=float, default=120.0, help="default: 120")
    return run_benchmark(parser, measure_all)


def measure_all(options: Namespace, output: JsonOutput) -> int:
    duration_s = 60 * options.minutes
    samples: list[dict[str, float]] = []
    SAMPLES_FILE.parent.mkdir(exist_ok=True)
    with (
        SAMPLES_FILE.open("w") as log,
        tempfile.TemporaryDirectory() as path,
        SecureCluster(Path(path), PRESETS["default"], has_second_network=False).run() as cluster,
    ):
        soak, began_s = Soak(cluster), now_s()
        try:
            while now_s() < began_s + duration_s:
                soak.work(len(samples))
                soak.check()
                samples.append(soak.sample())
                minutes = round((now_s() - began_s) / 60, 1)
                print(json.dumps({"minutes": minutes, **samples[-1]}), file=log, flush=True)
                progress = f"{minutes} min: {len(samples)} moves and new names, {soak.count_crashes()} crashes"
                TABLE_FILE.write_text(f"{progress}\n\n{format_report(summarise(samples, soak.problems))}")
                print(progress, file=sys.stderr)
        except BaseException as error:
            soak.problems.append(f"the soak has ended early: {repr(error)[:200]}")
            raise
        finally:
            report = output.answer = summarise(samples, soak.problems)
            print(format_report(report), flush=True)
    return 1 if report.failures else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is removed
    sys.exit(main())
