"""Weakened protocols: what would go wrong if hacore lacked one of its safeguards.

A weakened protocol consists of hacore's tables with some rows replaced, and a script: a run that violates a safety
property. Where Proxmox VE HA has exactly such rows, they are taken from :mod:`model_check.pve_rows`.
:mod:`model_check.proof.timing_conditions` derives for which durations the run is possible, and the explorer finds such
a run without the script. The changes are minimal: where several safeguards prevent the same failure, all of them are
removed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import phase_row
from hacore.core.protocol.table import ALWAYS, State, Table
from hacore.core.protocol.tables import FENCED, RESTART_REQUESTED, crm_table, lrm_table, service_table
from model_check.language.script import Script
from model_check.models import build_cluster_model
from model_check.models.configs import ModelConfig
from model_check.models.fields import ClusterModel
from model_check.models.properties import add_safety
from model_check.models.semantic_variants import (
    add_master_watchdog,
    bound_pauses,
    close_for_any_client,
    count_old_agreements,
    deadline_from_keepalive,
    forget_unanswered_peers,
    ignore_grace_period,
    ignore_missing_agreements,
    ignore_peer_list,
    keep_power_offs,
    keep_rest_of_batch,
    lose_renewals,
    report_without_power_off,
    skip_fenced_peers,
    take_lock_unmarked,
    trust_agent_report,
)
from model_check.pve_rows.pve_tables import SUBSTITUTIONS_BY_NAME
from model_check.pve_rows.substitution import (
    RowReplacements,
    Substitution,
    apply_substitutions,
    change_row,
    copy_row,
    insert_before,
    remove_rows,
    replace_row,
    without_store_checks,
)


@dataclass(frozen=True)
class WeakenedProtocol:
    """A weakened protocol, or hacore's own tables if unsafe durations alone cause the failure."""

    name: str
    sentence: str
    """What is weaker, and what goes wrong as a result."""
    safeguard: str
    """What hacore does instead; continues a sentence that begins with ``hacore``."""
    script: Script
    possible_if: str
    """The durations for which the script is a possible run."""
    config: ModelConfig
    """A configuration in which the explorer finds a violation."""
    tables: Mapping[str, Table] = field(default_factory=dict)
    """The changed tables, by name."""
    change_model: Callable[[ClusterModel], None] | None = None
    """Changes the meaning of facts and actions, for weaknesses that no row expresses."""
    broken_property: str = "SingleOwner"
    """The first property that fails. At the end of the script two nodes can write the service's data."""
    prefix_length: int = 0
    """How many steps of the script the explorer may skip, to find the rest quickly."""

    def model(self) -> ClusterModel:
        """Build the cluster model of the weakened protocol, with the safety properties."""
        model = build_cluster_model(self.config, {**TABLES, **self.tables})
        if self.change_model:
            self.change_model(model)
        return add_safety(model)

    def with_time(self) -> WeakenedProtocol:
        """Return the same weakened protocol with passing time in its configuration."""
        return replace(self, config=self.config.adding("time_passes"))


# ------------------------------------------------------------------------------------------------------ substitutions


def change_tables(rows: RowReplacements, *lrm_states: State) -> dict[str, Table]:
    """Return those of hacore's tables that these replacements change."""
    tables = apply_substitutions(TABLES, Substitution("", "", rows, states={"lrm": lrm_states}))
    return {name: table for name, table in tables.items() if table is not TABLES[name]}


def pve_tables(name: str) -> dict[str, Table]:
    """Return the tables that one of the substitutions of :mod:`model_check.pve_rows` changes, if it only has rows."""
    return change_tables(SUBSTITUTIONS_BY_NAME[name].rows)


