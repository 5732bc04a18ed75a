"""docs/recipes/files.md on ZFS: two servers and a client, with a kernel each.

The only kernel with ZFS is too slow for a cluster, so the test takes the place of the daemons, and calls the drivers.
"""

from __future__ import annotations

import re
import threading
import tomllib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest

from hacore.admin.api.attachment_keys import store_attachments
from tests.support.doc_commands import read_sections, read_steps
from tests.support.etcd.network import Network
from tests.support.etcd.releases import BUILD_DIR
from tests.support.needs import needs
from tests.support.processes import run_command, run_in_background
from tests.support.repository import ROOT as CHECKOUT
from tests.support.service_handle import ServiceHandle
from tests.support.uml_machine import UmlMachine
from tests.support.waiting import wait_for
from tests.system.sites.mount_client import PORTS, PREPARE_CLIENT, MountClient
from tests.system.vm.driver_guest import PREPARE, DriverGuest

ROOT = BUILD_DIR.with_name("zfs")
pytestmark = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(ROOT), "ip", namespaces=True), pytest.mark.search]

GUIDE = CHECKOUT / "docs/recipes/files.md"
GROUP = "group:files"
NAMES = ("alpha", "beta", "client")
HOST_ID, CREATE_POOL, RELEASE_POOL = dict(read_sections(GUIDE))["On ZFS"]
SETUP = """
modprobe zfs zfs_nocacheflush=1  # each flush would wait for the host's disk
rm /dev/ubdb  # the labels at the end of the shared disk are also those of this device below its map
"""
CLIENT_GROUP = """
zfs create -s -V 128M -o volmode=dev files/other; zvol_wait
lvm="--config devices/global_filter=[\\"a|.|\\"]"
vgcreate $lvm client /dev/zvol/files/other; lvcreate $lvm -L 4M -n root client; vgchange $lvm -an client
"""
"""What a client leaves on a LUN. Without the guide's filter, udev would activate it, and so prevent the export."""
RECORDS_PER_PHASE = 10
MAX_OUTAGE_S = 300.0


@pytest.fixture
def net() -> Iterator[Network]:
    with closing(Network(len(NAMES))) as net:
        yield net


@pytest.fixture
def machines(net: Network, tmp_path: Path) -> Iterator[list[UmlMachine]]:
    disk = tmp_path / "SHARED"
    run_command("truncate", "--size", "400M", disk)
    (tmp_path / "shared").mkdir()
    with ExitStack() as cleanup:
        cleanup.callback(disk.unlink)
        booted = []
        for number, name in enumerate(NAMES):
            net.add_tap(number)
            machine = UmlMachine(
                name,
                tmp_path,
                net.command_prefix(number),
                ROOT,
                PREPARE_CLIENT + PREPARE,
                address=net.address(number),
                shared=tmp_path / "shared",
                shared_disk=None if name == "client" else disk,
            )
            booted.append(cleanup.enter_context(closing(machine)))
        yield booted


def follow_guide(machines: Sequence[UmlMachine], subnet: str) -> None:
    """Type the servers' steps, with the changes for ZFS, up to the release of the pool."""
    names = {"10.0.0.": f"{subnet}.", "/dev/files/lun": "/dev/zvol/files/lun"}
    steps = [
        ("on each node", SETUP + HOST_ID),
        ("on alpha only", CREATE_POOL.replace("100G", "32M") + CLIENT_GROUP),
        *read_steps(GUIDE, names, skipped=("LVM", "The volumes", "The group", "on a client")),
        ("on alpha only", f"udevadm settle; {RELEASE_POOL}"),
    ]
    for place, script in steps:
        targets = machines if place == "on each node" else machines[:1]
        with ThreadPoolExecutor() as pool:
            for task in [pool.submit(machine.run_ok, script) for machine in targets]:
                task.result()


def open_group(machine: UmlMachine, subnet: str) -> ServiceHandle:
    """Return the group of the guide's cluster file, with the guide's disk for ZFS."""
    text = (CHECKOUT / "docs/examples/sites/files.toml").read_text().replace("10.0.0.", f"{subnet}.")
    (zfs_disk,) = re.findall(r"(?m)^disk = .*", GUIDE.read_text())
    group = tomllib.loads(text)["services"][GROUP] | tomllib.loads(zfs_disk)
    attachments = {key: group[key] for key in ("disk", "ip", "ip_last")}
    config = store_attachments(GROUP, {"members": group["members"]}, attachments)
    return ServiceHandle(DriverGuest(machine).call, GROUP, config)


def keep_writing(client: MountClient, stopped: threading.Event) -> None:
    while not stopped.wait(0.25):
        client.write_next()


def wait_until_served(clients: Sequence[MountClient]) -> None:
    goals = {client: len(client.confirmed) + RECORDS_PER_PHASE for client in clients}
    wait_for("the clients", lambda: all(len(client.confirmed) >= goals[client] for client in clients), MAX_OUTAGE_S)


def test_clients_lose_nothing_in_a_move_and_a_crash(net: Network, machines: list[UmlMachine]) -> None:
    alpha, beta, client_machine = machines
    follow_guide([alpha, beta], net.subnet)
    on_alpha = open_group(alpha, net.subnet)
    on_beta = open_group(beta, net.subnet)
    assert not on_alpha("check_starters").found
    assert on_alpha.start().probe()
    for place, script in read_steps(GUIDE, {"10.0.0.": f"{net.subnet}."}):
        if place == "on a client":
            client_machine.run_ok(script)
    clients = [MountClient(name, GROUP, client_machine, net.address(NAMES.index("client"))) for name in PORTS]

    stopped = threading.Event()
    with run_in_background(stopped, *(partial(keep_writing, client, stopped) for client in clients)):
        wait_until_served(clients)
        on_alpha.stop()
        on_beta.start()
        wait_until_served(clients)
        assert not on_alpha("probe_copy")
        beta.power_off()
        on_alpha.start()
        wait_until_served(clients)

    assert {client.name: client.take_lost() for client in clients} == {name: set() for name in PORTS}
    for client in clients:
        assert client.list_unexpected_errors() == [], client.name
    assert on_alpha.probe()
    on_alpha.stop()
