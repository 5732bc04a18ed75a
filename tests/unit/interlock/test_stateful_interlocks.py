"""Whatever the daemons ask of their interlocks, and whatever the store does, at most one node can run a service.

The checks use only what runs on each machine, the permits on its host, and the stored record.
"""

from math import inf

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
store_modes = st.sampled_from(["works", "works", "delays", "loses answers", "conflicts", "down"])
wishes = st.sampled_from(["run", "move", "close", "nothing"])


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
        self.run_round("a", "run", "works")

    def use(self, name, mode="works"):
        self.store.mode = mode
        return self.machines[name].lrm

    @invariant()
    def at_most_one_node_runs_the_service_or_may_start_it(self):
        holders = [name for name, machine in self.machines.items() if machine.is_running or machine.may_start]
        assert len(holders) <= 1
        assert set(holders) <= set(self.store.site.describe().split())

    # ------------------------------------------------------------------------------------------------------ the LRMs

    @rule(name=names)
    def guard(self, name):
        lrm = self.use(name).resume().connect()
        lrm.hold(PEERS)
        lrm.serve(lrm.interlock.feed())

    @rule(name=names, mode=store_modes, request=st.sampled_from(["open", "resume", "feed", "hold", "read", "leave"]))
    def ask(self, name, mode, request):
        lrm = self.use(name, mode)
        if request == "hold":
            lrm.hold(PEERS)
        elif request == "read":
            lrm.read()
        elif request == "leave":
            lrm.close()
            lrm.serve(lrm.interlock.release_lock({}))
        else:
            lrm.serve(getattr(lrm.interlock, request)())

    @rule(name=names, is_answered=st.booleans())
    def extend(self, name, is_answered):
        lrm = self.use(name)
        lrm.serve(lrm.interlock.ask_peers())
        number = lrm.get_first(AskPeers).number
        if is_answered:
            self.master.answers[CollectLeaseRequests] = (LeaseMessage(name, number),)
            (request,) = self.master.serve(self.master.interlock.collect_lease_requests())
            self.master.serve(self.master.interlock.agree(request))
            lrm.answers[CollectAgreements] = (LeaseMessage("c", number),)
        lrm.serve(lrm.interlock.collect_agreements())
        lrm.serve(lrm.interlock.extend())

    @rule(name=names, wish=wishes, mode=store_modes)
    def run_round(self, name, wish, mode):
        self.use(name, mode).read()
        self.follow(name, wish, mode)

    @rule(name=names, wish=wishes, mode=store_modes)
    def follow(self, name, wish, mode):
        """Follow a wish on the basis of the last read, and then try a start in any case."""
        run = [WEB] if wish == "run" else []
        move = {WEB: OTHER[name]} if wish == "move" else {}
        self.use(name, mode).wish(*run, move=move, is_closing=wish == "close")
        if wish != "move":
            self.start(name)

    @rule(name=names)
    def start(self, name):
        machine = self.machines[name]
        machine.permits.accept(machine.lrm.spawn("started"))
        if machine.may_start:
            machine.is_running = True

    @rule(name=names, does_stop=st.booleans(), is_late=st.booleans())
    def stop(self, name, does_stop, is_late):
        machine = self.machines[name]
        use = machine.permits.accept(machine.lrm.spawn("request_stop"))
        if does_stop:
            machine.is_running = False
        machine.finish(use)
        if not is_late:
            self.take_receipts(name)

    @rule(name=names, mode=store_modes, result=st.sampled_from(["moved", "failed", "unknown"]), is_late=st.booleans())
    def move(self, name, mode, result, is_late):
        machine = self.machines[name]
        self.run_round(name, "move", mode)
        use = machine.permits.accept(machine.lrm.spawn("migrate", OTHER[name]))
        if machine.is_running and use.may_move(OTHER[name]):
            use.move = "failed" if result == "failed" else "open"
            if result == "moved":
                machine.is_running = False
                self.machines[OTHER[name]].is_running = True
        machine.finish(use)
        if not is_late:
            self.take_receipts(name)

    @rule(name=names)
    def take_receipts(self, name):
        machine = self.machines[name]
        while machine.receipts:
            machine.lrm.ownership.take_receipt(machine.receipts.pop())

    @rule(name=names, does_work=st.booleans())
    def kill(self, name, does_work):
        lrm = self.use(name)
        lrm.answers[KillServices] = does_work and self.machines[name].kill
        lrm.kill()

    # ---------------------------------------------------------------------------------------------------- the master

    @rule(name=names, mode=store_modes)
    def fence(self, name, mode):
        self.store.mode = mode
        self.master.fence(name)
        self.master.write()

    @rule(name=names, mode=store_modes)
    def unfence(self, name, mode):
        self.store.mode = mode
        self.master.write({agent_lock_key(name): None})

    @rule(name=names, does_work=st.booleans())
    def power_off(self, name, does_work):
        """Switch a machine off. It boots again at once, and the outcome is on its way."""
        self.store.mode = "works"
        self.power_outcomes.append(replace(self.master.request_power_off(name), off=does_work))
        if does_work:
            self.machines[name].reset()

    @rule(mode=store_modes)
    def collect_power_outcomes(self, mode):
        self.store.mode = mode
        self.master.collect(*self.power_outcomes)
        self.power_outcomes.clear()
        self.master.write()

    # -------------------------------------------------------------------------------------------------------- faults

    @rule()
    def restart_master(self):
        self.store.mode = "works"
        self.power_outcomes = []
        self.master = MasterBench(self.store.site)
        self.master.answers |= self.store.handlers
        self.master.read(self.now_s)

    @rule(name=names)
    def restart_lrm(self, name):
        self.machines[name].restart_process()

    @rule(position=st.sampled_from([0, -1]))
    def deliver(self, position):
        if self.store.delayed:
            self.store.commit(self.store.delayed.pop(position))

    @rule(duration_s=st.sampled_from([TIMING.lock_ttl_s / 2, TIMING.lock_ttl_s]), renewing=st.sets(names))
    def wait(self, duration_s, renewing):
        for _ in range(2):
            self.now_s += duration_s / 2
            self.master.now_s = self.now_s
            for machine in self.machines.values():
                machine.wait_until(self.now_s)
            for name in sorted(renewing):
                self.guard(name)


def test_service_never_runs_twice():
    options = settings(max_examples=100, stateful_step_count=50, suppress_health_check=[HealthCheck.too_slow])
    run_state_machine_as_test(seed(1)(ArbitraryDaemons), settings=options)
