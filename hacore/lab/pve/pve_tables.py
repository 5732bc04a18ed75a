"""The tables and timing of Proxmox VE HA: hacore's tables with all substitutions."""

from __future__ import annotations

from hacore.lab.pve.lrm_rows import LRM_SUBSTITUTIONS, WORKER_SUBSTITUTIONS
from hacore.lab.pve.master_rows import MANAGER_SUBSTITUTIONS, SERVICE_SUBSTITUTIONS
from hacore.lab.pve.substitution import apply_substitutions
from hacore.protocol.catalog import TABLES
from hacore.protocol.durations import Timing

SUBSTITUTIONS = (*LRM_SUBSTITUTIONS, *WORKER_SUBSTITUTIONS, *MANAGER_SUBSTITUTIONS, *SERVICE_SUBSTITUTIONS)
"""Everything that Proxmox VE HA does differently."""

SUBSTITUTIONS_BY_NAME = {substitution.name: substitution for substitution in SUBSTITUTIONS}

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
