"""Deliberately weakened variants of the protocol, which random faults must detect. Most replace rows of a table."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

from hacore.daemons.assignments import NodeDuties
from hacore.daemons.base import performs
from hacore.daemons.crm import Crm
from hacore.daemons.leases import LeaseExtension
from hacore.daemons.lrm import Lrm
from hacore.daemons.watchdog_mux import WatchdogMux
from hacore.documents.schema import LrmStatus
from hacore.manager.round_state import NodeObservations
from hacore.protocol import crm, lrm, properties, service, watchdog
from hacore.protocol.locks import Lock, agent_lock_key
from hacore.protocol.requests import Clock, KeepAlive, LeaseMessage, RequestGenerator, Snapshot, ask
from hacore.protocol.shared_names import RESTART_REQUESTED
from hacore.protocol.table import ALWAYS, Fact, Row, Table
from hacore.protocol.tables import TABLES
from hacore.protocol.timing import Timing
from hacore.sim.faults.fault_injection import FaultRun
from hacore.sim.safety_checker import ConvergenceError, ViolationError
from model_check.mutants.operators import builtin_mutants
from tests.simulation.daemons import outage_scenarios


def without_given(table: Table, row_id: str, *facts: Fact) -> Row:
    """Return a row without these facts in the conditions that the store checks."""
    row = table.by_id[row_id]
    return replace(row, given=tuple(fact for fact in row.given if fact not in facts))


class DeadlineFromKeepaliveLrm(Lrm):
    """Computes the watchdog deadline from the time of the renewal's answer, not from when the renewal was sent."""

    table = lrm.LRM

    @performs(lrm.KEEP_ALIVE)
    def _keep_alive(self) -> RequestGenerator[None]:
        now_s = yield from ask(Clock())
        yield from self._set_deadline(KeepAlive(now_s + self.timing.watchdog_s))


class UnarmedLrm(Lrm):
    """Takes the lock without checking that the watchdog is armed."""

    table = lrm.LRM.replace_rows(
        {
            "lrm.wait.take_lock": replace(lrm.LRM.by_id["lrm.wait.take_lock"], guard=ALWAYS),
            "lrm.wait.unarmed": (),
            "lrm.active.guarded": replace(lrm.LRM.by_id["lrm.active.guarded"], guard=ALWAYS),
            "lrm.active.deadline_passed": (),
        },
    )


class LeavesUnfrozenLrm(Lrm):
    """Exits for a restart without waiting until its services are frozen."""

    table = lrm.LRM.replace_rows(
        {
            "lrm.active.exit_frozen": replace(
                lrm.LRM.by_id["lrm.active.exit_frozen"], guard=RESTART_REQUESTED & ~lrm.WORKER_RUNNING
            )
        },
    )


class EarlyActiveLrm(Lrm):
    """Publishes the mode active before it has lock and watchdog, so the master thaws unguarded services."""

    table = lrm.LRM.replace_rows(
        {
            "lrm.wait.needed": (
                Row(
                    "lrm.wait.publish_active_early",
                    "wait_for_agent_lock",
                    (lrm.ACTIVE_SERVICES | lrm.FROZEN_SERVICES) & ~lrm.MODE_ACTIVE,
                    "wait.publishing",
                    do=(lrm.SET_MODE_ACTIVE,),
                ),
                lrm.LRM.by_id["lrm.wait.needed"],
            )
        },
    )


class EarlyCloseLrm(Lrm):
    """Closes the watchdog if the store does not confirm the renewal, and leaves its services running."""

    table = lrm.LRM.replace_rows(
        {
            "lrm.active.unconfirmed": replace(
                lrm.LRM.by_id["lrm.active.unconfirmed"], target="wait.round_done", do=(lrm.CLOSE_WATCHDOG,)
            )
        },
    )


class TokenlessCrm(Crm):
    """Writes without checking that it is still master."""

    table = crm.CRM.replace_rows(
        {"crm.master.write": without_given(crm.CRM, "crm.master.write", crm.TOKEN_CURRENT, crm.BASIS_CURRENT)},
    )


class BlindFencingCrm(Crm):
    """Takes a node's lock without checking the node's mark, the token or later renewals."""

    table = crm.CRM.replace_rows(
        {"crm.master.take_agent_lock": replace(crm.CRM.by_id["crm.master.take_agent_lock"], given=())}
    )


class LateFeedMux(WatchdogMux):
    """Feeds the hardware although a deadline has passed."""

    table = watchdog.WATCHDOG.replace_rows({"watchdog.armed.expire": (), "watchdog.armed.fed_late": ()})

    def _wait_until_s(self) -> float:
        return self.next_feed_s if self.state == "armed" else super()._wait_until_s()


class UnconfirmedKeepaliveLrm(Lrm):
    """Moves the deadline even if the renewal is not confirmed."""

    table = lrm.LRM.replace_rows(
        {
            "lrm.active.unconfirmed": replace(
                lrm.LRM.by_id["lrm.active.unconfirmed"], target="active.deadline_answered", do=(lrm.KEEP_ALIVE,)
            )
        }
    )


