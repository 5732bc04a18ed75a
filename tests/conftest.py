"""Settings for all tests; skipped tests are listed at the end.

Hypothesis tries the same examples each time, so that a change is not blamed for what was there before. ``make
search`` looks for new ones, and tries more.
"""

from __future__ import annotations

import ctypes
import gc
import os
import signal
import subprocess
import sys
import threading
import uuid
from collections import Counter
from collections.abc import Iterator

import pytest
from hypothesis import settings

from hacore.services import local_host
from tests.support.leftovers import start_guard
from tests.support.needs import can_make_namespaces, check_needs

settings.register_profile("new", deadline=None)
settings.register_profile("same", deadline=None, derandomize=True, max_examples=30)
settings.load_profile("same")

pytest_plugins = ["tests.support.searches"]

CLONE_NEWNS = 0x20000


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--no-trace-check",
        action="store_true",
        help="Do not record and check the traces of simulated runs, which takes twice as long as the runs.",
    )


def pytest_sessionstart() -> None:
    """Hide the mounts of parallel tests from each other: a mount that appears during a start belongs to the service."""
    if can_make_namespaces() and ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0:
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def pytest_configure() -> None:
    start_guard()
    # A shell's background job ignores SIGINT, which the processes of tests would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    check_needs(*item.iter_markers("needs"))
    if sys.gettrace() is None:  # an exception within tools/safety_check's tracer, as from a signal, has ended it
        sys.settrace(threading.gettrace())


@pytest.fixture(autouse=True)
def no_earlier_results(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Give each test an empty cache of results, because tests replace parts of the model checker."""
    os.environ["HACORE_RESULTS_DIR"] = str(tmp_path_factory.getbasetemp() / "results" / uuid.uuid4().hex)


@pytest.fixture(autouse=True, scope="session")
def no_package_upgrades(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Hide this machine's dpkg, because an upgrade of their programs would make the services of tests wait."""
    local_host.DPKG_DIR = tmp_path_factory.mktemp("dpkg")
    os.environ["DPKG_ADMINDIR"] = str(local_host.DPKG_DIR)


@pytest.fixture(autouse=True, scope="session")
def no_line_breaks() -> Iterator[None]:
    """Let commands print as to a pipe, whichever terminal runs the tests. The golden files have their own width."""
    with pytest.MonkeyPatch.context() as patch:  # pytest fills its own last lines up to the width
        patch.setenv("COLUMNS", "1000000")
        yield


def pytest_collection_finish() -> None:
    """Freeze all imported objects: with long traces, garbage collection would take a third of the time."""
    gc.freeze()
    gc.set_threshold(20_000)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = terminalreporter.stats.get("skipped", [])
    for reason, count in Counter(report.longrepr[2] for report in skipped).most_common():
        terminalreporter.write_line(f"{count} skipped: {reason.removeprefix('Skipped: ')}")
