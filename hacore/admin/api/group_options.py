"""``--ip`` and ``--disk`` of `hacore add`: short forms for a group with addresses and file systems.

They are expanded into ordinary members before anything is stored, so the nodes never see them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_interface
from os.path import normpath
from socket import if_indextoname
from typing import Any

from hacore.admin.api.service_options import TYPE_SETTINGS, ServiceOptions
from hacore.admin.api.store_access import describe_service
from hacore.core.documents.disk_names import is_unstable
from hacore.core.errors import ArgumentError, InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.linux.netlink import list_all_addresses
from hacore.services.stable_names import read_file_system


def add_group_members(
    sid: str, options: ServiceOptions, ips: Sequence[str], disks: Sequence[str]
) -> tuple[str, dict[str, Any]]:
    """Return the id and the options of the group that has the service, or its members, and these addresses and disks.

    The settings in ``options`` override those of the new members. Raises InvalidInputError.
    """
    kind, _, name = sid.partition(":")
    if kind == "unit":
        sid, name = sid.removesuffix(".service"), name.removesuffix(".service").removesuffix(".timer")
    if describe_service(sid, {}).can_migrate:
        raise ArgumentError(f"--ip and --disk would belong to the host of {sid}; configure them in the guest instead")
    if "." in name:
        example = f"{kind}:{name.replace('.', '-')}"
        if kind == "unit":
            unit = sid.partition(":")[2] if sid.endswith(".timer") else f"{name}.service"
            example += f" --set unit={unit}"
        raise ArgumentError(f"with --ip or --disk, the name of {sid} cannot contain a dot; add it as `{example}`")
    added: dict[str, JSON] = {}
    # Addresses come first and so are removed last: clients then learn of a shutdown instead of waiting for a timeout.
    for role, texts, define in (("ip", ips, _define_address), ("disk", disks, _define_disk)):
        for number, text in enumerate(texts, 1):
            member = f"{name}-{role}" if number == 1 else f"{name}-{role}{number}"
            added[member] = define(member, text, options.get("settings", {}))
    group = dict(options) if kind == "group" else _wrap(sid, options, [*added])
    members = group.get("members", [])
    position = max((number for number, member in enumerate(members, 1) if member.startswith("drbd:")), default=0)
    group["members"] = [*members[:position], *(f"ocf:{member}" for member in added), *members[position:]]
    group["settings"] = {**added, **group.get("settings", {})}
    return f"group:{name}", group


def _wrap(sid: str, options: ServiceOptions, others: Sequence[str]) -> dict[str, Any]:
    """Return the options of a group with this member. Keys that begin with one of ``others`` stay as they are."""
    name, group = sid.partition(":")[2], dict(options)

    def qualify(key: str) -> str:
        return key if key.partition(".")[0] in others else f"{name}.{key}"

    for option in ("settings", "secrets"):
        group[option] = {qualify(key): value for key, value in group.get(option, {}).items()}
    group["settings"] |= {qualify(key): group.pop(key) for key in TYPE_SETTINGS if key in group}
    if "health" in group:  # a failed check of the whole group would also unmount its disk
        group["member_health"] = {name: group.pop("health"), **group.get("member_health", {})}
    return {**group, "members": [sid]}


def _define_address(member: str, text: str, given: Mapping[str, JSON]) -> JSON:
    address = None
    with suppress(ValueError):
        address = ip_interface(text)
    if address is None or "/" not in text:
        raise ArgumentError(f"'{text}' is not ADDRESS/PREFIX, such as 10.0.0.50/24")
    network = address.network
    has_reserved_addresses = network.prefixlen < network.max_prefixlen - 1
    if has_reserved_addresses and address.ip in {network.network_address, network.broadcast_address}:
        raise ArgumentError(f"{address.ip} is reserved in {network}; choose a free address of that network")
    key = f"{member}.parameters.nic"
    if not (nic := given.get(key) or _find_interface(address.ip)):
        problem = f"this machine has no interface with an address in the network of {text}, or several"
        raise InvalidInputError(f"{problem}; check the address, or add --set {key}=INTERFACE")
    parameters = {"ip": str(address.ip), "cidr_netmask": network.prefixlen, "nic": nic}
    return {"agent": "heartbeat:IPaddr2", "parameters": parameters, "require_link": nic}


def _find_interface(address: IPv4Address | IPv6Address) -> str:
    """Return the only interface whose network has the address; else ""."""
    found = {it.interface for it in list_all_addresses() if address in ip_interface((it.ip, it.prefix_length)).network}
    return if_indextoname(found.pop()) if len(found) == 1 else ""


def _define_disk(member: str, text: str, given: Mapping[str, JSON]) -> JSON:
    device, _, path = text.rpartition(":/")  # the names in /dev/disk/by-path have colons, too
    directory = normpath(f"/{path.lstrip('/')}")
    if not device or directory == "/":
        raise ArgumentError(f"'{text}' is not DEVICE:/DIRECTORY, such as /dev/disk/by-label/shop:/srv/shop")
    key = f"{member}.parameters.fstype"
    fstype = given.get(key) or read_file_system(device).get("TYPE", "")
    if not (fstype or is_unstable(device)):  # an unstable name is refused later, with better advice
        problem = f"blkid finds no file system on {device} on this machine"
        raise InvalidInputError(f"{problem}; check the device, or add --set {key}=TYPE")
    parameters = {"device": device, "directory": directory, "fstype": fstype}
    return {"agent": "heartbeat:Filesystem", "parameters": parameters, "check_level": 20}
