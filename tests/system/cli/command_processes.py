"""Commands of hacore that run as processes, while the test continues."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.repository import ROOT


def start_hacore(directory: Path, line: str, *words: bytes) -> subprocess.Popen[str]:
    """The directory comes from the environment."""
    return subprocess.Popen(
        [sys.executable, "-m", "hacore", *line.split(), *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(ROOT), "HACORE_DIR": str(directory)},
    )


def wait_for_exit(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    out, err = process.communicate(timeout=60)
    return process.returncode, out, err
