"""Measures a client's outage to a tenth of a second."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

from hacore.linux.clock import now_s
from tests.system.sites.clients import REQUEST_TIMEOUT_S, Client
from tests.system.sites.results import Outage
from tests.system.sites.site import Site
from tests.system.sites.watch import Watch

INTERVAL_S = 0.1
CLIENT_NICENESS = -10
LATE_S = 1.0
"""A write that takes longer counts as missed. So does one whose first packet is lost: TCP repeats that after 1 s."""


def find_gaps(bounds_s: Sequence[float], misses_s: Sequence[float]) -> dict[float, float]:
    """Return the length of each outage by its begin, from the times of confirmations and the begins of missed writes.

    A gap between two confirmations counts if a write was missed in it. The usual pause between writes does not count.
    """
    return {
        earlier: later - earlier - INTERVAL_S
        for earlier, later in pairwise(bounds_s)
        if later - earlier > INTERVAL_S and any(earlier <= miss_s < later for miss_s in misses_s)
    }


class FineWatch(Watch):
    """Its clients begin a write every INTERVAL_S, also while earlier ones wait. So no timeout lengthens an outage."""

    def __init__(self, site: Site, limit_s: float) -> None:
        super().__init__(site, limit_s)
        self._misses_s: dict[str, list[float]] = defaultdict(list)

    def measure_outages(self) -> dict[str, Outage]:
        outages = {}
        for name, coarse in super().measure_outages().items():
            bounds_s = sorted([self._began_s, *self._confirmations_s[name], now_s()])
            gaps_s = find_gaps(bounds_s, list(self._misses_s[name]))
            parts = [f"{gap_s:.1f} s after {began_s - self._began_s:.1f} s" for began_s, gap_s in gaps_s.items()]
            print(f"outages of {name}: {', '.join(parts)}")  # many short ones point to an overloaded computer
            outages[name] = Outage(sum(gaps_s.values()), coarse.has_ended)
        return outages

    def _write(self, client: Client) -> None:
        # For this thread and what it starts. A real client has its own computer, and does not wait for a booting node.
        os.nice(CLIENT_NICENESS)
        with ThreadPoolExecutor(round(2 * REQUEST_TIMEOUT_S / INTERVAL_S)) as pool:
            writes = []
            while not self._stopped.wait(INTERVAL_S):
                writes.append(pool.submit(self._write_once, client))
        for write in writes:
            write.result()

    def _write_once(self, client: Client) -> None:
        began_s = now_s()
        is_confirmed = client.write_next()
        if is_confirmed:
            self._record_confirmation(client)
        if not is_confirmed or now_s() - began_s > LATE_S:
            self._misses_s[client.name].append(began_s)
