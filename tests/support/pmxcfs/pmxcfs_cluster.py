"""The cluster file system of a fake Proxmox cluster, and its faults."""

from __future__ import annotations

import json
import os
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.daemon_deaths import check_not_killed
from tests.support.processes import compile_library
from tests.support.repository import ROOT

NODES = ("pve1", "pve2", "pve3")
LIBRARIES = ("libcpg.so.4", "libcmap.so.4")
MAX_WAIT_S = 20.0


class PmxcfsCluster:
    """Three processes of :mod:`tests.support.pmxcfs.fuse_pmxcfs`, with fakes for corosync's libraries and for
    systemctl."""

    def __init__(self, directory: Path, messages: str) -> None:
        self.directory, self.mount, self.bin_dir = directory, directory / "mount", directory / "programs"
        self.servers: dict[str, subprocess.Popen[str]] = {}
        self._cut_off: set[str] = set()
        self._clock_offset_s = 0.0
        self.bin_dir.mkdir()
        (directory / "messages").symlink_to(messages)
        for index, node in enumerate(NODES):
            (self.mount / node).mkdir(parents=True)
            (directory / f"nodelist.node.{index}.nodeid").write_bytes(struct.pack("I", index + 1))
            (directory / f"nodelist.node.{index}.name").write_text(f"{node}\0")
        for library in LIBRARIES:
            compile_library(
                f"-Wl,-soname,{library}", "-o", self.bin_dir / library, Path(__file__).with_name("fake_corosync.c")
            )
        self.set_unit_states("inactive", "inactive")

    def set_environment(self, setenv: Callable[[str, str], None]) -> None:
        """Let new processes use the fakes."""
        setenv("PATH", f"{self.bin_dir}:{os.environ['PATH']}")
        setenv("LD_LIBRARY_PATH", str(self.bin_dir))
        setenv("FAKE_COROSYNC", str(self.directory))

    def start(self, *nodes: str) -> bool:
        """Start pmxcfs on these nodes; False if it cannot mount in five tries, after which systemd gives up.

        Any lookup holds a dead mount for a moment.
        """
        is_up = all(any(self._try_start(node) for _ in range(5)) for node in nodes)
        self._synchronize()
        return is_up

    def _try_start(self, node: str) -> bool:
        words = [sys.executable, "-m", "tests.support.pmxcfs.fuse_pmxcfs", str(self.directory), node]
        pipe = subprocess.PIPE
        self.servers[node] = subprocess.Popen(words, cwd=ROOT, stdin=pipe, stdout=pipe, text=True)
        try:
            self._ask(node, "clock", self._clock_offset_s)
        except (BrokenPipeError, json.JSONDecodeError):
            self.kill(node)
            return False
        return True

    def kill(self, *nodes: str) -> None:
        """Send SIGKILL to pmxcfs. Pending calls fail, and a dead mount remains."""
        for node in self.servers.keys() & nodes:
            with suppress(BrokenPipeError), self.servers.pop(node) as server:  # waits for its exit
                server.kill()
        self._publish_members()

    def stop(self, *nodes: str) -> None:
        """End pmxcfs like the real one after SIGTERM: with all messages applied, and a lazy unmount."""
        self._pause(MAX_WAIT_S)
        self.kill(*nodes)
        self._pause(0)
        self.unmount(*nodes)

    def unmount(self, *nodes: str) -> None:
        for node in nodes:
            subprocess.run(["fusermount3", "-u", "-z", "-q", self.mount / node], check=False)

    def read_version(self, node: str = NODES[0]) -> int:
        """Return the number of changes that a node has stored."""
        return self._ask(node, "clock", self._clock_offset_s)[0]

    def path(self, node: str, name: str = "hacore") -> Path:
        """Return the path of a store on a node."""
        return self.mount / node / "priv" / name

    def configure_store(self, directory: Path) -> None:
        """Write a hacore.toml that selects a store on the first node."""
        directory.mkdir(exist_ok=True)
        (directory / "hacore.toml").write_text(f'[store]\nengine = "pmxcfs"\npath = "{self.path("pve1")}"\n')

    def advance_clocks(self, duration_s: float) -> None:
        self._clock_offset_s += duration_s
        for node in self.servers:
            self._ask(node, "clock", self._clock_offset_s)

    def control(self, *, wait_s: float = 0.0, call: str = "rename", **commands: str) -> None:
        """Send commands of :mod:`tests.support.pmxcfs.fuse_pmxcfs` to nodes. After cut and heal, writes wait
        ``wait_s``."""
        arguments: dict[str, list[object]] = {"hold": [call], "cut_at_rename": [wait_s]}
        for command, node in commands.items():
            if changes_members := command in {"cut", "heal"}:
                self._pause(MAX_WAIT_S)
            self._ask(node, command, *arguments.get(command, []))
            if changes_members:
                self._cut_off = self._cut_off | {node} if command == "cut" else self._cut_off - {node}
                self._synchronize(wait_s)

    def _ask(self, node: str, *command: object) -> list[int]:
        server = self.servers[node]
        assert server.stdin
        assert server.stdout
        print(json.dumps(command), file=server.stdin, flush=True)
        return list(json.loads(server.stdout.readline()))

    def _pause(self, wait_s: float) -> None:
        for node in [*self.servers] * 2:  # the second time applies what later nodes have sent meanwhile
            self._ask(node, "pause", wait_s)

    def _synchronize(self, wait_s: float = 0.0) -> None:
        """Give all members the database with the highest version, then the latest change, then the lowest node id."""
        self._pause(MAX_WAIT_S)
        members = self._publish_members()
        leader = max(members, key=lambda node: self._ask(node, "pause", MAX_WAIT_S), default="")
        for node in members:
            self._ask(node, "join", str(self.directory / f"{leader}.db"))
        self._pause(wait_s)

    def _publish_members(self) -> list[str]:
        members = sorted(self.servers.keys() - self._cut_off)
        nodes = {node: {"id": number, "online": int(node in members)} for number, node in enumerate(NODES, 1)}
        group = b"".join(struct.pack("3I", nodes[node]["id"], self.servers[node].pid, 0) for node in members)
        for name, content in (("group", group), ("nodelist", json.dumps(nodes).encode())):
            (self.directory / "next").write_bytes(content)
            (self.directory / "next").rename(self.directory / name)
        return members

    def set_unit_states(self, *states: str) -> None:
        """Set the states that systemd reports for the units of Proxmox's HA manager."""
        program = self.bin_dir / "systemctl"
        program.write_text("#!/bin/sh\n" + "".join(f"echo {state}\n" for state in states))
        program.chmod(0o755)


@contextmanager
def pmxcfs_cluster(directory: Path) -> Iterator[PmxcfsCluster]:
    """Run the cluster's processes until the context ends."""
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as messages:  # in memory, because they are no disk writes
        cluster = PmxcfsCluster(directory, messages.name)
        try:
            assert cluster.start(*NODES)
            yield cluster
            for server in cluster.servers.values():
                check_not_killed("pmxcfs", server)
        finally:
            cluster.kill(*NODES)
            cluster.unmount(*NODES)
