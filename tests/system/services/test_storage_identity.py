"""The checks of an LRM's keeper of identities, with the real drivers, a real store, and loop devices."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.disk_records import identities_of
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import OWNERS, RESOURCES, machine_key
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.settings_document import Settings
from hacore.core.operations.acquisition import HoldTakenError
from hacore.core.operations.driver import Config, ServiceError, StartRefusedError
from hacore.core.operations.service import Service
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import HoldView, Permit
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.hold_records import group_by_service, read_holds
from hacore.interlock.owners import OwnerRecord, Owners, read_owners
from hacore.interlock.permits import PermitUse
from hacore.linux.clock import now_s
from hacore.node.reports.prerequisites import _ServiceCheck
from hacore.node.runtime import identity_keeper
from hacore.node.runtime.hold_keeper import HoldKeeper, HoldWriter
from hacore.node.runtime.identity_keeper import IdentityKeeper
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from hacore.services.disk_identity import list_part_disks
from hacore.services.holds import device_identity, zfs_pool
from hacore.services.ocf import OcfDriver
from hacore.services.stable_names import read_number
from hacore_lab.local.sqlite import SqliteStore
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop, read_output

pytestmark = needs("mkfs.ext4", "losetup", "/sbin/blkid", "/dev/loop-control")
AGENT = needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem", "fuser")
BOTH_TYPES = pytest.mark.parametrize("sid", ["disk:shop", pytest.param("ocf:shop", marks=AGENT)])
OWN_UUID, OTHER_UUID = (f"{digit * 8}-0000-4000-8000-000000000000" for digit in "ab")
STABLE, UNSTABLE = "/dev/disk/by-id/shop", "/dev/sdb"


class Site:
    """One machine with two disks and its own /dev. It plays each node in turn."""

    def __init__(self, path: Path, sid: str, own: str, other: str) -> None:
        self.path = path
        self.sid = sid
        self.own = own
        self.other = other
        self.point = path / "mnt"
        SqliteStore.create(path / "store")
        self.store = SqliteStore(path / "store", 5.0)
        self.records: dict[str, ServiceRecord] = {}
        self.become("node1")

    def become(self, node: str, boot: str = "first") -> None:
        """Run a new LRM."""
        (self.path / node).mkdir(exist_ok=True)
        writer = HoldWriter(node, lambda: self.store)
        self.host = Workers(node, self.path / node, Trace(self.path / "trace", node, "lrm"), write_holds=writer.write)
        self.lrm = Lrm(node, Timing())
        self.keeper = IdentityKeeper(self.lrm, self.host, self.host.permits, f"{node} {boot}", lambda: self.store)
        self.host.disk_guard = self.keeper

    def describe(self, name: str, directory: Path | None = None) -> Config:
        point = directory or self.point
        if self.sid.startswith("disk:"):
            return {"disk": f"{name}:{point}"}
        parameters = {"device": name, "directory": str(point), "fstype": "ext4"}
        return {"agent": "heartbeat:Filesystem", "parameters": parameters}

    def configure(self, config: Config, sid: str = "") -> None:
        resources = resources_of(self.read()) | {sid or self.sid: Resource("node1", config=dict(config))}
        self.store.transact({}, {RESOURCES: dump(resources)})

    def read(self) -> Snapshot:
        snapshot = self.store.read(("",))
        assert isinstance(snapshot, Snapshot)
        return snapshot

    def assign(self, state: str = "started", node: str = "", **fields: bool) -> Service:
        """Give the service this record, let the LRM read the documents, and run the keeper's regular update."""
        self.records[self.sid] = ServiceRecord(state, node or self.host.node, "1", **fields)  # type: ignore[arg-type] # flags
        self.lrm.snapshot = self.read()
        resources = resources_of(self.lrm.snapshot)
        status = Status(services=dict(self.records))
        self.lrm.duties = NodeDuties(self.host.node, status, resources, LrmStatus(), Settings())
        self.keeper._update_all()
        self.lrm.snapshot = self.read()
        return Service(self.host, self.sid, resources[self.sid].config)

    def start(self, **fields: bool) -> Service:
        service = self.assign(**fields)  # type: ignore[arg-type] # flags
        service.permit = self.permit()
        service.start_part(service.parts[0])
        return service

    def permit(self) -> PermitUse:
        """Bring the service's owner record to this node, and give it a permit to start."""
        stay = self.read().revision
        self.put_owner(self.sid, OwnerRecord("guarded", self.host.node, since=stay))
        slots = group_by_service(read_holds(self.read())).get(self.sid, {})
        return self.host.permits.accept(Permit(self.sid, stay, may_start=True, holds=HoldView(stay, stay, slots)))

    def adopt(self) -> HoldKeeper:
        """Mount the first disk by hand, and let the node find that. Returns a keeper that has begun an update."""
        run_shell(f"mkdir -p {self.point}; mount {self.own} {self.point}")
        service = self.assign()
        service.record_found(service.parts[0])
        self.permit()
        keeper = HoldKeeper(self.host, self.host.permits)
        keeper.observe()
        return keeper

    def put_owner(self, sid: str, record: OwnerRecord) -> None:
        self.store.transact({}, {OWNERS: dump(Owners([], {**read_owners(self.read()).services, sid: record}))})

    def turn_to(self, sid: str, name: str, node: str) -> None:
        """Continue with another service on another node. The owner record of the first stays guarded."""
        self.sid = sid
        self.configure(self.describe(name))
        self.become(node)

    def start_and_stop(self, **fields: bool) -> None:
        service = self.start(**fields)
        service.stop_part(service.parts[0])
        self.host.started.remove(self.sid)

    def expect_refusal(self, *names: str, **fields: bool) -> None:
        with pytest.raises(StartRefusedError) as refusal:
            self.start(**fields)
        assert [name for name in names if name not in str(refusal.value)] == []
        assert not self.point.is_mount()

    def find_lack(self) -> str:
        service = self.assign(node="node9")
        return str(_ServiceCheck(self.host, self.sid, service.config).run() or "")

    def list_identities(self) -> list[str]:
        return [record.identity for record in identities_of(self.read()).get(self.sid, {}).values()]


