"""Services of type ``disk``: a file system on a shared disk.

util-linux does the work. Of what the agent Filesystem does besides, this type keeps the following: it drops cached
blocks before a mount, creates the directory, unmounts bind mounts and what is mounted below, and ends the users of a
mount. It neither runs fsck nor takes mount options, and it mounts no file servers.
"""

from __future__ import annotations

import re
from typing import Annotated

from msgspec import Meta

from hacore.core.documents.disk_names import split_disk
from hacore.core.evidence.observations import HeldResource, Observations, Report
from hacore.core.operations.driver import (
    Config,
    Containment,
    Details,
    Inspectable,
    Killable,
    ServiceError,
    Starters,
    Uses,
    as_service_error,
)
from hacore.services.disk.file_system import FileSystem
from hacore.services.disk.layer import Layer
from hacore.services.execution.helper_process import HelperTimeoutError
from hacore.services.service_processes import service_file
from hacore.services.settings import Seconds, TypeSettings
from hacore.services.stable_names import name_disk, name_path

_FORMS = "DEVICE:/DIRECTORY, such as UUID=0b1c...:/srv/shop"
_DEVICE = re.compile(r'(PART)?(UUID|LABEL)=[^"]+|/dev/.+')


class DiskSettings(TypeSettings, frozen=True):
    """The settings of a ``disk`` service."""

    disk: Annotated[str, Meta(description=_FORMS)]
    start_timeout_s: Seconds = 60.0
    monitor_timeout_s: Seconds = 20.0


class DiskDriver(Inspectable, Killable):
    """Manages the ``disk`` services of one node, each as a stack of layers."""

    usage = (
        "disk:NAME       a file system on a shared disk",
        "  --disk DEVICE:/DIRECTORY; start_timeout, monitor_timeout",
    )
    settings = (DiskSettings,)
    is_identified_by_config = True
    stop_timeout_s = 60.0
    can_continue_elsewhere = False
    logs_own_output = False  # its log names the processes that its stops have ended

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a malformed configuration."""
        DiskSettings.parse(sid, config)
        _parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the disk, as the OCF agents for it name that."""
        device, directory = _parse(sid, config)
        exclusive = [name_disk(device)]
        hold = f"mount:{directory}"
        return Uses(exclusive, [sid, *exclusive, hold], [hold])

    def check_containment(self, sid: str, config: Config) -> Containment:
        return Containment(True, "the kernel shows whether its disk is released")

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Raise :class:`NotProvisionedError` unless this node can read the disk."""
        with as_service_error(sid):
            self._list_layers(sid, config)[0].hold.check_prerequisites(sid, self.home)

    def read_details(self, sid: str, config: Config) -> Details:
        return Details(service_file(self.home, sid, ".log"))

    def check_starters(self, sid: str, config: Config) -> Starters:
        return Starters.join(layer.hold.check_starters(sid) for layer in self._list_layers(sid, config))

    def observe(self, sid: str, config: Config) -> Observations:
        """Return whether the disk answers a read. If no layer is active, return what the kernel still has of them."""
        layers = self._list_layers(sid, config)
        if not any(layer.is_active() for layer in layers):
            return _observe_remains(layers)
        timeout_s = DiskSettings.get_timeout_s(config, "monitor_timeout_s")
        try:
            fault = layers[-1].find_fault(timeout_s)
        except HelperTimeoutError:
            text = f"the disk {config['disk']} has not answered within {timeout_s:g} s"
            return [Report("silent", text, "see `dmesg`")]
        if fault:
            return [Report("failed", fault, "see `lsblk -f` and `dmesg`")]
        return [Report("running", "it is active")]

    def glance(self, sid: str, config: Config) -> Observations:
        """Report the disk as running if any layer is active, even on another directory."""
        is_active = any(layer.is_active() for layer in self._list_layers(sid, config))
        return [Report("running" if is_active else "stopped")]

    def start(self, sid: str, config: Config) -> None:
        for layer in self._list_layers(sid, config):
            layer.start(DiskSettings.get_timeout_s(config, "start_timeout_s"))

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        for layer in reversed(self._list_layers(sid, config)):
            layer.stop(timeout_s)
        return _observe_remains(self._list_layers(sid, config))

    def kill(self, sid: str, config: Config) -> Observations:
        return self.stop(sid, config, 0)

    def _list_layers(self, sid: str, config: Config) -> list[Layer]:
        """Return the layers in start order."""
        device, directory = _parse(sid, config)
        return [FileSystem(sid, self.home, device, directory)]


def _parse(sid: str, config: Config) -> tuple[str, str]:
    """Return the device and the directory. Raises :class:`ServiceError`."""
    device, directory = split_disk(DiskSettings.get(sid, config, "disk"))
    if not _DEVICE.fullmatch(device) or not directory or name_path(directory) == "/":
        raise ServiceError(f"'disk' must be {_FORMS}", sid)
    return device, name_path(directory)


def _observe_remains(layers: list[Layer]) -> Observations:
    return [Report("stopped", "it is not active"), *(HeldResource(layer.find_holder()) for layer in layers)]