LOCK_FIRST = pve_tables("lock before watchdog")
NO_RECHECK = change_tables(
    change_row("lrm.wait.needed", do=(lrm_table.CHOOSE_JOB,))
    | replace_row(
        "lrm.wait.granted",
        copy_row("lrm.wait.granted", target="wait.fed"),
        phase_row("lrm.wait.guarded", "wait.fed", lrm_table.ACCEPTED, "active.spawning"),
        phase_row("lrm.wait.too_late", "wait.fed", ALWAYS, "lost.round_done"),
    ),
    State("wait.fed", "The multiplexer has answered whether it took the new deadline.", "active"),
)
EARLY_ACTIVE = change_tables(
    insert_before(
        "lrm.wait.needed",
        phase_row(
            "lrm.wait.set_mode_active",
            "wait_for_agent_lock",
            lrm_table.FROZEN_SERVICES & ~lrm_table.MODE_ACTIVE,
            "wait.publishing",
            lrm_table.SET_MODE_ACTIVE,
        ),
    ),
)
ANY_FREEZE = change_tables(
    change_row(
        "lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~lrm_table.ACTIVE_SERVICES & ~lrm_table.WORKER_RUNNING
    ),
)
MARK_IN_MEMORY = change_tables(
    change_row("service.started.lost", guard=service_table.NODE_LOST & FENCED, target="recovery")
    | without_store_checks("lrm.wait.take_lock", lrm_table.LOCK_AVAILABLE)
    | without_store_checks("lrm.lost.take_lock", lrm_table.LOCK_AVAILABLE)
    | without_store_checks("crm.master.write", crm_table.BASIS_CURRENT)
    | without_store_checks("crm.master.take_agent_lock", crm_table.MARK_WRITTEN)
)
BLIND_RELEASE = pve_tables("unconditional release")
ANY_POWER_OFF = change_tables(without_store_checks("crm.master.take_powered_off_lock", crm_table.LOCK_UNTOUCHED))
NO_TOKEN = pve_tables("no fencing token")

# ------------------------------------------------------------------------------------------------------------ scripts


def lrm_steps(n: int, part: str, *phases: str) -> Script:
    return tuple(f"lrm.{part}.{phase} n={n}" for phase in phases)


def guard_steps(n: int) -> Script:
    """An LRM opens its watchdog, takes its lock, moves the deadline, reads the status again, and publishes active."""
    acquire = lrm_steps(n, "wait", "needed", "arm", "take_lock", "granted")
    return (*acquire, *lrm_steps(n, "active", "guarded", "set_mode_active", "publish", "published"))


def spawn_steps(n: int) -> Script:
    """An LRM chooses to start the service and spawns a worker, which starts it."""
    return f"lrm.active.job start n={n} s=0", f"lrm.active.spawn n={n}", f"worker.begin.start n={n} s=0"


def start_steps(n: int) -> Script:
    return guard_steps(n) + spawn_steps(n)


def lock_first_steps(n: int) -> Script:
    acquire = lrm_steps(n, "wait", "needed", "take_lock", "arm", "armed")
    return acquire + lrm_steps(n, "active", "set_mode_active", "publish", "published") + spawn_steps(n)


def election_steps(m: int) -> Script:
    return tuple(f"crm.wait.{phase} m={m}" for phase in ("eligible", "campaign", "elected"))


def decision_steps(row: str, params: str = "s=0", m: int = 0) -> Script:
    """A master decides one row, and does not write it yet."""
    return (f"crm.master.choose_changes {row} m={m} {params}",)


def decide_and_write(row: str, params: str = "s=0", m: int = 0) -> Script:
    return (*decision_steps(row, params, m), *write_steps(row, m))


def write_steps(row: str, m: int = 0) -> Script:
    return (f"crm.master.write {row} m={m}", f"crm.master.written m={m}")


