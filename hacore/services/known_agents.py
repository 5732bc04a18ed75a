"""The OCF agents that hacore knows, in one table: what each uses exclusively, and which hold it manages.

Agents report "not running" and "stopped" also when they have looked in the wrong place: the address is on another
interface, or the disk is mounted in another namespace. So the kernel is asked about the agent's hold after each stop,
and whenever the agent reports "not running". Of an agent that is not listed, only its answers and its processes count.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from functools import partial
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from typing import Literal, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.hold_names import ContainerName
from hacore.core.operations.driver import Starters
from hacore.services.engines import ENABLED_LINKS
from hacore.services.holds import volume_group, zfs_pool
from hacore.services.holds.address import AgentAddress
from hacore.services.holds.hold import Hold
from hacore.services.holds.luks_mapping import LuksMapping
from hacore.services.holds.lun import Lun
from hacore.services.holds.mount import MountHold
from hacore.services.holds.raid_array import check_arrays_in_file
from hacore.services.stable_names import name_disk, name_path, spell_for_agent

Parameters: TypeAlias = Mapping[str, str]


class KnownAgent(Struct, frozen=True):
    """A row of :data:`AGENTS`. The functions get the parameters of one instance."""

    exclusive: Mapping[str, Callable[[str], str]] = {}
    """How to spell each parameter that names what no other service may use."""
    hold: Callable[[Parameters], Hold] | None = None
    """Returns the address or the storage that it manages."""
    joint_holds: Callable[[Parameters], list[str]] | None = None
    """Returns :attr:`Uses.joint_holds`."""
    container: Callable[[Parameters], str] | None = None
    """Returns the name of its container or Compose project. The parameter ``name`` defaults to the instance's."""
    array_starters: Callable[[Parameters], Starters] | None = None
    """Searches for what assembles its RAID arrays. Their names differ between nodes, so they are no holds."""
    units: tuple[str, ...] = ()
    """The units of systemd that it starts and stops with systemctl."""
    starts: Literal["its hold", "processes", "anything"] = "anything"
    """What it starts. Anything else than its hold or processes may outlast a kill unnoticed."""
    monitor: Literal["plain", "pings", "asks an engine"] = "plain"
    """A ping also finds the address on other nodes. A request to an engine may hang while the service runs well."""


def _name_address(text: str) -> str:
    try:
        return str(ip_address(re.split("[/%]", text)[0]))
    except ValueError:
        return text.lower()


def _describe_address_agent(key: str) -> KnownAgent:
    return KnownAgent({key: _name_address}, partial(AgentAddress, key), starts="its hold")


def _describe_array_agent(key: str, file_key: str) -> KnownAgent:
    def check(parameters: Parameters) -> Starters:
        return check_arrays_in_file(parameters.get(key, ""), parameters.get(file_key, ""))

    return KnownAgent({key: "the array {}".format}, array_starters=check)


def _make_mount(parameters: Parameters) -> Hold:
    device = parameters.get("device", "")
    return MountHold(device, parameters.get("directory", ""), is_link=spell_for_agent(device).startswith("/"))


def _make_volume_group(parameters: Parameters) -> Hold:
    group = parameters.get("vgname") or parameters.get("volgrpname", "")
    return volume_group.VolumeGroup(group, parameters.get("lvname", ""))


def _list_thin_pools(parameters: Parameters) -> list[str]:
    """Return the thin pools of the group, if the agent stops only one of its volumes, and no lock protects them."""
    # Release 0.3.0 has moved such a service while other volumes were active, and that is harmless without a pool.
    if parameters.get("lvname") and parameters.get("vg_access_mode") != "lvmlockd":
        return [volume_group.ThinPools(parameters.get("vgname", "")).name]
    return []


def _make_pool(parameters: Parameters) -> Hold:
    return zfs_pool.ZfsPool(parameters.get("pool", ""))


def _make_luks_mapping(parameters: Parameters) -> Hold:
    return LuksMapping(parameters.get("crypt_dev", ""), parameters.get("encrypted_dev", ""))


def _make_lun(parameters: Parameters) -> Hold:
    return Lun(parameters.get("path", ""))


def _name_container(parameters: Parameters) -> str:
    return parameters.get("container") or parameters["name"]


def _name_project(parameters: Parameters) -> str:
    return Path(parameters.get("dirpath", "")).name.lower()


_CONTAINER_AGENT = KnownAgent({"name": "the container {}".format}, container=_name_container, monitor="asks an engine")
_PROCESS_AGENT = KnownAgent(starts="processes")

