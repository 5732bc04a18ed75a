"""Resources that a service may hold without any process: mounted file systems and configured addresses.

Agents report "not running" and "stopped" also when they have looked in the wrong place: the address is on another
interface, or the disk is mounted in another namespace. The kernel is asked instead, after each stop and whenever an
agent reports "not running". :data:`CHECKS` lists the agents for which that is done.
"""

from __future__ import annotations

import errno
import json
import os
import re
import sys
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address
from pathlib import Path

from msgspec import Struct

from hacore.linux import process_search, procfs
from hacore.linux.procfs import Mount
from hacore.services.execution.helper_process import run

CALL_TIMEOUT_S = 10.0
"""How long a disk or the program ``ip`` may take to answer."""
TRUE_WORDS = {"yes", "true", "1", "ja", "on"}
"""The words that agents take for true (ocf_is_true)."""

Parameters = Mapping[str, str]

_BY_ID = re.compile(r"(?:-U|--uuid|UUID|(-L|--label|LABEL))[\s=]*(.+)")
"""How the agent Filesystem is told the id or label of a disk."""

# In a process of its own, because a broken disk may never answer. Ends with the number of the error.
_OPEN_EXCLUSIVELY = "import os, sys\ntry: os.open(sys.argv[1], os.O_EXCL)\nexcept OSError as e: sys.exit(e.errno)"


class AddressCheck(Struct, frozen=True):
    """An IP address, on any interface. ``parameter`` is the agent's parameter that contains it."""

    parameter: str

    def name_hold(self, parameters: Parameters) -> str:
        """Return the address as an operator would declare it; "" if it is malformed."""
        try:
            return f"address:{ip_address(parameters.get(self.parameter, '').partition('/')[0])}"
        except ValueError:  # the agent refuses it, too
            return ""

    def find_holder(self, sid: str, parameters: Parameters) -> str:
        """Return how the resource is held, for operators; "" if it is not. Raises :class:`ServiceError`."""
        # IPaddr2 looks at only one interface, and reported an address as stopped that was up on a renamed one:
        # findings/ipaddr2-reports-stopped-while-the-address-is-up.sh.
        return " and ".join(f"{address} is configured on {link}" for link, address in self._find(sid, parameters))

    def release(self, sid: str, parameters: Parameters) -> None:
        """Remove the address from all interfaces."""
        for interface, address in self._find(sid, parameters):
            _run_ip(sid, parameters, "address", "delete", address, "dev", interface)

    def _find(self, sid: str, parameters: Parameters) -> list[tuple[str, str]]:
        """Return the interfaces that have the address, and the address with its prefix length on each."""
        namespace, wanted = parameters.get("network_namespace"), self.name_hold(parameters)
        if not wanted or (namespace and not Path("/run/netns", namespace).exists()):
            return []
        # With lvs_support a stopped address remains on the loopback interface, where it is not announced.
        may_be_on_loopback = parameters.get("lvs_support", "").lower() in TRUE_WORDS
        return [
            (interface["ifname"], f"{address['local']}/{address['prefixlen']}")
            for interface in json.loads(_run_ip(sid, parameters, "-json", "address", "show"))
            for address in interface.get("addr_info", ())
            if "local" in address and f"address:{ip_address(address['local'])}" == wanted
            if not (may_be_on_loopback and interface["link_type"] == "loopback")
        ]


class MountCheck:
    """A mounted file system: its disk, or its mounts in all namespaces if it has none."""

    def name_hold(self, parameters: Parameters) -> str:
        """Return the mount as an operator would declare it, such as ``mount:/srv``."""
        return "mount:" + os.path.normpath(parameters.get("directory", ""))

    def find_holder(self, sid: str, parameters: Parameters) -> str:
        """Return how the resource is held, for operators; "" if it is not. Raises :class:`ServiceError`."""
        source, directory = parameters.get("device", ""), parameters.get("directory", "")
        device = _find_disk(source)
        if device.is_block_device():
            # The agent Filesystem reported a disk as unmounted while a container still wrote to it:
            # findings/filesystem-reports-stopped-while-a-container-writes.sh.
            error = _open_exclusively(sid, device)
            if error == errno.EBUSY:
                return _find_disk_user(device)
            return _find_mounted_disk(directory) if error else ""
        if source.startswith("/dev/") or _BY_ID.fullmatch(source):
            return _find_mounted_disk(directory)
        return _find_mount(source, directory)


CHECKS: Mapping[str, AddressCheck | MountCheck] = {
    "heartbeat:Filesystem": MountCheck(),
    "heartbeat:IPaddr": AddressCheck("ip"),
    "heartbeat:IPaddr2": AddressCheck("ip"),
    "heartbeat:IPv6addr": AddressCheck("ipv6addr"),
}
# IPv6addr made each standby look like a second copy: findings/ipv6addr-monitor-sees-other-machines.sh.
PINGING_AGENTS = {"heartbeat:IPv6addr"}
"""The agents whose monitor also finds the address on other nodes, so that only the kernel shows whether it is here."""


