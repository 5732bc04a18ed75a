"""Holds of the kind ``address``: an IP address, on any interface.

IPaddr2 looks at only one interface, and reported an address as stopped that was up on a renamed one:
findings/ipaddr2-reports-stopped-while-the-address-is-up.sh. So all interfaces are searched.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping
from ipaddress import ip_address, ip_interface
from pathlib import Path

from hacore.core.documents.hold_names import AddressName
from hacore.core.operations.driver import NotProvisionedError
from hacore.linux import netlink
from hacore.services.execution.helper_process import run
from hacore.services.holds.hold import Hold, Identity, SideEffect

CALL_TIMEOUT_S = 10.0
TRUE_WORDS = {"yes", "true", "1", "ja", "on"}
"""The words that agents take for true (ocf_is_true)."""
_SEE_LINKS = "see `ip -brief link` there"


class AddressHold(SideEffect):
    """An address in the machine's own network namespace."""

    def identify(self, _sid: str, _home: Path, /) -> set[Identity]:
        return _identify(self.target)

    def observe(self, _sid: str, /) -> str:
        return self.name if self.name in self.survey.read(list_addresses) else ""


def list_addresses() -> dict[str, int]:
    """Return the static addresses that other networks can reach, each with the index of its interface."""
    addresses = netlink.list_all_addresses()
    return {str(AddressName(str(address.ip))): address.interface for address in addresses if address.is_static}


class AgentAddress(Hold):
    """The address in the parameter ``key`` of an OCF agent, possibly in another network namespace.

    Its name is "" for a malformed address, which the agent refuses, too.
    """

    def __init__(self, key: str, parameters: Mapping[str, str]) -> None:
        self._ip = _normalize(parameters.get(key, ""))
        self.name = str(AddressName(self._ip)) if self._ip else ""
        self._interface = parameters.get("nic", "").partition(":")[0]  # a label may follow
        self._namespace = parameters.get("network_namespace", "")
        # With lvs_support a stopped address remains on the loopback interface, where it is not announced.
        self._may_be_on_loopback = parameters.get("lvs_support", "").lower() in TRUE_WORDS

    def identify(self, _sid: str, _home: Path, /) -> set[Identity]:
        return _identify(self._ip)

    def observe(self, sid: str, /) -> str:
        return " and ".join(f"{address} is configured on {link}" for link, address in self._find(sid))

    def check_prerequisites(self, sid: str, _home: Path, /, required_link: str = "") -> None:
        """Raise :class:`NotProvisionedError` if the agent would find no interface, or ``required_link`` is down."""
        if self._namespace:  # an earlier part may create it
            return
        for name in filter(None, (self._interface, required_link)):
            try:
                link = netlink.read_links()[socket.if_nametoindex(name)]
            except OSError:
                raise NotProvisionedError(f"the interface {name} is missing", sid, advice=_SEE_LINKS) from None
            if name == required_link and not link.has_carrier:
                raise NotProvisionedError(f"{name} has no link", sid, advice=_SEE_LINKS)
        if self._ip and not self._interface and not _has_route(sid, self._ip):
            advice = "give the node an address in that subnet, or set parameters.nic"
            raise NotProvisionedError(f"no interface is in the subnet of {self._ip}", sid, advice=advice)

    def release(self, sid: str) -> None:
        """Remove the address from all interfaces."""
        for interface, address in self._find(sid):
            _run_ip(sid, self._namespace, "address", "delete", address, "dev", interface)

    def _find(self, sid: str) -> list[tuple[str, str]]:
        """Return the interfaces that have the address, and the address with its prefix length on each."""
        if not self.name or (self._namespace and not Path("/run/netns", self._namespace).exists()):
            return []
        return [
            (interface["ifname"], f"{address['local']}/{address['prefixlen']}")
            for interface in json.loads(_run_ip(sid, self._namespace, "-json", "address", "show"))
            for address in interface.get("addr_info", ())
            if "local" in address and _normalize(address["local"]) == self._ip
            if not (self._may_be_on_loopback and interface["link_type"] == "loopback")
        ]


def _normalize(text: str) -> str:
    """Return the address as the kernel writes it, without a prefix length; "" if it is malformed."""
    try:
        return str(ip_address(text.partition("/")[0]))
    except ValueError:
        return ""


def _identify(text: str) -> set[Identity]:
    address = _normalize(text)
    return {Identity(f"ADDRESS={address}")} if address else set()


def has_link(sid: str, parameters: Mapping[str, str], interface: str) -> bool:
    """Whether the network interface exists, is up and has a carrier. Raises :class:`ServiceError`."""
    links = json.loads(_run_ip(sid, parameters.get("network_namespace", ""), "-json", "link", "show"))
    return any(
        interface in {link["ifname"], *link.get("altnames", ())} and "LOWER_UP" in link["flags"] for link in links
    )


def _has_route(sid: str, address: str) -> bool:
    """Whether the agent finds an interface for the address, by a route other than the default one."""
    wanted = ip_address(address)
    if any(wanted in ip_interface((own.ip, own.prefix_length)).network for own in netlink.list_all_addresses()):
        return True
    routes = json.loads(_run_ip(sid, "", "-json", f"-{wanted.version}", "route", "list", "match", address))
    return any(route["dst"] != "default" for route in routes)


def _run_ip(sid: str, namespace: str, *arguments: str) -> str:
    options = ("-netns", namespace) if namespace else ()
    command = ("ip", *options, *arguments)
    return run(sid, command, CALL_TIMEOUT_S).require_success(" ".join(command), sid)
