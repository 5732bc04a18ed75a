"""Logical volumes, RAID arrays, LUKS and LUNs, with the real programs and udev of Debian 13 on User-mode Linux."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.etcd.releases import BUILD_DIR
from tests.support.needs import needs
from tests.support.service_handle import ServiceHandle, fails
from tests.system.vm.driver_guest import DriverGuest, boot_guest

ROOT = BUILD_DIR.with_name("agents")
pytestmark = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(ROOT), "ip", namespaces=True)]

SETUP = """
modprobe -a loop dm_thin_pool dm_multipath dm_round_robin dm_crypt raid1 dm_raid
echo 'global { system_id_source = "uname" }' > /etc/lvm/lvmlocal.conf
vgcreate --setautoactivation n my-files /dev/disk/by-id/SHARED
lvcreate -y -L 16M -n data-1 my-files; lvcreate -y -L 4M -n raw my-files
lvcreate -y -L 16M --poolmetadataspare n -T my-files/pool; lvcreate -y -V 8M -n thin -T my-files/pool
mkfs.ext4 -q -L data /dev/my-files/data-1; vgchange -an my-files
"""
DATA = "/dev/my-files/data-1:/srv/data"
ACTIVATION = {"vgname": "my-files", "vg_access_mode": "system_id"}


@pytest.fixture(scope="module")
def shared_guest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DriverGuest]:
    with boot_guest(ROOT, tmp_path_factory.mktemp("volumes")) as guest:
        guest.run(SETUP)
        yield guest


@pytest.fixture
def guest(shared_guest: DriverGuest) -> Iterator[DriverGuest]:
    yield shared_guest
    shared_guest.machine.connect_disk()
    shared_guest.run("umount -q /srv/data || true; vgchange -an my-files")


def list_active(guest: DriverGuest) -> list[str]:
    return guest.run("ls /dev/mapper | grep my--files || true").split()


def give_group_to_other_node(guest: DriverGuest) -> None:
    guest.run("vgchange -y --systemid beta my-files")


# ------------------------------------------------------------------------------------------------- the type disk


@pytest.mark.parametrize("disk", [DATA, "/dev/my-files/raw", "/dev/my-files/thin"])
def test_volume_is_taken_from_another_node_and_released(guest: DriverGuest, disk: str) -> None:
    give_group_to_other_node(guest)
    service = guest.open_disk(disk)
    sequence = "vgs --foreign --noheadings -o seqno my-files"
    before = guest.run(sequence)
    service("check_prerequisites")
    assert not service("check_starters").found
    assert (service.probe(), service("probe_copy"), guest.run(sequence)) == (False, False, before)
    service.start().start()
    assert (service.probe(), service("probe_copy")) == (True, True)
    assert guest.run("vgs --noheadings -o systemid my-files").strip() == "alpha"
    service.stop()
    assert list_active(guest) == []


@pytest.mark.parametrize("disk", [DATA, "/dev/my-files/raw"])
def test_lost_volume_is_a_failure_and_is_released(guest: DriverGuest, disk: str) -> None:
    service = guest.open_disk(disk).start()
    if disk == DATA:
        guest.run("systemd-run sh -c 'exec sleep 1000 > /srv/data/file'")
    guest.machine.disconnect_disk()
    with fails("has failed: .* cannot be read"):
        service.probe()
    service.stop()
    assert list_active(guest) == []
    assert guest.list_pending_writes() == ""
    with fails("this node does not see the volume group my-files"):
        service("check_prerequisites")
    guest.machine.connect_disk()
    assert service.start().probe()


def test_thin_pool_on_a_lost_disk_is_released(guest: DriverGuest) -> None:
    service = guest.open_disk("/dev/my-files/thin").start()
    guest.machine.disconnect_disk()
    service.stop()
    assert list_active(guest) == []


def test_disk_that_hangs_is_silent_and_leaves_one_reader(guest: DriverGuest) -> None:
    service = guest.open_disk(DATA).with_settings(monitor_timeout_s=2).start()
    guest.run("dmsetup suspend --nolockfs SHARED")
    try:
        assert [service("observe")[0]["state"] for _ in range(2)] == ["silent", "silent"]
        assert guest.run("pgrep -cf disk_probe").strip() == "1"
        with fails("timed out"):
            guest.open_disk("/dev/mapper/my--files-data--1:/srv/data")("check_prerequisites")
        assert not guest.machine.has("pgrep -x dd")
    finally:
        guest.run("dmsetup resume SHARED")
    assert service.with_settings(monitor_timeout_s=60).probe()
    service.stop()


def test_file_system_with_an_error_is_a_failure(guest: DriverGuest) -> None:
    guest.run("lvchange -ay my-files/data-1; tune2fs -e remount-ro /dev/my-files/data-1")
    service = guest.open_disk(DATA).start()
    guest.run("echo test | tee /sys/fs/ext4/dm-*/trigger_fs_error")
    assert service("observe")[0]["state"] == "failed"
    service.stop()


def test_two_volumes_of_one_group_are_members_of_one_service(guest: DriverGuest) -> None:
    service = ServiceHandle(guest.call, "disk:both", {"disk": DATA, "+disk": ["/dev/my-files/thin"]})
    assert service.start().probe()
    service.stop()
    assert list_active(guest) == []


def test_other_active_volume_of_the_group_fails_the_stop(guest: DriverGuest) -> None:
    service = guest.open_disk("/dev/my-files/thin").start()
    guest.run("lvchange -ay my-files/raw")
    with fails("it still holds vg:my-files"):
        service.stop()
    guest.run("lvchange -an my-files/raw")
    service.stop()
    assert list_active(guest) == []


def test_volume_in_use_fails_the_stop(guest: DriverGuest) -> None:
    service = guest.open_disk("/dev/my-files/raw").start()
    guest.run("mkfs.ext4 -qF /dev/my-files/raw; mount /dev/my-files/raw /mnt")
    with fails("cannot deactivate my-files/raw: .* is mounted on /mnt"):
        service.stop(0)
    guest.run("umount /mnt")
    service.stop()


def test_lun_that_is_left_fails_the_stop(guest: DriverGuest) -> None:
    service = guest.open_disk("/dev/my-files/raw").start()
    with guest.machine.change("targetcli /backstores/block create left /dev/my-files/raw", "targetctl clear"):
        with fails("cannot deactivate my-files/raw: .* is the backstore left of LIO"):
            service.stop(0)
        assert service("probe_copy")
    service.stop()


def test_missing_volume_is_named(guest: DriverGuest) -> None:
    with fails("the volume group my-files has no volume other"):
        guest.open_disk("/dev/my-files/other")("check_prerequisites")


def test_uuid_on_the_paths_of_a_multipath_map_selects_the_map(guest: DriverGuest) -> None:
    guest.run("""
        mkfs.ext4 -q -L lun /var/lun 16M
        first=$(losetup --find --show /var/lun); second=$(losetup --find --show /var/lun); udevadm settle
        echo "0 32768 multipath 2 queue_mode bio 0 1 1 round-robin 0 2 1 $first 1 $second 1" > /run/lun.table
        ln -s $first /dev/first-path
    """)
    service = guest.open_disk("LABEL=lun:/srv/lun")
    with fails("have the same name LABEL=lun"):
        service.start()
    guest.run("dmsetup create lun --uuid mpath-1 /run/lun.table; udevadm settle")
    with fails("belongs to /dev/dm-"):
        guest.open_disk("/dev/first-path:/srv/lun").start()
    service.start()
    assert guest.run("findmnt -no SOURCE /srv/lun").strip() == "/dev/mapper/lun"
    service.stop()


# ------------------------------------------------------------------------------------------------------ OCF agents


@pytest.mark.parametrize("volume", [{}, {"lvname": "thin"}], ids=["group", "thin volume"])
def test_agent_activates_what_the_kernel_shows(guest: DriverGuest, volume: dict[str, str]) -> None:
    give_group_to_other_node(guest)
    service = guest.open_agent("LVM-activate", **ACTIVATION, **volume)
    service("check_prerequisites")
    service.start()
    assert guest.list_held("vg:my-files") == ["vg:my-files"]
    service.stop()
    assert guest.list_held("vg:my-files") == []
    guest.machine.disconnect_disk()
    with fails("this node does not see the volume group my-files"):
        service("check_prerequisites")


def test_agent_with_one_volume_leaves_another_active_unless_that_keeps_a_thin_pool(guest: DriverGuest) -> None:
    service = guest.open_agent("LVM-activate", **ACTIVATION, lvname="thin").start()
    guest.run("lvcreate -y -s -kn -n copy my-files/thin; lvchange -ay my-files/raw")
    with fails("another volume keeps my-files/pool active"):
        service.stop()
    guest.run("lvremove -y my-files/copy; lvchange -an my-files/pool")
    service.stop()
    assert list_active(guest) == ["my--files-raw"]


@pytest.mark.parametrize("fault", ["rm /dev/lost", "rm $(realpath /dev/lost) /dev/lost"], ids=["link", "device"])
def test_disk_that_the_agent_has_lost_is_unmounted(guest: DriverGuest, fault: str) -> None:
    guest.run("mkfs.ext4 -qF /var/lost 8M; ln -s $(losetup --find --show /var/lost) /dev/lost")
    service = guest.open_agent("Filesystem", device="/dev/lost", directory="/srv/lost", fstype="ext4").start()
    guest.run("systemd-run -p WorkingDirectory=/srv/lost sleep 1000")
    guest.run(f"ln /dev/$(basename $(realpath /dev/lost)) /dev/kept; : > /var/lost; losetup -c /dev/kept; {fault}")
    with fails("/srv/lost"):
        service.with_settings(parameters={**service.config["parameters"], "force_unmount": "false"}).stop()
    service.stop()
    assert not guest.machine.has("findmnt /srv/lost")
    guest.run("losetup --detach /dev/kept; mv /dev/kept /dev/loop$(stat --format %Lr /dev/kept) || rm /dev/kept")


def test_volume_is_recognized_by_its_label(guest: DriverGuest) -> None:
    guest.run("lvchange -ay my-files/data-1; udevadm settle")
    assert guest.list_overlaps({"disk:a": {"disk": "/dev/my-files/raw"}, "disk:b": {"disk": "LABEL=data:/srv"}})


def test_open_luks_device_is_a_hold_and_crypttab_a_starter(guest: DriverGuest) -> None:
    guest.run("""
        lvchange -ay my-files/raw; echo key > /etc/key
        cryptsetup luksFormat -q --type luks1 --pbkdf-force-iterations 1000 /dev/my-files/raw /etc/key
    """)
    parameters = {"encrypted_dev": "/dev/my-files/raw", "key_file": "/etc/key", "crypt_type": "luks1"}
    service = guest.open_agent("crypt", crypt_dev="plain", **parameters)
    for mapping, options, is_starter in (("plain", "luks", True), ("other", "luks", True), ("plain", "noauto", False)):
        guest.run(f"echo {mapping} /dev/mapper/my--files-raw /etc/key {options} > /etc/crypttab")
        assert bool(service("check_starters").found) == is_starter
    service.start()
    assert guest.list_held("luks:plain") == ["luks:plain"]
    service.stop()
    assert guest.list_held("luks:plain") == []


def test_backstore_that_the_agent_misses_is_a_hold_and_its_saved_form_a_starter(guest: DriverGuest) -> None:
    target = "iqn.2027-01.org.example:san"
    guest.run(f"lvchange -ay my-files/raw; targetcli /iscsi create {target}")
    parameters = {"target_iqn": target, "lun": "1", "path": "/dev/my-files/raw", "implementation": "lio-t"}
    service = guest.open_agent("iSCSILogicalUnit", **parameters)
    service.start()
    assert not service("check_starters").found
    guest.run("targetcli saveconfig")
    assert service("check_starters").found
    service.stop()
    guest.run("targetcli /backstores/block create other /dev/mapper/my--files-raw")
    with fails("is the backstore other of LIO"):
        service.probe()
    guest.run("targetcli clearconfig confirm=true")


# ------------------------------------------------------------------------------------------------------------ udev

SETUP_UDEV = """
for name in pv a b; do truncate --size 16M /var/$name; ln -s $(losetup --find --show /var/$name) /dev/$name; done
vgcreate shared /dev/pv; lvcreate -y -L 4M -n data shared; mkfs.ext4 -q -L auto /dev/shared/data
mdadm --create /dev/md0 --run --level 1 --raid-devices 2 --metadata 1.2 --assume-clean /dev/a /dev/b
mdadm --detail --scan > /etc/shared.conf
mkdir -p /etc/mdadm/mdadm.conf.d; : > /etc/mdadm/mdadm.conf; udevadm trigger -w /dev/shared/data
"""
LVM_RESET = """
echo 'global { system_id_source = "uname" }' > /etc/lvm/lvmlocal.conf
vgchange --setautoactivation y shared || true  # each of these fails if it changes nothing
lvchange --setautoactivation y shared/data || true
lvchange --setactivationskip n shared/data || true
"""
LVM_EVENT = """
udevadm settle; vgchange -an shared; rm -rf /run/lvm/*_online; udevadm trigger -w -c change /dev/pv
while systemctl list-units --all | grep -q lvm-activate-shared; do sleep 0.2; done
"""
RAID_RESET = "rm -f /etc/mdadm/mdadm.conf.d/*; : > /etc/mdadm/mdadm.conf"
RAID_EVENT = "udevadm settle; mdadm --stop --scan || true; udevadm trigger -w -c add /dev/a /dev/b; udevadm settle"


def set_lvm(section: str, setting: str) -> str:
    return f"printf '{section} {{\\n{setting}\\n}}\\n' >> /etc/lvm/lvmlocal.conf"


def set_mdadm(text: str, name: str = "mdadm.conf") -> str:
    return f'printf "{text}\\n" > /etc/mdadm/{name}'


LVM_CASES = {
    "true": True,
    "vgchange --setautoactivation n shared": False,
    "lvchange --setautoactivation n shared/data": False,
    "lvchange --setactivationskip y shared/data": False,
    set_lvm("activation", "auto_activation_volume_list = []"): False,
    set_lvm("activation", 'auto_activation_volume_list = ["shared/data"]'): True,
    set_lvm("activation", 'volume_list = ["system", "shared2"]'): False,
    set_lvm("activation", 'volume_list = ["system", "@t"]') + "; vgchange --addtag t shared": True,
    set_lvm("global", "event_activation = 0"): False,
}
RAID_CASES = {
    "true": True,
    set_mdadm("AUTO -all"): False,
    set_mdadm("#AUTO -all"): True,
    set_mdadm("AUTO +imsm +1.x -all"): True,
    set_mdadm("AUTO +imsm\\n  -all"): False,
    set_mdadm("AUTO homehost -all"): True,
    set_mdadm("AUTO +all\\nAUTO -all"): True,
    set_mdadm("AUTO -all", "mdadm.conf.d/hacore.conf"): False,
    set_mdadm("AUTO -all\\n$(sed s,md0,md/0, /etc/shared.conf)"): True,
    set_mdadm("ARRAY <ignore> $(grep -o 'UUID=.*' /etc/shared.conf)"): False,
}
"""By a change of Debian's defaults: whether the volume or the array is activated when its disks appear."""


@pytest.fixture(scope="module")
def udev_guest(shared_guest: DriverGuest) -> DriverGuest:
    shared_guest.run(SETUP_UDEV)
    return shared_guest


@pytest.mark.parametrize(
    ("device", "starter"),
    [
        ("/dev/shared/data", "udev activates the volume group shared"),
        ("/dev/mapper/shared-data", "udev activates the volume group shared"),
        ("LABEL=auto", "udev activates the volume group shared"),
        ("/dev/md0", "udev assembles the array /dev/md0"),
    ],
)
def test_starter_below_a_file_system_is_found(udev_guest: DriverGuest, device: str, starter: str) -> None:
    agent = udev_guest.open_agent("Filesystem", device=device, directory="/srv/auto")
    assert agent("check_starters").found == udev_guest.open_disk(f"{device}:/srv/auto")("check_starters").found
    assert agent("check_starters").found == [starter]


def test_starter_below_encryption_or_a_lun_is_found(udev_guest: DriverGuest) -> None:
    udev_guest.run("cryptsetup open -q --type plain --key-file /etc/shared.conf /dev/md0 my-clear")
    services = (
        udev_guest.open_disk("/dev/mapper/my-clear:/srv/auto"),
        udev_guest.open_agent("crypt", crypt_dev="my-clear", encrypted_dev="/dev/md0"),
        udev_guest.open_agent("iSCSILogicalUnit", path="/dev/mapper/my-clear"),
    )
    found = [service("check_starters").found for service in services]
    udev_guest.run("cryptsetup close my-clear")
    assert found == [["udev assembles the array /dev/md0"]] * len(services)


def test_array_below_a_volume_is_found_by_its_uuid(udev_guest: DriverGuest) -> None:
    udev_guest.run("vgcreate --setautoactivation n stacked /dev/md0; lvcreate -y -L 4M -n data stacked")
    service = udev_guest.open_disk("/dev/stacked/data")
    udev_guest.run(set_mdadm("AUTO -all"))
    assert not service("check_starters").found
    udev_guest.run("cat /etc/shared.conf >> /etc/mdadm/mdadm.conf")
    assert service("check_starters").found == ["udev assembles the array /dev/md0"]
    udev_guest.run("vgremove -y stacked")


@pytest.mark.parametrize("change", LVM_CASES)
@pytest.mark.once
def test_starter_is_found_exactly_if_udev_activates_a_volume(udev_guest: DriverGuest, change: str) -> None:
    udev_guest.run(f"{LVM_RESET}\n{change}")
    is_found = bool(udev_guest.open_agent("LVM-activate", vgname="shared")("check_starters").found)
    udev_guest.run(LVM_EVENT)
    assert is_found == udev_guest.machine.has("test -e /dev/mapper/shared-data") == LVM_CASES[change]


@pytest.mark.parametrize("change", RAID_CASES)
@pytest.mark.once
def test_starter_is_found_exactly_if_udev_assembles_an_array(udev_guest: DriverGuest, change: str) -> None:
    udev_guest.run(f"{RAID_RESET}\n{change}")
    agent = udev_guest.open_agent("mdraid", md_dev="/dev/md0", mdadm_conf="/etc/shared.conf")
    is_found = bool(agent("check_starters").found)
    udev_guest.run(RAID_EVENT)
    assert is_found == udev_guest.machine.has("ls /sys/block/md*/md/dev-*") == RAID_CASES[change]


def test_group_of_another_node_has_a_starter_and_does_not_prevent_a_start(udev_guest: DriverGuest) -> None:
    """udev leaves that group alone only until this node has taken it over."""
    udev_guest.run(f"{LVM_RESET}{LVM_EVENT}vgchange -an shared; vgchange -y --systemid beta shared")
    service = udev_guest.open_disk("/dev/shared/data")
    assert service("check_starters").found
    service.start().stop()
