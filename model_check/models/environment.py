"""The environment of the daemons: time, power, process deaths, services, operators, and late requests.

Two kinds of faults need no action of their own. A daemon pauses by not taking its next step, while time may pass. A
node is cut off when its calls fail, and any call may fail at any time.
"""

from __future__ import annotations

from functools import partial

from model_check.language.expr import TIMER_OFF, Expr, ite, outlasts
from model_check.models import fault_episodes, leases
from model_check.models.cached_writes import end_without_stop, has_late_write
from model_check.models.crm import end_plan
from model_check.models.fields import STARTING_JOBS, Cluster, ClusterModel, faults_allowed
from model_check.models.lrm import (
    JOB_KIND_BY_STATE,
    end_workers,
    forget_jobs,
    free_lock,
    invalidate_lock_reads,
    publish_mode,
)
from model_check.models.master_plans import may_rely_on_power_off
from model_check.models.meaning import LRM_ENDS, NODE_ENDS
from model_check.models.worker import end_worker


def add_environment(model: ClusterModel) -> None:
    """Add the events that the model's configuration names."""
    add_time(model)
    add_power(model)
    add_processes(model)
    add_timing_changes(model)
    add_services(model)
    add_outside_moves(model)
    add_moves_by_hand(model)
    add_operators(model)
    add_messages(model)
    model.add_events()
    fault_episodes.add_actions(model)


def add_time(model: ClusterModel) -> None:
    def pass_time(c: Cluster) -> None:
        c.when(c.every(lambda n: ~c.armed[n] | outlasts(c.reset_at[n])))
        fault_episodes.on_tick(c)

    if model.config.has("time_passes"):
        model.add_action("world.time_passes", pass_time, passes_time=True)

    @model.event_if("time_passes")
    def watchdog_resets(c: Cluster, n: Expr) -> None:
        c.when(c.armed[n], ~c.is_deadline_ahead(n))
        end_node(c, n)


def add_power(model: ClusterModel) -> None:
    @model.event_if("confirmed_off")
    def operator_confirms_node_off(c: Cluster, m: Expr, n: Expr) -> None:
        end_node(c, n)
        c.power_off[m, n] = "verified"
        c.lock_untouched[m, n] = True

    @model.event_if("crash")
    def node_crashes(c: Cluster, n: Expr) -> None:
        c.when(fault_episodes.fault_possible(c, n))
        end_node(c, n)

    @model.event_if("power_fencing")
    def node_is_verified_off(c: Cluster, m: Expr, n: Expr) -> None:
        c.when(c.power_off[m, n] == "requested")
        end_node(c, n)
        c.power_off[m, n] = "verified"


def end_node(c: Cluster, n: Expr) -> None:
    """End everything on the node. Requests that it has sent may still take effect. It may boot later, or never."""
    c.runs[n, :] = False
    c.pending_write[n, :] = False
    c.cached_writes[n, :] = "none"
    c.reset_needed[n] = False
    c.stray_start[n, :] = False
    end_workers(c, n)
    c.outcome[n, :] = "none"
    c.stopped_for_shutdown[n, :] = False
    c.armed[n] = False
    c.orphaned[n] = False
    c.reset_at[n] = TIMER_OFF
    c.add_effects(NODE_ENDS, {"n": n})
    c.requested_exit[n] = "none"
    c.startable_by_hand[:] = lambda s: c.startable_by_hand[s] & (c.node_of[s] != n)
    _restart_lrm(c, n)


def _restart_lrm(c: Cluster, n: Expr) -> None:
    """Reset the LRM to the state of a new process."""
    c.lrm[n] = "wait_for_agent_lock"
    c.store_answer[n] = "none"
    c.watchdog_accepted[n] = False
    c.next_deadline[n] = TIMER_OFF
    c.lock_unchanged[n] = False
    c.mode_to_publish[n] = "same"
    c.release_published[n] = False
    forget_jobs(c, n)
    c.nothing_left[n] = False
    c.add_effects(LRM_ENDS, {"n": n})


