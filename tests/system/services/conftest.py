"""Fixtures: a ``proc`` service, the two ways to find its processes, and a machine with systemd."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.services import service_processes
from tests.system.services.proc_services import ProcService
from tests.system.services.unit_machine import UnitMachine


@pytest.fixture
def service(tmp_path: Path) -> Iterator[ProcService]:
    yield (made := ProcService(tmp_path / "node1"))
    made.stop(0)


@pytest.fixture(scope="module")
def shared_machine() -> Iterator[UnitMachine]:
    with closing(UnitMachine()) as machine:
        machine.wait_until_up()
        yield machine


@pytest.fixture(params=["control groups", "process search"])
def search(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Find services with control groups, if these are available, and without."""
    if request.param == "process search":
        monkeypatch.setattr(service_processes, "create_cgroup", lambda *_: None)
