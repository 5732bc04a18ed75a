"""Answer the requests of simulated daemons."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Any

from msgspec.structs import replace

from hacore.core.daemons.replica_runs import AwaitRetry, InspectReplica, RepeatClaim
from hacore.core.daemons.worker import undetermined_outcome
from hacore.core.documents.checks import parse_check
from hacore.core.documents.service_facts import collect_facts
from hacore.core.evidence.observations import Processes
from hacore.core.evidence.reset import find_reset_reasons
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.searches import CopySearch, explain_outside_starts, is_present
from hacore.core.operations.service import find_survivor, is_kill_complete, kill_service
from hacore.core.protocol.locks import Lock
from hacore.core.protocol.requests import (
    HANG_NOTICE,
    NO_ANSWER,
    AbortOperation,
    Accepted,
    AskPeers,
    CanMigrate,
    Clock,
    CloseHardware,
    CloseWatchdog,
    CollectAgreements,
    CollectCheckResults,
    CollectLeaseRequests,
    CollectOutcomes,
    CollectPowerOutcomes,
    CountVotes,
    DescribeServices,
    EmitEvent,
    EndOrphans,
    FeedHardware,
    FindCopies,
    FindResetReasons,
    FindServices,
    Flush,
    Job,
    KeepAlive,
    KillServices,
    ListStarted,
    Message,
    Migrate,
    OpenHardware,
    OpenWatchdog,
    Outcome,
    PendingSignals,
    PowerOff,
    Probe,
    Problem,
    Purpose,
    Read,
    Receive,
    Refused,
    RemoveLock,
    Reply,
    Request,
    RestartMembers,
    ResumeWatchdog,
    RowFired,
    RowsDecided,
    RunCheck,
    SaveDeadlines,
    SendAgreement,
    ShortenTimeout,
    Snapshot,
    Spawn,
    Start,
    Stop,
    StopCopy,
    Transact,
    Unavailable,
    WallClock,
)
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.parts import Waiting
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
from hacore_lab.sim.simulator_control import SimulatorControl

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


class RequestHandler:
    """Answers requests, immediately or by a later event."""

    def __init__(self, sim: SimulatorControl, replicas: Replicas) -> None:
        self.sim, self.rng, self.services = sim, sim.rng, sim.services
        self.fence_devices = FenceDevices(sim)
        self._get_copy_search = cache(lambda lrm: CopySearch(SimulatedHost(sim, replicas, lrm.node, CopyDriver)))
        self._get_host = cache(partial(SimulatedHost, sim, replicas))
        peers = PeerNetwork(sim)
        self.handlers: dict[type, Handler] = {
            RowFired: self._log_row,
            EmitEvent: self._emit_event,
            Clock: lambda process, _: sim.read_clock(process.node),
            WallClock: lambda *_: sim.now,
            PendingSignals: lambda process, _: frozenset(process.signals),
            Read: self._read,
            Transact: self._transact,
            AskPeers: peers.ask,
            SendAgreement: peers.agree,
            CollectAgreements: peers.collect,
            CollectLeaseRequests: peers.collect,
            FindResetReasons: self._find_reset_reasons,
            KillServices: self._kill_services,
            EndOrphans: self._end_orphans,
            ListStarted: lambda process, _: tuple(sorted(process.node.running)),
            OpenWatchdog: lambda process, request: self._connect(process, "open", request.deadline_s),
            ResumeWatchdog: lambda process, _: self._connect(process, "resume", 0.0),
            KeepAlive: lambda process, request: self._call_mux(process, "keepalive", request.deadline_s),
            CloseWatchdog: lambda process, _: self._call_mux(process, "close", 0.0),
            Spawn: self._spawn,
            CollectOutcomes: self._collect_outcomes,
            FindServices: self._find_services,
            FindCopies: self._find_copies,
            StopCopy: self._stop_copy,
            RunCheck: self._run_check,
            CollectCheckResults: self._collect_check_results,
            RowsDecided: lambda *_: None,
            PowerOff: self.fence_devices.power_off,
            CollectPowerOutcomes: self.fence_devices.collect_outcomes,
            Probe: lambda worker, request: self._await(worker, self._get_operations(worker).probe(request)),
            Start: partial(replicas.prepare_start, self._start),
            RestartMembers: self._start,
            Stop: self._stop,
            AbortOperation: self._unlock,
            RemoveLock: self._unlock,
            Flush: lambda worker, request: self._get_operations(worker).flush(request),
            CountVotes: lambda *_: sim.count_votes(),
            DescribeServices: lambda _, request: collect_facts(request.snapshot, describe_service),
            CanMigrate: lambda _, request: survives_migration(request.sid),
            Migrate: self._migrate,
            Receive: self._receive,
            Reply: self._reply,
            SaveDeadlines: self._save_deadlines,
            OpenHardware: self._open_hardware,
            FeedHardware: lambda mux, request: self._feed(mux, request.timeout_s),
            ShortenTimeout: lambda mux, _: self._feed(mux, min(SHORTEST_TIMEOUT_S, sim.timing.hardware_s)),
            CloseHardware: self._close_hardware,
            InspectReplica: replicas.inspect,
            RepeatClaim: replicas.repeat_claim,
            AwaitRetry: self.wait,
        }

    def handle(self, process: SimProcess, request: Request[Any]) -> object:
        """Return the answer, or ANSWER_LATER."""
        sim, handler = self.sim, self.handlers[type(request)]
        if not (sim.thread_start_s and _starts_thread(request)):
            return handler(process, request)
        sim.schedule(sim.thread_start_s, sim.proceed, process, lambda: sim.answer(process, handler(process, request)))
        return ANSWER_LATER

    def wait(self, process: SimProcess, request: Any) -> object:
        """Answer after the request's ``duration_s``."""
        self.sim.schedule(request.duration_s, self.sim.answer, process)
        return ANSWER_LATER

    def _log_row(self, process: SimProcess, request: RowFired) -> None:
        if request.row not in ROUTINE_ROWS:
            self.sim.log(process, request.row)

    def _emit_event(self, process: SimProcess, request: EmitEvent) -> None:
        self.sim.log(process, f"reports {request.event} {dict(request.fields)}")
        self.sim.log_event(process.actor, request.event, request.fields)

    def _spawn(self, process: SimProcess, request: Spawn) -> None:
        self.sim.log(process, f"spawns {request.job.state} {request.job.sid}, request {request.job.request_id}")
        self._get_copy_search(process).forget(request.job.sid)
        self.sim.spawn(process, request.job)

    def _collect_outcomes(self, process: SimProcess, _: CollectOutcomes) -> object:
        ended, process.outcomes = tuple(process.outcomes), []
        return *ended, *(Outcome("", subject, HANG_NOTICE) for subject in get_supervision(process).list_hanging())

    def _run_check(self, lrm: SimProcess, request: RunCheck) -> None:
        outcome = self.services.check_outcomes.get((lrm.node.name, request.name), "passed")

        def finish() -> None:
            reason = "" if outcome == "passed" else "injected fault"
            lrm.check_results[request.name] = "failed" if outcome == "hangs" else outcome, reason
            if request.is_awaited:
                self.sim.wake(lrm)

        timeout_s = parse_check(request.check, request.name).timeout_s
        self.sim.schedule(timeout_s if outcome == "hangs" else self.rng.uniform(0.01, 0.2), finish)

    def _collect_check_results(self, lrm: SimProcess, _: CollectCheckResults) -> object:
        ended, lrm.check_results = lrm.check_results, {}
        return ended

    def _find_copies(self, lrm: SimProcess, request: FindCopies) -> object:
        search = self._get_copy_search(lrm)
        outcomes, lrm.copy_outcomes = lrm.copy_outcomes, []
        for job in request.jobs:
            code = "running" if search.list_copies(job, request.own) else "absent"
            outcomes.append(Outcome(job.request_id, job.sid, code))
        return tuple(outcomes)

    def _stop_copy(self, lrm: SimProcess, request: StopCopy) -> None:
        job = request.job

        def stop() -> None:
            self.sim.checker.on_copy_stop(lrm.node, job.sid)
            code = "stuck"
            with suppress(ServiceError):
                self._get_copy_search(lrm).stop_copies(job, request.own)
                self.sim.log(lrm, f"STOPS a copy of {job.sid}")
                code = "success"
            lrm.copy_outcomes.append(Outcome(job.request_id, job.sid, code))

        self.sim.schedule(draw_duration_s(self.sim, job.sid, 0.01, 1.5), lambda: stop() if lrm.alive else None)

    def _find_services(self, lrm: SimProcess, request: FindServices) -> object:
        host, working = self._get_host(lrm.node), [worker.machine.job for worker in lrm.node.workers]

        def search(job: Job) -> Outcome:
            code = "unknown"
            with suppress(ServiceError):
                code = "running" if is_present(host, job, working) else "absent"
            return Outcome(job.request_id, job.sid, code)

        return tuple(map(search, request.jobs))

    # ------------------------------------------------------------------------------------------------------- calls

    def _start_store_call(self, process: SimProcess) -> Call:
        sim, node, timeout = self.sim, process.node, process.machine.call_timeout
        began_s = sim.read_clock(node)
        call = Call(process, STORE_TIMEOUT, lambda: setattr(node, "failed_call_s", sim.now))
        if sim.adapts_timeouts:
            call.record_duration = lambda arrived: timeout.record(began_s, sim.read_clock(node), is_answered=arrived)
        sim.schedule(timeout.choose_s(began_s), self._resume_caller, call)
        return call

    def _deliver_answer(self, call: Call, answer: Any, via: Node | None = None) -> None:
        """Deliver an answer, unless the call has timed out or the store's answers do not reach the node ``via``."""
        if via and (not self.sim.can_reach_store(via) or via.loses_answers):
            return
        if call.finished:
            if isinstance(answer, Snapshot):  # like the answer to a probe of etcd's driver
                call.record_duration(True)
        else:
            call.answer, call.arrived = answer, True
            self._resume_caller(call)

    def _resume_caller(self, call: Call) -> None:
        """Let the process continue with the current answer. A paused process continues when it is resumed."""
        process = call.process
        if not call.finished and not (process.root.paused and process.next_step):
            self.sim.proceed(process, self._complete_call, call)

    def _complete_call(self, call: Call) -> None:
        if not call.finished:
            call.finished = True
            call.record_duration(call.arrived)
            if not call.arrived:
                call.on_timeout()
            self.sim.answer(call.process, call.answer)

    def draw_latency_s(self) -> float:
        """Return a random latency of a message to or from the store."""
        if self.sim.slow_call_probability and self.rng.random() < self.sim.slow_call_probability:
            return self.rng.uniform(0, 0.4) * self.sim.timing.call_timeout_s
        return self.rng.expovariate(1 / self.sim.latency_s) + self.sim.store_delay_s / 2

    def _answer_call(self, call: Call, answer: object, via: Node | None = None) -> None:
        self.sim.schedule(self.draw_latency_s(), self._deliver_answer, call, answer, via)

    def _refuse(self, call: Call, error: Unavailable) -> None:
        call.on_timeout()  # a refusal counts as a failed call, too
        self._answer_call(call, error)

    def _read(self, process: SimProcess, request: Read) -> object:
        sim, node, call = self.sim, process.node, self._start_store_call(process)

        def read() -> None:
            if sim.can_reach_store(node):
                self._answer_call(call, sim.find_store(node).read(request.prefixes), node)

        if sim.can_reach_store(node):
            if node.store_refuses:
                self._refuse(call, NO_LEADER)
            else:
                sim.schedule(self.draw_latency_s(), read)
        return ANSWER_LATER

    def _transact(self, process: SimProcess, request: Transact) -> object:
        sim, node, call = self.sim, process.node, self._start_store_call(process)
        token = Lock.from_document(process.machine.lock) if process.kind == "crm" else Lock()

        def write() -> None:
            self._answer_call(call, sim.commit(process, request, token), node)

        def arrive() -> None:
            if sim.can_reach_store(node) or self.rng.random() >= LOSS_PROBABILITY:
                write()

        def arrive_late() -> None:
            if sim.can_reach_store(node):
                sim.log(process, f"LATE: {sorted(request.writes)}")
                write()

        if (node.store_refuses or node.store_is_full) and sim.can_reach_store(node):
            self._refuse(call, NO_LEADER if node.store_refuses else NO_SPACE)
        elif later := sim.defer_write(process, request):
            later(write)
        elif sim.can_reach_store(node):
            sim.schedule(self.draw_latency_s(), arrive)
        elif self.rng.random() < LATE_PROBABILITY:
            sim.schedule_in_boot(node, self.rng.uniform(0, 10), arrive_late)
        return ANSWER_LATER

    # ------------------------------------------------------------------------------------- the multiplexer's clients

    def _connect(self, process: SimProcess, verb: str, deadline_s: float) -> object:
        if process.connection and self._is_connected(process.connection):
            return Refused("already open")
        if not (mux := process.node.daemons.get("mux")):
            process.connection = None
            return Refused("no multiplexer")
        process.connection = MuxConnection(self.sim.next_number(), mux, process)
        return self._call_mux(process, verb, deadline_s)

    def _call_mux(self, process: SimProcess, verb: str, deadline_s: float) -> object:
        client = process.connection
        if client is None or not self._is_connected(client):
            process.connection = None
            return Refused("not open, or the multiplexer died")

        def hang_up() -> None:
            """After a time-out, send a close after an open or a close, and disconnect except after a keepalive."""
            if verb != "keepalive" and process.connection is client:
                if verb != "resume":
                    self._post(client.mux, Message(client.number, "close"))
                self._disconnect(process)

        call = Call(process, NO_ANSWER, hang_up)
        self.sim.schedule(self.sim.timing.call_timeout_s, self._resume_caller, call)
        message = Message(client.number, verb, deadline_s)
        client.pending_calls.append((call, message))
        self._post(client.mux, message)
        return ANSWER_LATER

    def _is_connected(self, client: MuxConnection) -> bool:
        """Whether the connection leads to a multiplexer, or will lead to the next one."""
        return client.mux.alive or client.number in client.mux.node.saved_deadlines

    def _save_deadlines(self, mux: SimProcess, request: SaveDeadlines) -> None:
        mux.node.saved_deadlines = dict(request.deadlines)

    def hand_over_clients(self, mux: SimProcess) -> None:
        """Connect the clients that a killed multiplexer has left to a new one. Requests that were received are lost."""
        node = mux.node
        killed, client = node.opened_by, node.connection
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
            self.sim.schedule(self.rng.uniform(0, 0.002), self._deliver_message, mux, mux.receive_number)

    def _receive(self, mux: SimProcess, request: Receive) -> object:
        if mux.messages:
            return mux.messages.popleft()
        mux.receive_number = number = self.sim.next_number()
        delay_s = (request.until_s - self.sim.read_clock(mux.node)) / mux.node.clock_rate
        self.sim.schedule(max(0.0001, delay_s), self._deliver_message, mux, number)
        return ANSWER_LATER

    def _deliver_message(self, mux: SimProcess, receive_number: int) -> None:
        if mux.receive_number == receive_number:
            mux.receive_number = 0
            self.sim.proceed(mux, lambda: self.sim.answer(mux, mux.messages.popleft() if mux.messages else None))

    def _reply(self, mux: SimProcess, request: Reply) -> None:
        client = mux.node.connection
        if not (client and client.number == request.client and client.pending_calls):
            return
        call, message = client.pending_calls.popleft()
        lrm, is_accepted = call.process, isinstance(request.answer, Accepted)
        if is_accepted and message.verb in {"open", "keepalive"}:
            self.sim.checker.on_deadline_accepted(mux.node, message.deadline_s)

        def deliver() -> None:
            """Deliver the answer. A refused open or resume and an accepted close end the connection."""
            if lrm.alive and not call.finished:
                if lrm.connection is client and message.verb in ({"close"} if is_accepted else {"open", "resume"}):
                    self._disconnect(lrm)
                self._deliver_answer(call, request.answer)

        self.sim.schedule(self.rng.uniform(0, 0.002), deliver)

    def _disconnect(self, process: SimProcess) -> None:
        client, process.connection = process.connection, None
        if client and client.mux.alive:
            self._post(client.mux, Message(client.number, "gone"))

    def close_connections(self, process: SimProcess) -> None:
        """Close the connections of a process that has ended."""
        if process.kind == "lrm":
            self._disconnect(process)
        elif process.kind == "mux" and (client := process.node.connection) and not self._is_connected(client):
            client.owner.connection = None
            for call, _ in client.pending_calls:
                self._deliver_answer(call, Refused("the multiplexer died"))

    # ---------------------------------------------------------------------------------------------------- hardware

    def _open_hardware(self, mux: SimProcess, _: OpenHardware) -> bool:
        node = mux.node
        if node.armed or not node.has_watchdog:
            return False
        node.armed, node.opened_by = True, mux
        self._feed(mux, self.sim.timing.hardware_s)
        self.sim.log(mux, "hardware armed")
        return True

    def reset(self, node: Node) -> None:
        self.sim.log(node.name, "WATCHDOG RESET")
        self.sim.log_event("hardware", "watchdog_reset", {"node": node.name})
        self.sim.checker.on_reset(node)
        self.sim.power_off(node.name, "watchdog")
        self.sim.reboot(node.name)

    def _feed(self, mux: SimProcess, timeout_s: float) -> None:
        node, now_s = mux.node, self.sim.now

        def expire() -> None:
            if node.armed and node.fed_s == now_s:
                self.reset(node)

        if node.armed and node.opened_by is mux:
            node.fed_s = now_s
            self.sim.schedule_in_boot(node, timeout_s, expire)

    def _close_hardware(self, mux: SimProcess, _: CloseHardware) -> None:
        node = mux.node
        if node.opened_by is mux:
            node.armed, node.opened_by = False, None
            node.saved_deadlines.clear()
            self.sim.log(mux, "hardware disarmed")
            self.sim.checker.on_watchdog_closed(node)

    # ---------------------------------------------------------------------------------------------------- services

    def _finish_later(self, process: SimProcess, delay_s: float, action: Callable[[], Any]) -> object:
        """Run an action after a delay, even if the requesting process has ended, unless the operation was killed."""
        operations = process.node.operations
        operations.add(process.number)

        def finish() -> None:
            if process.number in operations:
                operations.remove(process.number)
                answer = action()
                self.sim.schedule(self.rng.uniform(0, 0.05), self.sim.answer, process, answer)

        self.sim.schedule(delay_s, finish)
        return ANSWER_LATER

    def _end_orphans(self, lrm: SimProcess, _: EndOrphans) -> bool:
        """End the commands that an earlier LRM has left."""
        operations, own = lrm.node.operations, {*get_supervision(lrm).tasks, *(it.number for it in lrm.node.workers)}
        # While a service hangs, commands cannot be killed.
        if not self.services.hanging:
            operations.intersection_update(own)
        if operations - own:
            self.sim.disturb(lrm.node)
        return operations <= own

    def _find_reset_reasons(self, lrm: SimProcess, request: FindResetReasons) -> object:
        node, host, services = lrm.node, self._get_host(lrm.node), self.services
        survivors = {job.sid: find_survivor(host, job) for job in request.jobs}
        visible = survivors.keys() - services.undetectable
        storage = [f"the storage of {sid}" for sid in sorted(visible & services.on_shared_storage)]
        reasons = find_reset_reasons(request.jobs, survivors, storage)
        outside_starts = explain_outside_starts(host, request.stopped)
        node.reset_reasons = node.reset_reasons or (*request.known, *reasons.values(), *outside_starts)
        return node.reset_reasons

    def _retransmit_later(self, node: Node) -> None:
        def retransmit() -> None:
            if not node.cut_off:
                node.pending_writes.clear()
            self._retransmit_later(node)

        if node.pending_writes:
            self.sim.schedule(RETRANSMIT_S, retransmit)

    def _kill_services(self, lrm: SimProcess, request: KillServices) -> object:
        """Kill the node's services, and answer whether their end is verified."""
        # Services that are stuck survive, and the end of those whose monitor hangs cannot be verified.
        node, host, services = lrm.node, self._get_host(lrm.node), self.services
        sids = {job.sid for job in request.jobs}
        for worker in node.workers:
            worker.alive = False
        for ended in (node.workers, node.operations, lrm.outcomes):
            ended.clear()
        self.sim.checker.on_workers_ended(lrm)
        get_supervision(lrm).cancel()
        node.survivors |= sids & node.running & services.uncontained
        node.pending_writes |= sids & node.running & services.on_shared_storage
        self._retransmit_later(node)

        def kill() -> bool:
            killed = set()
            for job in request.jobs:
                with suppress(ServiceError):
                    kill_service(host, job.sid, job.config)
                    killed.add(job.sid)
            self.sim.log(lrm, f"KILLS {sorted(sids - node.running)}")
            is_complete = is_kill_complete(host, request.jobs, killed, [Processes("")])
            if not is_complete:
                self.sim.disturb(node)
            return is_complete

        return self._finish_later(lrm, self.rng.uniform(0.01, MAX_KILL_S), kill)

    def _get_operations(self, worker: SimProcess) -> JobOperations:
        if worker.operations is None:
            worker.operations = JobOperations(self._get_host(worker.node), worker.root.supervision, worker.machine.job)
        return worker.operations

    def _await(self, worker: SimProcess, waiting: Waiting[object]) -> object:
        """Return the result of an operation, or ANSWER_LATER if it must wait for the tasks of parts."""

        def resume() -> None:
            if worker.resume is resume:
                worker.resume = None
                self.sim.proceed(worker, lambda: self.sim.answer(worker, self._await(worker, waiting)))

        try:
            duration_s = next(waiting)
        except StopIteration as end:
            return end.value
        except ServiceError as error:
            problem = Problem(str(error), self.sim.now)
            self.sim.finish(worker, replace(undetermined_outcome(worker.machine.job), problem=problem))
        else:
            worker.resume = resume
            self.sim.schedule(duration_s / worker.node.clock_rate, resume)
        return ANSWER_LATER

    def _unlock(self, process: SimProcess, request: AbortOperation | RemoveLock) -> object:
        def unlock() -> bool:
            if process.machine.job.purpose is not Purpose.SHUTDOWN:
                self.sim.checker.on_service_action(process.node, request.sid, "unlock")
            return self._get_operations(process).unlock(request)

        return self._finish_later(process, draw_duration_s(self.sim, request.sid, 0.01, 0.4), unlock)

    def _start(self, worker: SimProcess, request: Start) -> object:
        self.sim.checker.on_service_action(worker.node, request.sid, "start")
        if not isinstance(request, RestartMembers):
            worker.node.instances[request.sid] = name_instance(request.sid, request.config)
        return self._await(worker, self._get_operations(worker).start(request))

    def _stop(self, worker: SimProcess, request: Stop) -> object:
        def stop() -> Waiting[bool]:
            has_stopped = yield from self._get_operations(worker).stop(request)
            if has_stopped:
                self.sim.log(worker, f"STOPS {request.sid}")
            return has_stopped

        if worker.machine.job.purpose is not Purpose.SHUTDOWN:
            self.sim.checker.on_service_action(worker.node, request.sid, "stop")
        return self._await(worker, stop())

    def _move(self, worker: SimProcess, request: Migrate) -> bool:
        """Move a service, or only its data, to a target that is reachable. Returns whether it has left its node."""
        is_running = request.sid in worker.node.running
        has_data = request.sid in self.services.with_local_data or request.sid in self.services.owners
        if not (is_running or (has_data and not request.live)) or not self._get_operations(worker).migrate(request):
            return False
        self._arrive(worker, request, is_running=request.live or (is_running and survives_migration(request.sid)))
        return True

    def _arrive(self, worker: SimProcess, request: Migrate, *, is_running: bool) -> None:
        target = self.sim.nodes[request.target]
        self.sim.log(worker, f"MOVES {request.sid} to {target.name}")
        if is_running:
            target.running.add(request.sid)
            self.sim.checker.on_service_running(target, request.sid)

    def _migrate(self, process: SimProcess, request: Migrate) -> object:
        target = self.sim.nodes[request.target]
        boot = target.boot_number

        def move() -> bool:
            is_reachable = target.is_in_boot(boot) and process.node.can_reach(target)
            lacks_image = request.live and (target.name, request.sid) in self.services.missing_images
            return is_reachable and not lacks_image and self._move(process, request)

        if request.live and request.sid in self.services.stalling:
            self.services.stalling.remove(request.sid)
            self._await_cancellation(process)
            return self._finish_later(process, STALL_S, lambda: False)
        return self._finish_later(process, draw_duration_s(self.sim, request.sid, 0.1, 2.0), move)

    def _await_cancellation(self, worker: SimProcess) -> None:
        """Let a stalled move fail as soon as it is cancelled. For any other move, a cancellation comes too late."""

        def check() -> None:
            if not (worker.alive and worker.number in worker.node.operations):
                return
            if worker.machine.job.request_id in worker.root.machine.duties.cancelled_moves:
                self._finish_later(worker, 0.0, lambda: False)
            else:
                self.sim.schedule(1.0, check)

        self.sim.schedule(1.0, check)
