"""Replay the counterexamples of the holds' model with an LRM's real ownership and holdings, on the simulator's store.

That model lets workers ask for anything at any time. So the replay takes their place: the rows between a read and a
write become the requests of that write. A service starts if the holdings allow it, and then uses the hold.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import OWNERS, RESOURCES
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import HoldView, Job
from hacore.core.protocol.requests import Handlers, RequestGenerator, run_requests
from hacore.core.protocol.store_requests import Read, Transact
from hacore.core.protocol.table import Table
from hacore.interlock.hold_records import NAMES, HoldRequest
from hacore.interlock.holdings import Holdings
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.interlock.owner_table import OWNER
from hacore.interlock.owners import OwnerRecord, Owners, read_owners
from hacore.interlock.ownership import Ownership
from hacore.interlock.records import Wishes
from hacore_lab.sim.cluster_state import MemoryStore
from hacore_lab.sim.node_state import STORE_TIMEOUT
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory

NODE = "n1"
SIDS = ("ct:1", "ct:2")
SHARED = "the shared hold"
EARLIER_STAY = 1
"""The ``since`` of an owner record that has been replaced."""


class _HoldingNode:
    def __init__(self, table: Table) -> None:
        self.table = table
        self.store = MemoryStore()
        resources = {sid: {"node": NODE} for sid in SIDS}
        owners = Owners([], dict.fromkeys(SIDS, OwnerRecord("free")))
        lock = Lock().acquire(NODE, Timing().lock_ttl_s).to_document()
        self.store.transact({}, {RESOURCES: resources, OWNERS: dump(owners), agent_lock_key(NODE): lock})
        self.handlers: Handlers = {
            Read: lambda request: self.store.read(request.prefixes),
            Transact: lambda request: self.store.transact(request.checks, request.writes),
        }
        self.faults: list[str] = []
        self.harms: dict[str, str] = {}
        self.holdings = Holdings(table)
        self.ownership = Ownership(NODE, OWNER, table)
        self.wanted: set[str] = set()
        """The services that should run on the node."""
        self.write: tuple[RequestGenerator[None], Transact] | None = None
        """The write of the holds that is under way, and its transaction."""
        self.late_writes: list[Transact] = []
        self.users: set[str] = set()

    def perform(self, step: ModelStep) -> None:
        sid = SIDS[step.parameters.get("s", 0)]
        if step.row:
            self._request(step, sid)
            return
        match step.event:
            case "lrm_reads" | "record_stays":
                self._follow_owners()
            case "record_comes":
                self.wanted.add(sid)
                self._follow_owners()
            case "record_is_freed":
                self.users.discard(sid)
                self.wanted.discard(sid)
                records = read_owners(self.store.read()).services
                self.store.transact({}, {OWNERS: dump(Owners([], {**records, sid: OwnerRecord("free")}))})
            case "plan_ends":
                self._begin_write()
            case "write_is_confirmed":
                self._end_write(is_answered=True)
            case "write_gets_no_answer":
                self._end_write(is_answered=False)
            case "late_write_arrives" if self.late_writes:
                late = self.late_writes.pop()
                self.store.transact(late.checks, late.writes)
                self.faults.append(step.event)
            case "process_ends":
                self.holdings = Holdings(self.table)
                self.ownership = Ownership(NODE, OWNER, self.table)
                self.write = None
                self.faults.append(step.event)
            case "service_starts":
                self._start(sid)

    def _follow_owners(self) -> None:
        run_requests(self.ownership.read((), is_guarding=True), self.handlers)
        run_requests(self.ownership.follow(Wishes(run=frozenset(self.wanted))), self.handlers)

    def _find_permitted(self, sid: str) -> HoldView:
        permit = self.ownership.make_permit(Job("", sid, "started", {}), can_verify=True)
        return permit.holds or HoldView(0, 0, {})

    def _request(self, step: ModelStep, sid: str) -> None:
        permitted = HoldView(EARLIER_STAY, 0, {}) if step.outcome == "earlier stay" else self._find_permitted(sid)
        if step.row.endswith(".release"):  # the service changes to a hold of its own
            is_verified = sid not in self.users
            request = HoldRequest(sid, NAMES, frozenset({sid}), is_replacing=is_verified)
        else:
            request = HoldRequest(sid, NAMES, frozenset({SHARED}))
        self.holdings.enqueue(request, permitted)

    def _begin_write(self) -> None:
        requests = self.holdings.write_waiting(NODE)
        with suppress(StopIteration):  # all requests are refused
            next(requests)
            transaction = requests.send(self.store.read())
            assert isinstance(transaction, Transact)
            self.write = requests, transaction

    def _end_write(self, *, is_answered: bool) -> None:
        if self.write is None:
            return
        requests, transaction = self.write
        self.write = None
        answer: object = STORE_TIMEOUT
        if is_answered:
            answer = self.store.transact(transaction.checks, transaction.writes)
        else:
            self.late_writes.append(transaction)
            self.faults.append("a write gets no answer")
        with suppress(StopIteration):
            while True:  # a conflict leads to another attempt
                request = requests.send(answer)
                answer = self.handlers[type(request)](request)

    def _start(self, sid: str) -> None:
        if self.holdings.has_all(HoldRequest(sid, NAMES, frozenset({SHARED})), self._find_permitted(sid)):
            self.users.add(sid)
        if len(self.users) > 1:
            self.harms[properties.ONE_HOLDER.name] = "both services use the hold"


class HoldReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        node = _HoldingNode(tables["hold"])
        for step in self.steps:
            node.perform(step)
        return RunHistory(node.faults, node.harms)