def explain_failed_unmount(parameters: Parameters) -> str:
    """Return which processes keep the file system mounted; "" if none is found. Raises OSError."""
    directory = os.path.normpath(parameters.get("directory", ""))
    disk = str(_find_disk(parameters.get("device", "")).resolve())  # the directory may be a symbolic link
    for mount in procfs.read_own_mounts():
        is_own = mount.point == directory or mount.source == disk
        if is_own and (users := process_search.describe_mount_users(mount.point)):
            return f"cannot unmount {mount.point}, which is in use by {users}"
    return ""


def has_link(sid: str, parameters: Parameters, interface: str) -> bool:
    """Whether the network interface exists, is up and has a carrier. Raises :class:`ServiceError`."""
    links = json.loads(_run_ip(sid, parameters, "-json", "link", "show"))
    return any(
        interface in {link["ifname"], *link.get("altnames", ())} and "LOWER_UP" in link["flags"] for link in links
    )


def _run_ip(sid: str, parameters: Parameters, *arguments: str) -> str:
    namespace = parameters.get("network_namespace")
    options = ("-netns", namespace) if namespace else ()
    command = ("ip", *options, *arguments)
    return run(sid, command, CALL_TIMEOUT_S).require_success(" ".join(command), sid)


def _find_disk(device: str) -> Path:
    """Return the path of the disk that the agent's parameter ``device`` names; any other path if it names none."""
    if by_id := _BY_ID.fullmatch(device):
        return Path("/dev/disk", "by-label" if by_id[1] else "by-uuid", by_id[2])
    for file in Path("/sys/block").glob("loop*/loop/backing_file"):  # an image that is mounted with the option loop
        if procfs.read_text(file).rstrip("\n") == device:
            return Path("/dev", file.parts[3])
    # Only paths below /dev are examined: a directory on a file server that is down may never answer.
    return Path(device if device.startswith("/dev/") else os.devnull)


def _open_exclusively(sid: str, disk: Path) -> int:
    """Return 0 or the number of the error. EBUSY: the disk is mounted in any namespace, even if only an open file keeps
    it so, or is used by the kernel."""
    return run(sid, (sys.executable, "-ISc", _OPEN_EXCLUSIVELY, str(disk)), CALL_TIMEOUT_S).code


def _find_disk_user(disk: Path) -> str:
    """Return where the disk is mounted, or which processes use it though it is no longer mounted."""
    number = disk.stat().st_rdev
    names = {f"{os.major(number)}:{os.minor(number)}", str(disk), str(disk.resolve())}
    for mount, place in _list_all_mounts():
        if names & {mount.device, mount.source}:
            return f"{disk} is mounted on {place}"
    pids = sorted(process_search.with_open_files(number))
    users = ", ".join(map(process_search.describe, pids)) or "the kernel (see lsblk)"
    return f"{disk} is not mounted, but in use by {users}"


def _find_mounted_disk(directory: str) -> str:
    """Return where a disk is still mounted that cannot be opened, as when udev removed its id because it could not
    read the disk. The directory is all that is known of such a disk."""
    own = procfs.read_own_mounts()
    # Any user can bind one of these to the directory, in a user namespace.
    unrelated = {mount.device for mount in own} - {mount.device for mount in own if mount.point == directory}
    for mount, place in _list_all_mounts(unrelated):
        if mount.point == directory and mount.source.startswith("/dev/"):
            return f"{mount.source} is mounted on {place}"
    return ""


def _find_mount(source: str, directory: str) -> str:
    """Return where a network file system or bind mount is still mounted; "" if nowhere."""
    own, listed_source = procfs.read_own_mounts(), source.rstrip("/")
    is_bind = source.startswith("/") and not source.startswith("//")
    if ":" not in source and "/" not in source:
        return ""  # tmpfs and the like exist on this machine only
    origin = _locate(source, own) if is_bind else None
    own_points = {it.point for it in own if it.source == listed_source or it.filesystem == "autofs"} - {directory}
    # Only a user who may write to the directory can mount there, such as that of the service.
    if any(it.is_of_user and (it.source, it.point) == (listed_source, directory) for it in own):
        return f"{source} is mounted on {directory}"
    for mount, place in _list_all_mounts():
        if is_bind:
            is_same = mount.point == directory and (mount.device, mount.root) == origin
        else:  # the same file system may be mounted elsewhere for other purposes, which all namespaces copy
            is_same = mount.source == listed_source and mount.point not in own_points
        if is_same:
            return f"{source} is mounted on {place}"
    return ""


def _locate(path: str, mounts: list[Mount]) -> tuple[str, str]:
    """Return the file system of ``path``, and its path there."""
    mount = procfs.find_mount(path, mounts)
    assert mount, "a table has the root"
    return mount.device, str(Path(mount.root) / Path(path).relative_to(mount.point))


def _list_all_mounts(bindable: Collection[str] = ()) -> Iterator[tuple[Mount, str]]:
    """Yield root's mounts in all namespaces, this process's first, each with a text that names point and namespace."""
    for pid, mounts in procfs.read_genuine_mount_tables(bindable):
        owner = "" if pid == os.getpid() else f" in the mount namespace of process {process_search.describe(pid)}"
        yield from ((mount, mount.point + owner) for mount in mounts if not mount.is_of_user)
