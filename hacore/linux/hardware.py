"""This machine's hardware: the ids that are not on its disk, its size, and what it or a cgroup uses of that size.

See Documentation/ABI/testing/sysfs-class-net of Linux for the addresses of network cards.
"""

from __future__ import annotations

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup

FIRMWARE_FILES = ("class/dmi/id/product_uuid", "firmware/devicetree/base/serial-number")
NET_ADDR_PERM = "0"
ARPHRD_ETHER = "1"


def read_firmware_id(sysfs: Path) -> str:
    """Return a digest of the firmware's UUID or serial number, which may be confidential; "" if there is none."""
    text = "".join(_read(sysfs / name) for name in FIRMWARE_FILES)
    return text and sha256(text.encode()).hexdigest()[:32]


def read_mac_addresses(sysfs: Path) -> list[str]:
    """Return the permanent addresses of the network cards; in a container, those of its plain interfaces.

    Bridges and bonds never count, because systemd derives their addresses from /etc/machine-id, which a clone shares.
    """
    interfaces = [path for path in sysfs.glob("class/net/*") if _read(path / "type") == ARPHRD_ETHER]
    permanent = {_read_permanent_address(path) for path in interfaces if (path / "device").exists()}
    plain = {_read(path / "address") for path in interfaces if "DEVTYPE=" not in _read(path / "uevent")}
    return sorted(permanent - {""} or plain - {"", "00:00:00:00:00:00"})


def _read_permanent_address(interface: Path) -> str:
    is_permanent = _read(interface / "addr_assign_type") == NET_ADDR_PERM
    return _read(interface / ("address" if is_permanent else "bonding_slave/perm_hwaddr"))


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


class Reading(NamedTuple):
    """The processor time used so far, and the memory in use now, without caches."""

    cpu_s: float
    memory_bytes: int


def read_size(root: Path | None) -> tuple[float, int]:
    """Return processors and bytes of memory, within the limits of the cgroup ``root`` and those above it."""
    cpus = float(len(os.sched_getaffinity(1)))
    memory = _read_numbers(Path("/proc/meminfo"))["MemTotal:"] * 1024
    if root is None:
        return cpus, memory
    for cgroup in (root, *root.parents):
        with suppress(OSError, ValueError):  # no such controller, or "max"
            quota, period = map(int, (cgroup / "cpu.max").read_text().split())
            cpus = min(cpus, quota / period)
        with suppress(OSError, ValueError):
            memory = min(memory, int((cgroup / "memory.max").read_text()))
    return cpus, memory


def read_machine(root: Path | None) -> Reading:
    """Return the usage of the machine whose processes are in the cgroup ``root``. Raises OSError."""
    if root and (root / "cgroup.events").exists():  # a container: the kernel's own root lacks this file
        return read_cgroup(root)
    user, nice, system, _, _, interrupts, soft = map(int, Path("/proc/stat").read_text().split()[1:8])
    kib = _read_numbers(Path("/proc/meminfo"))
    ticks = user + nice + system + interrupts + soft
    return Reading(ticks / os.sysconf("SC_CLK_TCK"), (kib["MemTotal:"] - kib["MemAvailable:"]) * 1024)


def read_cgroup(cgroup: Path) -> Reading:
    """Return the usage of a control group. Raises OSError.

    Memory is added up by process, because the memory controller is not enabled for the cgroups that hacore creates.
    """
    counts = (procfs.read_file(f"/proc/{pid}/statm") for pid in ControlGroup(cgroup).pids())
    pages = sum(int(resident) - int(shared) for _, resident, shared, *_ in map(bytes.split, filter(None, counts)))
    return Reading(_read_numbers(cgroup / "cpu.stat")["usage_usec"] / 1e6, pages * os.sysconf("SC_PAGE_SIZE"))


def _read_numbers(path: Path) -> dict[str, int]:
    return {name: int(number) for name, number, *_ in map(str.split, path.read_text().splitlines())}
