"""Example of an incompatible version: its tables are safe by themselves, but not beside hacore's own.

A restarted LRM publishes mode ``active`` at once, before it has its lock and watchdog, so operators see earlier that it
is back. The master of this version allows for that: it thaws a frozen service into state ``new``, in which the service
is left alone until an LRM with lock and watchdog has reported on it. hacore's own master, however, relies on mode
``active`` to mean that the LRM guards its services.

    hacore protocol check --upgrade docs/examples/early_active.py
"""

from msgspec.structs import replace

from hacore.core.protocol.table import Row
from hacore.core.protocol.tables.lrm_table import FROZEN_SERVICES, LRM, MODE_ACTIVE, SET_MODE_ACTIVE
from hacore.core.protocol.tables.service_table import DISARMING, LRM_GUARDS, SERVICE

PUBLISH_ACTIVE = Row(
    "lrm.wait.set_mode_active",
    "wait_for_agent_lock",
    FROZEN_SERVICES & ~MODE_ACTIVE,
    "wait.publishing",
    do=(SET_MODE_ACTIVE,),
)
THAW = Row("service.freeze.thaw", "freeze", LRM_GUARDS & ~DISARMING, "new")

before = [row.id for row in LRM.rows].index("lrm.wait.needed")
TABLES = {
    "lrm": replace(LRM, rows=(*LRM.rows[:before], PUBLISH_ACTIVE, *LRM.rows[before:])),
    "service": replace(
        SERVICE,
        rows=tuple(THAW if row.id == THAW.id else row for row in SERVICE.rows if row.id != "service.freeze.thaw_stop"),
    ),
}
