"""What tests need on this machine besides Python.

A test that lacks something is skipped. With HACORE_TEST_STRICT=1 it fails, so that CI cannot pass without running it.
"""

from __future__ import annotations

import os
import shutil
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import NoReturn

import pytest

from hacore.admin.api.machine_checks import unavailable_reason
from tests.support.processes import try_command

SEARCH_PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"


@cache
def can_make_namespaces() -> bool:
    """Whether this process may create namespaces and mounts. In containers usually not even root may."""
    new = ["unshare", "--mount", "--net", "--pid", "--fork", "true"]
    return os.geteuid() == 0 and try_command(*new).returncode == 0


def report_missing(requirement: str) -> NoReturn:
    """End the current test, because the machine lacks ``requirement``."""
    reason = f"missing: {requirement}; see tools/test-packages.sh"
    if os.environ.get("HACORE_TEST_STRICT") == "1":
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def require(requirement: str, *, is_met: bool) -> pytest.MarkDecorator:
    """Return the mark of a test that cannot run without ``requirement``."""
    return pytest.mark.needs(requirement, is_met)


def needs(*names: str, python: str = "", namespaces: bool = False) -> pytest.MarkDecorator:
    """Return the mark of a test that needs the programs or file paths ``names``, and the module ``python``."""
    missing = [
        name for name in names if not (Path(name).exists() if "/" in name else shutil.which(name, path=SEARCH_PATH))
    ]
    missing += [python] if python and not find_spec(python) else []
    missing += ["root's right to make namespaces and mounts"] if namespaces and not can_make_namespaces() else []
    return require(", ".join(missing), is_met=not missing)


def check_needs(*marks: pytest.Mark) -> None:
    """End the current test if the requirement of one of these marks is not met."""
    for requirement, is_met in (mark.args for mark in marks):
        if not is_met:
            report_missing(requirement)


needs_fuse = needs("/dev/fuse", "fusermount3", python="mfusepy", namespaces=True)
needs_control_groups = require(f"control groups ({unavailable_reason('self')})", is_met=not unavailable_reason("self"))
needs_priority = require(
    "the right to raise priorities (CAP_SYS_NICE)",
    is_met=not try_command("nice", "-n", "-40", "true").stderr,
)
