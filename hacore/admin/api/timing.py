"""Reports the timeouts of a cluster, and previews others."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from hacore.admin.api.store_access import has_cluster
from hacore.admin.machine.first_documents import TIMING_NAMES, check_timing_names
from hacore.core.protocol.durations import DERIVABLE_NAMES, SAFETY_INEQUALITY, Timing
from hacore.node.config.directory import read_members, read_settings
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend

DERIVED_NAMES = tuple(field.name for field in fields(Timing) if not field.init)


@dataclass(frozen=True, slots=True)
class TimingReport:
    """A safe timing, whose properties and methods give the times of a failover."""

    timing: Timing
    derived: tuple[str, ...]
    """The names of the values that are computed from the others."""

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> TimingReport:
        """Complete the given timing settings. Raises TimingError if they are invalid or unsafe."""
        derived = (*(name for name in DERIVABLE_NAMES if not given.get(name)), *DERIVED_NAMES)
        return cls(Timing.from_settings(given), derived)

    @property
    def values(self) -> dict[str, float]:
        """All settings and derived values, by name."""
        return {name: getattr(self.timing, name) for name in (*TIMING_NAMES, *DERIVED_NAMES)}

    @property
    def inequality_s(self) -> tuple[float, float]:
        """The sides of the safety inequality: the shortest life of a lock, and the longest of its owner's services."""
        timing = self.timing
        return timing.lock_ttl_s * (1 - timing.drift), (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)

    def to_json(self) -> dict[str, Any]:
        """Return the settings, the derived values and the timeline of a failover, as in ``hacore timing --json``."""
        timing, (left_s, right_s) = self.timing, self.inequality_s
        return {
            "settings": {name: getattr(timing, name) for name in TIMING_NAMES},
            "derived": list(self.derived),
            **{name: getattr(timing, name) for name in DERIVED_NAMES},
            "inequality": {"text": SAFETY_INEQUALITY, "left_s": left_s, "right_s": right_s, "holds": left_s >= right_s},
            "timeline": [{"at_s": round(at_s, 6), "what": what} for at_s, what in timing.timeline()],
            "failover_s": timing.failover_s,
            "failover_with_master_s": timing.failover_with_master_s,
        }


def preview_timing(directory: Path, changes: Mapping[str, Any]) -> TimingReport:
    """Report the timing of the cluster in ``directory`` as it would be with ``changes``.

    Without a cluster, the defaults for the configured store are changed; without a store, those for etcd, which
    ``hacore create`` sets up. Raises StoreError, and TimingError if a setting is unknown or unsafe.
    """
    configured: Mapping[str, float]
    if not has_store(directory):
        configured = EtcdBackend.timing
    elif has_cluster(directory) and read_members(directory):
        configured = read_settings(directory).timing
    else:
        configured = load_config(directory).store.timing
    check_timing_names(changes)
    return TimingReport.of({**configured, **changes})


def has_store(directory: Path) -> bool:
    """Whether the directory has a hacore.toml, or the store of a local cluster."""
    return has_cluster(directory) or (directory / CONFIG_NAME).exists()
