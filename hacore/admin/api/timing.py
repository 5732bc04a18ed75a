"""Reports the timeouts of a cluster, and previews others."""

from __future__ import annotations

from collections.abc import Mapping
from math import ceil
from pathlib import Path
from typing import Any

from hacore.admin.api.store_access import has_cluster
from hacore.admin.machine.first_documents import check_timing_names
from hacore.core.protocol.durations import DERIVABLE_NAMES, DERIVED_NAMES, PRESETS, Timing
from hacore.node.config.directory import read_node_names, read_settings
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.proxmox.backend import THREE_NODE_TIMEOUTS, CorosyncError, PmxcfsBackend, read_timeouts


def preview_timing(directory: Path, changes: Mapping[str, Any]) -> tuple[Timing, list[str]]:
    """Return the timing of the cluster in ``directory`` as it would be with ``changes``, and its derived values' names.

    Without a cluster, the defaults for the configured store are changed; without a store, those for etcd, which
    ``hacore cluster create`` sets up. Raises StoreError, and TimingError if a setting is unknown or unsafe.
    """
    configured: Mapping[str, float]
    if not has_store(directory):
        configured = EtcdBackend.timing
    elif has_cluster(directory) and read_node_names(directory):
        configured = read_settings(directory).timing
    else:
        configured = load_config(directory).store.timing
    check_timing_names(changes)
    given = {**configured, **changes}
    derived = [name for name in DERIVABLE_NAMES if not given.get(name)]
    return Timing.from_settings(given), [*derived, *DERIVED_NAMES]


def has_store(directory: Path) -> bool:
    """Whether the directory has a hacore.toml, or the store of a local cluster."""
    return has_cluster(directory) or (directory / CONFIG_NAME).exists()


def find_survived_outage_s(directory: Path, timing: Timing) -> float:
    """Return the longest network outage that services survive. On pmxcfs, that also depends on corosync."""
    if not (has_store(directory) and isinstance(load_config(directory).store, PmxcfsBackend)):
        return timing.outage_s
    try:
        timeouts = read_timeouts()
    except CorosyncError:  # `hacore doctor` reports it
        timeouts = THREE_NODE_TIMEOUTS
    return max(0, int(round(timeouts.tolerated_outage_s(timing), 1)))


def summarize_timing(directory: Path, timing: Timing) -> list[str]:
    """Return three sentences: what services survive, how long a failover takes, and what a rebooting switch does."""
    outage_s = find_survived_outage_s(directory, timing)
    store = load_config(directory).store if has_store(directory) else None
    outage = f"a network outage of {outage_s:g} s" if outage_s else "no network outage"
    pause = f"a pause of their node of {timing.pause_s:g} s" if timing.pause_s else "no pause of their node"
    failover = f"A failover takes at most {ceil(timing.failover_with_master_s)} s"
    if isinstance(store, PmxcfsBackend):
        failover += ", counted from when pmxcfs answers again"
    failover += ", plus the start of the services"
    cause = "A switch that reboots and cuts all nodes off" + (f" for more than {outage_s:g} s" if outage_s else "")
    if isinstance(store, EtcdBackend) and store.pair:
        effect = "makes one node power the other off, if it still reaches the fence device"
    else:
        effect = "can kill all services and reset their nodes"
    longest_s = PRESETS["switch-reboot"]["outage_s"]
    advice = f"; the preset switch-reboot allows {longest_s:g} s" if outage_s < longest_s else ""
    return [f"Services survive {outage}, and {pause}.", f"{failover}.", f"{cause} {effect}{advice}."]
