"""Runs with one lasting fault in a cluster that otherwise works, with the default timing: the fault must stay local.

Among many random faults, nearly everything that hacore does has some excuse. Here it has none, so these runs show
whether healthy services are left alone, and how soon hacore notices and repairs a failure.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule, StartOrder, rules_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.core.protocol.job_requests import CollectOutcomes, Spawn
from hacore.core.protocol.properties import AVAILABILITY, CALM, TRUTH
from hacore.core.protocol.store_requests import Read
from hacore_lab.sim.cluster_state import list_parts, name_part
from hacore_lab.sim.faults.fault_actions import MIN_STORE_MEMBERS, QUICK_CHECK, Action
from hacore_lab.sim.faults.fault_injection import FaultInjector, FaultRun
from hacore_lab.sim.faults.operation_checker import OperationChecker
from hacore_lab.sim.faults.truth_checker import MAX_MONITOR_INTERVALS, SAMPLE_INTERVAL_S, list_warnings
from hacore_lab.sim.faults.workload import GROUP_SID, draw_defaults
from hacore_lab.sim.part_faults import ANY, OPERATIONS, Operation, Symptom
from hacore_lab.sim.simulator import Simulator

DEFAULT_TIMING = Timing.from_settings(PRESETS["default"])
TIMINGS = {"quick_boot": Timing.from_settings({**PRESETS["default"], "offline_s": 30.0})}
"""The kinds that need another timing. A node registers only after the lifetime of its lock, so by default it is offline
before it has booted."""
RUNS_PER_SEED = 2
"""Consecutive seeds take the kinds in turn, so that a few seeds cover all of them."""
FEATURES = ("prefer", "avoid", "together", "apart", "spread", "order", "requires", "health", "memory", "balance")
FEATURE_PROBABILITY = 0.1
BOOT_TIMES_S = (10.0, 120.0)
SETUP_S = 40.0
"""The longest wait for the starts and moves that the configuration causes."""
SHORT_WATCH_S, LONG_WATCH_S = 45.0, 240.0
"""For how long the fault is watched at least. The long time covers two fencings for a hang."""
LAST_MINUTE_S, MAX_LATE_STARTS = 60.0, 5
"""How often a service that keeps failing may still be started at the end of the long time."""
BLOCKED_WORKER_S = 60.0
"""The longest silence of a worker that does not count as a hang."""
TRIAL_S = 20.0
"""How soon a service that is down must run on a node that is ready for it, whatever has failed before."""
FIRST_RETRY_S, LONGEST_RETRY_S = 60.0, 3600.0
"""The wait before an attempt that interrupts a companion, if no check reports a repair. It doubles with each move."""
ATTEMPTS_S = 400.0
"""How long the starts or crashes on one node may take after that wait, with their pauses."""
EARLIER_OUTAGES_S = (5.0, 20.0, 150.0)
CROWD = 5
"""So many sick services on one node are more than it has workers, by default."""
NEIGHBOR = "ct:neighbor"
PINNED = "ct:pinned"
COMPANION = "ct:companion"
ENDING_SYMPTOMS: Sequence[Symptom] = ("fails", "times_out")
FAILING_REQUESTS = (("lrm", Spawn), ("lrm", CollectOutcomes), ("lrm", Read), ("crm", Read))


class LocalFaults(FaultInjector):
    """Injects one fault. It hits the service ``sid``, or that service's node ``home``."""

    sid = home = part = ""
    watch_s = SHORT_WATCH_S
    is_looping = False
    """Whether the part fails on each node, again and again."""
    must_return = False
    """Whether the service must run again without an operator, unless rules or sizes restrict its placement."""
    trial_s = 0.0
    """Within what time the service must run on another node, unless no node could run it; 0 if there is no limit."""
    sick: set[str]
    """The services that hacore may disturb."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.preparations: Mapping[str, Callable[[], object]] = {
            "crash_loop_apart": partial(self._relate, lambda sids: ResourceAffinity(sids, "negative", strict=False)),
            "dependent_stop": partial(self._relate, lambda sids: StartOrder(sids[:1], sids[1:2], restart=True)),
            "failback": partial(self._relate, lambda sids: NodeAffinity(sids[:1], {self.home: 1})),
            "companion": self._add_companion,
            "second_fault": self._bind_companion,
            "late_standby": self._bind_companion,
            "unreported_repair": self._bind_companion,
            "crowd": self._add_crowd,
            "stuck_beside_others": self._add_neighbor,
            "stuck_beside_pinned": self._add_pinned_neighbor,
            "unhealthy": lambda: self._change_service(self.sid, health=QUICK_CHECK),
        }
        self.local_kinds: Mapping[str, Action] = {
            "crash_loop": lambda: self._loop(self.rng.choice([self.home, ANY])),
            "crash_loop_apart": partial(self._loop, ANY),
            "start_here": lambda: self._fail_start(self.home),
            "start_everywhere": partial(self._fail_start, ANY),
            "refusing_standby": self._refuse_on_standby,
            "second_fault": self._fail_again,
            "late_standby": self._repair_one_standby,
            "unreported_repair": self._repair_unreported,
            "failback": self._fail_preferred_node,
            "monitor": self._fail_monitor,
            "stop": self._fail_stop,
            "stuck_beside_others": self._get_stuck,
            "stuck_beside_pinned": self._get_stuck,
            "stuck_everywhere": self._get_stuck_everywhere,
            "stuck_without_spare": self._get_stuck_without_spare,
            "drain": self._fail_drain,
            "dependent_stop": self._fail_dependent_stop,
            "unhealthy": self._stop_answering_for_good,
            "companion": self._fail_companion,
            "crowd": self._fail_crowd,
            "hang": self._hang_home,
            "shared_hang": self._hang_everywhere,
            "hang_without_spare": self._hang_without_spare,
            "hanging_mount": self._hang_mount,
            "exception": self._raise_exceptions,
            "bad_boot": self._boot_badly,
            "quick_boot": self._boot_without_lrm,
            "blocked_worker": self._block_worker,
        }

    def prepare(self, kind: str, rng: Random) -> None:
        """Choose the subject of the fault, and configure what its kind needs, and some other features."""
        self.rng = rng
        resources = self.resources
        self.sid = rng.choice(sorted(resources))
        self.home = resources[self.sid].node
        if preparation := self.preparations.get(kind):
            preparation()
        for feature in FEATURES:
            if rng.random() < FEATURE_PROBABILITY:
                self.inject(feature, Random(rng.random()), self.features[feature])

    def strike(self, kind: str, rng: Random) -> None:
        """Inject the fault."""
        self.home = self.resources[self.sid].node
        self.sick = {self.sid}
        self.part = rng.choice(list_parts(self.sid))
        self.inject(kind, rng, self.local_kinds[kind])

    # ------------------------------------------------------------------------------------------------ preparations

    def _relate(self, make_rule: Callable[[list[str]], Rule]) -> None:
        """Add a rule. ``make_rule`` gets the sick service, and up to two others."""
        others = sorted(self.resources.keys() - {self.sid})
        rules = {"local": make_rule([self.sid, *self.rng.sample(others, min(2, len(others)))])}
        if others and not compile_rules(rules, self.node_names).infeasible:
            self._write(RULES, dump(rules))

    def _add_companion(self) -> None:
        """Add a group, and make a service that must share its node the subject."""
        self.sid = "ct:exporter"
        self.configure(GROUP_SID, Resource(self.home, config={"members": [*list_parts(GROUP_SID)]}))
        self.configure(self.sid, Resource(self.home))
        self._write(RULES, dump({"local": ResourceAffinity([self.sid, GROUP_SID], "positive")}))

    def _bind_companion(self) -> None:
        """Add a service that must share the subject's node. Either of the two may require the other."""
        rules: dict[str, Rule] = {"local": ResourceAffinity([self.sid, COMPANION], "positive")}
        if order := self.rng.choice([(), (COMPANION, self.sid), (self.sid, COMPANION)]):
            rules["local-order"] = StartOrder([order[0]], [order[1]], restart=True)
        self.configure(COMPANION, Resource(self.home))
        self._write(RULES, dump(rules))

    def _add_neighbor(self) -> None:
        self.configure(NEIGHBOR, Resource(self.home))

    def _add_pinned_neighbor(self) -> None:
        """Add a service that cannot leave, and one whose move would therefore be useless."""
        self._add_neighbor()
        self.configure(PINNED, Resource(self.home))
        self._write(RULES, dump({"local": NodeAffinity([PINNED], {self.home: 1}, strict=True)}))

    def _add_crowd(self) -> None:
        for number in range(CROWD):
            self.configure(f"ct:sick{number}", Resource(self.home))

    # ------------------------------------------------------------------------------------------- faults of services

    def _break(self, where: str, operation: Operation, symptoms: Sequence[Symptom] = ENDING_SYMPTOMS) -> str:
        """Let an operation of the part go wrong. By default it fails, at once or at its timeout."""
        return self.break_operation((where, self.sid, self.part, operation), self.rng.choice(symptoms))

    def _loop(self, where: str) -> str:
        self.is_looping = where == ANY
        self.watch_s = LONG_WATCH_S
        return self.begin_crash_loop(where, self.sid, self.part)

    def _fail_start(self, where: str) -> str:
        if where == ANY:
            self.is_looping = True
            self.watch_s = LONG_WATCH_S
        return f"{self._break(where, 'start')}; {self.crash(self.sid, self.part)}"

    def _refuse_on_standby(self) -> str:
        """Move the service to a node whose agent refuses both its start and its stop."""
        if not (others := sorted(self.nodes.keys() - {self.home})):
            return ""
        standby = self.rng.choice(others)
        self.must_return = True
        self.services.faults.refusals.add((standby, self.sid, self.part))
        return f"{standby} refuses {self.part}; {self._give_command(f'relocate {self.sid} {standby}')}"

    def _take_disk(self, *names: str) -> None:
        """Let the nodes lose what the service needs, and report that. The service ends where it runs."""
        for name in names:
            self.services.missing_images.add((name, self.sid))
            self.services.lacks[name, self.sid] = Lack("its disk is missing")
            if self.sid in self.nodes[name].running:
                self.crash(self.sid, list_parts(self.sid)[0])

    def _return_disk(self, *names: str) -> None:
        for name in names:
            self.services.missing_images.discard((name, self.sid))
            self.services.lacks.pop((name, self.sid), None)

    def _lose_disk_everywhere(self) -> float:
        """Let the service fail on all nodes for a while, and return for how long."""
        outage_s = self.rng.choice(EARLIER_OUTAGES_S)
        self.sick.add(COMPANION)
        self._take_disk(*self.nodes)
        self.sim.run(outage_s)
        return outage_s

    def _fail_again(self) -> str:
        """Let the service's node lose the disk, after the service has failed on all other nodes, too."""
        outage_s = self._lose_disk_everywhere()
        self._return_disk(*self.nodes)
        self.sim.run(LONG_WATCH_S, lambda: self.is_up(self.sid))
        self.sim.run(self.rng.uniform(0, SHORT_WATCH_S))
        self.home = self.resources[self.sid].node
        self._take_disk(self.home)
        self.trial_s = TRIAL_S
        return f"all nodes lack the disk of {self.sid} for {outage_s:g} s; later {self.home} lacks it for good"

    def _repair_one_standby(self) -> str:
        """Give the disk back to one node, while the service pauses between its attempts on another."""
        outage_s = self._lose_disk_everywhere()
        standby = self.rng.choice(sorted(self.nodes.keys() - {self.resources[self.sid].node}) or [self.home])
        self._return_disk(standby)
        self.trial_s = TRIAL_S
        return f"all nodes lack the disk of {self.sid}; after {outage_s:g} s, it returns to {standby}"

    def _repair_unreported(self) -> str:
        """Let the service fail on all nodes for a cause that no check reports, and later repair one standby."""
        faults = self.services.faults
        has_crashes = self._flip_coin()
        self.sick.add(COMPANION)
        for name in self.nodes:
            if has_crashes:
                self.begin_crash_loop(name, self.sid, self.part)
            else:
                self._break(name, "start", ["fails"])
        self.crash(self.sid, self.part)
        self.sim.run(SHORT_WATCH_S * 2)
        standby = self.rng.choice(sorted(self.nodes.keys() - {self.resources[self.sid].node}) or [self.home])
        faults.crash_loops.pop((standby, self.sid, self.part), None)
        faults.operations.pop((standby, self.sid, self.part, "start"), None)
        standbys = len(self.nodes) - 1
        waits_s = (FIRST_RETRY_S * 2**moves for moves in range(standbys - 1, 2 * standbys - 1))
        self.trial_s = sum(min(wait_s, LONGEST_RETRY_S) + ATTEMPTS_S for wait_s in waits_s)
        fault = "keeps crashing" if has_crashes else "cannot start"
        return f"{self.sid} {fault} on all nodes; later {standby} is repaired, which no check reports"

    def _fail_preferred_node(self) -> str:
        self.watch_s = LONG_WATCH_S
        return self._fail_start(self.home)

    def _fail_monitor(self) -> str:
        self.watch_s = LONG_WATCH_S / 2  # a worker gives up only after three timeouts
        text = self._break(self.rng.choice([self.home, ANY]), "monitor")
        return f"{text}; {self.crash(self.sid, self.part)}" if self.rng.randrange(3) else text

    def _block_worker(self) -> str:
        """Block the worker that would find a crash. No monitor is overdue then, so only the expiry can show that."""
        self.watch_s = LONG_WATCH_S / 2
        self.nodes[self.home].worker_delays_s[self.sid] = BLOCKED_WORKER_S
        return f"the next worker of {self.sid} is blocked for {BLOCKED_WORKER_S:g} s; {self.crash(self.sid, self.part)}"

    def _fail_stop(self) -> str:
        return f"{self._break(self.home, 'stop')}; {self.crash(self.sid, self.rng.choice(list_parts(self.sid)))}"

    def _get_stuck(self) -> str:
        """Let the part crash on a node where it cannot be stopped."""
        self.watch_s = LONG_WATCH_S / 2
        self.must_return = settings_of(self.snapshot).recover_stuck and self.sim.needs_majority
        return f"{self._break(self.home, 'stop')}; {self.crash(self.sid, list_parts(self.sid)[0])}"

    def _get_stuck_everywhere(self) -> str:
        """Let no node stop two services, which crash at once or in turn. At most one node may be fenced for that."""
        other = self.rng.choice(sorted(self.resources))
        self.sick.add(other)
        self.watch_s = LONG_WATCH_S
        for sid in sorted(self.sick):
            self.break_operation((ANY, sid, ANY, "stop"), "fails")
        crash = partial(self.inject, "later crash", self.rng, self.begin_crash_loop, ANY, other, list_parts(other)[0])
        self.sim.schedule(self.rng.choice([0, LONG_WATCH_S / 3]), crash)
        return f"stops of {self.sid} and {other} fail on all nodes; {self.crash(self.sid, self.part)}, later {other}"

    def _get_stuck_without_spare(self) -> str:
        """Let the store's quorum need the node of such a part, because another one is off."""
        if not (others := sorted(self.nodes.keys() - {self.home})):
            return ""
        lost = self.rng.choice(others)
        self.sick |= self.nodes[lost].running
        text = f"{self._destroy_node(lost)}; {self._get_stuck()}"
        self.must_return = False
        return text

    def _fail_drain(self) -> str:
        self.sick = {self.sid, *self.nodes[self.home].running}
        self.watch_s = LONG_WATCH_S / 2
        return f"{self._break(self.home, 'stop')}; {self._give_command(f'enable-node-maintenance {self.home}')}"

    def _fail_dependent_stop(self) -> str:
        """Let the stop that the crash of a required service causes fail, but only for a while."""
        rule = rules_of(self.snapshot).get("local")
        if not isinstance(rule, StartOrder):
            return ""
        [required] = rule.after
        self.sick.add(required)
        self.sim.schedule(SHORT_WATCH_S, self.services.faults.operations.clear)
        text = self._break(self.home, "stop")
        return f"{text}, for {SHORT_WATCH_S:g} s; {self.crash(required, list_parts(required)[0])}"

    def _stop_answering_for_good(self) -> str:
        self.services.never_healthy.add((self.home, name_part(self.sid, self.part)))
        return f"{self.sid} does not answer on {self.home}, also after a restart"

    def _fail_companion(self) -> str:
        """Let an operation of the companion fail. Its group counts as healthy, so it may crash next."""
        operation = self.rng.choice(OPERATIONS)
        text = self._break(ANY, operation)
        return f"{text}; {self.crash(self.sid, self.part)}" if operation == "start" else text

    def _fail_crowd(self) -> str:
        self.sick = {sid for sid in self.resources if sid.startswith("ct:sick")}
        operation = self.rng.choice(OPERATIONS)
        for sid in sorted(self.sick):
            self.break_operation((ANY, sid, sid, operation), "times_out")
            self.crash(sid, sid)
        return f"{CROWD} services crash, and each {operation} of them times out"

    # ---------------------------------------------------------------------------------------------- faults of nodes

    def _hang_home(self) -> str:
        self.watch_s = LONG_WATCH_S
        if self._flip_coin():
            self.sick |= self.nodes[self.home].running
            text = self._hang_disk(self.home)
        else:
            text = self._break(self.home, self.rng.choice(OPERATIONS), ["hangs"])
        return f"{text}; {self.crash(self.sid, self.part)}"

    def _hang_everywhere(self) -> str:
        """Let a file server stall for all nodes. It has the programs of two services, or the nodes' own state."""
        sids = sorted(self.resources)
        self.watch_s = LONG_WATCH_S
        if not self.rng.randrange(4):
            self.sick = {*sids}
            return "; ".join([*map(self._hang_disk, self.nodes), self.crash(self.sid, self.part)])
        other = self.rng.choice(sids)
        self.sick.add(other)
        for sid in sorted(self.sick):
            self.break_operation((ANY, sid, ANY, "start"), "hangs")
        # If both hung at once, each node would see that it is not the cause.
        crash = partial(self.inject, "later crash", self.rng, self.crash, other, list_parts(other)[0])
        self.sim.schedule(self.rng.uniform(0, LONG_WATCH_S / 2), crash)
        return f"starts of {self.sid} and {other} hang on all nodes; {self.crash(self.sid, self.part)}, later {other}"

    def _hang_without_spare(self) -> str:
        """Let a node hang that the store's quorum needs, because another one is off."""
        if not (others := sorted(self.nodes.keys() - {self.home})):
            return ""
        text = self._destroy_node(self.rng.choice(others))
        self.sick = {*self.resources}
        return f"{text}; {self._hang_home()}"

    def _hang_mount(self) -> str:
        """Let a mount hang that no service uses. So all services count as healthy."""
        self.nodes[self.home].has_hanging_mount = True
        self.sick = set()
        return f"a mount hangs on {self.home}"

    def _raise_exceptions(self) -> str:
        kind, request = failing = self.rng.choice(FAILING_REQUESTS)
        is_shared = kind == "lrm" and not self.rng.randrange(3)
        names = list(self.nodes) if is_shared else [self.home]
        self.watch_s = LONG_WATCH_S
        for name in names:
            self.nodes[name].failing_requests.add(failing)
            self.sick |= self.nodes[name].running
        text = f"each {request.__name__} of the {kind} raises an exception on {', '.join(names)}"
        return f"{text}; {self.crash(self.sid, self.part)}"

    def _boot_badly(self) -> str:
        """Let all nodes lose their power, so that no master sees one of them leave. That one cannot work afterwards."""
        text = self.rng.choice([self._remove_watchdog, self._break_lrm])(self.home)
        return f"{self._interrupt_power(*self.nodes)}; {text}"

    def _boot_without_lrm(self) -> str:
        """Let a node boot before it counts as offline. No LRM replaces its report from before the boot."""
        return f"{self._interrupt_power(self.home)}; {self._break_lrm(self.home)}"

    def _interrupt_power(self, *names: str) -> str:
        self.sick = {*self.resources}
        for name in names:
            self.sim.power_off(name)
            self.sim.schedule(1.0, self.sim.boot, name)
        return f"the power of {', '.join(names)} fails for 1 s"

    def end_lasting_faults(self) -> None:
        self._disabled_nodes |= self.nodes.keys()
        super().end_lasting_faults()

    # ---------------------------------------------------------------------------------------------- what must follow

    def await_setup(self) -> None:
        end_s = self.sim.now + SETUP_S
        status = None
        while self.sim.now < end_s and not (self.status == status and self.is_running(*self.resources)):
            status = self.status
            self.sim.run(self.sim.timing.monitor_s)

    def count_needless_stops(self) -> dict[tuple[str, str], int]:
        """Return the stops of each part that neither the fault, a rule nor the load may touch."""
        # Exemption "Related services"
        affected = {*self.sick}
        for rule in rules_of(self.snapshot).values():
            # A neighbor that fails on all nodes is no reason to leave.
            if not (self.is_looping and isinstance(rule, ResourceAffinity) and not rule.strict):
                affected.update(rule.resources, rule.after if isinstance(rule, StartOrder) else ())
        sids = () if settings_of(self.snapshot).rebalance else self.resources.keys() - affected
        return {(sid, part): self.count_calls("stop", sid, part) for sid in sids for part in list_parts(sid)}

    def check_restart(self, checker: OperationChecker, rng: Random) -> str:
        """Crash a healthy service, if possible next to the fault, and check that it is soon back. Returns its id."""
        healthy = sorted(filter(self.is_up, self.resources.keys() - self.sick))
        if not healthy:
            return ""
        sid = rng.choice(sorted(self.nodes[self.home].running.intersection(healthy)) or healthy)
        self.inject("crash", rng, self.crash, sid, rng.choice(list_parts(sid)))
        limit_s = MAX_MONITOR_INTERVALS * self.sim.timing.monitor_s
        is_back = self.sim.run(limit_s, lambda: self.is_up(sid))
        if not is_back and checker.is_needlessly_down(self.read_view(), sid):
            self.fail(AVAILABILITY, f"{sid} has crashed, and is still down after {limit_s:g} s")
        return sid

    def check_trial(self, checker: OperationChecker) -> None:
        """Check that the service is soon tried on a node that could run it."""
        if not self.trial_s or self.sim.run(self.trial_s, self._is_up_for_good):
            return
        self.sim.run(LAST_MINUTE_S, lambda: not self.is_up(self.sid))  # a crash loop may be between two crashes
        if checker.is_needlessly_down(self.read_view(), self.sid):
            self.fail(AVAILABILITY, f"{self.sid} is down, and was not tried on a ready node within {self.trial_s:g} s")

    def _is_up_for_good(self) -> bool:
        return self.is_up(self.sid) and all(self.can_run(name, self.sid) for name in self.find_nodes(self.sid))

    def check_return(self) -> None:
        """Check that the service runs again, if nothing excuses hacore from bringing it back by itself."""
        # Exemption "Restricted return"
        is_restricted = rules_of(self.snapshot) or any(resource.memory for resource in self.resources.values())
        if self.must_return and not is_restricted and not self.is_up(self.sid):
            self.fail(AVAILABILITY, f"{self.sid} is still down, although another node could run it")

    def check_loop(self) -> None:
        """Check that a service that has failed for minutes has a warning all the time, and is started only seldom."""
        earlier_starts = self.count_calls("start", self.sid, self.part)
        end_s = self.sim.now + LAST_MINUTE_S
        while self.sim.now < end_s:
            self.sim.run(SAMPLE_INTERVAL_S)
            if not list_warnings(self.read_view(), self.sid):
                self.fail(TRUTH, f"{self.sid} keeps failing, but has no warning")
        starts = self.count_calls("start", self.sid, self.part) - earlier_starts
        if starts > MAX_LATE_STARTS:
            self.fail(CALM, f"{self.sid} keeps failing, and is still started {starts} times per minute")


