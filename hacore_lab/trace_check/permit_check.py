"""Check PermitNeedsRecord in the process run of an LRM.

Unlike a replay, this check uses neither the owner table nor the interlock, so it also finds bugs in both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from hacore.core.documents.document_keys import FORMAT_KEY, OWNERS
from hacore.core.protocol.previous_release import is_excluded
from hacore.core.protocol.properties import PERMIT_NEEDS_RECORD
from hacore.core.protocol.requests import JSON
from hacore_lab.trace_check.reader import Line, LineChecker, ProcessRun, TraceProblem


def check_permits(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the permits for a start or a move that the owner records do not allow."""
    if run.daemon != "lrm":
        return
    checker = _PermitChecker(may_be_confirmed=not run.has_start)
    for line in run.lines:
        if line.worker is None:
            yield from checker.check(line)


class _PermitChecker(LineChecker):
    """Follows the owner records that the store may have, as far as one LRM can know them."""

    may_be_confirmed: bool
    """Whether the store has confirmed a write of the records, or that line may have been lost."""
    has_records: bool = False
    """Whether the last read has shown owner records, or a format that has them."""
    known: list[tuple[JSON, Line]] = []
    """The records as last read or written. Until they count, also as last written: other nodes may overrule them."""
    unanswered: list[Line] = []
    """The writes of the records that have got no answer, since the last confirmed one."""

    def follow(self, line: Line) -> None:
        if line.read_revision >= 0:
            self._record_read(line)
        elif OWNERS in line.writes:
            self._record_write(line)
        elif line.request == "Spawn" and self.has_records:
            self._check_permit(line["job"]["sid"], line["permit"])

    def _record_read(self, line: Line) -> None:
        documents = line.answer("Snapshot")["documents"]
        owners = documents.get(OWNERS, {}).get("value")
        self.has_records = owners is not None or is_excluded(documents.get(FORMAT_KEY, {}).get("value"))
        is_counting = isinstance(owners, dict) and owners.get("awaited") == []
        written = [view for view in self.known if view[1].commit_revision and not is_counting]
        self.known = [*written, (owners, line)]

    def _record_write(self, line: Line) -> None:
        if line.commit_revision:
            self.may_be_confirmed = True
            self.known = [(line.writes[OWNERS], line)]
            self.unanswered = []
        elif line.answer("Conflict") is None:
            self.unanswered.append(line)

    def _check_permit(self, sid: str, permit: Mapping[str, Any]) -> None:
        if permit.get("may_start"):
            self._require_record(sid, "", "start")
        if target := permit.get("target"):
            self._require_record(sid, target, "move")

    def _require_record(self, sid: str, target: str, verb: str) -> None:
        text = f"{self.line.node} gives a permit to {verb} {sid}"
        if not self.may_be_confirmed:
            self.report(PERMIT_NEEDS_RECORD, f"{text}, but the store has confirmed no write of the owner records")
            return
        node = self.line.node
        against = [line for line in self.unanswered if not _is_guarded(line.writes[OWNERS], sid, node, target)]
        if not any(_is_guarded(owners, sid, node, target) for owners, _ in self.known):
            against += [line for _, line in self.known]
        if against:
            self.report(PERMIT_NEEDS_RECORD, f"{text}, but its owner record does not allow that", against[0])


def _is_guarded(owners: JSON, sid: str, node: str, target: str) -> bool:
    """Whether the service's record is guarded on the node, and has exactly this target."""
    match owners:
        case {"services": dict(services)} if isinstance(record := services.get(sid), dict):
            return (record.get("state"), record.get("node"), record.get("target", "")) == ("guarded", node, target)
    return False
