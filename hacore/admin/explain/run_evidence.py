"""Judges whether the reports of the nodes show that their services run. Old evidence proves nothing."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.explain.document_view import DocumentView
from hacore.core.documents.checks import (
    FAILED,
    STOPPING,
    STUCK,
    UNOBSERVED,
    WAITING,
)
from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.lrm_status import JobWait, is_from_this_boot
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.node_reports import (
    describe_hang,
    hangs_of,
)
from hacore.core.documents.progress import progress_key, read_progress
from hacore.core.findings.phrases import join_texts
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import Facility, HangingJob
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Health

ABSENT_PART_STATES = {state: state for state in (WAITING, STOPPING, FAILED, STUCK)} | {UNOBSERVED: "unknown"}
"""The state that is shown for each state that a node reports of a part that does not work."""


class RunEvidence(Struct, frozen=True):
    """What is known of a service that its node has reported as running."""

    state: Literal["running", "down", "unknown"]
    reason: str = ""
    """Why the state is ``unknown``; "" if another finding explains that."""
    failure: Reason | None = None
    """Why the state is ``down``; None if another finding explains that."""
    pending_parts: tuple[str, ...] = ()
    """If the state is ``down`` although no part is failing: the parts, or WHOLE, that are being restarted."""


class EvidenceView(DocumentView, frozen=True):
    """The documents, and what they show of each service's run."""

    def is_running(self, sid: str) -> bool:
        """Whether there is fresh evidence that the service runs."""
        return self.evidence.get(sid) == RunEvidence("running")

    @cached_property
    def evidence(self) -> dict[str, RunEvidence]:
        """What shows whether a service runs, for those that have a recorded start, and for lost guests."""
        found = {}
        for sid, record in self.manager.services.items():
            lost = self.resources.get(sid) if record.state == "recovery" else None
            # Only the LRM of a guest's next node would find out where the guest is, and there may be no such node.
            if lost and self.describe and self.describe(sid, lost.config).is_registered:
                found[sid] = RunEvidence("unknown", f"it may have been migrated before {record.node} failed")
            elif record.running:
                found[sid] = self._judge_report(sid, record)
        return found

    def _judge_report(self, sid: str, record: ServiceRecord) -> RunEvidence:
        """Return what the report of its node shows about a service whose start the master has recorded."""
        lrm = self.lrms[record.node]
        outdated = self.explain_old_report(sid, record)
        result = lrm.get_answer(record.request_id).result
        if not self.has_current_report(record.node):
            return RunEvidence("unknown", outdated)
        # An exit stays true when the evidence from before it has expired, as while the stop waits for a mount.
        if lrm.get_report(sid).is_paused or result in {"down", "failed"}:
            return RunEvidence("down")
        absent = select_absent(lrm.get_answer(record.request_id).health)
        for part, health in absent.items():
            if health.state in {FAILED, STUCK}:
                return RunEvidence("down", failure=explain_part(part, health))
        if pending := tuple(part for part, health in absent.items() if health.state != UNOBSERVED):
            return RunEvidence("down", pending_parts=pending)
        if outdated or absent:
            return RunEvidence("unknown", str(explain_part(*min(absent.items()))) if absent else outdated)
        # Only a master finds out that a node has failed. Its absence has a warning of its own.
        return RunEvidence("running" if result == "success" and self.has_master else "unknown")

    def has_current_report(self, node: str) -> bool:
        """Whether the status of the node's LRM counts."""
        return not self._outdated_nodes[node]

    @cached_property
    def _outdated_nodes(self) -> dict[str, str]:
        """By node: why the status of its LRM does not count; "" if it does."""
        reasons = dict.fromkeys(self.lrms, "")
        for node in reasons:
            if self.manager.nodes.get(node) not in HEALTHY_NODE_STATES:
                reasons[node] = "that node has stopped responding"
            elif self.manager.old_heartbeats.get(node) == self.snapshot[heartbeat_key(node)].revision:
                reasons[node] = "that node has not reported since an outage of the store"
            elif not (self.has_lock(node) and is_from_this_boot(self.snapshot, lrm_key(node), node)):
                reasons[node] = "that node has not reported since its boot, or since it was cut off"
            elif self.is_stalled(node, "lrm"):
                reasons[node] = "hacore is stuck on that node"
        return reasons

    def explain_old_report(self, sid: str, record: ServiceRecord) -> str:
        """Return why the LRM's last report on the service no longer counts; "" if it does."""
        node = record.node
        lrm = self.lrms[record.node]
        if self._outdated_nodes[node] or lrm.get_answer(record.request_id).result != "success":
            return self._outdated_nodes[node]
        if (
            lrm.mode == "shutdown" or lrm.get_answer(record.request_id).is_not_running
        ):  # no record shows the stops for a shutdown
            return "that node stops its services for a shutdown"
        if hangs := hangs_of(self.snapshot, node).keys() & {HangingJob(sid), *Facility}:
            return describe_hang(min(hangs, key=str))
        return "no recent check has seen it run" if record.request_id in self._unconfirmed else ""

    @cached_property
    def _unconfirmed(self) -> set[str]:
        """The request ids of the services whose evidence has expired."""
        reports = (read_progress(self.snapshot, progress_key(node, "lrm")) for node in self.lrms)
        return {request_id for report in reports if report for request_id in report.unconfirmed}

    def is_crashing(self, sid: str) -> bool:
        """Whether the service is in a crash loop, even if it runs at this moment."""
        return sid in self.manager.crash_loops and self.manager.crash_loops[sid].is_looping

    def find_other_owner(self, sid: str) -> str:
        """Return the node for whose owner record the start of the service waits; "" if there is none."""
        wait = self.get_wait(sid)
        return wait.reason.subject if wait and wait.reason.code is Cause.AWAITS_OWNER else ""

    def get_wait(self, sid: str) -> JobWait | None:
        """Return why the service's node holds its next job back; None without a current report of that."""
        record = self.manager.services.get(sid)
        if record is None or not self.has_current_report(record.node):
            return None
        return self.lrms[record.node].get_answer(record.request_id).wait

    def get_pause_s(self, sid: str, cause: Cause) -> float:
        """Return the length of the pause for which the service waits, if it has this cause; otherwise 0."""
        wait = self.get_wait(sid)
        return wait.pause_s if wait and wait.reason.code is cause else 0.0


def select_absent(parts: Mapping[str, Health]) -> dict[str, Health]:
    """Return the parts, or WHOLE, that are not known to run."""
    return {part: health for part, health in parts.items() if health.state in ABSENT_PART_STATES}


def explain_part(part: str, health: Health) -> Reason:
    """Return why a part, or WHOLE, is not known to run."""
    reason = health.explain()
    if health.state == UNOBSERVED and reason.text:
        return replace(reason, subject=part)
    subject = part or "it"
    return replace(reason, subject="", text=join_texts(": ", f"{subject} is {health.state}", reason.text))
