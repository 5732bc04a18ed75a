"""The configuration with which each service of this node was started.

Services must be probed, stopped and moved with the configuration with which they were started. An OCF agent that gets
another address or data directory reports that nothing runs, while the old instance does. So the configuration is
recorded before the start, and the record is removed only after a stop, kill or migration that succeeded, or a start
that was refused. While the record exists, the service does not count as stopped on this node.

A record is valid for one boot, because nothing survives a reboot. Only this user can read it, because a configuration
may contain passwords.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import unquote

import msgspec

from hacore.drivers.services import Config, ServiceError, join_config, split_config
from hacore.drivers.services.execution.service_processes import service_file
from hacore.linux.clock import boot_id
from hacore.linux.file_access import make_private_directory, replace_private


class _Record(msgspec.Struct):
    boot: str
    config: dict[str, object]


class StartedConfigs:
    """The records of one node, one file per service. A service has at most one worker, so no file needs a lock."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.unsaved: dict[str, Config | None] = {}
        """The changes that the disk has rejected. They count until this process ends."""

    def path(self, sid: str) -> Path:
        """Return the file that has the record of this service."""
        return service_file(self.home, sid, ".started")

    def list_sids(self) -> list[str]:
        """Return the services that have a record, which may be one of an earlier boot."""
        return [*self.unsaved, *(unquote(path.stem) for path in self.path("").parent.glob("*.started"))]

    def list_started(self) -> tuple[str, ...]:
        """Return the services that have a record of this boot, or one that cannot be read."""

        def is_started(sid: str) -> bool:
            with suppress(ServiceError):
                return self.read(sid) is not None
            return True

        return tuple(filter(is_started, sorted({*self.list_sids()})))

    def read(self, sid: str) -> Config | None:
        """Return the recorded configuration; None if there is none of this boot. Raises :class:`ServiceError`."""
        with suppress(KeyError):
            return self.unsaved[sid]
        try:
            record = msgspec.json.decode(self.path(sid).read_bytes(), type=_Record)
        except (FileNotFoundError, NotADirectoryError):
            return None
        except (OSError, ValueError, msgspec.DecodeError) as problem:
            raise ServiceError(f"{sid}: cannot read {self.path(sid)}: {problem}") from problem
        return record.config if record.boot == boot_id() else None

    def write(self, sid: str, config: Config) -> None:
        """Replace the record. Raises :class:`ServiceError`."""
        path = self.path(sid)
        try:
            make_private_directory(path.parent)
            replace_private(path, msgspec.json.encode(_Record(boot_id(), dict(config))))
        except OSError as problem:
            self.unsaved[sid] = config
            raise ServiceError(f"{sid}: cannot write {path}: {problem}") from problem
        self.unsaved.pop(sid, None)

    def remove(self, sid: str) -> None:
        """Remove the record, if there is one. A file that cannot be removed only causes another stop later."""
        try:
            self.path(sid).unlink(missing_ok=True)
            self.unsaved.pop(sid, None)
        except OSError:
            self.unsaved[sid] = None

    @contextmanager
    def explain_outdated(self, sid: str, used: Config, current: Config) -> Iterator[None]:
        """Add the way out to errors that no change of the current configuration can fix."""
        try:
            yield
        except ServiceError as problem:
            if split_config(used)[0] == split_config(current)[0]:
                raise
            raise ServiceError(
                f"{problem}; this is the configuration it was started with. If it does not run any more, "
                f"delete {self.path(sid)}"
            ) from problem


def with_timeouts_of(config: Config, started: Config | None) -> Config:
    """Return the configuration with which a service was started, with the current timeouts; the current one if none is
    recorded."""
    return config if started is None else join_config(started, split_config(config)[1])


def possible_configs(config: Config, started: Config | None) -> list[Config]:
    """Return the configurations with which a service may run: as it was started, and as it is configured now."""
    recorded = with_timeouts_of(config, started)
    return [recorded] if config in ({}, recorded) else [recorded, config]