def add_processes(model: ClusterModel) -> None:

    @model.event
    def lrm_starts(c: Cluster, n: Expr) -> None:
        c.when(c.lrm[n] == "exited", c.requested_exit[n] != "shutdown")
        _restart_lrm(c, n)
        c.orphaned[n] = c.armed[n]
        c.requested_exit[n] = "none"

    @model.event_if("untracked")
    def batch_changes(c: Cluster, n: Expr, s: Expr) -> None:
        c.passed_over[n, s] = ~c.passed_over[n, s]

    @model.event_if("lrm_dies")
    def lrm_dies(c: Cluster, n: Expr) -> None:
        c.when(c.lrm[n] != "exited", fault_episodes.fault_possible(c, n))
        _restart_lrm(c, n)
        c.orphaned[n] = c.armed[n]
        c.outcome[n, :] = "none"
        c.worker_current[n, :] = False

    @model.event_if("lrm_dies")
    def stray_command_starts(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.stray_start[n, s])
        c.runs[n, s] = True

    @model.event_if("crm_dies")
    def crm_dies(c: Cluster, m: Expr) -> None:
        c.when(fault_episodes.fault_possible_anywhere(c))
        c.crm[m] = "wait_for_quorum"
        c.granted[m] = False
        c.token_current[m] = False
        end_plan(c, m)
        c.power_off[m, :] = "none"
        c.lock_untouched[m, :] = False


def add_timing_changes(model: ClusterModel) -> None:
    """Let a node start its daemons with the other timing: at boot, or after all have exited.

    Two unrelated timings stand for any number, because no step or invariant relates the durations of two nodes.
    """

    @model.event_if("timing_change")
    def timing_changes(c: Cluster, n: Expr) -> None:
        c.when(~c.armed[n], c.lrm[n] == "wait_for_agent_lock")
        c.other_timing[n] = ~c.other_timing[n]
        c.next_deadline[n] = TIMER_OFF
        c.lock_unchanged[n] = False


def add_services(model: ClusterModel) -> None:
    @model.event_if("pending_writes")
    def write_arrives(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.pending_write[n, s])
        c.pending_write[n, s] = False

    @model.event_if("cached_writes")
    def cached_writes_arrive(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.cached_writes[n, s] != "none")
        c.cached_writes[n, s] = "none"

    @model.event_if("check_fails")
    def check_fails(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.has_worker(n, s))
        c.worker[n, s] = end_worker(c, "unknown", n, s)

    @model.event_if("service_dies")
    def service_ends(c: Cluster, n: Expr, s: Expr) -> None:
        c.when(c.runs[n, s])
        end_without_stop(c, n, s)

    @model.event_if("already_running")
    def service_runs_already(c: Cluster, s: Expr) -> None:
        c.when(c.state[s] == "new", c.startable_by_hand[s], ~c.some(lambda n: c.runs[n, s]))
        c.when(c.unmanaged_copy[s].is_none())
        c.runs[c.node_of[s], s] = True


def add_outside_moves(model: ClusterModel) -> None:
    """Let registered services move and start without hacore, as far as the assumption *Outside moves* allows."""

    @model.event_if("outside_move")
    def service_is_moved_outside(c: Cluster, n: Expr, s: Expr) -> None:
        """Move the service and run it on the node, or start it there again."""
        is_unanswered = ~c.is_answered(s) & ~c.has_outcome(n, s)
        is_just_chosen = (c.state[s] == "new") & ~c.followed[s] & is_unanswered & ~may_rely_on_power_off(c, n)
        c.when(c.registered[s], (c.node_of[s] != n) | is_just_chosen)
        c.when(c.every(lambda k: ~has_late_write(c, k, s)), c.moved_to[s].is_none())
        c.holder[s] = ite(c.node_of[s] == n, None, n)
        c.runs[:, s] = lambda k: k == n
        c.startable_by_hand[s] = False

    @model.event_if("outside_move")
    def holder_is_published(c: Cluster, n: Expr, s: Expr) -> None:
        """Add the holder to the outcome of a worker that has ended. The search may fail, so it is a step."""
        c.when(c.node_of[s] == n, ~c.holder[s].is_none(), c.state[s].isin(*JOB_KIND_BY_STATE))
        c.when(c.published_outcome[s].isin("success", "failed", "down"))
        c.when(~c.has_worker(n, s) | ~c.worker_job[n, s].isin(*STARTING_JOBS))
        c.when(~c.job_pending[n, s])
        c.named_holder[s] = c.holder[s]
        c.kept[n, s] = False  # a real LRM may try further starts, which the driver refuses

    @model.event_if("outside_move")
    def service_is_not_registered(c: Cluster, s: Expr) -> None:
        c.when(c.has("mixed_types"), c.startable_by_hand[s], c.every(lambda m: c.plan_service[m] != s))
        c.registered[s] = False


