"""Stop and start the optional parts of a group: see :mod:`hacore.core.evidence.detached_parts`."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from hacore.core.documents.checks import FAILED, STARTING, STUCK
from hacore.core.evidence.detached_parts import Repair
from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.verdicts import GroupJudgement
from hacore.core.operations.driver import Part, ServiceError, StartRefusedError, split_config
from hacore.core.operations.service import Service
from hacore.core.protocol.requests import Health, Job


class GroupRepair:
    """The operations of one job on the detached parts of ``service``. Failures are recorded, and never raised."""

    def __init__(self, service: Service, health: HealthTracker, job: Job) -> None:
        self.service, self._host, self._health, self._job = service, service.host, health, job
        self._detached = health.track_detached(job.sid, service.part_ids, service.optional)

    def observe(self, found: GroupJudgement) -> None:
        """Record the result of a probe."""
        for part, judgement in zip(self.service.parts, found.parts, strict=True):
            if entry := self._detached.parts.get(part.sid):
                failed_check = self._health.find_failed_check(self._job.sid, part.sid)
                entry.observe(judgement, failed_check, was_started=self._host.started.is_part_started(part))

    def adopt(self, found: GroupJudgement) -> None:
        """Record the detached parts that were started by hand, so that only a stop shows their end."""
        running = (part for part in self.service.parts if part.sid in found.running)
        if unrecorded := tuple(part.sid for part in running if not self._host.started.is_part_started(part)):
            with suppress(ServiceError):  # the next probe tries again
                self.service.adopt(found._replace(running=unrecorded))

    def plan(self, found: GroupJudgement) -> Repair:
        """Return what is due. A part starts only when the required parts before it run, and are healthy."""
        health, startable = self._health.report(self._job.sid), []
        for part in self.service.part_ids:
            if part in self._detached.parts:
                startable.append(part)
            elif part not in found.running or health.get(part, Health("")).state == STARTING:
                break
        repair = self._detached.plan_repair(self._job, startable, self._host.read_clock_s())
        for part in repair.failed:
            self._host.report_problem(self._job.sid, ServiceError(f"{part}: {health[part].reason}"))
        return repair

    def list_changed(self) -> set[str]:
        """Return the parts that the job's configuration lacks, or would start with other settings."""
        current = {}
        with suppress(ServiceError):
            parts = self._host.list_parts(self._job.sid, self._job.config)
            current = {part.sid: split_config(part.config)[0] for part in parts}
        return {part.sid for part in self.service.parts if current.get(part.sid) != split_config(part.config)[0]}

    def carry_out(self, repair: Repair) -> None:
        """Stop and start the parts of the plan."""
        self._stop_all(repair.stops)
        for part in self.service.parts:
            if part.sid in repair.starts and not self._detached.parts[part.sid].is_stuck:
                self.start(part)

    def start(self, part: Part) -> None:
        """Start a detached part. If that fails, stop the part again."""
        entry = self._detached.parts[part.sid]
        if part.sid in self.list_changed():  # its former address or unit may belong to another service
            self._fail(part, FAILED, ServiceError(f"{part.sid}: its change waits for `hacore restart {self._job.sid}`"))
            return
        try:
            self._host.require_current([part])
            self.service.start_part(part)
        except ServiceError as problem:
            self._fail(part, FAILED, problem)
            entry.is_refused = isinstance(problem, StartRefusedError)
            if self._host.started.is_part_started(part):
                self._stop_all([part.sid])
        else:
            entry.record_start(self._host.read_clock_s())

    def _stop_all(self, part_ids: Collection[str]) -> None:
        """Stop parts in reverse order."""
        for part in reversed(self.service.parts):
            if part.sid not in part_ids:
                continue
            self._health.prepare_stop(self._job.sid, [part.sid])
            try:
                self.service.stop_part(part, None)
            except ServiceError as problem:
                self._fail(part, STUCK, problem)
            else:
                self._health.forget(self._job.sid, [part.sid])

    def _fail(self, part: Part, state: str, problem: ServiceError) -> None:
        self._host.report_problem(self._job.sid, problem)
        reason = str(problem).removeprefix(f"{part.sid}: ")
        self._detached.parts[part.sid].record_failure(state, reason, self._job, self._host.read_clock_s())
