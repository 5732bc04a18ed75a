"""Calls in the background end with their context, and leave nothing behind."""

import subprocess
import tempfile
import time
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path

from model_check.background import background_pool


def run_program(report: Path) -> None:
    """Start a program that has a temporary directory, as TLC has, and report both."""
    with tempfile.TemporaryDirectory() as directory, subprocess.Popen(["sleep", "1000"]) as program:
        report.with_suffix(".new").write_text(f"{program.pid} {directory}")
        report.with_suffix(".new").rename(report)


def is_running(pid: str) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())  # that of a zombie is empty
    except OSError:
        return False


def test_running_call_is_killed_with_its_program_and_files(tmp_path: Path) -> None:
    report = tmp_path / "report"
    with background_pool(1) as pool:
        running, queued = pool.submit(run_program, report), pool.submit(run_program, report)
        while not (report.exists() or running.done()):
            time.sleep(0.01)
        pid, directory = report.read_text().split()
        assert Path(directory).exists()
    assert all(isinstance(future.exception(), BrokenProcessPool) for future in (running, queued))
    assert not Path(directory).exists()
    while is_running(pid):  # otherwise the test times out
        time.sleep(0.01)
