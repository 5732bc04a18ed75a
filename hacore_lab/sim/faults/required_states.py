"""The state that each kind of fault must reach. A kind that never gets there tests nothing, and still passes.

`quick_boot` once did that: the node was offline before it had booted, so no run depended on its report from before the
boot. ``tests/simulation/simulator/test_required_states.py`` fails if a kind has no state here, or does not reach it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.generation import generation_of
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.progress import progress_key
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore_lab.sim.faults.fault_actions import EXTRA_SIDS
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.faults.local_faults import CROWD
from hacore_lab.sim.node_state import Node, SimProcess

SAMPLE_INTERVAL_S = 0.5


class Moment:
    """A cluster during a run, and the rows that have fired until then."""

    def __init__(self, run: FaultRun, rows: set[str]) -> None:
        self.run = run
        self.rows = rows
        self.sim: Any = run.sim
        self.nodes: Collection[Any] = run.sim.nodes.values()
        """In runs of members, they are machines, and ``sim`` is their simulator."""

    @cached_property
    def view(self) -> ClusterView:
        return self.run.operation.read_view()

    def list_daemons(self, kind: str, state: str) -> list[SimProcess]:
        """Return the daemons of this kind that are in this public state."""
        daemons = [node.daemons[kind] for node in self.nodes if kind in node.daemons]
        return [daemon for daemon in daemons if daemon.machine.public_state == state]


class RequiredState(NamedTuple):
    """A state of a cluster. The text continues "a run in which ..."."""

    text: str
    holds: Callable[[Moment], bool]
    partners: tuple[str, ...] = ()
    """The kinds without which the fault has no effect: a start that would fail needs a reason to start."""

    def needing(self, *partners: str) -> RequiredState:
        return self._replace(partners=partners)


class _ReachedError(Exception):
    """Ends a run that has reached its state."""


class _StateWatch:
    """Observes a run, and raises _ReachedError when the state holds."""

    def __init__(self, run: FaultRun, state: RequiredState) -> None:
        self._run = run
        self._state = state
        self._rows: set[str] = set()
        self._next_sample_s = 0.0

    def on_answer(self, _process: SimProcess, request: Request[Any], _answer: Any) -> None:
        if type(request) is not RowFired:
            return
        self._rows.add(request.row)
        self._rows.update(decision.row for decision in request.decisions)
        if self._run.sim.now >= self._next_sample_s:
            self._next_sample_s = self._run.sim.now + SAMPLE_INTERVAL_S
            if self._state.holds(Moment(self._run, self._rows)):
                raise _ReachedError

    def on_daemon_started(self, _process: SimProcess) -> None:
        """Do nothing, because the next sample shows the new daemon."""

    def on_node_off(self, _node: Node, _reason: str) -> None:
        """Do nothing, because the next sample shows that the node is off."""


def is_reached(run: FaultRun, state: RequiredState) -> bool:
    """Run until the state holds, and return whether it did. Raises ViolationError."""
    run.sim.observers.append(_StateWatch(run, state))
    try:
        run.run(converge=False)
    except _ReachedError:
        return True
    return False


# ------------------------------------------------------------------------------------------------------------- states


def _fires(row: str) -> RequiredState:
    return RequiredState(f"the row {row} fires", lambda moment: row in moment.rows)


def _warns(code: WarningCode) -> RequiredState:
    def holds(moment: Moment) -> bool:
        return any(condition.code is code for condition in list_findings(moment.view))

    return RequiredState(f"`hacore why` reports {code}", holds)


def _spares(reason: str) -> RequiredState:
    def holds(moment: Moment) -> bool:
        status = moment.view.manager
        reasons = [*status.spared.values(), *(stuck.obstacle for stuck in status.stuck.values())]
        return any(reason in text for text in reasons)

    return RequiredState(f"the master does not fence a faulty node, for a reason with '{reason}'", holds)


def _on_a_node(text: str, holds: Callable[[Any], object]) -> RequiredState:
    return RequiredState(text, lambda moment: any(map(holds, moment.nodes)))


def _for_a_service(text: str, holds: Callable[[Any], object]) -> RequiredState:
    """``holds`` gets the status of each service."""
    return RequiredState(text, lambda moment: any(map(holds, moment.view.services.values())))


def _has_fenced_node_found_off(moment: Moment) -> bool:
    was_found = any(entry["event"] == "found_off" for entry in moment.sim.events.entries)
    return was_found and "crm.master.fence_powered_off" in moment.rows


def _has_superseded_writer(moment: Moment) -> bool:
    master = moment.run.operation.find_master()
    return any(crm.paused and crm.node.name != master for crm in moment.list_daemons("crm", "master"))


def _asks_unreachable_peer(moment: Moment) -> bool:
    return any(lrm.node.unreachable_peers for lrm in moment.list_daemons("lrm", "lost_agent_lock"))


def _has_cancelled_move(moment: Moment) -> bool:
    return any(record.cancellation for record in moment.view.manager.services.values())


def _has_second_fault(moment: Moment) -> bool:
    return any(fault.name.endswith(" second") for fault in moment.run.injector.faults)


def _runs_added_service(moment: Moment) -> bool:
    return any(map(moment.view.is_running, EXTRA_SIDS))


def _evacuates_node(moment: Moment) -> bool:
    return any(stuck.leaving and not stuck.obstacle for stuck in moment.view.manager.stuck.values())


def _list_rebooted_homes(moment: Moment) -> list[str]:
    """Return the online nodes whose services count as running, although the last report is from an earlier boot."""
    view = moment.view
    homes = {record.node for record in view.manager.services.values() if record.running}
    online = filter(view.is_online, sorted(homes)) if view.has_master else ()
    return [node for node in online if not is_from_this_boot(view.snapshot, lrm_key(node), node)]


def _has_old_report_of_stalled_lrm(moment: Moment) -> bool:
    return any(moment.view.is_stalled(node, "lrm") for node in _list_rebooted_homes(moment))


def _has_old_report_of_absent_lrm(moment: Moment) -> bool:
    """Whether such a node has a heartbeat, and its LRM has neither run since the boot nor is overdue yet."""
    snapshot = moment.view.snapshot
    for node in _list_rebooted_homes(moment):
        has_lrm_run = is_from_this_boot(snapshot, progress_key(node, "lrm"), node)
        has_heartbeat = is_from_this_boot(snapshot, heartbeat_key(node), node)
        if has_heartbeat and not (has_lrm_run or moment.view.is_stalled(node, "lrm")):
            return True
    return False


def _serves_new_generation(moment: Moment) -> bool:
    return generation_of(moment.view.snapshot).number > 0 and moment.view.has_master


def _awaits_nodes_after_restore(moment: Moment) -> bool:
    is_restored = max(machine.authority for machine in moment.nodes) > min(it.authority for it in moment.nodes)
    return is_restored and _serves_new_generation(moment) and bool(moment.view.absent_nodes)


def _has_learner(moment: Moment) -> bool:
    return any(member.is_learner for member in moment.sim.newest_log.state.members.values())


def _has_become_pair(moment: Moment) -> bool:
    return moment.view.is_pair and not moment.sim.is_pair


def _waits_for_device(moment: Moment) -> bool:
    lacks_device = any(not (machine.has_device or moment.sim.can_reach_store(machine)) for machine in moment.nodes)
    return lacks_device and "takeover.suspecting.wait" in moment.rows


def _has_crashed(moment: Moment) -> bool:
    return any(fault.name == "crash" for fault in moment.run.injector.faults)


def _rests_after_takeover(moment: Moment) -> bool:
    has_rested = any(fault.text == "the faults rest" for fault in moment.run.injector.faults[-2:])
    return has_rested and any(machine.powered and machine.is_alone for machine in moment.nodes)


def _takes_over(text: str, holds: Callable[[Any], object]) -> RequiredState:
    def is_taking_over(moment: Moment) -> bool:
        return "takeover.switched.continue" in moment.rows and any(map(holds, moment.nodes))

    return RequiredState(f"a machine takes over {text}", is_taking_over)


_RECOVERED = RequiredState("a master works on a recovered store", _serves_new_generation)
_RESTORED = RequiredState("a master works on a restored store, which lacks nodes", _awaits_nodes_after_restore)
_JOINS = RequiredState("a machine joins the store as a learner", _has_learner)
_BECOMES_PAIR = RequiredState("three machines become a pair", _has_become_pair)
_TAKES_OVER = _takes_over("from one that has lost its power", lambda machine: not machine.powered)
_TAKES_OVER_CUT = _takes_over("while a link is cut", lambda machine: machine.unreachable_peers or machine.cut_off)

# -------------------------------------------------------------------------------------------------------------- kinds

RANDOM_KINDS: Mapping[str, RequiredState] = {
    "pause": _fires("lrm.active.deadline_passed"),
    "pause_node": _fires("service.fence.fenced"),
    "pause_writer": RequiredState("a master is superseded just before its write", _has_superseded_writer).needing(
        "relocate"
    ),
    "kill": _fires("lrm.wait.resumed"),
    "cut": _fires("lrm.lost.kill"),
    "lost_answers": _fires("lrm.lost.extended"),
    "cut_all": _fires("lrm.lost.give_up"),
    "partition": RequiredState("an LRM without the store lacks a peer", _asks_unreachable_peer).needing("outage"),
    "no_store": _fires("crm.standby.refuse_lease"),
    "outage": _fires("lrm.lost.extended"),
    "quota": _fires("lrm.lost.not_regained"),
    "refusal": _fires("lrm.lost.extended"),
    "power": RequiredState("a node that was found off is fenced by its device", _has_fenced_node_found_off),
    "shutdown": _warns(WarningCode.STOPPED_FOR_REBOOT),
    "update": _fires("service.freeze.thaw"),
    "failing": _fires("service.started.start_elsewhere").needing("relocate"),
    "stuck": _fires("worker.cleaning.stuck"),
    "hanging": _for_a_service("a slow start or stop is shown", lambda service: service.action).needing("relocate"),
    "crash": _fires("worker.begin.repair"),
    "migrate": _fires("service.migrate.done"),
    "relocate": _fires("service.relocate.done"),
    "stop": _fires("service.started.command_stop"),
    "request": _fires("service.stopped.start"),
    "maintenance": _fires("lrm.maintenance.emptied"),
    "disarm": _fires("disarm.disarming.done"),
    "policy": _fires("service.request_start.balance").needing("request"),
    "configure": RequiredState("a service that was added runs", _runs_added_service),
    "shared_storage": _on_a_node("a kill leaves a write pending", lambda node: node.pending_writes).needing("cut"),
    "uncontained": _on_a_node("a service survives its kill", lambda node: node.survivors).needing("cut"),
    "copy": _warns(WarningCode.SECOND_COPY_ENDED),
    "lock": _fires("worker.begin.busy").needing("relocate"),
    "upgrade": _fires("worker.begin.busy"),
    "hung": _warns(WarningCode.SERVICE_UNHEALTHY),
    "node_check": _fires("service.started.move"),
    "replica_link": _fires("replica.claiming.write"),
    "replica_disk": _fires("replica.inspecting.diskless"),
    "replica_primary": _fires("replica.begin.unread"),
    "cluster_shutdown": _fires("service.request_stop.done"),
    "dead": _fires("service.fence.fenced"),
    "isolated": _fires("lrm.lost.give_up"),
    "no_watchdog": _fires("watchdog.opening.fail").needing("power"),
    "no_lrm": _warns(WarningCode.NODE_DEFECTIVE).needing("update"),
    "hanging_disk": _warns(WarningCode.NODE_HANGING),
    "hanging_job": _warns(WarningCode.NODE_HANGING),
    "unstoppable": _warns(WarningCode.SERVICE_ERROR).needing("stop"),
    "unrelated_mount": _warns(WarningCode.SIDE_EFFECT).needing("relocate"),
    "leak": _warns(WarningCode.SIDE_EFFECT).needing("relocate"),
    "dead_container": _fires("service.started.found_down"),
    "container_copy": _warns(WarningCode.SECOND_COPY_ENDED),
    "silent_engine": _warns(WarningCode.HOLD_UNKNOWN).needing("container_copy"),
    "wrong_hold": _warns(WarningCode.HOLD_MISSING),
    "stalled_move": _fires("service.migrate.failed"),
    "cancel_move": RequiredState("a move is cancelled", _has_cancelled_move).needing("migrate"),
    "missing_image": _warns(WarningCode.STANDBY_NOT_READY),
    "bad_monitor": _for_a_service("a monitor fails", lambda service: service.unmonitored == "monitor fails"),
    "bad_start": _warns(WarningCode.STANDBY_NOT_READY).needing("relocate"),
    "bad_stop": _fires("worker.stopping.stuck").needing("relocate"),
    "crash_loop": _warns(WarningCode.CRASH_LOOP),
    "exclusive": _warns(WarningCode.SERVICE_CONFLICT),
    "prefer": _fires("service.started.move"),
    "avoid": _fires("service.started.move"),
    "together": _fires("service.started.move"),
    "apart": _fires("service.started.move_live"),
    "spread": _fires("service.started.move_live"),
    "order": _warns(WarningCode.WAITS_FOR_SERVICE).needing("request"),
    "requires": _fires("service.started.stop").needing("crash"),
    "check": _warns(WarningCode.NEED_UNMET),
    "health": _for_a_service("a service passes its check", lambda service: service.health == "healthy"),
    "memory": _warns(WarningCode.NODE_OVERCOMMITTED),
    "balance": _fires("service.started.migrate").needing("memory"),
    "service_setting": _fires("service.started.stop"),
    "cluster_setting": _fires("service.request_start.balance").needing("request"),
    "group": _fires("worker.repairing.up"),
    "apply": _fires("worker.begin.restart"),
    "restart": _fires("worker.stopping.restart"),
    "fence": _fires("lrm.active.fenced"),
    "reload": _fires("service.freeze.thaw"),
    "timing": _fires("service.freeze.thaw"),
    "member": _fires("node.gone.online"),
    "outside_move": _fires("service.started.follow"),
    "unknown_holder": _fires("service.recovery.registered"),
    "removed_move": _fires("worker.begin.wrong_node"),
    "pair": RequiredState("both faults of a pair have happened", _has_second_fault).needing("relocate"),
}
"""The kinds of `hacore sim faults --kind`."""

LOCAL_KINDS: Mapping[str, RequiredState] = {
    "crash_loop": _warns(WarningCode.CRASH_LOOP),
    "crash_loop_apart": _warns(WarningCode.RULE_UNMET),
    "start_here": _fires("service.started.start_elsewhere"),
    "start_everywhere": _fires("service.started.retry"),
    "refusing_standby": _warns(WarningCode.STANDBY_NOT_READY),
    "second_fault": _fires("service.started.start_elsewhere"),
    "late_standby": _fires("service.started.retry"),
    "unreported_repair": _fires("service.started.start_elsewhere"),
    "failback": _warns(WarningCode.RETURN_DELAYED),
    "monitor": _for_a_service("a monitor fails", lambda service: service.unmonitored == "monitor fails"),
    "stop": _fires("worker.cleaning.stuck"),
    "stuck_beside_others": RequiredState("healthy services leave a node before its fencing", _evacuates_node),
    "stuck_beside_pinned": _spares("ct:pinned"),
    "stuck_everywhere": _spares("the same fault"),
    "stuck_without_spare": _spares("quorum"),
    "drain": _warns(WarningCode.MOVE_FAILED),
    "dependent_stop": _fires("service.request_stop.retry"),
    "unhealthy": _warns(WarningCode.SERVICE_UNHEALTHY),
    "companion": _for_a_service("the companion has a problem", lambda service: service.problem and not service.members),
    "crowd": _on_a_node("sick services have a worker each", lambda node: len(node.workers) >= CROWD),
    "hang": _fires("lrm.active.fenced"),
    "shared_hang": _spares("the same fault"),
    "hang_without_spare": _spares("quorum"),
    "hanging_mount": _on_a_node("a restart skips the flush", lambda node: node.has_hanging_mount and node.unflushed),
    "exception": _warns(WarningCode.NODE_DEFECTIVE),
    "bad_boot": RequiredState("a node is back without its LRM and its services", _has_old_report_of_stalled_lrm),
    "quick_boot": RequiredState("only the boot makes an LRM's report outdated", _has_old_report_of_absent_lrm),
    "blocked_worker": _warns(WarningCode.REPORT_OUTDATED),
}
"""Those of :mod:`hacore_lab.sim.faults.local_faults`."""

MEMBER_KINDS: Mapping[str, RequiredState] = {
    "power_loss": _TAKES_OVER,
    "cut_link": _TAKES_OVER_CUT,
    "late_repair": _fires("takeover.held.returned"),
    "switch_outage": _fires("takeover.watching.suspect"),
    "stalled_disk": _takes_over("from one whose disk stalls", lambda machine: machine.is_stalled),
    "full_disk": _takes_over("from one whose disk is full", lambda machine: machine.is_full),
    "slow_reboot": _fires("takeover.departed.restore"),
    "both_reboot": _fires("takeover.leaving.stay"),
    "lost_during_reboot": _fires("takeover.watching.recover_old"),
    "lost_with_device": _fires("takeover.watching.recover"),
    "lone_boot": _fires("takeover.watching.recover_old"),
    "lost_data": _JOINS,
    "lost_all": _RESTORED,
    "new_addresses": _RECOVERED,
    "lost_majority": _RECOVERED,
    "shape_change": _BECOMES_PAIR,
}
"""Those of :mod:`hacore_lab.sim.faults.member_faults`."""

STEP_KINDS: Mapping[str, RequiredState] = {
    "power_loss": _TAKES_OVER,
    "power_blip": _fires("lrm.lost.no_quorum"),
    "boot": _fires("takeover.watching.rejoin").needing("power_loss"),
    "reboot": _fires("takeover.departed.restore"),
    "shutdown": _fires("takeover.departed.restore"),
    "cut": _TAKES_OVER_CUT,
    "switch_outage": _fires("takeover.watching.suspect"),
    "device": RequiredState("a takeover waits for a device", _waits_for_device).needing("cut"),
    "disk": _takes_over("from one whose disk fails", lambda machine: not machine.has_working_disk).needing("rest"),
    "repair": _fires("takeover.watching.rejoin").needing("cut", "boot"),
    "kill": _fires("lrm.lost.no_quorum"),
    "crash": RequiredState("a step of a takeover is interrupted", _has_crashed).needing("power_loss"),
    "rest": RequiredState("the faults rest after a takeover", _rests_after_takeover).needing("power_loss"),
    "recover": _RECOVERED,
    "join": _JOINS.needing("recover", "boot", "rest"),
    "restore": _RESTORED,
    "shape": _BECOMES_PAIR,
}
"""The steps of :mod:`hacore_lab.sim.faults.member_sequences`."""
