"""The addresses and sockets of this network namespace (man 7 rtnetlink, man 7 sock_diag).

The kernel is asked directly, because a ``proc`` service must not need iproute2. All functions raise OSError.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import ip_address

from msgspec import Struct
from msgspec.structs import astuple

from hacore.linux import procfs
from hacore.linux.process_search import list_sockets
from hacore.linux.tasks import share_calls

_HEADER = struct.Struct("IHHII")
_NLMSG_ERROR, _NLMSG_DONE, _DUMP_REQUEST, _ACKNOWLEDGED_REQUEST = 2, 3, 0x301, 0x5
_SOCK_DESTROY, _ANY = 21, 0xFFFFFFFF
_RTM_GETADDR, _IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO, _IFA_F_PERMANENT, _RT_SCOPE_LINK = 22, 1, 2, 6, 0x80, 253
_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _ESTABLISHED = 4, 20, 1 << 1
_SHOW_NAME_PEER_UID, _UNIX_DIAG_NAME, _UNIX_DIAG_PEER, _UNIX_DIAG_UID = 0x45, 0, 2, 7
_SHOW_TCP_INFO, _INET_DIAG_INFO = 0x02, 2
_IFA_F_SECONDARY, _IFA_F_DADFAILED, _IFA_F_TENTATIVE = 0x01, 0x08, 0x40
_RTM_GETLINK, _IFLA_ADDRESS, _IFLA_IFNAME, _IFF_LOWER_UP = 18, 1, 3, 0x10000
_ADDRESS_BYTES = {socket.AF_INET: 4, socket.AF_INET6: 16}
_NLM_F_DUMP_INTR = 0x10
_DUMP_TRIES = 10


class InterfaceAddress(Struct, frozen=True):
    """An address of the interface with this index."""

    ip: str
    prefix_length: int
    interface: int
    is_static: bool
    """Whether it does not expire, and other networks can reach it."""
    can_expire: bool
    created: int
    """When it was added, in ticks since the boot. The kernel lists only IPv4 addresses in that order."""
    is_primary: bool
    """Whether it is the first IPv4 address of its subnet on that interface."""
    is_tentative: bool
    """Whether IPv6's duplicate address detection has not passed yet."""
    is_duplicate: bool
    """Whether that detection has found the address on another machine."""


class Link(Struct, frozen=True):
    """A network interface."""

    index: int
    name: str
    has_carrier: bool
    """Whether it is up, and has a carrier."""
    hardware_type: int
    """One of the constants ARPHRD in linux/if_arp.h."""
    hardware_address: bytes


class UnixServer(Struct, frozen=True):
    """The end of a connection that a server has accepted."""

    path: str
    inode: int
    uid: int


class TcpConnection(Struct, frozen=True):
    """The addresses and ports of a TCP socket, and the interface to which it is bound."""

    source: bytes
    source_port: int
    target: bytes
    target_port: int
    interface: int = 0


class TcpSocket(Struct, frozen=True):
    """A TCP socket. Its ``inode`` is 0 once it is closed."""

    connection: TcpConnection
    state: int
    unsent_bytes: int
    inode: int


def list_all_addresses() -> list[InterfaceAddress]:
    """Return the addresses of all interfaces, in the order of these."""
    addresses = []
    for family in _ADDRESS_BYTES:  # in one dump of both, the kernel would not report a change at the end of the first
        messages = _dump_addresses(family)
        # A kernel without IPv6 answers that request with all other families.
        addresses += [_parse_address(message) for message in messages if message[0] == family]
    return sorted(addresses, key=lambda address: address.interface)


def _dump_addresses(family: int) -> list[bytes]:
    """Return the messages about addresses, once two dumps in a row agree. Raises InterruptedError if none do."""
    # The kernel removes an address before it counts that as a change. A dump in between can skip another address, and
    # has no warning. But the next dump lacks the removed address, so the two differ.
    request = struct.pack("B7x", family)
    previous = _read_consistent_dump(_RTM_GETADDR, request)
    for _ in range(_DUMP_TRIES):
        messages = _read_consistent_dump(_RTM_GETADDR, request)
        if messages == previous:
            return messages
        previous = messages
    raise InterruptedError(errno.EINTR, "netlink: the addresses have changed each time that they were read")


