"""Services of type ``ip``: a virtual IP address, which iproute2 adds to the interface that is in its subnet.

The monitor asks only the kernel, and runs no program. Of what the agent IPaddr2 does besides adding the address:

- kept: finding the interface, the broadcast address, waiting for IPv6's duplicate address detection, and announcing
  the address to the neighbors, which the monitor repeats for a while;
- added: a link without carrier is a failure; the stop searches all interfaces; an IPv6 address is not chosen as the
  source of new connections; and the removal of an IPv4 address leaves the others of its subnet;
- left out: bringing the link up, which would undo an operator's decision; and the options that are off by default, such
  as labels, network namespaces, load sharing, LVS and the search for IPv4 duplicates.
"""

from __future__ import annotations

import shlex
import shutil
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from pathlib import Path
from typing import Annotated, TypeAlias

from msgspec import Meta

from hacore.core.documents.hold_names import AddressName
from hacore.core.evidence.observations import HeldResource, LinkDown, Observations, Report
from hacore.core.operations.driver import (
    Config,
    Containment,
    Inspectable,
    Killable,
    NotProvisionedError,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
)
from hacore.linux import netlink
from hacore.linux.neighbors import announce
from hacore.linux.netlink import InterfaceAddress, Link
from hacore.services.announcements import Announcements
from hacore.services.execution import pause, wait_until
from hacore.services.execution.helper_process import run
from hacore.services.settings import TypeSettings

VirtualAddress: TypeAlias = IPv4Interface | IPv6Interface

CALL_TIMEOUT_S = 10.0
LINK_WAIT_S = 3.0
"""How long a start waits for an interface in the subnet, with a link. A network manager may just be renewing the
node's own address."""
DETECTION_WAIT_S = 10.0
"""How long a start waits for IPv6's duplicate address detection, which takes up to 2 s by default."""
POLL_INTERVAL_S = 0.05
TRIES = 3
"""How often a start or a stop runs the program ip, while other programs change the node's addresses, too."""
ANNOUNCEMENTS = 3
ANNOUNCEMENT_PAUSE_S = 0.2
_FORMAT = "ADDRESS/PREFIX, such as 10.0.0.50/24"


class IpSettings(TypeSettings, frozen=True):
    """The settings of an ``ip`` service."""

    ip: Annotated[str, Meta(description=_FORMAT)]


def _parse_address(sid: str, config: Config) -> VirtualAddress:
    """Return the configured address with its prefix. Raises :class:`ServiceError`."""
    text = IpSettings.get(sid, config, "ip")
    if "/" in text and "%" not in text:
        with suppress(ValueError):
            return ip_interface(text)
    raise ServiceError(f"'{text}' is not {_FORMAT}", sid)


