"""Authenticated messages between nodes, one per UDP datagram: an HMAC-SHA256 (RFC 2104), followed by JSON.

UDP is enough, because the protocol repeats requests and tolerates any loss, delay and duplication. A message contains
no secrets, so it is not encrypted. Pings and their answers have a key of their own, so that a monitor can send them
without being able to extend a lease.
"""

from __future__ import annotations

import hmac
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from hacore.linux.netlink import list_all_addresses
from hacore.linux.own_process import list_passed_sockets

MAC_BYTES = 32
MAX_DATAGRAM_BYTES = 8192
"""A longer datagram is cut, and so is not authentic. The longest message is a ``pong`` that names all nodes."""

Endpoint: TypeAlias = tuple[str, int]
"""An IP address and a port."""


class PeerMessage(Struct, frozen=True, omit_defaults=True):
    """A request (``ask``, ``ping``) or its answer (``agree`` or ``retry``, ``pong``)."""

    kind: Literal["ask", "agree", "retry", "ping", "pong"]
    sender: str
    receiver: str
    nonce: str
    """Chosen at random by each process that sends requests. An answer repeats it, so old answers are worthless."""
    number: int
    """Identifies the request; an answer repeats it."""
    sequence: int = 0
    """Grows with each ``ask`` of a process, also with a repeated one, so that a replay is recognised."""
    extended: tuple[str, ...] = ()
    """In a ``pong``: the nodes whose leases the sender is extending."""
    wants_round: bool = False
    """In a ``ping``: the CRM should begin its next round now."""
    failing_s: float = 0.0
    """In a ``pong`` from a machine of a pair: how long ago its etcd member and its disk last worked."""
    generation: int = 0
    """In a ``ping``: that of the sender's store. Such a *notice* is answered only by a CRM with a lower generation."""
    challenge: str = ""
    """Chosen at random by each CRM, which has not seen the sequences of its predecessor. An ``ask`` without it gets a
    ``retry`` with it."""


class PeerKeys(Struct, frozen=True, array_like=True):
    """The keys of a cluster. While one is empty, its messages are neither sent nor accepted."""

    lease: str
    ping: str
    notice: str = ""

    @classmethod
    def derive(cls, secret: str) -> PeerKeys:
        return cls(secret, secret and _sign(secret, b"ping").hex(), secret and _sign(secret, b"notice").hex())

    def select(self, message: PeerMessage) -> str:
        if message.generation:  # a notice can reset a machine
            return self.notice
        return self.ping if message.kind in {"ping", "pong"} else self.lease


class PeerSocket:
    """A socket on ``port`` (0: any free one) of all addresses, or with ``is_local`` of the loopback interface.

    A socket that systemd holds for that port is preferred. Raises OSError.
    """

    def __init__(self, get_keys: Callable[[], PeerKeys], port: int = 0, *, is_local: bool) -> None:
        self._get_keys = get_keys
        self._socket = _inherit_socket(port) or _bind_socket(port, is_local=is_local)
        self._is_dual_stack = self._socket.family == socket.AF_INET6
        self.port: int = self._socket.getsockname()[1]

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, message: PeerMessage, to: Endpoint) -> None:
        """Send a message without waiting. It is lost if the address is invalid or has no route."""
        body, (address, port) = msgspec.json.encode(message), to
        with suppress(OSError, ValueError):
            ip_address(address)  # a host name would be resolved, which may block
            mapped = f"::ffff:{address}" if self._is_dual_stack and ":" not in address else address
            if secret := self._get_keys().select(message):
                self._socket.sendto(_sign(secret, body) + body, socket.MSG_DONTWAIT, (mapped, port))

    def receive(self) -> tuple[PeerMessage, Endpoint] | None:
        """Wait for a datagram, and return its message and its source; None if it is not authentic."""
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            datagram, source = self._socket.recvfrom(MAX_DATAGRAM_BYTES)
            mac, body, keys = datagram[:MAC_BYTES], datagram[MAC_BYTES:], self._get_keys()
            for secret in filter(None, astuple(keys)):
                if hmac.compare_digest(mac, _sign(secret, body)):
                    message = msgspec.json.decode(body, type=PeerMessage)
                    return (message, source[:2]) if secret == keys.select(message) else None
        return None

    def close(self) -> None:
        self._socket.close()


def _inherit_socket(port: int) -> socket.socket | None:
    found = None
    for descriptor in list_passed_sockets():
        with suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as passed:
            # systemd sets this option, with which a UDP port is not exclusive (man 7 socket).
            passed.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
            if passed.getsockname()[1] == port:
                found = passed.dup()
    return found


def _bind_socket(port: int, *, is_local: bool) -> socket.socket:
    is_dual_stack = not is_local and socket.has_dualstack_ipv6()
    with socket.socket(socket.AF_INET6 if is_dual_stack else socket.AF_INET, socket.SOCK_DGRAM) as new:
        if is_dual_stack:
            new.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        new.bind(("127.0.0.1" if is_local else "", port))
        return new.dup()


def _sign(secret: str, body: bytes) -> bytes:
    return hmac.digest(secret.encode(), body, "sha256")


def has_carrier(address: str) -> bool:
    """Whether an interface with this address has a link. A network manager may remove the address with the link."""
    for own in list_all_addresses():
        if own.ip == address:
            with suppress(OSError):  # the interface is down
                return Path("/sys/class/net", socket.if_indextoname(own.interface), "carrier").read_text() == "1\n"
    return False


def find_addresses() -> list[str]:
    """Return the addresses of all interfaces that other machines may be able to reach."""
    addresses = (ip_address(it.ip) for it in list_all_addresses())
    return [str(address) for address in addresses if not (address.is_loopback or address.is_link_local)]
