"""Past bugs of other HA systems, each with its public report and a variant of hacore with the same fault.

Most variants replace rows of hacore's tables. The others are daemons that implement a fact or an action wrongly.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.state_machine import Evaluators
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import ALWAYS, Row, State, Table
from hacore.core.protocol.tables import GRANTED, RESTART_REQUESTED, lrm_table, service_table
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import Lock
from model_check.pve_rows.pve_tables import SUBSTITUTIONS_BY_NAME
from model_check.pve_rows.substitution import STOP_UNTRIED, RowReplacements, apply_substitutions
from tests.simulation.daemons.weakened_variants import (
    DeadlineFromKeepaliveLrm,
    UnarmedLrm,
    UnconfirmedKeepaliveLrm,
    make_short_lock_timing,
)
from tests.simulation.past_bugs import reproductions

LRM, SERVICE = lrm_table.LRM, service_table.SERVICE
HA_MANAGER = "https://github.com/proxmox/pve-ha-manager/blob/0179818f489209dac923ba043dde5cc055f54098/debian/changelog"


@dataclass(frozen=True)
class PastBug:
    """A bug; ``broken_property`` fails in ``reproduce`` if hacore's protocol has the same fault."""

    name: str
    project: str
    reports: tuple[str, ...]
    """URLs, for a changelog with the version."""
    summary: str
    reproduce: Callable[..., None]
    broken_property: str
    tables: Mapping[str, Table] = field(default_factory=dict)
    options: Callable[[], dict[str, Any]] = dict
    is_in_trusted_part: bool = False
    """Whether the fault is in the interlock itself, or in something on which the interlock relies."""

    def describe(self) -> str:
        """Return the description of the scenario."""
        function = self.reproduce.func if isinstance(self.reproduce, partial) else self.reproduce
        return " ".join((function.__doc__ or "").split())

    def faulty_options(self) -> dict[str, Any]:
        """Return the options for :func:`reproduce` that select the faulty variant."""
        return {**({"tables": {**TABLES, **self.tables}} if self.tables else {}), **self.options()}


def change_lrm(rows: RowReplacements, *states: State) -> dict[str, Table]:
    return {"lrm": LRM.replace_rows(rows, *states)}


CLOSES_WITHOUT_STOPPING = change_lrm(
    {
        "lrm.active.stop": LRM.copy_row(
            "lrm.active.stop", guard=lrm_table.EXIT_STOPS_SERVICES & lrm_table.STOP_READY & STOP_UNTRIED
        ),
        "lrm.active.exit_stopped": LRM.copy_row(
            "lrm.active.exit_stopped", guard=lrm_table.EXIT_WITH_FAILOVER & ~STOP_UNTRIED & ~lrm_table.WORKER_RUNNING
        ),
    }
)
EXITS_ARMED = change_lrm(
    {
        "lrm.active.exit_frozen": LRM.copy_row(
            "lrm.active.exit_frozen",
            guard=RESTART_REQUESTED & ~lrm_table.WORKER_RUNNING,
            target="exited",
            ends_round=True,
        )
    }
)
LOOKS_ONCE = change_lrm(
    {
        "lrm.wait.needed": (
            Row(
                "lrm.wait.needed", "wait_for_agent_lock", lrm_table.JOB_READY, "wait.arming", do=(lrm_table.CHOOSE_JOB,)
            ),
            Row(
                "lrm.wait.frozen",
                "wait_for_agent_lock",
                lrm_table.ACTIVE_SERVICES | lrm_table.FROZEN_SERVICES,
                "wait.round_done",
            ),
        ),
        "lrm.wait.take_lock": LRM.copy_row("lrm.wait.take_lock", given=()),
        "lrm.wait.granted": (
            Row("lrm.wait.granted", "wait.lock_answered", GRANTED, "wait.fed", do=(lrm_table.KEEP_ALIVE,)),
            Row("lrm.wait.guarded", "wait.fed", lrm_table.ACCEPTED, "active.spawning"),
            Row("lrm.wait.too_late", "wait.fed", ALWAYS, "lost.round_done"),
        ),
    },
    State("wait.fed", "The multiplexer has answered whether it took the new deadline.", "active"),
)
FORGETS_FAILURES = {
    "service": SERVICE.replace_rows(
        {
            "service.started.start_elsewhere": SERVICE.copy_row(
                "service.started.start_elsewhere", do=(service_table.SET_TARGET,)
            )
        }
    )
}


class StopsOnceLrm(Lrm):
    """Has the fact by which a table tries each stop for a shutdown only once."""

    job_facts = Lrm.job_facts | {STOP_UNTRIED}
    evaluators: ClassVar[Evaluators[Any]] = {
        **Lrm.evaluators,
        STOP_UNTRIED: lambda daemon: daemon.jobs.stops.is_next_untried(),
    }


class ServicesOnlyDuties(NodeDuties, frozen=True):
    """Considers the node marked for fencing only while one of its services is."""

    def is_fence_requested(self) -> bool:
        return any(record.state == "fence" for _, record in self.local_records)


class ServicesOnlyLrm(Lrm):
    """Checks only the services, not the node, to find out whether the node is marked for fencing."""

    table = LRM

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        duties = super()._read_duties(snapshot)
        return ServicesOnlyDuties(
            duties.node, duties.status, duties.resources, duties.lrm_status, duties.settings, duties.guarding_nodes
        )


class WaitingLrm(Lrm):
    """A move waits without end until the target's LRM is active, while a target that must restart waits for it."""

    table = LRM
    evaluators: ClassVar[Evaluators[Any]] = {
        **Lrm.evaluators,
        lrm_table.JOB_READY: lambda daemon: (job := daemon.jobs.ready_job) is not None and not job.is_target_overdue,
    }

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        duties = super()._read_duties(snapshot)
        return replace(
            duties,
            guarding_nodes=frozenset(node for node in duties.guarding_nodes if read_mode(snapshot, node) == "active"),
        )


