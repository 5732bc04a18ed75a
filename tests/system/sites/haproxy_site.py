"""An address in front of HAProxy, which runs on every node."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager

from tests.support.web_hook import collect_posts
from tests.system.sites.clients import Client, HttpClient
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.site import Change, Part, hang_unit

ADDRESS = "ip:web"
BACKEND_PORT = 8080


class HaproxySite(NamespaceSite):
    """The server behind HAProxy is outside the cluster, and never fails."""

    guide = "recipes/haproxy.md"
    services = (ADDRESS,)
    packaged_units = "haproxy"

    crash = Change("pkill -KILL -x haproxy", "systemctl start haproxy")
    hang_server = Change("pkill -STOP -x haproxy", "pkill -CONT -x haproxy")
    hang_start = hang_unit("haproxy")
    enable_and_restart = Change("systemctl enable haproxy; systemctl restart haproxy")

    def create_clients(self) -> Sequence[Client]:
        self.cleanup.enter_context(collect_posts(self.cluster.net.outside, BACKEND_PORT))
        return [HttpClient("web", self.services, self.address(50))]

    def list_parts(self) -> Sequence[Part]:
        return [self.address_part(ADDRESS, 50)]

    def cripple(self, standby: str) -> AbstractContextManager[object]:
        return self.machines[standby].change("systemctl stop haproxy", "systemctl start haproxy")
