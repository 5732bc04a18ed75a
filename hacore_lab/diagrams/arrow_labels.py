"""The label of each arrow in an overview: a phrase that is listed here, or else the names of the arrow's rows.

A phrase is listed under all the rows of its arrow. If the arrow gains or loses a row, the phrase no longer applies, and
a test reports it.
"""

from __future__ import annotations

from collections.abc import Sequence

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Row, Table
from model_check.report.changed_rows import find_changes

PHRASES = {
    "crm": {
        "wait.follow wait.lost_election": "another node is master",
        "wait.elected": "elected",
        "standby.depart standby.no_quorum standby.not_eligible": "no longer eligible",
        "standby.elected": "wins the manager lock",
        "master.depart master.retire": "releases the lock",
        "master.unconfirmed": "renewal not confirmed",
        "lost.forget": "forgets its state",
    },
    "lrm": {
        "wait.resumed": "inherits a deadline",
        "wait.maintenance": "maintenance requested",
        "wait.granted": "lock granted",
        "active.fenced active.unconfirmed active.deadline_passed active.marked active.stops_failed": (
            "lock lost or given up"
        ),
        "active.maintain": "drain",
        "active.release": "releases the lock",
        "maintenance.fenced maintenance.unconfirmed maintenance.deadline_passed maintenance.marked": (
            "lock lost or given up"
        ),
        "maintenance.over": "drain is over",
        "empty.over": "ends without a lock",
        "lost.regained": "lock regained",
        "lost.release": "services ended, lock released",
    },
    "gate": {
        "settled.due": "job due or running",
        "due.working": "job runs already",
        "due.settled": "no job due",
        "due.second_copy due.failed_stop due.locked due.next_round": "second copy, lock or failure",
        "due.shutdown due.ready": "no obstacle",
        "due.search due.start_order due.new_check": "start must wait",
        "due.not_owned due.failing_check due.crashed due.failed due.dependents due.target": "job must wait",
        "ready.begun": "worker begins",
        "ready.again": "examine again",
        "working.ended": "job ends",
        "blocked.again": "examine again",
        "delayed.check": "check due",
        "delayed.hold": "no check due",
        "held.again": "examine again",
    },
    "service": {
        "new.start": "guarded",
        "request_start.balance": "better node",
        "request_start_balance.done request_start_balance.failed": "LRM answers",
        "started.lost started.fence": "node lost, or service stuck",
        "started.disarm started.freeze": "LRM restart, or disarm",
        "started.stop started.command_stop": "stop",
        "started.migrate started.drain_live started.move_live": "move live",
        "started.relocate started.start_elsewhere started.drain started.move": "move",
        "request_stop.done": "stop done",
        "request_stop.stuck request_stop.failed": "stop failed",
        "migrate.done": "arrived",
        "relocate.done relocate.failed": "LRM answers",
        "fence.fenced": "master has the node's lock",
        "recovery.start": "new node found",
    },
    "node": {
        "unknown.fence unknown.free_record": "a service needs fencing",
        "unknown.maintenance": "seen, in maintenance",
        "unknown.online": "seen online",
        "unknown.gone": "no longer a member",
        "online.fence": "a service needs fencing",
        "online.maintenance": "drain",
        "online.lost": "no heartbeat",
        "maintenance.fence": "a service needs fencing",
        "maintenance.back": "drain is over",
        "maintenance.lost": "no heartbeat",
        "fence.done": "fenced; lock freed",
        "gone.fence": "a service needs fencing",
        "gone.online": "joins again",
        "gone.forget": "absent for long",
    },
    "disarm": {
        "armed.request": "disarm command",
        "deferred.arm": "arm command",
        "deferred.start": "no move or recovery left",
        "disarming.arm": "arm command",
        "disarming.defer": "move or recovery",
        "disarming.done": "all LRMs have released",
        "disarmed.arm": "arm command",
    },
    "power": {
        "on.cut": "power is cut",
        "on.command": "operator fences",
        "commanded.done": "fencing ends",
        "off.back": "node returns",
        "off.command": "operator fences",
        "off.commanded off.removed off.left_behind off.unwanted off.no_devices off.repeated": "must stay off",
        "off.switch_on": "failover done",
        "kept_off.back": "node returns",
        "kept_off.command": "operator fences",
        "switched_on.back": "node returns",
        "switched_on.cut": "power is cut",
    },
    "worker": {
        "begin.error begin.guard begin.running begin.arrived begin.idle": "nothing to do",
        "begin.wrong_node": "not assigned here",
        "begin.hold_repair begin.repair": "repair members",
        "begin.clean_up begin.clean_up_to_move begin.flush_to_move": "clean up",
        "begin.restart begin.stop begin.hand_over begin.flush": "stop or flush",
        "begin.pinned begin.ignore": "stays here",
        "begin.move": "move live",
        "starting.busy": "locked",
        "starting.undo": "broken",
        "starting.up": "runs",
        "stopping.busy": "locked",
        "stopping.stuck": "stop failed",
        "stopping.restart": "for a restart",
        "stopping.send": "send data",
        "moving.stuck": "move failed",
        "repairing.up": "runs",
        "cleaning.hold_start": "start withheld",
        "cleaning.send": "send data",
        "cleaning.down": "no start wanted",
        "undoing.stuck": "stop failed",
        "undoing.retry": "tries left",
        "undoing.failed": "gives up",
    },
    "part": {
        "unknown.absent": "seen absent",
        "stopped.start stopped.restore": "start",
        "launching.done": "start done",
        "launching.failed": "fails",
        "starting.up": "seen running",
        "running.failed": "fails",
        "failed.stop failed.clear": "stop",
        "stopping.done": "stop done",
        "stopping.failed": "fails",
        "stuck.stop stuck.clear": "retry",
    },
    "copy": {
        "searching.found": "service runs here",
        "found.unmanaged found.belongs_here": "no second copy",
        "found.stop": "second copy",
        "stopping.done stopping.stuck": "stopped or stuck",
    },
    "replica": {
        "begin.unread": "record unreadable",
        "begin.outdated": "node is outdated",
        "inspecting.accurate inspecting.diskless inspecting.idle": "nothing to record",
        "inspecting.connected": "peer is up to date",
        "inspecting.alone": "writes alone",
        "recording.write": "record the disks",
        "claiming.foreign": "needed elsewhere",
        "claiming.write": "write the claim",
    },
    "takeover": {
        "watching.leave": "shutdown",
        "watching.force": "decision is recorded",
        "watching.recover": "recover",
        "watching.recover_old": "recover, outdated",
        "watching.alone": "booted alone",
        "watching.suspect": "peer failed",
        "suspecting.hold": "stop member",
        "held.continue": "switch peer off",
        "switched.continue switched.failed": "decide, or fail",
        "alone.resume alone.wait": "resume or wait",
        "stopped.continue": "stop member",
        "recovering.decide recovering.refuse": "decide, or refuse",
        "forced.continue": "confirm others off",
        "confirmed.continue": "stop member",
        "closing.continue closing.failed": "done or failed",
        "leaving.forget": "vote is spare",
        "forgotten.continue": "copy data",
        "copied.continue": "move leader",
        "following.continue": "remove member",
        "removed.continue": "end claim",
        "departed.restore": "restore the copy",
    },
    "watchdog": {
        "closed.resume": "inherits clients",
        "closed.open": "first client",
        "opening.admit": "hardware is open",
        "opening.fail": "refused",
        "armed.fed_late armed.expire": "a deadline passes",
        "armed.close": "last client closes",
        "closing.done": "client removed",
    },
    "lease": {
        "unknown.inherited": "inherits a deadline",
        "clear.fed": "deadline accepted",
        "clear.kill": "kill all",
        "resumed.fed": "deadline accepted",
        "resumed.kill": "kill all",
        "resumed.close": "close watchdog",
        "guarding.kill": "kill all",
        "guarding.close": "close watchdog",
        "killing.killed": "kill verified",
    },
    "lock": {
        "free.take": "node takes it",
        "free.fence": "master takes it",
        "held.release": "node releases it",
        "held.fence": "expired, or node is off",
        "fencing.unfence": "master frees it",
    },
    "owner": {
        "absent.reserve": "managed",
        "free.forget": "unmanaged",
        "free.take free.place": "taken, or placed",
        "guarded.pass_on guarded.freeze": "moved live, or frozen",
        "guarded.release": "ended, or node fenced or off",
        "guarded.forget": "unmanaged",
        "frozen.forget": "unmanaged",
        "frozen.release": "ended, or node off",
        "frozen.overrule frozen.guard": "a node guards it",
    },
    "hold": {
        "free.take": "a service takes it",
        "taken.release taken.lapse": "released, or holder ended",
    },
}
"""By table, and by the ids of an arrow's rows without the table's name."""


def label_arrow(table: Table, rows: Sequence[Row]) -> str:
    """Return the label of the arrow that stands for ``rows``."""
    phrase = PHRASES.get(table.name, {}).get(" ".join(row.id.partition(".")[2] for row in rows))
    # A row fires only if the rows before it do not, so a change of any row of the state can make a phrase false.
    if phrase and table.public_names[rows[0].state] not in _find_changed_states(table):
        return phrase
    return join_row_names(rows).replace("_", " ")


def join_row_names(rows: Sequence[Row]) -> str:
    """Return the last parts of the rows' ids, each once."""
    return ", ".join(dict.fromkeys(row.id.rpartition(".")[2] for row in rows))


def _find_changed_states(table: Table) -> set[str]:
    """Return the states, without their phases, in which a variant has added, changed or removed a row."""
    changes = find_changes(table)
    versions = (table, TABLES[table.name])
    return {version.public_names[row.state] for version in versions for row in version.rows if row.id in changes}
