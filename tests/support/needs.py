"""What tests need on this machine besides Python; without it they are skipped, with a hint how to install it."""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache
from importlib.util import find_spec
from pathlib import Path

import pytest

from hacore.linux.control_group import unavailable_reason

SEARCH_PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"


@cache
def can_make_namespaces() -> bool:
    """Whether this process may create namespaces and mounts. In containers usually not even root may."""
    new = ["unshare", "--mount", "--net", "--pid", "--fork", "true"]
    return os.geteuid() == 0 and subprocess.run(new, capture_output=True, check=False).returncode == 0


def needs(*requirements: str, python: str = "", namespaces: bool = False) -> pytest.MarkDecorator:
    """Skip a test if something is missing: ``requirements`` are programs or file paths, ``python`` is a module."""
    missing = [
        name
        for name in requirements
        if not (Path(name).exists() if "/" in name else shutil.which(name, path=SEARCH_PATH))
    ]
    missing += [python] if python and not find_spec(python) else []
    missing += ["root's right to make namespaces and mounts"] if namespaces and not can_make_namespaces() else []
    return pytest.mark.skipif(bool(missing), reason=f"missing: {', '.join(missing)}; see tools/test-packages.sh")


needs_fuse = needs("/dev/fuse", "fusermount3", python="mfusepy", namespaces=True)

needs_control_groups = pytest.mark.skipif(
    bool(unavailable_reason("self")), reason=f"cannot create control groups: {unavailable_reason('self')}"
)
"""Skip a test if this process may not create control groups (cgroups v2), which usually takes root."""
