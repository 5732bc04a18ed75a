"""The network of test machines: namespaces joined by a bridge, and ways to partition them."""

from __future__ import annotations

import fcntl
import os
import random
import socket
import struct
import subprocess
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from itertools import count

from tests.support.etcd import packet_delay
from tests.support.needs import needs
from tests.support.processes import run_captured, run_command

needs_namespaces = needs("ip", "nft", namespaces=True)

SIOCGIFFLAGS, SIOCSIFFLAGS, IFF_UP = 0x8913, 0x8914, 1  # man 7 netdevice
_net_numbers = count()
"""How many networks this process has created."""


class Network:
    """``size`` namespaces with an address each. Names and addresses are unique on this machine."""

    def __init__(self, size: int) -> None:
        pid, made = os.getpid(), next(_net_numbers)
        self.bridge, self.subnet = _add_bridge()
        self.names = [f"hn{pid}n{made}x{number}" for number in range(size)]
        self._cables = [f"hv{pid}n{made}x{number}" for number in range(size)]
        self._switch = ""
        self._vlan = ""
        self._relays: list[subprocess.Popen[bytes]] = []
        self.outside = f"{self.subnet}.254"
        """The address of this process for all of them."""
        _ip(f"addr add {self.outside}/24 dev {self.bridge}")
        for number, (name, cable) in enumerate(zip(self.names, self._cables, strict=True)):
            _ip(f"netns add {name}", f"link add {cable} type veth peer name eth0 netns {name}")
            _ip(f"link set {cable} master {self.bridge} up")
            _ip("link set lo up", "link set eth0 up", f"addr add {self.address(number)}/24 dev eth0", namespace=name)

    def add_second_network(self) -> None:
        """Connect the namespaces by another bridge, which is in a namespace of its own."""
        self._switch = f"{self.bridge}s"
        _ip(f"netns add {self._switch}")
        _ip("link add switch type bridge", "link set switch up", namespace=self._switch)
        for number, (name, cable) in enumerate(zip(self.names, self._cables, strict=True)):
            plug = f"link add {cable} type veth peer name eth1 netns {name}", f"link set {cable} master switch up"
            _ip(*plug, namespace=self._switch)
            _ip("link set eth1 up", f"addr add 192.0.2.{number + 1}/24 dev eth1", namespace=name)

    def add_vlan(self) -> str:
        """Return a second subnet on the same cables, such as 100.64.1, in which this process has the number 254."""
        _, self._vlan = _add_bridge()  # that bridge only reserves the subnet
        _ip(f"addr add {self._vlan}.254/24 dev {self.bridge}")
        return self._vlan

    @contextmanager
    def remove_from_vlan(self, number: int) -> Iterator[None]:
        """Let the switch drop what it sends in that subnet. Its carrier stays, and a boot changes nothing."""
        cable = self._cables[number]
        chain = f"type filter hook ingress device {cable} priority 0;\nip saddr {self._vlan}.0/24 drop"
        run_command("nft", "-f", "-", input=f"table netdev {cable} {{\nchain in {{\n{chain}\n}}\n}}\n", text=True)
        try:
            yield
        finally:
            run_command("nft", "delete", "table", "netdev", cable)

    def add_tap(self, number: int, link: int = 0) -> None:
        """Leave its address and its cable to a virtual machine, which uses tap0 there; tap1 for the second network."""
        plugs = (f"link set {device}{link} master hub{link} up" for device in ("eth", "tap"))
        devices = f"link add hub{link} up type bridge", f"tuntap add tap{link} mode tap"
        _ip(f"addr flush dev eth{link}", *devices, *plugs, namespace=self.names[number])

    def unplug_second(self, number: int) -> None:
        """Unplug its cable of the second network, if there is one."""
        if self._switch:
            _ip(f"link set {self._cables[number]} down", namespace=self._switch)

    def address(self, number: int) -> str:
        return f"{self.subnet}.{number + 1}"

    def command_prefix(self, number: int) -> list[str]:
        """Return the prefix of a command that runs there."""
        return ["ip", "netns", "exec", self.names[number]]

    def drop(self, receiver: int, sources: Collection[int]) -> None:
        """Drop all packets from ``sources`` to ``receiver``."""
        self._filter(receiver, "\n".join(f"ip saddr {self.address(source)} drop" for source in sources))

    def drop_all(self, receiver: int) -> None:
        """Drop all frames to ``receiver``, which keeps its carrier."""
        self._filter(receiver, "drop")

    def drop_port(self, receiver: int, port: int) -> None:
        """Drop all packets to a TCP port of ``receiver``."""
        self._filter(receiver, f"tcp dport {port} drop")

    def drop_datagrams(self, receiver: int, source_port: int) -> None:
        """Drop all packets from a UDP port to ``receiver``."""
        self._filter(receiver, f"udp sport {source_port} drop")

    def drop_data(self, receiver: int) -> None:
        """Let TCP connections to ``receiver`` open, but deliver neither data nor their end.

        The answer to a FIN would restart the timers that the sender's kernel has stopped at the close.
        """
        self._filter(receiver, "ip protocol tcp ip length > 60 drop\ntcp flags & fin == fin drop")

    def drop_large_answers(self, sender: int) -> None:
        """Drop the large packets from ``sender`` to this process, as a link with too small an MTU does."""
        rule = f"ip daddr {self.outside} meta length > 1400 drop"
        self._nft(sender, f"table ip parted {{\nchain out {{\ntype filter hook output priority 0;\n{rule}\n}}\n}}\n")

    def lose_packets(self, percent: int) -> None:
        """Drop that share of the packets between the namespaces, at random."""
        for receiver in range(len(self.names)):
            self._filter(receiver, f"ip saddr != {self.outside} numgen random mod 100 < {percent} drop")

    def delay_packets(self, round_trip_s: float) -> None:
        """Delay the packets between the namespaces, by half of the round trip in each direction."""
        addresses = [self.address(number) for number in range(len(self.names))]
        for number, own in enumerate(addresses):
            command = [*self.command_prefix(number), sys.executable, "-I", "-S", packet_delay.__file__]
            arguments = [str(round_trip_s / 2), own, *(address for address in addresses if address != own)]
            relay = subprocess.Popen([*command, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            self._relays.append(relay)
            assert relay.stdout
            assert relay.stdout.readline(), "cannot delay packets"

    def _end_delay(self) -> None:
        while self._relays:
            self._relays.pop().communicate()

    def _filter(self, receiver: int, rules: str) -> None:
        chain = f"chain in {{\ntype filter hook ingress device eth0 priority 0;\n{rules}\n}}"
        self._nft(receiver, f"table netdev parted {{\n{chain}\n}}\n")

    def isolate(self, number: int) -> None:
        """Partition one from the others in both directions; all are still reachable from outside."""
        others = [other for other in range(len(self.names)) if other != number]
        self.drop(number, others)
        for other in others:
            self.drop(other, [number])

    def unplug(self, number: int) -> None:
        """Unplug its network cable."""
        _set_link(self._cables[number], is_up=False)

    def plug(self, number: int) -> None:
        """Plug its network cable in again."""
        _set_link(self._cables[number], is_up=True)

    def heal(self) -> None:
        """End all faults."""
        for cable in self._cables:
            _set_link(cable, is_up=True)
        if self._switch:
            _ip(*(f"link set {cable} up" for cable in self._cables), namespace=self._switch)
        self._end_delay()
        for number in range(len(self.names)):
            self.end_drops(number)

    def end_drops(self, number: int) -> None:
        """Remove its filters."""
        script = "".join(f"table {family} parted {{}}\ndelete table {family} parted\n" for family in ("netdev", "ip"))
        self._nft(number, script)

    def close(self) -> None:
        """Remove the network."""
        self._end_delay()
        for name in filter(None, (*self.names, self._switch)):
            _ip(f"netns del {name}")
        _ip(f"link del {self.bridge}")
        if self._vlan:
            _ip(f"link del hb{self._vlan}")

    def _nft(self, number: int, script: str) -> None:
        run_command(*self.command_prefix(number), "nft", "-f", "-", input=script, text=True)


def _add_bridge() -> tuple[str, str]:
    """Return a new bridge and its subnet. It is named after the subnet, so that no two processes get the same one."""
    rng = random.SystemRandom()
    while True:
        subnet = f"100.{rng.randrange(64, 128)}.{rng.randrange(256)}"
        command = ["ip", "link", "add", f"hb{subnet}", "up", "type", "bridge"]
        done = run_captured(command)
        if not done.returncode:
            return f"hb{subnet}", subnet
        assert "File exists" in done.stderr, done.stderr


def _set_link(device: str, *, is_up: bool) -> None:
    """Start no program, because on a busy machine that would lengthen an outage by seconds."""
    with socket.socket() as control:
        name, flags = struct.unpack("16sH22x", fcntl.ioctl(control, SIOCGIFFLAGS, struct.pack("40s", device.encode())))
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", name, flags | IFF_UP if is_up else flags & ~IFF_UP))


def _ip(*lines: str, namespace: str = "") -> None:
    where = ["-n", namespace] if namespace else []
    run_command("ip", *where, "-batch", "-", input="\n".join([*lines, ""]), text=True)
