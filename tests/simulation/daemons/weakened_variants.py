"""Deliberately weakened variants of the protocol, which random faults must detect. Most replace rows of a table.

The interlock prevents most of their violations, so the search for these runs without it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import force_setattr, replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.node_list import node_names_of
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.lease_requests import LeaseMessage
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock
from hacore.core.protocol.state_machine import performs
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import ALWAYS, Fact, Row, Table
from hacore.core.protocol.tables import (
    RESTART_REQUESTED,
    crm_table,
    lrm_table,
    service_table,
    watchdog_table,
)
from hacore.core.protocol.tables.crm_table import CRM
from hacore.core.protocol.tables.lrm_table import LRM
from hacore.core.protocol.tables.replica_table import REPLICA
from hacore.core.protocol.tables.service_table import SERVICE
from hacore.interlock.extension import LeaseExtension
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.interlock.multiplexer import WatchdogMux
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from model_check.mutants.operators import builtin_mutants
from tests.simulation.daemons import outage_scenarios

MAX_SEEDS = 60
"""The number of seeds within which random faults must reveal a weakened variant."""


def change_row(table: Table, row_id: str, **changes: Any) -> Table:
    return table.replace_rows({row_id: table.copy_row(row_id, **changes)})


def with_table(table: Table) -> dict[str, Table]:
    """Return hacore's tables, with this variant of one of them."""
    return {**TABLES, table.name: table}


def without_given(table: Table, row_id: str, *facts: Fact) -> Table:
    """Return the table with a row that lacks these facts in the conditions that the store checks."""
    return change_row(table, row_id, given=tuple(fact for fact in table.by_id[row_id].given if fact not in facts))


class DeadlineFromKeepaliveLrm(Lrm):
    """Computes the watchdog deadline from the time of the renewal's answer, not from when the renewal was sent."""

    @performs(lrm_table.KEEP_ALIVE)
    def _keep_alive(self) -> RequestGenerator[None]:
        now_s = yield from ask(Clock())
        yield from self.deadline.move(now_s)


class UnarmedLrm(Lrm):
    """Takes the lock without checking that the watchdog is armed."""

    table = LRM.replace_rows(
        {
            "lrm.wait.take_lock": LRM.copy_row("lrm.wait.take_lock", guard=ALWAYS),
            "lrm.wait.unarmed": (),
            "lrm.active.guarded": LRM.copy_row("lrm.active.guarded", guard=ALWAYS),
            "lrm.active.deadline_passed": (),
        },
    )


