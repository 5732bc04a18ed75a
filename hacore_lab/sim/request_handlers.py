"""Answer the requests of simulated daemons."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Any

from msgspec import convert
from msgspec.structs import replace

from hacore.core.daemons.replica_runs import AwaitRetry, InspectReplica, RepeatClaim
from hacore.core.daemons.worker import Worker, undetermined_outcome
from hacore.core.documents.rules import CheckOfNode
from hacore.core.documents.service_facts import collect_facts
from hacore.core.evidence.observations import Processes
from hacore.core.evidence.reset import find_reset_reasons
from hacore.core.operations.acquisition import HoldTakenError, acquire_all, request_names
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.release import search_end
from hacore.core.operations.searches import CopySearch, explain_outside_starts, is_present
from hacore.core.operations.service import find_survivor, is_kill_complete, kill_service
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.job_requests import (
    CanMigrate,
    CheckEnds,
    CollectCheckResults,
    CollectOutcomes,
    EndOrphans,
    FindCopies,
    FindResetReasons,
    FindServices,
    HangNotice,
    Job,
    KillServices,
    ListStarted,
    Outcome,
    Permit,
    Purpose,
    RunCheck,
    Spawn,
    StopCopy,
)
from hacore.core.protocol.lease_requests import AskPeers, CollectAgreements, CollectLeaseRequests, SendAgreement
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, RowFired, RowsDecided, WallClock
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.store_requests import CountVotes, Read, Snapshot, Transact, Unavailable
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    Accepted,
    CloseHardware,
    CloseWatchdog,
    FeedHardware,
    KeepAlive,
    Message,
    OpenHardware,
    OpenWatchdog,
    Receive,
    Refused,
    Reply,
    ResumeWatchdog,
    SaveDeadlines,
    ShortenTimeout,
)
from hacore.core.protocol.worker_requests import (
    AbortOperation,
    Flush,
    Migrate,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
    StopMembers,
)
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.parts import Waiting
from hacore.interlock.locks import Lock
from hacore.node.trace.format import ROUTINE_ROWS
from hacore_lab.sim.node_links import FenceDevices, PeerNetwork
from hacore_lab.sim.node_state import (
    ANSWER_LATER,
    LATE_PROBABILITY,
    NO_LEADER,
    NO_SPACE,
    STORE_TIMEOUT,
    Call,
    MuxConnection,
    Node,
    SimProcess,
)
from hacore_lab.sim.simulated_host import (
    CopyDriver,
    Handler,
    Replicas,
    SimulatedHost,
    describe_service,
    name_instance,
    survives_migration,
)
from hacore_lab.sim.simulated_parts import draw_duration_s, get_supervision
from hacore_lab.sim.simulator_core import Task
from hacore_lab.table_stepper import use_table_stepper

LOSS_PROBABILITY = 0.5
"""The probability that a pending transaction is lost when its node is disconnected."""
STALL_S = 30.0
"""The time after which a driver aborts a live move that makes no progress."""
MAX_KILL_S = 0.2
"""The longest time that it takes to kill all services of a node."""
RETRANSMIT_S = 30.0
"""The interval in which a kernel sends its pending writes again."""
SHORTEST_TIMEOUT_S = 1.0
"""The shortest timeout of the hardware watchdogs."""


def _starts_thread(request: Request[Any]) -> bool:
    if isinstance(request, FindServices | FindCopies):
        return bool(request.jobs)
    return isinstance(request, Spawn | StopCopy)


class RequestHandler(PeerNetwork, Replicas):
    """The part of the simulator that answers requests, immediately or by a later event."""

    make_worker: Callable[[str, Job], Worker]

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.fence_devices = FenceDevices(self)
        self._get_copy_search = cache(lambda lrm: CopySearch(SimulatedHost(self, lrm.node, CopyDriver)))
        self._get_host = cache(partial(SimulatedHost, self))
        self.handlers: dict[type, Handler] = {
            RowFired: self._log_row,
            EmitEvent: self._emit_event,
            Clock: lambda process, _: self.read_clock(process.node),
            WallClock: lambda *_: self.now,
            PendingSignals: lambda process, _: frozenset(process.signals),
            Read: self._read,
            Transact: self._transact,
            AskPeers: self._ask_peers,
            SendAgreement: self._send_agreement,
            CollectAgreements: self._collect_messages,
            CollectLeaseRequests: self._collect_messages,
            FindResetReasons: self._find_reset_reasons,
            KillServices: self._kill_services,
            EndOrphans: self._end_orphans,
            ListStarted: lambda process, _: tuple(sorted(process.node.running)),
            OpenWatchdog: lambda process, request: self._connect(process, "open", request.deadline_s),
            ResumeWatchdog: lambda process, _: self._connect(process, "resume", 0.0),
            KeepAlive: lambda process, request: self._call_mux(process, "keepalive", request.deadline_s),
            CloseWatchdog: lambda process, _: self._call_mux(process, "close", 0.0),
            Spawn: lambda lrm, request: self.spawn(lrm, request.job, request.permit),
            CheckEnds: self._check_ends,
            CollectOutcomes: self._collect_outcomes,
            FindServices: self._find_services,
            FindCopies: self._find_copies,
            StopCopy: lambda *args: self.run_task(self._stop_copy(*args)),
            RunCheck: lambda *args: self.run_task(self._run_check(*args)),
            CollectCheckResults: self._collect_check_results,
            RowsDecided: lambda *_: None,
            **self.fence_devices.make_handlers(),
            Probe: lambda worker, request: self._await(worker, self._get_operations(worker).probe(request)),
            Start: partial(self._prepare_start, self._start),
            RestartMembers: self._start,
            StopMembers: self._stop_members,
            Stop: self._stop,
            AbortOperation: self._unlock,
            RemoveLock: self._unlock,
            Flush: lambda worker, request: self._get_operations(worker).flush(request),
            CountVotes: lambda *_: self.count_votes(),
            DescribeServices: lambda _, request: collect_facts(request.snapshot, describe_service),
            CanMigrate: lambda _, request: survives_migration(request.sid),
            Migrate: self._migrate,
            Receive: self._receive,
            Reply: self._reply,
            SaveDeadlines: self._save_deadlines,
            OpenHardware: self._open_hardware,
            FeedHardware: lambda mux, request: self._feed(mux, request.timeout_s),
            ShortenTimeout: lambda mux, _: self._feed(mux, min(SHORTEST_TIMEOUT_S, self.timing.hardware_s)),
            CloseHardware: self._close_hardware,
            InspectReplica: lambda run, _: self._get_replica(run).report(),
            RepeatClaim: lambda run, _: self._request_claim(self._get_replica(run)),
            AwaitRetry: self.wait,
        }

    def handle(self, process: SimProcess, request: Request[Any]) -> object:
        """Return the answer, or ANSWER_LATER."""
        handler = self.handlers[type(request)]
        if not (self.thread_start_s and _starts_thread(request)):
            return handler(process, request)
        self.schedule(
            self.thread_start_s, self.proceed, process, lambda: self.answer(process, handler(process, request))
        )
        return ANSWER_LATER

    def wait(self, process: SimProcess, request: Any) -> object:
        """Answer after the request's ``duration_s``."""
        self.schedule(request.duration_s, self.answer, process)
        return ANSWER_LATER

    def _log_row(self, process: SimProcess, request: RowFired) -> None:
        if request.row not in ROUTINE_ROWS:
            self.log(process, request.row)

    def _emit_event(self, process: SimProcess, request: EmitEvent) -> None:
        self.log_event(process.actor, request.event, request.fields)
        if request.event == "interlock_refused":
            self.checker.on_refusal(process, request.fields["request"])

    def spawn(self, lrm: SimProcess, job: Job, permit: Permit) -> None:
        """Start a worker of an LRM."""
        self.log(lrm, f"spawns {job.state} {job.sid}, request {job.request_id}")
        self._get_copy_search(lrm).forget(job.sid)
        self.checker.on_worker_spawned(lrm, job)
        node = lrm.node
        worker = use_table_stepper(self.make_worker(node.name, job))
        node.workers.append(process := SimProcess(self.next_number(), "worker", node, worker, lrm, worker.work()))
        process.operations = JobOperations(self._get_host(node), lrm.supervision, job, lrm.permits.accept(permit))
        self.schedule(self.rng.uniform(0, 0.02) + node.worker_delays_s.pop(job.sid, 0.0), self.answer, process)
        if job.state == "watch" and (started := node.started.get(job.sid)) is not None:
            host = self._get_host(node)
            with suppress(HoldTakenError):  # a real node does this in the background, and reports the error
                acquire_all(host, lrm.permits, [request_names(host, job.sid, started)])

    def _collect_outcomes(self, process: SimProcess, _: CollectOutcomes) -> object:
        ended = tuple(process.outcomes)
        process.outcomes = []
        return *ended, *map(HangNotice, get_supervision(process).list_hanging())

    def _run_check(self, lrm: SimProcess, request: RunCheck) -> Task:
        outcome = self.services.check_outcomes.get((lrm.node.name, request.name), "passed")
        if outcome == "hangs":
            outcome = "failed"
            yield convert(request.check, CheckOfNode).timeout_s
        else:
            yield self.rng.uniform(0.01, 0.2)
        lrm.check_results[request.name] = outcome, "" if outcome == "passed" else "injected fault"
        if lrm.sleep and lrm.sleep.is_ended_by_check(request.name, outcome):
            self.wake(lrm)

    def _collect_check_results(self, lrm: SimProcess, _: CollectCheckResults) -> object:
        ended = lrm.check_results
        lrm.check_results = {}
        return ended

    def _check_ends(self, lrm: SimProcess, request: CheckEnds) -> object:
        host = self._get_host(lrm.node)
        return tuple(search_end(host, job, lrm.permits.accept(permit)) for job, permit in request.searches)

    def _find_copies(self, lrm: SimProcess, request: FindCopies) -> object:
        search = self._get_copy_search(lrm)
        outcomes = lrm.copy_outcomes
        lrm.copy_outcomes = []
        for job in request.jobs:
            code = "running" if search.has_copy(job, request.own) else "absent"
            outcomes.append(Outcome(job.request_id, job.sid, code))
        return tuple(outcomes)

    def _stop_copy(self, lrm: SimProcess, request: StopCopy) -> Task:
        job = request.job
        yield draw_duration_s(self, job.sid, 0.01, 1.5)
        if lrm.alive:
            self.checker.on_copy_stop(lrm.node, job)
            was_running = job.sid in lrm.node.running
            code = "stuck"
            with suppress(ServiceError):
                self._get_copy_search(lrm).stop_copies(job, request.own)
                self.log(lrm, f"STOPS a copy of {job.sid}")
                code = "success"
            if was_running and job.sid not in lrm.node.running:
                self.checker.on_only_instance_stopped(lrm.node, job)
            lrm.copy_outcomes.append(Outcome(job.request_id, job.sid, code))
            self.wake(lrm)

    def _find_services(self, lrm: SimProcess, request: FindServices) -> object:
        host = self._get_host(lrm.node)
        working = [worker.machine.job for worker in lrm.node.workers]

        def search(job: Job) -> Outcome:
            code = "unknown"
            with suppress(ServiceError):
                code = "running" if is_present(host, job, working) else "absent"
            return Outcome(job.request_id, job.sid, code)

        return tuple(map(search, request.jobs))

    # ------------------------------------------------------------------------------------------------------- calls

    def _start_store_call(self, process: SimProcess) -> Call:
        node = process.node
        timeout = process.machine.call_timeout
        began_s = self.read_clock(node)
        call = Call(process, STORE_TIMEOUT, lambda: setattr(node, "failed_call_s", self.now))
        if self.adapts_timeouts:
            call.record_duration = lambda arrived: timeout.record(began_s, self.read_clock(node), is_answered=arrived)
        self.schedule(timeout.choose_s(began_s), self._resume_caller, call)
        return call

    def _deliver_answer(self, call: Call, answer: Any, via: Node | None = None) -> None:
        """Deliver an answer, unless the call has timed out or the store's answers do not reach the node ``via``."""
        if via and (not self.can_reach_store(via) or via.loses_answers):
            return
        if call.finished:
            if isinstance(answer, Snapshot):  # like the answer to a probe of etcd's driver
                call.record_duration(True)
        else:
            call.answer = answer
            call.arrived = True
            self._resume_caller(call)

    def _resume_caller(self, call: Call) -> None:
        """Let the process continue with the current answer. A paused process continues when it is resumed."""
        process = call.process
        if not call.finished and not (process.root.paused and process.next_step):
            self.proceed(process, self._complete_call, call)

    def _complete_call(self, call: Call) -> None:
        if not call.finished:
            call.finished = True
            call.record_duration(call.arrived)
            if not call.arrived:
                call.on_timeout()
            self.answer(call.process, call.answer)

    def draw_latency_s(self) -> float:
        """Return a random latency of a message to or from the store."""
        if self.slow_call_probability and self.rng.random() < self.slow_call_probability:
            return self.rng.uniform(0, 0.4) * self.timing.call_timeout_s
        return self.rng.expovariate(1 / self.latency_s) + self.store_delay_s / 2

    def _answer_call(self, call: Call, answer: object, via: Node | None = None) -> None:
        self.schedule(self.draw_latency_s(), self._deliver_answer, call, answer, via)

    def _refuse(self, call: Call, error: Unavailable) -> None:
        call.on_timeout()  # a refusal counts as a failed call, too
        self._answer_call(call, error)

    def _read(self, process: SimProcess, request: Read) -> object:
        node = process.node
        call = self._start_store_call(process)

        def read() -> None:
            if self.can_reach_store(node):
                self._answer_call(call, self.find_store(node).read(request.prefixes), node)

        if self.can_reach_store(node):
            if node.store_refuses:
                self._refuse(call, NO_LEADER)
            else:
                self.schedule(self.draw_latency_s(), read)
        return ANSWER_LATER

    def _transact(self, process: SimProcess, request: Transact) -> object:
        node = process.node
        call = self._start_store_call(process)
        token = Lock.from_document(process.machine.lock) if process.kind == "crm" else Lock()

        def write() -> None:
            self._answer_call(call, self.commit(process, request, token), node)

        def arrive() -> None:
            if self.can_reach_store(node) or self.rng.random() >= LOSS_PROBABILITY:
                write()

        def arrive_late() -> None:
            if self.can_reach_store(node):
                self.log(process, f"LATE: {sorted(request.writes)}")
                write()

        if (node.store_refuses or node.store_is_full) and self.can_reach_store(node):
            self._refuse(call, NO_LEADER if node.store_refuses else NO_SPACE)
        elif later := self.defer_write(process, request):
            later(write)
        elif self.can_reach_store(node):
            self.schedule(self.draw_latency_s(), arrive)
        elif self.rng.random() < LATE_PROBABILITY:
            self.schedule_in_boot(node, self.rng.uniform(0, 10), arrive_late)
        return ANSWER_LATER

    # ------------------------------------------------------------------------------------- the multiplexer's clients

    def _connect(self, process: SimProcess, verb: str, deadline_s: float) -> object:
        if process.connection and process.connection.is_open:
            return Refused("already open")
        if not (mux := process.node.daemons.get("mux")):
            process.connection = None
            return Refused("no multiplexer")
        process.connection = MuxConnection(self.next_number(), mux)
        return self._call_mux(process, verb, deadline_s)

    def _call_mux(self, process: SimProcess, verb: str, deadline_s: float) -> object:
        client = process.connection
        if client is None or not client.is_open:
            process.connection = None
            return Refused("not open, or the multiplexer died")

        def hang_up() -> None:
            """After a time-out, send a close after an open or a close, and disconnect except after a keepalive."""
            if verb != "keepalive" and process.connection is client:
                if verb != "resume":
                    self._post(client.mux, Message(client.number, "close"))
                self._disconnect(process)

        call = Call(process, NO_ANSWER, hang_up)
        self.schedule(self.timing.call_timeout_s, self._resume_caller, call)
        message = Message(client.number, verb, deadline_s)
        client.pending_calls.append((call, message))
        self._post(client.mux, message)
        return ANSWER_LATER

    def _save_deadlines(self, mux: SimProcess, request: SaveDeadlines) -> None:
        mux.node.saved_deadlines = dict(request.deadlines)

    def hand_over_clients(self, mux: SimProcess) -> None:
        """Connect the clients that a killed multiplexer has left to a new one. Requests that were received are lost."""
        node = mux.node
        killed = node.opened_by
        client = node.connection
        if killed is None or not node.saved_deadlines:
            return
        node.opened_by = mux
        for number in node.saved_deadlines:
            waiting = [message for message in killed.messages if message.client == number]
            mux.messages.extend(waiting)
            if client and client.number == number:
                client.mux = mux
                client.pending_calls = deque(
                    (call, message)
                    for call, message in client.pending_calls
                    if any(message is unread for unread in waiting)
                )
            else:
                mux.messages.append(Message(number, "gone"))

    def _post(self, mux: SimProcess, message: Message) -> None:
        mux.messages.append(message)
        if mux.receive_number:
            self.schedule(self.rng.uniform(0, 0.002), self._deliver_message, mux, mux.receive_number)

    def _receive(self, mux: SimProcess, request: Receive) -> object:
        if mux.messages:
            return mux.messages.popleft()
        mux.receive_number = number = self.next_number()
        delay_s = (request.until_s - self.read_clock(mux.node)) / mux.node.clock_rate
        self.schedule(max(0.0001, delay_s), self._deliver_message, mux, number)
        return ANSWER_LATER

    def _deliver_message(self, mux: SimProcess, receive_number: int) -> None:
        if mux.receive_number == receive_number:
            mux.receive_number = 0
            self.proceed(mux, lambda: self.answer(mux, mux.messages.popleft() if mux.messages else None))

    def _reply(self, mux: SimProcess, request: Reply) -> None:
        client = mux.node.connection
        if not (client and client.number == request.client and client.pending_calls):
            return
        call, message = client.pending_calls.popleft()
        lrm = call.process
        is_accepted = isinstance(request.answer, Accepted)
        if is_accepted and message.verb in {"open", "keepalive"}:
            self.checker.on_deadline_accepted(mux.node, message.deadline_s)

        def deliver() -> None:
            """Deliver the answer. A refused open or resume and an accepted close end the connection."""
            if lrm.alive and not call.finished:
                if lrm.connection is client and message.verb in ({"close"} if is_accepted else {"open", "resume"}):
                    self._disconnect(lrm)
                self._deliver_answer(call, request.answer)

        self.schedule(self.rng.uniform(0, 0.002), deliver)

    def _disconnect(self, process: SimProcess) -> None:
        client = process.connection
        process.connection = None
        if client and client.mux.alive:
            self._post(client.mux, Message(client.number, "gone"))

    def close_connections(self, process: SimProcess) -> None:
        """Close the connections of a process that has ended."""
        if process.kind == "lrm":
            self._disconnect(process)
        elif process.kind == "mux" and (client := process.node.connection) and not client.is_open:
            process.node.daemons["lrm"].connection = None
            for call, _ in client.pending_calls:
                self._deliver_answer(call, Refused("the multiplexer died"))

    # ---------------------------------------------------------------------------------------------------- hardware

    def _open_hardware(self, mux: SimProcess, _: OpenHardware) -> bool:
        node = mux.node
        if node.armed or not node.has_watchdog:
            return False
        node.armed = True
        node.opened_by = mux
        self._feed(mux, self.timing.hardware_s)
        self.log(mux, "hardware armed")
        return True

    def reset(self, node: Node) -> None:
        self.log_event("hardware", "watchdog_reset", {"node": node.name})
        self.checker.on_reset(node)
        self.power_off(node.name, "watchdog")
        self.reboot(node.name)

    def _feed(self, mux: SimProcess, timeout_s: float) -> None:
        node = mux.node
        now_s = self.now

        def expire() -> None:
            if node.armed and node.fed_s == now_s:
                self.reset(node)

        if node.armed and node.opened_by is mux:
            node.fed_s = now_s
            self.schedule_in_boot(node, timeout_s, expire)

    def _close_hardware(self, mux: SimProcess, _: CloseHardware) -> None:
        node = mux.node
        if node.opened_by is mux:
            node.armed = False
            node.opened_by = None
            node.saved_deadlines.clear()
            self.log(mux, "hardware disarmed")
            self.checker.on_watchdog_closed(node)

    # ---------------------------------------------------------------------------------------------------- services

    def _finish_later(self, process: SimProcess, delay_s: float, action: Callable[[], Any]) -> object:
        """Run an action after a delay, even if the requesting process has ended, unless the operation was killed."""
        operations = process.node.operations
        operations.add(process.number)

        def finish() -> None:
            if process.number in operations:
                operations.remove(process.number)
                answer = action()
                self.schedule(self.rng.uniform(0, 0.05), self.answer, process, answer)

        self.schedule(delay_s, finish)
        return ANSWER_LATER

    def _end_orphans(self, lrm: SimProcess, _: EndOrphans) -> bool:
        """End the commands that an earlier LRM has left."""
        operations = lrm.node.operations
        own = {*get_supervision(lrm).tasks, *(it.number for it in lrm.node.workers)}
        # While a service hangs, commands cannot be killed.
        if not self.services.hanging:
            operations.intersection_update(own)
        if operations - own:
            self.disturb(lrm.node)
        return operations <= own

    def _find_reset_reasons(self, lrm: SimProcess, request: FindResetReasons) -> object:
        node = lrm.node
        host = self._get_host(lrm.node)
        services = self.services
        survivors = {job.sid: find_survivor(host, job) for job in request.jobs}
        visible = survivors.keys() - services.undetectable
        storage = [f"the storage of {sid}" for sid in sorted(visible & services.on_shared_storage)]
        reasons = find_reset_reasons(request.jobs, survivors, storage)
        outside_starts = explain_outside_starts(host, request.stopped)
        node.reset_reasons = node.reset_reasons or (*request.known, *reasons.values(), *outside_starts)
        return node.reset_reasons

    def _retransmit(self, node: Node) -> Task:
        while node.pending_writes:
            yield RETRANSMIT_S
            if not node.cut_off:
                node.pending_writes.clear()

    def _kill_services(self, lrm: SimProcess, request: KillServices) -> object:
        """Kill the node's services, and answer whether their end is verified."""
        # Services that are stuck survive, and the end of those whose monitor hangs cannot be verified.
        node = lrm.node
        host = self._get_host(lrm.node)
        sids = {job.sid for job in request.jobs}
        for worker in node.workers:
            worker.alive = False
        for ended in (node.workers, node.operations, lrm.outcomes):
            ended.clear()
        self.checker.on_workers_ended(lrm)
        lrm.permits.revoke_all()
        get_supervision(lrm).cancel()
        node.survivors |= sids & node.running & self.services.uncontained
        node.pending_writes |= sids & node.running & self.services.on_shared_storage
        self.run_task(self._retransmit(node))

        def kill() -> bool:
            killed = set()
            for job in request.jobs:
                with suppress(ServiceError):
                    kill_service(host, job.sid, job.config)
                    killed.add(job.sid)
            self.log(lrm, f"KILLS {sorted(sids - node.running)}")
            is_complete = is_kill_complete(host, request.jobs, killed, [Processes("")])
            if not is_complete:
                self.disturb(node)
            return is_complete

        return self._finish_later(lrm, self.rng.uniform(0.01, MAX_KILL_S), kill)

    def _get_operations(self, worker: SimProcess) -> JobOperations:
        assert worker.operations
        return worker.operations

    def _await(self, worker: SimProcess, waiting: Waiting[object]) -> object:
        """Return the result of an operation, or ANSWER_LATER if it must wait for the tasks of parts."""

        def resume() -> None:
            if worker.resume is resume:
                worker.resume = None
                self.proceed(worker, lambda: self.answer(worker, self._await(worker, waiting)))

        try:
            duration_s = next(waiting)
        except StopIteration as end:
            return end.value
        except ServiceError as error:
            problem = Problem(error.reason, self.now)
            self.finish(worker, replace(undetermined_outcome(worker.machine.job), problem=problem))
        else:
            worker.resume = resume
            self.schedule(duration_s / worker.node.clock_rate, resume)
        return ANSWER_LATER

    def _unlock(self, process: SimProcess, request: AbortOperation | RemoveLock) -> object:
        def unlock() -> bool:
            if process.machine.job.purpose is not Purpose.SHUTDOWN:
                self.checker.on_service_action(process.node, request.sid, "unlock")
            return self._get_operations(process).unlock(request)

        return self._finish_later(process, draw_duration_s(self, request.sid, 0.01, 0.4), unlock)

    def _start(self, worker: SimProcess, request: Start) -> object:
        self.checker.on_service_action(worker.node, request.sid, "start")
        if not isinstance(request, RestartMembers):
            worker.node.instances[request.sid] = name_instance(request.sid, request.config)
        return self._await(worker, self._get_operations(worker).start(request))

    def _stop(self, worker: SimProcess, request: Stop) -> object:
        if worker.machine.job.purpose is not Purpose.SHUTDOWN:
            self.checker.on_service_action(worker.node, request.sid, "stop")
        return self._await(worker, self._get_operations(worker).stop(request))

    def _stop_members(self, worker: SimProcess, request: StopMembers) -> object:
        self.checker.on_service_action(worker.node, request.sid, "stop")
        return self._await(worker, self._get_operations(worker).stop_members(request))

    def _move(self, worker: SimProcess, request: Migrate) -> bool:
        """Move a service, or only its data, to a target that is reachable. Returns whether it has left its node."""
        is_running = request.sid in worker.node.running
        has_data = request.sid in self.services.with_local_data or request.sid in self.services.owners
        if not (is_running or (has_data and not request.live)) or not self._get_operations(worker).migrate(request):
            return False
        self._arrive(worker, request, is_running=request.live or (is_running and survives_migration(request.sid)))
        return True

    def _arrive(self, worker: SimProcess, request: Migrate, *, is_running: bool) -> None:
        self.log(worker, f"MOVES {request.sid} to {request.target}")
        if is_running:
            target = self.nodes[request.target]
            target.running.add(request.sid)
            self.checker.on_service_started(target, request.sid)

    def _migrate(self, process: SimProcess, request: Migrate) -> object:
        target = self.nodes[request.target]
        boot = target.boot_number

        def move() -> bool:
            is_reachable = target.is_in_boot(boot) and process.node.can_reach(target)
            lacks_image = request.live and (target.name, request.sid) in self.services.missing_images
            return is_reachable and not lacks_image and self._move(process, request)

        if request.live and request.sid in self.services.stalling:
            self.services.stalling.remove(request.sid)
            self.run_task(self._await_cancellation(process))
            return self._finish_later(process, STALL_S, lambda: False)
        return self._finish_later(process, draw_duration_s(self, request.sid, 0.1, 2.0), move)

    def _await_cancellation(self, worker: SimProcess) -> Task:
        """Let a stalled move fail as soon as it is cancelled. For any other move, a cancellation comes too late."""
        yield 1.0
        while worker.alive and worker.number in worker.node.operations:
            if worker.machine.job.request_id in worker.root.machine.duties.cancelled_moves:
                self._finish_later(worker, 0.0, lambda: False)
                return
            yield 1.0
