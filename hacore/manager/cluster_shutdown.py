"""The shutdown of the whole cluster: the master treats the services as disabled, in the reverse of their start order.

Their configuration does not change, and a disabled service is not recovered. So when the shutdown ends, each service
returns to its requested state on its node. The shutdown ends when hacore starts on any node, or by a command.
"""

from __future__ import annotations

from hacore.documents.schema import COMMANDS, commands_of, dump, status_of
from hacore.documents.validation import leave_out_invalid
from hacore.manager import commands
from hacore.manager.round_state import RoundState
from hacore.manager.start_order import find_dependents, start_orders_of
from hacore.protocol.requests import Snapshot, Transact

_STOPPABLE_STATES = frozenset({"started", "request_stop", "migrate", "relocate", "freeze"})


def find_due_stops(round_state: RoundState) -> frozenset[str]:
    """Return the services that a shutdown of the cluster stops now. A failed stop or a lost node delays no other.

    A stop that has begun stays due; otherwise the service would start again while a later one is still being stopped.

    Afterwards a service waits for its node as long as after a reboot, because machines take different times to boot.
    """
    records, observations = round_state.status.services, round_state.observations
    if not round_state.status.shutdown:
        awaited = observations.departed - observations.overdue
        return frozenset(
            sid
            for sid, resource in (round_state.resources.items() if awaited else ())
            if (record := records.get(sid))
            and (resource.state, record.state) == ("started", "stopped")
            and record.node in awaited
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
    texts = (command.text for command in commands_of(snapshot).queue)
    queued = [text for text in texts if text in {"shutdown-cluster", "resume-cluster"}]
    return queued[-1] == "shutdown-cluster" if queued else status_of(snapshot).shutdown


def end_shutdown(unchecked: Snapshot) -> Transact | None:
    """Return the transaction by which a node that starts ends a shutdown of the cluster; None if there is none."""
    snapshot = leave_out_invalid(unchecked)
    if not is_shutdown_requested(snapshot):
        return None
    queue = commands.append(commands_of(snapshot), "resume-cluster")
    return Transact({COMMANDS: unchecked[COMMANDS].revision}, {COMMANDS: dump(queue)})
