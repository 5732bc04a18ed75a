"""Inject random faults, reproducible from a seed, and check that the cluster converges afterwards.

A long run alternates between phases with faults and phases without. Each fault phase has its own kinds and rates of
faults. After it the cluster is left as it is until the end of the idle phase. Then an operator repairs it.

Each fault has its own random numbers, so leaving out one does not change the time, kind or duration of the others.
Therefore a run can be repeated with some of its faults only (``keep``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import repeat
from random import Random
from typing import Any

from msgspec import Struct

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.settings_document import SHUTDOWN_POLICIES
from hacore.core.documents.unowned import unowned_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Transact
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.faults.fault_actions import MIN_STORE_MEMBERS
from hacore_lab.sim.faults.guest_faults import GuestFaults
from hacore_lab.sim.faults.operation_checker import SETTLING_S, OperationChecker
from hacore_lab.sim.faults.workload import draw_defaults
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.simulator_core import Args, Task
from hacore_lab.sim.skip_idle import advance
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError

FAULT_KIND_PROBABILITY = 0.45
"""The probability that a kind of fault occurs in a fault phase."""
ALL_KINDS = "all"
"""In place of a kind: each fault phase draws from all kinds, not only from the default ones."""
ALL_KINDS_PROBABILITIES = (0.1, 0.25, FAULT_KIND_PROBABILITY)
"""Each such phase draws one for its faults and commands. With many kinds, few nodes would be left to choose from."""
OWN_STORE_PROBABILITY = 0.6
"""The probability that the nodes of such a run are the members of the store, which then needs a majority of them."""
PAIR_KINDS = ("pause_node", "kill", "cut", "lost_answers", "power", "shutdown", "update", "maintenance", "dead")
"""The kinds from which the faults of a :class:`FaultPair` are drawn. Each hits one node."""
PAIR_GAPS_S = (0.05, 1.0, 15.0)
"""The longest time between these two faults; each pair draws one."""
PAUSE_RATES = (0, 0, 0.0005, 0.002, 0.01)
"""The probability of a pause before each request; each fault phase draws one."""
KILL_RATES = (0, 0, 0, 0.0005)
"""The probability that the process is killed before a request; each fault phase draws one."""
MEAN_FAULT_INTERVALS_S = (0.7, 2.0, 5.0)
"""The mean time between two faults; each fault phase draws one."""
SLOW_CALL_RATES = (0, 0.02, 0.2)
"""The probability that a call to the store is slow; each fault phase draws one."""
FAULT_PHASE_S = 60.0
"""The duration of a fault phase."""
MAX_IDLE_S = 7200.0
"""The maximum duration of the idle phase after it."""
DECLARATION_PERIOD, ALL_DECLARED, SOME_DECLARED = 7, 1, 3
"""The seed's remainder decides which services are safe to kill. Other choices use the periods 2, 3 and 5."""
MAX_OFF_TIME_S = 20.0
"""The maximum time after which a node that was shut down or fenced is powered on again."""
TIMING = Timing(
    idle_rounds=8,
    master_idle_rounds=8,
    failback_delay_s=0.1,
    reboot_s=12.0,
    isolation_s=6.0,
    crash_window_s=FAULT_PHASE_S,
)
"""Short waits, most of which also end during faults. Idle time can be skipped only after the longest one."""
SERVICES = {"ct:1": "n1", "ct:2": "n2", "ct:3": "n1", "group:4": "n3"}


def assign_round_robin(services: int, nodes: int) -> dict[str, str]:
    """Assign services to nodes in turn. Every second service can move while it runs; every fourth is a group."""
    types = ("group", "vm", "ct", "vm")
    return {f"{types[i % len(types)]}:{i}": f"n{i % nodes + 1}" for i in range(1, services + 1)}


class Fault(Struct):
    """An injected fault. Its ``name`` is the same in all runs of a seed."""

    name: str
    at_s: float
    text: str = ""
    """Empty if the fault had no effect."""


class FaultPair(Struct):
    """Two faults in a row: the first when a rare row fires, the second when that row fires again, or soon after."""

    name: str
    rng: Random
    row: str = ""
    """Empty until the first fault."""


