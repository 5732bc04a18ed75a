"""The contract of :class:`ServiceDriver`. hacore runs it on its own types of service, too."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import Config, Killable, Migratable, ServiceError
from hacore.services.registry import find_driver, list_parts
from hacore_lab.testing import ServiceCalls

DriverCall: TypeAlias = Callable[..., Any]
"""Calls a method of :class:`ServiceCalls`, given its name and its arguments after id and configuration."""


@dataclass(frozen=True)
class ExampleService:
    """A service that the tests may start and kill, and how to observe it without its driver."""

    sid: str
    config: Config
    observe: Callable[[], object]
    """Returns what runs of the service, such as process ids. It is false if nothing runs, and differs after a restart
    if possible."""
    crash: Callable[[], object]
    """Ends the service by force, and returns when it has ended."""


class DriverContract:
    """The tests. A subclass whose name begins with ``Test`` provides an :class:`ExampleService` as fixture ``service``.

    The driver is found through its entry point, so its package must be installed.
    """

    @pytest.fixture
    def call(self, service: ExampleService, tmp_path: Path) -> Iterator[DriverCall]:
        """Use a new driver for each call, as after a restart of the LRM; kill the service after the test."""
        (tmp_path / "node1").mkdir(exist_ok=True)  # as on a node

        def call(method: str, *arguments: object) -> object:
            return getattr(ServiceCalls(tmp_path / "node1", "node1"), method)(service.sid, service.config, *arguments)

        yield call
        call("kill")

    def test_start_and_stop_can_be_repeated(self, service: ExampleService, call: DriverCall) -> None:
        _check_observers(service, call)
        running = _start(service, call)
        call("start")
        _check_observers(service, call)
        assert call("probe")
        assert service.observe() == running
        for _ in range(2):
            call("stop", None)
            assert not service.observe()
            assert not call("probe")

    def test_crashed_service_can_be_stopped_started_and_killed(self, service: ExampleService, call: DriverCall) -> None:
        _start(service, call)
        service.crash()
        _check_observers(service, call)
        call("stop", None)
        assert not call("probe")
        _start(service, call)
        was_contained = call("check_containment").is_contained
        call("kill")
        assert not service.observe()
        assert not call("probe")
        assert call("check_containment").is_contained or not was_contained

    def test_statements_need_no_programs(self, service: ExampleService, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.delattr("subprocess.Popen")
        validate(service.sid, service.config)
        for part in list_parts(service.sid, service.config):
            driver = find_driver(part.sid)
            assert driver.describe_uses(part.sid, part.config).exclusive or not driver.is_identified_by_config
            if issubclass(driver, Migratable) and driver.can_migrate:
                assert not issubclass(driver, Killable) or driver.can_continue_elsewhere


def _start(service: ExampleService, call: DriverCall) -> object:
    """Start the service, and return what runs of it."""
    call("start")
    running = service.observe()
    assert running
    return running


def _check_observers(service: ExampleService, call: DriverCall) -> None:
    """Call all methods that must only observe. A probe must never miss the service, nor report a copy without one."""
    before = service.observe()
    assert call("check_containment").reason
    assert not call("check_starters").found
    assert not before or all(pid > 0 for pid in call("list_main_pids"))
    with suppress(ServiceError):  # it is broken
        assert call("probe") or not before
    with suppress(ServiceError):
        assert before or not call("probe_copy")
    assert service.observe() == before
