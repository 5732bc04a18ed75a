"""Real interlocks on one store in memory. The tests take the place of their daemons."""

from hacore.core.documents.document_keys import COMMANDS, FORMAT_KEY, MEMBERS, OWNERS, RESOURCES
from hacore.core.documents.instructions import ConfirmOff
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.operator_documents import Command, Commands
from hacore.core.protocol.job_requests import Job, Receipt, Spawn
from hacore.core.protocol.power_requests import CollectPowerOutcomes, PowerOff, PowerOutcome
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Transact
from hacore.interlock.kill import KillOrder
from hacore.interlock.locks import agent_lock_key
from hacore.interlock.master_interlock import MasterInterlock
from hacore.interlock.node_interlock import NodeInterlock
from hacore.interlock.owners import ABSENT, Owners, read_owners
from hacore.interlock.records import Wishes
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING, ScriptedHost

WEB = "proc:web"
DB = "proc:db"
NODES = ["a", "b", "c"]
EMPTY_ORDER = KillOrder((), (), (), 120, (), is_verifiable=True, is_shutting_down=False)


class Site(ScriptedHost):
    """The store of three nodes. The records count, and WEB is configured on a, but has no record yet."""

    def __init__(self):
        super().__init__()
        self.put(FORMAT_KEY, {"number": FORMAT})
        self.put(MEMBERS, NODES)
        self.configure({WEB: "a"})
        self.put(OWNERS, Owners([], {}))

    def configure(self, homes):
        self.put(RESOURCES, {sid: {"node": node} for sid, node in homes.items()})

    def remove(self, *keys):
        self.store.transact({}, dict.fromkeys(keys))

    def use_previous_format(self):
        self.remove(OWNERS)
        self.put(FORMAT_KEY, {"number": 2})

    def put_record(self, record, sid=WEB):
        owners = read_owners(self.snapshot)
        self.put(OWNERS, Owners(owners.awaited, {**owners.services, sid: record}))

    def describe(self, sid=WEB):
        """Return the state, the node and the target of a record, such as ``guarded a b``."""
        record = read_owners(self.snapshot).services.get(sid, ABSENT)
        return f"{record.state} {record.node} {record.target}".strip()

    def confirm_off(self, node, revision=None):
        """Queue an operator's confirmation, by default for the current revision of the node's lock."""
        if revision is None:
            revision = self.get_revision(agent_lock_key(node))
        self.put(COMMANDS, Commands(1, [Command(1, ConfirmOff(node, revision).text)]))


class SiteHost(ScriptedHost):
    """The host of one process of the site."""

    def __init__(self, site):
        super().__init__()
        self.store = site.store
        self._delayed = []

    def delay_next_write(self):
        """Leave the next transaction without an answer and without an effect, until :meth:`deliver`."""
        transact = self.answers[Transact]

        def delay(request):
            self.answers[Transact] = transact
            self._delayed.append(request)
            return TIMEOUT

        self.answers[Transact] = delay

    def deliver(self):
        """Let the oldest delayed transaction reach the store, and return the answer that is lost."""
        request = self._delayed.pop(0)
        return self.store.transact(request.checks, request.writes)

    def precede_writes(self, effect, count=1):
        """Let something happen just before each of the next transactions."""
        transact = self.answers[Transact]
        effects = [effect] * count

        def precede(request):
            if effects:
                effects.pop()()
            return transact(request)

        self.answers[Transact] = precede

    def list_refusals(self):
        events = self.list_asked(EmitEvent)
        return [event.fields["request"] for event in events if event.event == "interlock_refused"]


class NodeBench(SiteHost):
    """A new process of an LRM."""

    def __init__(self, site, name):
        super().__init__(site)
        self.name = name
        self.lock_key = agent_lock_key(name)
        self.interlock = NodeInterlock(name, TIMING)
        self.ownership = self.interlock.ownership

    def connect(self):
        self.serve(self.interlock.end_orphans())
        self.serve(self.interlock.open())
        return self

    def resume(self):
        self.serve(self.interlock.end_orphans())
        self.serve(self.interlock.resume())
        return self

    def hold(self, peers=()):
        return self.serve(self.interlock.hold_lock(self.store[self.lock_key], {}, peers, 0.0, is_new_term=False))

    def guard(self, peers=()):
        self.connect()
        assert self.hold(peers)
        self.serve(self.interlock.feed())
        assert self.interlock.is_guarding
        return self

    def read(self):
        return self.serve(self.interlock.read(()))

    def wish(self, *run, move=None, is_closing=False):
        """Follow the wishes on the basis of the last read, and return whether the store has confirmed the result."""
        return self.serve(self.ownership.follow(Wishes(frozenset(run), move or {}, is_closing)))

    def follow(self, *run, **more):
        self.read()
        return self.wish(*run, **more)

    def spawn(self, state, target="", sid=WEB):
        """Return the permit for a job."""
        self.serve(self.interlock.spawn(Job("1", sid, state, {}, target)))
        return self.get_first(Spawn).permit

    def may_start(self, sid=WEB):
        return self.spawn("started", sid=sid).may_start

    def run(self, sid=WEB):
        """Take the service's record, and give a permit to start it."""
        assert self.follow(sid)
        assert self.may_start(sid)
        return self

    def offer(self, target="b"):
        """Return the permit for a live move of WEB."""
        assert self.follow(move={WEB: target})
        return self.spawn("migrate", target)

    def report(self, permit, *, has_ended=True, move="unused"):
        assert permit.wants_receipt
        self.ownership.take_receipt(Receipt(permit.sid, permit.number, has_ended, move))

    def stop(self, sid=WEB):
        self.report(self.spawn("request_stop", sid=sid))

    def kill(self, order=EMPTY_ORDER):
        self.serve(self.interlock.kill_services(order))

    def close(self):
        """Ask to close the watchdog, and return whether that was allowed."""
        self.serve(self.interlock.close())
        return not self.list_refusals()


class MasterBench(SiteHost):
    """A new process of the CRM of c."""

    def __init__(self, site):
        super().__init__(site)
        self.interlock = MasterInterlock("c", TIMING)

    def read(self, at_s=None):
        if at_s is not None:
            self.now_s = at_s
        return self.serve(self.interlock.read())

    def write(self, writes=None, starts=None):
        """Read, and write a decision. Returns whether the store has confirmed that."""
        self.read()
        return self.serve(self.interlock.write({}, writes or {}, starts or {}))

    def fence(self, node, at_s=None):
        self.read(at_s)
        return self.serve(self.interlock.fence(node, {}))

    def fence_after_expiry(self, node):
        self.read()
        assert self.fence(node, self.now_s + TIMING.lock_ttl_s)

    def request_power_off(self, node):
        """Return the outcome with which the devices would report a success."""
        self.read()
        self.serve(self.interlock.power_off(node, self.now_s + 60, []))
        request = self.get_first(PowerOff)
        return PowerOutcome(node, request.revision, off=True, number=request.number)

    def collect(self, *outcomes):
        self.answers[CollectPowerOutcomes] = outcomes
        assert self.serve(self.interlock.collect_power_outcomes()) == outcomes

    def accept_confirmation(self, node):
        self.read()
        self.interlock.accept_confirmation(node)