def _is_master_write(request: Transact) -> bool:
    """Return whether only a master sends this: it writes the status or a node's lock."""
    return any(key == STATUS or key.startswith(agent_lock_key("")) for key in request.writes)


class FaultInjector(GuestFaults):
    """Injects random faults of randomly selected kinds, all determined by the simulator's seed."""

    pause_rate = kill_rate = fault_interval_s = 0.0
    _phases = _fault_count = 0
    _pair: FaultPair | None = None
    _victim = ""
    """The node that a fault of a pair hits."""

    def __init__(self, sim: Simulator, fault_kinds: Sequence[str] = (), keep: Collection[str] | None = None) -> None:
        super().__init__(sim)
        self.fault_kinds = fault_kinds
        self.keep = keep
        self.faults = list[Fault]()
        self._process_faults: dict[SimProcess, Iterator[None]] = {}
        """Those of this fault phase."""
        self._process_starts: Counter[str] = Counter()
        self.actions["pair"] = self._prepare_pair
        self._row_counts: Counter[str] = Counter()
        sim.max_off_time_s = MAX_OFF_TIME_S

    # ---------------------------------------------------------------------------------------------------- fault phase

    def start_faults(self, duration_s: float) -> float:
        """Start a fault phase. Returns the duration of the idle phase after it."""
        self._phases += 1
        sim = self.sim
        rng = Random(f"{sim.seed} bout {self._phases}")  # another text would change the faults of every seed
        self.active_kinds = self._draw_kinds(rng)
        self.pause_rate = rng.choice(PAUSE_RATES)
        self.kill_rate = rng.choice(KILL_RATES)
        self.fault_interval_s = rng.choice(MEAN_FAULT_INTERVALS_S)
        sim.slow_call_probability = rng.choice(SLOW_CALL_RATES)
        fencing = {"fencing": fencing_setting(sim.nodes)} if sim.seed % 2 else {}
        declaration = {"if_isolated": "kill"} if sim.seed % DECLARATION_PERIOD == ALL_DECLARED else {}
        self.reset_settings(shutdown_policy=rng.choice(list(SHUTDOWN_POLICIES)), **fencing, **declaration)
        self.phase_end_s = sim.now + duration_s
        self._process_faults.clear()
        sim.before_request = self._before_request
        for kind, action in self.features.items():
            if kind in self.active_kinds:
                name = f"{kind} {self._phases}"
                self.inject(name, Random(f"{sim.seed} {name}"), action)
        sim.run_task(self._inject_at_intervals())
        if self._phases > 1 and sim.seed % 3 == 1:  # not always, because a cloned node never boots quickly again
            name = f"clone {self._phases}"
            self.inject(name, Random(f"{sim.seed} {name}"), self._boot_clone)
        return rng.uniform(0, MAX_IDLE_S)

    def _draw_kinds(self, rng: Random) -> Sequence[str]:
        if self.fault_kinds and ALL_KINDS not in self.fault_kinds:
            return self.fault_kinds
        chances = dict.fromkeys(self.default_kinds, FAULT_KIND_PROBABILITY)
        if self.fault_kinds:
            chances = dict.fromkeys(self.actions, rng.choice(ALL_KINDS_PROBABILITIES))
            chances |= dict.fromkeys(self.features, FAULT_KIND_PROBABILITY)
        return [kind for kind, chance in chances.items() if rng.random() < chance] or list(chances)

    def stop_faults(self) -> None:
        """Inject no further faults. Current faults last until their end."""
        self.sim.before_request = lambda *_: None
        self.sim.slow_call_probability = self.writer_pause_s = 0.0
        self._pair = None
        self.clear_hooks()

    def _inject_at_intervals(self) -> Task:
        while True:
            self._fault_count += 1
            name = str(self._fault_count)
            rng = Random(f"{self.sim.seed} {name}")
            delay_s = rng.expovariate(1 / self.fault_interval_s)
            if self.sim.now + delay_s >= self.phase_end_s:
                return
            yield delay_s
            self.inject(name, rng, self.actions[rng.choice(self.active_kinds)])

    def inject(self, name: str, rng: Random, action: Callable[[*Args], str], *args: *Args) -> None:
        """Run an action with these random numbers, unless the run leaves it out."""
        if self.keep is None or name in self.keep:
            self.rng = rng
            self.faults.append(fault := Fault(name, self.sim.now))
            fault.text = action(*args)
            self.sim.log("fault", fault.text or "(no effect)")

    def _before_request(self, process: SimProcess, request: Request[Any]) -> None:
        root = process.root
        if self.writer_pause_s and root.kind == "crm" and isinstance(request, Transact) and _is_master_write(request):
            self.sim.pause(root, self.writer_pause_s)
            self.writer_pause_s = 0.0
        if type(request) is RowFired and self.row_hooks:
            for row in sorted(self.row_hooks.keys() & {request.row, *(it.row for it in request.decisions)}):
                self.row_hooks.pop(row)(process)
        if type(request) is RowFired and "pair" in self.active_kinds:
            self._follow_row(request.row, root.node.name)
            for decision in request.decisions:
                self._follow_row(decision.row, root.node.name, decision.subject)
        if root not in self._process_faults:
            self._process_faults[root] = self._disturb_process(root)
        next(self._process_faults[root], None)

    def _disturb_process(self, process: SimProcess) -> Iterator[None]:
        """Yield once for each request of a process, and pause or kill the process before some of them."""
        self._process_starts[process.actor] += 1
        process_name = f"{process.actor} {self._process_starts[process.actor]}"  # the same in all runs of a seed
        rng = Random(f"{self.sim.seed} {process_name}")
        requests = 0
        while rate := self.pause_rate + self.kill_rate:
            undisturbed = int(rng.expovariate(rate))
            yield from repeat(None, undisturbed)
            requests += undisturbed + 1
            action = self._pause_process if rng.random() * rate < self.pause_rate else self._kill_process
            name = f"{process_name} {requests}"
            self.inject(name, Random(f"{self.sim.seed} {name}"), action, process)
            yield

    # ---------------------------------------------------------------------------------------------- pairs of faults

    def _prepare_pair(self) -> str:
        if self._pair:
            return ""
        self._pair = FaultPair(str(self._fault_count), self.rng)
        return "two faults wait for a rare row"

    def _follow_row(self, row: str, actor: str, subject: str = "") -> None:
        """Count a row, and inject a fault of the pair if it is due, on a node that the row concerns."""
        self._row_counts[row] += 1
        if (pair := self._pair) is None:
            return
        is_due = row == pair.row if pair.row else pair.rng.random() < (1 + self._row_counts[row]) ** -3
        if is_due:
            record = self.records.get(subject, {})
            nodes = self.nodes.keys() & {actor, subject, record.get("node"), record.get("target")}
            self._inject_paired(pair, row, sorted(nodes))

    def _inject_paired(self, pair: FaultPair, row: str, nodes: Sequence[str]) -> None:
        if pair is not self._pair:
            return
        if pair.row:
            name = f"{pair.name} second"
            self._pair = None
        else:
            name = f"{pair.name} first"
            pair.row = row
            gap_s = pair.rng.choice(PAIR_GAPS_S) * pair.rng.random()
            self.sim.schedule(gap_s, self._inject_paired, pair, row, nodes)
        self._victim = pair.rng.choice(nodes)
        action = self.actions[pair.rng.choice(PAIR_KINDS)]
        self.inject(name, Random(f"{self.sim.seed} {name}"), lambda: f"around {row}: {action()}")
        self._victim = ""

    def _pick_node(self) -> str:
        return self._victim or super()._pick_node()

    # -------------------------------------------------------------------------------------------------- convergence

    def convergence_timeout_s(self) -> float:
        """Return how long convergence may take: until all current faults have ended, then up to three failovers.

        The pause after failed starts may last until then.
        """
        timing = self.sim.timing
        current_faults_s = 30.0 + timing.watchdog_s + timing.reset_s + self.sim.boot_s
        failovers_s = 3 * timing.failover_with_master_s + 4 * timing.monitor_s
        return current_faults_s + timing.max_start_pause_s + failovers_s

    def check_convergence(self) -> None:
        """End all faults, and let an operator repair what only an operator can. Raises ConvergenceError."""
        sim = self.sim
        self.stop_faults()
        self.end_lasting_faults()
        for faults in (self.services.failing, self.services.stuck, self.services.hidden, self.services.hanging):
            faults.clear()
        sim.log("", "---- no more faults ----")
        for node in sim.nodes.values():
            node.cut_off = node.loses_answers = node.store_refuses = node.store_is_full = node.store_fails = False
            node.unreachable_peers.clear()
            node.autostart.clear()
            for process in list(node.daemons.values()):
                sim.resume(process)
        self.reset_settings()
        for _ in range(2):  # a late fencing device may power off a node after the cluster has converged
            self.await_convergence()
            advance(sim, 2 * sim.timing.failover_with_master_s)
            if not self.find_problem():
                self._check_move()
                return
        raise ConvergenceError(f"{self.find_problem()}, although the cluster had converged (seed {sim.seed})")

    def _check_move(self) -> None:
        """Check that a service moves on an operator's command."""
        sim = self.sim
        sids = sorted(self.resources)
        if not sids:
            return
        sid = sids[sim.seed % len(sids)]
        [source] = self.find_nodes(sid)
        mirror = sim.mirrors.get(sim.nodes[source].instances.get(sid, sid))
        nodes = list(mirror.replicas if mirror else sim.nodes)
        target = nodes[nodes.index(source) - 1]
        self.give_command(f"migrate {sid} {target}")
        if not sim.run(self.convergence_timeout_s(), lambda: self.is_running(sid) and self.find_nodes(sid) == [target]):
            state = self.service_state(sid)
            raise ConvergenceError(
                f"{sid} should have moved to {target}: it is {state}, on {self.find_nodes(sid)} (seed {sim.seed})"
            )

    def await_convergence(self) -> None:
        """Let an operator repair the cluster until all services run. Raises ConvergenceError."""
        for second in range(int(self.convergence_timeout_s())):
            if second % 5 == 0:
                self._repair()
            self.sim.run(1.0)
            if not self.find_problem():
                return
        raise ConvergenceError(
            f"{self.find_problem()} after {self.convergence_timeout_s():.0f} s without faults (seed {self.sim.seed})"
        )

    def _repair(self) -> None:
        """Power on nodes, arm, dismiss warnings, end maintenance, and start all services, also those in error."""
        for name in self.nodes:
            self.sim.boot(name)
        if self.status.get("disarm"):
            self.give_command("arm-ha")
        if self.status.get("shutdown"):
            self.give_command("resume-cluster")
        for found in unowned_of(self.snapshot).values():
            self.dismiss(*found.names)
        held = {it["node"] for it in self.records.values() if it.get("is_move_held")}
        for name in sorted({*self.status.get("maintenance", []), *held}):
            self.give_command(f"disable-node-maintenance {name}")
        for sid, resource in self.resources.items():
            state = self.service_state(sid)
            if state == "new":
                self.end_container_copies(sid)
            wanted = "started" if state != "error" else "stopped" if resource.state == "disabled" else "disabled"
            is_disabling = resource.state == "disabled" and state != "stopped" and wanted == "started"
            if resource.state != wanted and not is_disabling:
                self.request(sid, wanted)

    def find_problem(self) -> str:
        """Return why the cluster has not converged, or ""."""
        for sid, resource in self.resources.items():
            if resource.state != "started":
                return f"{sid} has the requested state {resource.state}"
            if not self.is_running(sid):
                state = self.service_state(sid) or "unknown"
                return f"{sid} is {state} and runs on {self.find_nodes(sid)}"
            if copies := [name for name, node in self.nodes.items() if sid in node.copies]:
                return f"{sid} has a second copy on {copies}"
            if container := self.services.containers.get(sid):
                places = [name for name, node in self.nodes.items() if container in node.side_effects.present]
                if places != self.find_nodes(sid):
                    return f"{sid} runs on {self.find_nodes(sid)}, and its container on {places}"
        if outdated := self.sim.list_outdated_timings():
            return f"{outdated} use an old timing"
        states = {name: it for name, it in self.status.get("nodes", {}).items() if name in self.node_names}
        unexpected = {name: state for name, state in states.items() if state != "online"}
        problem = self.sim.find_replica_problem() or self.sim.find_store_problem()
        return f"node states {unexpected}" if unexpected or not states else problem