AGENTS: Mapping[str, KnownAgent] = {
    "Delay": _PROCESS_AGENT,
    "Dummy": _PROCESS_AGENT,
    "Filesystem": KnownAgent({"device": name_disk}, _make_mount, starts="its hold"),
    "IPaddr": _describe_address_agent("ip"),
    "IPaddr2": _describe_address_agent("ip"),
    # It made each standby look like a second copy: findings/ipv6addr-monitor-sees-other-machines.sh.
    "IPv6addr": replace(_describe_address_agent("ipv6addr"), monitor="pings"),
    "LVM": KnownAgent(hold=_make_volume_group),
    "LVM-activate": KnownAgent(hold=_make_volume_group, joint_holds=_list_thin_pools),
    "Raid1": _describe_array_agent("raiddev", "raidconf"),
    "VirtualDomain": KnownAgent({"config": name_path}, monitor="asks an engine"),
    "Xen": KnownAgent({"xmfile": name_path}),
    "ZFS": KnownAgent({"pool": zfs_pool.name_use}, _make_pool),
    "anything": _PROCESS_AGENT,
    "apache": _PROCESS_AGENT,
    "crypt": KnownAgent({"encrypted_dev": name_disk}, _make_luks_mapping),
    "docker": _CONTAINER_AGENT,
    "docker-compose": KnownAgent({"dirpath": name_path}, container=_name_project, monitor="asks an engine"),
    "iSCSILogicalUnit": KnownAgent({"path": name_disk}, _make_lun),
    "iSCSITarget": KnownAgent({"iqn": str.lower}),
    "lxc": KnownAgent({"container": "the LXC container {}".format}),
    "mariadb": KnownAgent({"datadir": name_path}),
    "mdraid": _describe_array_agent("md_dev", "mdadm_conf"),
    "mysql": KnownAgent({"datadir": name_path}, starts="processes"),
    "nfsserver": KnownAgent({"nfs_shared_infodir": name_path}, units=("nfs-server.service",)),
    "nginx": _PROCESS_AGENT,
    "nvmet-namespace": KnownAgent({"backing_path": name_disk}),
    "nvmet-subsystem": KnownAgent({"nqn": str}),
    "oracle": KnownAgent({"sid": "the Oracle instance {}".format}),
    "pgsql": KnownAgent({"pgdata": name_path}, starts="processes"),
    "podman": _CONTAINER_AGENT,
    "redis": _PROCESS_AGENT,
}
"""By the name of an agent of the provider heartbeat."""
_EXCLUSIVE_FOR_ANY_AGENT: Mapping[str, Callable[[str], str]] = {
    "vgname": volume_group.name_use,
    "volgrpname": volume_group.name_use,
    "drbd_resource": "the DRBD resource {}".format,
}
_DEFAULTS = {"datadir": "/var/lib/mysql", "pgdata": "/var/lib/pgsql/data"}


def find_agent(agent: str) -> KnownAgent:
    """Return the row for PROVIDER:AGENT.

    Operators copy agents to another provider to change them. A copy uses the same things, but may treat them otherwise.
    """
    provider, _, name = agent.partition(":")
    row = AGENTS.get(name, KnownAgent())
    return row if provider == "heartbeat" else KnownAgent(row.exclusive, container=row.container)


def check_boot_starters(sid: str, agent: str, parameters: Parameters) -> Starters:
    """Search for what would activate the storage or the units of the agent PROVIDER:AGENT at a boot; also of a copy."""
    row = AGENTS.get(agent.partition(":")[2], KnownAgent())
    if row.units:
        return Starters.join(map(_check_enabled, row.units))
    if row.array_starters:
        return row.array_starters(parameters)
    return row.hold(parameters).check_starters(sid) if row.hold else Starters(())


def _check_enabled(unit: str) -> Starters:
    """Search for the links of `systemctl enable`, without asking systemd."""
    if not any(ENABLED_LINKS.glob(f"*.target.*/{unit}")):
        return Starters(())
    return Starters((f"{unit} is enabled",), commands=(f"systemctl disable {shlex.quote(unit)}",))


def list_containers(agent: str, instance: str, parameters: Parameters) -> list[str]:
    """Return the container or the Compose project of an instance of the agent PROVIDER:AGENT, as a hold."""
    name_container = find_agent(agent).container
    named = {**parameters, "name": parameters.get("name") or instance}
    return [str(ContainerName(name_container(named)))] if name_container else []


def list_agent_uses(agent: str, instance: str, parameters: Parameters) -> list[str]:
    """Return what an instance of the agent PROVIDER:AGENT uses exclusively.

    If no parameter is known to name that, all of them together do. Without parameters, the instance's name does.
    """
    given = {key: value.strip() for key, value in parameters.items() if value.strip()}
    if agent.endswith(":Filesystem") and _can_mount_twice(given):
        return []
    values = {"name": instance, **_DEFAULTS, **given}
    exclusive = {**_EXCLUSIVE_FOR_ANY_AGENT, **find_agent(agent).exclusive}
    uses = [spell(values[key]) for key, spell in exclusive.items() if key in values]
    if uses and "lvname" in given:  # distinguishes the parts of a group that activate one volume each
        uses.append(f"{given['lvname']} in {uses[0]}")
    if uses or not given:
        return uses
    digest = sha256(repr(sorted(given.items())).encode()).hexdigest()[:16]  # they may contain passwords
    return [f"{agent} with the same parameters ({digest})"]


def _can_mount_twice(parameters: Parameters) -> bool:
    """Whether Filesystem mounts neither a disk nor an image, but a file server, a directory or memory."""
    device = parameters.get("device", "")
    is_bind = not {"bind", "rbind"}.isdisjoint(parameters.get("options", "").split(","))
    is_share = device.startswith("//") and not name_path(device).startswith("/dev/")
    return is_bind or is_share or not name_disk(device).startswith("/")
