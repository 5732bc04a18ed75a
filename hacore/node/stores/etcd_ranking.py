"""The order in which the members of an etcd cluster are asked. Any order is safe; a good one saves timeouts.

An etcd member on this machine is asked first. One that has failed is asked last, until it has answered a probe in the
background quickly.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from hacore.core.protocol.durations import CallTimeout
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_connection import EtcdEndpoint, NoAnswerError

PROBE_INTERVAL_S = 1.0
PROBE_TIMEOUT_S = 3.0


class EndpointRanking:
    """Keeps track of which etcd members answer. Its methods may be called from any thread.

    ``send_probe`` gets an endpoint and a deadline, and raises NoAnswerError. ``timeout_s`` is that of a call, and
    ``adaptive`` gets the duration of probes that are answered while no call is.
    """

    def __init__(
        self,
        endpoints: Sequence[EtcdEndpoint],
        send_probe: Callable[[EtcdEndpoint, float], None],
        timeout_s: float,
        adaptive: CallTimeout | None,
    ) -> None:
        self._endpoints, self._send_probe, self._timeout_s, self._adaptive = endpoints, send_probe, timeout_s, adaptive
        self._probes = {
            endpoint: BackgroundTask(partial(self._probe, endpoint), "probe etcd", expected=(StoreError,))
            for endpoint in endpoints
        }
        self._next_probe_s = now_s() + PROBE_INTERVAL_S  # so a short command connects to one etcd member only
        self._failed_s = dict.fromkeys(endpoints, 0.0)
        """When each etcd member has last failed; 0 if it has answered since."""
        self._unproven = set(endpoints)
        """The etcd members that have not answered yet, or not since they failed."""

    def list_endpoints(self) -> list[EtcdEndpoint]:
        """Return the etcd members in the order in which they are asked. Those that have failed take turns."""
        return sorted(self._endpoints, key=lambda endpoint: (self._failed_s[endpoint], not endpoint.is_local))

    def mark_failed(self, endpoint: EtcdEndpoint) -> None:
        self._failed_s[endpoint] = now_s()
        self._unproven.add(endpoint)

    def mark_working(self, endpoint: EtcdEndpoint) -> None:
        self._failed_s[endpoint] = 0.0
        self._unproven.discard(endpoint)

    def start_probes(self) -> None:
        """Probe the unproven endpoints in the background, if that is due."""
        # Each answered probe leaves a connection, so that a change of the endpoint costs no time.
        if self._unproven and now_s() >= self._next_probe_s:
            self._next_probe_s = now_s() + PROBE_INTERVAL_S
            for endpoint in self._unproven.copy():
                self._probes[endpoint].start()

    def _probe(self, endpoint: EtcdEndpoint) -> None:
        """Mark the endpoint as working or failed."""
        # A slow answer counts only if no endpoint works: then the store is slow, and not down.
        began_s = now_s()
        try:
            self._send_probe(endpoint, began_s + PROBE_TIMEOUT_S)
        except NoAnswerError:
            self.mark_failed(endpoint)
            return
        if len(self._unproven) == len(self._endpoints):
            if self._adaptive:
                self._adaptive.record(began_s, now_s(), is_answered=True)
        elif self._failed_s[endpoint] and now_s() - began_s > self._timeout_s / 2:
            return
        self.mark_working(endpoint)
