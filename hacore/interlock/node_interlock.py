"""The interlock of an LRM: the code for the facts and actions of the lease table.

The LRM reaches its watchdog, its lock, the kill and its workers only through this class. Each method is safe at any
time, because a table decides what follows.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import ClassVar

from msgspec.structs import replace

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import CheckEnds, Job, Permit, Purpose, Spawn
from hacore.core.protocol.lease_requests import CollectAgreements
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.store_requests import Document, Snapshot, Unavailable
from hacore.core.protocol.table import Fact, Row, Table
from hacore.interlock import lease_table as protocol
from hacore.interlock import lock_table
from hacore.interlock.deadline import WatchdogDeadline
from hacore.interlock.hold_table import HOLD
from hacore.interlock.kill import FinalKill, KillOrder
from hacore.interlock.lease import Lease
from hacore.interlock.lock_writes import LockRequest
from hacore.interlock.locks import agent_lock_key
from hacore.interlock.owner_table import OWNER
from hacore.interlock.ownership import Ownership


class NodeInterlock(StateMachine):
    """Keeps one node from running what it does not own, and from outlasting its lock with what it does own."""

    table = protocol.LEASE

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self._node = node
        self._timing = timing
        self._lock_table = (tables or {}).get(lock_table.LOCK.name, lock_table.LOCK)
        self.lease = Lease(node, timing)
        self.deadline = WatchdogDeadline(timing)
        self.kill = FinalKill()
        self.ownership = Ownership(node, *((tables or {}).get(table.name, table) for table in (OWNER, HOLD)))
        self.has_predecessor_ended = False
        self._event: Fact | None = None
        """The request or the answer for which the table takes its step."""
        self._order: KillOrder | None = None

    @property
    def is_guarding(self) -> bool:
        return self.state == "guarding"

    @property
    def is_clear(self) -> bool:
        """Whether nothing here needs the watchdog, so that the lock may be freed."""
        return self.state == "clear"

    @property
    def may_close(self) -> bool:
        """Whether a request to close the watchdog would be allowed."""
        return self.is_clear or self.ownership.is_nothing_at_risk

    # ------------------------------------------------------------------------------------------------ the watchdog

    def end_orphans(self) -> RequestGenerator[None]:
        """End the commands that earlier processes have left."""
        yield from self.kill.end_orphans()
        self.has_predecessor_ended = self.kill.is_nothing_left and not self.kill.reset_reasons

    def open(self) -> RequestGenerator[None]:
        if (yield from self._ask(protocol.OPEN_ASKED)):
            yield from self._step(protocol.NOTHING_INHERITED)

    def resume(self) -> RequestGenerator[None]:
        if (yield from self._ask(protocol.RESUME_ASKED)):
            yield from self._step(protocol.DEADLINE_INHERITED)
        elif not self.deadline.may_have_orphan:
            yield from self._step(protocol.NOTHING_INHERITED)

    def feed(self) -> RequestGenerator[None]:
        if (yield from self._ask(protocol.FEED_ASKED)):
            self.lease.record_renewal()
            yield from self._step(protocol.DEADLINE_FED)

    def ask_peers(self) -> RequestGenerator[None]:
        yield self.lease.extension.make_request((yield from ask(Clock())))

    def collect_agreements(self) -> RequestGenerator[None]:
        self.lease.extension.record((yield from ask(CollectAgreements())))

    def extend(self) -> RequestGenerator[None]:
        if (yield from self._ask(protocol.EXTENSION_ASKED)) and not self.lease.is_extended:
            self.lease.is_extended = True
            yield EmitEvent("lease_extended", {"peers": sorted(self.lease.extension.needed)})

    def kill_services(self, order: KillOrder) -> RequestGenerator[None]:
        """Kill the services of the order, and all others that are at risk."""
        listed = {job.sid for job in order.jobs}
        # Without a configuration, the host uses that of the last start, and does not count the service as safe to kill.
        unlisted = [
            Job(Purpose.KILL.make_request_id(sid), sid, "request_stop", {})
            for sid in self.ownership.list_at_risk()
            if sid not in listed
        ]
        is_verifiable = order.is_verifiable and self.ownership.has_read and self.has_predecessor_ended
        jobs = tuple(map(self.ownership.enforce_terms, (*order.jobs, *unlisted)))
        self._order = replace(order, jobs=jobs, is_verifiable=is_verifiable)
        self.kill.is_nothing_left = False
        yield from self._ask(protocol.KILL_ASKED)
        if self.kill.is_nothing_left and not self.kill.reset_reasons:
            self.ownership.end_kill(job.sid for job in self._order.jobs)
            yield from self._step(protocol.KILL_VERIFIED)

    def close(self) -> RequestGenerator[None]:
        yield from self._ask(protocol.CLOSE_ASKED)

    def _ask(self, request: Fact) -> RequestGenerator[bool]:
        """Take the step for a request of the LRM, and return whether the multiplexer has accepted it."""
        self.deadline.was_accepted = False
        row = yield from self._step(request)
        if not row.do:
            yield from self._report_refusal(request)
        return self.deadline.was_accepted

    def _step(self, event: Fact) -> RequestGenerator[Row]:
        self._event = event
        return self.step()

    def _report_refusal(self, request: Fact) -> RequestGenerator[None]:
        yield EmitEvent("interlock_refused", {"request": request.name, "node": self._node})

    def announce(self, row: Row, true_facts: tuple[str, ...]) -> None:
        """Record nothing: the rows of the LRM and their requests show each step."""

    evaluators: ClassVar[Evaluators[NodeInterlock]] = {
        protocol.OPEN_ASKED: lambda it: it._event is protocol.OPEN_ASKED,
        protocol.RESUME_ASKED: lambda it: it._event is protocol.RESUME_ASKED,
        protocol.FEED_ASKED: lambda it: it._event is protocol.FEED_ASKED,
        protocol.EXTENSION_ASKED: lambda it: it._event is protocol.EXTENSION_ASKED,
        protocol.KILL_ASKED: lambda it: it._event is protocol.KILL_ASKED,
        protocol.CLOSE_ASKED: lambda it: it._event is protocol.CLOSE_ASKED,
        protocol.NOTHING_INHERITED: lambda it: it._event is protocol.NOTHING_INHERITED,
        protocol.DEADLINE_INHERITED: lambda it: it._event is protocol.DEADLINE_INHERITED,
        protocol.DEADLINE_FED: lambda it: it._event is protocol.DEADLINE_FED,
        protocol.KILL_VERIFIED: lambda it: it._event is protocol.KILL_VERIFIED,
        protocol.PREDECESSOR_ENDED: lambda it: it.has_predecessor_ended,
        protocol.LOCK_RENEWED: lambda it: it.lease.is_renewed,
        protocol.ALL_AGREED: lambda it: it.lease.extension.is_agreed,
        protocol.NOTHING_AT_RISK: lambda it: it.ownership.is_nothing_at_risk,
    }

    @performs(protocol.SEND_OPEN)
    def _send_open(self) -> RequestGenerator[None]:
        yield from self.deadline.open((yield from ask(Clock())))

    @performs(protocol.SEND_RESUME)
    def _send_resume(self) -> RequestGenerator[None]:
        yield from self.deadline.resume()

    @performs(protocol.SEND_FEED)
    def _send_feed(self) -> RequestGenerator[None]:
        yield from self.deadline.move(self.lease.sent_s)

    @performs(protocol.SEND_EXTENSION)
    def _send_extension(self) -> RequestGenerator[None]:
        asked_s = self.lease.extension.asked_s or 0.0
        self.lease.extension.close_request()
        yield from self.deadline.move(asked_s)

    @performs(protocol.SEND_CLOSE)
    def _send_close(self) -> RequestGenerator[None]:
        self.ownership.end_guarding()
        self.lease.end()
        yield from self.deadline.close()

    @performs(protocol.KILL_ALL)
    def _kill_all(self) -> RequestGenerator[None]:
        assert self._order
        self.ownership.begin_kill()
        yield from self.kill.kill_services(self._order)

    # ---------------------------------------------------------------------------------------------------- the lock

    def hold_lock(
        self,
        basis: Document,
        checks: Mapping[str, int],
        peers: tuple[str, ...],
        grace_s: float,
        more: Mapping[str, JSON] = {},
        *,
        is_new_term: bool,
    ) -> RequestGenerator[bool]:
        """Take or renew the lock, if it is still ``basis``. Returns whether the store has confirmed that."""
        request = LockRequest(lock_table.HOLD_ASKED, self._node, basis, self._timing.lock_ttl_s, is_new_term)
        if (lock := request.decide(self._lock_table)) is None:
            yield from self._report_refusal(request.asked)
            return False
        held = replace(lock, peers=peers, grace_s=grace_s)
        return (yield from self.lease.write(held, {**checks, agent_lock_key(self._node): basis.revision}, more))

    def release_lock(self, checks: Mapping[str, int]) -> RequestGenerator[bool]:
        """Free the lock. Returns whether the store has confirmed that."""
        basis = self.lease.lock
        request = LockRequest(lock_table.RELEASE_ASKED, self._node, basis, 0.0, is_clear=self.is_clear)
        if (lock := request.decide(self._lock_table)) is None:
            yield from self._report_refusal(request.asked)
            return False
        return (yield from self.lease.write(lock, {**checks, agent_lock_key(self._node): basis.revision}, {}))

    # ------------------------------------------------------------------------------------------------ the services

    def read(self, prefixes: Iterable[str]) -> RequestGenerator[Snapshot | Unavailable]:
        """Read these documents, and those on which :meth:`Ownership.follow` depends."""
        return self.ownership.read(prefixes, is_guarding=self.is_guarding)

    def spawn(self, job: Job) -> RequestGenerator[None]:
        """Start a worker. It can start or move its service only as far as the records allow."""
        yield Spawn(*self._permit(job))

    def check_ends(self, jobs: Iterable[Job]) -> RequestGenerator[list[str]]:
        """Search for services that have no worker. Returns those whose search has ended since the last call."""
        receipts = yield from ask(CheckEnds(tuple(map(self._permit, jobs))))
        for receipt in receipts:
            self.ownership.take_receipt(receipt)
        return [receipt.sid for receipt in receipts]

    def _permit(self, job: Job) -> tuple[Job, Permit]:
        return self.ownership.enforce_terms(job), self.ownership.make_permit(job, can_verify=self._can_verify)

    @property
    def _can_verify(self) -> bool:
        """Whether the absence of a service shows its end. A kill may have destroyed the signs of pending writes."""
        return self.has_predecessor_ended and self.state not in {"unknown", "killing"}
