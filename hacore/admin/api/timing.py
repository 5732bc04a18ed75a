"""Reports the timeouts of a cluster, and previews others."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

from hacore.admin.api.store_access import has_cluster
from hacore.admin.machine.first_documents import check_timing_names
from hacore.core.protocol.durations import DERIVABLE_NAMES, Timing
from hacore.node.config.directory import read_members, read_settings
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend


def preview_timing(directory: Path, changes: Mapping[str, Any]) -> tuple[Timing, list[str]]:
    """Return the timing of the cluster in ``directory`` as it would be with ``changes``, and its derived values' names.

    Without a cluster, the defaults for the configured store are changed; without a store, those for etcd, which
    ``hacore cluster create`` sets up. Raises StoreError, and TimingError if a setting is unknown or unsafe.
    """
    configured: Mapping[str, float]
    if not has_store(directory):
        configured = EtcdBackend.timing
    elif has_cluster(directory) and read_members(directory):
        configured = read_settings(directory).timing
    else:
        configured = load_config(directory).store.timing
    check_timing_names(changes)
    given = {**configured, **changes}
    derived = [name for name in DERIVABLE_NAMES if not given.get(name)]
    return Timing.from_settings(given), derived + [field.name for field in fields(Timing) if not field.init]


def has_store(directory: Path) -> bool:
    """Whether the directory has a hacore.toml, or the store of a local cluster."""
    return has_cluster(directory) or (directory / CONFIG_NAME).exists()