ELECTED = election_steps(0)
NODE_MARKED = (*decide_and_write("service.started.lost"), *decide_and_write("node.online.fence", "n=0"))
LOCK_TAKEN = ("crm.master.fence m=0 n=0", "crm.master.take_agent_lock m=0", "crm.master.agent_lock_taken m=0")
NODE_FENCED = (*NODE_MARKED, *LOCK_TAKEN, *decide_and_write("service.fence.fenced"))
FENCED_AND_RECOVERED = (*NODE_FENCED, *decide_and_write("service.recovery.start", "s=0 d=1"))
"""Node 0 is presumed lost and fenced, and the service is recovered on node 1."""
NODE_BACK_ONLINE = (
    *decide_and_write("node.fence.done", "n=0"),
    *decide_and_write("node.unknown.online", "n=0"),
)
POWER_OFF = ("crm.master.choose_power_off m=0 n=0", "crm.master.power_off m=0")
POWER_OFF_AFTER_START = (*start_steps(0), *ELECTED, *NODE_MARKED, *POWER_OFF)
LOCK_OF_OFF_NODE_TAKEN = (
    "crm.master.fence_powered_off m=0 n=0",
    "crm.master.take_powered_off_lock m=0",
    "crm.master.agent_lock_taken m=0",
)
STARTED_ELSEWHERE = (
    *decide_and_write("service.fence.fenced"),
    *decide_and_write("service.recovery.start", "s=0 d=1"),
    *start_steps(1),
)
FAILOVER = FENCED_AND_RECOVERED + start_steps(1)
LOCK_FIRST_RUN = (*lock_first_steps(0), *ELECTED, *FENCED_AND_RECOVERED, *lock_first_steps(1))
RELEASE_REQUESTED = (
    "world.restart_requested n=0",
    *lrm_steps(0, "active", "set_mode_restart", "publish", "published"),
)
LRM_EXITS_FROZEN = lrm_steps(0, "active", "exit_frozen", "close_to_exit")
UPDATE_STARTED = (
    *start_steps(0),
    "worker.starting.up n=0 s=0",
    *RELEASE_REQUESTED,
    *ELECTED,
    *decide_and_write("service.started.freeze"),
    *LRM_EXITS_FROZEN,
)
"""The LRM of node 0 is restarted while the service runs; the service is frozen, and the LRM closes its watchdog."""
LRM_RESTARTED = ("lrm.active.exit n=0", "world.lrm_starts n=0")
STALE_DECISION = (
    *ELECTED,
    *NODE_FENCED,
    *NODE_BACK_ONLINE,
    *decision_steps("service.recovery.start", "s=0 d=0"),
)
TWO_MASTERS = (
    *STALE_DECISION,
    *election_steps(1),
    *decide_and_write("service.recovery.start", "s=0 d=1", m=1),
    *start_steps(1),
    write_steps("service.recovery.start")[0],
    *start_steps(0),
)
"""A master pauses before it writes a decision; the next master decides otherwise; then the first one writes."""
BATCH_OUTDATED = (
    *guard_steps(0),
    "lrm.active.job batch n=0",
    "world.spawn_fails n=0 s=1",
    *ELECTED,
    *NODE_MARKED,
    "lrm.active.marked n=0",
    *lrm_steps(0, "lost", "fenced", "kill", "killed"),
    *lrm_steps(0, "lost", "release"),
    *LOCK_TAKEN,
    *STARTED_ELSEWHERE,
    *NODE_BACK_ONLINE,
)
"""Node 0 chooses to start two services, and spawns neither. It is fenced, and service 0 starts on node 1."""
MOVED_TO_BOOTED_NODE = (
    *ELECTED,
    "world.operator_confirms_node_off m=0 n=1",
    *start_steps(0),
    "worker.starting.up n=0 s=0",
    *lrm_steps(0, "active", "report", "publish", "published"),
    "world.service_is_moved_outside n=1 s=0",
    "world.holder_is_published n=0 s=0",
)
"""Node 1 is confirmed to be off. It boots, and gets the service without hacore, before its LRM takes its lock."""

# ---------------------------------------------------------------------------------------------------------- catalogue

PAUSE_CONFIG = ModelConfig("paused", "A node may be paused or cut off.", "time_passes suspect", services_running=True)
SUSPICION_CONFIG = replace(PAUSE_CONFIG, name="suspected", sentence="A node is presumed lost.", events="suspect")
LRM_UPDATE_CONFIG = replace(
    SUSPICION_CONFIG,
    name="updated",
    sentence="An LRM is restarted, and its node is presumed lost.",
    events="suspect restart",
    generations=1,
)
POWER_OFF_CONFIG = replace(
    SUSPICION_CONFIG,
    name="powered off",
    sentence="A node is presumed lost and powered off.",
    events="suspect power_fencing",
)
TWO_MASTERS_CONFIG = replace(
    SUSPICION_CONFIG, name="two masters", sentence="Two CRMs; a node is presumed lost.", managers=2
)

