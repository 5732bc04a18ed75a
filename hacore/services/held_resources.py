"""Resources that a service may hold without any process: mounted file systems and configured addresses.

Agents report "not running" and "stopped" also when they have looked in the wrong place: the address is on another
interface, or the disk is mounted in another namespace. The kernel is asked instead, after each stop and whenever an
agent reports "not running". :data:`CHECKS` lists the agents for which that is done.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Mapping
from ipaddress import ip_address, ip_interface
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import NotProvisionedError
from hacore.linux import netlink
from hacore.services.execution.helper_process import run
from hacore.services.holds.mount import MountHold

CALL_TIMEOUT_S = 10.0
"""How long a disk or the program ``ip`` may take to answer."""
TRUE_WORDS = {"yes", "true", "1", "ja", "on"}
"""The words that agents take for true (ocf_is_true)."""

Parameters = Mapping[str, str]

_SEE_LINKS = "see `ip -brief link` there"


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

    def require_interface(self, sid: str, parameters: Parameters, required_link: str) -> None:
        """Raise :class:`NotProvisionedError` if the agent would find no interface, or ``required_link`` is down."""
        if parameters.get("network_namespace"):  # an earlier part may create it
            return
        named = parameters.get("nic", "").partition(":")[0]  # a label may follow
        for name in filter(None, (named, required_link)):
            try:
                link = netlink.read_links()[socket.if_nametoindex(name)]
            except OSError:
                raise NotProvisionedError(f"the interface {name} is missing", sid, advice=_SEE_LINKS) from None
            if name == required_link and not link.has_carrier:
                raise NotProvisionedError(f"{name} has no link", sid, advice=_SEE_LINKS)
        address = self.name_hold(parameters).partition(":")[2]
        if address and not named and not _has_route(sid, address):
            advice = "give the node an address in that subnet, or set parameters.nic"
            raise NotProvisionedError(f"no interface is in the subnet of {address}", sid, advice=advice)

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
        return MountHold(parameters.get("device", ""), parameters.get("directory", "")).find_holder(sid)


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
    return MountHold(parameters.get("device", ""), parameters.get("directory", "")).explain_failed_unmount()


def has_link(sid: str, parameters: Parameters, interface: str) -> bool:
    """Whether the network interface exists, is up and has a carrier. Raises :class:`ServiceError`."""
    links = json.loads(_run_ip(sid, parameters, "-json", "link", "show"))
    return any(
        interface in {link["ifname"], *link.get("altnames", ())} and "LOWER_UP" in link["flags"] for link in links
    )


def _has_route(sid: str, address: str) -> bool:
    """Whether the agent finds an interface for the address, by a route other than the default one."""
    wanted = ip_address(address)
    if any(wanted in ip_interface((own.ip, own.prefix_length)).network for own in netlink.list_all_addresses()):
        return True
    routes = json.loads(_run_ip(sid, {}, "-json", f"-{wanted.version}", "route", "list", "match", address))
    return any(route["dst"] != "default" for route in routes)


def _run_ip(sid: str, parameters: Parameters, *arguments: str) -> str:
    namespace = parameters.get("network_namespace")
    options = ("-netns", namespace) if namespace else ()
    command = ("ip", *options, *arguments)
    return run(sid, command, CALL_TIMEOUT_S).require_success(" ".join(command), sid)
