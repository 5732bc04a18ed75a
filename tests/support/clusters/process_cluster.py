"""A local cluster of real processes for tests: `hacore local up`, services with an overlap detector, and faults."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.admin.api.node_queries import LocalClusterError, call_cluster
from hacore.admin.api.store_access import update
from hacore.admin.explain.codes import WarningCode
from hacore.admin.machine.first_documents import create
from hacore.admin.machine.processes import is_daemon
from hacore.core.documents.schema import RESOURCES, Resource, Status, lrm_of, resources_of, status_of
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, Lock
from hacore.core.protocol.requests import Committed, Snapshot
from hacore.linux.procfs import descendants
from hacore.node.config.machine import open_store
from hacore.node.stores import Store
from hacore_lab.local import overlap_detector
from hacore_lab.local.demo import SERVICES
from hacore_lab.local.emulated_cluster import NODE_VARIABLE
from hacore_lab.local.event_feed import EventFeed
from hacore_lab.trace_check.checker import check
from hacore_lab.trace_check.reader import decode_lines
from tests.support.cluster_operator import Operator, has_warning
from tests.support.daemon_deaths import DaemonDeaths
from tests.support.etcd.cluster import read_snapshot
from tests.support.processes import run_captured, signal_all
from tests.support.waiting import wait_for

ROOT = Path(__file__).parents[3]
MAX_WAIT_S = 90.0
"""Longer than any step takes that succeeds at all, even on a slow and busy machine."""
MAX_TIMELINE_EVENTS = 60
"""How many events the timeline has when a wait times out."""

PATIENT_TIMING = {"round_s": 0.5, "monitor_s": 1.0, "call_timeout_s": 2.0, "hardware_s": 10.0, "offline_s": 20.0}
"""Quick rounds, and deadlines that even a busy machine meets. A test that waits for a deadline uses the demo's timing,
and is marked ``timed``."""

SECRET = "5ecret-of-a-service"
"""The value of an environment variable of each service. No trace may contain it."""

Event = dict[str, Any]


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


def check_traces(directory: Path) -> None:
    """Check the traces below a directory against the protocol."""
    judged = check([directory])
    assert judged.rows
    assert not judged.problems, "\n".join(map(str, judged.problems))


class Machines:
    """Emulated machines in ``tmp_path/cluster``, whose services have an overlap detector."""

    def __init__(self, tmp_path: Path, boot_s: float, node_count: int = 3) -> None:
        self.directory, self.boot_s = (tmp_path / "cluster").resolve(), boot_s
        self.nodes = [f"node{number + 1}" for number in range(node_count)]
        self.detector_dir, self.stderr_path = tmp_path / "overlap_detector", tmp_path / "complaints"
        self.detector_dir.mkdir()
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
        """Send a signal to a daemon, which may die of it."""
        os.kill(pid, number)
        self.deaths.expect(number)

    def restart_lrm(self, node: str) -> None:
        """Ask the node to restart its LRM, as a package update does, without waiting. A node that is off is skipped."""
        if pid := self.host_status()[node]["pid"]:
            signal_all([pid], signal.SIGHUP)

    def host_status(self) -> dict[str, dict[str, Any]]:
        """Return the local cluster's status of each node: power, pid, watchdog_s."""
        answer: dict[str, dict[str, Any]] = call_cluster(self.directory, {"do": "status"})["nodes"]
        return answer

    def home(self, node: str) -> Path:
        return self.directory / "nodes" / node

    def hardware_events(self, name: str) -> list[Event]:
        """Return the events of the emulated hardware."""
        lines = (self.directory / "events.jsonl").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event["event"] == name]

    def list_resets(self) -> list[str]:
        """Return the nodes that their watchdogs have reset, in that order."""
        return [event["node"] for event in self.hardware_events("watchdog_reset")]

    def find_processes(self) -> list[int]:
        """Return the living processes of this cluster."""
        return find_processes(self.directory)

    def running_services(self) -> dict[str, tuple[str, int]]:
        """Return node and pid of each running service, from the kernel's locks."""
        return overlap_detector.running_services(self.detector_dir)

    def detector_events(self, event: str) -> list[Event]:
        """Return the overlap detector's events."""
        return [each for each in overlap_detector.read_events(self.detector_dir) if each["event"] == event]

    def wait_for(self, what: str, condition: Callable[[], object], within_s: float = MAX_WAIT_S) -> None:
        """Wait until the condition is true; fail with the cluster's timeline on timeout."""
        wait_for(what, condition, within_s, interval_s=0.1, describe=self.format_timeline)

    def format_timeline(self) -> str:
        """Return the latest events as text."""
        moments: list[Event] = []
        EventFeed(self.directory, self.detector_dir, moments.append).show()
        lines = [
            f"{row['t']:9.3f} {row['actor']} {row['event']} {row['about']}" for row in moments[-MAX_TIMELINE_EVENTS:]
        ]
        stderr = self.stderr_path.read_text() if self.stderr_path.exists() else ""
        return "\n".join(["", *lines, str(self.running_services()), stderr])


