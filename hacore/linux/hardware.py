"""The ids of this machine that are not on its disk, and so distinguish it from its clones.

See Documentation/ABI/testing/sysfs-class-net of Linux for the addresses of network cards.
"""

from __future__ import annotations

import os
from hashlib import sha256
from pathlib import Path

from hacore.linux.file_access import read_attribute

FIRMWARE_FILES = ("class/dmi/id/product_uuid", "firmware/devicetree/base/serial-number")
NET_ADDR_PERM = "0"
ARPHRD_ETHER = "1"


def read_firmware_id(sysfs: Path) -> str:
    """Return a digest of the firmware's UUID or serial number, which may be confidential; "" if there is none."""
    text = "".join(read_attribute(sysfs / name) for name in FIRMWARE_FILES)
    return text and sha256(os.fsencode(text)).hexdigest()[:32]


def read_mac_addresses(sysfs: Path) -> list[str]:
    """Return the permanent addresses of the network cards; in a container, those of its plain interfaces.

    Bridges and bonds never count, because systemd derives their addresses from /etc/machine-id, which a clone shares.
    """
    interfaces = [path for path in sysfs.glob("class/net/*") if read_attribute(path / "type") == ARPHRD_ETHER]
    permanent = {_read_permanent_address(path) for path in interfaces if (path / "device").exists()}
    plain = {
        read_attribute(path / "address") for path in interfaces if "DEVTYPE=" not in read_attribute(path / "uevent")
    }
    return sorted(permanent - {""} or plain - {"", "00:00:00:00:00:00"})


def _read_permanent_address(interface: Path) -> str:
    is_permanent = read_attribute(interface / "addr_assign_type") == NET_ADDR_PERM
    return read_attribute(interface / ("address" if is_permanent else "bonding_slave/perm_hwaddr"))
