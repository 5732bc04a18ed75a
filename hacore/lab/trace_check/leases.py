"""Check the two rules behind ResetBeforeTakeover, each in one process run and on that process's own clock.

An LRM moves its deadline only as far as a confirmed lock allows, or the agreement of all peers that the lock may list.
A CRM treats a lock as expired only a lifetime after it saw the lock change, and after it last extended the lease.

Unlike a replay, these checks use neither the tables nor the daemons, so they also find bugs in both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from math import inf
from typing import Any

from hacore.documents.schema import COMMANDS
from hacore.documents.validation import valid_value
from hacore.protocol.locks import FENCING_OWNER, Lock, agent_lock_key, expiry_key
from hacore.protocol.properties import RESET_BEFORE_TAKEOVER
from hacore.protocol.requests import Document
from hacore.protocol.timing import Timing
from hacore.trace.format import ROUNDING_S
from hacore.trace.reader import Line, ProcessRun, TraceProblem

LOCK_PREFIX = agent_lock_key("")


def check_leases(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the deadlines that an LRM set too late, and the locks that a CRM treated as expired too early."""
    if run.timing and run.daemon in {"lrm", "crm"}:
        checker = (_DeadlineChecker if run.daemon == "lrm" else _ExpiryChecker)(run.timing, run.has_start)
        for line in run.lines:
            if line.request and line.worker is None and (text := checker.find_violation(line)):
                yield TraceProblem.at(RESET_BEFORE_TAKEOVER, text, line)


class _DeadlineChecker:
    """Follows the lease of one LRM."""

    def __init__(self, timing: Timing, from_start: bool) -> None:
        self.watchdog_s = timing.watchdog_s
        self.clock_s = inf
        self.renewed_s = -inf if from_start else inf
        """When the last confirmed lock request was sent; infinite if that part of the trace is missing."""
        self.listed: set[str] = set()
        """The peers that the lock may list; empty if the lease cannot be extended."""
        self.grace_s = inf
        """The shortest grace period that the lock may have."""
        self.asked_s: dict[int, float] = {}
        """By number: when a request for an extension was first sent."""
        self.agreed_s: dict[str, float] = {}
        """By peer: when the last request to which it has agreed was first sent."""

    def find_violation(self, line: Line) -> str:
        fields = line.fields
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Transact" if agent_lock_key(line.node) in fields["writes"]:
                self._record_lock(line, fields["writes"][agent_lock_key(line.node)])
            case "AskPeers":
                self.asked_s.setdefault(fields["number"], self.clock_s)
            case "CollectAgreements":
                for message in fields["answer"]:
                    asked_s = self.asked_s.get(message["number"], -inf)
                    self.agreed_s[message["node"]] = max(asked_s, self.agreed_s.get(message["node"], -inf))
            case "KeepAlive":
                return self._check_lease(fields["deadline_s"] - self.watchdog_s - ROUNDING_S)
        return ""

    def _record_lock(self, line: Line, lock: Mapping[str, Any]) -> None:
        peers = set(lock.get("peers", ()))
        self.grace_s = min(lock.get("grace_s", inf), inf if line.commit_revision else self.grace_s)
        if not lock["owner"]:
            self.renewed_s, self.listed = -inf, set()
        elif line.commit_revision:
            self.renewed_s, self.listed = self.clock_s, peers
        else:
            self.listed = self.listed | peers if self.listed and peers else set()

    def _check_lease(self, begin_s: float) -> str:
        if self.listed and begin_s > self.renewed_s + self.grace_s:
            return "the deadline is moved without a renewal, after the lock's grace period"
        missing = sorted(peer for peer in self.listed if self.agreed_s.get(peer, -inf) < begin_s)
        if begin_s <= self.renewed_s or (self.listed and not missing):
            return ""
        return f"the deadline is moved without a renewal, and without the agreement of {', '.join(missing) or 'peers'}"


