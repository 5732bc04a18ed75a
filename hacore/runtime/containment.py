"""Examine what a kill of this node's services would leave: right before the kill, and in advance for operators."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hacore.daemons.assignments import NodeDuties
from hacore.documents.node_reports import ContainmentReport, ServiceFinding, containment_key
from hacore.documents.schema import dump
from hacore.drivers.services.host import LocalHost
from hacore.drivers.stores import Store
from hacore.evidence.observations import Unknown
from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import replace_private
from hacore.linux.shared_call import gather_threads
from hacore.linux.shared_storage import StorageHistory
from hacore.operations.service import find_survivor
from hacore.protocol.requests import Job
from hacore.reports.report_writer import ReportWriter

MIN_INTERVAL_S, MAX_INTERVAL_S = 2.0, 300.0
"""A service is examined less and less often after its start, because most services delegate their work early."""
STORAGE_INTERVAL_S = 5.0
BATCH_SIZE = 32
"""How many services are examined at the same time for the report."""


class Examiner:
    """Examines the services and the storage of a node. Every error gives :class:`Unknown`."""

    def __init__(self, home: Path, node: str) -> None:
        self._host, self._storage = LocalHost(home, node), StorageHistory(home / "shared-storage")

    def find_storage(self) -> list[str] | Unknown:
        """Return the storage that is not known to be local, or was not at some time since the boot."""
        try:
            return self._storage.update()
        except OSError as problem:
            return Unknown(f"storage that cannot be examined ({problem})")

    def find_survivors(self, jobs: Sequence[Job], until_s: float | None = None) -> dict[str, str | Unknown]:
        """Return :func:`find_survivor` of the services whose examination has ended by ``until_s``."""
        survivors: dict[str, str | Unknown] = {}

        def examine(job: Job) -> None:
            wait_for_others()
            survivors[job.sid] = find_survivor(self._host, job)

        threads = [threading.Thread(target=examine, args=(job,), daemon=True) for job in jobs]
        with gather_threads() as wait_for_others:  # simultaneous examinations share their scans
            for thread in threads:
                thread.start()
        for thread in threads:
            thread.join(None if until_s is None else max(0.0, until_s - now_s()))
        return survivors.copy()


class ResetRecord:
    """The reasons for a reset that is due. They outlive the LRM, but not the node's main process, its parent."""

    def __init__(self, home: Path) -> None:
        parent = procfs.read_process(os.getppid())
        self._path, self._owner = home / "reset-reasons", f"{boot_id()} {parent and (parent.pid, parent.start_ticks)}"
        self.is_saved = True
        self.reasons: tuple[str, ...] = ()
        with suppress(FileNotFoundError):
            owner, *reasons = self._path.read_text(errors="replace").split("\0")
            self.reasons = tuple(reasons) if owner == self._owner else ()

    def write(self, reasons: Sequence[str]) -> None:
        """Record the reasons; ``is_saved`` shows whether the next LRM would find them."""
        self.reasons, self.is_saved = tuple(reasons), False
        with suppress(OSError):
            replace_private(self._path, "\0".join((self._owner, *reasons)).encode(errors="replace"))
            self.is_saved = True


@dataclass(frozen=True)
class _Examination:
    job: Job
    finding: ServiceFinding
    interval_s: float
    due_s: float


class ContainmentReporter:
    """Keeps the node's :class:`ContainmentReport` up to date, in a thread with its own connection to the store."""

    def __init__(self, examiner: Examiner, open_store: Callable[[], Store]) -> None:
        self._examiner, self._writer = examiner, ReportWriter(open_store)
        self._thread: threading.Thread | None = None
        self._duties: NodeDuties | None = None
        self._due_s = 0.0
        self._examinations: dict[str, _Examination] = {}

    def observe(self, duties: NodeDuties) -> None:
        """Begin an update if the duties have changed or an examination is due. Does not wait."""
        if (duties is self._duties and now_s() < self._due_s) or (self._thread and self._thread.is_alive()):
            return
        self._duties, self._due_s = duties, now_s() + STORAGE_INTERVAL_S
        self._thread = threading.Thread(target=self._update, args=(duties,), name="containment", daemon=True)
        with suppress(RuntimeError):  # no thread can be started; the LRM's rounds must continue
            self._thread.start()

    def _update(self, duties: NodeDuties) -> None:
        records = duties.status.services
        self._examine({job.sid: (job, records[job.sid].running) for job in duties.kill_jobs()})
        self._due_s = min([self._due_s, *(examination.due_s for examination in self._examinations.values())])
        findings = {sid: examination.finding for sid, examination in self._examinations.items()}
        storage = self._examiner.find_storage()
        report = ContainmentReport([storage.text] if isinstance(storage, Unknown) else storage, findings)
        self._writer.publish(containment_key(duties.node), dump(report))

    def _examine(self, services: Mapping[str, tuple[Job, bool]]) -> None:
        """Repeat the examinations that are due. ``services`` has the job of each, and whether it is running."""
        known = self._examinations = {
            sid: last
            for sid, last in self._examinations.items()
            if services.get(sid) == (last.job, last.finding.was_running)
        }
        due = [job for sid, (job, _) in services.items() if sid not in known or now_s() >= known[sid].due_s]
        for first in range(0, len(due), BATCH_SIZE):
            for sid, survivor in self._examiner.find_survivors(due[first : first + BATCH_SIZE]).items():
                job, is_running = services[sid]
                interval_s = min(2 * known[sid].interval_s, MAX_INTERVAL_S) if sid in known else MIN_INTERVAL_S
                finding = ServiceFinding(survivor.text if isinstance(survivor, Unknown) else survivor, is_running)
                known[sid] = _Examination(job, finding, interval_s, now_s() + interval_s)
