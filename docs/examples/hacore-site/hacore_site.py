"""Services of type ``site``: a directory that is served over HTTP."""

import sys
from typing import Annotated

from msgspec import Meta

from hacore.core.evidence.observations import Observations
from hacore.core.operations.driver import Config, ServiceDriver, Starters, Uses
from hacore.services.proc import ProcessDriver
from hacore.services.settings import TypeSettings


class SiteSettings(TypeSettings, frozen=True):
    root: str
    port: Annotated[int, Meta(ge=0, le=65535, description="the number of a port")]


class SiteDriver(ServiceDriver):
    """Leaves the server's process to the driver of ``proc``, which also finds and ends all its children."""

    usage = ("site:NAME   a directory, served on 127.0.0.1    root, port",)
    settings = (SiteSettings,)
    stop_timeout_s = 5.0
    is_identified_by_config = False  # a probe finds the process by the service's id

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        SiteSettings.parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        return Uses()  # it only reads, so other services may serve the same directory

    def check_starters(self, sid: str, config: Config) -> Starters:
        return Starters(found=())

    def observe(self, sid: str, config: Config) -> Observations:
        return ProcessDriver(self.home, self.node).observe(sid, {})

    def start(self, sid: str, config: Config) -> None:
        site = SiteSettings.parse(sid, config)
        options = ["--bind", "127.0.0.1", "--directory", site.root, str(site.port)]
        ProcessDriver(self.home, self.node).start(sid, {"command": [sys.executable, "-Im", "http.server", *options]})

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        return ProcessDriver(self.home, self.node).stop(sid, {}, timeout_s)
