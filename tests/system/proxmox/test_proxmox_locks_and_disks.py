"""Guests with locks, tasks and local disks, with stand-ins for Proxmox's programs."""

import re
import signal
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.change_checks import check_new_service
from hacore.core.documents.resources import Resource
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import MoveFailedError, ServiceError
from hacore.core.protocol.service_results import Busy
from hacore.proxmox import guests
from tests.support.fake_proxmox import EACH_SID, TOOLS, FakeProxmox, pve
from tests.support.service_handle import fails

__all__ = ["pve"]

VM, CT = "vm:100", "ct:101"
DISK = "local-zfs:vm-100-disk-0"
ABORT, REMOVE = True, False


@pytest.mark.parametrize(("sid", "state"), [(VM, "running"), (VM, "prelaunch"), (CT, "stopped")])
def test_backup_makes_only_its_current_guest_busy(pve: FakeProxmox, sid: str, state: str) -> None:
    other = VM if sid == CT else CT
    with pve.run_backup(sid, state):
        busy = Busy("backup", is_paused=state != "running")
        assert [pve.guest(it).find_lock(()) for it in (sid, other)] == [busy, None]
        pve.config(sid).write_text("cores: 2\n")  # the backup has not started the guest again yet
        assert pve.guest(sid).find_lock(()) == busy
    assert pve.guest(sid).find_lock(()) is None


@pytest.mark.parametrize(("kind", "operation"), [("qmreboot", "reboot"), ("qmigrate", "migration"), ("vncproxy", None)])
def test_task_without_a_lock(pve: FakeProxmox, kind: str, operation: str | None) -> None:
    with pve.run_task(kind, "100"), pve.run_task("qmsnapshot", "1000"):
        busy = pve.guest().find_lock(())
    assert (busy and busy.operation) == operation


@pytest.mark.parametrize(("lock", "advice"), [("backup", "run `qm unlock 100` on pve1"), ("suspended", "resume it")])
def test_lock_without_a_task_names_the_way_out(pve: FakeProxmox, lock: str, advice: str) -> None:
    pve.config(VM).write_text(f"lock: {lock}\n")
    busy = pve.guest().find_lock(())
    assert busy
    assert (busy.is_in_progress, advice in busy.advice) == (False, True)


def test_stop_does_not_power_off_a_guest_whose_backup_has_just_begun(pve: FakeProxmox) -> None:
    with pve.run_backup(VM, "running"), fails("not powered off during its backup"):
        pve.guest().stop(5)
    assert pve.calls("stop") == []


@EACH_SID
def test_guest_with_an_abandoned_lock_is_shut_down_cleanly(pve: FakeProxmox, sid: str) -> None:
    pve.start_guest(sid)
    pve.config(sid).write_text("lock: snapshot\n")
    pve.guest(sid).stop(5)
    assert (pve.state(sid), pve.calls("stop")) == ("stopped", [])


def test_aborted_backup_cleans_up(pve: FakeProxmox) -> None:
    guest = pve.start_guest(CT)
    with pve.run_backup(CT, "stopped"):
        guest.unlock(ABORT)
        assert (guest.find_lock(()), pve.state(CT)) == (None, "running")


def test_removal_of_a_lock_leaves_a_backup_that_has_just_begun(pve: FakeProxmox) -> None:
    with pve.run_backup(VM, "running") as task:
        with fails("not known to be stale"):
            pve.guest().unlock(REMOVE)
        assert task.poll() is None


def test_abort_leaves_the_lock_of_a_hibernation_that_has_just_ended(pve: FakeProxmox) -> None:
    pve.config(VM).write_text("lock: suspended\n")
    pve.guest().unlock(ABORT)
    assert pve.config(VM).read_text() == "lock: suspended\n"


def test_abort_kills_a_task_that_does_not_end(pve: FakeProxmox, monkeypatch: pytest.MonkeyPatch) -> None:
    with pve.run_task("qmrollback", "100", "trap '' TERM; echo; read line") as task:
        monkeypatch.setattr(guests, "ABORT_WAIT_S", 0.2)
        pve.guest().unlock(ABORT)
        assert task.wait() == -signal.SIGKILL


