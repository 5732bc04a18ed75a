"""TCP connections that no process has open any more, but whose data the kernel still tries to deliver.

A service that reaches its storage without the kernel's file systems (librbd, libnfs, S3, a database) leaves its pending
writes there. They would arrive when the network returns. See man 7 sock_diag.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from ipaddress import ip_address

from hacore.linux import netlink, procfs

_CLOSING_STATES = {"04", "09", "0B"}  # FIN_WAIT1, LAST_ACK, CLOSING


def abort_orphaned_connections() -> None:
    """Discard the data that they have for other machines, as a reset would.

    Raises OSError if that fails: it takes root, and a kernel with CONFIG_INET_DIAG_DESTROY.
    """
    for family, table in ((socket.AF_INET, "tcp"), (socket.AF_INET6, "tcp6")):
        for endpoints in _find_orphans(table):
            # The table omits the interface to which a socket may be bound.
            interfaces = (0, *(index for index, _ in socket.if_nameindex()))
            is_destroyed = any(netlink.abort_connection(family, endpoints, interface) for interface in interfaces)
            if not is_destroyed and endpoints in _find_orphans(table):
                raise OSError("the kernel cannot abort connections; load its module tcp_diag")


def _find_orphans(table: str) -> Iterator[bytes]:
    """Yield the ports and addresses of each, as in struct inet_diag_sockid."""
    for line in (procfs.read_file(f"/proc/net/{table}") or b"").decode().splitlines()[1:]:
        _, local, remote, state, queues, _, _, _, _, inode, *_ = line.split()
        if state in _CLOSING_STATES and inode == "0" and int(queues.partition(":")[0], 16) > 1:  # the FIN counts, too
            (source, source_port), (target, target_port) = _parse_endpoint(local), _parse_endpoint(remote)
            if source != target and not ip_address(target).is_loopback:
                yield struct.pack("!HH16s16s", source_port, target_port, source, target)


def _parse_endpoint(text: str) -> tuple[bytes, int]:
    address, port = text.split(":")
    words = struct.iter_unpack("!I", bytes.fromhex(address))
    return b"".join(struct.pack("=I", word) for (word,) in words), int(port, 16)