@contextmanager
def make_site(path: Path, sid: str, name: str) -> Iterator[Site]:
    run_shell(f"cd {path}; mkfs.ext4 -q -U {OWN_UUID} own 16M; mkfs.ext4 -q -U {OTHER_UUID} other 16M; mkdir dev")
    with ExitStack() as cleanup:
        own = cleanup.enter_context(attach_loop(path / "own"))
        other = cleanup.enter_context(attach_loop(path / "other"))
        run_shell(
            f"cd {path}; mount -t tmpfs tmpfs dev; cp -a /dev/null /dev/urandom /dev/fd /dev/std* {own} {other} dev"
        )
        run_shell(f"mount -t tmpfs tmpfs /run; mkdir /run/resource-agents; mount --bind {path}/dev /dev")
        run_shell(f"mkdir -p /dev/disk/by-id; ln -s {own} {STABLE}; ln -s {own} {UNSTABLE}")
        cleanup.callback(run_shell, f"umount --all-targets --quiet {own} {other} || true")
        site = Site(path, sid, own, other)
        site.configure(site.describe(name))
        yield site


@BOTH_TYPES
@in_own_namespaces
def test_another_disk_is_refused_and_left_alone(tmp_path: Path, sid: str) -> None:
    with make_site(tmp_path, sid, STABLE) as site:
        site.start_and_stop(has_moved=True)
        assert site.list_identities() == [OWN_UUID]
        site.become("node2")
        assert site.find_lack() == ""

        run_shell(f"ln -sf {site.other} {STABLE}; mkdir {tmp_path}/used; mount {site.other} {tmp_path}/used")
        advice = f"`hacore start {sid} --accept-disk {OWN_UUID}={OTHER_UUID}`"
        assert advice in site.find_lack()
        site.expect_refusal(advice)
        service = site.assign()
        assert [found.state for found in service.observe()] == ["stopped"]
        assert [seen.state for seen in site.host.get_driver(sid).glance(sid, service.config)] == ["stopped"]  # type: ignore[union-attr] # reports
        service.stop_part(service.parts[0])
        service.kill()
        assert (tmp_path / "used").is_mount()

        run_shell(f"umount {site.other}; wipefs -aq {site.other}")
        assert "no UUID" in site.find_lack()
        site.expect_refusal("no UUID", OWN_UUID)