def test_kill_ends_the_backup_that_would_start_the_guest_again(pve: FakeProxmox) -> None:
    pve.start_guest(CT)
    with pve.run_backup(CT, "stopped") as task:
        pve.guest(CT).kill()
        assert task.poll() == -signal.SIGKILL
    assert pve.state(CT) == "stopped"


def test_timeout_ends_the_task_of_the_command(pve: FakeProxmox) -> None:
    pve.write("start.does", "exec sleep 1000")
    with pve.run_task("qmstart", "100") as task:
        with fails("timed out"):
            guests.VmDriver(pve.directory, "pve1")._run_tool(VM, 0.1, "start")
        assert task.poll() == -signal.SIGKILL


@pytest.mark.parametrize("offline", ["pve1", ""])
def test_stale_lock_is_removed_on_the_fenced_node(pve: FakeProxmox, offline: str) -> None:
    pve.config(VM).write_text("cores: 2\nlock: backup\n\n[old]\nlock: snapshot\n")
    pve.set_local_node("pve2")
    pve.write_members(offline=offline)
    guest = pve.guest()
    assert [bool(guest.find_lock([node])) for node in ("pve1", "pve3")] == [True, False]
    with fails("it is locked on pve1"):
        guest.claim(["pve1"])
    guest.unlock(REMOVE)
    assert pve.config(VM).read_text() == "cores: 2\n\n[old]\nlock: snapshot\n"
    guest.claim(["pve1"])
    guest.start()


@pytest.mark.parametrize(
    ("lock", "task"), [("backup", {"type": "vzdump", "id": ""}), ("create", {"type": "aptupdate"})]
)
def test_lock_of_a_later_backup_or_of_a_restore_stays(pve: FakeProxmox, lock: str, task: dict[str, Any]) -> None:
    pve.config(VM).write_text(f"lock: {lock}\n")
    pve.answer("/nodes/pve1/tasks", task)
    pve.set_local_node("pve2")
    busy = pve.guest().find_lock(["pve1"])
    assert busy
    assert busy.is_in_progress == (lock == "backup")
    with fails("not known to be stale"):
        pve.guest().unlock(REMOVE)


@pytest.mark.parametrize(
    ("settings", "is_local"),
    [
        (f"scsi0: {DISK},size=8G", True),
        (f"efidisk0: efitype=4m,file={DISK}", True),
        ("scsi0: ceph:vm-100-disk-0\nide2: local-zfs:vm-100-cloudinit,media=cdrom\nscsihw: virtio-scsi-pci", False),
        (f"scsi1: /dev/mapper/san,shared=1\nunused0: {DISK}\n[old]\nscsi0: {DISK}", False),
    ],
)
def test_local_disks_are_found(pve: FakeProxmox, settings: str, *, is_local: bool) -> None:
    pve.config(VM).write_text(f"{settings}\n")
    assert bool(pve.guest().check_recovery()) == is_local
    pve.set_local_node("pve2")
    assert pve.guest().read_registration(["pve1"]).is_left_behind != is_local


def test_bind_mount_cannot_be_moved(pve: FakeProxmox) -> None:
    pve.config(CT).write_text("mp0: /srv/data,mp=/data\n")
    assert re.search(r"/srv/data cannot be moved.*shared=1", pve.guest(CT).read_registration(()).obstacle)