def _parse_address(message: bytes) -> InterfaceAddress:
    family, prefix_length, flags, scope, interface = struct.unpack_from("BBBBI", message)
    attributes = parse_attributes(message[8:])
    can_expire = not flags & _IFA_F_PERMANENT
    return InterfaceAddress(
        socket.inet_ntop(family, attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS]),
        prefix_length,
        interface,
        is_static=not can_expire and scope < _RT_SCOPE_LINK,
        can_expire=can_expire,
        created=int.from_bytes(attributes.get(_IFA_CACHEINFO, b"")[8:12], sys.byteorder),
        is_primary=family == socket.AF_INET and not flags & _IFA_F_SECONDARY,
        is_tentative=bool(flags & _IFA_F_TENTATIVE),
        is_duplicate=bool(flags & _IFA_F_DADFAILED),
    )


def _read_consistent_dump(request_type: int, request: bytes) -> list[bytes]:
    """Return the messages of a dump of rtnetlink, which is repeated if its subject has changed meanwhile."""
    for _ in range(_DUMP_TRIES - 1):
        with suppress(InterruptedError):
            return list(ask_kernel(socket.NETLINK_ROUTE, request_type, request))
    return list(ask_kernel(socket.NETLINK_ROUTE, request_type, request))


def read_links() -> dict[int, Link]:
    """Return all interfaces by their indexes."""
    links = {}
    for message in _read_consistent_dump(_RTM_GETLINK, bytes(16)):
        hardware_type, index, flags = struct.unpack_from("2xHiI", message)
        attributes = parse_attributes(message[16:])
        name = os.fsdecode(attributes[_IFLA_IFNAME].rstrip(b"\0"))
        has_carrier = bool(flags & _IFF_LOWER_UP)
        links[index] = Link(index, name, has_carrier, hardware_type, attributes.get(_IFLA_ADDRESS, b""))
    return links


@share_calls
def list_unix_servers() -> dict[int, UnixServer]:
    """Return the server of each connection, by the inode of the client's socket."""
    request = struct.pack("BBHIIIII", socket.AF_UNIX, 0, 0, _ESTABLISHED, 0, _SHOW_NAME_PEER_UID, 0, 0)
    servers = {}
    for message in ask_kernel(_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, request):
        attributes = parse_attributes(message[16:])
        if _UNIX_DIAG_NAME in attributes and _UNIX_DIAG_PEER in attributes:  # it has the name of its listener
            path = os.fsdecode(attributes[_UNIX_DIAG_NAME]).rstrip("\0").replace("\0", "@")
            numbers = message[4:8] + attributes[_UNIX_DIAG_PEER] + attributes[_UNIX_DIAG_UID]
            inode, client, uid = struct.unpack("III", numbers)
            servers[client] = UnixServer(path, inode, uid)
    return servers


def list_tcp_sockets(states: Collection[int]) -> Iterator[TcpSocket]:
    """Yield the sockets in the given states of include/net/tcp_states.h. Needs the kernel's module tcp_diag."""
    mask = sum(1 << state for state in states)
    for family, size in _ADDRESS_BYTES.items():
        request = struct.pack("=BB2xI48x", family, socket.IPPROTO_TCP, mask)
        for message in ask_kernel(_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, request):
            state, source_port, target_port, source, target = struct.unpack_from("!xB2xHH16s16s", message)
            interface, unsent_bytes, inode = struct.unpack_from("=40xI16xI4xI", message)
            connection = TcpConnection(source[:size], source_port, target[:size], target_port, interface)
            yield TcpSocket(connection, state, unsent_bytes, inode)


def read_sent_bytes() -> dict[int, int]:
    """Return by inode how many bytes of each established TCP connection its peer has acknowledged. Needs tcp_diag."""
    sent = {}
    for family in _ADDRESS_BYTES:
        request = struct.pack("=BBBxI48x", family, socket.IPPROTO_TCP, _SHOW_TCP_INFO, _ESTABLISHED)
        for message in ask_kernel(_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, request):
            (inode,) = struct.unpack_from("=68xI", message)
            if tcp_info := parse_attributes(message[72:]).get(_INET_DIAG_INFO):
                (sent[inode],) = struct.unpack_from("=120xQ", tcp_info)  # tcpi_bytes_acked in linux/tcp.h
    return sent


def abort_connection(connection: TcpConnection) -> None:
    """Discard the connection's data, as a reset would. Needs root, and a kernel with CONFIG_INET_DIAG_DESTROY."""
    source, source_port, target, target_port, interface = astuple(connection)
    [family] = (family for family, size in _ADDRESS_BYTES.items() if size == len(target))
    endpoints = struct.pack("!HH16s16s", source_port, target_port, source, target)
    request = struct.pack("=BB2xI36s3I", family, socket.IPPROTO_TCP, _ANY, endpoints, interface, _ANY, _ANY)
    list(ask_kernel(_NETLINK_SOCK_DIAG, _SOCK_DESTROY, request, _ACKNOWLEDGED_REQUEST))


