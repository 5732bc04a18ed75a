"""The environment of the daemons: time, power, process deaths, services, operators, and late requests.

Two kinds of faults need no action of their own. A daemon pauses by not taking its next step, while time may pass. A
node is cut off when its calls fail, and any call may fail at any time.
"""

from __future__ import annotations

from model_check.language.model import TIMER_OFF, TRUE, Context, Expr, Model, every, ite, outlasts, some
from model_check.models.configs import ModelConfig
from model_check.models.fault_episodes import FaultEpisodes
from model_check.models.fields import RELEASE_MODES, STARTING_JOBS, Dimensions, faults_allowed
from model_check.models.late_calls import LateCalls
from model_check.models.leases import Leases
from model_check.models.lrm import JOB_KIND_BY_STATE, end_workers, forget_jobs, invalidate_lock_reads
from model_check.models.master_plans import relies_on_lock
from model_check.models.worker import end_worker


class Environment:
    """Adds the environment's actions to a model: the events that its configuration names."""

    def __init__(self, model: Model, dims: Dimensions, config: ModelConfig, episodes: FaultEpisodes) -> None:
        self.model, self.dims, self.config, self.episodes = model, dims, config, episodes
        self.leases, self.late_calls = Leases(dims, config), LateCalls(dims, config)

    def add_all(self) -> None:
        self.add_time()
        self.add_power()
        self.add_processes()
        self.add_timing_changes()
        self.add_services()
        self.add_outside_moves()
        self.add_moves_by_hand()
        self.add_operators()
        self.add_messages()
        self.leases.add_actions(self.model)
        self.late_calls.add_actions(self.model)
        self.episodes.add_actions(self.model)

    def add_time(self) -> None:
        def pass_time(c: Context) -> None:
            c.when(every(self.dims.node, lambda n: ~c.armed[n] | outlasts(c.reset_at[n])))
            self.episodes.on_tick(c)

        def watchdog_resets(c: Context, n: Expr) -> None:
            c.when(c.armed[n], ~self.dims.is_deadline_ahead(c, n))
            self.end_node(c, n)

        if self.config.has("time_passes"):
            self.model.add_action("world.time_passes", pass_time, {}, passes_time=True)
            self.model.add_action("world.watchdog_resets", watchdog_resets, {"n": self.dims.node})

    def add_power(self) -> None:
        def crashes(c: Context, n: Expr) -> None:
            c.when(self.episodes.fault_possible(c, n))
            self.end_node(c, n)

        def verified_off(c: Context, m: Expr, n: Expr) -> None:
            c.when(c.power_off[m, n] == "requested")
            self.end_node(c, n)
            c.power_off[m, n] = "verified"

        def confirmed_off(c: Context, m: Expr, n: Expr) -> None:
            self.end_node(c, n)
            c.power_off[m, n] = "verified"
            c.lock_untouched[m, n] = True

        if self.config.has("confirmed_off"):
            self.model.add_action(
                "world.operator_confirms_node_off", confirmed_off, {"m": self.dims.manager, "n": self.dims.node}
            )
        if self.config.has("crash"):
            self.model.add_action("world.node_crashes", crashes, {"n": self.dims.node})
        if self.config.has("power_fencing"):
            self.model.add_action(
                "world.node_is_verified_off", verified_off, {"m": self.dims.manager, "n": self.dims.node}
            )

    def end_node(self, c: Context, n: Expr) -> None:
        """End everything on the node. Requests that it has sent may still take effect. It may boot later, or never."""
        c.runs[n, :] = False
        c.pending_write[n, :] = False
        c.reset_needed[n] = False
        c.stray_start[n, :] = False
        end_workers(c, n)
        c.outcome[n, :] = "none"
        c.stopped_for_shutdown[n, :] = False
        c.armed[n] = False
        c.orphaned[n] = False
        c.reset_at[n] = TIMER_OFF
        self.late_calls.forget(c, n)
        c.requested_exit[n] = "none"
        c.startable_by_hand[:] = lambda s: c.startable_by_hand[s] & ~(c.node_of[s] == n)
        self._restart_lrm(c, n)

    def _restart_lrm(self, c: Context, n: Expr) -> None:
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
        self.leases.forget(c, n)

    def add_processes(self) -> None:
        node, manager = {"n": self.dims.node}, {"m": self.dims.manager}

        def lrm_dies(c: Context, n: Expr) -> None:
            c.when(~(c.lrm[n] == "exited"), self.episodes.fault_possible(c, n))
            self._restart_lrm(c, n)
            c.orphaned[n] = c.armed[n]
            c.outcome[n, :] = "none"
            c.worker_current[n, :] = False

        def lrm_starts(c: Context, n: Expr) -> None:
            c.when(c.lrm[n] == "exited", ~(c.requested_exit[n] == "shutdown"))
            self._restart_lrm(c, n)
            c.orphaned[n] = c.armed[n]
            c.requested_exit[n] = "none"

        def stray_starts(c: Context, n: Expr, s: Expr) -> None:
            c.when(c.stray_start[n, s])
            c.runs[n, s] = True

        def manager_dies(c: Context, m: Expr) -> None:
            c.when(self.episodes.fault_possible_anywhere(c))
            c.crm[m] = "wait_for_quorum"
            c.granted[m] = False
            c.token_current[m] = False
            c.documents_unchanged[m] = False
            c.seen_lock_unchanged[m] = False
            c.plan[m] = "none"
            c.plan_node[m] = None
            c.plan_service[m] = None
            c.plan_destination[m] = None
            c.read_generation[m] = 0
            c.power_off[m, :] = "none"
            c.lock_untouched[m, :] = False

        def batch_changes(c: Context, n: Expr, s: Expr) -> None:
            c.passed_over[n, s] = ~c.passed_over[n, s]

        self.model.add_action("world.lrm_starts", lrm_starts, node)
        if self.config.has("untracked"):
            self.model.add_action("world.batch_changes", batch_changes, {**node, "s": self.dims.service})
        if self.config.has("lrm_dies"):
            self.model.add_action("world.lrm_dies", lrm_dies, node)
            self.model.add_action("world.stray_command_starts", stray_starts, {**node, "s": self.dims.service})
        if self.config.has("crm_dies"):
            self.model.add_action("world.crm_dies", manager_dies, manager)

    def add_timing_changes(self) -> None:
        """Let a node start its daemons with the other timing: at boot, or after all have exited.

        Two unrelated timings stand for any number, because no step or invariant relates the durations of two nodes.
        """

        def changes(c: Context, n: Expr) -> None:
            c.when(~c.armed[n], c.lrm[n] == "wait_for_agent_lock")
            c.other_timing[n] = ~c.other_timing[n]
            c.next_deadline[n] = TIMER_OFF
            c.lock_unchanged[n] = False

        if self.config.has("timing_change"):
            self.model.add_action("world.timing_changes", changes, {"n": self.dims.node})

    def add_services(self) -> None:
        def ends(c: Context, n: Expr, s: Expr) -> None:
            c.when(c.runs[n, s])
            c.runs[n, s] = False

        def runs_already(c: Context, s: Expr) -> None:
            c.when(c.state[s] == "new", c.startable_by_hand[s], ~some(self.dims.node, lambda n: c.runs[n, s]))
            c.runs[c.node_of[s], s] = True

        def check_fails(c: Context, n: Expr, s: Expr) -> None:
            c.when(~(c.worker[n, s] == "none"))
            c.worker[n, s] = end_worker(c, "unknown", n, s)

        def write_arrives(c: Context, n: Expr, s: Expr) -> None:
            c.when(c.pending_write[n, s])
            c.pending_write[n, s] = False

        if self.config.has("pending_writes"):
            self.model.add_action("world.write_arrives", write_arrives, {"n": self.dims.node, "s": self.dims.service})
        if self.config.has("check_fails"):
            self.model.add_action("world.check_fails", check_fails, {"n": self.dims.node, "s": self.dims.service})
        if self.config.has("service_dies"):
            self.model.add_action("world.service_ends", ends, {"n": self.dims.node, "s": self.dims.service})
        if self.config.has("already_running"):
            self.model.add_action("world.service_runs_already", runs_already, {"s": self.dims.service})

    def add_outside_moves(self) -> None:
        """Let registered services move and start without hacore, as far as the assumption *Outside moves* allows."""

        def moves(c: Context, n: Expr, s: Expr) -> None:
            """Move the service and run it on the node, or start it there again."""
            is_unanswered = (c.published_outcome[s] == "none") & (c.outcome[n, s] == "none")
            c.when(c.registered[s], (c.node_of[s] != n) | ((c.state[s] == "new") & ~c.followed[s] & is_unanswered))
            c.when(every(self.dims.node, lambda k: ~c.pending_write[k, s]), c.moved_to[s].is_none())
            c.holder[s] = ite(c.node_of[s] == n, None, n)
            c.runs[:, s] = lambda k: k == n
            c.startable_by_hand[s] = False

        def has_other_type(c: Context, s: Expr) -> None:
            c.when(c.startable_by_hand[s], every(self.dims.manager, lambda m: c.plan_service[m] != s))
            c.registered[s] = False

        def is_published(c: Context, n: Expr, s: Expr) -> None:
            """Add the holder to the outcome of a worker that has ended. The search may fail, so it is a step."""
            c.when(c.node_of[s] == n, ~c.holder[s].is_none(), c.state[s].isin(*JOB_KIND_BY_STATE))
            c.when(c.published_outcome[s].isin("success", "failed", "down"))
            c.when((c.worker[n, s] == "none") | ~c.worker_job[n, s].isin(*STARTING_JOBS))
            c.when(~c.job_pending[n, s])
            c.named_holder[s] = c.holder[s]
            c.kept[n, s] = False  # a real LRM may try further starts, which the driver refuses

        if self.config.has("outside_move"):
            both = {"n": self.dims.node, "s": self.dims.service}
            self.model.add_action("world.service_is_moved_outside", moves, both)
            self.model.add_action("world.holder_is_published", is_published, both)
        if self.config.has("outside_move") and self.config.has("mixed_types"):
            self.model.add_action("world.service_is_not_registered", has_other_type, {"s": self.dims.service})

    def add_moves_by_hand(self) -> None:
        """Let operators move the services that were handed over, as far as the assumption *Moves by hand* allows."""

        def moves(c: Context, n: Expr, s: Expr) -> None:
            """End the service wherever it runs, and start and configure it on the node, which may be its own."""

            def is_left_alone(k: Expr) -> Expr:
                is_idle: Expr = (c.worker[k, s] == "none") & ~c.job_pending[k, s] & ~c.kept[k, s]
                return is_idle & ~c.pending_write[k, s]

            c.when(c.handed_over[s], c.disarm.isin("disarming", "disarmed"), every(self.dims.node, is_left_alone))
            c.moved_to[s] = n
            c.holder[s] = None
            c.runs[:, s] = lambda k: k == n

        if self.config.has("moves_by_hand"):
            self.model.add_action(
                "world.service_is_moved_by_hand", moves, {"n": self.dims.node, "s": self.dims.service}
            )

    def add_operators(self) -> None:
        node, service = {"n": self.dims.node}, {"s": self.dims.service}

        def request_exit(reason: str):  # type: ignore[no-untyped-def]
            def request(c: Context, n: Expr) -> None:
                earlier = ("none", "restart") if reason == "shutdown" else ("none",)
                c.when(
                    c.requested_exit[n].isin(*earlier),
                    ~(c.lrm[n] == "exited"),
                    faults_allowed(self.dims, self.config, n),
                )
                c.requested_exit[n] = reason

            return request

        def boots(c: Context, n: Expr) -> None:
            c.when(c.requested_exit[n] == "shutdown", c.lrm[n] == "exited")
            self.end_node(c, n)

        def toggle_maintenance(c: Context, n: Expr) -> None:
            c.when(faults_allowed(self.dims, self.config, n))
            c.maintenance_requested[n] = ~c.maintenance_requested[n]

        def request_state(state: str):  # type: ignore[no-untyped-def]
            def request(c: Context, s: Expr) -> None:
                c.when(~(c.requested_state[s] == state))
                c.requested_state[s] = state

            return request

        if self.config.has("restart"):
            self.model.add_action("world.restart_requested", request_exit("restart"), node)
        if self.config.has("shutdown"):
            self.model.add_action("world.shutdown_requested", request_exit("shutdown"), node)
            self.model.add_action("world.node_shuts_down", boots, node)
        if self.config.has("maintenance"):
            self.model.add_action("world.maintenance_toggled", toggle_maintenance, node)
        if self.config.has("stop"):
            for state in ("started", "stopped", "disabled"):
                self.model.add_action(f"world.state_requested_{state}", request_state(state), service)

    def add_messages(self) -> None:
        """Let the store carry out requests after their senders gave up waiting, if their conditions still hold."""
        if not self.config.has("late_requests"):
            return

        def release_arrives(c: Context, n: Expr) -> None:
            c.when(c.late_request[n] == "release", c.late_valid[n] | ~c.late_checked[n])
            c.lock[n] = "free"
            c.lock_expiry[n] = TIMER_OFF
            c.lock_unchanged[n] = False
            c.seen_lock_unchanged[:] = lambda m: c.seen_lock_unchanged[m] & ~relies_on_lock(c, m, n)
            c.lock_untouched[:, n] = False
            self._clear_late_request(c, n)

        def publication_arrives(c: Context, n: Expr) -> None:
            c.when(~c.late_request[n].isin("none", "release"), c.late_valid[n] | ~c.late_checked[n])
            requests_release = c.late_request[n].isin(*RELEASE_MODES)
            c.when(~requests_release | (c.generation[n] < self.config.generations))
            mode: Expr = c.mode[n]
            for value in ("idle", "active", "restart", "shutdown", "maintenance", "disarm"):
                mode = ite(c.late_request[n] == value, value, mode)
            c.mode[n] = mode
            c.generation[n] = ite(requests_release, c.generation[n].next(), c.generation[n])
            self._clear_late_request(c, n)

        def renewal_arrives(c: Context, n: Expr) -> None:
            owners = ("lrm", "free") if self.config.has("untracked") else ("lrm",)  # a request to take it is late, too
            c.when(c.late_renewal[n], c.lock[n].isin(*owners))
            c.lock[n] = "lrm"
            c.lock_unchanged[n] = False
            invalidate_lock_reads(c, n)
            self.leases.on_lock_written(c, n, late=True)

        def is_lost(c: Context, n: Expr) -> None:
            c.when(~(c.late_request[n] == "none"))
            self._clear_late_request(c, n)

        if self.leases.is_enabled:
            self.model.add_action("world.late_renewal_arrives", renewal_arrives, {"n": self.dims.node})
        self.model.add_action("world.late_release_arrives", release_arrives, {"n": self.dims.node})
        self.model.add_action("world.late_publication_arrives", publication_arrives, {"n": self.dims.node})
        self.model.add_action("world.late_request_is_lost", is_lost, {"n": self.dims.node})

    @staticmethod
    def _clear_late_request(c: Context, n: Expr) -> None:
        c.late_request[n] = "none"
        c.late_valid[n] = False
        c.late_checked[n] = TRUE
