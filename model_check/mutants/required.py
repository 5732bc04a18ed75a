"""The mutants that must be killed: one or two for each safeguard of the protocol. `make mutants` checks them.

If one survives, the model no longer shows why its safeguard is needed. Either the model has lost a fault, or a new
safeguard covers the same case. `hacore protocol mutants --row ROW` prints the names, properties and configurations.
"""

from __future__ import annotations

from typing import NamedTuple


class RequiredKill(NamedTuple):
    """A mutant, the safety property that it must violate, and the configuration that has such a run."""

    mutant: str
    property: str
    config: str


REQUIRED_KILLS = (
    # A deadline moves only after a confirmed renewal, or after the peers have restarted their count.
    RequiredKill("lrm.wait.granted: without GRANTED", "FenceBeforeRecover", "suspect"),
    RequiredKill("lrm.active.confirmed: without GRANTED", "FenceBeforeRecover", "one renewing"),
    RequiredKill("lrm.lost.regained: without GRANTED", "FenceBeforeRecover", "one renewing"),
    RequiredKill("crm.master.extend_lease: does not RESTART_LOCK_COUNT", "FenceBeforeRecover", "one extended, suspect"),
    # Services run only under an armed watchdog.
    RequiredKill("lrm.wait.take_lock: without ACCEPTED", "NoLateWrite", "one unarmed"),
    RequiredKill("lrm.active.no_quorum: left out", "NodeGuarded", "suspect"),
    RequiredKill("lrm.active.exit_frozen: without RELEASABLE", "NodeGuarded", "one restart"),
    RequiredKill("lrm.active.exit_frozen: without ~WORKER_RUNNING", "NodeGuarded", "one restart"),
    RequiredKill("lrm.active.exit_stopped: without ALL_STOPPED", "NodeGuarded", "shut down"),
    RequiredKill("lrm.active.disarm: without RELEASABLE", "NodeGuarded", "one disarm"),
    RequiredKill("lrm.maintenance.emptied: without RELEASABLE", "NodeGuarded", "one emptied"),
    RequiredKill("lrm.lost.quit: without RELEASABLE", "NodeGuarded", "one restart"),
    RequiredKill("service.freeze.thaw: without LRM_ACTIVE", "NodeGuarded", "one restart"),
    RequiredKill("service.new.start: without SUCCEEDED", "NodeGuarded", "one new"),
    # A kill replaces the reset only if it leaves neither a process nor a pending write.
    RequiredKill("lrm.lost.killed: without NOTHING_LEFT", "NodeGuarded", "one failing"),
    RequiredKill("lrm.wait.resume: without NOTHING_LEFT", "NodeGuarded", "one killed"),
    RequiredKill("lrm.lost.reset_needed: left out", "NoLateWrite", "one writing"),
    RequiredKill("lrm.wait.reset_needed: left out", "NoLateWrite", "one writing, stopped"),
    # The store refuses a write that arrives late, or from a deposed master.
    RequiredKill("lrm.active.publish: given without STATUS_UNCHANGED", "NodeGuarded", "one restart, late"),
    RequiredKill("lrm.lost.release: given without LOCK_OWNED", "FenceBeforeRecover", "one isolated, late"),
    RequiredKill("crm.master.write: given without TOKEN_CURRENT", "OneMaster", "one, two masters"),
    RequiredKill("crm.master.take_agent_lock: given without TOKEN_CURRENT", "OneMaster", "one, two masters"),
    RequiredKill(
        "crm.master.take_powered_off_lock: given without LOCK_UNTOUCHED", "FenceBeforeRecover", "one powered off"
    ),
    # A service is recovered only after its node is fenced.
    RequiredKill("service.fence.fenced: without FENCED", "SingleOwner", "suspect"),
    RequiredKill("service.fence.moved_live: without FENCED", "OnePlace", "live, lost"),
    RequiredKill("service.freeze.node_off: without NODE_OFF", "FenceBeforeRecover", "one disarm, suspect"),
    # A service that was moved without hacore is new on its holder, and leaves it unguarded only after a power-off.
    RequiredKill("service.new.node_off: without NODE_OFF", "SingleOwner", "followed"),
    RequiredKill("service.started.follow: leads to fence", "SingleOwner", "followed"),
    # Any node may have it unnoticed, so it is new on each node that hacore chooses.
    RequiredKill("service.recovery.registered: left out", "NodeGuarded", "followed"),
    RequiredKill("service.relocate.registered: left out", "NodeGuarded", "moved outside"),
    RequiredKill("service.stopped.registered: left out", "OnePlace", "moved outside"),
    RequiredKill("service.new.lost: without REGISTERED", "OnePlace", "new, suspect"),
    # A service that was handed over to operators is new afterwards, on the node that they have configured.
    RequiredKill("service.freeze.take_back: left out", "NodeGuarded", "moved by hand"),
    RequiredKill("service.freeze.take_back: does not ADOPT_CONFIGURED_NODE", "NodeGuarded", "moved by hand"),
    # Services that are frozen or in error are left alone.
    RequiredKill("worker.begin.error: left out", "ErrorUntouched", "one in error"),
    RequiredKill("lrm.active.stop: without SHUTDOWN_REQUESTED", "FrozenUntouched", "one restart"),
    # A service changes its node only after it has ended or arrived.
    RequiredKill("service.relocate.done: without SUCCEEDED", "OnePlace", "move"),
    RequiredKill("service.migrate.done: without SUCCEEDED", "OnePlace", "live"),
    RequiredKill("service.request_stop.done: without SUCCEEDED", "OnePlace", "live"),
    RequiredKill("service.migrate.wrong_node: left out", "OnePlace", "removed"),
    RequiredKill("service.migrate.lost: does not KEEP_TARGET", "OnePlace", "live, lost"),
    RequiredKill("worker.begin.wrong_node: leads to success", "OnePlace", "edited"),
    RequiredKill("worker.begin.start: without WANT_RUNNING", "OnePlace", "move"),
    RequiredKill("worker.begin.hand_over: left out", "OnePlace", "move"),
    RequiredKill("worker.stopping.stuck: left out", "OnePlace", "live, broken"),
    RequiredKill("worker.cleaning.stuck: left out", "OnePlace", "live, broken"),
)