def ask_kernel(protocol: int, request_type: int, request: bytes, flags: int = _DUMP_REQUEST) -> Iterator[bytes]:
    """Send a request, and yield the messages of the answer without their headers.

    Raises InterruptedError if a change between the portions of a long dump may have hidden other entries.
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), request_type, flags, 0, 0) + request)
        data = b""
        while True:
            data = data or kernel.recv(65536)
            size, answer_type, answer_flags, *_ = _HEADER.unpack_from(data)
            if answer_flags & _NLM_F_DUMP_INTR:
                raise InterruptedError(errno.EINTR, "netlink: the list has changed while it was read")
            message, data = data[_HEADER.size : size], data[_align(size) :]
            if answer_type in {_NLMSG_ERROR, _NLMSG_DONE}:
                if number := -struct.unpack_from("i", message)[0]:
                    raise OSError(number, f"netlink: {os.strerror(number)}")
                return
            yield message


def parse_attributes(data: bytes) -> dict[int, bytes]:
    """Return the values of a message's attributes, by type."""
    attributes = {}
    while data:
        size, attribute = struct.unpack_from("HH", data)
        attributes[attribute], data = data[4:size], data[_align(size) :]
    return attributes


def _align(size: int) -> int:
    return (size + 3) & ~3


_CLOSING_STATES = {4, 9, 11}  # FIN_WAIT1, LAST_ACK, CLOSING
_LISTEN = 10


def list_server_ports() -> set[tuple[bytes, int]]:
    """Return the addresses and ports that listen in this network namespace. Raises OSError."""
    return {(sock.connection.source, sock.connection.source_port) for sock in _list_sockets({_LISTEN})}


def find_orphaned_connections(former_ports: Collection[tuple[bytes, int]] = ()) -> set[TcpConnection]:
    """Return the connections that no process has open any more, but whose data for other machines is still pending.

    A service that reaches its storage without the kernel's file systems (librbd, libiscsi, S3, a database) leaves its
    pending writes there. So does the kernel's NBD client when a request times out. The writes would arrive when the
    network returns.

    A connection to a port that listens, or to one of ``former_ports``, is left out: it has the answer of a server, and
    is no write.
    """
    # Such a write of a storage client in user space once overwrote the successor's data after an ordinary move.
    closing = [sock for sock in _list_sockets(_CLOSING_STATES) if sock.unsent_bytes > 1]  # the FIN counts as a byte
    listening = list_server_ports().union(former_ports) if closing else ()
    writers = [sock for sock in closing if not _is_accepted(sock.connection, listening) and _is_remote(sock.connection)]
    open_sockets = list_sockets(procfs.pids()) if any(sock.inode for sock in writers) else set()
    return {sock.connection for sock in writers if sock.inode not in open_sockets}


def _is_accepted(connection: TcpConnection, listening: Collection[tuple[bytes, int]]) -> bool:
    """Whether a listener covers the connection's own end. Any user can listen on its port at another address."""
    addresses = connection.source, bytes(len(connection.source))
    return any((address, connection.source_port) in listening for address in addresses)


def describe_peer(connection: TcpConnection) -> str:
    """Return the address and port of the connection's other end."""
    return f"{ip_address(connection.target)} port {connection.target_port}"


def _list_sockets(states: set[int]) -> list[TcpSocket]:
    try:
        return list(list_tcp_sockets(states))
    except OSError:  # the kernel lacks tcp_diag; its tables take a hundred times as long
        return [sock for sock in _read_tables() if sock.state in states]


def _read_tables() -> Iterator[TcpSocket]:
    for table in ("tcp", "tcp6"):
        for line in procfs.read_text(f"/proc/net/{table}").splitlines()[1:]:
            _, local, remote, state, queues, _, _, _, _, inode, *_ = line.split()
            connection = TcpConnection(*_parse_endpoint(local), *_parse_endpoint(remote))
            yield TcpSocket(connection, int(state, 16), int(queues.partition(":")[0], 16), int(inode))


def _is_remote(connection: TcpConnection) -> bool:
    return connection.source != connection.target and not ip_address(connection.target).is_loopback


def _parse_endpoint(text: str) -> tuple[bytes, int]:
    address, port = text.split(":")
    words = struct.iter_unpack("!I", bytes.fromhex(address))
    return b"".join(struct.pack("=I", word) for (word,) in words), int(port, 16)
