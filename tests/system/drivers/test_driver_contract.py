"""The contract of :class:`ServiceDriver`, checked for every type of service.

Units and agents run under a real systemd; Proxmox's tools are stand-ins. Whether a service runs is observed without its
driver.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hacore.drivers.services import _TYPES, Config, ServiceDriver, ServiceError
from tests.support.needs import check_needs, needs
from tests.support.systemd_machine import SystemdMachine
from tests.system.drivers.test_proxmox_resource import proxmox_cluster

__all__ = ["proxmox_cluster"]

AGENT = Path("/usr/lib/ocf/resource.d/heartbeat/anything")
EXAMPLES: dict[str, tuple[str, Config]] = {
    "proc": ("proc:it", {"command": "setsid sleep 1000 & exec sleep 1000"}),
    "unit": ("unit:it", {}),
    "ocf": (
        "ocf:it",
        {
            "agent": "heartbeat:anything",
            "parameters": {"binfile": "/bin/sleep", "cmdline_options": "1000", "pidfile": "/run/it.pid"},
        },
    ),
    "group": ("group:it", {"members": ["unit:it", "proc:app"], "app": {"command": "exec sleep 1000"}}),
    "vm": ("vm:100", {}),
    "ct": ("ct:101", {}),
}
"""A service of each type. The tests fail for a type without one."""
STATEMENTS = (
    "list_exclusive_uses",
    "can_continue_elsewhere",
    "check_containment",
    "check_starters",
    "can_migrate",
    "is_identified_by_config",
)


@dataclass
class Service:
    call: Callable[..., Any]
    """Calls a method of the driver by its name, each time on a new driver, as after a restart of the LRM."""
    observe: Callable[[], object]
    """Returns what runs of the service, which is false if nothing does."""
    crash: Callable[[], object]


@pytest.fixture(scope="module")
def machine() -> Iterator[SystemdMachine]:
    check_needs(needs(str(AGENT)).mark)
    with closing(SystemdMachine()) as machine:
        machine.wait_until_up()
        machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
        yield machine


def make_guest(request: pytest.FixtureRequest, sid: str, config: Config) -> Service:
    proxmox = request.getfixturevalue("proxmox_cluster")

    def call(method: str, *arguments: object) -> object:
        answer = getattr(proxmox.resource(sid), method)(sid, config, *arguments)
        return getattr(answer, "__dict__", answer)

    return Service(call, lambda: proxmox.state(sid) != "stopped", lambda: proxmox.write(f"state.{sid[3:]}", "stopped"))


def make_daemon(request: pytest.FixtureRequest, sid: str, config: Config) -> Service:
    machine = request.getfixturevalue("machine")
    return Service(
        lambda method, *arguments: machine.call_resource(method, sid, config, *arguments),
        lambda: machine.run("pgrep", "-f", "sleep 1000$", check=False).stdout,
        lambda: machine.run("sh", "-c", "while pkill -KILL -f 'sleep 1000$'; do :; done"),
    )


@pytest.fixture(params=_TYPES)
def service(request: pytest.FixtureRequest) -> Iterator[Service]:
    made = (make_guest if request.param in {"vm", "ct"} else make_daemon)(request, *EXAMPLES[request.param])
    yield made
    made.call("kill")


def inspect(service: Service) -> None:
    """Call all methods that must only observe."""
    before = service.observe()
    assert service.call("check_containment")["reason"]
    assert not service.call("check_starters")["found"]
    with suppress(ServiceError):  # it is broken
        assert service.call("probe") or not before
    with suppress(ServiceError):
        assert before or not service.call("probe_copy")
    assert service.observe() == before


def test_start_and_stop_can_be_repeated_and_checks_only_observe(service: Service) -> None:
    inspect(service)
    service.call("start")
    running = service.observe()
    assert running
    service.call("start")
    inspect(service)
    assert service.call("probe")
    assert service.observe() == running
    for _ in range(2):
        service.call("stop", None)
        assert not service.observe()
        assert not service.call("probe")


def test_crashed_service_can_be_stopped_started_and_killed(service: Service) -> None:
    service.call("start")
    service.crash()
    inspect(service)
    service.call("stop", None)
    assert not service.call("probe")
    service.call("start")
    assert service.observe()
    was_contained = service.call("check_containment")["is_contained"]
    service.call("kill")
    assert not service.observe()
    assert not service.call("probe")
    assert service.call("check_containment")["is_contained"] or not was_contained


@pytest.mark.parametrize("type_name", _TYPES)
def test_statements_about_a_configuration_need_no_programs(type_name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("subprocess.Popen")
    driver, example = _TYPES[type_name], EXAMPLES[type_name]
    assert driver.list_exclusive_uses(*example) or not driver.is_identified_by_config
    assert driver.can_continue_elsewhere(*example) or not driver.can_migrate


@pytest.mark.parametrize("statement", STATEMENTS)
def test_driver_that_omits_a_statement_cannot_be_created(statement: str, tmp_path: Path) -> None:
    others = {name: value for name, value in vars(_TYPES["proc"]).items() if name != statement and name[0] != "_"}
    with pytest.raises(TypeError, match=statement):
        type("Incomplete", (ServiceDriver,), others)(tmp_path, "node1")
