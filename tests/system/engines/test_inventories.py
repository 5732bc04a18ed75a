"""What a drill finds of containers, guests and packaged units, with the real engines."""

import shlex
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.services import Config
from tests.support.inventories import InventoryComparison
from tests.system.engines.guests import FILE, GUEST_MARKS, Disk, write_guest
from tests.system.engines.lab import IMAGE, EngineMachine
from tests.system.engines.test_container_driver import WORK, write_project

pytestmark = GUEST_MARKS


def compare(machine: EngineMachine, sid: str, config: Config) -> InventoryComparison:
    def run(variable: str, module: str) -> str:
        return machine.run_ok(shlex.join(["env", variable, "python3", "-P", "-m", module]))

    return InventoryComparison(Path("/run/driver"), sid, config, run)


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_image_and_network(machine: EngineMachine, engine: str) -> None:
    machine.run_ok(f"{engine} tag {IMAGE} localhost/app; {engine} network create --internal back")
    nodes = compare(machine, "container:app", {"engine": engine, "image": "localhost/app", "options": "--network back"})
    assert nodes.list_remarks() == []
    machine.run_ok(f"tar -c /etc/passwd | {engine} import - localhost/app; {engine} network rm back")
    network, image = nodes.list_remarks()
    assert network.startswith(f"not_ready: {engine} network")
    assert image == "differs: the image localhost/app differs from that on alpha"
    machine.run_ok(f"{engine} rmi localhost/app")
    (image,) = nodes.list_remarks()
    assert image.startswith(f"not_ready: {engine} image")


def test_variables_and_local_data_of_a_project(machine: EngineMachine) -> None:
    service = {**WORK, "environment": {"A": "${A:-1}"}, "volumes": ["/srv/disk/data:/a", "/srv/local:/b"]}
    disk = {"agent": "heartbeat:Filesystem", "parameters": {"directory": "/srv/disk"}}
    app = write_project(machine, {"services": {"app": service}})
    group = compare(machine, "group:app", {"members": ["ocf:disk", "container:app"], "disk": disk, "app": app})
    (risk,) = group.active["container:app"].risks
    assert "/srv/local is writable and on a local disk" in risk
    nodes = compare(machine, "container:app", app)
    machine.write("/srv/app/.env", "A=2")
    assert nodes.list_remarks() == ["differs: the project with its variables differs from that on alpha"]


def test_guest(machine: EngineMachine) -> None:
    with ExitStack() as cleanup:
        Disk([machine], cleanup)
        write_guest(machine)
        nodes = compare(machine, "libvirt:web", {"file": FILE})
        assert nodes.list_remarks() == []
        machine.run_ok(f"rm /dev/disk/by-id/SHARED; echo >> {FILE}")
        assert nodes.list_remarks() == [
            "not_ready: /dev/disk/by-id/SHARED is missing",
            f"differs: {FILE} differs from that on alpha",
        ]


def test_configuration_in_the_package_of_a_unit(machine: EngineMachine) -> None:
    nodes = compare(machine, "unit:libvirtd", {})
    machine.run_ok("echo >> /etc/libvirt/libvirtd.conf")
    starter, *others = nodes.list_remarks()
    assert starter.startswith("not_ready: only hacore may start it")
    assert others == ["differs: /etc/libvirt/libvirtd.conf differs from that on alpha"]