def read_mode(snapshot: Snapshot, node: str) -> str:
    return str((snapshot[f"lrm/{node}"].value or {}).get("mode", ""))


class OwnLifetimeTracker(ChangeTracker):
    """Judges the expiry of a lock by the reader's own lifetime, not by the one in the lock."""

    def remaining_s(self, key: str, lock: Lock, lifetime_s: float, now_s: float) -> float:
        return super().remaining_s(key, replace(lock, lifetime_s=lifetime_s), lifetime_s, now_s)


class OwnLifetimeCrm(reproductions.ReconfiguredCrm):
    table = Crm.table

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.interlock._tracker = OwnLifetimeTracker()


BUGS = (
    PastBug(
        "watchdog closed while services run",
        "Patroni",
        ("https://github.com/patroni/patroni/issues/3639",),
        "If stopping takes longer than allowed, the watchdog is disabled although a service is still running.",
        reproductions.shut_down_with_a_stuck_service,
        "ServicesGuarded",
        CLOSES_WITHOUT_STOPPING,
        options=lambda: {"lrm": StopsOnceLrm},
    ),
    PastBug(
        "reset during an update",
        "sbd",
        ("https://github.com/ClusterLabs/sbd/pull/72",),
        "The manager exits cleanly, but its watchdog client is not informed and resets the node.",
        reproductions.update_without_master,
        "NoNeedlessReset",
        EXITS_ARMED,
    ),
    PastBug(
        "restart and move wait for each other",
        "Pacemaker",
        ("https://github.com/ClusterLabs/pacemaker/pull/1248",),
        "A daemon that must exit waits for resources to be moved, and the daemon that should move them waits for "
        "the first.",
        reproductions.update_during_move,
        "UpdateCompletes",
        options=lambda: {"lrm": WaitingLrm},
    ),
    PastBug(
        "deadline counts from the keep-alive",
        "Patroni",
        ("https://github.com/patroni/patroni/pull/452",),
        "The watchdog's deadline counts from the keep-alive. If the process is paused between the renewal of the lock "
        "and the keep-alive, the watchdog fires too late.",
        reproductions.pause_before_keepalive,
        "FenceBeforeRecover",
        options=lambda: {"lrm": DeadlineFromKeepaliveLrm},
        is_in_trusted_part=True,
    ),
    PastBug(
        "continues without its lease",
        "Kubernetes",
        (
            "https://github.com/kubernetes/kubernetes/issues/23731",
            "https://github.com/kubernetes/kubernetes/issues/44887",
        ),
        "Renewals fail, but the leader continues to act as leader, or renews the lease later as if it had never lost "
        "it.",
        reproductions.cut_off_node,
        "FenceBeforeRecover",
        {"lrm": UnconfirmedKeepaliveLrm.table},
    ),
    PastBug(
        "writes after its lock has expired",
        "etcd",
        ("https://github.com/etcd-io/etcd/issues/11457", "https://github.com/etcd-io/etcd/issues/10811"),
        "The owner of a lock is paused or cut off. The lock gets a new owner, but the old one continues to write.",
        reproductions.pause_before_write,
        "OneMaster",
        apply_substitutions(TABLES, SUBSTITUTIONS_BY_NAME["no fencing token"]),
    ),
    PastBug(
        "lock granted on outdated conditions",
        "etcd",
        ("https://github.com/etcd-io/etcd/issues/11456",),
        "A lock is granted, and used, although the conditions for the request no longer hold.",
        reproductions.pause_before_lock_request,
        "SingleOwner",
        LOOKS_ONCE,
    ),
    PastBug(
        "expiry judged by the wrong lifetime",
        "Kubernetes",
        (
            "https://github.com/kubernetes/kubernetes/issues/47671",
            "https://github.com/kubernetes/kubernetes/pull/114872",
        ),
        "A candidate with a short lease duration takes the lock of a leader that still uses a long one.",
        reproductions.reconfigure_crms,
        "FenceBeforeRecover",
        options=lambda: {"crm": OwnLifetimeCrm},
        is_in_trusted_part=True,
    ),
    PastBug(
        "watchdog outlasts the lock",
        "Patroni",
        ("https://github.com/patroni/patroni/issues/624",),
        "With a negative safety margin the watchdog resets the node only after the leader's key has expired.",
        reproductions.cut_off_node,
        "FenceBeforeRecover",
        options=lambda: {"timing": make_short_lock_timing()},
        is_in_trusted_part=True,
    ),
    PastBug(
        "starts without a watchdog",
        "sbd",
        ("https://github.com/ClusterLabs/sbd/pull/39",),
        "The watchdog daemon fails to start, but the manager starts anyway and runs resources.",
        reproductions.boot_without_watchdog,
        "ActionsGuarded",
        {"lrm": UnarmedLrm.table},
    ),
    PastBug(
        "works while marked for fencing",
        "Proxmox VE",
        (f"{HA_MANAGER} (3.3-2)",),
        "The services of a node that is marked for fencing are deleted and added again. Its LRM starts and works, "
        "while the node stays marked.",
        reproductions.readd_service_while_fenced,
        "FailedIsRecovered",
        options=lambda: {"lrm": ServicesOnlyLrm},
    ),
    PastBug(
        "endless moves",
        "Proxmox VE",
        (f"{HA_MANAGER} (1.0-23, 1.0-33)",),
        "A service alternates between `started` and a move for ever, returning to nodes on which it has failed.",
        reproductions.fail_start_everywhere,
        "MovesPause",
        FORGETS_FAILURES,
    ),
)
