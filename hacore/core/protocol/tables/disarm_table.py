"""The disarm table: releasing every watchdog of the cluster, and arming them again.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

THEORY = """
For work on the network an operator disarms the cluster: no watchdog may fire, so no service can be guarded, so hacore
must leave all services alone. Fencing, recovery and moves in progress (fence, recovery, migrate, relocate) are finished
first; nothing else begins. Then every service is frozen, each LRM publishes mode ``disarm`` with a new generation, the
freeze acknowledges that generation, and the LRM closes its watchdog and frees its lock. The master keeps its lock, so
that it can execute the command that arms the cluster again; it has no watchdog to close. Arming withdraws the request:
each LRM takes its lock, opens its watchdog and publishes ``active``, and the services thaw.
"""

DISARM_COMMAND = Fact("DISARM_COMMAND", FactSource.READ, "The command disarm is pending.")
ARM_COMMAND = Fact("ARM_COMMAND", FactSource.READ, "The command arm is pending.")
MOVE_OR_RECOVERY_PENDING = Fact(
    "MOVE_OR_RECOVERY_PENDING", FactSource.READ, "A service is in fence, recovery, migrate or relocate."
)
ALL_RELEASED = Fact(
    "ALL_RELEASED", FactSource.READ, "Every online node's LRM has published mode disarm, and its lock is free."
)

SET_REQUEST = Action("SET_REQUEST", Scope.LOCAL, "The manager status holds the disarm request with its mode.")
DROP_REQUEST = Action("DROP_REQUEST", Scope.LOCAL, "The manager status holds no disarm request.")

DISARM = Table(
    "disarm",
    THEORY,
    (
        State("armed", "The normal state: services are guarded."),
        State("deferred", "A disarm is requested; recoveries and moves in progress are finished first."),
        State("disarming", "Services are frozen, and LRMs release their watchdogs and locks."),
        State("disarmed", "No watchdog is armed anywhere."),
    ),
    (
        Row("disarm.armed.request", "armed", DISARM_COMMAND, "deferred", do=(SET_REQUEST,)),
        Row("disarm.armed.stay", "armed", ALWAYS, "armed"),
        Row("disarm.deferred.arm", "deferred", ARM_COMMAND, "armed", do=(DROP_REQUEST,)),
        Row("disarm.deferred.start", "deferred", ~MOVE_OR_RECOVERY_PENDING, "disarming"),
        Row("disarm.deferred.wait", "deferred", ALWAYS, "deferred"),
        Row("disarm.disarming.arm", "disarming", ARM_COMMAND, "armed", do=(DROP_REQUEST,)),
        Row(
            "disarm.disarming.defer", "disarming", MOVE_OR_RECOVERY_PENDING, "deferred", why="a node was lost meanwhile"
        ),
        Row("disarm.disarming.done", "disarming", ALL_RELEASED, "disarmed"),
        Row("disarm.disarming.wait", "disarming", ALWAYS, "disarming"),
        Row("disarm.disarmed.arm", "disarmed", ARM_COMMAND, "armed", do=(DROP_REQUEST,)),
        Row("disarm.disarmed.stay", "disarmed", ALWAYS, "disarmed"),
    ),
    assumptions=(~(DISARM_COMMAND & ARM_COMMAND),),
)
