"""Operators' commands: how the master executes those in the queue.

In a shutdown of the whole cluster, the master treats the services as disabled, in the reverse of their start order.
Their configuration does not change, and a disabled service is not recovered. So when the shutdown ends, each service
returns to its requested state on its node. The shutdown ends when hacore starts on any node, or by a command.

A live move is cancelled by a note in its record. Its request stays the same, and ends only with the answer of the
source's LRM, which may still be a success. The protocol allows any move to fail, so no table has a row for the note.
"""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS
from hacore.core.documents.instructions import (
    ArmCluster,
    BeginShutdown,
    CancelMove,
    CommandError,
    ConfirmOff,
    DisarmCluster,
    DrainNode,
    EndShutdown,
    FenceNode,
    MigrateService,
    MoveInstruction,
    RelocateService,
    ResumeNode,
    ServiceInstruction,
    StopService,
    append_command,
    list_instructions,
    parse_instruction,
)
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.manager import disarm_steps
from hacore.core.manager.placement.filters import APART
from hacore.core.manager.round_state import PendingCommand, RoundState
from hacore.core.manager.start_order import find_dependents, start_orders_of
from hacore.core.protocol.heartbeats import is_switched_off
from hacore.core.protocol.store_requests import Snapshot, Transact
from hacore.interlock.locks import agent_lock_key

_STOPPABLE_STATES = frozenset({"started", "request_stop", "migrate", "relocate", "freeze"})
_PAUSED = "the cluster is paused; run `hacore cluster resume` first"
_REPEAT_LATER = "repeat the command when `hacore status {sid}` shows it as running or stopped"
_REFUSALS_BY_STATE = {
    "new": "the nodes are checking where {sid} runs; " + _REPEAT_LATER,
    "request_start": "{sid} is about to start; " + _REPEAT_LATER,
    "request_start_balance": "{sid} is about to start; " + _REPEAT_LATER,
    "request_stop": "{sid} is being stopped or restarted; " + _REPEAT_LATER,
    "relocate": "{sid} is moving to {target}; " + _REPEAT_LATER,
    "migrate": "{sid} is moving to {target}; to end that move, run `hacore move {sid} --cancel`",
    "fence": "{sid} is being recovered from {node}; " + _REPEAT_LATER,
    "recovery": "{sid} is waiting for a node that can take it; `hacore why {sid}` shows what it lacks",
    "freeze": "{sid} is left alone until hacore manages it on {node} again; `hacore why {sid}` shows how to get there",
    "error": "{sid} could not be stopped, and may still run on {node}; fix the cause, and run `hacore stop {sid}`",
}
"""Why no row takes a command for a service in this state, and the way out."""
_OTHER_REFUSAL = "that is not possible for {sid} now; `hacore why {sid}` shows what it waits for"


def find_due_stops(round_state: RoundState) -> frozenset[str]:
    """Return the services that a shutdown of the cluster stops now. A failed stop or a lost node delays no other.

    A stop that has begun stays due; otherwise the service would start again while a later one is still being stopped.

    Afterwards a service waits for its node as long as after a reboot, because machines take different times to boot.
    """
    records = round_state.records
    observations = round_state.observations
    if not round_state.status.shutdown:
        awaited = observations.departed.intersection(round_state.status.awaited_nodes)
        stopped = {sid for sid, record in records.items() if record.node in awaited and record.state == "stopped"}
        return frozenset(
            sid for sid in round_state.resources.keys() & stopped if round_state.resources[sid].state == "started"
        )
    dependents = find_dependents(start_orders_of(round_state.snapshot))
    pending = {
        sid
        for sid, record in records.items()
        if record.state in _STOPPABLE_STATES and record.node in observations.online
    }
    waiting = {sid for sid in pending if not pending.isdisjoint(dependents.get(sid, ()))}
    return frozenset(sid for sid, record in records.items() if sid not in waiting or record.state == "request_stop")


def is_shutdown_requested(snapshot: Snapshot) -> bool:
    """Whether the cluster is shut down once the master has processed all commands."""
    for instruction in reversed(list_instructions(commands_of(snapshot).queue)):
        if isinstance(instruction, BeginShutdown | EndShutdown):
            return isinstance(instruction, BeginShutdown)
    return status_of(snapshot).shutdown


def end_shutdown(unchecked: Snapshot) -> Transact | None:
    """Return the transaction by which a node that starts ends a shutdown of the cluster; None if there is none."""
    snapshot = leave_out_invalid(unchecked)
    if not is_shutdown_requested(snapshot):
        return None
    queue = append_command(commands_of(snapshot), EndShutdown())
    return Transact({COMMANDS: unchecked[COMMANDS].revision}, {COMMANDS: dump(queue)})


