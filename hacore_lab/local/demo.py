"""The demo: a local cluster, injected faults, and a check by the overlap detector, which is independent of the
cluster."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from msgspec import Struct

from hacore.admin.api.node_queries import call_cluster
from hacore.admin.machine.first_documents import create
from hacore.admin.machine.processes import handle_signals, is_daemon
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.resources import Resource
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore.linux.clock import now_s
from hacore.linux.own_process import own_command
from hacore.linux.procfs import descendants
from hacore.node.config.directory import read_settings, timing_of
from hacore_lab.local import overlap_detector
from hacore_lab.local.event_feed import EventFeed
from hacore_lab.local.overlap_detector import find_overlaps, read_events, running_services
from hacore_lab.local.sqlite import SqliteStore, store_path
from hacore_lab.trace_check.checker import check

NODES = ("node1", "node2", "node3")
SERVICES = {"proc:web": "node1", "proc:db": "node1", "proc:mail": "node2", "proc:cache": "node3"}
TIMING = {"round_s": 0.5, "call_timeout_s": 0.25, "hardware_s": 0.75, "margin_s": 0.25, "monitor_s": 2.0}
BOOT_DELAY_S = 30.0
"""Long enough for a failover to finish before the failed node is back."""
WAIT_TIMEOUT_S = 60.0


class FaultResult(Struct):
    """The result of one fault: what was expected, whether it happened, and after how many seconds."""

    name: str
    expectation: str
    ok: bool
    seconds: float


def run_demo(keep: Path | None, report: Callable[[dict[str, Any]], None]) -> dict[str, Any]:
    """Run the demo, and return the verdict of :meth:`Demo.run`.

    Traces and logs remain in the directory ``keep``, if one is given. Raises RefusedError if that is not empty.
    """
    if keep and any(keep.glob("*")):
        raise RefusedError(f"{keep} is not empty; choose a new directory")
    with tempfile.TemporaryDirectory(prefix="hacore-demo-") as scratch:
        return Demo((keep or Path(scratch)).resolve(), report).run()


class Demo:
    """A demo in ``directory``. ``report`` is called with each event of the timeline."""

    def __init__(self, directory: Path, report: Callable[[dict[str, Any]], None]) -> None:
        self.directory, self.report = directory, report
        self.detector_dir = directory / "overlap_detector"
        self.feed = EventFeed(directory, self.detector_dir, report)

    def run(self) -> dict[str, Any]:
        """Inject the faults one after the other, and return the result. Raises HacoreError."""
        create(self.directory, NODES, TIMING)
        self.detector_dir.mkdir()
        timing = timing_of(read_settings(self.directory))
        self.store = SqliteStore(store_path(self.directory), 2.0)
        self._add_services()
        with self._local_cluster():
            self.report({"title": f"Start three nodes and {len(SERVICES)} services"})
            self._wait_or_fail("all services to run", self._is_settled)
            faults = [self._kill(), self._hang(), self._update()]
        overlaps = find_overlaps(read_events(self.detector_dir))
        trace_report = check([self.directory])
        return {
            "ok": not overlaps and not trace_report.problems and all(fault.ok for fault in faults),
            "faults": dump(faults),
            "overlaps": overlaps,
            "trace": {
                "lines": trace_report.lines,
                "rows": trace_report.rows,
                "problems": list(map(str, trace_report.problems)),
            },
            "bound_s": timing.failover_s,
            "bound_with_master_s": timing.failover_with_master_s,
        }

    # ---------------------------------------------------------------------------------------------------- faults

    def _kill(self) -> FaultResult:
        """Kill the master's node, so that a new master must be elected as well."""
        node = Lock.from_document(self._read()[MANAGER_LOCK_KEY]).owner
        self.report({"title": f"1. kill: SIGKILL to every daemon of {node}, which manages the cluster"})

        def kill() -> None:
            # Otherwise the node's main process would restart the daemons, and the services would keep running.
            os.kill(self._find_init(node), signal.SIGSTOP)
            for pid in self._daemon_pids(node, "watchdog", "crm", "lrm"):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

        return self._failover("kill", node, kill)

    def _hang(self) -> FaultResult:
        node = self._node_with_services()
        self.report({"title": f"2. hang: SIGSTOP to the daemon that runs the services of {node}"})
        return self._failover("hang", node, lambda: self._stop_outside_transactions(self._daemon_pids(node, "lrm")[0]))

    def _stop_outside_transactions(self, pid: int) -> None:
        """Stop a process that holds no lock of the SQLite store: otherwise it would block all writers, which is another
        fault."""
        store = SqliteStore(store_path(self.directory), 0.3)
        os.kill(pid, signal.SIGSTOP)
        while isinstance(store.transact({}, {"demo": now_s()}), Unavailable):
            os.kill(pid, signal.SIGCONT)
            time.sleep(0.1)
            os.kill(pid, signal.SIGSTOP)
        store.close()

    def _failover(self, name: str, node: str, fail: Callable[[], None]) -> FaultResult:
        before = self._find_running()
        others = {sid: location for sid, location in before.items() if location[0] != node}
        began_s = now_s()
        fail()
        ok = self._wait_for(lambda: self._is_settled(without=node))
        start_times = [
            event["t"] for event in read_events(self.detector_dir) if event["event"] == "up" and event["t"] > began_s
        ]
        untouched = others.items() <= self._find_running().items()
        expectation = (
            f"{len(before) - len(others)} service(s) of {node} run elsewhere, {len(others)} other(s) undisturbed"
        )
        return FaultResult(name, expectation, ok and untouched, max(start_times, default=now_s()) - began_s)

    def _update(self) -> FaultResult:
        node = self._node_with_services()
        self.report({"title": f"3. update: restart the daemon that runs the services of {node}"})
        before = self._find_running()
        generation = lrm_of(self._read(), node).generation
        began_s = now_s()
        os.kill(self._find_init(node), signal.SIGHUP)
        done = self._wait_for(lambda: self._is_back(node, generation) and self._is_settled())
        untouched = self._find_running() == before
        return FaultResult("update", f"the services of {node} ran on", done and untouched, now_s() - began_s)

    # ------------------------------------------------------------------------------------------------- observing

    def _read(self) -> Snapshot:
        answer = self.store.read(("",))
        return Snapshot({}, 0) if isinstance(answer, Unavailable) else answer

    def _find_running(self) -> dict[str, tuple[str, int]]:
        """Return the node and the pid of each service that really runs."""
        return running_services(self.detector_dir)

    def _is_settled(self, without: str = "") -> bool:
        """Whether every service runs, but none on the node ``without``, and its LRM has reported that."""
        running = {sid for sid, (node, _) in self._find_running().items() if node != without}
        snapshot = self._read()
        records = status_of(snapshot).services
        return running == records.keys() == SERVICES.keys() and all(
            record.state == "started"
            and lrm_of(snapshot, record.node).get_answer(record.request_id).result == "success"
            for record in records.values()
        )

    def _is_back(self, node: str, generation: int) -> bool:
        """Whether the node's LRM has restarted since ``generation``, and is active again."""
        lrm = lrm_of(self._read(), node)
        return lrm.generation > generation and lrm.mode == "active"

    def _node_with_services(self) -> str:
        """Return an active node that runs services."""
        snapshot = self._read()
        busy = {node for node, _ in self._find_running().values()}
        return max(
            it for it in busy if lrm_of(snapshot, it).mode == "active" and status_of(snapshot).nodes[it] == "online"
        )

    def _find_init(self, node: str) -> int:
        """Return the pid of the node's main process."""
        return int(call_cluster(self.directory, {"do": "status"})["nodes"][node]["pid"])

    def _daemon_pids(self, node: str, *kinds: str) -> list[int]:
        """Return the pids of a node's daemons, found through the process tree."""
        return [pid for pid in descendants(self._find_init(node)) for kind in kinds if is_daemon(pid, kind)]

    def _wait_for(self, condition: Callable[[], bool]) -> bool:
        until_s = now_s() + WAIT_TIMEOUT_S
        while not (is_true := condition()) and now_s() < until_s:
            self.feed.show()
            time.sleep(0.05)
        self.feed.show()
        return is_true

    def _wait_or_fail(self, expected: str, condition: Callable[[], bool]) -> None:
        if not self._wait_for(condition):
            raise OperationFailedError(f"timed out after {WAIT_TIMEOUT_S:g} s waiting for {expected}")

    # ---------------------------------------------------------------------------------------------------- set-up

    def _add_services(self) -> None:
        serve = shlex.join([sys.executable, "-I", "-S", overlap_detector.__file__, "serve", str(self.detector_dir)])
        resources = {
            sid: Resource(node, shared_storage=False, config={"command": f'exec {serve} {sid} "$HACORE_NODE_NAME"'})
            for sid, node in SERVICES.items()
        }
        self.store.transact({}, {RESOURCES: dump(resources)})

    @contextmanager
    def _local_cluster(self) -> Iterator[None]:
        command = own_command(self.directory, "local", "up", "--boot", str(BOOT_DELAY_S))
        # These signals end this process like Ctrl-C, so that the cluster is stopped first.
        with handle_signals((signal.SIGTERM, signal.SIGHUP), lambda number: sys.exit(128 + number)):
            cluster = subprocess.Popen(command, stdout=subprocess.DEVNULL)
            try:
                yield
            finally:  # after any exception, a closed output included
                cluster.terminate()
                cluster.wait()
