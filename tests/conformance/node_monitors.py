"""Map an LRM, its watchdog and its workers to the model's fields."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import Any

from hacore.core.documents.document_keys import STATUS, lrm_key
from hacore.core.protocol.job_requests import CollectOutcomes, EndOrphans, Job, KillServices, Outcome, Purpose, Spawn
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Read, Transact
from hacore.core.protocol.tables import lrm_table as protocol
from hacore.core.protocol.tables import worker_table
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    Message,
    OpenWatchdog,
    Refused,
    ResumeWatchdog,
    SaveDeadlines,
)
from hacore.core.protocol.worker_requests import Flush, Probe, Stop
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.node_state import SimProcess
from model_check.models.lrm import JOB_KIND_BY_STATE
from tests.conformance.documents import Documents, is_listed
from tests.conformance.formulas import NO_TIME, Binding, Values, place
from tests.conformance.monitor import ModelRun, Monitor, Step

WATCHDOG_CALLS = (OpenWatchdog, KeepAlive, CloseWatchdog, ResumeWatchdog)
WATCHDOG_ACTIONS = {
    protocol.OPEN_WATCHDOG,
    protocol.KEEP_ALIVE,
    protocol.EXTEND_DEADLINE,
    protocol.CLOSE_WATCHDOG,
    protocol.RESUME_WATCHDOG,
}
LOCK_REQUESTS = {protocol.TAKE_LOCK, protocol.RENEW_LOCK}
STOPS = {worker_table.STOP_SERVICE, worker_table.STOP_FOR_RESTART, worker_table.FLUSH_WRITES}
CHOICES = {protocol.CHOOSE_JOB, protocol.CHOOSE_STOP, protocol.CHOOSE_UPKEEP}
LATE_ARRIVALS = {
    **dict.fromkeys(LOCK_REQUESTS, "world.late_renewal_arrives"),
    protocol.RELEASE_LOCK: "world.late_release_arrives",
    protocol.PUBLISH: "world.late_publication_arrives",
}
LATE_CALL_ARRIVALS = {
    "open": "world.late_open_arrives",
    "keepalive": "world.late_deadline_arrives",
    "close": "world.late_close_arrives",
}


def name_job(job: Job) -> str:
    return "halt" if job.purpose is Purpose.SHUTDOWN else JOB_KIND_BY_STATE.get(job.state, job.state)


class LrmMonitor(Monitor):
    """For an LRM, a worker lasts from its spawn until the LRM has collected its outcome."""

    def __init__(self, run: ModelRun, process: SimProcess) -> None:
        super().__init__(run, process)
        self.n = self.node.name
        self.binding, self.lock_key = {"n": self.n}, agent_lock_key(self.n)
        self.jobs: dict[str, Job] = {}
        """By service: the job of its worker."""
        self._collected: list[tuple[Job, Outcome]] = []
        self._results: dict[str, str] = {}
        """The unpublished outcomes by request id, as of the last step."""
        self._stopped: set[str] = set()
        """The services that were stopped for the shutdown, as of the last step."""
        self._old_deadlines = dict(self.node.saved_deadlines)
        """Those of the multiplexer, before it has received its last message."""
        self.apply_event("world.lrm_dies")

    def on_answer(self, request: Request[Any], answer: Any) -> None:
        if isinstance(request, Read) and STATUS not in request.prefixes:
            return  # only the interlock uses this read, to write the owner records again
        super().on_answer(request, answer)
        if isinstance(request, Spawn):
            self.jobs[request.job.sid] = request.job
        elif isinstance(request, KillServices):
            self.jobs.clear()
        elif isinstance(request, CollectOutcomes):
            self._collected += [(self.jobs.pop(news.sid), news) for news in answer if isinstance(news, Outcome)]

    def on_multiplexer_answer(self, mux: SimProcess, request: Request[Any], answer: Any) -> None:
        """Follow the multiplexer, which may carry out a call that has timed out, even during the next call."""
        connection = self.process.connection
        if isinstance(answer, Message):
            self._old_deadlines = dict(self.node.saved_deadlines)
            if self.step and connection and connection.number == answer.client:
                self.step.state = self.step.state.change(self._map_watchdog())
        elif isinstance(request, SaveDeadlines) and mux.machine.message.verb in LATE_CALL_ARRIVALS:
            self._compare_arrival(mux.machine.message, mux.machine.now_s)

    def _compare_arrival(self, call: Message, now_s: float) -> None:
        """Compare the effect of any call with that of a late one. In the model, a crash stands for a second client."""
        if {*self._old_deadlines, *self.node.saved_deadlines} != {call.client}:
            return
        late = place((self.n,), late_deadline=call.deadline_s, late_close=call.verb == "close")
        if call.verb == "open":
            now_s = call.deadline_s - self.durations_s["watchdog_s"]
        state = replace(self.make_state(self._map_deadlines(self._old_deadlines) | late, self.read), now_s=now_s)
        action = self.formulas.actions[LATE_CALL_ARRIVALS[call.verb]]
        self.compare([action], state, self.binding, self._map_deadlines(self.node.saved_deadlines))

    def map_inputs(self) -> Values:
        signals = self.machine.signals
        requested_exit = "shutdown" if signals - {"restart"} else next(iter(signals), "none")
        return {
            **place((self.n,), requested_exit=requested_exit, reset_needed=bool(self.node.reset_reasons)),
            **self._map_watchdog(),
            **self._map_jobs(),
        }

    def _map_watchdog(self) -> Values:
        deadlines, connection = self.node.saved_deadlines, self.process.connection
        is_client = connection is not None and connection.number in deadlines
        return self._map_deadlines(deadlines) | place((self.n,), orphaned=bool(deadlines) and not is_client)

    def _map_deadlines(self, deadlines: dict[int, float]) -> Values:
        reset_at = max(deadlines.values(), default=NO_TIME) + self.durations_s["reset_s"]
        return place((self.n,), armed=bool(deadlines), reset_at=reset_at)

    def _map_timeout(self, step: Step, call: Request[Any]) -> Values:
        """Return what a call without an answer may still do. :meth:`_compare_arrival` compares what it does."""
        if isinstance(call, KeepAlive) and call.deadline_s > step.state.now_s:
            return place((self.n,), late_deadline=call.deadline_s)
        return place((self.n,), late_close=True) if isinstance(call, CloseWatchdog) else {}

    def _map_jobs(self) -> Values:
        n, sids = self.n, self.read.request_ids
        return {
            "worker": {(n, s): "begin" if s in self.jobs else "none" for s in sids},
            "worker_job": {(n, s): name_job(job) for s, job in self.jobs.items()},
            "stopped_for_shutdown": {(n, s): s in self._stopped for s in sids},
            **self._map_outcomes(self._results, self.read),
        }

    def _map_outcomes(self, results: dict[str, str], documents: Documents) -> Values:
        """The answer to a freeze is no outcome: the model derives it from ``stopped_for_shutdown``."""
        states, ids = documents.values["state"], documents.request_ids
        return {"outcome": {(self.n, s): results.get(ids[s], "none") for s in ids if states[s,] != "freeze"}}

    def _copy_jobs(self) -> None:
        self._results = self.machine.services.unpublished_results
        self._stopped = self.machine.jobs.stops.stopped

    def begin_step(self, fired: RowFired) -> Step:
        self._compare_collection()
        step = super().begin_step(fired)
        if step.row.effect in WATCHDOG_ACTIONS:
            step.state = replace(step.state, now_s=self.read_clock())
        elif step.row.effect == protocol.PUBLISH:
            step.payload = self._results
        elif step.row.effect == protocol.KILL_SERVICES:  # it must end what the node has now, whatever the LRM has read
            store = self.run.read_store()
            runs: Values = {"runs": {(self.n, s): True for s in store.request_ids}}
            step.state = self.make_state(step.state.values | runs | self._map_outcomes(self._results, store), store)
        return step

    def _compare_collection(self) -> None:
        """Compare what the LRM has made of its workers' outcomes since the last step."""
        state = self.make_state(self._map_jobs(), self.read) if self._collected else None
        self._copy_jobs()
        while state and self._collected:
            job, outcome = self._collected.pop()
            at, is_current = (self.n, job.sid), job.request_id == self.read.request_ids.get(job.sid)
            before = state.change(place(at, worker_job=name_job(job), worker_current=is_current))
            real: Values = {name: {at: values[at]} for name, values in self._map_jobs().items() if at in values}
            self.compare([self.formulas.actions[f"collect {outcome.code}"]], before, {"n": self.n, "s": job.sid}, real)

    def bind_choice(self, step: Step) -> Binding:
        return self.binding if CHOICES.isdisjoint(step.row.do) else {"n": self.n, "s": self.machine.jobs.chosen_job.sid}

    def compare_results(self, step: Step) -> None:
        if step.row.effect in LOCK_REQUESTS and step.find(Transact)[0]:
            step.state = step.state.change(self._map_peers(step))
        elif step.row.effect in LOCK_REQUESTS:  # a request that was never sent lists no peer
            no_peers: Values = {"joined": {(m,): False for m in self.run.sim.nodes}}
            step.state = step.state.change(no_peers | place((), grace_due=False))
        if protocol.CHOOSE_JOB in step.row.do:  # the model allows any subset of the due jobs
            chosen = self._get_chosen_jobs()
            step.state = step.state.change(
                {"passed_over": {(self.n, s): s not in chosen for s in self.read.request_ids}}
            )
        if step.row.effect == protocol.SPAWN_WORKER and self.machine._is_renewal_due(step.state.now_s):
            step.state = step.state.change(self._map_shortened_batch(step))
        answer = step.find(*WATCHDOG_CALLS)[1]
        if isinstance(answer, Refused) and answer != NO_ANSWER:  # the deadline may have passed during the call
            step.state = replace(step.state, now_s=self.read_clock())
        super().compare_results(step)

    def _map_shortened_batch(self, step: Step) -> Values:
        """A renewal ends a batch of spawns. In the model, the LRM has chosen that smaller batch."""
        spawned = {request.job.sid for request, _ in step.exchanges if isinstance(request, Spawn)}
        return {"job_pending": {(self.n, s): False for s in self.read.request_ids if s not in spawned}}

    def _map_peers(self, step: Step) -> Values:
        """Return the peers and the grace period that the LRM has selected for its request. The model allows any."""
        if step.payload is None:
            step.payload = self.machine.peers, self.machine.peer_selection.grace_s
        peers, grace_s = step.payload
        return {"joined": {(m,): is_listed(m, peers) for m in self.run.sim.nodes}, **place((), grace_due=grace_s > 0)}

    def map_results(self, step: Step) -> Values:
        if not step.row.do:
            return {}
        self._copy_jobs()
        real = self._map_lease() | self._map_answers(step)
        if self.machine.publication.is_release_published:  # the model allows an LRM to forget it
            real |= place((self.n,), release_published=True)
        if step.state.values["state"] is step.read.values["state"]:  # otherwise they are about other request ids
            real |= self._map_jobs()
        if not CHOICES.isdisjoint(step.row.do):
            real |= self._map_choice()
        return real

    def _get_chosen_jobs(self) -> dict[str, Job]:
        return {job.sid: job for job in (self.machine.jobs.chosen_job, *self.machine.jobs.further_jobs)}

    def _map_choice(self) -> Values:
        n, ids, chosen = self.n, self.read.request_ids, self._get_chosen_jobs()
        current = {s: job for s, job in chosen.items() if job.request_id == ids[s]}
        return {
            "job_pending": {(n, s): s in chosen for s in ids},
            "job_kind": {(n, s): name_job(job) for s, job in chosen.items()},
            "job_current": {(n, s): s in current for s in ids},
            "target": {(s,): job.target or None for s, job in current.items()},
        }

    def _map_lease(self) -> Values:
        extension = self.machine.lease.extension
        deadline = NO_TIME if extension.asked_s is None else extension.asked_s + self.durations_s["watchdog_s"]
        real = place((self.n,), asked=extension.asked_s is not None, asked_deadline=deadline)
        if extension.needed:  # otherwise the LRM extends no lease
            real |= place((self.n,), peers_known=True, limited=extension._grace_s < inf)
            if extension._grace_s < inf:
                last_s = extension._renewed_s + extension._grace_s + self.durations_s["watchdog_s"]
                real |= place((self.n,), last_deadline=last_s)
            real["needed"] = {(self.n, m): m in extension.needed for m in self.run.sim.nodes}
        return real

    def _map_answers(self, step: Step) -> Values:
        """Return what store, multiplexer and host have really answered and done, whatever the LRM has noted."""
        at, effect, real = (self.n,), step.row.effect, Values()
        request, answer = step.find(*WATCHDOG_CALLS)
        if request or effect in WATCHDOG_ACTIONS:
            real |= self._map_timeout(step, request) if answer == NO_ANSWER else self._map_watchdog()
            if effect != protocol.CLOSE_WATCHDOG:
                real |= place(at, watchdog_accepted=isinstance(answer, Accepted))
        if effect in {*LOCK_REQUESTS, protocol.PUBLISH}:
            real |= place(at, store_answer="granted" if step.is_granted else "refused")
        if effect in {protocol.KILL_SERVICES, protocol.END_ORPHANS}:
            is_nothing_left = bool(step.find(KillServices, EndOrphans)[1])
            real |= place(at, nothing_left=is_nothing_left, reset_needed=bool(self.node.reset_reasons))
        if effect == protocol.KILL_SERVICES:
            real["runs"] = {(self.n, s): True for s in step.state.domains["Service"] if s in self.node.running}
        return real

    def map_write_inputs(self, step: Step, store: Documents) -> Values:
        inputs = place((self.n,), lock_unchanged=store.get_lock_revision(self.n) == step.lock_revision)
        if step.row.effect in LOCK_REQUESTS:
            inputs |= self._map_peers(step)
        elif step.row.effect == protocol.PUBLISH:
            inputs |= self._map_outcomes(step.payload, store)
        return inputs

    def compare_write(self, step: Step, before: Documents, after: Documents) -> None:
        real, lock, effect = dict(after.values), after.get_lock(self.n), step.row.effect
        if effect in LOCK_REQUESTS:
            expiry_s = step.state.now_s + lock["lifetime_s"]
            real |= place((self.n,), lock_expiry=expiry_s, has_grace="grace_s" in lock)
            if "grace_s" in lock:
                real |= place((self.n,), grace_end=expiry_s + lock["grace_s"])
            real["listed"] = {(self.n, m): is_listed(m, lock.get("peers")) for m in self.run.sim.nodes}
        if effect == protocol.PUBLISH:  # in the model, the environment adds it to an outcome
            del real["named_holder"]
        self.compare([self.formulas.actions[step.row.id]], step.state, self.binding, real)
        if effect in LATE_ARRIVALS and step is not self.step:
            key = lrm_key(self.n) if effect == protocol.PUBLISH else self.lock_key
            is_valid = before.snapshot[key].revision in {step.read.snapshot[key].revision, step.lock_revision}
            outcome = "(delayed)" if effect in LOCK_REQUESTS else "(late)"
            delay = self.compare([self.formulas.actions[f"{step.row.id} {outcome}"]], step.state, self.binding, {})
            state = step.state.change(delay | place((self.n,), late_valid=is_valid))
            self.compare([self.formulas.actions[LATE_ARRIVALS[effect]]], state, self.binding, real)


