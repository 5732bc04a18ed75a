"""This machine as the host of operations on services."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote

import msgspec

from hacore.drivers.services import registry
from hacore.drivers.services.execution import pause
from hacore.drivers.services.pending_writes import observe_storage
from hacore.drivers.services.service_processes import service_file
from hacore.evidence.observations import Observations, PendingWrites
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.linux.netlink import list_server_ports
from hacore.operations.driver import Config, Part, ServiceDriver, ServiceError, as_service_error
from hacore.operations.host import ServiceHost, StartRecords
from hacore.operations.service import Service
from hacore.protocol.requests import EmitEvent


class _Record(msgspec.Struct):
    boot: str
    config: dict[str, object]


class StartedConfigs(StartRecords):
    """The records of one node, one file per service. A service has at most one worker, so no file needs a lock."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._unsaved: dict[str, Config | None] = {}
        """The changes that the disk has rejected. They count until this process ends."""

    def path(self, sid: str) -> Path:
        """Return the file that has the record of this service."""
        return service_file(self.home, sid, ".started")

    def locate(self, sid: str) -> str:
        return str(self.path(sid))

    def is_saved(self, sid: str) -> bool:
        return sid not in self._unsaved

    def list_sids(self) -> list[str]:
        return [*self._unsaved, *(unquote(path.stem) for path in self.path("").parent.glob("*.started"))]

    def list_started(self) -> tuple[str, ...]:
        """Return the services that have a record of this boot, or one that cannot be read."""

        def is_started(sid: str) -> bool:
            with suppress(ServiceError):
                return self.read(sid) is not None
            return True

        return tuple(filter(is_started, sorted({*self.list_sids()})))

    def read(self, sid: str) -> Config | None:
        with suppress(KeyError):
            return self._unsaved[sid]
        try:
            record = msgspec.json.decode(self.path(sid).read_bytes(), type=_Record)
        except (FileNotFoundError, NotADirectoryError):
            return None
        except (OSError, ValueError, msgspec.DecodeError) as problem:
            raise ServiceError(f"{sid}: cannot read {self.path(sid)}: {problem}") from problem
        return record.config if record.boot == boot_id() else None

    def write(self, sid: str, config: Config) -> None:
        path = self.path(sid)
        try:
            make_private_directory(path.parent)
            replace_private(path, msgspec.json.encode(_Record(boot_id(), dict(config))))
        except OSError as problem:
            self._unsaved[sid] = config
            raise ServiceError(f"{sid}: cannot write {path}: {problem}") from problem
        self._unsaved.pop(sid, None)

    def remove(self, sid: str) -> None:
        """Remove the record, at least for this process."""
        # A file that cannot be removed only causes another stop later.
        try:
            self.path(sid).unlink(missing_ok=True)
            self._unsaved.pop(sid, None)
        except OSError:
            self._unsaved[sid] = None

    def is_part_started(self, part: Part) -> bool:
        try:
            return self._get_part_path(part).read_bytes() == boot_id().encode()
        except OSError as error:
            return not isinstance(error, FileNotFoundError)

    def write_part(self, part: Part) -> None:
        with as_service_error(part.sid):
            make_private_directory(self._get_part_path(part).parent)
            replace_private(self._get_part_path(part), boot_id().encode())

    def remove_part(self, part: Part) -> None:
        with suppress(OSError):
            self._get_part_path(part).unlink()

    def _get_part_path(self, part: Part) -> Path:
        return service_file(self.home, part.sid, ".member")


class LocalHost(ServiceHost):
    """The node ``node``, whose files are below ``home``. It has no log and no store; an LRM adds both."""

    started: StartedConfigs

    def __init__(self, home: Path, node: str) -> None:
        self.home, self.node = home.resolve(), node
        self.started = StartedConfigs(self.home)

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        return registry.list_parts(sid, config)

    def list_exclusive_uses(self, sid: str, config: Config) -> list[str]:
        return registry.list_exclusive_uses(sid, config)

    def get_driver(self, sid: str) -> ServiceDriver:
        return registry.find_driver(sid)(self.home, self.node, self.emit)

    def list_server_ports(self) -> Collection[int]:
        with suppress(OSError):  # the answers of servers then count as writes
            return list_server_ports()
        return ()

    def observe_storage(self, sid: str, server_ports: Collection[int] = (), *, is_urgent: bool = False) -> Observations:
        return observe_storage(sid, server_ports, is_urgent=is_urgent) or [PendingWrites("")]

    def require_current(self, parts: Iterable[Part]) -> None:
        """Check nothing, because only the store shows which replica is current."""

    def read_clock_s(self) -> float:
        return now_s()

    def pause(self, duration_s: float) -> None:
        pause(duration_s)

    def emit(self, event: EmitEvent) -> None:
        """Discard the event."""

    def report_problem(self, sid: str, problem: Exception) -> None:
        """Discard the problem."""


def open_service(sid: str, config: Config, home: Path, node: str) -> Service:
    """Return a service of the node whose files are below ``home``. Raises :class:`ServiceError`."""
    return Service(LocalHost(home, node), sid, config)
