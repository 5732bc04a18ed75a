"""This machine as the host of operations on services: its start records, and its package manager."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import unquote

import msgspec
from msgspec import Struct

from hacore.core.documents.disk_names import UnstableName
from hacore.core.evidence.observations import Observations, PackageActivity, PendingWrites
from hacore.core.operations.driver import Config, Part, ServiceDriver, ServiceError, as_service_error, is_duration
from hacore.core.operations.host import ServerPorts, ServiceHost, StartRecords
from hacore.core.operations.service import Service
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.linux.file_locks import is_locked
from hacore.linux.netlink import list_server_ports
from hacore.linux.tasks import share_calls
from hacore.services import known_secrets, registry, systemd
from hacore.services.disk_identity import DiskGuard, DiskUser
from hacore.services.execution import enter_stop, pause
from hacore.services.footprint import LocalSideEffects
from hacore.services.pending_writes import observe_storage
from hacore.services.service_processes import read_record, service_file, write_service_file
from hacore.services.stable_names import is_among, list_names_in_use
from hacore.services.unit import mount_conditions


class _Record(Struct):
    boot: str
    config: dict[str, object]


class StartedConfigs(StartRecords):
    """The records of one node, one file per service. A service has at most one worker, so no file needs a lock."""

    def __init__(self, home: Path, suffix: str = ".started") -> None:
        self.home, self._suffix = home, suffix
        self._unsaved: dict[str, Config | None] = {}
        """The changes that the disk has rejected. They count until this process ends."""

    def path(self, sid: str) -> Path:
        """Return the file that has the record of this service."""
        return service_file(self.home, sid, self._suffix)

    def locate(self, sid: str) -> str:
        return str(self.path(sid))

    def is_saved(self, sid: str) -> bool:
        return sid not in self._unsaved

    def list_sids(self) -> list[str]:
        return [*self._unsaved, *(unquote(path.stem) for path in self.path("").parent.glob(f"*{self._suffix}"))]

    def list_started(self) -> tuple[str, ...]:
        """Return the services that have a record of this boot, or one that cannot be read."""
        return tuple(filter(self.has, sorted({*self.list_sids()})))

    def read(self, sid: str) -> Config | None:
        with suppress(KeyError):
            return self._unsaved[sid]
        with as_service_error(sid):
            record = read_record(self.path(sid), _Record)
        return record.config if record and record.boot == boot_id() else None

    def write(self, sid: str, config: Config) -> None:
        path = self.path(sid)
        try:
            write_service_file(path, msgspec.json.encode(_Record(boot_id(), dict(config))))
        except OSError as problem:
            self._unsaved[sid] = config
            raise ServiceError(f"cannot write {path}: {problem}", sid) from problem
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
            write_service_file(self._get_part_path(part), boot_id().encode())

    def remove_part(self, part: Part) -> None:
        with suppress(OSError):
            self._get_part_path(part).unlink()

    def _get_part_path(self, part: Part) -> Path:
        return service_file(self.home, part.sid, ".member")


DPKG_PAUSE_S = 5.0
"""For how long after a run of dpkg another one is expected. A run may also be over before a probe sees its stop."""
_FINISHED_STATES = (" installed", " not-installed", " config-files")
_REMOVAL_STATES = ("deinstall ok half-configured", "purge ok half-configured")


DPKG_DIR = Path(os.environ.get("DPKG_ADMINDIR", "/var/lib/dpkg"))
"""The directory of dpkg's database, as dpkg itself chooses it."""


@share_calls
def _read_dpkg() -> tuple[bool, list[dict[str, str]], bool]:
    """Return whether dpkg is locked, the entries of its unfinished packages, and whether it has just worked."""
    # apt keeps the first lock between its runs of dpkg. Without a lock, nothing will finish an unfinished package.
    has_lock = is_locked(DPKG_DIR / "lock-frontend") or is_locked(DPKG_DIR / "lock")
    unfinished = _list_unfinished() if has_lock else []
    return has_lock, unfinished, abs(time_of_day_s() - (DPKG_DIR / "status").stat().st_mtime) < DPKG_PAUSE_S


def _observe_dpkg(sid: str) -> PackageActivity | None:
    """Read dpkg's database without taking its locks, which would make apt fail. Raises OSError."""
    has_lock, unfinished, has_just_worked = _read_dpkg()
    if not (has_lock or has_just_worked):
        return None
    relations = ",".join(entry.get(field, "") for entry in unfinished for field in ("Depends", "Pre-Depends"))
    removes_hacore = any(entry["Package"] == "hacore" and entry["Status"] in _REMOVAL_STATES for entry in unfinished)
    return PackageActivity(
        unfinished={entry["Package"] for entry in unfinished},
        dependencies={*re.findall(r"(?:^|[,|]) *([\w.+-]+)", relations)},
        has_just_worked=has_just_worked,
        may_wait_for_hacore=removes_hacore or (bool(unfinished) and _is_machine_stopping(sid)),
    )


def _list_unfinished() -> list[dict[str, str]]:
    """Return the entries in the journal of the current run, and those that earlier runs have left unfinished."""
    entries = []
    for path in DPKG_DIR.glob("updates/[0-9]*"):
        with suppress(FileNotFoundError):  # dpkg has merged it into the status, which is therefore read last
            entries += _read_entries(path)
    return [*entries, *_read_unfinished(_identify_status())]


