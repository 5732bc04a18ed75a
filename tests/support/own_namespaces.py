"""Run a test with its own processes, mounts and network, so that it does not see those of other tests."""

from __future__ import annotations

import pickle
import subprocess
import sys
from collections.abc import Callable
from functools import wraps
from importlib import import_module

from hacore.linux.procfs import read_mounts
from hacore.linux.shared_storage import find_shared_storage, is_shared
from tests.support.needs import needs, report_missing
from tests.support.processes import run_command
from tests.support.repository import ROOT

UNSHARE = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
SKIPPED = 77


def in_own_namespaces(test: Callable[..., None]) -> Callable[..., None]:
    """Run the test in a new process, where all storage is local. Its arguments must be picklable."""

    @wraps(test)
    def run(**arguments: object) -> None:
        command = [*UNSHARE, sys.executable, "-m", __name__, test.__module__, test.__name__]
        code = subprocess.run(command, input=pickle.dumps(arguments), cwd=ROOT, check=False)
        if code.returncode == SKIPPED:
            report_missing("a machine whose disks are all known to be local")
        assert code.returncode == 0, "see the captured output"

    marked: Callable[..., None] = needs("ip", namespaces=True)(run)
    return marked


def run_shell(script: str) -> None:
    run_command("sh", "-ec", script)


if __name__ == "__main__":
    run_shell("ip link set lo up")
    for mount in filter(is_shared, reversed(read_mounts("self"))):
        subprocess.run(["umount", "--lazy", "--no-canonicalize", mount.point], check=False)
    if any(storage.startswith("the disk ") for storage in find_shared_storage()):
        sys.exit(SKIPPED)
    getattr(import_module(sys.argv[1]), sys.argv[2]).__wrapped__(**pickle.load(sys.stdin.buffer))
