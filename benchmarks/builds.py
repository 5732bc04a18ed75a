"""Other builds of hacore, which run with the Python and the dependencies of this one."""

from __future__ import annotations

import compileall
import subprocess
from pathlib import Path

from tests.support.plugins import write_metadata
from tests.support.processes import run_command
from tests.support.repository import ROOT

LAST_RELEASE = "be6a7d83"
"""The commit of version 0.4.0."""


def export_build(revision: str, directory: Path) -> Path:
    """Write a git revision into the directory, and compile it as an installation does; return the directory."""
    archive = subprocess.check_output(["git", "archive", revision], cwd=ROOT)
    run_command("tar", "-x", cwd=directory, input=archive)
    compileall.compile_dir(directory, quiet=2)
    # Without metadata of its own, the build would load its drivers by the names of the installed version.
    write_metadata(directory, "hacore", (directory / "pyproject.toml").read_text())
    return directory