class _ExpiryChecker:
    """Follows the counts of one CRM for the locks of all nodes."""

    def __init__(self, timing: Timing, from_start: bool) -> None:
        self.lifetime_s = timing.lock_ttl_s
        self.has_all_counts = from_start
        self.documents: Mapping[str, Any] = {}
        """As last read."""
        self.clock_s = self.collected_s = -inf
        self.count_start_s: dict[str, float] = {}
        """By the key of a lock."""
        self.expired: set[tuple[str, int]] = set()
        """Locks and revisions that had expired before an agreement. A report of such an expiry remains true."""
        self.powered_off: set[tuple[str, int]] = set()
        """Locks and revisions at which their nodes were verified or confirmed to be off."""

    def find_violation(self, line: Line) -> str:
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Read" if line.read_revision >= 0:
                self._record_read(line)
            case "CollectLeaseRequests":
                self.collected_s = line.t
            case "SendAgreement":
                key = agent_lock_key(line.fields["peer"])
                if self._remaining_s(key) <= 0:
                    self.expired.add((key, self._document(key).revision))
                self.count_start_s[key] = self.collected_s
            case "CollectPowerOutcomes":
                answer = line.fields["answer"]
                self.powered_off |= {
                    (agent_lock_key(outcome["target"]), outcome["revision"]) for outcome in answer if outcome["off"]
                }
            case "Transact" if self.documents:
                if COMMANDS in line.fields["writes"]:
                    self._record_confirmations()
                return "; ".join([*self._check_takeovers(line), *self._check_reports(line)])
        return ""

    def _document(self, key: str) -> Document:
        return Document(**self.documents.get(key, {"value": None, "revision": 0}))

    def _record_read(self, line: Line) -> None:
        documents = line.answer("Snapshot")["documents"]
        for key, document in documents.items() if self.has_all_counts else ():
            if key.startswith(LOCK_PREFIX) and document != self.documents.get(key):
                self.count_start_s[key] = line.t
        self.documents, self.has_all_counts = documents, True

    def _record_confirmations(self) -> None:
        for command in valid_value(COMMANDS, self._document(COMMANDS).value).get("queue", ()):
            match command["text"].split():
                case ["confirm-off", node, revision] if revision.isdecimal():
                    self.powered_off.add((agent_lock_key(node), int(revision)))

    def _remaining_s(self, key: str) -> float:
        if key not in self.count_start_s:
            return 0.0
        lifetime_s = max(self.lifetime_s, Lock.from_document(self._document(key)).lifetime_s)
        return self.count_start_s[key] + lifetime_s - self.clock_s - ROUNDING_S

    def _check_takeovers(self, line: Line) -> Iterator[str]:
        for key, written in line.fields["writes"].items():
            if not key.startswith(LOCK_PREFIX) or written["owner"] != FENCING_OWNER:
                continue
            node, document = key.removeprefix(LOCK_PREFIX), self._document(key)
            lock = Lock.from_document(document)
            if not lock.owner or (key, document.revision) in self.powered_off:
                continue
            if (left_s := self._remaining_s(key)) > 0:
                yield f"the lock of {node} is taken {left_s:.2f} s before its lease ends"
            reports = (self._document(expiry_key(peer)).value for peer in lock.peers)
            is_reported = any(isinstance(report, dict) and report.get(node) == document.revision for report in reports)
            is_grace_over = lock.grace_s > 0 and (left_s <= -lock.grace_s or key not in self.count_start_s)
            if lock.peers and line.node not in lock.peers and not (is_reported or is_grace_over):
                yield f"the lock of {node} is taken, but does not list {line.node}, and no peer has reported its expiry"

    def _check_reports(self, line: Line) -> Iterator[str]:
        for node, revision in line.fields["writes"].get(expiry_key(line.node), {}).items():
            key = agent_lock_key(node)
            has_expired = revision == self._document(key).revision and self._remaining_s(key) <= 0
            if not has_expired and (key, revision) not in self.expired:
                yield f"the lock of {node} is reported as expired before its lease ends"
