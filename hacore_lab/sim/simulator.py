"""Run the real daemons deterministically, in simulated time on simulated hardware, scheduled from a seed.

What is simulated:

- *Time* advances from event to event. Each node's clock starts anywhere at each boot, and drifts by up to ``drift``.
- *The store* is linearizable. A call takes a random time each way. The calls of a disconnected node answer Unavailable
  after ``call_timeout_s``; a pending transaction may have happened, may happen seconds later, or never.
- *Peers* exchange messages directly. A message on a broken link arrives seconds later, or never.
- *Processes* are generators of requests. Before any request a process may be delayed, paused (SIGSTOP) or killed; what
  it had requested before continues without it (a command that starts a service, a pending transaction).
- *The hardware watchdog* resets its node ``hardware_s`` after it was last fed. If the multiplexer is killed, the next
  one continues with the hardware and its clients.
- *Services* are sets of running ids, one set per node. Only workers start them, except for second copies.
- *Replicated devices* have a link, and a version of the data on each of two nodes: :mod:`hacore_lab.sim.mirror`.
- *Members of the store* exist only for pairs and disasters: :mod:`hacore_lab.sim.members.machine_simulator`.

:class:`hacore_lab.sim.state_checker.SafetyChecker` checks the safety properties after each event.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.turns import time_to_turn_s
from hacore.core.daemons.worker import Worker
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import FORMAT_KEY, MEMBERS, RESOURCES, SETTINGS
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack, checked_entry
from hacore.core.documents.stored_format import StoredFormat
from hacore.core.documents.timing_records import timing_key
from hacore.core.manager.commands import end_shutdown
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.round_requests import Sleep
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.store_requests import Transact
from hacore.core.protocol.table import Table
from hacore.interlock.hold_table import HOLD
from hacore.interlock.multiplexer import WatchdogMux
from hacore.interlock.permits import Permits
from hacore_lab.sim.node_links import Clones
from hacore_lab.sim.node_state import ANSWER_LATER, Node, SimProcess
from hacore_lab.sim.request_handlers import RequestHandler
from hacore_lab.sim.simulated_parts import SimulatedSupervision, get_supervision
from hacore_lab.sim.state_checker import SafetyChecker
from hacore_lab.table_stepper import use_table_stepper

RESTART_DELAY_S = 1.0
"""A daemon that was killed is started again after this time."""
MUX_RESTART_DELAY_S = 0.5
"""The same for a multiplexer, which starts with real-time priority."""
RELOAD_POLL_S = 0.5
SHUTDOWN_TIMEOUT_S = 60.0
"""A node that has not shut down after this time is powered off."""


class Simulator(RequestHandler):
    """Nodes, store and clock; the same arguments give the same run, event by event."""

    ends_slow_shutdowns = True
    """Whether an operator powers off a node whose shutdown does not end."""
    aligns_rounds = False
    """Whether idle daemons take turns, as they do with etcd."""
    _target_timing: Timing | None = None

    def __init__(
        self,
        seed: int,
        *,
        nodes: int | Iterable[str] = 3,
        timing: Timing | None = None,
        tables: Mapping[str, Table] | None = None,
        crm: type[Crm] = Crm,
        lrm: type[Lrm] = Lrm,
        mux: type[WatchdogMux] = WatchdogMux,
        worker: type[Worker] = Worker,
    ) -> None:
        names = [f"n{i + 1}" for i in range(nodes)] if isinstance(nodes, int) else nodes
        super().__init__(seed, names, timing or Timing())
        self.timings = dict.fromkeys(self.nodes, self.timing)
        """By node: the timing of its daemons. ``timing`` is the slowest that any node has had."""
        self.daemon_factories: dict[str, Callable[[str], Any]] = {
            "mux": lambda node: mux(self.timings[node], self.nodes[node].saved_deadlines, tables),
            "crm": lambda node: crm(node, self.timings[node], tables),
            "lrm": lambda node: lrm(node, self.timings[node], tables),
        }
        self.tables = tables
        self.make_worker = lambda node, job: worker(node, job, tables)
        self.before_request: Callable[[SimProcess, Request[Any]], None] = lambda *_: None
        """Called before each request of a process; may pause or kill it."""
        self.required_settings: dict[str, JSON] = {}
        """The settings that an operator must keep."""
        self.checker = SafetyChecker(self)
        self.observers = []
        self.clones = Clones(self)

    # -------------------------------------------------------------------------------------------- nodes and daemons

    def start_cluster(self, services: Mapping[str, str], **settings: JSON) -> None:
        """Create a cluster with these services (service -> node) and settings, and boot all nodes."""
        self.write(FORMAT_KEY, dump(StoredFormat(FORMAT)))
        self.write(MEMBERS, list(self.nodes))
        self.write(SETTINGS, settings)
        self.write(RESOURCES, {sid: {"node": node} for sid, node in services.items()})
        for name in self.nodes:
            self.boot(name)

    def boot(self, name: str) -> None:
        node = self.nodes[name]
        if node.powered or node.is_defective:
            return
        drift = self.timing.drift * 0.99
        node.powered = True
        node.boot_number += 1
        node.shutdown_kind = ""
        node.clock_rate = 1 + self.rng.uniform(-drift, drift)
        node.clock_offset_s = self.rng.uniform(0, 1000) - node.clock_rate * self.now
        node.disabled_daemons.clear()
        self.log(name, f"boot {node.boot_number}")
        self.clones.boot_original(node, partial(self._start_daemons, node))

    def _start_daemons(self, node: Node) -> None:
        if request := end_shutdown(self.store.read()):
            self.commit(None, request)
        self._choose_timing(node)
        self._start_missing(node)

    def _start_missing(self, node: Node) -> None:
        node.is_reloading = False
        for kind in self.daemon_factories:
            if kind not in node.daemons:
                self.start(node, kind)

    def start(self, node: Node, kind: str) -> None:
        process = SimProcess(self.next_number(), kind, node, use_table_stepper(self.daemon_factories[kind](node.name)))
        node.daemons[kind] = process
        for observer in self.observers:
            observer.on_daemon_started(process)
        if kind == "mux":
            self.hand_over_clients(process)
        elif kind == "lrm":
            process.supervision = SimulatedSupervision(self, process)
            process.permits = Permits((self.tables or {}).get(HOLD.name, HOLD))
        self.log_event(process.actor, "daemon_state", {"from": "startup", "to": process.machine.public_state})
        self.schedule(self.rng.uniform(0, 0.2), self._start_round, process)

    def end_leak(self, sid: str) -> None:
        """Remove the containers that a service has left, and let its starts leave none any more."""
        container = self.services.leaking.pop(sid, "")
        is_declared = container == self.services.containers.get(sid)
        for node in self.nodes.values():
            if not (is_declared and sid in node.running):  # otherwise its next stop ends it
                node.side_effects.present.pop(container, None)

    def pause(self, process: SimProcess, duration_s: float) -> None:
        """Send SIGSTOP to a process, and SIGCONT later."""
        if process.paused or not process.alive:
            return
        self.log(process, f"PAUSED for {duration_s:.2f} s")
        if process.kind in {"lrm", "mux"}:
            self.disturb(process.node, duration_s)
        process.paused = True
        self.schedule(duration_s, self.resume, process)

    def resume(self, process: SimProcess) -> None:
        if not process.paused or not process.alive:
            return
        self.log(process, "RESUMED")
        process.paused = False
        for each in [process, *process.node.list_threads(process)]:
            next_step = each.next_step
            each.next_step = None
            if next_step:
                self.schedule(0.0, self.proceed, each, next_step)

    def kill(self, process: SimProcess) -> None:
        """Send SIGKILL to a process. The init system restarts a daemon."""
        if not process.alive:
            return
        self.log(process, "KILLED")
        node = process.node
        if process.kind == "replica":
            node.end_thread(process)
            return
        self.log_event(process.actor, "daemon_killed")
        if process.kind != "crm":
            node.kills_s.append(self.now)
        if node.opened_by is process and not node.saved_deadlines:
            self.disturb(node)  # the next multiplexer finds nothing with which it could continue
        self._remove_process(process)
        self._restart_later(process, MUX_RESTART_DELAY_S if process.kind == "mux" else RESTART_DELAY_S)

    def _restart_later(self, process: SimProcess, delay_s: float) -> None:
        """Let the init system restart a daemon, unless the node is shutting down or the daemon runs again."""
        node = process.node
        kind = process.kind

        def restart() -> None:
            is_held = node.is_reloading and kind != "mux" and "lrm" not in node.daemons
            if not (is_held or node.shutdown_kind or kind in node.disabled_daemons or kind in node.daemons):
                self.start(node, kind)

        if node.shutdown_kind:
            if kind == "lrm" and not (process.machine.is_finished and process.machine.is_shutting_down):
                self.start(node, "lrm")
            self._shut_down_next(node)
        else:
            self.schedule_in_boot(node, delay_s, restart)

    def _remove_process(self, process: SimProcess) -> None:
        """Remove a process that has ended, with its workers and connections."""
        node = process.node
        process.alive = False
        node.daemons.pop(process.kind, None)
        for thread in node.list_threads(process):
            node.end_thread(thread)
        self.close_connections(process)

    def cut(self, name: str) -> None:
        self.log(name, "CUT")
        self.nodes[name].cut_off = True

    def heal(self, name: str) -> None:
        self.log(name, "HEALED")
        self.nodes[name].cut_off = False

    def shut_down(self, name: str, how: str) -> None:
        """Shut down (``shutdown``) or reboot (``reboot``) a node: first its LRM, then its CRM, then its power."""
        node = self.nodes[name]
        if node.powered and not node.shutdown_kind:
            self.log(name, how)
            node.shutdown_kind = how
            if node.daemons and "lrm" not in node.daemons:  # services may be frozen
                self.start(node, "lrm")
            self._shut_down_next(node)

            def force_off() -> None:
                self.power_off(name, "does not shut down")
                self.power_on_later(name)

            if self.ends_slow_shutdowns:
                self.schedule_in_boot(node, SHUTDOWN_TIMEOUT_S, force_off)

    def _shut_down_next(self, node: Node) -> None:
        for kind in ("lrm", "crm"):
            if kind in node.daemons:
                self.send_signal(node, kind, node.shutdown_kind)
                return
        mux = node.daemons.get("mux")
        if mux is None or not mux.machine.deadlines:
            self._end_shutdown(node)

    def _end_shutdown(self, node: Node) -> None:
        """Do what follows the stop of hacore."""
        how = node.shutdown_kind
        self.power_off(node.name, how)
        if how == "reboot":
            self.reboot(node.name)
        else:
            self.power_on_later(node.name)

    def disable_daemon(self, name: str, kind: str) -> None:
        """Stop a daemon, and do not restart it."""
        self.nodes[name].disabled_daemons.add(kind)
        self.send_signal(self.nodes[name], kind, "shutdown")

    def enable_daemon(self, name: str, kind: str) -> None:
        """Start a daemon that was stopped."""
        node = self.nodes[name]
        node.disabled_daemons.discard(kind)
        if node.powered and kind not in node.daemons:
            self.start(node, kind)

    def send_signal(self, node: Node, kind: str, signal: str) -> None:
        """Request ``restart``, ``shutdown`` or ``reboot`` from a daemon."""
        if process := node.daemons.get(kind):
            self.log(process, f"receives the signal {signal}")
            process.signals.add(signal)
            self.wake(process)

    def notify_exit(self, node: Node, sid: str) -> None:
        """Give the node's LRM a notice that the service may have ended."""
        if lrm := node.daemons.get("lrm"):
            lrm.supervision.record_exit(sid)
            get_supervision(lrm).give_notice(sid)

    # ------------------------------------------------------------------------------------------ reloads and timings

    def reload(self, node: Node) -> None:
        """Restart all daemons of a node, as its main process does for an update or a new timing."""
        if (lrm := node.daemons.get("lrm")) and not (node.is_reloading or node.shutdown_kind):
            node.is_reloading = True
            self.send_signal(node, "lrm", "restart")
            self._continue_reload(node, lrm)

    def _continue_reload(self, node: Node, lrm: SimProcess) -> None:
        if node.shutdown_kind:
            return
        if not lrm.alive and (node.armed or not lrm.machine.is_finished):  # it has not released its node
            self._start_missing(node)
        elif node.daemons.keys() == {"mux"} and self.can_reach_store(node):
            self._end_reload(node)
        else:
            if not lrm.alive:
                self.send_signal(node, "crm", "restart")
            self.schedule_in_boot(node, RELOAD_POLL_S, self._continue_reload, node, lrm)

    def _end_reload(self, node: Node) -> None:
        if mux := node.daemons.get("mux"):
            self._remove_process(mux)
        self._choose_timing(node)
        self._start_missing(node)

    def change_timing(self, timing: Timing) -> None:
        """Configure another timing, to which the nodes change one by one. Its calls and hardware must be the same."""
        if self._target_timing is None:
            self.commit(None, Transact({}, {timing_key(name): self.timing.settings() for name in self.nodes}))
            self.schedule(0.0, self._follow_timing)
        self._target_timing = timing
        self.write(SETTINGS, self.store[SETTINGS].value | {"timing": timing.settings()})

    def list_outdated_timings(self) -> list[str]:
        """Return the nodes that do not use the configured timing yet."""
        return [name for name, timing in self.timings.items() if self._target_timing not in (None, timing)]

    def _follow_timing(self) -> None:
        for name in self.list_outdated_timings():
            node = self.nodes[name]
            can_read = "crm" in node.daemons and self.can_reach_store(node)
            if can_read and TimingChange(self.store.read()).is_restart_due(name):
                self.reload(node)
        self.schedule(self.timing.round_s, self._follow_timing)

    def _choose_timing(self, node: Node) -> None:
        if self._target_timing:
            timing = self.timings[node.name] = TimingChange(self.store.read()).next_timing(node.name)
            self.write(timing_key(node.name), timing.settings())
            self.timing = max(self.timing, timing, key=lambda it: it.failover_with_master_s)

    # --------------------------------------------------------------------------------------------------- processes

    def _start_round(self, process: SimProcess) -> None:
        if process.alive and process.kind == "lrm" and process.generator is None and not process.node.can_start_lrm:
            self.disturb(process.node)  # it takes over no deadline
            self.schedule(RESTART_DELAY_S, self._start_round, process)
        elif process.alive:
            process.sleep = None
            process.generator = process.machine.run_round()
            self.proceed(process, self._send, process, None)

    def answer(self, process: SimProcess, answer: Any = None) -> None:
        if answer is not ANSWER_LATER:
            self.proceed(process, self._send, process, answer)

    def _send(self, process: SimProcess, answer: Any) -> None:
        """Send an answer to a process, and handle its requests until one has to wait for its answer."""
        assert process.generator is not None
        send = process.generator.send
        handle = self.handle
        root = process.root
        failing_requests = process.node.failing_requests
        while True:
            if process.request is not None:
                for observer in self.observers:
                    observer.on_answer(process, process.request, answer)
            try:
                request = process.request = send(answer)
            except StopIteration as end:
                process.request = None
                self.finish(process, end.value)
                return
            self.before_request(process, request)
            if not process.alive or not root.alive:
                return
            if root.paused:
                process.next_step = partial(self._handle_delayed, process, request)
                return
            if failing_requests and (process.kind, type(request)) in failing_requests:
                self._interrupt_round(process)
                return
            answer = handle(process, request)
            if answer is ANSWER_LATER:
                return

    def _handle_delayed(self, process: SimProcess, request: Request[Any]) -> None:
        self.answer(process, self.handle(process, request))

    def _interrupt_round(self, daemon: SimProcess) -> None:
        """Raise an exception in a daemon's host. As on a real node, only an LRM with an open watchdog continues."""
        self.disturb(daemon.node)
        if daemon.connection is None:
            self.kill(daemon)
            return
        try:
            raise RuntimeError("injected fault")
        except RuntimeError as problem:
            daemon.generator = daemon.machine.abandon_round(problem)
            daemon.request = None
        self._send(daemon, None)

    def finish(self, process: SimProcess, result: Any) -> None:
        if process.kind == "worker":
            process.node.end_thread(process)
            lrm = process.root
            is_cleanup = process.machine.state == "unknown"
            if is_cleanup or result.code == "stuck":
                result = replace(
                    result,
                    problem=Problem(
                        Reason(Cause.OTHER, "", "it could not be stopped"), self.now, is_cleanup=is_cleanup
                    ),
                )
            elif result.code in {"retry", "failed"} and process.machine.job.state == "started":
                result = replace(result, problem=Problem(Reason(Cause.OTHER, "", "timed out"), self.now))
            operations = self._get_operations(process)
            result = operations.finish(operations.add_holder(result))
            lrm.outcomes.append(result)
            self.checker.on_outcome(lrm, result)
            if lrm.sleep and lrm.sleep.is_ended_by(result):
                self.wake(lrm)
        elif process.kind == "replica":
            process.node.end_thread(process)
        elif process.kind == "mux":
            if not process.machine.is_finished:
                self._start_round(process)
        elif result is None:
            self.log_event(process.actor, "daemon_exit")
            self._remove_process(process)
            self._restart_later(process, self.rng.uniform(0.1, 5.0))
        else:
            self._sleep(process, result)

    def _sleep(self, process: SimProcess, sleep: Sleep) -> None:
        process.sleep = sleep
        if process.supervision.services:
            process.supervision.follow(process.machine.duties, [worker.machine.job for worker in process.node.workers])
        if process.kind == "lrm" and process.machine.quorate:
            self._report_prerequisites(process)
        delay_s = (sleep.until_s - self.read_clock(process.node)) / process.node.clock_rate
        if self.aligns_rounds:
            delay_s = min(delay_s, time_to_turn_s(process.machine, self.read_clock(process.node), self.now))
        self.schedule(max(0.0, delay_s), self._wake_if, process, sleep)
        has_result = any(sleep.is_ended_by_check(name, outcome) for name, (outcome, _) in process.check_results.items())
        if process.is_wake_pending or has_result or any(map(sleep.is_ended_by, process.outcomes)):
            self.wake(process)
        if not self.can_reach_store(process.node):
            return
        for key, document in self.find_store(process.node).documents.items():
            if document.revision > sleep.since and key.startswith(sleep.wake_on):
                self.wake(process)
                return

    def _report_prerequisites(self, lrm: SimProcess) -> None:
        """Publish the checks of the node, as a thread of a real LRM does after each round."""
        node = lrm.node
        duties = lrm.machine.duties
        if not (duties.resources and self.can_reach_store(node)) or node.store_refuses or node.store_is_full:
            return
        report: dict[str, Lack | str] = {}
        for sid, resource in duties.resources.items():
            report[checked_entry(sid)] = str(resource.version)
            if lack := self.services.lacks.get((node.name, sid)):
                report[sid] = lack
        key = PREREQUISITES_REPORT.key(node.name)
        if report != lrm.prerequisites or key in duties.status.obsolete_entries:
            lrm.prerequisites = report
            self.commit(None, Transact({}, {key: dump(report)}))  # not by a step of its table

    def wake(self, process: SimProcess) -> None:
        """End a process's sleep, or else its next one, after a random delay of up to 0.05 s."""
        process.is_wake_pending = process.sleep is None
        if (sleep := process.sleep) is not None:
            self.schedule(self.rng.uniform(0, 0.05), self._wake_if, process, sleep)

    def _wake_if(self, process: SimProcess, sleep: Sleep) -> None:
        if process.sleep is sleep:
            process.sleep = None
            self.proceed(process, self._start_round, process)

    # ------------------------------------------------------------------------------------------------------- store

    def find_store_problem(self) -> str:
        """Return why the members of the store have not converged, or "". By default, it has none."""
        return ""

    def can_reach_newest_store(self, node: Node) -> bool:
        """Whether the node reaches a store that no other one has superseded. By default, there is only one."""
        return self.can_reach_store(node)

    def needs_join(self, _: Node) -> bool:
        """Whether the machine can run services only after `hacore node join`. By default, none needs that."""
        return False

    def describe_store(self) -> object:
        """Return the part of their state that does not change while the cluster is idle."""
        return None
