"""What tests ask of nodes whose services have an overlap detector, whether the nodes are processes or machines."""

from __future__ import annotations

import os
import shlex
import signal
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from hacore.admin.api.store_access import update
from hacore.admin.machine.processes import is_daemon
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore.linux.procfs import descendants
from hacore.node.stores import Store
from hacore_lab.local import overlap_detector
from hacore_lab.local.emulated_cluster import NODE_VARIABLE
from hacore_lab.local.event_feed import EventFeed
from hacore_lab.trace_check.checker import check
from hacore_lab.trace_check.reader import decode_lines
from tests.support.cluster_operator import Operator, has_warning
from tests.support.etcd.cluster import read_snapshot
from tests.support.waiting import wait_for

MAX_WAIT_S = 90.0
"""Longer than any step takes that succeeds at all, even on a slow and busy machine."""
MAX_TIMELINE_EVENTS = 60
"""How many events the timeline has when a wait times out."""

SECRET = "5ecret-of-a-service"
"""The value of an environment variable of each service. No trace may contain it."""

FATAL_ERROR = "Fatal Python error"
"""No log may contain this. A crashed process is started again, which would hide the crash."""

Event = dict[str, Any]


def check_traces(directory: Path) -> None:
    """Check the traces below a directory against the protocol."""
    judged = check([directory])
    assert judged.rows
    assert not judged.problems, "\n".join(map(str, judged.problems))


class Nodes(ABC):
    """Nodes with their files in ``tmp_path/cluster``. After a reset, a node boots again ``boot_s`` later."""

    def __init__(self, tmp_path: Path, boot_s: float, node_count: int = 3) -> None:
        self.directory = (tmp_path / "cluster").resolve()
        self.boot_s = boot_s
        self.nodes = [f"node{number + 1}" for number in range(node_count)]
        self.detector_dir = tmp_path / "overlap_detector"
        self.detector_dir.mkdir()

    @abstractmethod
    def close(self) -> None:
        """End all processes of the nodes."""

    @abstractmethod
    def set_power(self, node: str, to: str) -> None:
        """Switch a node "on" or "off"."""

    @abstractmethod
    def host_status(self) -> dict[str, dict[str, Any]]:
        """Return, by node, its ``power`` and the ``pid`` from which all its processes descend."""

    @abstractmethod
    def list_resets(self) -> list[str]:
        """Return the nodes that their watchdogs have reset, in that order."""

    @abstractmethod
    def send_signal(self, pid: int, number: int) -> None:
        """Send a signal to a daemon, which may die of it."""

    def home(self, node: str) -> Path:
        return self.directory / "nodes" / node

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
        return "\n".join(["", *lines, str(self.running_services())])


class HacoreNodes(Nodes, ABC):
    """Nodes that run hacore. The test reads their store and their traces directly."""

    store: Store
    service_settings: Mapping[str, Any]
    """The settings of each service."""

    @property
    @abstractmethod
    def operator(self) -> Operator: ...

    def close(self) -> None:
        """Also check the daemons' logs and traces."""
        try:
            super().close()
        finally:
            self.store.close()
        assert not [file for file in self.directory.rglob("trace/*") if SECRET in file.read_text()]
        crashed = [log for log in self.directory.rglob("*.log") if FATAL_ERROR.encode() in log.read_bytes()]
        assert not crashed, f"{FATAL_ERROR} in {crashed}"
        self.check_traces()

    def check_traces(self) -> None:
        check_traces(self.directory)

    # -------------------------------------------------------------------------------------------- operating it

    def settle(self) -> None:
        """Wait until the cluster has converged."""
        self.wait_for("everything to settle", self.is_settled)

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
            if record.state != wanted or (
                wanted == "started" and lrm.get_answer(record.request_id).result != "success"
            ):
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