def _identify_status() -> tuple[int, int]:
    """Return a key for caches, which changes whenever dpkg replaces its status file."""
    about = (DPKG_DIR / "status").stat()
    return about.st_ino, about.st_mtime_ns


@lru_cache(maxsize=1)
def _read_unfinished(_version: tuple[int, int]) -> list[dict[str, str]]:
    return [entry for entry in _read_entries(DPKG_DIR / "status") if not entry["Status"].endswith(_FINISHED_STATES)]


def _read_entries(path: Path) -> list[dict[str, str]]:
    stanzas = path.read_text(errors="replace").split("\n\n")
    entries = (dict(re.findall(r"(?m)^([\w-]+): (.*)", stanza)) for stanza in stanzas)
    return [entry for entry in entries if entry.keys() >= {"Package", "Status"}]


@lru_cache(maxsize=1024)
def _find_owners(_version: tuple[int, int], files: tuple[str, ...]) -> frozenset[str]:
    """Return the packages that list any of the files, with or without /usr, or the target of its link."""
    paths = {shutil.which(file) or file for file in files}
    paths = {path for path in paths if path.startswith("/") and not Path(path).is_dir()}  # packages share directories
    paths |= {os.path.realpath(path) for path in paths}
    lines = [os.fsencode(f"\n{prefix}{path.removeprefix('/usr')}\n") for path in paths for prefix in ("", "/usr")]
    owners = set()
    for listing in DPKG_DIR.glob("info/*.list"):
        with suppress(FileNotFoundError):
            content = listing.read_bytes()
            if any(line in content for line in lines):
                owners.add(listing.stem.partition(":")[0])
    return frozenset(owners)


def _is_machine_stopping(sid: str) -> bool:
    with suppress(ServiceError):
        return systemd.is_machine_stopping(sid)
    return False


class LocalHost(ServiceHost):
    """The node ``node``, whose files are below ``home``. It has no log and no store; an LRM adds both."""

    started: StartedConfigs
    exempt_mounts: Collection[str] = ()
    """The setting of that name. Until an LRM has read it, each mount is flushed."""
    disk_guard = DiskGuard()
    """An LRM replaces it, because only the store has the identities of disks."""

    def __init__(self, home: Path, node: str) -> None:
        self.home, self.node = home.resolve(), node
        self.started, self.side_effects = StartedConfigs(self.home), LocalSideEffects(self.home)
        self.unflushed = StartedConfigs(self.home, ".flush")

    list_exclusive_uses = staticmethod(registry.list_exclusive_uses)
    read_clock_s = staticmethod(now_s)
    read_time_of_day_s = staticmethod(time_of_day_s)
    pause = staticmethod(pause)
    set_mount_permission = staticmethod(mount_conditions.set_permission)
    enter_stop = staticmethod(enter_stop)
    make_public = staticmethod(known_secrets.make_public)

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        # Each operation begins with this, also on a standby, so none can print a secret that is not known yet.
        known_secrets.remember_config(config)
        return registry.list_parts(sid, config)

    def get_driver(self, sid: str) -> ServiceDriver:
        driver = registry.find_driver(sid)(self.home, self.node, self.emit)
        if isinstance(driver, DiskUser):
            driver.guard = self.disk_guard
        return driver

    def find_start_timeout_s(self, part: Part) -> float | None:
        for form in registry.find_driver(part.sid).settings:
            if "start_timeout_s" in form.__struct_fields__:
                timeout_s = form.get_timeout_s(part.config, "start_timeout_s")
                return timeout_s if is_duration(timeout_s) else None  # a plug-in's setting may have no default
        return None

    def is_disk_in_use(self, found: UnstableName, name: str) -> bool:
        with suppress(OSError):
            return is_among(name, list_names_in_use(found))
        return False

    def list_server_ports(self) -> ServerPorts:
        with suppress(OSError):  # the answers of servers then count as writes
            return list_server_ports()
        return ()

    def observe_storage(
        self, sid: str, server_ports: ServerPorts = (), *, is_urgent: bool = False, skips_flush: bool = False
    ) -> Observations:
        pending = observe_storage(sid, server_ports, self.exempt_mounts, is_urgent=is_urgent, skips_flush=skips_flush)
        return pending or [PendingWrites("")]

    def observe_packages(self, sid: str) -> PackageActivity | None:
        with suppress(OSError):  # the machine has no dpkg, or this user may not open its locks
            return _observe_dpkg(sid)
        return None

    def find_packages(self, files: tuple[str, ...]) -> frozenset[str]:
        return _find_owners(_identify_status(), files)

    def require_current(self, parts: Iterable[Part]) -> None:
        """Check nothing, because only the store shows which replica is current."""

    def emit(self, event: EmitEvent) -> None:
        """Discard the event."""

    def report_problem(self, sid: str, problem: Exception) -> None:
        """Discard the problem."""


def open_service(sid: str, config: Config, home: Path, node: str, holds: Collection[str] = ()) -> Service:
    """Return a service of the node whose files are below ``home``. Raises :class:`ServiceError`."""
    return Service(LocalHost(home, node), sid, config, holds)