class RepeatingLrm(Lrm):
    """Ignores its published outcomes, so it executes requests again."""

    table = lrm.LRM

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        duties = super()._read_duties(snapshot)
        return replace(duties, lrm_status=LrmStatus(duties.lrm_status.mode, duties.lrm_status.generation))


class StaleCrm(Crm):
    """Considers a node's lock expired for ever once it has expired."""

    table = crm.CRM

    def _observe_nodes(self, snapshot: Snapshot, nodes: Iterable[str]) -> NodeObservations:
        current = super()._observe_nodes(snapshot, nodes)
        return replace(current, expired=current.expired | self.observations.expired)


RECOVER_WITHOUT_FENCE = service.SERVICE.replace_rows(
    {"service.fence.fenced": replace(service.SERVICE.by_id["service.fence.fenced"], guard=service.NODE_LOST)},
)
RETRY_WITH_SAME_REQUEST_ID = service.SERVICE.replace_rows(
    {
        row: service.SERVICE.copy_row(
            row, do=tuple(action for action in service.SERVICE.by_id[row].do if action != service.NEW_REQUEST_ID)
        )
        for row in ("service.started.retry", "service.started.found_down")
    }
)


def make_short_lock_timing() -> Timing:
    """Return durations with a lock that expires before the hardware watchdog resets the node."""
    timing = Timing()
    object.__setattr__(timing, "lock_ttl_s", timing.watchdog_s * 0.9)
    return timing


@dataclass(frozen=True)
class WeakenedVariant:
    """A weakened protocol, which must violate one of ``properties`` within ``seeds`` seeds."""

    name: str
    properties: frozenset[str]
    seeds: int
    options: Callable[[], dict[str, Any]] = dict
    fault_kinds: tuple[str, ...] = ()
    """The kinds of faults that are injected; empty: any."""
    converge: bool = False
    """Whether to check convergence after the faults."""
    service_table: Table = service.SERVICE

    def search(self) -> tuple[int, str]:
        """Return the number of seeds until the first failure, and the failed property; or all seeds, and ""."""
        with self.install() as options:
            for seed in range(self.seeds):
                try:
                    FaultRun(seed, fault_kinds=self.fault_kinds, **options).run(converge=self.converge)
                except (ViolationError, ConvergenceError) as problem:
                    return seed + 1, problem.name
        return self.seeds, ""

    @contextmanager
    def install(self) -> Iterator[dict[str, Any]]:
        with patch.dict(TABLES, service=self.service_table):
            yield self.options()


