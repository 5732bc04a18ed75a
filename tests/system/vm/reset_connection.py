"""Reset the other end of a TCP connection of this machine: ``reset_connection.py OWN:PORT OTHER:PORT``.

A reset counts only with the next expected sequence number, which the other end states in its answer to a SYN
(RFC 5961, section 4). ``connect`` cannot send that SYN while this machine still has its own end.
"""

import socket
import struct
import sys

SYN, RST = 0x02, 0x04
IP_HEADER_BYTES = 20


def send(raw: socket.socket, hosts: bytes, ports: tuple[int, int], flag: int, sequence: int) -> None:
    header = struct.pack("!HHI4xBB2x", *ports, sequence, 5 << 4, flag)  # up to the checksum; all of it has 5 words
    checksum = -(int.from_bytes(hosts + header) + socket.IPPROTO_TCP + 20) % 0xFFFF
    raw.send(header + struct.pack("!H2x", checksum))


def reset(own: str, other: str) -> None:
    (own_host, own_port), (other_host, other_port) = own.split(":"), other.split(":")
    hosts, ports = socket.inet_aton(own_host) + socket.inet_aton(other_host), (int(own_port), int(other_port))
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
        raw.connect((other_host, 0))
        send(raw, hosts, ports, SYN, 0)
        while True:
            source_port, target_port, expected = struct.unpack_from("!HH4xI", raw.recv(100), IP_HEADER_BYTES)
            if (target_port, source_port) == ports:
                return send(raw, hosts, ports, RST, expected)


if __name__ == "__main__":
    reset(*sys.argv[1:])
