"""The command that runs hacore itself, for processes that start others."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path

from hacore.linux import procfs


def own_command(directory: Path, *words: str) -> list[str]:
    """Return the command that runs the installed hacore with ``words`` for the cluster in ``directory``.

    With -P, Python ignores a directory `hacore` in the working directory, such as a newer checkout (man 1 python3).
    """
    return [sys.executable, "-P", "-m", "hacore", "-C", str(directory), *words]


def command_of_process(pid: int, directory: Path, *words: str) -> tuple[list[str], Mapping[bytes, bytes]]:
    """Return the command that runs the hacore of another process, which may be another installation than this one, and
    the environment variables for it."""
    python, *_ = (procfs.read_file(f"/proc/{pid}/cmdline") or os.fsencode(sys.executable)).split(b"\0")
    variables = (procfs.read_file(f"/proc/{pid}/environ") or b"").split(b"\0")
    environment = {name: value for name, equals, value in (entry.partition(b"=") for entry in variables) if equals}
    return [os.fsdecode(python), *own_command(directory, *words)[1:]], environment
