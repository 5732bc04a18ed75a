"""Repairs a store on pmxcfs whose files another program has changed."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from hacore.config.machine import load_config, state_path
from hacore.config.store_backends import MAKE_TIMEOUT_S, PmxcfsBackend
from hacore.drivers.stores.pmxcfs import HISTORY_DIRECTORY, PmxcfsStore
from hacore.errors import RefusedError
from hacore.linux.clock import time_of_day_s


@dataclass(frozen=True)
class StoreRepair:
    """A directory that was repaired, the revision that was kept, and where the damaged files are saved."""

    path: str
    revision: int
    copy: str


def repair_store(directory: Path, off: Collection[str] = ()) -> list[StoreRepair]:
    """Repair the store and its history, as far as they are damaged. ``off``: nodes that are switched off.

    Raises RefusedError if another node cannot be reached, because only that node may have the newest state.
    """
    config = load_config(directory)
    if not isinstance(config.store, PmxcfsBackend):
        raise RefusedError("only a store on pmxcfs is repaired in this way; run `hacore doctor`")
    path, repairs = Path(config.store.path), []
    if absent := sorted({*PmxcfsStore.read_group(path, MAKE_TIMEOUT_S).absent}.difference(off)):
        raise RefusedError(
            f"pmxcfs is stopped or unreachable on {', '.join(absent)}, where services may run; start it there, or "
            f"switch the node off and add `--off {absent[0]}`"
        )
    for part in (path, path / HISTORY_DIRECTORY):
        copy = state_path(directory, config.node) / f"damaged-{part.name}-{time_of_day_s():.0f}.zip"
        if (revision := PmxcfsStore.repair(part, copy, MAKE_TIMEOUT_S)) is not None:
            repairs.append(StoreRepair(str(part), revision, str(copy)))
    return repairs
