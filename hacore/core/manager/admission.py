"""Which parts of the resources document take effect: the master admits each new service, and each change.

Any client of the store can give two services the same unit, address or disk. The interlock would refuse the start of
the second one. But its probes would take the first for itself, and its stop would end the first. So the LRMs act only
on what the master has admitted:

1. A new service gets its record only if no other service holds anything that it uses. Without a record, no LRM probes,
   starts or stops it.
2. If the configuration of a service determines what it manages, the LRMs use the copy in ``manager/admitted``. The
   master copies a change under the same condition, once the other nodes have reported that it does not run there.
3. A service holds what its admitted configuration uses. Until it has stopped, it also holds what earlier ones used.
4. A master that lacks the driver of a service cannot compare its uses, and so admits nothing that could conflict.

Copies and records are written in one transaction, and read in one snapshot. So a new master continues from them, and an
LRM cannot read a change too early.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import cached_property

from msgspec.structs import replace

from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.lrm_status import PROPOSAL_PREFIX
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, ServiceRecord
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.description_requests import UNKNOWN_USE, ServiceFacts

_STOPPED_ANSWERS = frozenset(
    {("started", "down"), ("started", "failed"), ("relocate", "success"), ("request_stop", "success")}
)
"""States and outcomes after which a service does not run until the master makes a new request."""
_REPORT_PROBLEMS = {"running": "already runs on", "unknown": "could not be checked on", "": "is not yet checked on"}


class UseHolders:
    """Which services hold each exclusive use; at first ``holders``."""

    def __init__(self, facts: Mapping[str, ServiceFacts], holders: Iterable[str]) -> None:
        self.facts = facts
        self._holders: dict[int, set[str]] = {}
        for sid in holders:
            self.add(sid, facts[sid].held_uses)

    def add(self, sid: str, uses: Iterable[int]) -> None:
        for use in uses:
            self._holders.setdefault(use, set()).add(sid)

    def find_conflict(self, sid: str) -> tuple[str, int] | None:
        """Return another service that holds what this one is configured to use, and that use."""
        wanted = (use for use in self.facts[sid].wanted_uses if use != UNKNOWN_USE)
        return min(
            ((other, use) for use in wanted for other in self._holders.get(use, ()) if other != sid), default=None
        )

    def find_undescribed(self, sid: str) -> str:
        """Return a service whose unknown uses could hide a conflict of this one, possibly itself; "" if none."""
        if UNKNOWN_USE in self.facts[sid].wanted_uses:
            return sid
        return min(self._holders.get(UNKNOWN_USE, set()) - {sid}, default="")


def apply_admitted(resources: Mapping[str, Resource], admitted: Mapping[str, Admitted]) -> dict[str, Resource]:
    """Return the services as the LRMs must run them."""
    return dict(resources) | {
        sid: replace(resources[sid], config=entry.config, version=entry.version, restart_version=entry.restart_version)
        for sid, entry in admitted.items()
        if sid in resources
    }


def admit(round_state: RoundState, new_sids: Collection[str]) -> list[str]:
    """Admit the changes of services, and return those of ``new_sids`` that may get a record."""
    return _Admission(round_state).run(new_sids)


class _Admission:
    """The admissions of one decision."""

    def __init__(self, round_state: RoundState) -> None:
        self.round_state = round_state
        self.facts = round_state.facts
        self.records = round_state.records
        self.admitted = round_state.admitted
        self.held_back = {
            sid: reason
            for sid, reason in round_state.status.held_back.items()
            if sid not in self.records and round_state.is_managed(sid)
        }

    @cached_property
    def holders(self) -> UseHolders:
        """What the admitted services hold. Built on first use, because most decisions have nothing to admit."""
        identified_by_id = (sid for sid in self.records if not self.facts[sid].is_identified_by_config)
        return UseHolders(self.facts, (*self.admitted, *identified_by_id))

    def run(self, new_sids: Collection[str]) -> list[str]:
        for sid in self.admitted.keys() - self.records.keys():
            if not self.round_state.is_managed(sid):
                del self.admitted[sid]
        self._adopt_records()
        for sid in sorted(self.admitted):
            if self.round_state.is_managed(sid):
                self._admit_change(sid)
                self._release_if_stopped(sid)
        accepted = [sid for sid in sorted(new_sids) if sid in self.admitted or self._admit_service(sid)]
        self.round_state.status.held_back = self.held_back
        return accepted

    def _adopt_records(self) -> None:
        """Admit the services that have a record, but whose entry in ``manager/admitted`` is lost or invalid.

        Those that may be running come first. They keep their records despite a conflict, so that they stay guarded.
        """
        adopted = sorted(
            (record.state in {"stopped", "new"}, sid)
            for sid, record in self.records.items()
            if self.facts[sid].is_identified_by_config and sid not in self.admitted
            if record.state != UNREADABLE and self.round_state.is_managed(sid)
        )
        for is_idle, sid in adopted:
            if not is_idle:
                self.holders.add(sid, self.facts[sid].wanted_uses)
                self._copy(sid)
            elif not self._admit_service(sid):
                del self.records[sid]
                self.round_state.add_event("service_removed", sid=sid, reason="held back")

    def _admit_service(self, sid: str) -> bool:
        is_free = self._reserve(sid)
        if is_free and self.facts[sid].is_identified_by_config:
            self._copy(sid)
        return is_free

    def _admit_change(self, sid: str) -> None:
        entry = self.admitted[sid]
        resource = self.round_state.resources[sid]
        facts = self.facts[sid]
        if not facts.is_changed:
            if entry.proposal_id or (entry.version, entry.restart_version) != (
                resource.version,
                resource.restart_version,
            ):
                self._copy(sid)
            return
        if not self._reserve(sid):  # the holder may start it, so the reports so far are void
            self.admitted[sid] = replace(entry, proposed_config={}, proposal_id="")
        elif not facts.needs_search or self._is_searched(entry, resource) or self._search(sid):
            self._copy(sid)

    def _is_searched(self, entry: Admitted, resource: Resource) -> bool:
        """Whether `hacore set` has waived the search. That does not cover a lost node whose services may still run."""
        is_complete = self.round_state.observations.lost <= self.round_state.find_ended_nodes()
        return is_complete and entry.version < resource.version == resource.searched_version

    def _reserve(self, sid: str) -> bool:
        """Let the service hold what it is configured to use; return False if another service holds any of that."""
        if conflict := self.holders.find_conflict(sid):
            self._hold_back(sid, f"its configuration conflicts with {conflict[0]}")
            return False
        if undescribed := self.holders.find_undescribed(sid):
            node = self.round_state.status.master
            self._hold_back(sid, f"{node} lacks a working driver for {undescribed}; run `hacore doctor` on {node}")
            return False
        self.held_back.pop(sid, None)
        self.holders.add(sid, self.facts[sid].wanted_uses)
        return True

    def _search(self, sid: str) -> bool:
        """Have the other nodes search for the changed configuration; return whether all have reported it absent."""
        resource = self.round_state.resources[sid]
        if not self.facts[sid].is_proposed:
            proposal_id = f"{PROPOSAL_PREFIX}of the master {self.round_state.new_request_id()}"
            self.admitted[sid] = replace(self.admitted[sid], proposed_config=resource.config, proposal_id=proposal_id)
        home = self.records[sid].node if sid in self.records else ""
        reports = self.round_state.collect_reports(sid, self.admitted[sid].proposal_id, home)
        for answer, problem in _REPORT_PROBLEMS.items():
            if nodes := ", ".join(node for node, report in reports.items() if report == answer):
                self._hold_back(sid, f"its new configuration {problem} {nodes}", is_routine=not answer)
                return False
        return True

    def _hold_back(self, sid: str, reason: str, *, is_routine: bool = False) -> None:
        if not is_routine and reason != self.held_back.get(sid, self.round_state.status.held_back.get(sid)):
            self.round_state.add_event("service_held_back", sid=sid, reason=reason)
        self.held_back[sid] = reason

    def _copy(self, sid: str) -> None:
        resource = self.round_state.resources[sid]
        facts = self.facts[sid]
        old = self.admitted.get(sid)
        earlier = list(old.earlier_configs) if old else []
        if old and not set(facts.admitted_uses) <= {*facts.wanted_uses, *facts.earlier_uses}:
            earlier.append(old.config)
        revision = self.round_state.snapshot[RESOURCES].revision
        self.admitted[sid] = Admitted(resource.config, revision, resource.version, resource.restart_version, earlier)

    def _release_if_stopped(self, sid: str) -> None:
        if self.admitted[sid].earlier_configs and sid in self.records and self._has_stopped(self.records[sid]):
            self.admitted[sid] = replace(self.admitted[sid], earlier_configs=[])

    def _has_stopped(self, record: ServiceRecord) -> bool:
        answer = self.round_state.get_answer(record)
        is_fenced = record.state == "fence" and record.node in self.round_state.fenced and not record.target
        return is_fenced or record.state in NOT_RUNNING_STATES or (record.state, answer) in _STOPPED_ANSWERS
