"""The tables, durations and names of Proxmox VE HA."""

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from model_check.pve_rows.pve_tables import SUBSTITUTIONS
from model_check.pve_rows.substitution import apply_substitutions

PVE_TABLES = apply_substitutions(TABLES, *SUBSTITUTIONS)
"""All tables of the variant, by name."""


def pve_timing(loop_s: float) -> Timing:
    """The durations of Proxmox VE HA, for rounds of ``loop_s``.

    Its watchdog resets the node at once. Its deadlines count from the keep-alive, not from the sending of the renewal;
    that is harmless here, because its locks expire only after 120 s.
    """
    return Timing(
        round_s=loop_s,
        call_timeout_s=0.01,
        hardware_s=0.01,
        margin_s=0.0,
        drift=0.0,
        monitor_s=1.0,
        watchdog_s=60.0,
        lock_ttl_s=121.0,
        offline_s=loop_s + 1,
        offline_delay_s=60.0,
        failback_delay_s=0.0,
    )


PVE_STATE_NAMES = {"standby": "slave"}
"""States with another name in Proxmox VE HA. Scenarios, and the events compared with them, use its names."""
