"""The disarm table: releasing every watchdog of the cluster, and arming them again.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Table

THEORY = """
For work on the network an operator disarms the cluster: no watchdog may fire, so no service can be guarded, so hacore
must leave all services alone. Fencing, recovery and moves in progress (fence, recovery, migrate, relocate) are finished
first; nothing else begins. Then every service is frozen, each LRM publishes mode ``disarm`` with a new generation, the
freeze acknowledges that generation, and the LRM closes its watchdog and frees its lock. The master keeps its lock, so
that it can execute the command that arms the cluster again; it has no watchdog to close. Arming withdraws the request:
each LRM takes its lock, opens its watchdog and publishes ``active``, and the services thaw.
"""

DISARM_COMMAND = read_fact("DISARM_COMMAND", "The command disarm is pending.")
ARM_COMMAND = read_fact("ARM_COMMAND", "The command arm is pending.")
MOVE_OR_RECOVERY_PENDING = read_fact(
    "MOVE_OR_RECOVERY_PENDING", "A service is in fence, recovery, migrate or relocate."
)
ALL_RELEASED = read_fact("ALL_RELEASED", "Every online node's LRM has published mode disarm, and its lock is free.")

SET_REQUEST = local_action("SET_REQUEST", "The manager status holds the disarm request with its mode.")
DROP_REQUEST = local_action("DROP_REQUEST", "The manager status holds no disarm request.")

DISARM = Table(
    "disarm",
    THEORY,
    make_states(
        {
            "armed": "The normal state: services are guarded.",
            "deferred": "A disarm is requested; recoveries and moves in progress are finished first.",
            "disarming": "Services are frozen, and LRMs release their watchdogs and locks.",
            "disarmed": "No watchdog is armed anywhere.",
        }
    ),
    (
        state_row("disarm.armed.request", DISARM_COMMAND, "deferred", SET_REQUEST),
        state_row("disarm.armed.stay", ALWAYS, "armed"),
        state_row("disarm.deferred.arm", ARM_COMMAND, "armed", DROP_REQUEST),
        state_row("disarm.deferred.start", ~MOVE_OR_RECOVERY_PENDING, "disarming"),
        state_row("disarm.deferred.wait", ALWAYS, "deferred"),
        state_row("disarm.disarming.arm", ARM_COMMAND, "armed", DROP_REQUEST),
        state_row("disarm.disarming.defer", MOVE_OR_RECOVERY_PENDING, "deferred", why="a node was lost meanwhile"),
        state_row("disarm.disarming.done", ALL_RELEASED, "disarmed"),
        state_row("disarm.disarming.wait", ALWAYS, "disarming"),
        state_row("disarm.disarmed.arm", ARM_COMMAND, "armed", DROP_REQUEST),
        state_row("disarm.disarmed.stay", ALWAYS, "disarmed"),
    ),
    assumptions=(~(DISARM_COMMAND & ARM_COMMAND),),
)