def drain(round_state: RoundState) -> None:
    """Empty the queue: each command is executed, becomes pending for this round, or is refused."""
    for command in round_state.commands.queue:
        try:
            _handle(round_state, command)
        except ValueError as problem:
            round_state.refuse(command, str(problem))
    round_state.commands = Commands(round_state.commands.last_id, [])


def refuse_unhandled(round_state: RoundState) -> None:
    """Refuse the pending commands that no row has taken, because the state of the services does not allow them."""
    for pending in round_state.pending.values():
        round_state.leave_untaken(pending, _explain_refusal(round_state, pending.instruction))
    lost_nodes = round_state.status.find_nodes_with("fence")
    for node, command in round_state.fence_commands.items():
        if node in lost_nodes:
            round_state.add_event("fencing_requested", node=node)
        elif round_state.status.get_power_state(node) in {"on", "switched_on"}:  # otherwise it keeps the node off
            advice = f"to keep services away from it, run `hacore node drain {node}`"
            round_state.refuse(command, f"no service is guarded on {node}, so fencing would change nothing; {advice}")


def _explain_refusal(round_state: RoundState, instruction: ServiceInstruction) -> str:
    sid = instruction.sid
    record = round_state.records.get(sid)
    if record is None:
        return _explain_unmanaged(sid)
    if isinstance(instruction, MoveInstruction):
        rejections = round_state.placement.find_rejections(sid, [instruction.node], without=(APART,))
        if rejections:
            return f"{rejections[0].reason}; {rejections[0].filter.advice}"
    if round_state.status.disarm:
        return _PAUSED
    text = _REFUSALS_BY_STATE.get(record.state, _OTHER_REFUSAL)
    return text.format(sid=sid, node=record.node, target=record.target)


def _explain_unmanaged(sid: str) -> str:
    return f"{sid} is not managed; if you have just added it, repeat the command, and otherwise see `hacore status`"


def _handle(round_state: RoundState, command: Command) -> None:
    status = round_state.status
    instruction = parse_instruction(command.text)
    if isinstance(instruction, ServiceInstruction) and instruction.sid not in status.services:
        round_state.leave_untaken(PendingCommand(command, instruction), _explain_unmanaged(instruction.sid))
        return
    match instruction:
        case StopService():
            _set_pending(round_state, PendingCommand(command, instruction))
        case MigrateService() | RelocateService():
            _check_move(round_state, instruction)
            request_move(round_state, command, instruction)
        case CancelMove(sid):
            _cancel_move(round_state, sid)
        case DrainNode(node):
            _enable_maintenance(round_state, node)
        case ResumeNode(node):
            status.maintenance = [other for other in status.maintenance if other != node]
            round_state.release_moves(node)
            round_state.invalidate_nodes()
        case FenceNode(node):
            _request_fencing(round_state, command, node)
        case ConfirmOff(node, revision):
            _confirm_off(round_state, command, node, revision)
        case BeginShutdown() | EndShutdown():
            _set_shutdown(round_state, is_requested=isinstance(instruction, BeginShutdown))
        case _:
            _disarm_or_arm(round_state, instruction)


def _request_fencing(round_state: RoundState, command: Command, node: str) -> None:
    """Let the node count as lost in this round, even if it is online."""
    if node not in round_state.status.nodes:
        raise CommandError(f"{node} is not a node of this cluster; `hacore status` lists the nodes")
    _require_armed(round_state.status)
    round_state.fence_commands[node] = command
    round_state.fenced_by_operator.add(node)
    round_state.invalidate_nodes()


def _require_armed(status: Status) -> None:
    if status.disarm:
        raise CommandError(_PAUSED)


def _check_move(round_state: RoundState, move: MoveInstruction) -> None:
    if move.node in round_state.status.maintenance:
        raise CommandError(f"{move.node} gets no services until `hacore node resume {move.node}`")
    if round_state.node_state(move.node) != "online":
        raise CommandError(f"{move.node} is not online; see `hacore why {move.node}`, or choose another node")
    if round_state.records[move.sid].node == move.node:
        raise CommandError(f"{move.sid} is on {move.node} already; to restart it, run `hacore restart {move.sid}`")
    is_live = isinstance(move, MigrateService) and round_state.can_move_live(move.sid)
    if rejection := round_state.placement.find_certain_outage(move.sid, move.node, is_live=is_live):
        raise CommandError(f"{rejection.reason}; {rejection.filter.advice}")


