"""A local cluster of real processes for tests: `hacore local up`, services with an overlap detector, and faults."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from hacore.admin.api.node_queries import LocalClusterError, call_cluster
from hacore.admin.machine.first_documents import create
from hacore.core.protocol.store_requests import Committed
from hacore.node.config.machine import open_store
from hacore_lab.local.demo import SERVICES
from hacore_lab.local.emulated_cluster import NODE_VARIABLE
from tests.support.cluster_operator import Operator
from tests.support.clusters.nodes import MAX_WAIT_S, Event, HacoreNodes, Nodes
from tests.support.daemon_deaths import DaemonDeaths
from tests.support.processes import run_captured, signal_all
from tests.support.repository import ROOT

PATIENT_TIMING = {"round_s": 0.5, "monitor_s": 1.0, "call_timeout_s": 2.0, "hardware_s": 10.0, "offline_s": 20.0}
"""Quick rounds, and deadlines that even a busy machine meets. A test that waits for a deadline uses the demo's timing,
and is marked ``timed``."""


def operate(directory: Path, describe: Callable[[], str] = str) -> Operator:
    """Return an operator who runs each command as a process, with the configuration in this directory."""
    return Operator(
        lambda words: run_captured(hacore_command(directory, *words), timeout=MAX_WAIT_S, cwd=ROOT), describe
    )


def hacore_command(directory: Path, *words: str) -> list[str]:
    return [sys.executable, "-m", "hacore", "-C", str(directory), *words]


def find_processes(directory: Path) -> list[int]:
    """Return the living processes of the cluster in a directory, found by their environment or command line."""
    place = os.fsencode(directory)
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = (entry / "cmdline").read_bytes().split(b"\0")
            variables = (entry / "environ").read_bytes().split(b"\0")
            if place in words or any(
                each.startswith(b"%s=%s/" % (NODE_VARIABLE.encode(), place)) for each in variables
            ):
                found.append(int(entry.name))
    return found


def kill_processes(directory: Path) -> list[int]:
    """Kill all processes of the cluster in a directory, and return them."""
    found = left = find_processes(directory)
    until_s = time.monotonic() + MAX_WAIT_S
    while left:
        assert time.monotonic() < until_s, f"SIGKILL does not end {left}"
        signal_all(left, signal.SIGKILL)
        time.sleep(0.02)
        left = find_processes(directory)
    return found


class ProcessNodes(Nodes):
    """Nodes that are trees of processes, with the emulated hardware of a local cluster."""

    def __init__(self, tmp_path: Path, boot_s: float) -> None:
        super().__init__(tmp_path, boot_s)
        self.stderr_path = tmp_path / "complaints"
        self.up_processes: list[subprocess.Popen[bytes]] = []
        self.deaths = DaemonDeaths()

    def close(self) -> None:
        """Kill all processes, and check that none is left."""
        for site in self.up_processes:
            site.kill()
            site.wait()
        kill_processes(self.directory)
        assert self.find_processes() == []

    def is_up(self) -> bool:
        try:
            return bool(call_cluster(self.directory, {"do": "status"}))
        except LocalClusterError:
            return False

    def set_power(self, node: str, to: str) -> None:
        call_cluster(self.directory, {"do": "power", "node": node, "to": to}, MAX_WAIT_S)

    def send_signal(self, pid: int, number: int) -> None:
        os.kill(pid, number)
        self.deaths.expect(number)

    def restart_lrm(self, node: str) -> None:
        """Ask the node to restart its LRM, as a package update does, without waiting. A node that is off is skipped."""
        if pid := self.host_status()[node]["pid"]:
            signal_all([pid], signal.SIGHUP)

    def host_status(self) -> dict[str, dict[str, Any]]:
        answer: dict[str, dict[str, Any]] = call_cluster(self.directory, {"do": "status"})["nodes"]
        return answer

    def hardware_events(self, name: str) -> list[Event]:
        """Return the events of the emulated hardware."""
        lines = (self.directory / "events.jsonl").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event["event"] == name]

    def list_resets(self) -> list[str]:
        return [event["node"] for event in self.hardware_events("watchdog_reset")]

    def find_processes(self) -> list[int]:
        """Return the living processes of this cluster."""
        return find_processes(self.directory)

    def format_timeline(self) -> str:
        stderr = self.stderr_path.read_text() if self.stderr_path.exists() else ""
        return f"{super().format_timeline()}\n{stderr}"


class ProcessCluster(HacoreNodes, ProcessNodes):
    """A cluster in ``tmp_path/cluster``: three nodes and, once it is up, the four services of the demo.

    ``service_settings`` apply to each of them. An isolated node is reset, unless they include ``if_isolated="kill"``.
    """

    def __init__(
        self,
        tmp_path: Path,
        *,
        boot_s: float = 1.0,
        timing: Mapping[str, Any] = PATIENT_TIMING,
        **service_settings: Any,
    ) -> None:
        super().__init__(tmp_path, boot_s)
        self.service_settings = service_settings
        create(self.directory, self.nodes, timing)
        self.store = open_store(self.directory, 5.0)
        self.configure({sid: self.make_service(sid, node) for sid, node in SERVICES.items()})

    # ---------------------------------------------------------------------------------------- start and stop

    def bring_up(self) -> None:
        """Start the local cluster, and wait until it answers."""
        with self.stderr_path.open("ab") as complaints:
            site = subprocess.Popen(
                hacore_command(self.directory, "local", "up", "--boot", str(self.boot_s)),
                stdout=subprocess.DEVNULL,
                stderr=complaints,
                cwd=ROOT,
            )
        self.up_processes.append(site)
        self.wait_for("the local cluster to start", self.is_up)

    def settle(self) -> None:
        """Start the cluster if it is down, and wait until it has converged."""
        if not self.up_processes or self.up_processes[-1].poll() is not None:
            self.bring_up()
        super().settle()

    def stop(self) -> int:
        """Send SIGTERM to the local cluster, and return its exit code."""
        for _ in self.nodes:
            self.deaths.expect(signal.SIGTERM)  # a main process that is just starting has no handler yet
        self.up_processes[-1].terminate()
        return self.up_processes[-1].wait(MAX_WAIT_S)

    def kill(self) -> None:
        """Send SIGKILL to the local cluster."""
        self.up_processes[-1].kill()
        self.up_processes[-1].wait(MAX_WAIT_S)

    def close(self) -> None:
        """Also check that no daemon has died unexpectedly."""
        log = ""
        try:
            log = self._read_deaths()  # before the kills, which a parent may still see
        finally:
            try:
                super().close()
            finally:  # a death is the likely cause of any other failure, so it is reported instead
                self.deaths.check(log)

    def _read_deaths(self) -> str:
        """Return a log with each death of a daemon. The parent of a node's main process is the local cluster."""
        consoles = [log.read_text(errors="replace") for log in self.directory.glob("nodes/*/console.log")]
        codes = [event["code"] for event in self.hardware_events("node_died")] if self.up_processes else []
        lines = [f"daemon node was killed by signal {-code}" for code in codes if code < 0]
        return "\n".join([*consoles, *lines])

    # -------------------------------------------------------------------------------------------- operating it

    @property
    def operator(self) -> Operator:
        # The timeline of this class needs the store, which may be the reason why the command has failed.
        return operate(self.directory, partial(ProcessNodes.format_timeline, self))

    # ---------------------------------------------------------------------------------------------------- faults

    def pause(self, pid: int) -> None:
        """Stop a process outside of transactions: inside one, it would block all writers of SQLite (rule 3 there)."""
        while True:
            os.kill(pid, signal.SIGSTOP)
            if isinstance(self.store.transact({}, {"tests/pause": pid}), Committed):
                return
            os.kill(pid, signal.SIGCONT)

    def resume(self, pid: int) -> None:
        os.kill(pid, signal.SIGCONT)