class IpDriver(Inspectable, Killable):
    """Manages the virtual addresses of one node."""

    usage = (
        "ip:NAME         a virtual IP address, on the interface that is in its subnet",
        "  --ip ADDRESS/PREFIX",
    )
    settings = (IpSettings,)
    is_identified_by_config = True
    stop_timeout_s = CALL_TIMEOUT_S
    can_continue_elsewhere = False
    is_restorable = True  # sockets stay bound to an address that is gone, and work again when it is back

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a malformed address, or one that no host can have."""
        IpSettings.parse(sid, config)
        address = _parse_address(sid, config)
        network = address.network
        if network.prefixlen == 0:
            advice = "give the prefix length of the nodes' subnet; see `ip -brief address`"
            raise ServiceError(f"{address} is in no subnet", sid, advice=advice)
        has_reserved_addresses = network.prefixlen < network.max_prefixlen - 1
        if has_reserved_addresses and address.ip in {network.network_address, network.broadcast_address}:
            advice = "choose a free address of that network"
            raise ServiceError(f"{address.ip} is reserved in {network}", sid, advice=advice)
        if address.ip.is_loopback or address.ip.is_multicast or address.ip.is_unspecified or address.ip.is_link_local:
            advice = "choose a free address in a subnet of the nodes"
            text = f"{address.ip} is a loopback, multicast, link-local or unspecified address"
            raise ServiceError(text, sid, advice=advice)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the address, spelled as for the agent IPaddr2."""
        address = _parse_address(sid, config).ip
        return Uses([str(address)], holds=[str(AddressName(str(address)))])

    def check_containment(self, sid: str, config: Config) -> Containment:
        return Containment(True, "the kernel shows whether its address is released")

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check that iproute2 is installed, and that one interface is in the subnet and has a link."""
        if not shutil.which("ip"):
            raise NotProvisionedError("the program ip is missing", sid, advice="install iproute2")
        _select_link(sid, _parse_address(sid, config))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search nothing: an address that a network manager or keepalived adds is found as a second copy."""
        return Starters((), managed=(str(AddressName(str(_parse_address(sid, config).ip))),))

    def observe(self, sid: str, config: Config) -> Observations:
        """Return whether any interface has the address, and whether clients can reach it there. Announce it if due."""
        address = _parse_address(sid, config)
        held = _find_instances(address)
        Announcements(self.home, sid).repeat(address.ip, held.values())
        found = _observe_instances(address, held)
        # A network manager may remove all addresses of an interface that has lost its carrier.
        has_link = all(link.has_carrier for link in held.values()) if held else _has_subnet_carrier(address)
        return found if has_link else [*found, LinkDown()]

    def observe_unstarted(self, sid: str, config: Config) -> Observations:
        """Return the same without an announcement, because the address may belong on another node."""
        address = _parse_address(sid, config)
        return _observe_instances(address, _find_instances(address))

    def glance(self, sid: str, config: Config) -> Observations:
        """Return whether any interface has the address. Without a link it is a second copy all the same."""
        if _find_instances(_parse_address(sid, config)):
            return [Report("running", "its address is configured")]
        return [Report("stopped")]

    def start(self, sid: str, config: Config) -> None:
        """Add the address, wait until it is usable, and announce it."""
        address = _parse_address(sid, config)
        # A network manager may still be at work, and a failure to put the address back restarts its whole service.
        for _ in range(TRIES):
            try:
                _add_and_announce(sid, address)
            except OSError:  # an IPv6 address that is gone cannot be announced
                if _find_instances(address):
                    raise
            if _find_instances(address):
                Announcements(self.home, sid).begin(address.ip)
                return
        advice = "see the log of the node's network manager"
        raise ServiceError(f"another program keeps removing {address.ip}", sid, advice=advice)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Remove the address from all interfaces, whatever its prefix is there."""
        Announcements(self.home, sid).end()  # first, because the removal may fail
        address = _parse_address(sid, config)
        for _ in range(TRIES):  # `flush` may miss an address while others are being removed
            held = _find_instances(address)
            if not held:
                break
            for instance, link in held.items():
                if instance.is_primary:
                    _keep_secondaries(link.name)
            # Unlike `delete`, this succeeds if a network manager has just removed the address, or its interface.
            _run_ip(sid, "flush", "to", str(address.ip))
        return self.observe_unstarted(sid, config)

    def kill(self, sid: str, config: Config) -> Observations:
        return self.stop(sid, config, 0)


def _find_instances(address: VirtualAddress) -> dict[InterfaceAddress, Link]:
    """Return the address, with any prefix, on each interface that has it."""
    instances = [found for found in netlink.list_all_addresses() if ip_address(found.ip) == address.ip]
    links = netlink.read_links() if instances else {}
    # An interface that was deleted between the two requests has taken its addresses with it.
    return {found: links[found.interface] for found in instances if found.interface in links}


def _observe_instances(address: VirtualAddress, held: dict[InterfaceAddress, Link]) -> Observations:
    if not held:
        return [Report("stopped", f"no interface has the address {address.ip}"), HeldResource("")]
    subnet_links = _list_subnet_links(address)
    for instance, link in held.items():
        if failure := _find_failure(instance, link, subnet_links):
            return [failure, HeldResource(f"{address.ip} is configured on {link.name}")]
    return [Report("running", f"{address.ip} is configured")]


def _list_subnet_links(address: VirtualAddress) -> set[int]:
    """Return the indexes of the interfaces that have another address in the subnet of this one.

    The subnet of a single address, such as 10.0.0.50/32, is the narrowest one around it.
    """
    by_prefix: dict[int, set[int]] = {}
    for found in netlink.list_all_addresses():
        other = ip_interface((found.ip, found.prefix_length))
        if other.ip == address.ip:
            continue
        # With any other prefix, the kernel would add a route, and send some of the node's traffic from this address.
        if other.network == address.network or (_is_single(address) and address.ip in other.network):
            by_prefix.setdefault(found.prefix_length, set()).add(found.interface)
        elif _is_single(other) and other.ip in address.network:  # DHCPv6 assigns addresses without their prefix
            by_prefix.setdefault(0, set()).add(found.interface)
    return by_prefix[max(by_prefix)] if by_prefix else set()


def _is_single(address: VirtualAddress) -> bool:
    return address.network.num_addresses == 1


def _has_subnet_carrier(address: VirtualAddress) -> bool:
    indexes = _list_subnet_links(address)
    return any(link.has_carrier for link in netlink.read_links().values() if link.index in indexes)


def _select_link(sid: str, address: VirtualAddress) -> Link:
    """Return the interface for the address. Raises :class:`NotProvisionedError` unless there is one, with a link."""
    indexes = _list_subnet_links(address)
    links = [link for link in netlink.read_links().values() if link.index in indexes]
    if not links:
        advice = f"compare it with `ip -brief address`; if it needs no subnet, {_advise_agent(address)}"
        raise NotProvisionedError(f"no interface is in the subnet of {address}", sid, advice=advice)
    if len(links) > 1:
        names = " and ".join(link.name for link in links)
        advice = f"keep only one of them in it; or {_advise_agent(address)}"
        raise NotProvisionedError(f"the interfaces {names} are in the subnet of {address}", sid, advice=advice)
    if failure := _check_carrier(links[0]):
        raise NotProvisionedError(failure.text, sid, advice=failure.advice)
    return links[0]


def _advise_agent(address: VirtualAddress) -> str:
    """Return how to manage the address on a named interface, for which this type has no key."""
    parameters = (f"ip={address.ip}", f"cidr_netmask={address.network.prefixlen}", "nic=INTERFACE")
    options = " ".join(f"--set parameters.{parameter}" for parameter in parameters)
    return f"remove the address, and name its interface: `hacore add ocf:vip --set agent=heartbeat:IPaddr2 {options}`"


def _check_carrier(link: Link) -> Report | None:
    if link.has_carrier:
        return None
    return Report("failed", f"{link.name} has no link", f"see `ip link show {shlex.quote(link.name)}`")


def _find_failure(instance: InterfaceAddress, link: Link, subnet_links: set[int]) -> Report | None:
    """Return why clients cannot reach an address that the link has; None if they can."""
    if instance.is_duplicate:
        return Report("failed", f"another machine has {instance.ip}", "remove it there, or choose a free address")
    if subnet_links and link.index not in subnet_links:
        return Report("failed", f"{instance.ip} is on {link.name}, which is not in its subnet")
    return _check_carrier(link)


def _add_and_announce(sid: str, address: VirtualAddress) -> None:
    """Make one attempt of a start. Raises :class:`ServiceError` and OSError."""
    wait_until(lambda: _has_subnet_carrier(address), LINK_WAIT_S, POLL_INTERVAL_S)
    try:
        link = _select_link(sid, address)
    except NotProvisionedError as problem:
        raise StartRefusedError(problem.reason) from problem
    if not _find_instances(address):
        # A later IPv4 address of a subnet is secondary, and so no source. In IPv6, only a deprecated one is none.
        options = ("broadcast", "+") if isinstance(address, IPv4Interface) else ("preferred_lft", "0")
        _run_ip(sid, "add", str(address), *options, "dev", link.name)
    _await_detection(sid, address, link)
    announce(address.ip, link)
    for _ in range(ANNOUNCEMENTS - 1):
        pause(ANNOUNCEMENT_PAUSE_S)
        announce(address.ip, link)


def _await_detection(sid: str, address: VirtualAddress, link: Link) -> None:
    """Wait until the kernel has found no other machine with the address. Raises :class:`ServiceError`."""

    def is_decided() -> bool:
        return all(found.is_duplicate or not found.is_tentative for found in _find_instances(address))

    if not wait_until(is_decided, DETECTION_WAIT_S, POLL_INTERVAL_S):
        text = f"the duplicate address detection on {link.name} has not finished within {DETECTION_WAIT_S:g} s"
        raise ServiceError(text, sid, advice=f"see `ip address show {shlex.quote(link.name)}`")
    for instance, holder in _find_instances(address).items():
        if failure := _find_failure(instance, holder, {link.index}):
            raise ServiceError(failure.text, sid, advice=failure.advice)


def _keep_secondaries(interface: str) -> None:
    """Keep the kernel from removing all other IPv4 addresses of a subnet together with its primary one."""
    # After a loss of carrier, systemd-networkd adds the node's own address again, as a secondary of the virtual one.
    with suppress(OSError):  # the address must go in any case, or it would be on two nodes
        Path("/proc/sys/net/ipv4/conf", interface, "promote_secondaries").write_text("1")


def _run_ip(sid: str, *arguments: str) -> None:
    command = ("ip", "address", *arguments)
    run(sid, command, CALL_TIMEOUT_S).require_success(" ".join(command), sid)
