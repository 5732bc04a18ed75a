"""Whatever the daemons ask of their interlocks, and whatever the store does, at most one node can run a service.

The checks use only what runs on each machine, the permits on its host, and the stored record.
"""

from math import inf

import pytest
from hypothesis import HealthCheck, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test
from msgspec.structs import replace

from hacore.core.documents.document_keys import OWNERS
from hacore.core.protocol.job_requests import KillServices
from hacore.core.protocol.lease_requests import AskPeers, CollectAgreements, CollectLeaseRequests, LeaseMessage
from hacore.core.protocol.store_requests import Read, Transact
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)
from hacore.interlock.locks import agent_lock_key
from hacore.interlock.permits import Permits
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING
from tests.unit.interlock.interlock_bench import WEB, MasterBench, NodeBench, Site

OTHER = {"a": "b", "b": "a"}
PEERS = ("c",)
names = st.sampled_from([*OTHER])
store_modes = st.sampled_from(["works", "delays", "loses answers", "conflicts", "down"])
wishes = st.sampled_from(["run", "move", "close", "nothing"])
jobs = st.sampled_from(
    [
        "idle",
        *(f"stop {result}" for result in ("stopped", "failed", "overtaken")),
        *(f"move {result}" for result in ("moved", "failed", "unknown", "unreported")),
        *(f"kill {result}" for result in ("killed", "failed")),
    ]
)
faults = st.sampled_from(["idle", "guard", "restart_lrm", "skip_read", "leave"])
upkeep = st.sampled_from(["guard", "extend", "idle"])
"""These three have the name of a method of :class:`ArbitraryDaemons`, and its arguments."""


class FaultyStore:
    """Answers the requests of all processes, as ``mode`` demands."""

    def __init__(self):
        self.site = Site()
        self.mode = "works"
        self.delayed = []
        self.handlers = {Read: self.read, Transact: self.transact}

    def read(self, request):
        return TIMEOUT if self.mode == "down" else self.site.store.read(request.prefixes)

    def transact(self, request):
        if self.mode == "delays":
            self.delayed.append(request)
        if self.mode in {"delays", "down"}:
            return TIMEOUT
        if self.mode == "conflicts":
            self.mode = "works"
            self.site.put(OWNERS, self.site.get(OWNERS))
        answer = self.commit(request)
        return TIMEOUT if self.mode == "loses answers" else answer

    def commit(self, request):
        return self.site.store.transact(request.checks, request.writes)


class Machine:
    """A node: its multiplexer, its instance of the service, and the current process of its LRM."""

    def __init__(self, store, name):
        self.store = store
        self.name = name
        self.now_s = 100.0
        self.reset()

    def reset(self):
        self.is_running = False
        self.deadline_s = inf
        self.restart_process()

    def restart_process(self):
        self.is_connected = False
        self.permits = Permits()
        self.receipts = []
        self.lrm = NodeBench(self.store.site, self.name)
        self.lrm.now_s = self.now_s
        self.lrm.answers |= self.store.handlers
        self.lrm.answers |= {
            OpenWatchdog: self._open,
            ResumeWatchdog: self._resume,
            KeepAlive: self._keep_alive,
            CloseWatchdog: self._close,
        }

    def wait_until(self, now_s):
        self.now_s = self.lrm.now_s = now_s
        if now_s >= self.deadline_s:
            self.reset()

    @property
    def may_start(self):
        return self.permits.may_start(WEB)

    def kill(self, request):
        self.permits.revoke_all()
        if any(job.sid == WEB for job in request.jobs):
            self.is_running = False
        return True

    def finish(self, use):
        """End a job. Its receipt is on its way."""
        if use.permit.wants_receipt:
            has_ended = self.permits.revoke(use.permit) and not self.is_running
            self.receipts.append(use.make_receipt(has_ended=has_ended))

    def deliver_receipts(self):
        while self.receipts:
            self.lrm.ownership.take_receipt(self.receipts.pop())

    def _open(self, request):
        if self.deadline_s < inf:
            return NO_ANSWER
        self.is_connected = True
        return self._keep_alive(request)

    def _resume(self, _):
        if self.deadline_s == inf:
            return NO_DEADLINE
        self.is_connected = True
        return Accepted(self.deadline_s)

    def _keep_alive(self, request):
        if not self.is_connected or request.deadline_s <= self.now_s:
            return NO_ANSWER
        self.deadline_s = request.deadline_s
        return Accepted()

    def _close(self, _):
        if not self.is_connected:
            return NO_ANSWER
        self.is_connected = False
        self.deadline_s = inf
        return Accepted()