@BOTH_TYPES
@in_own_namespaces
def test_start_waits_for_a_missing_disk_only_while_udev_is_busy(tmp_path: Path, sid: str) -> None:
    with make_site(tmp_path, sid, STABLE) as site, patch.object(identity_keeper, "DEVICE_WAIT_S", 10_000):
        site.start_and_stop()
        run_shell(f"rm {STABLE}")
        site.expect_refusal(STABLE)

        run_shell("mkdir -p /run/udev; touch /run/udev/queue")
        run_shell(f"(sleep 1; ln -s {site.own} {STABLE}; rm /run/udev/queue) > /dev/null 2>&1 &")
        site.start_and_stop()
        assert site.list_identities() == [OWN_UUID]


@AGENT
@in_own_namespaces
def test_outdated_link_that_the_agent_would_follow_is_refused(tmp_path: Path) -> None:
    link = f"/dev/disk/by-uuid/{OWN_UUID}"
    with make_site(tmp_path, "ocf:shop", link) as site:
        run_shell(f"mkdir /dev/disk/by-uuid; ln -s {site.own} {link}")
        site.start_and_stop()
        run_shell(f"ln -sf {site.other} {link}")
        site.expect_refusal(OTHER_UUID)


@BOTH_TYPES
@in_own_namespaces
def test_probe_that_hangs_prevents_a_start_but_leaves_a_started_service_running(tmp_path: Path, sid: str) -> None:
    patch = pytest.MonkeyPatch()
    patch.setattr(device_identity, "ANSWER_TIMEOUT_S", 0.5)
    with make_site(tmp_path, sid, STABLE) as site:
        with (site.host.home / f"identity-{read_number(site.own)}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            site.expect_refusal("timed out")
            fcntl.flock(lock, fcntl.LOCK_UN)
            check_start = site.keeper.check_start

            def hang_after_check(*arguments):
                check_start(*arguments)
                fcntl.flock(lock, fcntl.LOCK_EX)

            patch.setattr(site.keeper, "check_start", hang_after_check)
            site.start()
            assert [found.state for found in site.assign(running=True).observe()] == ["running"]
            assert site.list_identities() == []
        patch.undo()
        site.assign(running=True)
        assert site.list_identities() == [OWN_UUID]


@BOTH_TYPES
@in_own_namespaces
def test_identity_comes_from_the_running_mount_which_a_changed_name_does_not_end(tmp_path: Path, sid: str) -> None:
    with make_site(tmp_path, sid, UNSTABLE) as site:
        run_shell(f"mkdir {site.point}; mount {site.own} {site.point}; ln -sf {site.other} {UNSTABLE}")
        site.host.started.write(sid, site.describe(UNSTABLE))
        service = site.assign(running=True)
        assert site.list_identities() == [OWN_UUID]
        run_shell(f"ln -sf {site.own} {UNSTABLE}; tune2fs -U {OTHER_UUID} {site.own} || true")
        assert [found.state for found in service.observe()] == ["running"]
        site.assign(running=True)
        assert site.list_identities() == [OWN_UUID]


@BOTH_TYPES
@in_own_namespaces
def test_unstable_name_without_identity_starts_only_on_its_node_in_this_boot(tmp_path: Path, sid: str) -> None:
    with make_site(tmp_path, sid, UNSTABLE) as site:
        site.assign("stopped")
        for node, boot in ("node2", "first"), ("node1", "second"):
            site.become(node, boot)
            assert "stable name" in site.find_lack()
            site.expect_refusal(UNSTABLE, "stable name")
        site.become("node1")
        site.start_and_stop()
        site.become("node2")
        site.start_and_stop(has_moved=True)


@pytest.mark.parametrize("has_moved", [False, True])
@in_own_namespaces
def test_unstable_name_is_refused_after_a_move_or_a_boot_before_the_update(tmp_path: Path, has_moved: bool) -> None:
    with make_site(tmp_path, "disk:shop", UNSTABLE) as site:
        if not has_moved:
            site.store.transact({}, {machine_key("node1"): {}})
        site.expect_refusal("stable name", has_moved=has_moved)
        site.configure(site.describe(UNSTABLE, tmp_path / "elsewhere"))
        site.expect_refusal("stable name")


@in_own_namespaces
def test_corrected_name_keeps_the_identity_and_a_changed_one_does_not(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:shop", UNSTABLE) as site:
        site.start_and_stop()
        site.configure(site.describe(f"UUID={OTHER_UUID}"))
        site.expect_refusal(OWN_UUID, OTHER_UUID)
        site.configure(site.describe(STABLE))
        site.start_and_stop()

        run_shell(f"ln -sf {site.other} {STABLE}")
        site.configure(site.describe(STABLE, tmp_path / "elsewhere"))
        site.expect_refusal(OWN_UUID, OTHER_UUID)
        site.configure(site.describe(f"UUID={OTHER_UUID}"))
        site.start_and_stop()
        assert site.list_identities() == [OTHER_UUID]


@BOTH_TYPES
@pytest.mark.parametrize("name", [STABLE, f"UUID={OWN_UUID}", "/dev/disk/by-id/alias"])
@in_own_namespaces
def test_disk_is_refused_under_any_name_while_another_service_may_run(tmp_path: Path, sid: str, name: str) -> None:
    with make_site(tmp_path, "disk:first", name) as site:
        run_shell(f"ln -s {site.own} /dev/disk/by-id/alias")
        site.start_and_stop()
        site.turn_to(sid, STABLE, "node2")
        site.expect_refusal("that disk:first holds", "`hacore restart disk:first`")
        site.put_owner("disk:first", OwnerRecord("free"))
        site.start_and_stop()
        site.turn_to("disk:first", name, "node1")
        site.expect_refusal(f"that {sid} holds")


@in_own_namespaces
def test_disk_of_an_adopted_service_is_recorded_without_a_restart(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", f"UUID={OWN_UUID}") as site:
        keeper = site.adopt()
        assert keeper.task.finish(now_s() + 60)
        revision = site.read().revision
        assert (keeper.task.finish(now_s() + 60), site.read().revision) == (True, revision)
        run_shell(f"umount {site.point}")  # the other node does not see that mount
        site.turn_to("disk:shop", STABLE, "node2")
        site.expect_refusal("that disk:first holds")


@in_own_namespaces
def test_running_service_whose_disk_another_one_holds_is_reported(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", STABLE) as site:
        site.start_and_stop()
        site.turn_to("disk:shop", f"UUID={OWN_UUID}", "node2")
        with pytest.raises(HoldTakenError, match=r"disk:shop.*that disk:first holds"):
            site.adopt().task.finish(now_s() + 60)


@in_own_namespaces
def test_keeper_leaves_the_disks_to_a_start_that_has_not_checked_them_yet(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:shop", STABLE) as site, site.host.permits.changing(site.sid):
        assert site.adopt().task.finish(now_s() + 60)
        assert read_holds(site.read()) == {}


@in_own_namespaces
def test_disk_that_another_service_mounts_is_not_exported(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", f"UUID={OWN_UUID}") as site:
        site.start_and_stop()
        site.sid = "ocf:lun"
        config = {"agent": "heartbeat:iSCSILogicalUnit", "parameters": {"path": STABLE}}
        site.configure(config)
        site.become("node2")
        site.assign()
        site.permit()
        (disk,) = OcfDriver.list_disks(site.sid, config)
        with pytest.raises(ServiceError, match="a disk that disk:first holds"):
            site.keeper.check_start(site.sid, disk)


@in_own_namespaces
def test_disk_that_was_replaced_under_its_name_is_released(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", STABLE) as site:
        site.start_and_stop()
        run_shell(f"dd if={site.own} of={site.other} status=none; ln -sf {site.other} {STABLE}")
        site.start_and_stop()
        run_shell(f"ln -s {site.own} /dev/disk/by-id/old")
        site.turn_to("disk:shop", "/dev/disk/by-id/old", "node2")
        site.start_and_stop()
        assert site.list_identities() == [OWN_UUID]


@in_own_namespaces
def test_copy_of_a_disk_may_belong_to_another_service(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", "/dev/disk/by-id/copy") as site:
        run_shell(f"dd if={site.own} of={site.other} status=none; ln -s {site.other} /dev/disk/by-id/copy")
        site.start_and_stop()
        site.turn_to("disk:shop", STABLE, "node2")
        site.start_and_stop()
        assert site.list_identities() == [OWN_UUID]


@needs("mkfs.btrfs")
@in_own_namespaces
def test_devices_of_one_btrfs_are_one_disk(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:first", STABLE) as site:
        run_shell(f"cd {tmp_path}; truncate --size 128M own other; losetup -c {site.own}; losetup -c {site.other}")
        run_shell(f"mkfs.btrfs -qf {site.own} {site.other}; ln -s {site.other} /dev/disk/by-id/second")
        service = site.assign()
        site.permit()
        for part, disk in list_part_disks(site.sid, service.config):  # a mount would need udev's scan of the devices
            site.keeper.check_start(part.sid, disk)
        site.turn_to("disk:shop", "/dev/disk/by-id/second", "node2")
        site.expect_refusal("that disk:first holds")


@pytest.mark.thorough
@needs("lvm")
@in_own_namespaces
def test_another_volume_group_with_the_same_name_is_not_activated(tmp_path: Path) -> None:
    with make_site(tmp_path, "disk:shop", "/dev/shop/data") as site:
        lvm = "--driverloaded n --yes --quiet"
        create = f"vgcreate {lvm} -A n shop {site.other}; lvcreate {lvm} -A n -an -Zn -L 4M -n data shop"
        run_shell(create)
        first = read_output("vgs", "--noheadings", "--options", "vg_uuid", "shop").strip()
        site.host.started.write(site.sid, site.describe("/dev/shop/data"))
        site.assign(running=True)
        site.host.started.remove(site.sid)
        assert site.list_identities() == [first]
        assert site.find_lack() == ""
        run_shell(f"wipefs -aq {site.other}; {create}")
        assert f"--accept-disk {first}=" in site.find_lack()
        site.expect_refusal(first)


@pytest.mark.parametrize("sid", ["disk:shop", "ocf:shop"])
@in_own_namespaces
def test_another_pool_with_the_same_name_is_left_alone(tmp_path: Path, sid: str) -> None:
    config = {"disk": "zfs:tank"} if sid == "disk:shop" else {"agent": "heartbeat:ZFS", "parameters": {"pool": "tank"}}
    zfs_pool.STATISTICS = tmp_path / "kstat"  # this process ends with the test
    run_shell(f"mkdir -p {tmp_path}/kstat/tank; cd {tmp_path}/kstat/tank; echo ONLINE > state; echo 111 > guid")
    with make_site(tmp_path, sid, STABLE) as site:
        site.configure(config)
        site.host.started.write(sid, resources_of(site.read())[sid].config)
        site.assign(running=True)
        assert site.list_identities() == ["111"]

        site.become("node2")
        (tmp_path / "kstat/tank/guid").write_text("222\n")
        service = site.assign()
        assert [found.state for found in service.observe()] == ["stopped"]
        service.stop_part(service.parts[0])
        if sid == "disk:shop":
            site.expect_refusal("--accept-disk 111=222")
            assert [found.state for found in site.assign("new").observe()] == ["running"]


@AGENT
@pytest.mark.parametrize(
    "parameters",
    [
        {"device": "nas:/shop", "fstype": "nfs"},
        {"device": "/srv/shop", "fstype": "none", "options": "bind"},
        {"device": "/dev/shm/shop", "fstype": "none", "options": "ro,bind"},
        {"device": STABLE, "fstype": "gfs2"},
    ],
)
def test_shares_and_bind_mounts_have_no_identity(parameters: dict[str, str]) -> None:
    config = {"agent": "heartbeat:Filesystem", "parameters": {"directory": "/mnt", **parameters}}
    assert OcfDriver.list_disks("ocf:shop", config) == []