def add_moves_by_hand(model: ClusterModel) -> None:
    """Let operators move the services that were handed over, as far as the assumption *Moves by hand* allows."""

    @model.event_if("moves_by_hand")
    def service_is_moved_by_hand(c: Cluster, n: Expr, s: Expr) -> None:
        """End the service wherever it runs, and start and configure it on the node, which may be its own."""

        def is_left_alone(k: Expr) -> Expr:
            is_idle = ~c.has_worker(k, s) & ~c.job_pending[k, s] & ~c.kept[k, s]
            return is_idle & ~has_late_write(c, k, s)

        c.when(c.handed_over[s], c.disarm.isin("disarming", "disarmed"), c.every(is_left_alone))
        c.moved_to[s] = n
        c.holder[s] = None
        c.runs[:, s] = lambda k: k == n


def add_operators(model: ClusterModel) -> None:

    def request_exit(c: Cluster, n: Expr, reason: str, *earlier: str) -> None:
        c.when(c.requested_exit[n].isin("none", *earlier), c.lrm[n] != "exited", faults_allowed(c, n))
        c.requested_exit[n] = reason

    @model.event_if("restart")
    def restart_requested(c: Cluster, n: Expr) -> None:
        request_exit(c, n, "restart")

    @model.event_if("shutdown")
    def shutdown_requested(c: Cluster, n: Expr) -> None:
        request_exit(c, n, "shutdown", "restart")

    @model.event_if("shutdown")
    def node_shuts_down(c: Cluster, n: Expr) -> None:
        c.when(c.requested_exit[n] == "shutdown", c.lrm[n] == "exited")
        end_node(c, n)

    @model.event_if("maintenance")
    def maintenance_toggled(c: Cluster, n: Expr) -> None:
        c.when(faults_allowed(c, n))
        c.maintenance_requested[n] = ~c.maintenance_requested[n]

    def request_state(state: str, c: Cluster, s: Expr) -> None:
        c.when(c.has("stop"), c.requested_state[s] != state)
        c.requested_state[s] = state

    for state in ("started", "stopped", "disabled"):
        model.add_action(f"world.state_requested_{state}", partial(request_state, state))


def add_messages(model: ClusterModel) -> None:
    """Let the store carry out requests after their senders gave up waiting, if their conditions still hold."""
    if not model.config.has("late_requests"):
        return

    @model.event_if("lease_extension")
    def late_renewal_arrives(c: Cluster, n: Expr) -> None:
        owners = ("lrm", "free") if c.has("untracked") else ("lrm",)  # a request to take it is late, too
        c.when(c.late_renewal[n], c.lock[n].isin(*owners))
        c.lock[n] = "lrm"
        c.lock_unchanged[n] = False
        invalidate_lock_reads(c, n)
        leases.on_lock_written(c, n, late=True)

    @model.event
    def late_release_arrives(c: Cluster, n: Expr) -> None:
        c.when(c.late_request[n] == "release", c.late_valid[n] | ~c.late_checked[n])
        free_lock(c, n)
        _clear_late_request(c, n)

    @model.event
    def late_publication_arrives(c: Cluster, n: Expr) -> None:
        c.when(~c.late_request[n].isin("none", "release"), c.late_valid[n] | ~c.late_checked[n])
        publish_mode(c, n, c.late_request[n])
        _clear_late_request(c, n)

    @model.event
    def late_request_is_lost(c: Cluster, n: Expr) -> None:
        c.when(c.late_request[n] != "none")
        _clear_late_request(c, n)


def _clear_late_request(c: Cluster, n: Expr) -> None:
    c.late_request[n] = "none"
    c.late_valid[n] = False
    c.late_checked[n] = True