class ArbitraryDaemons(RuleBasedStateMachine):
    """Two LRMs and a master that follow no protocol. At first both nodes guard, and the service runs on a."""

    def __init__(self):
        super().__init__()
        self.store = FaultyStore()
        self.machines = {name: Machine(self.store, name) for name in OTHER}
        self.now_s = 100.0
        self.restart_master()
        for name in OTHER:
            self.guard(name)
        self.use("a").read()
        self.follow("a", "run", "works")

    def use(self, name, mode="works"):
        self.store.mode = mode
        return self.machines[name].lrm

    @invariant()
    def at_most_one_node_runs_the_service_or_may_start_it(self):
        holders = [name for name, machine in self.machines.items() if machine.is_running or machine.may_start]
        assert len(holders) <= 1
        assert set(holders) <= set(self.store.site.describe().split())

    @rule(job=jobs, fault=faults, wish=wishes, mode=store_modes)
    def take_turn_of_owner(self, job, fault, wish, mode):
        self.take_turn("b" if self.machines["b"].is_running else "a", job, fault, wish, mode)

    # Most violations need several steps on one node, which single requests in a random order would rarely produce.
    @rule(name=names, job=jobs, fault=faults, wish=wishes, mode=store_modes)
    def take_turn(self, name, job, fault, wish, mode):
        """Let an LRM run a job, suffer a fault, follow a wish, and try a start. Then the other LRM tries a start."""
        for step in (job, fault):
            method, *arguments = step.split()
            getattr(self, method)(name, *arguments)
            self.at_most_one_node_runs_the_service_or_may_start_it()
        if fault != "skip_read":
            self.use(name, mode).read()
        self.follow(name, wish, mode)
        self.at_most_one_node_runs_the_service_or_may_start_it()
        if job != "idle":
            self.use(OTHER[name]).read()
            self.follow(OTHER[name], "run", "works")

    @rule(name=names, mode=store_modes, request=st.sampled_from(["open", "resume", "feed", "hold", "leave", "guard"]))
    def ask(self, name, mode, request):
        lrm = self.use(name, mode)
        if request == "hold":
            lrm.hold(PEERS)
        elif request in {"leave", "guard"}:
            getattr(self, request)(name)
        else:
            lrm.serve(getattr(lrm.interlock, request)())

    @rule(name=names, mode=store_modes, request=st.sampled_from(["fence", "unfence", "collect", "restart"]))
    def ask_as_master(self, name, mode, request):
        if request == "restart":
            self.restart_master()
        elif request == "collect":
            self.master.collect(*self.power_outcomes)
            self.power_outcomes.clear()
        self.store.mode = mode
        if request == "fence":
            self.master.fence(name)
        self.master.write({agent_lock_key(name): None} if request == "unfence" else {})

    @rule(name=names, does_work=st.booleans(), is_late=st.booleans())
    def power_off(self, name, does_work, is_late):
        """Switch a machine off. It boots again at once."""
        self.store.mode = "works"
        self.power_outcomes.append(replace(self.master.request_power_off(name), off=does_work))
        if does_work:
            self.machines[name].reset()
        if not is_late:
            self.ask_as_master(name, "works", "collect")

    @rule(upkeeps=st.tuples(upkeep, upkeep))
    def wait_for_expiry(self, upkeeps):
        """Let the lifetime of a lock pass. The master then fences each node that it can, and frees its lock again."""
        self.store.mode = "works"
        self.master.read()
        for _ in range(3):
            self.now_s += TIMING.lock_ttl_s / 3
            self.master.now_s = self.now_s
            for (name, machine), method in zip(self.machines.items(), upkeeps, strict=True):
                machine.wait_until(self.now_s)
                getattr(self, method)(name)
        for name in OTHER:
            if self.master.fence(name):
                self.master.write({agent_lock_key(name): None})

    @rule(position=st.sampled_from([0, -1]))
    def deliver(self, position):
        if self.store.delayed:
            self.store.commit(self.store.delayed.pop(position))

    # ------------------------------------------------------------------------------------------------------ the LRMs

    def idle(self, _):
        """Do nothing."""

    skip_read = idle

    def guard(self, name):
        lrm = self.use(name).resume().connect()
        lrm.hold(PEERS)
        lrm.serve(lrm.interlock.feed())

    def leave(self, name):
        lrm = self.machines[name].lrm
        lrm.close()
        lrm.serve(lrm.interlock.release_lock({}))

    def extend(self, name):
        lrm = self.use(name)
        lrm.serve(lrm.interlock.ask_peers())
        number = lrm.get_first(AskPeers).number
        self.master.answers[CollectLeaseRequests] = (LeaseMessage(name, number),)
        (request,) = self.master.serve(self.master.interlock.collect_lease_requests())
        self.master.serve(self.master.interlock.agree(request))
        lrm.answers[CollectAgreements] = (LeaseMessage("c", number),)
        lrm.serve(lrm.interlock.collect_agreements())
        lrm.serve(lrm.interlock.extend())

    def follow(self, name, wish, mode):
        """Follow a wish on the basis of the last read, and then try a start in any case."""
        run = [WEB] if wish == "run" else []
        move = {WEB: OTHER[name]} if wish == "move" else {}
        self.use(name, mode).wish(*run, move=move, is_closing=wish == "close")
        self.start(name)

    def start(self, name):
        machine = self.machines[name]
        machine.permits.accept(machine.lrm.spawn("started"))
        if machine.may_start:
            machine.is_running = True

    def stop(self, name, result):
        machine = self.machines[name]
        use = machine.permits.accept(machine.lrm.spawn("request_stop"))
        if result != "failed":
            machine.is_running = False
        machine.finish(use)
        if result == "overtaken":
            self.start(name)
        machine.deliver_receipts()

    def move(self, name, result):
        machine = self.machines[name]
        self.use(name).follow(move={WEB: OTHER[name]})
        use = machine.permits.accept(machine.lrm.spawn("migrate", OTHER[name]))
        if machine.is_running and use.may_move(OTHER[name]):
            use.move = "failed" if result == "failed" else "open"
            if result in {"moved", "unreported"}:
                machine.is_running = False
                self.machines[OTHER[name]].is_running = True
        machine.finish(use)
        if result != "unreported":
            machine.deliver_receipts()

    def kill(self, name, result):
        lrm = self.use(name)
        lrm.answers[KillServices] = False if result == "failed" else self.machines[name].kill
        lrm.kill()

    def restart_lrm(self, name):
        self.machines[name].restart_process()
        self.guard(name)

    # ---------------------------------------------------------------------------------------------------- the master

    def restart_master(self):
        self.store.mode = "works"
        self.power_outcomes = []
        self.master = MasterBench(self.store.site)
        self.master.answers |= self.store.handlers
        self.master.read(self.now_s)


@pytest.mark.parametrize(("examples", "steps"), [(300, 6), pytest.param(1500, 20, marks=pytest.mark.search)])
def test_service_never_runs_twice(examples, steps):
    options = settings(max_examples=examples, stateful_step_count=steps, suppress_health_check=[HealthCheck.too_slow])
    run_state_machine_as_test(seed(1)(ArbitraryDaemons), settings=options)