LEASE_CONFIG = PAUSE_CONFIG.adding("lease_extension", watchdog=2, lock=3)
JOINING_CONFIG = LEASE_CONFIG.adding("joining unanswered")
PEER_JOINS_OR_LEAVES = "world.peer_joins_or_leaves m=0"
MOST_NODES_DEPART = "world.most_nodes_depart_or_return"
ASK_PEERS = lrm_steps(0, "lost", "ask_peers", "no_quorum")


def lease_protocol(
    name: str,
    sentence: str,
    safeguard: str,
    outage: Script,
    config: ModelConfig,
    *,
    change_model: Callable[[ClusterModel], None],
) -> WeakenedProtocol:
    """Return a protocol in which node 0 extends its lease after ``outage``, and its lock is taken nevertheless."""
    prefix = (*outage, *ELECTED, *NODE_MARKED)
    return WeakenedProtocol(
        name,
        f"{sentence} The run shown has one extension; more of them outlast any lock.",
        safeguard,
        (*prefix, *ASK_PEERS, "lrm.lost.extend n=0", *LOCK_TAKEN, *STARTED_ELSEWHERE),
        "lock_ttl_s < 2 * watchdog_s + reset_s",
        config,
        change_model=change_model,
        prefix_length=len(prefix),
    )


def failed_renewal_steps(how: str) -> Script:
    return lrm_steps(0, "active", "done", "begin_round", f"renew_lock ({how})", "unconfirmed")


STORE_LOST = start_steps(0) + failed_renewal_steps("refused")
ALONE_IN_LOCK = (PEER_JOINS_OR_LEAVES, *STORE_LOST, *ELECTED, *NODE_MARKED)
"""The lock of node 0 does not list the master, as in a pair. The node loses the store, and is marked."""

