"""The etcd programs that tests run: those that tools/build-etcd.sh has built, and the system's own.

HACORE_TEST_ETCD selects one: a series such as ``3.6``, or ``system``. The default is the newest that is installed.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

SERIES = ("3.5", "3.6", "3.7")
BUILD_DIR = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "hacore" / "etcd"
PROGRAMS = {"system": shutil.which("etcd") or "etcd"} | {series: str(BUILD_DIR / series / "etcd") for series in SERIES}


def _select_program() -> str:
    installed = (series for series in reversed(SERIES) if shutil.which(PROGRAMS[series]))
    name = os.environ.get("HACORE_TEST_ETCD") or next(installed, "system")
    if name not in PROGRAMS:
        raise ValueError(f"HACORE_TEST_ETCD is '{name}'; choose one of {', '.join(PROGRAMS)}")
    return PROGRAMS[name]


ETCD = _select_program()
"""The selected program, which may be missing."""
