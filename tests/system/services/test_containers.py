"""The type ``container`` and the hold of that name, with a script for Podman. tests/system/engines has real engines."""

import os
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from hacore.core.operations.driver import Config
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.needs import needs
from tests.support.service_handle import ServiceHandle, fails
from tests.support.systemd_machine import PYTHON
from tests.system.services.unit_machine import SLEEP, UnitMachine

pytestmark = needs("ip", "pgrep")

STAND_IN = Path(__file__).with_name("podman_stand_in.sh")
PATH = f"PATH=/run/podman/bin:{os.environ['PATH']}"
OCF_ROOT = "/run/ocf"
DRIVER_PYTHON = ("env", PATH, f"OCF_ROOT={OCF_ROOT}", *PYTHON)
SERVER = "exec sleep 1000"
HOLD = "container:web"


class EngineMachine(UnitMachine):
    """A machine whose drivers find the stand-in."""

    def open(self, sid: str, config: Config | None = None) -> ServiceHandle:
        return ServiceHandle(partial(self.call_resource, python=DRIVER_PYTHON), sid, config or {})

    def open_container(self, command: str = SERVER) -> ServiceHandle:
        return self.open("container:web", {"engine": "podman", "image": "image", "command": [command]})

    def podman(self, *words: str) -> None:
        self.run("env", PATH, "podman", *words)

    def list_pids(self) -> list[str]:
        return self.run_shell("find /sys/fs/cgroup -path '*/libpod-*/cgroup.procs' -exec cat {} +; true").split()

    def has_address(self) -> bool:
        return "192.0.2.7" in self.run_shell("nsenter --net=/run/podman/network ip address; true")


@pytest.fixture
def machine() -> Iterator[EngineMachine]:
    with closing(EngineMachine()) as machine:
        machine.wait_until_up()
        machine.run_shell(f"mkdir -p /run/podman/bin /run/systemd/system; ln -s {STAND_IN} /run/podman/bin/podman")
        yield machine


class TestContract(DriverContract):
    @pytest.fixture
    def service(self, machine: EngineMachine) -> ExampleService:
        handle = machine.open_container()
        return ExampleService(handle.sid, handle.config, machine.list_pids, lambda: machine.podman("stop"))

    @pytest.fixture
    def call(self, machine: EngineMachine) -> DriverCall:
        return machine.open_container()


@pytest.mark.parametrize("operation", [("stop", 0.1), ("kill",)], ids=["stop", "kill"])
def test_processes_and_address_end_without_the_engine(machine: EngineMachine, operation: tuple[str]) -> None:
    service = machine.open_container(f"trap '' TERM; sleep 1001 & {SERVER}").start()
    assert machine.has_address()
    machine.run("touch", "/run/podman/down")
    assert (service.probe(), service("probe_copy")) == (True, True)
    service(*operation)
    assert (machine.list_pids(), machine.has_address(), service.probe()) == ([], False, False)


@pytest.mark.parametrize("operation", [("stop", 0.1), ("kill",)], ids=["stop", "kill"])
def test_engine_cannot_complete_a_start_after_the_end(machine: EngineMachine, operation: tuple[str]) -> None:
    service = machine.open_container().start()
    late_start = ("systemd-run", "--scope", "--slice=hacore-web.slice", "true")
    machine.run(*late_start)
    service(*operation)
    assert machine.run(*late_start, check=False).returncode != 0
    assert service.start().probe()


def test_disk_of_a_volume_fails_the_stop_until_it_is_unmounted(machine: EngineMachine) -> None:
    machine.run("tee", "/run/podman/mounts", text='{"Type": "volume", "Source": "/run/volume"}')
    service = machine.open_container().start()
    machine.run("mount", "--mkdir", "--types=tmpfs", "/dev/shared-disk", "/run/volume")  # only its name is a disk's
    with fails("the disk of its volume is still mounted"):
        service("stop", 0.1)
    machine.run("umount", "/run/volume")
    service.stop(0)


def test_container_that_has_ended_is_a_failure(machine: EngineMachine) -> None:
    service = machine.open_container().start()
    machine.podman("stop")
    with fails("the container web has ended"):
        service.probe()


