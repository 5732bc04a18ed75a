"""The rule for standbys: a node is ready for a service only on evidence.

Two sources count. Each node checks what the services need, such as a disk, and publishes ``prerequisites/<node>``. And
the master records where the last start of a service has failed: see :mod:`hacore.core.manager.failed_starts`. Without a
check of the present configuration from the node's present boot, the answer is unknown.

The status, the metrics, plans and placement all ask :meth:`Standbys.judge`. The answer only ranks and excludes the
targets of a move, and a service that is down is tried on any node, as the last choice. A running service is stopped
only if its node has lost the network of its address, and another node passes its checks.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, StrEnum, auto

from msgspec import Struct

from hacore.core.documents.compiled_rules import NO_RULES, CompiledRules
from hacore.core.documents.manager_status import FailureContext, Status
from hacore.core.documents.node_reports import Lack, checked_entry
from hacore.core.documents.resources import Resource
from hacore.core.protocol.reasons import Cause, Reason


class Readiness(StrEnum):
    """Whether a node could start a service, as operators see it."""

    READY = "ready"
    NOT_READY = "not ready"
    UNKNOWN = "unknown"


class Prospect(IntEnum):
    """What the evidence shows about a start on a node, the best first."""

    CHECKED = auto()
    """The node has found all that the service needs."""
    UNREPORTED = auto()
    """The node has not reported a check of the present configuration since its boot."""
    UNDECIDED = auto()
    """The check has no result, or it misses something that a companion may bring along."""
    START_FAILED = auto()
    """The last start there has failed. Only another attempt shows whether the cause is gone."""
    OLD_LACK = auto()
    """The node lacked something before its boot, or for an earlier configuration."""
    LIKELY_LACK = auto()
    """The node lacks something that could be on a disk of the service, but rarely is, such as an image."""
    CERTAIN_LACK = auto()


_READINESS = {
    Prospect.CHECKED: Readiness.READY,
    Prospect.UNREPORTED: Readiness.UNKNOWN,
    Prospect.UNDECIDED: Readiness.UNKNOWN,
    Prospect.START_FAILED: Readiness.NOT_READY,
    Prospect.OLD_LACK: Readiness.UNKNOWN,
    Prospect.LIKELY_LACK: Readiness.NOT_READY,
    Prospect.CERTAIN_LACK: Readiness.NOT_READY,
}


class Standby(Struct, frozen=True):
    """The verdict about one node, for one service."""

    prospect: Prospect
    reason: Reason
    """Why the node is not known to be ready. It does not name the node."""

    @property
    def readiness(self) -> Readiness:
        return _READINESS[self.prospect]

    @property
    def has_finding(self) -> bool:
        """Whether a check or a start has shown anything against the node."""
        return self.prospect > Prospect.UNREPORTED

    def describe(self, node: str) -> str:
        """Return the verdict about a node that is not known to be ready, as a clause."""
        if self.prospect is Prospect.UNREPORTED:
            return f"{node} has not reported yet that it could start it"
        verb = "would" if self.prospect is Prospect.CERTAIN_LACK else "may"
        return f"the start on {node} {verb} fail: {self.reason}"


READY = Standby(Prospect.CHECKED, Reason(Cause.OTHER, "", ""))
_UNREPORTED = Standby(Prospect.UNREPORTED, Reason(Cause.OTHER, "", "no check is reported"))


class Standbys(Struct, frozen=True):
    """The evidence about all nodes."""

    rules: CompiledRules = NO_RULES
    resources: Mapping[str, Resource] = {}
    reports: Mapping[str, Mapping[str, Lack | str]] = {}
    """By node: its report of prerequisites."""
    booted: frozenset[str] = frozenset()
    """The nodes that have booted since their report."""
    failed_starts: Mapping[str, Mapping[str, Reason | None]] = {}
    """The result of :func:`select_failed_starts`."""

    def judge(self, sid: str, node: str) -> Standby:
        """Return whether the node is ready for the service."""
        checked = self._judge_report(sid, node)
        failures = self.failed_starts.get(sid, {})
        if node not in failures or checked.prospect > Prospect.START_FAILED:
            return checked
        return Standby(Prospect.START_FAILED, _explain_failed_start(sid, failures[node]))

    def passes_checks(self, sid: str, node: str) -> bool:
        """Whether the node has found all that the service needs, even if the last start there has failed."""
        return self._judge_report(sid, node).prospect is Prospect.CHECKED

    def has_lack(self, sid: str, node: str) -> bool:
        """Whether the node's current report has a lack, including one that a companion might provide."""
        lack = self.reports.get(node, {}).get(sid)
        return isinstance(lack, Lack) and not lack.is_provided and not self._is_old(sid, node)

    def lacks_network(self, sid: str, node: str) -> bool:
        """Whether the node reports that it has lost the network of the service's address."""
        lack = self.reports.get(node, {}).get(sid)
        return isinstance(lack, Lack) and lack.is_network and not self._is_old(sid, node)

    def _is_old(self, sid: str, node: str) -> bool:
        """Whether the node's report is from before its boot, or about an earlier configuration of the service."""
        checked_version = self.reports.get(node, {}).get(checked_entry(sid))
        version = str(self.resources[sid].version) if sid in self.resources else ""
        return node in self.booted or checked_version not in {None, version}

    def _judge_report(self, sid: str, node: str) -> Standby:
        report = self.reports.get(node, {})
        lack = report.get(sid)
        is_old = self._is_old(sid, node)
        if isinstance(lack, Lack) and not lack.is_provided:
            prospect = self._weigh(sid, lack)
            if is_old:
                prospect = min(prospect, Prospect.OLD_LACK)
            return Standby(prospect, lack.reason)
        if isinstance(lack, str):
            return Standby(Prospect.UNDECIDED, Reason(Cause.OTHER, "", lack))
        return _UNREPORTED if is_old or checked_entry(sid) not in report else READY

    def _weigh(self, sid: str, lack: Lack) -> Prospect:
        """Return how far a lack counts, given that a companion may start first, and provide what is missing."""
        others = {*self.rules.companions(sid)}.difference([sid], self.rules.needed_by.get(sid, ()))
        if any(not other.startswith("ip:") for other in others):
            return Prospect.LIKELY_LACK if lack.is_per_node else Prospect.UNDECIDED
        return Prospect.LIKELY_LACK if lack.has_earlier_parts else Prospect.CERTAIN_LACK


def select_failed_starts(status: Status, resources: Mapping[str, Resource]) -> dict[str, dict[str, Reason | None]]:
    """Return ``Status.failed_starts`` without those that are dismissed, or had another configuration."""
    selected = {}
    for sid in sorted(status.failed_starts.keys() & resources.keys()):
        failures = status.failed_starts[sid]
        context = status.failure_contexts.get(sid, FailureContext())
        if context.check_version not in {None, resources[sid].check_version}:
            # A wrong health check explains no other failure, such as a missing program.
            failures = {node: reason for node, reason in failures.items() if not _is_from_health_check(reason)}
        if failures and context.standby_version == resources[sid].standby_version:
            selected[sid] = failures
    return selected


def _is_from_health_check(failure: Reason | None) -> bool:
    return failure is not None and failure.code is Cause.UNHEALTHY


def _explain_failed_start(sid: str, failure: Reason | None) -> Reason:
    text = "its last attempt to run there has failed"
    if failure is None:
        return Reason(Cause.START_FAILED, "", text, advice=f"see `hacore history {sid}`")
    return Reason(Cause.START_FAILED, "", f"{text}: {failure.describe(sid)}", advice=failure.advice)


NO_STANDBYS = Standbys()