WEAKENED_PROTOCOLS = (
    WeakenedProtocol(
        "start.late_watchdog",
        "An LRM takes its lock before it opens its watchdog. If it pauses in between, the lock expires before the node "
        "is reset.",
        "opens the watchdog first, and counts its deadline from when the lock was requested, so a pause is harmless",
        LOCK_FIRST_RUN,
        "always",
        PAUSE_CONFIG,
        LOCK_FIRST,
    ),
    WeakenedProtocol(
        "start.bounded_pause",
        "As start.late_watchdog, but an LRM never pauses for longer than pause_s between lock and watchdog.",
        "needs no bound on pauses",
        LOCK_FIRST_RUN,
        "lock_ttl_s < watchdog_s + reset_s + pause_s",
        PAUSE_CONFIG,
        LOCK_FIRST,
        bound_pauses,
    ),
    WeakenedProtocol(
        "start.no_recheck",
        "An LRM chooses what to start before it has its lock, and does not read the status again afterwards.",
        "reads the status again once it holds lock and watchdog, and the store grants the lock only if the status is "
        "unchanged",
        (
            "lrm.wait.needed start n=0 s=0",
            *ELECTED,
            *FENCED_AND_RECOVERED,
            *NODE_BACK_ONLINE,
            "lrm.wait.needed start n=1 s=0",
            *lrm_steps(1, "wait", "arm", "take_lock", "granted", "guarded"),
            *spawn_steps(1)[1:],
            *lrm_steps(0, "wait", "arm", "take_lock", "granted", "guarded"),
            *spawn_steps(0)[1:],
        ),
        "always",
        SUSPICION_CONFIG,
        NO_RECHECK,
    ),
    WeakenedProtocol(
        "start.rest_of_batch",
        "An LRM chooses several starts after one read. If a spawn fails, it keeps the other jobs, and spawns them with "
        "its next choice, even after its node was fenced.",
        "spawns the jobs of a batch in the step after their choice, or forgets them all",
        (*BATCH_OUTDATED, *guard_steps(0)[:5], "lrm.active.job start n=0 s=1", *spawn_steps(0)[1:]),
        "always",
        SUSPICION_CONFIG.adding("batches", name="batch", services=2),
        change_model=keep_rest_of_batch,
        prefix_length=len(BATCH_OUTDATED),
    ),
    WeakenedProtocol(
        "early_active",
        "A restarted LRM publishes mode active before it holds lock and watchdog, so the master thaws an unguarded "
        "service.",
        "publishes active only with lock and watchdog, and takes its lock for frozen services too",
        (
            *UPDATE_STARTED,
            *LRM_RESTARTED,
            *lrm_steps(0, "wait", "set_mode_active", "publish"),
            *decide_and_write("service.freeze.thaw"),
            *FAILOVER,
        ),
        "always",
        LRM_UPDATE_CONFIG,
        EARLY_ACTIVE,
    ),
    WeakenedProtocol(
        "unnumbered_release",
        "An LRM accepts any freeze as the answer to its request for release. A thaw that was decided before its second "
        "restart is written after it has released its lock.",
        "numbers the requests for release, and an LRM exits only if the freeze has the number of its last request",
        (
            *UPDATE_STARTED,
            *LRM_RESTARTED,
            *guard_steps(0),
            *decision_steps("service.freeze.thaw"),
            *RELEASE_REQUESTED,
            *LRM_EXITS_FROZEN,
            *write_steps("service.freeze.thaw"),
            LRM_RESTARTED[0],
            *FAILOVER,
        ),
        "always",
        replace(LRM_UPDATE_CONFIG, generations=2),
        ANY_FREEZE,
        prefix_length=len(UPDATE_STARTED),
    ),
    WeakenedProtocol(
        "mark_in_memory",
        "A master keeps the fence mark in memory: it takes the lock of an unmarked node, and recovers services from "
        "memory.",
        "writes the mark first, so the LRM cannot take its lock; releases a lock held for fencing only by a master's "
        "write; and has the store check that lock when recovery is written. Each of the three would suffice",
        (
            *start_steps(0)[:2],
            *ELECTED,
            *LOCK_TAKEN,
            *decision_steps("service.started.lost"),
            *start_steps(0)[2:],
            *write_steps("service.started.lost"),
            *decide_and_write("service.recovery.start", "s=0 d=1"),
            *start_steps(1),
        ),
        "always",
        SUSPICION_CONFIG,
        MARK_IN_MEMORY,
        take_lock_unmarked,
    ),
    WeakenedProtocol(
        "unchecked_release",
        "The store frees a lock on any request, so the late release of an exited LRM frees the lock of its successor.",
        "checks owner and token in the transaction that frees the lock",
        (
            *UPDATE_STARTED,
            "lrm.active.exit (late) n=0",
            LRM_RESTARTED[1],
            *guard_steps(0),
            *decide_and_write("service.freeze.thaw"),
            "world.late_release_arrives n=0",
            *FAILOVER,
        ),
        "always",
        LRM_UPDATE_CONFIG.adding("late_requests", name="late"),
        BLIND_RELEASE,
        prefix_length=len(UPDATE_STARTED) + 1,
    ),
    WeakenedProtocol(
        "master.no_token",
        "The store accepts the writes of a deposed master, so two masters place one service on two nodes.",
        "checks the token of the manager lock in every write of a master",
        TWO_MASTERS,
        "always",
        TWO_MASTERS_CONFIG,
        NO_TOKEN,
        prefix_length=len(STALE_DECISION),
    ),
    WeakenedProtocol(
        "master.watchdog",
        "Instead of a token, a master has a watchdog, and its writes may take up to write_delay_s to arrive.",
        "checks the token, so no timing is needed",
        TWO_MASTERS,
        "manager_lock_ttl_s < 2 * manager_watchdog_s + write_delay_s",
        replace(TWO_MASTERS_CONFIG, events="suspect time_passes"),
        NO_TOKEN,
        add_master_watchdog,
        broken_property="OneMaster",
    ),
    WeakenedProtocol(
        "power.unverified",
        "A master assumes that a node is off because its fence agent has reported success.",
        "queries the fence devices after the power-off, and relies only on that answer",
        (
            *POWER_OFF_AFTER_START,
            "world.agent_reports_success m=0 n=0",
            *LOCK_OF_OFF_NODE_TAKEN,
            *STARTED_ELSEWHERE,
        ),
        "always",
        POWER_OFF_CONFIG,
        change_model=trust_agent_report,
    ),
    WeakenedProtocol(
        "power.stale",
        "A master relies on an old verification that a node was off, although the node has been fenced by its watchdog "
        "and has returned since.",
        "takes the lock only if it has not been written since before the power-off was requested",
        (
            *POWER_OFF_AFTER_START,
            "world.watchdog_resets n=0",
            *LOCK_TAKEN,
            "world.node_is_verified_off m=0 n=0",
            *decide_and_write("service.fence.fenced"),
            *NODE_BACK_ONLINE,
            *decide_and_write("service.recovery.start", "s=0 d=0"),
            *guard_steps(0)[:5],
            *spawn_steps(0),
            *NODE_MARKED,
            *LOCK_OF_OFF_NODE_TAKEN,
            *STARTED_ELSEWHERE,
        ),
        "always",
        POWER_OFF_CONFIG.adding("time_passes"),
        ANY_POWER_OFF,
        prefix_length=len(POWER_OFF_AFTER_START),
    ),
    WeakenedProtocol(
        "power.before_arrival",
        "A master recovers a new service because its node was off, although that node has booted and has received the "
        "service since.",
        "forgets a node's power-off whenever a service becomes new there",
        (
            *MOVED_TO_BOOTED_NODE,
            *decide_and_write("service.started.follow"),
            *decide_and_write("service.new.node_off"),
            *decide_and_write("service.recovery.registered", "s=0 d=0"),
            "lrm.active.job guard n=0 s=0",
            "lrm.active.spawn n=0",
            "worker.begin.guard n=0 s=0",
            *lrm_steps(0, "active", "report", "publish", "published"),
            *decide_and_write("service.new.start"),
            *spawn_steps(0),
        ),
        "always",
        SUSPICION_CONFIG.adding("confirmed_off outside_move", name="confirmed"),
        change_model=keep_power_offs,
        broken_property="FenceBeforeRecover",
        prefix_length=len(MOVED_TO_BOOTED_NODE),
    ),
    WeakenedProtocol(
        "deadline_from_keepalive",
        "The watchdog's deadline counts from the keep-alive, as is usual, not from the lock renewal before it.",
        "sets the deadline to watchdog_s after the renewal was sent",
        (*start_steps(0), *ELECTED, *FAILOVER),
        "lock_ttl_s < 2 * watchdog_s + reset_s",
        replace(PAUSE_CONFIG, watchdog=2, lock=3),
        change_model=deadline_from_keepalive,
    ),
    WeakenedProtocol(
        "store.lost_renewal",
        "The store acknowledges a renewal that is lost because the node is cut off at that moment, as pmxcfs can. The "
        "watchdog's deadline moves, but the lock's expiry does not.",
        "counts a write to pmxcfs only after a later barrier has shown that the other nodes have it",
        (
            *start_steps(0),
            *lrm_steps(0, "active", "done", "begin_round", "renew_lock (lost)", "confirmed"),
            *ELECTED,
            *FAILOVER,
        ),
        "lock_ttl_s < 2 * watchdog_s + reset_s",
        replace(PAUSE_CONFIG, watchdog=2, lock=3),
        change_model=lose_renewals,
        prefix_length=len(start_steps(0)),
    ),
    lease_protocol(
        "lease.not_all",
        "An LRM extends its lease although one peer has not agreed.",
        "waits until every peer has agreed",
        STORE_LOST,
        LEASE_CONFIG,
        change_model=ignore_missing_agreements,
    ),
    lease_protocol(
        "lease.unlisted",
        "A master that has just joined takes a lock by its own clock, although the LRM has never asked it.",
        "lists the peers in the lock, and lets the lock expire only on their clocks",
        (PEER_JOINS_OR_LEAVES, *STORE_LOST),
        JOINING_CONFIG,
        change_model=ignore_peer_list,
    ),
    lease_protocol(
        "lease.unanswered",
        "An LRM does not ask a new peer, because the answer to the renewal that lists it was lost.",
        "needs the agreement of the peers of every renewal that may have been written",
        (PEER_JOINS_OR_LEAVES, *start_steps(0), PEER_JOINS_OR_LEAVES, *failed_renewal_steps("unanswered")),
        JOINING_CONFIG,
        change_model=forget_unanswered_peers,
    ),
    lease_protocol(
        "lease.fenced_peer",
        "The last node stops asking its fenced peer before a lock without that peer is confirmed. The peer returns.",
        "leaves a fenced peer out only with a confirmed renewal, after which that peer needs a power-off for the lock",
        (*STORE_LOST, PEER_JOINS_OR_LEAVES, "world.fenced_peer_is_skipped m=0 n=0"),
        JOINING_CONFIG,
        change_model=skip_fenced_peers,
    ),
    lease_protocol(
        "lease.old_agreement",
        "An LRM takes the agreement to an earlier request for the answer to its last one.",
        "numbers its requests, and counts the deadline from the first time that a request was sent",
        (
            *STORE_LOST,
            *ASK_PEERS,
            "crm.wait.no_quorum m=0",
            "world.lease_request_arrives m=0 n=0",
            "crm.wait.extend_lease m=0",
            "crm.wait.end_round m=0",
        ),
        LEASE_CONFIG,
        change_model=count_old_agreements,
    ),
    replace(
        lease_protocol(
            "lease.beyond_grace",
            "An LRM extends its lease beyond the grace period, after which its lock expires on every clock.",
            "relies on no request that was sent later than the grace period after the last confirmed renewal",
            (PEER_JOINS_OR_LEAVES, MOST_NODES_DEPART, *STORE_LOST),
            LEASE_CONFIG.adding("joining grace_period"),
            change_model=ignore_grace_period,
        ),
        possible_if="lock_ttl_s + reboot_s < 2 * watchdog_s + reset_s",
    ),
    WeakenedProtocol(
        "takeover.unverified",
        "A takeover reports that the lock of a silent node has expired, although that node extends its lease.",
        "writes that report only for a revision of the lock after which the node was verified to be off",
        (
            *ALONE_IN_LOCK,
            *ASK_PEERS,
            "lrm.lost.extend n=0",
            "world.takeover_reports_expiry m=0 n=0",
            *LOCK_TAKEN,
            *STARTED_ELSEWHERE,
        ),
        "lock_ttl_s < 2 * watchdog_s + reset_s",
        LEASE_CONFIG.adding("joining takeover"),
        change_model=report_without_power_off,
        prefix_length=len(ALONE_IN_LOCK),
    ),
    WeakenedProtocol(
        "watchdog.late_close",
        "A call to close the watchdog times out, and takes effect after the LRM has opened the watchdog again.",
        "opens the watchdog with a new connection, and a close removes only the deadline of its own connection",
        (
            *lrm_steps(0, "wait", "needed", "arm", "take_lock (refused)", "refused (timed out)"),
            *start_steps(0),
            "world.late_close_arrives n=0",
            *ELECTED,
            *FAILOVER,
        ),
        "always",
        PAUSE_CONFIG.adding("late_watchdog_calls"),
        change_model=close_for_any_client,
        broken_property="NodeGuarded",
    ),
    WeakenedProtocol(
        "kill.late_write",
        "An LRM closes its watchdog once the processes of its services are gone. Its kernel still holds a write, which "
        "can arrive after the service has started on another node.",
        "lets the watchdog reset the node, unless no write to shared storage can be pending",
        (
            *start_steps(0),
            *ELECTED,
            *NODE_MARKED,
            "lrm.active.marked n=0",
            *lrm_steps(0, "lost", "fenced", "kill (leaves writes)", "killed"),
            *LOCK_TAKEN,
            *STARTED_ELSEWHERE,
        ),
        "always",
        PAUSE_CONFIG.adding("pending_writes"),
        change_tables(remove_rows("lrm.lost.reset_needed")),
        broken_property="NoLateWrite",
        prefix_length=len(start_steps(0)),
    ),
    WeakenedProtocol(
        "short_lock",
        "With hacore's own tables, the lock's lifetime is shorter than watchdog_s + reset_s.",
        "refuses such durations; with safe ones the protocol is proved correct",
        (*start_steps(0), *ELECTED, *FAILOVER),
        "lock_ttl_s < watchdog_s + reset_s",
        replace(PAUSE_CONFIG, lock=1),
    ),
)
"""In the order of the argument in docs/protocol.md. Each fails in its own configuration."""

IMPOSSIBLE_RUNS = (
    replace(
        next(protocol for protocol in WEAKENED_PROTOCOLS if protocol.name == "master.no_token"),
        name="master.token",
        sentence="The run of master.no_token with hacore's own tables: the token prevents it, whatever the timing.",
        possible_if="impossible",
        tables={},
    ),
)
"""Runs of weakened protocols that are impossible with hacore's own tables."""