class WorkerMonitor(Monitor):
    """``runs`` and ``cached_writes`` are what really runs on the simulated nodes, and what it has left there."""

    def __init__(self, run: ModelRun, process: SimProcess) -> None:
        super().__init__(run, process)
        self.job: Job = self.machine.job
        self.at = self.node.name, self.job.sid
        self.binding = {"n": self.node.name, "s": self.job.sid}
        record = place((self.job.sid,), target=self.job.target or None, node_of=self.node.name, state="started")
        self.read = replace(self.read, values=record)
        self._runs: Values = {}
        self._cached_writes = self._find_cached_writes()
        self._has_stop_failed = False

    def on_answer(self, request: Request[Any], answer: Any) -> None:
        if isinstance(request, Probe):
            self._runs = self._map_runs()
            if self._cached_writes != self._find_cached_writes():  # the probe may have seen either state
                self._cached_writes = "none"
        elif isinstance(request, Stop | Flush):
            self._has_stop_failed = not answer
        super().on_answer(request, answer)

    def _map_runs(self) -> Values:
        sid = self.job.sid
        return {"runs": {(n, sid): sid in node.running for n, node in self.run.sim.nodes.items()}}

    def _find_cached_writes(self) -> str:
        sid, runs = self.job.sid, self.job.sid in self.node.running
        if self.job.shared_storage and sid in self.node.started and not runs:
            return "unstopped"
        # The writes of a member that was restarted count as those of its running group.
        is_left = sid in self.run.sim.services.cached_writes[self.node.name]
        return "unflushed" if is_left and not (runs and sid.startswith("group:")) else "none"

    def map_inputs(self) -> Values:
        return self._runs | place(
            self.at, worker_job=name_job(self.job), cached_writes=self._cached_writes, stop_failed=self._has_stop_failed
        )

    def map_results(self, step: Step) -> Values:
        self._runs = self._map_runs()
        real = place(self.at, worker="none") if self.machine.is_finished else {}
        # The model lets a service end at any moment, so only a service that runs can contradict it.
        if step.row.do and self.job.sid in self.node.running:
            real |= place(self.at, runs=True)
        self._cached_writes = self._find_cached_writes()
        if step.row.effect in STOPS:
            real |= place(self.at, stop_failed=self._has_stop_failed)
        # The model lets writes arrive at any moment, so only writes that are left can contradict it.
        has_left = step.row.effect == worker_table.MOVE_SERVICE and self.machine.moved_away
        if self._cached_writes != "none" and (has_left or (step.row.effect in STOPS and not self._has_stop_failed)):
            real |= place(self.at, cached_writes=self._cached_writes)
        return real
