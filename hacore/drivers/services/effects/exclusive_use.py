"""What the parameters of an OCF agent name that only one service may manage: an address, a disk, a volume group.

All nodes must get the same answer, so names are only brought into one spelling. Links and labels are not resolved.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from hashlib import sha256
from ipaddress import ip_address
from posixpath import normpath

_DISK_TAG = re.compile(r"(?:--)?(-L|-U|(?:part)?(?:label|uuid)(?=[= ]))[= ]*[\"']?(.+?)[\"']?", re.IGNORECASE)
_MAPPED_VOLUME = re.compile(r"/dev/mapper/((?:[^-]|--)+)-((?:[^-]|--)+)")
"""The device mapper joins volume group and volume with a hyphen, and doubles the hyphens in their names."""


def _name_address(text: str) -> str:
    try:
        return str(ip_address(re.split("[/%]", text)[0]))
    except ValueError:
        return text.lower()


def _name_path(text: str) -> str:
    return normpath(re.sub("^/+", "/", text))


def _name_disk(text: str) -> str:
    if tag := _DISK_TAG.fullmatch(text):
        kind = {"-L": "label", "-U": "uuid"}.get(tag[1], tag[1].lower())
        text = f"/dev/disk/by-{kind}/{tag[2]}"
    path = _name_path(text)
    if volume := _MAPPED_VOLUME.fullmatch(path):
        return f"/dev/{volume[1]}/{volume[2]}".replace("--", "-")
    return path.lower() if re.match("/dev/disk/by-(part)?uuid/", path) else path


def _name_volume_group(text: str) -> str:
    return f"the volume group {_name_path(text).removeprefix('/dev/')}"


_PARAMETERS_OF_ANY_AGENT: Mapping[str, Callable[[str], str]] = {
    "vgname": _name_volume_group,
    "volgrpname": _name_volume_group,
    "drbd_resource": "the DRBD resource {}".format,
}
_PARAMETERS: Mapping[str, Mapping[str, Callable[[str], str]]] = {
    "Filesystem": {"device": _name_disk},
    "IPaddr": {"ip": _name_address},
    "IPaddr2": {"ip": _name_address},
    "IPv6addr": {"ipv6addr": _name_address},
    "Raid1": {"raiddev": "the array {}".format},
    "VirtualDomain": {"config": _name_path},
    "Xen": {"xmfile": _name_path},
    "ZFS": {"pool": "the pool {}".format},
    "crypt": {"encrypted_dev": _name_disk},
    "docker": {"name": "the container {}".format},
    "docker-compose": {"dirpath": _name_path},
    "iSCSILogicalUnit": {"path": _name_disk},
    "iSCSITarget": {"iqn": str.lower},
    "lxc": {"container": "the LXC container {}".format},
    "mariadb": {"datadir": _name_path},
    "mdraid": {"md_dev": "the array {}".format},
    "mysql": {"datadir": _name_path},
    "nfsserver": {"nfs_shared_infodir": _name_path},
    "nvmet-namespace": {"backing_path": _name_disk},
    "nvmet-subsystem": {"nqn": str},
    "oracle": {"sid": "the Oracle instance {}".format},
    "pgsql": {"pgdata": _name_path},
    "podman": {"name": "the container {}".format},
}
"""By agent, of any provider, because operators copy agents to change them: how to spell each exclusive parameter."""
_DEFAULTS = {"datadir": "/var/lib/mysql", "pgdata": "/var/lib/pgsql/data"}


def list_agent_uses(agent: str, instance: str, parameters: Mapping[str, str]) -> list[str]:
    """Return what an instance of the agent PROVIDER:AGENT uses exclusively.

    If no parameter is known to name that, all of them together do. Without parameters, the instance's name does.
    """
    name = agent.partition(":")[2]
    given = {key: value.strip() for key, value in parameters.items() if value.strip()}
    if name == "Filesystem" and _can_mount_twice(given):
        return []
    values = {"name": instance, **_DEFAULTS, **given}
    exclusive = {**_PARAMETERS_OF_ANY_AGENT, **_PARAMETERS.get(name, {})}
    uses = [spell(values[key]) for key, spell in exclusive.items() if key in values]
    if uses and "lvname" in given:  # distinguishes the members of a group that activate one volume each
        uses.append(f"{given['lvname']} in {uses[0]}")
    if uses or not given:
        return uses
    digest = sha256(repr(sorted(given.items())).encode()).hexdigest()[:16]  # they may contain passwords
    return [f"{agent} with the same parameters ({digest})"]


def _can_mount_twice(parameters: Mapping[str, str]) -> bool:
    """Whether Filesystem mounts neither a disk nor an image, but a file server, a directory or memory."""
    device = parameters.get("device", "")
    is_bind = not {"bind", "rbind"}.isdisjoint(parameters.get("options", "").split(","))
    is_share = device.startswith("//") and not _name_path(device).startswith("/dev/")
    return is_bind or is_share or not _name_disk(device).startswith("/")
