"""Take the interlock out of simulated daemons, to show what the protocol between CRM and LRM achieves alone.

The interlock prevents the violations that a weakened daemon or table would cause. So only a run without it can show
that a checker finds those violations, or that a row of those tables is needed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from hacore.core.daemons import crm, lrm
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.lease_requests import LeaseMessage, SendAgreement
from hacore.core.protocol.notation import state_row
from hacore.core.protocol.requests import JSON, RequestGenerator
from hacore.core.protocol.store_requests import Document, Transact
from hacore.core.protocol.table import ALWAYS, Action, Fact, Row, Table
from hacore.interlock import lease_table, lock_table
from hacore.interlock.master_interlock import MasterInterlock
from hacore.interlock.node_interlock import NodeInterlock
from hacore.interlock.owner_table import OWNER
from hacore.interlock.ownership import Ownership
from hacore.interlock.records import RecordPlanner


def _grant_all(table: Table, actions: Mapping[Fact, Action]) -> Table:
    """Return a variant of the table that performs the action of each request, in any state."""
    rows: list[Row] = []
    for state in table.states:
        prefix = f"{table.name}.{state.name}"
        for asked, action in actions.items():
            rows.append(state_row(f"{prefix}.{asked.name.lower()}", asked, state.name, action))
        rows.append(state_row(f"{prefix}.stay", ALWAYS, state.name))
    return Table(table.name, table.theory, table.states, tuple(rows))


_LEASE = _grant_all(
    lease_table.LEASE,
    {
        lease_table.OPEN_ASKED: lease_table.SEND_OPEN,
        lease_table.RESUME_ASKED: lease_table.SEND_RESUME,
        lease_table.FEED_ASKED: lease_table.SEND_FEED,
        lease_table.EXTENSION_ASKED: lease_table.SEND_EXTENSION,
        lease_table.KILL_ASKED: lease_table.KILL_ALL,
        lease_table.CLOSE_ASKED: lease_table.SEND_CLOSE,
    },
)
_LOCK = _grant_all(
    lock_table.LOCK,
    {
        lock_table.HOLD_ASKED: lock_table.WRITE_HELD,
        lock_table.RELEASE_ASKED: lock_table.WRITE_RELEASED,
        lock_table.FENCING_ASKED: lock_table.WRITE_FENCING,
        lock_table.UNFENCING_ASKED: lock_table.WRITE_UNFENCED,
    },
)
_TABLES = {_LEASE.name: _LEASE, _LOCK.name: _LOCK}


def _check_only(checks: Mapping[str, int], requests: RequestGenerator[bool]) -> RequestGenerator[bool]:
    """Pass the requests on, but let their transaction have only these conditions, and none of the interlock's own."""
    answer = None
    while True:
        try:
            request = requests.send(answer)
        except StopIteration as end:
            return bool(end.value)
        answer = yield replace(request, checks=checks) if isinstance(request, Transact) else request


class _UnrecordedOwnership(Ownership):
    """Permits each job everything."""

    @property
    def _is_dormant(self) -> bool:
        return True

    def make_permit(self, job: Job, *, can_verify: bool) -> Permit:
        return Permit(job.sid, 0, may_start=True, target=job.target)


class _PermissiveNodeInterlock(NodeInterlock):
    def __init__(self, node: str, timing: Timing, _: object) -> None:
        super().__init__(node, timing, _TABLES)
        self.ownership = _UnrecordedOwnership(node, OWNER)
        self.has_predecessor_ended = True

    @property
    def is_clear(self) -> bool:
        return True

    def end_orphans(self) -> RequestGenerator[None]:
        return self.kill.end_orphans()

    def hold_lock(
        self, basis: Document, checks: Mapping[str, int], *more: Any, **options: Any
    ) -> RequestGenerator[bool]:
        return _check_only(checks, super().hold_lock(basis, checks, *more, **options))

    def release_lock(self, checks: Mapping[str, int]) -> RequestGenerator[bool]:
        return _check_only(checks, super().release_lock(checks))


class _PermissiveMasterInterlock(MasterInterlock):
    def __init__(self, node: str, timing: Timing, _: object) -> None:
        super().__init__(node, timing, _TABLES)

    def agree(self, request: LeaseMessage) -> RequestGenerator[None]:
        yield SendAgreement(request.node, request.number)

    def fence(self, node: str, checks: Mapping[str, int]) -> RequestGenerator[bool]:
        return _check_only(checks, super().fence(node, checks))

    def write(
        self, checks: Mapping[str, int], writes: Mapping[str, JSON], starts: Mapping[str, str] = {}
    ) -> RequestGenerator[bool]:
        return _check_only(checks, super().write(checks, writes))

    def find_record_change(self) -> None:
        return None


_init_crm = crm.Crm.__init__


def _init_trusted_crm(daemon: crm.Crm, *args: Any) -> None:
    """Create a CRM whose own counts decide when a lock has expired."""
    _init_crm(daemon, *args)
    daemon.interlock._tracker = daemon.watch.tracker


@contextmanager
def without_interlock() -> Iterator[None]:
    """Give each daemon that is created within this context an interlock that grants all, and keeps no owner records."""
    with (
        patch.object(lrm, "NodeInterlock", _PermissiveNodeInterlock),
        patch.object(crm, "MasterInterlock", _PermissiveMasterInterlock),
        patch.object(crm.Crm, "__init__", _init_trusted_crm),
    ):
        yield


@contextmanager
def without_invariants() -> Iterator[None]:
    """Let the owner table decide alone, so that a run shows the harm of a wrong row."""
    with patch.object(RecordPlanner, "_keeps_invariants", return_value=True):
        yield
