"""Take the interlock out of simulated daemons, to show what the protocol between CRM and LRM achieves alone.

The interlock prevents the violations that a weakened daemon or table would cause. So only a run without it can show
that a checker finds those violations, or that a row of those tables is needed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.notation import state_row
from hacore.core.protocol.table import ALWAYS, Action, Fact, Row, Table
from hacore.interlock import lease_table, lock_table, records
from hacore.interlock.master_interlock import MasterInterlock
from hacore.interlock.node_interlock import NodeInterlock
from hacore.interlock.ownership import Ownership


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


def _replace_tables(init: Callable[..., None]) -> Callable[..., None]:
    def init_permissive(interlock: object, node: str, timing: Timing, _: object = None) -> None:
        init(interlock, node, timing, {_LEASE.name: _LEASE, _LOCK.name: _LOCK})

    return init_permissive


def _permit_all(_: Ownership, job: Job, **__: object) -> Permit:
    return Permit(job.sid, 0, may_start=True, target=job.target)


@contextmanager
def without_interlock() -> Iterator[None]:
    """Within this context, the interlocks of new daemons grant each request, and keep no owner records."""
    with ExitStack() as patches:
        for interlock in (NodeInterlock, MasterInterlock):
            patches.enter_context(patch.object(interlock, "__init__", _replace_tables(interlock.__init__)))
        patches.enter_context(patch.object(records, "has_records", lambda _: False))
        patches.enter_context(patch.object(Ownership, "make_permit", _permit_all))
        yield
