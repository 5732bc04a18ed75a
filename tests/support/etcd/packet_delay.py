"""Delay the packets that this network namespace sends: ``python packet_delay.py SECONDS SOURCE DESTINATION...``.

Not every kernel has netem. So routes lead into a TUN device, and this process sends the packets on through eth0.
It prints a line when the routes are set, and exits when its input is closed. The device and its routes end with it.
"""

import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000  # linux/if_tun.h


def open_tunnel(source: str, destinations: list[str]) -> int:
    tunnel = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tunnel, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI))
    Path("/proc/sys/net/ipv4/conf/eth0/rp_filter").write_text("2")  # answers do not come in through the tunnel
    routes = "".join(f"route add {destination} dev delay src {source}\n" for destination in destinations)
    subprocess.run(["ip", "-batch", "-"], input=f"link set delay up\n{routes}", text=True, check=True)
    return tunnel


def relay(tunnel: int, delay_s: float) -> None:
    cable = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    cable.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
    cable.setblocking(False)
    queue: deque[tuple[float, bytes]] = deque()
    while True:
        readable, _, _ = select.select([0, tunnel], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)
        if 0 in readable:
            return
        if readable and (packet := os.read(tunnel, 65536))[0] >> 4 == 4:  # the kernel also sends IPv6 of its own
            queue.append((time.monotonic() + delay_s, packet))
        while queue and queue[0][0] <= time.monotonic():
            _, packet = queue.popleft()
            with suppress(OSError):  # the cable may be unplugged
                cable.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))


if __name__ == "__main__":
    delay, own_address, *addresses = sys.argv[1:]
    device = open_tunnel(own_address, addresses)
    with suppress(PermissionError):  # a busy machine must not add to the delay
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    print(flush=True)
    relay(device, float(delay))
