"""The tests of the store and of whole nodes, again on each release of etcd."""

import sys

import pytest

from tests.support.etcd.releases import PROGRAMS
from tests.support.needs import needs
from tests.support.processes import run_command
from tests.support.repository import ROOT

pytestmark = pytest.mark.search


@pytest.mark.parametrize("tests", ["etcd", "cluster", "stores/test_stores.py", "cli/test_on_etcd.py"])
@pytest.mark.parametrize("release", [pytest.param(name, marks=needs(program)) for name, program in PROGRAMS.items()])
def test_release(release: str, tests: str) -> None:
    run_command("env", f"HACORE_TEST_ETCD={release}", sys.executable, "-m", "pytest", f"tests/system/{tests}", cwd=ROOT)