class LeavesUnfrozenLrm(Lrm):
    """Exits for a restart without waiting until its services are frozen."""

    table = change_row(LRM, "lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~lrm_table.WORKER_RUNNING)


class EarlyActiveLrm(Lrm):
    """Publishes the mode active before it has lock and watchdog, so the master thaws unguarded services."""

    table = LRM.replace_rows(
        {
            "lrm.wait.needed": (
                Row(
                    "lrm.wait.publish_active_early",
                    "wait_for_agent_lock",
                    (lrm_table.ACTIVE_SERVICES | lrm_table.FROZEN_SERVICES) & ~lrm_table.MODE_ACTIVE,
                    "wait.publishing",
                    do=(lrm_table.SET_MODE_ACTIVE,),
                ),
                LRM.by_id["lrm.wait.needed"],
            )
        },
    )


class EarlyCloseLrm(Lrm):
    """Closes the watchdog if the store does not confirm the renewal, and leaves its services running."""

    table = change_row(LRM, "lrm.active.unconfirmed", target="wait.round_done", do=(lrm_table.CLOSE_WATCHDOG,))


class TokenlessCrm(Crm):
    """Writes without checking that it is still master."""

    table = without_given(CRM, "crm.master.write", crm_table.TOKEN_CURRENT, crm_table.BASIS_CURRENT)


class BlindFencingCrm(Crm):
    """Takes a node's lock without checking the node's mark, the token or later renewals."""

    table = change_row(CRM, "crm.master.take_agent_lock", given=())


class LateFeedMux(WatchdogMux):
    """Feeds the hardware although a deadline has passed."""

    table = watchdog_table.WATCHDOG.replace_rows({"watchdog.armed.expire": (), "watchdog.armed.fed_late": ()})

    def _wait_until_s(self) -> float:
        return self.next_feed_s if self.state == "armed" else super()._wait_until_s()


class UnconfirmedKeepaliveLrm(Lrm):
    """Moves the deadline even if the renewal is not confirmed."""

    table = change_row(LRM, "lrm.active.unconfirmed", target="active.deadline_answered", do=(lrm_table.KEEP_ALIVE,))


class RepeatingLrm(Lrm):
    """Ignores its published outcomes, so it executes requests again."""

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        duties = super()._read_duties(snapshot)
        return replace(duties, lrm_status=LrmStatus(duties.lrm_status.mode, duties.lrm_status.generation))

    def _follow_documents(self, valid: Snapshot) -> None:
        self.services._published = LrmStatus()  # otherwise it would publish the outcomes again, as after a damage
        super()._follow_documents(valid)


class StaleCrm(Crm):
    """Considers a node's lock expired for ever once it has expired."""

    def _observe_nodes(self, snapshot: Snapshot) -> NodeObservations:
        current = super()._observe_nodes(snapshot)
        return replace(current, expired=current.expired | self.watch.observations.expired)


RECOVER_WITHOUT_FENCE = change_row(SERVICE, "service.fence.fenced", guard=service_table.NODE_LOST)
RETRY_WITH_SAME_REQUEST_ID = SERVICE.replace_rows(
    {
        row: SERVICE.copy_row(
            row,
            do=tuple(action for action in SERVICE.by_id[row].do if action != service_table.NEW_REQUEST_ID),
        )
        for row in ("service.started.retry", "service.started.found_down")
    }
)


def make_short_lock_timing() -> Timing:
    """Return durations with a lock that expires before the hardware watchdog resets the node."""
    timing = Timing()
    force_setattr(timing, "lock_ttl_s", timing.watchdog_s * 0.9)
    return timing


def mutate_tables(name: str) -> dict[str, Table]:
    """Return hacore's tables with this mutation of `hacore protocol mutants`."""
    return with_table(builtin_mutants()[name].table)


def order_seeds(hint: int) -> list[int]:
    """Return the seeds of a search. ``hint`` has succeeded before; if it is outdated, the search takes longer."""
    return list(dict.fromkeys([hint, *range(MAX_SEEDS)]))


@dataclass(frozen=True)
class WeakenedVariant:
    """A weakened protocol, with which random faults violate a property."""

    name: str
    violated: str
    fault_kinds: tuple[str, ...]
    """The kinds of faults that are injected; empty: any."""
    hint: int
    options: dict[str, Any]
    """The options of the simulator."""
    is_trusted_part: bool = False
    """Whether it weakens the interlock itself, or something on which the interlock relies."""

    def make_run(self, seed: int, keep: Sequence[str] | None = None) -> FaultRun:
        return FaultRun(seed, fault_kinds=self.fault_kinds, keep=keep, checks_operation=False, **self.options)

    @without_interlock()
    def find_seed(self) -> int | None:
        """Return a seed that violates the property without the interlock."""
        for seed in order_seeds(self.hint):
            try:
                self.make_run(seed).run(converge=self.violated == ConvergenceError.name)
            except (ViolationError, ConvergenceError) as problem:
                if problem.name == self.violated:
                    return seed
        return None


def make_mutant(name: str, violated: str, hint: int, *fault_kinds: str) -> WeakenedVariant:
    """Return hacore's tables with a mutation of `hacore protocol mutants`, which the explorer detects, too."""
    return WeakenedVariant(f"mutant {name}", violated, fault_kinds, hint, {"tables": mutate_tables(name)})


VARIANTS = {
    variant.name: variant
    for variant in (
        WeakenedVariant(
            "lock shorter than the inequality",
            "FenceBeforeRecover",
            ("cut", "stuck"),
            1,
            {"timing": make_short_lock_timing()},
            is_trusted_part=True,
        ),
        WeakenedVariant("start without a watchdog", "ActionsGuarded", (), 11, {"lrm": UnarmedLrm}),
        WeakenedVariant("leave without a freeze", "ServicesGuarded", ("update", "cut"), 1, {"lrm": LeavesUnfrozenLrm}),
        WeakenedVariant(
            "close the watchdog when unconfirmed",
            "ServicesGuarded",
            ("cut", "pause_node"),
            0,
            {"lrm": EarlyCloseLrm},
        ),
        WeakenedVariant(
            "feed after the deadline",
            "FenceBeforeRecover",
            ("cut", "stuck"),
            4,
            {"mux": LateFeedMux},
            is_trusted_part=True,
        ),
        WeakenedVariant(
            "publish active before guarding",
            "ServicesGuarded",
            ("update", "cut", "power"),
            2,
            {"lrm": EarlyActiveLrm},
        ),
        WeakenedVariant(
            "recover without fence",
            "SingleOwner",
            ("cut", "pause_node"),
            1,
            {"tables": with_table(RECOVER_WITHOUT_FENCE)},
        ),
        WeakenedVariant("keep alive unconfirmed", "FenceBeforeRecover", ("cut",), 0, {"lrm": UnconfirmedKeepaliveLrm}),
        WeakenedVariant("execute a request again", "AckOnce", (), 0, {"lrm": RepeatingLrm}),
        WeakenedVariant(
            "retry with the same request id",
            "Converges",
            ("crash",),
            0,
            {"tables": with_table(RETRY_WITH_SAME_REQUEST_ID)},
        ),
        WeakenedVariant(
            "keep a stale state of a node",
            "FenceBeforeRecover",
            ("power", "cut", "stuck"),
            11,
            {"crm": StaleCrm},
        ),
        WeakenedVariant(
            "trust the kill of any service",
            "SingleOwner",
            ("cut", "uncontained"),
            1,
            {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
        ),
        WeakenedVariant("write without token", "OneMaster", ("pause_writer", "relocate"), 4, {"crm": TokenlessCrm}),
        WeakenedVariant(
            "grant a claim without the store",
            "NoOutdatedPromotion",
            ("replica_primary",),
            3,
            {"tables": with_table(change_row(REPLICA, "replica.begin.unread", target="done"))},
        ),
        WeakenedVariant(
            "grant an unconfirmed claim",
            "NoOutdatedPromotion",
            ("replica_primary",),
            1,
            {"tables": with_table(change_row(REPLICA, "replica.answered.unconfirmed", target="done"))},
        ),
        make_mutant("lrm.active.exit_frozen: without RELEASABLE", "ServicesGuarded", 0, "update"),
        make_mutant("lrm.active.disarm: without DISARM_REQUESTED", "ServicesGuarded", 0, "disarm", "update"),
        make_mutant("lrm.maintenance.emptied: without RELEASABLE", "ServicesGuarded", 1, "maintenance", "stuck"),
        make_mutant("lrm.lost.killed: without NOTHING_LEFT", "ServicesGuarded", 1, "cut", "stuck"),
        make_mutant("lrm.lost.reset_needed: left out", "NoLateWrite", 1, "cut", "shared_storage"),
    )
}


# ------------------------------------------------------------------------------------------------------------ outages


class MajorityExtension(LeaseExtension):
    """Extends the lease when most peers have agreed."""

    @property
    def is_agreed(self) -> bool:
        return 2 * len(self.missing) < len(self.needed)


class ConfirmedPeersExtension(LeaseExtension):
    """Asks only the peers of the last confirmed lock."""

    def include(self, peers: Iterable[str], grace_s: float) -> None:
        pass


class AnyAgreementExtension(LeaseExtension):
    """Counts agreements to earlier requests."""

    def record(self, agreements: Iterable[LeaseMessage]) -> None:
        super().record(LeaseMessage(message.node, self._number) for message in agreements)


def make_lrm_type(extension: type[LeaseExtension]) -> type[Lrm]:
    class ExtendingLrm(Lrm):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            self.lease.extension = extension(self.timing.drift)

    return ExtendingLrm


class UnlistedFencingCrm(Crm):
    """Takes a lock by timeout even if the lock does not list this node."""

    def _observe_nodes(self, snapshot: Snapshot) -> NodeObservations:
        def has_timed_out(node: str) -> bool:
            key = agent_lock_key(node)
            lock = Lock.from_document(snapshot[key])
            return self.watch.tracker.is_expired(key, lock, self.timing.lock_ttl_s, self.now_s)

        current = super()._observe_nodes(snapshot)
        return replace(current, expired=frozenset(filter(has_timed_out, node_names_of(snapshot))))


@dataclass(frozen=True)
class MissingPrecaution:
    """A weakened protocol, given as options of the simulator, and the scenario in which it violates a property."""

    name: str
    violated: str
    scenario: Callable[..., None]
    options: dict[str, Any]
    is_trusted_part: bool = False
    """Whether it weakens the interlock itself."""


MISSING_PRECAUTIONS = (
    MissingPrecaution(
        "agree without restarting the count",
        "FenceBeforeRecover",
        outage_scenarios.end_an_outage_except_for_one_node,
        {"tables": mutate_tables("crm.wait.extend_lease: does not RESTART_LOCK_COUNT")},
    ),
    MissingPrecaution(
        "wait for a majority of the peers only",
        "ResetBeforeTakeover",
        outage_scenarios.isolate_from_the_store_and_the_master,
        {"lrm": make_lrm_type(MajorityExtension)},
        is_trusted_part=True,
    ),
    MissingPrecaution(
        "ignore the peers of a lock",
        "FenceBeforeRecover",
        outage_scenarios.join_during_an_outage,
        {"crm": UnlistedFencingCrm},
    ),
    MissingPrecaution(
        "forget unanswered renewals",
        "ResetBeforeTakeover",
        outage_scenarios.list_a_peer_without_an_answer,
        {"lrm": make_lrm_type(ConfirmedPeersExtension)},
        is_trusted_part=True,
    ),
    MissingPrecaution(
        "count old agreements",
        "ResetBeforeTakeover",
        outage_scenarios.repeat_an_old_agreement,
        {"lrm": make_lrm_type(AnyAgreementExtension)},
        is_trusted_part=True,
    ),
    MissingPrecaution(
        "close the watchdog without verification",
        "ServicesGuarded",
        outage_scenarios.isolate_with_an_unkillable_service,
        {"tables": mutate_tables("lrm.lost.killed: without NOTHING_LEFT")},
    ),
    MissingPrecaution(
        "close the watchdog once the processes are gone",
        "NoLateWrite",
        outage_scenarios.isolate_with_a_pending_write,
        {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
    ),
    MissingPrecaution(
        "trust the kill of an uncontained service",
        "SingleOwner",
        outage_scenarios.isolate_with_an_uncontained_service,
        {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
    ),
    MissingPrecaution(
        "resume although a reset is needed",
        "NoLateWrite",
        outage_scenarios.replace_an_lrm_that_awaits_a_reset,
        {"tables": mutate_tables("lrm.wait.reset_needed: left out")},
    ),
    MissingPrecaution(
        "resume although commands are left",
        "StoppedRunsNowhere",
        outage_scenarios.kill_an_lrm_whose_start_hangs,
        {"tables": mutate_tables("lrm.wait.resume: without NOTHING_LEFT")},
    ),
)