KINDS = tuple(LocalFaults(Simulator(0)).local_kinds)


class LocalFaultRun(FaultRun):
    """The run ``number`` of a seed. ``kind`` selects the fault; by default, the seed and the number do."""

    injector: LocalFaults

    def __init__(self, seed: int, number: int, services: Mapping[str, str], kind: str = "", **options: Any) -> None:
        self.kind = kind or KINDS[(seed * RUNS_PER_SEED + number) % len(KINDS)]
        timing = TIMINGS.get(self.kind, DEFAULT_TIMING)
        super().__init__(seed, services, make_injector=LocalFaults, timing=timing, **options)
        self._rng = Random(f"{seed} local {number}")

    def _run_phases(self, *, converge: bool) -> None:
        sim = self.sim
        faults = self.injector
        checker = self.operation
        rng = self._rng
        sim.needs_majority = len(sim.nodes) >= MIN_STORE_MEMBERS
        sim.boot_s = rng.choice(BOOT_TIMES_S)
        sim.clones.registering.update(sim.nodes)
        settings = draw_defaults(sim.seed)
        if self.kind in TIMINGS:
            settings["timing"] = sim.timing.settings()
        sim.start_cluster(self.services, **settings)
        faults.prepare(self.kind, Random(rng.random()))
        faults.await_setup()
        faults.strike(self.kind, Random(rng.random()))
        checker.disturbances.begin(0.0)
        end_s = sim.now + faults.watch_s
        stops = faults.count_needless_stops()
        boots = {node: (node.boot_id, {*node.running}) for node in sim.nodes.values()}
        faults.check_trial(checker)
        sim.run(rng.uniform(0, 2 * sim.timing.monitor_s) + sim.timing.monitor_s)
        crashed = faults.check_restart(checker, rng)
        if faults.is_looping:
            sim.run(end_s - LAST_MINUTE_S - sim.now)
            faults.check_loop()
        checker.watch(end_s - sim.now)
        # A reset ends healthy services, too. Whether it was justified is counted elsewhere.
        reset = {sid for node, (id_, sids) in boots.items() if node.boot_id != id_ or not node.powered for sid in sids}
        # The same holds for the moves that precede a fencing, unless a service that cannot leave makes them useless.
        leaving = {sid for stuck in checker.read_view().manager.stuck.values() for sid in stuck.leaving}
        if PINNED in faults.resources:
            leaving = set()
        for (sid, part), count in faults.count_needless_stops().items():
            # Exemption "Related services"
            if sid not in {crashed, *reset, *leaving} and count > stops.get((sid, part), count):
                checker.fail(CALM, f"{part} of {sid} is healthy, but was stopped for another's fault")
        faults.check_return()
        checker.check_availability()
        checker.disturbances.end()
        faults.end_lasting_faults()
        faults.await_convergence()
