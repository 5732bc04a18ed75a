"""Pools of the real OpenZFS, on User-mode Linux."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.etcd.releases import BUILD_DIR
from tests.support.needs import needs
from tests.support.service_handle import ServiceHandle, fails
from tests.support.waiting import wait_until
from tests.system.vm.driver_guest import DriverGuest, boot_guest

ROOT = BUILD_DIR.with_name("zfs")
pytestmark = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(ROOT), "ip", namespaces=True)]

SETUP = """
modprobe loop; zgenhostid -f
modprobe zfs zfs_nocacheflush=1  # each flush would wait for the host's disk

# The labels at the end of the shared disk are also those of the device below its map, so that device gets no name.
sed -i "s,/dev/ubdb,$(stat --format %Hr:%Lr /dev/ubdb)," /run/connected.table; rm /dev/ubdb
zpool create -o cachefile=none tank /dev/mapper/SHARED; zfs create tank/home; zpool export tank
"""
KEEP_NAMESPACE = """
systemd-run --unit container unshare --mount sh -c 'mount --bind /tank/home /mnt; exec sleep 1000'
until pgrep -fx 'sleep 1000'; do sleep 0.2; done
"""
"""Like a container with a volume. A mere copy of the mounts would end when ZFS removes their directories."""


@pytest.fixture(scope="module")
def guest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DriverGuest]:
    with boot_guest(ROOT, tmp_path_factory.mktemp("pools")) as guest:
        guest.run(SETUP)
        yield guest


@pytest.fixture(params=["disk", "agent"])
def service(guest: DriverGuest, request: pytest.FixtureRequest) -> ServiceHandle:
    return guest.open_disk("zfs:tank") if request.param == "disk" else guest.open_agent("ZFS", pool="tank")


def list_mounts(guest: DriverGuest) -> list[str]:
    return guest.run("findmnt -rnt zfs -o TARGET || true").split()


def test_pool_is_imported_and_exported_and_owns_its_mounts(guest: DriverGuest, service: ServiceHandle) -> None:
    service("check_prerequisites")
    assert (service.probe(), service("probe_copy")) == (False, False)
    service.start()
    assert (service.probe(), service("probe_copy")) == (True, True)
    assert list_mounts(guest) == ["/tank", "/tank/home"]
    assert service("list_side_effects") == []
    assert not service("check_starters").found
    service.stop()
    assert guest.list_held("pool:tank") == []


def test_pool_that_the_boot_imports_has_a_starter(guest: DriverGuest, service: ServiceHandle) -> None:
    guest.run("zpool import tank")
    assert service("check_starters").found == ["/etc/zfs/zpool.cache imports the pool tank at boot"]
    guest.run("zpool set cachefile=none tank")
    wait_until(lambda: not service("check_starters").found, 60)
    service.stop()


def test_pool_whose_export_has_failed_is_not_running(guest: DriverGuest, service: ServiceHandle) -> None:
    service.start()
    guest.run(KEEP_NAMESPACE)
    with fails("export|failed to stop"):
        service.stop(0)
    assert list_mounts(guest) == []
    with fails("the dataset tank is no longer mounted"):
        service.probe()
    assert guest.list_held("pool:tank") == ["pool:tank"]
    guest.run("systemctl stop container")
    service.stop()


def test_stop_ends_the_users_and_unmounts_bind_mounts(guest: DriverGuest) -> None:
    service = guest.open_disk("zfs:tank").start()
    guest.run("mount --bind /tank/home /mnt; systemd-run --unit user -p WorkingDirectory=/tank/home sleep 1000")
    service.stop()
    assert list_mounts(guest) == []
    assert not guest.machine.has("systemctl is-active user")


def test_datasets_may_come_and_go(guest: DriverGuest) -> None:
    service = guest.open_disk("zfs:tank").start()
    guest.run("zfs create -u tank/received; zfs rename tank/home tank/renamed")
    assert service.probe()
    guest.run("zfs destroy tank/received; zfs rename tank/renamed tank/home")
    service.stop()


def test_key_in_a_file_is_loaded(guest: DriverGuest, service: ServiceHandle) -> None:
    service.start()
    key = "-o encryption=on -o keyformat=raw -o keylocation=file:///etc/tank.key"
    guest.run(f"head -c 32 /dev/urandom > /etc/tank.key; zfs create {key} tank/secret")
    service.stop()
    service.start()
    assert "/tank/secret" in list_mounts(guest)
    guest.run("zfs destroy tank/secret")
    service.stop()


def test_interrupted_receive_does_not_fail_the_start(guest: DriverGuest) -> None:
    service = guest.open_disk("zfs:tank").start()
    guest.run("head -c 2M /dev/urandom > /tank/home/file; zfs snapshot tank/home@sent")
    guest.run("zfs send tank/home@sent | head -c 1M | zfs receive -s tank/copy || zfs list tank/copy")
    service.stop()
    service.start()
    assert list_mounts(guest) == ["/tank", "/tank/home"]
    guest.run("zfs receive -A tank/copy; zfs destroy tank/home@sent")
    service.stop()


def test_start_waits_for_the_names_of_volumes(guest: DriverGuest) -> None:
    service = guest.open_disk("zfs:tank").start()
    guest.run("zfs create -s -V 1M tank/lun; zfs create -s -V 1M -o volmode=none tank/hidden; udevadm settle")
    service.stop()
    rule = "/run/udev/rules.d/10-slow.rules"
    delay = f"""udevadm settle; echo 'KERNEL=="zd*", PROGRAM="/bin/sleep 15"' > {rule}; udevadm control --reload"""
    with guest.machine.change(delay, f"rm {rule}; udevadm control --reload; udevadm settle"):
        service.start()
        assert guest.machine.has("test -b /dev/zvol/tank/lun")
    guest.run("zfs destroy tank/lun; zfs destroy tank/hidden")
    service.stop()


def test_guid_tells_pools_of_one_name_apart(guest: DriverGuest) -> None:
    guid = guest.run("blkid -o value -s UUID /dev/mapper/SHARED").strip()
    guest.run("truncate --size 70M /var/local.img; ln -s $(losetup --find --show /var/local.img) /dev/local")
    guest.run("zpool create -o cachefile=none tank $(realpath /dev/local)")
    service = guest.open_disk(f"zfs:tank:{guid}")
    assert service("probe_copy") is False
    service.stop()
    guest.run("zpool export tank")
    with fails("several pools are named tank"):
        guest.open_disk("zfs:tank").start()
    service.start()
    assert list_mounts(guest) == ["/tank", "/tank/home"]
    service.stop()
    guest.run("losetup --detach /dev/local")


def test_node_without_the_disk_is_not_provisioned(guest: DriverGuest, service: ServiceHandle) -> None:
    guest.machine.disconnect_disk()
    with fails("this node does not see the pool tank"):
        service("check_prerequisites")
    guest.machine.connect_disk()


def test_lost_disk_is_a_failure_but_zfs_keeps_the_pool(guest: DriverGuest) -> None:
    """The pool stays suspended, so this test is the last."""
    service = guest.open_disk("zfs:tank").start()
    guest.run("zpool set multihost=on tank")
    guest.machine.disconnect_disk()
    wait_until(lambda: service("observe")[0]["state"] == "failed", 120)
    for stopped in (service, guest.open_agent("ZFS", pool="tank")):
        with fails("ZFS cannot export the suspended pool tank, .*`zpool clear tank`.*`hacore node fence NODE`"):
            stopped.stop(0)
