"""Services of type ``site``: a directory that is served over HTTP."""

import sys
from typing import Annotated

from msgspec import Meta

from hacore.core.evidence.observations import Observations
from hacore.services import Config, Containment, ServiceDriver, Starters, TypeSettings
from hacore.services.proc import ProcessDriver


class SiteSettings(TypeSettings, frozen=True):
    root: str
    port: Annotated[int, Meta(ge=0, le=65535, description="the number of a port")]


class SiteDriver(ServiceDriver):
    """Leaves the server's process to the driver of ``proc``, which also finds and ends all its children."""

    usage = ("site:NAME   a directory, served on 127.0.0.1    root, port",)
    stop_timeout_s = 5.0
    is_identified_by_config = False  # a probe finds the process by the service's id

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        SiteSettings.parse(sid, config)

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        return []  # it only reads, so other services may serve the same directory

    @staticmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        return False  # no other daemon takes part in a start

    def check_containment(self, sid: str, config: Config) -> Containment:
        return ProcessDriver(self.home, self.node).check_containment(sid, {})

    def check_starters(self, sid: str, config: Config) -> Starters:
        return Starters(checked=(), found=())

    def observe(self, sid: str, config: Config) -> Observations:
        return ProcessDriver(self.home, self.node).observe(sid, {})

    def start(self, sid: str, config: Config) -> None:
        site = SiteSettings.parse(sid, config)
        options = ["--bind", "127.0.0.1", "--directory", site.root, str(site.port)]
        ProcessDriver(self.home, self.node).start(sid, {"command": [sys.executable, "-Im", "http.server", *options]})

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> Observations:
        settings = {"stop_timeout_s": self.stop_timeout_s, **config}
        return ProcessDriver(self.home, self.node).stop(sid, settings, timeout_s)

    def kill(self, sid: str, config: Config) -> Observations:
        return ProcessDriver(self.home, self.node).kill(sid, {})
