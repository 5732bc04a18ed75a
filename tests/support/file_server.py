"""A mounted file system of a type that hacore has never seen."""

import subprocess
import sys
from pathlib import Path

from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT


def mount_file_server(point: Path) -> subprocess.Popen[bytes]:
    """Mount it, and return its server. Call this only in a test's own namespaces, with which both end."""
    point.mkdir()
    server = subprocess.Popen(
        [sys.executable, "-m", "tests.support.fuse_file", point, "subtype=server"],
        cwd=ROOT,
        stderr=subprocess.DEVNULL,
    )
    wait_until((point / "file").exists)
    return server