SAFETY_PROPERTIES = frozenset({"SingleOwner", "FenceBeforeRecover", "ServicesGuarded", "ActionsGuarded"})
PARTITION_FAULTS = ("cut", "pause_node")
VARIANTS = (
    WeakenedVariant(
        "lock shorter than the inequality",
        SAFETY_PROPERTIES,
        20,
        lambda: {"timing": make_short_lock_timing()},
        ("cut", "stuck"),
    ),
    WeakenedVariant("start without a watchdog", SAFETY_PROPERTIES, 40, lambda: {"lrm": UnarmedLrm}),
    WeakenedVariant(
        "leave without a freeze", SAFETY_PROPERTIES, 20, lambda: {"lrm": LeavesUnfrozenLrm}, ("update", "cut")
    ),
    WeakenedVariant(
        "close the watchdog when unconfirmed", SAFETY_PROPERTIES, 10, lambda: {"lrm": EarlyCloseLrm}, PARTITION_FAULTS
    ),
    WeakenedVariant("feed after the deadline", SAFETY_PROPERTIES, 20, lambda: {"mux": LateFeedMux}, ("cut", "stuck")),
    WeakenedVariant(
        "publish active before guarding",
        SAFETY_PROPERTIES,
        20,
        lambda: {"lrm": EarlyActiveLrm},
        ("update", "cut", "power"),
    ),
    WeakenedVariant(
        "recover without fence",
        SAFETY_PROPERTIES,
        20,
        fault_kinds=PARTITION_FAULTS,
        service_table=RECOVER_WITHOUT_FENCE,
    ),
    WeakenedVariant(
        "keep alive unconfirmed", SAFETY_PROPERTIES, 20, lambda: {"lrm": UnconfirmedKeepaliveLrm}, ("cut",)
    ),
    WeakenedVariant("execute a request again", frozenset({"AckOnce"}), 20, lambda: {"lrm": RepeatingLrm}),
    WeakenedVariant(
        "retry with the same request id",
        frozenset({properties.CONVERGES.name}),
        5,
        fault_kinds=("crash",),
        converge=True,
        service_table=RETRY_WITH_SAME_REQUEST_ID,
    ),
    WeakenedVariant(
        "keep a stale state of a node", SAFETY_PROPERTIES, 40, lambda: {"crm": StaleCrm}, ("power", "cut", "stuck")
    ),
    WeakenedVariant(
        "trust the kill of any service",
        frozenset({"SingleOwner"}),
        20,
        lambda: {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
        ("cut", "uncontained"),
    ),
    WeakenedVariant(
        "write without token", frozenset({"OneMaster"}), 40, lambda: {"crm": TokenlessCrm}, ("pause_writer", "relocate")
    ),
)


def mutate_tables(name: str) -> dict[str, Table]:
    """Return hacore's tables with this mutation of `hacore protocol mutants`."""
    table = builtin_mutants()[name].table
    return {**TABLES, table.name: table}


def make_mutant(name: str, broken_property: str, *fault_kinds: str) -> WeakenedVariant:
    """Return hacore's tables with a mutation of `hacore protocol mutants`, which the explorer detects, too."""
    return WeakenedVariant(
        f"mutant {name}",
        frozenset({broken_property}),
        20,
        lambda: {"tables": mutate_tables(name)},
        fault_kinds,
    )


MUTANTS = (
    make_mutant("lrm.active.exit_frozen: without RELEASABLE", "ServicesGuarded", "update"),
    make_mutant("lrm.active.disarm: without DISARM_REQUESTED", "ServicesGuarded", "disarm", "update"),
    make_mutant("lrm.maintenance.emptied: without RELEASABLE", "ServicesGuarded", "maintenance", "stuck"),
    make_mutant("lrm.lost.killed: without NOTHING_LEFT", "ServicesGuarded", "cut", "stuck"),
    make_mutant("lrm.lost.reset_needed: left out", "NoLateWrite", "cut", "shared_storage"),
)
"""Some of the mutants of daemons that the model checker detects."""


# ------------------------------------------------------------------------------------------------------------ outages


class MajorityExtension(LeaseExtension):
    """Extends the lease when most peers have agreed."""

    @property
    def is_agreed(self) -> bool:
        return 2 * len(self.missing) < len(self.needed)


class ConfirmedPeersExtension(LeaseExtension):
    """Asks only the peers of the last confirmed lock."""

    def include(self, peers: Iterable[str]) -> None:
        pass


class AnyAgreementExtension(LeaseExtension):
    """Counts agreements to earlier requests."""

    def record(self, agreements: Iterable[LeaseMessage]) -> None:
        super().record(LeaseMessage(message.node, self._number) for message in agreements)


def make_lrm_type(extension: type[LeaseExtension]) -> type[Lrm]:
    class ExtendingLrm(Lrm):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            self.extension = extension()

    return ExtendingLrm


class UnlistedFencingCrm(Crm):
    """Takes a lock by timeout even if the lock does not list this node."""

    def _has_expired(self, node: str) -> bool:
        key = agent_lock_key(node)
        return self.tracker.is_expired(key, Lock.from_document(self.snapshot[key]), self.timing.lock_ttl_s, self.now_s)


@dataclass(frozen=True)
class MissingPrecaution:
    """A weakened protocol, given as options of the simulator, and the scenario in which it violates a property."""

    name: str
    scenario: Callable[..., None]
    options: dict[str, Any]


MISSING_PRECAUTIONS = (
    MissingPrecaution(
        "agree without restarting the count",
        outage_scenarios.end_an_outage_except_for_one_node,
        {"tables": mutate_tables("crm.wait.extend_lease: does not RESTART_LOCK_COUNT")},
    ),
    MissingPrecaution(
        "wait for a majority of the peers only",
        outage_scenarios.isolate_from_the_store_and_the_master,
        {"lrm": make_lrm_type(MajorityExtension)},
    ),
    MissingPrecaution(
        "ignore the peers of a lock", outage_scenarios.join_during_an_outage, {"crm": UnlistedFencingCrm}
    ),
    MissingPrecaution(
        "forget unanswered renewals",
        outage_scenarios.list_a_peer_without_an_answer,
        {"lrm": make_lrm_type(ConfirmedPeersExtension)},
    ),
    MissingPrecaution(
        "count old agreements", outage_scenarios.repeat_an_old_agreement, {"lrm": make_lrm_type(AnyAgreementExtension)}
    ),
    MissingPrecaution(
        "close the watchdog without verification",
        outage_scenarios.isolate_with_an_unkillable_service,
        {"tables": mutate_tables("lrm.lost.killed: without NOTHING_LEFT")},
    ),
    MissingPrecaution(
        "close the watchdog once the processes are gone",
        outage_scenarios.isolate_with_a_pending_write,
        {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
    ),
    MissingPrecaution(
        "trust the kill of an uncontained service",
        outage_scenarios.isolate_with_an_uncontained_service,
        {"tables": mutate_tables("lrm.lost.reset_needed: left out")},
    ),
    MissingPrecaution(
        "resume although a reset is needed",
        outage_scenarios.replace_an_lrm_that_awaits_a_reset,
        {"tables": mutate_tables("lrm.wait.reset_needed: left out")},
    ),
    MissingPrecaution(
        "resume although commands are left",
        outage_scenarios.kill_an_lrm_whose_start_hangs,
        {"tables": mutate_tables("lrm.wait.resume: without NOTHING_LEFT")},
    ),
)
