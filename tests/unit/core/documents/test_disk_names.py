"""Which names of disks can differ between nodes or boots, and where a configuration has them."""

import pytest

from hacore.core.documents.disk_names import apply_corrections, is_unstable, list_corrections, list_unstable_names
from hacore.core.protocol.requests import JSON

UNSTABLE = """
    sdb sdab12 vdb vdb1 xvdf xvdf1 hdc dasdb1 ubdb nvme0n1 nvme10n2p3 nvme0c1n1 mmcblk0p1 pmem0 cciss/c0d1p1
    dm-3 md0 md127p1 md/0 loop4 loop4p1 mapper/loop4p1 nbd0 rbd1 zd16 bcache0 scinia emcpowera1 block/8:16
    disk/by-path/pci-0000:00:1f.2-ata-2 disk/by-diskseq/7 disk/by-loop-inode/8:1-12 /sdb ./sdb sdb/ disk/../sdb
    mapper/mpatha mapper/mpathab1 mapper/mpathap2 mapper/mpatha-part1 mapper/mpath0 disk/by-id/dm-name-mpatha
    disk/by-id/dm-name-mpathb-part1
"""
STABLE = """
    /dev/disk/by-id/SHARED /dev/disk/by-id/wwn-0x5000-part1 /dev/disk/by-uuid/12ab /dev/disk/by-label/sdb UUID=12ab
    --uuid=12ab LABEL=sdb /dev/shop/data /dev/sdb/data /dev/mapper/shop-data /dev/mapper/shop1 /dev/mapper/36001405ab
    /dev/drbd0 /dev/drbd/by-res/shop/0 /dev/md/shop /dev/zvol/tank/a /dev/rbd/pool/image /dev/shared /srv/dev/sdb
    nas:/dev/sdb dev/sdb tmpfs /dev/disk/by-id/dm-uuid-mpath-36001405ab /dev/mapper/mpathvg-data /dev/mpathvg/data
"""


@pytest.mark.parametrize("name", UNSTABLE.split())
def test_unstable_name(name: str) -> None:
    assert is_unstable(f"/dev/{name}")
    assert is_unstable(f" //dev/{name} ")


@pytest.mark.parametrize("name", STABLE.split())
def test_stable_name(name: str) -> None:
    assert not is_unstable(name)


@pytest.mark.parametrize(
    ("agent", "parameters", "keys"),
    [
        ("heartbeat:Filesystem", {"device": "/dev/sdb"}, ["parameters.device"]),
        ("ocf:own:Filesystem", {"device": "LABEL=a", "options": "ro,logdev=/dev/sdb"}, ["parameters.options"]),
        ("heartbeat:crypt", {"encrypted_dev": "/dev/sdb"}, ["parameters.encrypted_dev"]),
        ("heartbeat:iSCSILogicalUnit", {"path": "/dev/sdb"}, ["parameters.path"]),
        ("heartbeat:nvmet-namespace", {"backing_path": "/dev/sdb"}, ["parameters.backing_path"]),
        ("heartbeat:mdraid", {"md_dev": "/dev/md0"}, []),
        ("heartbeat:Filesystem", {"device": {"file": "/dev/sdb"}}, []),
        ("heartbeat:Filesystem", "/dev/sdb", []),
    ],
)
def test_parameters_that_name_a_disk(agent: str, parameters: JSON, keys: list[str]) -> None:
    config = {"agent": agent, "parameters": parameters}
    assert [found.key for found in list_unstable_names("ocf:a", config)] == keys
    group = {"members": ["proc:b", "ocf:undefined", "ocf:a", 7], "a": config, "b": config}
    assert [found.key for found in list_unstable_names("group:g", group)] == [f"a.{key}" for key in keys]


def test_correction_changes_only_the_name() -> None:
    def make_config(device: str, options: str) -> dict[str, JSON]:
        return {"agent": "heartbeat:Filesystem", "parameters": {"device": device, "options": options}}

    old = make_config("/dev/sdb", "logdev=/dev/sdc,ro")
    corrections = list_corrections("ocf:a", old, make_config("/dev/sdd", "logdev=/dev/vg/log,ro"))
    assert apply_corrections(old, corrections) == make_config("/dev/sdb", "logdev=/dev/vg/log,ro")
    assert old == make_config("/dev/sdb", "logdev=/dev/sdc,ro")
