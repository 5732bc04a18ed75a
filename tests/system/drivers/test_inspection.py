"""What a drill finds on a node, with real files, agents and systemd."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.evidence.readiness import Fingerprint, PartInventory, compare_inventories, judge_readiness
from hacore.node.reports import inspection
from hacore.node.reports.inspection import OneTimeKey
from hacore.services.proc import ProcessDriver
from tests.support.inventories import InventoryComparison
from tests.support.needs import needs
from tests.support.systemd_machine import PYTHON, UNITS, SystemdMachine, needs_systemd
from tests.system.drivers.test_proxmox_resource import FakeProxmox, proxmox_cluster

__all__ = ["proxmox_cluster"]

needs_agents = needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem", "ip")


def write(directory: Path, *names: str, text: str = "one") -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def test_files_and_secrets_of_a_command_are_compared(tmp_path: Path) -> None:
    write(tmp_path, "app.conf", "etc/app/gone", "password", "token", "data", "app.pid", "output", "run")
    (tmp_path / "run").chmod(0o700)
    os.mkfifo(tmp_path / "etc/app/pipe")
    (tmp_path / "etc/app/loop").symlink_to(".")
    command = f"A=1 exec ./run app.conf --more={tmp_path}/etc/app {tmp_path}/data app.pid > {tmp_path}/output 2>&1"
    secrets = {name: {"file": str(tmp_path / name)} for name in ("password", "token")}
    config = {"command": command, "directory": str(tmp_path), "environment": secrets}
    nodes = InventoryComparison(tmp_path, "proc:app", config)
    assert nodes.list_remarks() == []
    write(tmp_path, "app.conf", "etc/app/new\udcff", "password", "data", text="two")
    for name in ("etc/app/gone", "token", "app.pid", "output"):
        (tmp_path / name).unlink()
    (tmp_path / "run").chmod(0o600)
    assert nodes.list_remarks() == [
        "not_ready: cannot read the secret in token: No such file or directory",
        "not_ready: run is missing or not executable",
        "differs: app.conf differs from that on alpha",
        "differs: etc/app/gone is missing or unused, but alpha has it",
        r"differs: etc/app/new\udcff exists, but is missing or unused on alpha",
        "differs: password differs from that on alpha",
    ]


@pytest.mark.parametrize(
    ("command", "remarks"),
    [
        ("exec no-such-program", ["not_ready: no-such-program is missing or not executable"]),
        (["no-such-program"], ["not_ready: no-such-program is missing or not executable"]),
        ("cd /tmp && exec sleep 1", []),
        ("serve() { sleep 1; }; serve", []),
        ("for i in 1 2; do $PROGRAM; done", []),
        ("PATH=/opt/app exec only-there", []),
    ],
)
def test_programs_of_a_command(tmp_path: Path, command: object, remarks: list[str]) -> None:
    assert InventoryComparison(tmp_path, "proc:app", {"command": command}).list_remarks() == remarks


def test_what_is_not_checked_is_not_ready(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, *(f"etc/app/{number}" for number in range(9)))
    nodes = InventoryComparison(tmp_path, "proc:app", {"command": f"ls {tmp_path}/etc/app"})
    assert judge_readiness(compare_inventories(nodes.active, {}, "alpha")) == "unverified"
    assert judge_readiness(compare_inventories({}, nodes.active, "alpha")) == "unverified"
    monkeypatch.setattr(inspection, "MAX_FILES", 5)
    assert nodes.list_remarks() == ["unverified: it has more than 5 files, so they are not compared"]
    monkeypatch.delattr(ProcessDriver, "list_requirements")
    assert nodes.list_remarks() == ["unverified: its type does not list what it needs"]


def test_only_the_asking_process_can_read_an_answer() -> None:
    key, inventory = OneTimeKey(), {"proc:app": PartInventory({"/password": Fingerprint("secret", "digest")})}
    first, second = (OneTimeKey.seal(inventory, key.public) for _ in range(2))
    assert key.open(first) == key.open(second) == inventory
    assert first.content != second.content
    with pytest.raises(ValueError, match="InvalidToken"):
        OneTimeKey().open(first)


@needs_agents
def test_files_on_the_disk_of_a_group_are_not_missed(tmp_path: Path) -> None:
    write(tmp_path, "image", "disk/app.conf", "disk/password", "disk2/app.conf")
    (tmp_path / "link.conf").symlink_to("disk/app.conf")
    disk = {"device": f"{tmp_path}/image", "directory": f"{tmp_path}/disk/", "fstype": "ext4", "options": "loop"}
    app = {"command": "cat disk/app.conf disk2/app.conf link.conf", "directory": str(tmp_path)}
    config = {
        "members": ["ocf:disk", "proc:app"],
        "disk": {"agent": "heartbeat:Filesystem", "parameters": disk},
        "app": {**app, "environment": {"PASSWORD": {"file": f"{tmp_path}/disk/password"}}},
    }
    nodes = InventoryComparison(tmp_path, "group:app", config)
    shutil.rmtree(tmp_path / "disk")
    note = "ready: it uses disk, which moves with it, and which only a move tests"
    assert nodes.list_remarks() == [note]
    assert not (tmp_path / "disk").exists()
    for name in ("image", "disk2/app.conf", "link.conf"):
        (tmp_path / name).unlink()
    assert nodes.list_remarks() == [
        "not_ready: image is missing",
        note,
        "differs: disk2/app.conf is missing, but alpha has it",
        "differs: link.conf is missing, but alpha has it",
    ]


@needs_agents
@pytest.mark.parametrize(
    ("agent", "parameters", "remark"),
    [
        ("Absent", {}, "not_ready: its agent /usr/lib/ocf/resource.d/heartbeat/Absent is missing"),
        ("IPaddr2", {"ip": "192.0.2.9", "nic": "absent0"}, "not_ready: validate-all of heartbeat:IPaddr2 failed"),
        ("Dummy", {"state": "/absent/state"}, "unverified: validate-all of heartbeat:Dummy failed"),
        ("Filesystem", {"device": "nas:/a", "directory": "/a", "fstype": "nfs"}, "unverified: only a mount shows"),
        ("Filesystem", {"device": "LABEL=a", "directory": "/a", "fstype": "ext4"}, "not_ready: /dev/disk/by-label/a"),
    ],
)
def test_agents(tmp_path: Path, agent: str, parameters: dict[str, str], remark: str) -> None:
    nodes = InventoryComparison(tmp_path, "ocf:it", {"agent": f"heartbeat:{agent}", "parameters": parameters})
    assert nodes.list_remarks()[0].startswith(remark)


def test_guest_of_proxmox(tmp_path: Path, proxmox_cluster: FakeProxmox) -> None:
    pve, content = proxmox_cluster, "/nodes/pve2/storage/san/content"
    pve.config("vm:100").write_text("scsi0: san:disk-0,size=1G\nide2: none,media=cdrom\nnet0: virtio=0,bridge=lo\n")
    pve.answer("/storage", {"storage": "san", "shared": 1})
    pve.answer(content, {"volid": "san:disk-0"})
    nodes = InventoryComparison(tmp_path, "vm:100", {}, node="pve2")
    assert nodes.list_remarks() == []
    pve.answer(content)
    assert nodes.list_remarks() == ["not_ready: its volume san:disk-0 is missing"]


@needs_systemd
@pytest.mark.slow
def test_unit() -> None:
    with closing(SystemdMachine()) as machine:
        machine.wait_until_up()

        def run(variable: str, module: str) -> str:
            return machine.run("env", variable, *PYTHON, "-m", module).stdout

        machine.run("sh", "-c", f"touch /var/it.conf /var/variables; mkdir {UNITS}/it.service.d")
        machine.write_unit("helper.service", "ExecStart=/bin/sleep 1000")
        lines = "ExecStart=/bin/tail -f /var/it.conf\nEnvironmentFile=/var/variables\nEnvironmentFile=-/var/optional"
        machine.write_unit("it.service", lines, "[Unit]\nRequires=helper.service")
        machine.call_resource("start", "unit:it", {})
        nodes = InventoryComparison(Path("/run/hacore"), "unit:it", {}, run)
        machine.call_resource("stop", "unit:it", {}, 5)
        assert nodes.list_remarks() == []
        machine.run("sh", "-c", f"echo > /var/it.conf; rm /var/variables {UNITS}/helper.service")
        machine.write_file(f"{UNITS}/it.service.d/more.conf", "[Service]\nNice=1")
        assert nodes.list_remarks() == [
            "not_ready: /var/variables is missing",
            "not_ready: it requires helper.service, whose state is not-found",
            "differs: /bin/sleep is missing or unused, but alpha has it",
            f"differs: {UNITS}/helper.service is missing or unused, but alpha has it",
            f"differs: {UNITS}/it.service.d/more.conf exists, but is missing or unused on alpha",
            "differs: /var/it.conf differs from that on alpha",
        ]
        machine.run("sh", "-c", f"rm -r {UNITS}/it.service*; systemctl daemon-reload")
        (remark,) = nodes.list_remarks()
        assert remark.startswith("not_ready: it.service does not exist")

        machine.write_unit("job.service", "Type=oneshot\nExecStart=/bin/true")
        machine.write_file(f"{UNITS}/job.timer", "[Timer]\nOnCalendar=daily")
        nodes = InventoryComparison(Path("/run/hacore"), "unit:job.timer", {}, run)
        machine.write_unit("job.service", "Type=oneshot\nExecStart=/bin/true again")
        assert nodes.list_remarks() == [f"differs: {UNITS}/job.service differs from that on alpha"]