class ProcessCluster(Machines):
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
        self.store: Store = open_store(self.directory, 5.0)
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
        self.wait_for("everything to settle", self.is_settled)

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
        """Kill all processes, check that none is left or has died unexpectedly, and check the daemons' traces."""
        try:
            log = self._read_deaths()  # before the kills, which a parent may still see
        finally:
            super().close()
            self.store.close()
        self.deaths.check(log)
        assert not [file for file in self.directory.rglob("trace/*") if SECRET in file.read_text()]
        # A crashed daemon is started again, which once hid such crashes from all tests.
        assert not [log for log in self.directory.rglob("*.log") if b"Fatal Python error" in log.read_bytes()]
        self.check_traces()

    def _read_consoles(self) -> str:
        return "".join(log.read_text(errors="replace") for log in self.directory.glob("nodes/*/console.log"))

    def _read_deaths(self) -> str:
        """Return a log with each death of a daemon. The parent of a node's main process is the local cluster."""
        codes = [event["code"] for event in self.hardware_events("node_died")] if self.up_processes else []
        lines = [f"daemon node was killed by signal {-code}" for code in codes if code < 0]
        return "\n".join([self._read_consoles(), *lines])

    def check_traces(self) -> None:
        check_traces(self.directory)

    # -------------------------------------------------------------------------------------------- operating it

    @property
    def operator(self) -> Operator:
        # The timeline of this class needs the store, which may be the reason why the command has failed.
        return operate(self.directory, super().format_timeline)

    def wait_for_warning(self, code: WarningCode, subject: str, *names: str) -> None:
        """Wait until `hacore status` shows this warning, and the warning's text has all these names."""
        what = f"the warning {code} about '{subject}' with {names}"
        self.wait_for(what, lambda: has_warning(self.operator.status(), code, subject, *names))

    def wait_for_start(self, *sids: str) -> None:
        self.wait_for(f"the start of {sids}", lambda: all(map(self.is_running, sids)))

    def wait_for_failover(self, node: str) -> None:
        self.wait_for(f"the failover of {node}", lambda: self.has_failed_over(node))

    def kill_until_restart(self, sid: str) -> None:
        """Kill a service, and wait until it runs again."""
        killed = self.running_services()[sid]
        os.kill(killed[1], signal.SIGKILL)
        self.wait_for("the restart", lambda: self.running_services().get(sid, killed) != killed)

    def make_service(self, sid: str, node: str) -> Resource:
        """Return the configuration of a service with an overlap detector, on ``node``."""
        serve = shlex.join([sys.executable, "-I", "-S", overlap_detector.__file__, "serve", str(self.detector_dir)])
        command = f'exec {serve} {sid} "${{{NODE_VARIABLE}##*/}}"'
        config = {"command": command, "environment": {"COLOUR": SECRET}}
        return Resource(node, shared_storage=False, config=config, **self.service_settings)

    def configure(self, services: Mapping[str, Resource]) -> None:
        """Add services, or change them."""
        update(self.store, RESOURCES, lambda seen: {**resources_of(seen), **services})

    # ----------------------------------------------------------------------------------------------- observing it

    def read(self) -> Snapshot:
        return read_snapshot(self.store)

    def status(self) -> Status:
        return status_of(self.read())

    def master(self) -> Lock:
        """Return the manager lock, whose owner is the master."""
        return Lock.from_document(self.read()[MANAGER_LOCK_KEY])

    def is_settled(self) -> bool:
        """Whether every node is up, and every service as requested: in its record, its LRM's report, and in fact."""
        seen, running = self.read(), self.running_services()
        status, resources = status_of(seen), resources_of(seen)
        if set(status.services) != set(resources) or status.disarm or status.maintenance:
            return False
        for sid, record in status.services.items():
            lrm = lrm_of(seen, record.node)
            wanted = resources[sid].state
            if record.state != wanted or (wanted == "started" and lrm.results.get(record.request_id) != "success"):
                return False
            if (wanted == "started") != (sid in running) or (sid in running and running[sid][0] != record.node):
                return False
        busy = {record.node for record in status.services.values() if record.state == "started"}
        return all(status.nodes.get(node) == "online" for node in self.nodes) and all(
            lrm_of(seen, node).mode == "active" for node in busy
        )

    def has_failed_over(self, node: str) -> bool:
        """Whether all services run, and none of them on ``node``."""
        running = self.running_services()
        return running.keys() == resources_of(self.read()).keys() and node not in {at for at, _ in running.values()}

    def is_running(self, sid: str) -> bool:
        """Whether the service is started, according to its record."""
        record = self.status().services.get(sid)
        return record is not None and record.state == "started" and record.running

    def daemon_pids(self, node: str, kind: str = "") -> list[int]:
        """Return the pids of a node's daemons, or of one of them, found through the process tree."""
        init = self.host_status()[node]["pid"]
        kinds = [kind] if kind else ["watchdog", "crm", "lrm"]
        return [pid for pid in descendants(init) if any(is_daemon(pid, each) for each in kinds)] if init else []

    def daemon_pid(self, node: str, kind: str) -> int:
        (pid,) = self.daemon_pids(node, kind)
        return pid

    def trace(self, node: str, daemon: str) -> list[Event]:
        """Return the lines of a trace, without incomplete ones: the last, and those of killed writers."""
        content = (self.home(node) / "trace" / f"{daemon}.jsonl").read_bytes()
        return [line for _, line in decode_lines(content) if line is not None]

    def format_timeline(self) -> str:
        return f"{super().format_timeline()}\n{self.status()}"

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