def test_container_outside_its_slice_fails_the_start(machine: EngineMachine) -> None:
    machine.run("touch", "/run/podman/outside")
    service = machine.open_container()
    with fails("runs outside"):
        service.start()
    assert service.find_escape()


def test_container_from_outside_hacore_is_a_copy_even_after_its_engine_has_failed(machine: EngineMachine) -> None:
    machine.podman("run", SERVER)
    service = machine.open_container()
    assert service("probe_copy")
    assert service("check_starters").found
    for fault in ("true", "touch /run/podman/down"):
        machine.run_shell(fault)
        with fails("was created outside hacore"):
            service("stop", 0)
    assert service.find_escape()


def test_declared_container_fails_the_stop_until_it_has_ended(machine: EngineMachine) -> None:
    service = machine.open("proc:it", {"command": SERVER, "holds": [HOLD]}).start()
    machine.podman("run", SERVER)
    assert service("watch_holds") == "active"
    with fails(f"it still holds {HOLD}"):
        service("stop", 0)
    machine.run("touch", "/run/podman/down")
    with fails("their engine does not answer"):
        service("stop", 0)
    machine.run("rm", "/run/podman/down")
    machine.podman("stop")
    service.stop(0)


def test_end_of_a_declared_container_is_a_failure(machine: EngineMachine) -> None:
    service = machine.open("proc:it", {"command": SERVER, "holds": [HOLD]}).start()
    machine.podman("run", SERVER)
    assert service("watch_holds") == "active"
    machine.podman("stop")
    assert HOLD in service("watch_holds")


def test_restart_policy_of_a_declared_container_refuses_the_start(machine: EngineMachine) -> None:
    machine.podman("run", SERVER)
    machine.run_shell("echo always > /run/podman/policy")
    with fails("has the restart policy always"):
        machine.open("proc:it", {"command": SERVER, "holds": [HOLD]}).start()


def test_agent_is_not_believed_while_its_container_runs(machine: EngineMachine) -> None:
    """The real agent also reports "not running" and a successful stop while its engine is down."""
    agent = "#!/bin/sh\n[ $1 != monitor ] || exit 7\n"
    machine.run("install", "-D", "/dev/stdin", f"{OCF_ROOT}/resource.d/heartbeat/podman", text=agent)
    service = machine.open("ocf:web", {"agent": "heartbeat:podman"})
    assert not service.probe()
    machine.podman("run", SERVER)
    with fails(f"it still holds {HOLD}"):
        service.probe()
    machine.run("touch", "/run/podman/down")
    with fails("their engine does not answer"):
        service.probe()


@pytest.fixture
def quadlet(machine: EngineMachine) -> ServiceHandle:
    """The running unit of a pod, whose container is outside the unit's control group."""
    machine.write_unit("web.service", SLEEP, "[Unit]\nSourcePath=/run/web.pod")
    machine.run("tee", "/run/podman/unit", text="web.service")
    service = machine.open("unit:web").start()
    machine.podman("run", SERVER)
    return service


def test_container_that_outlasts_its_quadlet_is_a_copy_until_the_stop(
    machine: EngineMachine, quadlet: ServiceHandle
) -> None:
    machine.run("systemctl", "stop", "web.service")
    assert quadlet("probe_copy")
    with fails("it still holds container:web.service"):
        quadlet.probe()
    quadlet.stop(20)
    assert machine.list_pids() == []


def test_kill_of_a_quadlet_does_not_count_while_its_container_runs(quadlet: ServiceHandle) -> None:
    assert "container:web.service" in quadlet.find_escape()
    with fails("it still holds container:web.service"):
        quadlet("kill")


LIST_HELD_PIDS = """
import sys
from hacore.services.held_processes import HeldProcesses
print(*HeldProcesses(sys.argv[1:]).list_pids())
"""


def test_stop_watches_the_processes_of_a_declared_container_and_of_no_other(machine: EngineMachine) -> None:
    machine.podman("run", SERVER)
    for hold, pids in ((HOLD, machine.list_pids()), ("container:other", [])):
        assert machine.run("env", PATH, *PYTHON, "-c", LIST_HELD_PIDS, hold).stdout.split() == pids
