"""Model configurations: how much of a cluster each one contains, so that all its states can be visited.

A configuration names the events that may happen (:data:`EVENTS`). Events that it does not name never happen, and the
fields that only they would change become constants. Each configuration's sentence describes what it leaves out.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables import SERVICES_MAY_HAVE_MOVED, crm_table, lrm_table, service_table, worker_table
from model_check.language.expr import Domain

EVENTS = {
    "crash": "a node loses power at any moment, and boots again",
    "time_passes": "time passes, so locks and deadlines expire",
    "unanswered": "the store carries out an LRM's or a master's request, but the answer is lost",
    "late_requests": "an LRM's publication or release takes effect after the LRM has given up waiting for it",
    "lease_extension": "an LRM without the store asks the CRMs to extend its lease; messages are delayed and lost",
    "joining": "nodes join and leave, so that locks list other peers; a listed CRM reports an expiry to the master",
    "grace_period": "most nodes shut down and return, so that locks get a grace period, and expire on any clock",
    "takeover": "the survivor of a pair reports that the lock of a node that was verified to be off has expired",
    "late_watchdog_calls": "the watchdog multiplexer carries out a call after the LRM has given up waiting for it",
    "lrm_dies": "an LRM's process is killed while it guards services, and started again",
    "crm_dies": "a CRM's process is killed and started again",
    "crm_exits": "a CRM exits for a restart or a shutdown, or first stays for other nodes; crm_dies starts it again",
    "leaving": "nodes are removed from the cluster's members, and added again",
    "record_stays": "a lost node is marked, because it has the owner record of a service that should run elsewhere",
    "watchdog_refuses": "the watchdog multiplexer refuses a request for any reason",
    "suspect": "a master presumes a node lost, rightly or not",
    "already_running": "a newly configured service is already running",
    "runs_elsewhere": "a newly configured service is already running on another node, so the nodes search for it",
    "service_dies": "a service ends unexpectedly, or an operator requests its restart",
    "service_breaks": "a probe finds a service or a member of a group broken, whether or not it still runs",
    "service_locked": "a probe finds a service locked outside hacore, or finds that its data must move with it",
    "start_fails": "starting a service fails",
    "check_fails": "it cannot be determined whether a service runs, so its worker ends early",
    "stop_fails": "stopping a service fails",
    "pending_writes": "a killed service leaves writes to shared storage, until they arrive or its node is reset",
    "cached_writes": "a service that exits or is stopped leaves writes to shared storage, until they arrive or a flush",
    "restart": "the init system restarts an LRM, as for a package update",
    "timing_change": "a node starts its daemons with another timing than before",
    "shutdown": "a node is shut down",
    "maintenance": "an operator requests maintenance, and ends it",
    "disarm": "an operator disarms the cluster, and arms it again",
    "moves_by_hand": "a disarm may have the mode ignore, during which operators stop services and start them anywhere",
    "stop": "an operator requests that services be stopped, started or disabled",
    "move": "an operator or placement moves services, stopping them first",
    "live_migration": "services are moved while they run",
    "mixed_types": "with live_migration or outside_move, only some services are of such a type",
    "outside_move": "a service that is registered with one node, such as a guest, is moved without hacore",
    "node_edited": "a worker finds that its service is configured on another node, or has been removed",
    "error_jobs": "an LRM answers the request of a service in state error",
    "batches": "an LRM chooses the jobs of several services after one read, and spawns their workers with one row",
    "lrm_idle": "an LRM without services releases its lock",
    "master_idle": "a master with nothing to manage releases the manager lock",
    "power_fencing": "a master powers off a marked node, and verifies that it is off",
    "confirmed_off": "an operator switches a node off and confirms that to the cluster",
    "untracked": "facts depend on untracked details, and rare variants of steps occur that only the proof covers",
}
"""Possible events. Daemons take steps in every configuration, and may pause between any two for any time."""

EVENT_BY_FACT = {
    lrm_table.RESUME_DUE: "lrm_dies",
    lrm_table.RESET_NEEDED: "pending_writes",
    lrm_table.KILL_DUE: "time_passes",
    **dict.fromkeys((service_table.HELD_ELSEWHERE, service_table.FOLLOWED, service_table.REGISTERED), "outside_move"),
    **dict.fromkeys((SERVICES_MAY_HAVE_MOVED, service_table.HANDED_OVER), "moves_by_hand"),
    **dict.fromkeys((lrm_table.STOP_DUE, lrm_table.STOPS_DONE, lrm_table.STOPS_FAILED), "shutdown"),
    **dict.fromkeys(
        (lrm_table.PEERS_KNOWN, lrm_table.PEERS_AGREED, lrm_table.UPKEEP_READY, crm_table.LEASE_REQUESTED),
        "lease_extension",
    ),
}
"""Facts that hold only in configurations with an event. Elsewhere, states that only test them are passed at once."""

SHUTDOWN_POLICIES = ("conditional", "freeze", "migrate")
ANY_POLICY = "any"


@dataclass(frozen=True)
class ModelConfig:
    """One configuration. Durations are in ticks; ``generations`` limits how often an LRM may request its release."""

    name: str
    sentence: str
    events: str
    """Names of :data:`EVENTS`, separated by spaces."""
    nodes: int = 2
    faulty_nodes: int = 9
    """How many nodes may be hit by faults and requests: crashes, unanswered calls, suspicion, restarts. The other nodes
    are at most slow."""
    services: int = 1
    managers: int = 1
    generations: int = 2
    watchdog: int = 1
    reset: int = 1
    lock: int = 2
    policy: str = SHUTDOWN_POLICIES[0]
    """What happens to services when their node is shut down. With ``ANY_POLICY`` it may change at any moment."""
    fault_episodes: bool = False
    """Whether faults hit a node only during fault episodes: see :mod:`model_check.models.fault_episodes`."""
    defects: bool = False
    """Whether a node still reaches the store during these episodes."""
    reaches: tuple[str, ...] = ()
    """Names of the :data:`model_check.models.properties.REACHABILITY_PROPERTIES` that must be reached."""
    new_rows: tuple[str, ...] = ()
    """Rows that fire in this configuration, and in none of a quicker level."""
    services_running: bool = False
    """Whether all services initially run on node 0, guarded; otherwise they have just been configured."""

    def __post_init__(self) -> None:
        if unknown := self.events.split() - EVENTS.keys():
            raise ValueError(f"configuration {self.name}: unknown events {', '.join(sorted(unknown))}")

    def has(self, event: str) -> bool:
        return event in self.events.split()

    def adding(self, events: str, **changes: Any) -> ModelConfig:
        """Return a copy with further events."""
        return replace(self, events=f"{self.events} {events}", **changes)

    @property
    def domains(self) -> tuple[Domain, Domain, Domain]:
        """Nodes, whose parameters are n, k, and d for a destination; services, s and t; and CRMs, m and j."""
        return (
            Domain("Node", self.nodes, "kd"),
            Domain("Service", self.services, "t"),
            Domain("Manager", self.managers, "j"),
        )

    @property
    def false_facts(self) -> frozenset[Fact]:
        return frozenset(fact for fact, event in EVENT_BY_FACT.items() if not self.has(event))


one_node_config = partial(ModelConfig, nodes=1)
one_faulty_config = partial(ModelConfig, faulty_nodes=1)
"""Two nodes, of which faults hit only the first."""
faultless_config = partial(ModelConfig, faulty_nodes=0)
"""Two nodes, neither of which fails."""


def guarded_config(name: str, events: str, **more: Any) -> ModelConfig:
    """Return a configuration whose services run at first, so that violations are only a few steps away."""
    settings = {"faulty_nodes": 1, "services_running": True, "generations": 1, **more}
    return ModelConfig(name, f"May happen: {events.replace(' ', ', ').replace('_', ' ')}.", events, **settings)


PROOF_CONFIG = ModelConfig("everything", "All events.", " ".join(EVENTS), generations=10**9, policy=ANY_POLICY)
"""The configuration of the proof, which holds for any number of nodes, services and managers."""
QUICK_CONFIGS = (
    one_faulty_config(
        "failover",
        "A node crashes, is cut off or presumed lost; its service is recovered on the other node. One master, no "
        "operators; the other node's calls are all answered.",
        "crash time_passes suspect",
        reaches=("recovery",),
    ),
    one_node_config(
        "renewals",
        "One node, which is cut off, presumed lost or in maintenance. Its watchdog and lock outlive several rounds, so "
        "it matters whether a renewal was confirmed.",
        "time_passes suspect maintenance",
        generations=1,
        watchdog=2,
        lock=3,
    ),
    one_node_config(
        "outage",
        "One node, which cannot reach the store or is presumed lost. A CRM extends its lease, or does not.",
        "time_passes suspect lease_extension",
        services_running=True,
        watchdog=2,
        lock=3,
    ),
    one_node_config(
        "killed",
        "One node, whose LRM is killed and takes over its own deadline. Its service cannot always be killed, or "
        "leaves writes pending.",
        "time_passes suspect lrm_dies stop_fails pending_writes",
        services_running=True,
    ),
    one_faulty_config(
        "power fencing",
        "A master presumes a node lost and powers it off; it boots again at any moment. No timeouts.",
        "suspect power_fencing",
        reaches=("recovery",),
    ),
    one_faulty_config(
        "restart",
        "The LRM of one node is restarted once, while the node may be presumed lost. No timeouts, no crashes.",
        "suspect restart",
        generations=1,
        reaches=("update", "thaw"),
    ),
    one_node_config(
        "disarm one",
        "One node, which is disarmed and armed again while it is presumed lost. No timeouts, no crashes.",
        "suspect disarm",
        generations=1,
        reaches=("disarm", "thaw"),
    ),
    faultless_config(
        "move",
        "A service is moved, stopped and started; it dies, and starts, stops and checks fail. Nodes and master keep "
        "running.",
        "move stop stop_fails start_fails check_fails service_dies",
        reaches=("move",),
    ),
    one_faulty_config(
        "maintenance",
        "One node enters and leaves maintenance. Nodes do not fail.",
        "maintenance move",
        reaches=("maintenance",),
    ),
    one_node_config(
        "election",
        "One node and two CRMs, each of which may take the manager lock at any moment. No timeouts, no crashes.",
        "suspect",
        managers=2,
        reaches=("new master",),
    ),
    one_faulty_config(
        "new",
        "A service is configured while it is already running; an idle LRM releases its lock. One node fails.",
        "lrm_idle suspect time_passes crash already_running",
    ),
    one_node_config(
        "batch",
        "One node with two services, whose jobs are also chosen together. The node is cut off or presumed lost.",
        "batches suspect time_passes",
        services=2,
        reaches=("batch",),
    ),
    ModelConfig(
        "steady",
        "One node, connected except during fault episodes, for NoNeedlessReset. Its LRM is restarted once.",
        "time_passes suspect restart",
        nodes=1,
        faulty_nodes=1,
        generations=1,
        watchdog=3,
        lock=4,
        fault_episodes=True,
        reaches=("update", "thaw"),
    ),
)
DEFAULT_CONFIGS = (
    *QUICK_CONFIGS,
    one_faulty_config(
        "three nodes",
        "As failover, with a running service, which is recovered on either of two other nodes.",
        "crash time_passes suspect",
        nodes=3,
        services_running=True,
        reaches=("recovery",),
    ),
    one_faulty_config(
        "update",
        "The LRM of one node is restarted once, as for a package update, while the node may be cut off. One master. "
        "The node does not lose power.",
        "time_passes suspect restart",
        generations=1,
        reaches=("update", "thaw"),
    ),
    one_faulty_config(
        "disarm",
        "The cluster is disarmed and armed again while a node is presumed lost. No timeouts, no crashes.",
        "suspect disarm",
        generations=1,
        reaches=("disarm", "thaw"),
    ),
    one_faulty_config(
        "masters",
        "Two CRMs, each of which may take the manager lock at any moment, decide and write. No timeouts, no crashes.",
        "suspect",
        managers=2,
        reaches=("new master",),
    ),
    ModelConfig(
        "power fencing late",
        "One node, which may fail. Its power-off may be verified long after its watchdog has fenced it.",
        "time_passes suspect power_fencing crash unanswered",
        nodes=1,
        faulty_nodes=1,
    ),
    one_node_config(
        "joining",
        "As outage, with shorter timeouts; the CRM's node joins and leaves, and answers of the store are lost.",
        "time_passes suspect lease_extension joining unanswered",
        services_running=True,
    ),
    one_node_config(
        "last node",
        "One node, whose lock need not list the master, as after the master's node was fenced. It may be powered off.",
        "time_passes suspect lease_extension joining power_fencing",
        services_running=True,
    ),
    one_faulty_config(
        "new and off",
        "A service is configured while it is already running. Its node is confirmed to be off. No timeouts.",
        "already_running suspect confirmed_off",
    ),
    one_node_config(
        "timing",
        "One node, which restarts with a shorter or a longer timing, and may be presumed lost.",
        "time_passes suspect restart timing_change",
        generations=1,
        services_running=True,
        watchdog=2,
        lock=3,
    ),
    one_faulty_config(
        "unanswered", "As failover, with lost answers of the store.", "crash time_passes suspect unanswered"
    ),
    one_faulty_config(
        "updates",
        "As update, but a second restart may be requested before the first is complete.",
        "time_passes suspect restart",
        generations=2,
    ),
    one_faulty_config(
        "moves",
        "As move, without service failures, while one node fails.",
        "move crash suspect time_passes",
        reaches=("move",),
        new_rows=("service.relocate.lost", "service.request_start_balance.lost"),
    ),
    one_faulty_config(
        "emptied",
        "As maintenance; the node may be cut off or presumed lost.",
        "maintenance suspect time_passes",
        reaches=("maintenance",),
        new_rows=(
            "lrm.maintenance.marked",
            "lrm.maintenance.deadline_passed",
            "node.maintenance.fence",
            "node.maintenance.lost",
        ),
    ),
    one_faulty_config(
        "shutdown",
        "A node is shut down, or fails.",
        "shutdown crash suspect time_passes",
        reaches=("recovery",),
        new_rows=(
            *("lrm.active.exit_stopped", "lrm.active.set_mode_shutdown", "lrm.active.stop"),
            *("lrm.lost.stop", "lrm.lost.spawn_stop", "lrm.lost.stopped"),
            *("lrm.active.stops_failed", "lrm.lost.stops_failed"),
        ),
    ),
    one_faulty_config(
        "lost in an update",
        "A node fails while its LRM is restarted; a device or an operator confirms that it is off. No timeouts.",
        "restart crash suspect power_fencing confirmed_off",
        generations=1,
        new_rows=("service.freeze.node_off",),
    ),
    one_node_config(
        "reboot",
        "One node is rebooted, or presumed lost; its services stay frozen until it is back or overdue. No timeouts.",
        "shutdown suspect",
        policy="freeze",
        new_rows=("lrm.active.exit_stopped_and_frozen", "service.freeze.not_returned"),
    ),
    one_node_config(
        "shutdown while frozen",
        "One node is shut down, also during a restart of its LRM, or presumed lost. No timeouts.",
        "shutdown restart suspect",
        generations=1,
        services_running=True,
        new_rows=tuple(row.id for row in lrm_table.UNGUARDED_SHUTDOWN_ROWS),
    ),
    one_node_config(
        "stops",
        "One node, lost and back, while its service is stopped, started and disabled.",
        "stop suspect time_passes crash",
        new_rows=(
            "service.recovery.disabled",
            "service.recovery.stop",
            "service.request_stop.lost",
            "service.stopped.lost",
        ),
    ),
    one_node_config(
        "stops failing",
        "One node, lost and back, whose service cannot always be stopped.",
        "stop stop_fails suspect",
        new_rows=("service.error.lost",),
    ),
    one_node_config(
        "stops frozen",
        "One node; the cluster is disarmed while its service is stopped, started and disabled. Nothing fails.",
        "stop disarm",
        generations=1,
        reaches=("disarm", "thaw"),
        new_rows=(
            "service.freeze.thaw_stop",
            "service.request_start.disarm",
            "service.request_stop.freeze",
            "service.stopped.disarm",
        ),
    ),
    one_node_config(
        "stops emptied",
        "One node in maintenance, its LRM restarted, while its service is stopped, started and disabled.",
        "stop restart maintenance",
        generations=1,
        new_rows=("lrm.empty.quit", "service.stopped.freeze"),
    ),
    one_node_config(
        "idle",
        "One node; its idle LRM and the idle master release their locks. Nothing fails.",
        "lrm_idle master_idle",
        new_rows=("crm.master.nothing_to_manage", "crm.master.retire"),
    ),
    faultless_config(
        "balanced",
        "A service is rebalanced before its start, is already running, or is stopped. Nothing fails.",
        "move already_running stop",
        reaches=("move",),
        new_rows=(
            "service.request_start_balance.failed",
            "service.request_start_balance.failed_stop",
            "worker.begin.ignore",
        ),
    ),
    faultless_config(
        "live",
        "A service is moved while it runs; moves and stops may fail. Nodes do not fail.",
        "move live_migration stop stop_fails",
        reaches=("move",),
        new_rows=(
            "service.migrate.done",
            "service.migrate.failed",
            "service.migrate.failed_stop",
            "service.started.migrate",
            "service.started.move_live",
            "service.stopped.migrate",
            "worker.begin.no_target",
            "worker.begin.move",
            "worker.moving.done",
            "worker.moving.stuck",
        ),
    ),
    faultless_config(
        "broken",
        "A service dies or is found broken, and is moved; starts and stops may fail. Nodes do not fail.",
        "move live_migration service_dies service_breaks start_fails stop_fails",
        services_running=True,
        reaches=("move",),
        new_rows=(
            "worker.begin.repair",
            "worker.begin.hold_repair",
            "worker.begin.hold_start",
            "worker.begin.clean_up",
            "worker.begin.clean_up_to_move",
            "worker.begin.flush",
            "worker.begin.flush_to_move",
            "worker.starting.undo",
            *(
                row.id
                for row in worker_table.WORKER.rows
                if row.state in {"repairing", "cleaning", "undoing"} and row.target not in {"sending", "busy"}
            ),
        ),
    ),
    faultless_config(
        "flushed",
        "A service that leaves writes dies, and is restarted, stopped and moved; stops and flushes may fail.",
        "move live_migration stop stop_fails service_dies cached_writes",
        services_running=True,
        reaches=("move",),
    ),
    one_faulty_config(
        "searched",
        "A service is configured while it runs on another node. Its own node may be presumed lost, and confirmed off.",
        "runs_elsewhere suspect confirmed_off",
        reaches=("recovery",),
    ),
    faultless_config(
        "locked",
        "A service is locked or broken, or has local data, while it is moved. Nodes do not fail.",
        "move live_migration service_locked service_breaks",
        services_running=True,
        new_rows=(
            "worker.begin.pinned",
            "worker.repairing.busy",
            *(row.id for row in worker_table.WORKER.rows if row.state == "sending" or row.target == "sending"),
            *(f"worker.{row}" for row in ("begin.unlock", "begin.busy", "starting.busy", "stopping.busy")),
        ),
    ),
    one_node_config(
        "locked at shutdown",
        "One node, which is shut down while its service is locked.",
        "service_locked shutdown",
        new_rows=("worker.begin.abort",),
    ),
    one_faulty_config(
        "live among failures",
        "A service is moved while it runs; a node crashes, is presumed lost, or is in maintenance.",
        "move live_migration crash suspect maintenance",
        new_rows=("service.fence.moved_live", "service.migrate.lost", "service.started.drain_live"),
    ),
    one_faulty_config(
        "followed",
        "A service is moved without hacore. One node may be presumed lost, and confirmed to be off. No timeouts.",
        "outside_move suspect confirmed_off",
        services_running=True,
        new_rows=("service.started.follow", "service.new.node_off", "service.new.lost", "service.recovery.registered"),
    ),
    faultless_config(
        "moved outside",
        "A service is moved by hacore, and also without it. Nothing fails.",
        "outside_move move",
        services_running=True,
        new_rows=(
            *(f"service.{state}.follow" for state in ("request_start_balance", "request_stop", "stopped", "relocate")),
            *(f"service.{state}.registered" for state in ("request_start_balance", "stopped", "relocate")),
        ),
    ),
    one_faulty_config(
        "removed",
        "A service is removed during a live move, and added again. The source's LRM may die, and repeat the move.",
        "node_edited move live_migration lrm_dies",
        services_running=True,
        new_rows=("service.migrate.wrong_node",),
    ),
    faultless_config(
        "moved by hand",
        "The cluster is disarmed in mode ignore, and an operator moves its service. Nothing fails.",
        "disarm moves_by_hand",
        generations=1,
        services_running=True,
        new_rows=("service.freeze.hand_over", "service.freeze.take_back"),
    ),
    faultless_config(
        "edited",
        "A service is moved while its configuration names another node, and ends in state error. Nothing fails.",
        "node_edited error_jobs move",
        new_rows=(
            "service.relocate.wrong_node",
            "service.request_start_balance.wrong_node",
            "worker.begin.error",
            "worker.begin.wrong_node",
        ),
    ),
    one_node_config(
        "leaving",
        "One node, which is presumed lost, leaves the cluster and returns. The CRM exits, and starts again.",
        "leaving suspect crm_exits crm_dies",
        new_rows=(
            *("node.unknown.gone", "node.gone.fence", "node.gone.online", "node.gone.forget"),
            *(f"crm.{state}.{way}" for state in ("wait", "standby", "master") for way in ("quit", "depart")),
        ),
    ),
    one_node_config(
        "record stays",
        "One node, which is presumed lost, is fenced although no service of it waits for that.",
        "record_stays suspect time_passes",
        new_rows=("node.unknown.free_record",),
    ),
    ModelConfig(
        "steadier",
        "As steady; the node crashes, its LRM is killed or idle, and answers are lost.",
        "time_passes suspect restart crash lrm_dies unanswered lrm_idle",
        nodes=1,
        faulty_nodes=1,
        generations=1,
        watchdog=3,
        lock=4,
        fault_episodes=True,
    ),
)
LONG_CONFIGS = (
    *DEFAULT_CONFIGS,
    one_faulty_config(
        "all failures",
        "As unanswered; services die, starts and stops fail, and operators stop and start services.",
        "crash time_passes suspect unanswered service_dies start_fails stop_fails stop",
    ),
    ModelConfig(
        "everywhere",
        "As failover, but both nodes fail.",
        "crash time_passes suspect",
    ),
    faultless_config(
        "disarmed early",
        "The cluster is disarmed while a service is being placed. Nothing fails.",
        "move disarm",
        generations=1,
        new_rows=("service.request_start_balance.disarm",),
    ),
    one_node_config(
        "grace",
        "As joining, with all answers; most nodes shut down and return, so that the lock gets a grace period.",
        "time_passes suspect lease_extension joining grace_period",
        services_running=True,
    ),
    one_node_config(
        "taken over",
        "One node, whose lock need not list the master. It is switched off, and a takeover reports that.",
        "time_passes suspect lease_extension joining confirmed_off takeover",
        services_running=True,
    ),
    one_node_config(
        "late calls",
        "As outage, with shorter timeouts; the LRM is killed, and its calls to the multiplexer take effect late.",
        "time_passes suspect lease_extension lrm_dies late_watchdog_calls",
        services_running=True,
    ),
    one_faulty_config(
        "steady beside",
        "As steady, with a second node that is always connected.",
        "time_passes suspect restart",
        generations=1,
        watchdog=3,
        lock=4,
        fault_episodes=True,
    ),
)
TLC_CONFIGS = (
    one_faulty_config("failover", "No suspicion: the service starts on its node.", "crash time_passes"),
    ModelConfig("update", "A restart, no timeouts.", "restart", faulty_nodes=1, generations=1, nodes=1),
    one_node_config("disarm", "One node.", "disarm", generations=1),
    faultless_config("move", "A service moves; nothing fails.", "move"),
    one_node_config("masters", "One node, two CRMs.", "crm_dies", managers=2),
    one_node_config("power fencing", "One node, which is powered off.", "suspect power_fencing"),
    one_node_config("outage", "One node, whose lease is extended.", "lease_extension", services_running=True),
    one_node_config("new", "One node fails.", "lrm_idle crash already_running"),
)
"""Small enough for TLC to enumerate in seconds. The explorer and TLC must count the same states."""
BENCHMARK_CONFIG = next(config for config in DEFAULT_CONFIGS if config.name == "masters")
"""For comparing results and speed of the explorer and TLC: about ten million states."""
SINGLE_FAILOVER_CONFIG = one_faulty_config(
    "failover",
    "A node crashes, is cut off or presumed lost; its lock expires, and its service starts on the other node. The "
    "master's calls succeed, and only the LRM that has the service takes steps.",
    "crash time_passes suspect",
    reaches=("recovery",),
)
"""The comparison with the specification restricts its runs: see :mod:`model_check.models.single_failover`."""
REFINEMENT_CONFIGS = (
    SINGLE_FAILOVER_CONFIG,
    one_node_config("update", "One node, whose LRM is restarted.", "restart", generations=1),
    one_node_config("batch", "One node starts two services together.", "batches", services=2, reaches=("batch",)),
)
"""TLC checks each step of these against the specification in spec/HACluster.tla."""
LONG_REFINEMENT_CONFIGS = (
    *REFINEMENT_CONFIGS,
    one_node_config(
        "fenced", "One node, which crashes, is cut off or presumed lost, and is fenced.", "crash time_passes suspect"
    ),
    one_faulty_config(
        "recovery", "A node crashes; its service is recovered on the other. No timeouts.", "crash suspect"
    ),
    one_node_config("updated", "As update, and the node may be fenced.", "suspect restart", generations=1),
    one_node_config("outage", "One node, whose lease is extended, or ends.", "time_passes lease_extension"),
    one_node_config(
        "killed",
        "One node, whose LRM is killed, and resumes or kills its service, which may leave writes pending.",
        "time_passes lrm_dies pending_writes",
    ),
    one_node_config("power fencing", "One node, which is presumed lost and powered off.", "suspect power_fencing"),
    one_node_config(
        "lost in an update",
        "As power fencing, and the node's LRM is restarted.",
        "suspect power_fencing restart",
        generations=1,
    ),
    faultless_config("live", "A service is moved while it runs. Nothing fails.", "move live_migration"),
)