class FaultRun:
    """A simulated cluster with random faults. The same arguments give the same run, event by event.

    ``fault_kinds``: the kinds of faults; by default each fault phase draws some. ``keep``: the names of the faults to
    inject; None: all. ``make_injector``: creates the fault injector. ``options``: see :class:`Simulator`.
    ``make_simulator``: creates the simulator, such as that of a pair. ``checks_operation``: False leaves out Truth,
    Availability and Calm, whose violation would end a search for a violation of safety too early.

    In every second seed the nodes have fencing devices, which work, fail or hang. Most seeds have the default
    fencing, a reset. Of seven seeds, one declares all services safe to kill, and another one half of them.
    """

    def __init__(
        self,
        seed: int,
        services: Mapping[str, str] = SERVICES,
        duration_s: float = 40.0,
        *,
        fault_kinds: Sequence[str] = (),
        keep: Collection[str] | None = None,
        make_injector: Callable[..., FaultInjector] = FaultInjector,
        timing: Timing = TIMING,
        make_simulator: Callable[..., Simulator] = Simulator,
        checks_operation: bool = True,
        **options: Any,
    ) -> None:
        self.services = services
        self.duration_s = duration_s
        self.sim = make_simulator(seed, timing=timing, **options)
        self.injector = make_injector(self.sim, fault_kinds, keep)
        self.operation = OperationChecker(self.sim, self.injector.convergence_timeout_s())
        self.checks_operation = checks_operation

    def run(self, *, converge: bool = True) -> Simulator:
        """Run to the end. Raises ViolationError, or ConvergenceError if ``converge``."""
        sim = self.sim
        if self.checks_operation:
            sim.observers.append(self.operation)
        try:
            self._run_phases(converge=converge)
        except (ViolationError, ConvergenceError) as problem:
            problem.add_note(sim.format_log())
            raise
        return sim

    def _run_phases(self, *, converge: bool) -> None:
        sim = self.sim
        if ALL_KINDS in self.injector.fault_kinds and len(sim.nodes) >= MIN_STORE_MEMBERS:
            sim.needs_majority = Random(f"{sim.seed} store").random() < OWN_STORE_PROBABILITY
        sim.start_cluster(self.services, **draw_defaults(sim.seed))
        if sim.seed % DECLARATION_PERIOD != ALL_DECLARED:
            self._declare_some_services()
        sim.run(3.0)
        end_s = sim.now + self.duration_s
        while True:
            phase_s = min(FAULT_PHASE_S, end_s - sim.now)
            self.operation.disturbances.end()
            idle_s = self.injector.start_faults(phase_s)
            sim.run(phase_s)
            self.injector.stop_faults()
            self.operation.disturbances.begin(SETTLING_S)
            advance(sim, min(idle_s, end_s - sim.now))
            if converge:
                self._check_after_faults()
            if sim.now >= end_s:
                return

    def _check_after_faults(self) -> None:
        """Check the cluster as the faults have left it, and after an operator has repaired everything."""
        if self.checks_operation:
            if self.injector.has_lasting_faults:
                advance(self.sim, MAX_OFF_TIME_S)  # a node that is about to return must count
            self.operation.check_availability()
        self.operation.disturbances.end()
        self.injector.check_convergence()
        if self.checks_operation:
            self.operation.check_truth()

    def _declare_some_services(self) -> None:
        """Declare half of the services safe to kill, or none. Examinations find nothing against the others."""
        rng = Random(f"{self.sim.seed} declarations")
        count = len(self.services) // 2 if self.sim.seed % DECLARATION_PERIOD == SOME_DECLARED else 0
        declared = rng.sample(sorted(self.services), count)
        for sid in declared:
            self.operation.change_service(sid, "if-isolated", "kill")
        self.sim.services.undetectable.update(self.services.keys() - declared)
