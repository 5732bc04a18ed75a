"""The contract of :class:`ServiceDriver`, checked for every type of service.

Units and agents run under a real systemd; Proxmox's tools are stand-ins. Whether a service runs is observed without its
driver.
"""

from collections.abc import Iterator
from contextlib import closing
from importlib import metadata
from pathlib import Path

import pytest

from hacore.core.operations.driver import Config
from hacore.services.registry import BUILT_IN_TYPES
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.fake_proxmox import pve
from tests.support.needs import check_needs, needs
from tests.support.systemd_machine import SystemdMachine

__all__ = ["pve"]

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
    "ip": ("ip:it", {"ip": "192.0.2.50/24"}),
    "group": ("group:it", {"members": ["unit:it", "proc:app"], "app": {"command": "exec sleep 1000"}}),
    "vm": ("vm:100", {}),
    "ct": ("ct:101", {}),
}
"""A service of each type. The tests fail for a type without one."""
GUESTS = ("vm:", "ct:")
LAB_TYPES = {"container", "disk", "drbd", "libvirt"}
"""These pass the contract in a lab that has their real software."""
OWN_PLUG_INS = metadata.distribution("hacore").entry_points.select(group="hacore.services").names
OWN_TYPES = sorted({*BUILT_IN_TYPES, *OWN_PLUG_INS} - LAB_TYPES)


@pytest.fixture(scope="module")
def machine() -> Iterator[SystemdMachine]:
    check_needs(needs(str(AGENT)).mark)
    with closing(SystemdMachine()) as machine:
        machine.wait_until_up()
        machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
        machine.run_shell("ip link add name front up type veth peer name back && ip link set back up")
        machine.run_shell("ip address add 192.0.2.1/24 dev front")
        yield machine


class TestBuiltInTypes(DriverContract):
    @pytest.fixture(params=OWN_TYPES)
    def service(self, request: pytest.FixtureRequest) -> ExampleService:
        """The machine boots only for the tests that observe the service."""
        sid, config = EXAMPLES[request.param]
        get = request.getfixturevalue
        if sid.startswith(GUESTS):
            return ExampleService(
                sid,
                config,
                lambda: get("pve").state(sid) != "stopped",
                lambda: get("pve").write(f"state.{sid[3:]}", "stopped"),
            )
        if sid.startswith("ip:"):
            return ExampleService(
                sid,
                config,
                lambda: get("machine").run("ip", "-oneline", "address", "show", "to", "192.0.2.50").stdout,
                lambda: get("machine").run("ip", "address", "delete", config["ip"], "dev", "front"),
            )
        return ExampleService(
            sid,
            config,
            lambda: get("machine").run("pgrep", "-f", "sleep 1000$", check=False).stdout,
            lambda: get("machine").run("sh", "-c", "while pkill -KILL -f 'sleep 1000$'; do :; done"),
        )

    @pytest.fixture
    def call(self, service: ExampleService, request: pytest.FixtureRequest) -> Iterator[DriverCall]:
        """Run the driver with the stand-ins, or in the machine."""
        sid, config = service.sid, service.config
        place = request.getfixturevalue("pve" if sid.startswith(GUESTS) else "machine")

        def call(method: str, *arguments: object) -> object:
            if sid.startswith(GUESTS):
                return getattr(place.guest(sid, **config), method)(*arguments)
            return place.call_resource(method, sid, config, *arguments)

        yield call
        call("kill")

    @pytest.mark.parametrize(("service", "count"), [("proc", 1), ("unit", 1), ("group", 2)], indirect=["service"])
    def test_main_processes(self, service: ExampleService, call: DriverCall, count: int) -> None:
        call("start")
        assert call("list_main_pids") == [*map(int, str(service.observe()).split())][:count]