def request_move(round_state: RoundState, command: Command, move: MoveInstruction) -> None:
    """Make a move of the service and its companions pending.

    Raises CommandError if a service that must be kept apart from this one uses the target.
    """
    if reason := APART.explain(round_state.placement, move.sid, move.node):
        raise CommandError(f"{reason}; move that service away first, or choose another node")
    for companion in round_state.rules.companions(move.sid):
        if companion in round_state.records and round_state.records[companion].node != move.node:
            own_move = replace(move, sid=companion)
            _set_pending(round_state, PendingCommand(replace(command, text=own_move.text), own_move))


def _set_pending(round_state: RoundState, pending: PendingCommand) -> None:
    """Make this the pending command of its service; an earlier one is refused."""
    sid = pending.instruction.sid
    if sid in round_state.pending:
        reason = f"another command to {sid} follows it, and counts instead; see `hacore history {sid}`"
        round_state.leave_untaken(round_state.pending[sid], reason)
    round_state.pending[sid] = pending


def _enable_maintenance(round_state: RoundState, node: str) -> None:
    if refusal := round_state.explain_no_maintenance(node):
        raise CommandError(f"{refusal}; `hacore status` lists the nodes")
    round_state.release_moves(node)
    if node not in round_state.status.maintenance:
        _require_armed(round_state.status)
        round_state.status.maintenance.append(node)
        round_state.invalidate_nodes()


def _confirm_off(round_state: RoundState, command: Command, node: str, revision: int) -> None:
    """Accept an operator's confirmation that a node is off.

    Like a device's answer, it is valid only while the node's lock is as it was when the operator confirmed.
    """
    advice = "make sure that it is off, and repeat the command when `hacore status` shows it as offline"
    if node not in round_state.observations.lost:
        raise CommandError(f"{node} was online a moment ago; {advice}")
    if round_state.snapshot[agent_lock_key(node)].revision != revision:
        raise CommandError(f"{node} has been running since it was confirmed to be off; {advice}")
    _require_armed(round_state.status)
    round_state.powered_off.add(node)
    is_from_takeover = command.queued_at_s is None and is_switched_off(round_state.snapshot, node)
    if not is_from_takeover:
        round_state.fenced_by_operator.add(node)
    round_state.invalidate_nodes()


def _cancel_move(round_state: RoundState, sid: str) -> None:
    """Cancel the live moves of the service and its companions, and the moves that were queued for them."""
    if round_state.records[sid].state == "relocate":
        advice = f"when it has arrived, run `hacore move {sid} {round_state.records[sid].node}`"
        raise CommandError(f"{sid} is being stopped for its move, and only a live move can be cancelled; {advice}")
    for companion in round_state.rules.companions(sid):
        if companion in round_state.pending and round_state.pending[companion].is_move:
            round_state.refuse(round_state.pending.pop(companion).command, "an operator has cancelled the move")
        round_state.cancel_move(companion, "an operator has requested that")


def cancel_futile_moves(round_state: RoundState) -> None:
    """Cancel the live moves whose target is lost, or whose service must stop."""
    for sid, record in round_state.records.items():
        if record.state != "migrate" or not round_state.is_managed(sid):
            continue
        must_stop = round_state.status.shutdown or round_state.resources[sid].state != "started"
        if round_state.node_condition(record.target).lost:
            round_state.cancel_move(sid, f"{record.target} has failed")
        elif must_stop and not record.is_cold_move:
            round_state.cancel_move(sid, "the service must stop")


def _set_shutdown(round_state: RoundState, *, is_requested: bool) -> None:
    """Begin or end a shutdown of the cluster."""
    # A shutdown arms the cluster, because frozen services would neither stop nor return.
    if is_requested and round_state.status.disarm:
        _disarm_or_arm(round_state, ArmCluster())
    if is_requested != round_state.status.shutdown:
        round_state.add_event("cluster_shutdown" if is_requested else "cluster_resumed")
        round_state.status.awaited_nodes = [] if is_requested else sorted(round_state.node_names)
    round_state.status.shutdown = is_requested


def forget_awaited_nodes(round_state: RoundState) -> None:
    """Wait no longer for the nodes that have returned after a shutdown of the cluster, or are overdue."""
    status = round_state.status
    observations = round_state.observations
    awaited = round_state.node_names.intersection(status.awaited_nodes)
    status.awaited_nodes = sorted(awaited - observations.online - observations.overdue)


def _disarm_or_arm(round_state: RoundState, instruction: DisarmCluster | ArmCluster) -> None:
    """Disarm or arm the cluster at once, so that later commands in the queue see the new state."""
    round_state.disarm_command = instruction
    disarm_steps.step(round_state)
    if round_state.disarm_command is instruction:
        round_state.disarm_command = None
        if isinstance(instruction, ArmCluster):
            raise CommandError("the cluster is not paused, so there is nothing to resume")
        raise CommandError("a pause was requested already; `hacore status` shows whether it has begun")
