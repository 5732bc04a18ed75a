"""Watches a site during one event: at its clients, in the kernel, and through `hacore status`."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from hacore.admin.api.status_reader import ClusterStatus
from hacore.core.documents.names import join_names
from hacore.linux.clock import now_s
from tests.support.processes import run_in_background
from tests.system.sites.clients import Client
from tests.system.sites.manager import shows_running
from tests.system.sites.results import Failure, Outage, measure_outage
from tests.system.sites.site import Site

WRITE_INTERVAL_S = 0.25
SAMPLE_INTERVAL_S = 0.2
STATUS_INTERVAL_S = 5.0
STEADY_S = 12.0
"""A site is served again when all clients have been for this long. That is more than two checks of a service."""
MAX_GAP_S = 3.0
"""A client is served while its writes are confirmed at least this often."""
TRUTH_S = 30.0
"""How long `status` may lag behind, as in the black-box test."""


def poll(condition: Callable[[], object], until_s: float, interval_s: float = 0.5) -> bool:
    """Return whether the condition has held by that time. It is checked at least once."""
    while not condition():
        if now_s() >= until_s:
            return False
        time.sleep(interval_s)
    return True


class Watch:
    """Collects the evidence of one cell. It waits for the clients for at most ``limit_s`` in all."""

    def __init__(self, site: Site, limit_s: float) -> None:
        self.evidence: dict[Failure, str] = {}
        self.truth_s = TRUTH_S
        """How long a client may wait while its services are shown as running."""
        self._site = site
        self._limit_s = limit_s
        self._deadline_s = math.inf
        self._began_s = now_s()
        self._confirmations_s: dict[str, list[float]] = {client.name: [] for client in site.clients}
        self._served_since_s = dict.fromkeys(self._confirmations_s, self._began_s)
        self._last_copy_s = -math.inf
        self._stopped = threading.Event()

    @contextmanager
    def run(self) -> Iterator[None]:
        """Write and observe in the background."""
        with run_in_background(self._stopped, *self._list_loops()):
            yield

    def report(self, failure: Failure, evidence: str) -> None:
        """Record a failure. The first evidence of each kind is kept."""
        self.evidence.setdefault(failure, evidence)

    def is_served(self) -> bool:
        """Whether all clients are served at present."""
        return all(self._measure_wait_s(client) < MAX_GAP_S for client in self._site.clients)

    def is_steady(self) -> bool:
        """Whether all clients have been served for STEADY_S without an interruption."""
        return self.is_served() and now_s() - max(self._served_since_s.values()) >= STEADY_S

    def start_limit(self) -> None:
        """Let the time of the watch begin, unless it has begun. The first wait does that, too."""
        self._deadline_s = min(self._deadline_s, now_s() + self._limit_s)

    def renew_limit(self) -> None:
        """Give the next wait the whole time again."""
        self._deadline_s = math.inf

    def wait_until_served(self, within_s: float = math.inf) -> bool:
        """Wait until the clients have been served steadily from now on, by one copy. Return :meth:`is_steady`."""
        self.start_limit()
        asked_s = now_s()

        def is_settled() -> bool:
            return self.is_steady() and now_s() - max(asked_s, self._last_copy_s) >= STEADY_S

        poll(is_settled, min(self._deadline_s, asked_s + within_s))
        # A client that has come back just in time must not count as one that needs a person.
        poll(lambda: self.is_steady() or not self.is_served(), now_s() + STEADY_S)
        return self.is_steady()

    def measure_outages(self) -> dict[str, Outage]:
        """Return each client's outage so far."""
        outages = {}
        for client in self._site.clients:
            confirmations_s = list(self._confirmations_s[client.name])
            is_served = self._measure_wait_s(client) < MAX_GAP_S
            outages[client.name] = measure_outage(self._began_s, confirmations_s, now_s(), is_served=is_served)
        return outages

    def check_end(self) -> None:
        """Make further checks once the site is whole again; by default none."""

    def _list_loops(self) -> list[Callable[[], None]]:
        writers = [partial(self._write, client) for client in self._site.clients]
        return [*writers, self._look_for_copies]

    def _measure_wait_s(self, client: Client) -> float:
        """Return the time since the client's last confirmed write."""
        confirmations_s = self._confirmations_s[client.name]
        return now_s() - (confirmations_s[-1] if confirmations_s else self._began_s)

    def _write(self, client: Client) -> None:
        while not self._stopped.is_set():
            if client.write_next():
                self._record_confirmation(client)
            self._stopped.wait(WRITE_INTERVAL_S)

    def _record_confirmation(self, client: Client) -> None:
        if self._measure_wait_s(client) >= MAX_GAP_S:
            self._served_since_s[client.name] = now_s()
        self._confirmations_s[client.name].append(now_s())

    def _look_for_copies(self) -> None:
        while not self._stopped.wait(SAMPLE_INTERVAL_S):
            for part in self._site.parts:
                holders = self._site.find_holders(part)
                # The second look excludes a move between the looks at two machines.
                if len(holders) > 1 and self._site.find_holders(part) == holders:
                    self._last_copy_s = now_s()
                    self.report(Failure.RAN_TWICE, f"{join_names(holders)} had the {part.name}")


class StatusWatch(Watch):
    """Also checks that `hacore status` agrees with the clients and with the kernel."""

    def check_end(self) -> None:
        """Check that `status` comes to show each service as running, on a node that has its parts."""
        if not poll(lambda: not self._explain_wrong_place(), now_s() + TRUTH_S, 2):
            self.report(Failure.FALSE_STATUS, self._explain_wrong_place())

    def _explain_wrong_place(self) -> str:
        status = self._site.operator.try_status()
        if not status:
            return "it gives no answer, although the clients are served"
        for part in self._site.parts:
            holders = self._site.find_holders(part)
            node = status.services[part.service].node
            if not shows_running(status, part.service) or node not in holders:
                state = status.service_states[part.service]
                return f"{part.service} is shown as {state} on {node}, but the {part.name} is on {holders}"
        return ""

    def _list_loops(self) -> list[Callable[[], None]]:
        return [*super()._list_loops(), self._compare_status]

    def _compare_status(self) -> None:
        while not self._stopped.wait(STATUS_INTERVAL_S):
            waiting = [client for client in self._site.clients if self._measure_wait_s(client) > self.truth_s]
            if waiting and (status := self._site.operator.try_status()):
                self._compare_with_clients(status, waiting)

    def _compare_with_clients(self, status: ClusterStatus, waiting: list[Client]) -> None:
        answered_s = now_s() - self._began_s
        # A service that has just come back may be shown before its client has tried again.
        if self._stopped.wait(max(client.reconnect_s for client in waiting)):
            return
        for client in waiting:
            if self._measure_wait_s(client) > self.truth_s and all(
                shows_running(status, sid) for sid in client.services
            ):
                places = join_names([f"{sid} on {status.services[sid].node}" for sid in client.services])
                text = f"after {answered_s:.0f} s it showed {places} as running while the {client.name} was not served"
                self.report(Failure.FALSE_STATUS, text)
