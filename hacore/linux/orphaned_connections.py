"""TCP connections that no process has open any more, but whose data the kernel still tries to deliver.

A service that reaches its storage without the kernel's file systems (librbd, libiscsi, S3, a database) leaves its
pending writes there. So does the kernel's NBD client when a request times out. The writes would arrive when the network
returns. See man 7 sock_diag.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterator
from ipaddress import ip_address

from hacore.linux import netlink, procfs
from hacore.linux.netlink import Connection, TcpSocket
from hacore.linux.process_search import list_sockets

_CLOSING_STATES = {4, 9, 11}  # FIN_WAIT1, LAST_ACK, CLOSING
_LISTEN = 10


def list_server_ports() -> set[int]:
    """Return the ports that listen in this network namespace. Raises OSError."""
    return {it.connection.source_port for it in _list_sockets({_LISTEN})}


def find_orphaned_connections(former_ports: Collection[int] = ()) -> set[Connection]:
    """Return those of this network namespace that have data for other machines. Raises OSError.

    A connection to a port that listens, or to one of ``former_ports``, is left out: it has the answer of a server, and
    is no write.
    """
    sockets = _list_sockets({_LISTEN, *_CLOSING_STATES})
    listening = {*former_ports, *(it.connection.source_port for it in sockets if it.state == _LISTEN)}
    closing = (it for it in sockets if it.state in _CLOSING_STATES and it.unsent_bytes > 1)  # the FIN counts, too
    writers = [it for it in closing if it.connection.source_port not in listening and _is_remote(it.connection)]
    open_sockets = list_sockets(procfs.pids()) if any(it.inode for it in writers) else set()
    return {it.connection for it in writers if it.inode not in open_sockets}


def describe_peer(connection: Connection) -> str:
    """Return the address and port of its other end."""
    return f"{ip_address(connection.target)} port {connection.target_port}"


def _list_sockets(states: set[int]) -> list[TcpSocket]:
    try:
        return list(netlink.list_tcp_sockets(states))
    except OSError:  # the kernel lacks tcp_diag; its tables take a hundred times as long
        return [it for it in _read_tables() if it.state in states]


def _read_tables() -> Iterator[TcpSocket]:
    for table in ("tcp", "tcp6"):
        for line in (procfs.read_file(f"/proc/net/{table}") or b"").decode().splitlines()[1:]:
            _, local, remote, state, queues, _, _, _, _, inode, *_ = line.split()
            connection = Connection(*_parse_endpoint(local), *_parse_endpoint(remote))
            yield TcpSocket(connection, int(state, 16), int(queues.partition(":")[0], 16), int(inode))


def _is_remote(connection: Connection) -> bool:
    return connection.source != connection.target and not ip_address(connection.target).is_loopback


def _parse_endpoint(text: str) -> tuple[bytes, int]:
    address, port = text.split(":")
    words = struct.iter_unpack("!I", bytes.fromhex(address))
    return b"".join(struct.pack("=I", word) for (word,) in words), int(port, 16)