@EACH_SID
def test_refused_migration_is_a_definite_failure_unless_it_leaves_a_lock(pve: FakeProxmox, sid: str) -> None:
    local_disk = {VM: f"scsi0: {DISK}\n", CT: f"rootfs: {DISK}\n"}[sid]
    pve.config(sid).write_text(local_disk)
    pve.write("migrate.does", "exit 255")
    with pytest.raises(MoveFailedError, match=f"{TOOLS[sid]} migrate"):
        pve.guest(sid).migrate("pve2")
    pve.config(sid).write_text(f"{local_disk}lock: migrate\n")
    with pytest.raises(ServiceError) as raised:
        pve.guest(sid).migrate("pve2")
    assert not isinstance(raised.value, MoveFailedError)


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        ({}, ""),
        ({"offline": ""}, "run `qm migrate 100 pve2` there"),
        ({"accepts_loss": False}, "which is offline"),
        ({"target": "pve3"}, "not all replicated to pve2"),
        ({"options": ",replicate=0"}, "not all replicated to pve2"),
        ({"volid": "local-zfs:vm-100-disk-7"}, "pve2 has no replica"),
    ],
)
def test_replica_is_used_only_on_request_and_only_if_the_disks_are_away(
    pve: FakeProxmox, change: dict[str, Any], refusal: str
) -> None:
    case = {"offline": "pve1", "accepts_loss": True, "target": "pve2", "options": "", "volid": DISK} | change
    pve.config(VM).write_text(f"scsi0: {DISK}{case['options']}\n")
    pve.answer("/cluster/replication", {"guest": 100, "target": case["target"]}, {"guest": 7, "target": "pve2"})
    pve.answer("/nodes/pve2/storage/local-zfs/content", {"volid": case["volid"]})
    pve.set_local_node("pve2")
    pve.write_members(offline=str(case["offline"]))
    problem = ""
    try:
        pve.guest(recover_from_replica=case["accepts_loss"]).claim(["pve1"])
    except ServiceError as error:
        problem = str(error)
    assert refusal in problem
    assert pve.nodes_with(VM) == ["pve1" if refusal else "pve2"]


def test_add_refuses_an_unknown_guest_and_warns_of_a_replica(pve: FakeProxmox, tmp_path: Path) -> None:
    with pytest.raises(RefusedError, match="no node has a guest of this type with this id"):
        check_new_service(tmp_path, "pve2", "ct:100", Resource("pve1"), ())
    pve.config(VM).write_text(f"scsi0: {DISK}\n")
    pve.answer("/cluster/replication", {"guest": 100, "target": "pve3"})
    (warning,) = check_new_service(tmp_path, "pve2", VM, Resource("pve1", config={"recover_from_replica": True}), ())
    assert "a recovery on pve3 loses all changes since the last replication" in warning.text


@pytest.mark.parametrize(
    ("drive", "is_local"),
    [("local-zfs:iso/installer.iso", True), ("cdrom", True), ("ceph:iso/installer.iso", False), ("none", False)],
)
def test_local_cdrom_is_a_risk_but_prevents_no_failover(pve: FakeProxmox, drive: str, *, is_local: bool) -> None:
    pve.config(VM).write_text(f"scsi0: ceph:vm-100-disk-0\nide2: {drive},media=cdrom\n")
    assert ("has a local CD-ROM" in pve.guest().check_recovery()) == is_local
    pve.set_local_node("pve2")
    pve.write_members(offline="pve1")
    pve.guest().claim(["pve1"])  # this node may have the same image
    assert pve.nodes_with(VM) == ["pve2"]


@pytest.mark.parametrize("drive", ["scsi0: san:vm-100-disk-0", "ide2: san:iso/installer.iso,media=cdrom"])
def test_guest_stays_on_the_nodes_of_its_shared_storage(pve: FakeProxmox, drive: str) -> None:
    pve.config(VM).write_text(f"{drive}\n")
    everywhere = ",".join(path.name for path in pve.pve.glob("nodes/*"))
    pve.answer("/storage", {"storage": "san", "shared": 1, "nodes": everywhere})
    assert not pve.guest().check_recovery()

    pve.answer("/storage", {"storage": "san", "shared": 1, "nodes": "pve3,pve1"})
    assert "is limited to pve1, pve3" in pve.guest().check_recovery()
    pve.write("migrate.does", "exit 255")
    with pytest.raises(MoveFailedError, match="qm migrate"):
        pve.guest().migrate("pve2")
    pve.set_local_node("pve2")
    pve.write_members(offline="pve1")
    assert not pve.guest().read_registration(["pve1"]).is_left_behind
    with fails("pve2 does not have the storage of san:"):
        pve.guest().claim(["pve1"])
    assert pve.nodes_with(VM) == ["pve1"]
