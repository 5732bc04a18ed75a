"""Keeps the start conditions of a node's units in line with the configuration, also on a node without its lock.

See :mod:`hacore.services.unit.start_condition`. No worker waits for this: until a drop-in is in force, a start checks
for other starters, and the search stops second copies. The permissions have their own thread, because /etc may hang.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeAlias

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.start_permissions import PermissionChange, decide_permission
from hacore.core.documents.hold_names import MountName, select_holds
from hacore.core.evidence.units import is_down
from hacore.core.operations.driver import Part, ServiceError, possible_configs
from hacore.core.operations.service import Service
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.runtime.workers import Workers
from hacore.services.holds import boot_mounts
from hacore.services.registry import describe_service
from hacore.services.unit import SystemdDriver, drop_ins, mount_conditions, open_reader, start_condition, unit_name
from hacore.services.unit.mount_conditions import ManagedMount

INTERVAL_S = 5.0
RETRY_S = 30.0
"""The pause after a failure to update the drop-ins."""
OVERDUE_S = 30.0
"""After this time, plus OVERDUE_PER_UNIT_S for each unit, an update of the drop-ins counts as hanging."""
OVERDUE_PER_UNIT_S = 1.0
REREAD_S = 300.0
"""How often the parts of the units are read again, if nothing suggests a change."""
_CHANGING_PATHS = (start_condition.UNIT_DIRECTORY, Path("/run/systemd/generator"), boot_mounts.FSTAB)
"""A new unit, a new mount or a reload of systemd changes one of these."""


class _ManagedUnit(Struct, frozen=True):
    """A part of the type ``unit``, and its service ``sid``."""

    sid: str
    part: Part
    is_member: bool
    """Whether the service has a start record for each part."""
    holds: tuple[str, ...]
    """What the service declares, and the mounts of its parts."""


class _ManagedMounts(Struct, frozen=True):
    """The mounts of the service ``sid``."""

    sid: str
    mounts: tuple[ManagedMount, ...]


_User: TypeAlias = _ManagedUnit | _ManagedMounts


class _ManagedUnits(Struct):
    by_owner: dict[str, list[_User]] = {}
    is_complete: bool = True
    """False if a service is invalid, so that any drop-in may belong to it."""
    invalid_owners: set[str] = set()
    """The owners of the mounts of invalid services. They keep their drop-ins and their permissions."""


class ConditionKeeper:
    """``get_duties`` returns the newest duties; None while they may be outdated, or the node ends its services.

    The duties only propose a permission. ``is_forbidden`` has the interlock's answer for a service, which prevails.
    """

    def __init__(
        self, workers: Workers, get_duties: Callable[[], NodeDuties | None], is_forbidden: Callable[[str], bool]
    ) -> None:
        self._workers = workers
        self._get_duties = get_duties
        self._is_forbidden = is_forbidden
        self._permissions = BackgroundTask(self._update_permissions, "permissions of units")
        self._drop_ins = BackgroundTask(self._update_drop_ins, "drop-ins of units")
        self.safety_tasks = {
            "update the permissions of units": self._permissions,
            "update the start conditions of units": self._drop_ins,
        }
        self._followed: NodeDuties | None = None
        """The duties of the last update of the permissions."""
        self._managed = _ManagedUnits()
        """The units of the last update of the drop-ins."""
        self._covered: dict[str, list[str]] = {}
        """By owner: the units that need its permission, if they are known."""
        self._change_times: list[int] = []
        self._reread_at_s = 0.0
        self._due_s = 0.0
        self._needs_reload = False
        self._unreadable: set[str] = set()
        """The units whose drop-ins systemd has ignored at the last reload, so that another one would not help."""
        with suppress(OSError):  # each grant tries again, and reports the error
            start_condition.prepare()

    def observe(self) -> None:
        """Begin the updates that are due. Does not wait."""
        is_followed = self._get_duties() is self._followed
        self._permissions.start_if_due(INTERVAL_S if is_followed else 0.0)
        self._drop_ins.report_if_overdue(OVERDUE_S + OVERDUE_PER_UNIT_S * len(self._managed.by_owner))

    # ------------------------------------------------------------------------------------------------- permissions

    def _update_permissions(self) -> None:
        duties = self._followed = self._get_duties()
        if duties is None:
            return
        managed = self._list_managed(duties)
        granted = start_condition.list_granted()
        for owner, users in managed.by_owner.items():
            # Most units belong to other nodes. Without a permission here, none of their files needs to be read.
            changes = [decide_permission(duties, user.sid, is_started=True) for user in users]
            if owner in granted or PermissionChange.GRANT in changes:
                self._update_permission(owner, users)
        if managed != self._managed or now_s() >= self._due_s or _read_change_times() != self._change_times:
            self._drop_ins.start()

    def _update_permission(self, owner: str, users: Sequence[_User]) -> None:
        is_granted = start_condition.is_granted(owner)
        started = [user.sid for user in users if not is_granted and self._is_started(user)]
        with start_condition.permission_lock:
            # These duties are at least as new as the job of any worker that has changed the permission.
            if (duties := self._get_duties()) is None:
                return
            sids = [user.sid for user in users if not self._is_forbidden(user.sid)]
            changes = [decide_permission(duties, sid, is_started=sid in started) for sid in sids]
            change = max(changes, default=PermissionChange.REVOKE)
            if change is PermissionChange.REVOKE:
                start_condition.revoke(owner)
            elif change is PermissionChange.GRANT and not is_granted:
                start_condition.grant(owner)

    def _is_started(self, user: _User) -> bool:
        """Whether the unit has a start record, and no worker may be stopping it."""
        if any(job.sid == user.sid for job in self._workers.list_jobs()):
            return False
        records = self._workers.started
        if isinstance(user, _ManagedUnit) and user.is_member:
            return records.is_part_started(user.part)
        return records.has(user.sid)

    def _list_managed(self, duties: NodeDuties) -> _ManagedUnits:
        """Return the mounts and units of all services as configured, and the units also as they were started here."""
        managed = _ManagedUnits()
        for sid in sorted({*duties.resources, *duties.status.services}):
            mount_owner = start_condition.name_mount_owner(sid)
            try:
                if mounts := self._list_mounts_of(duties, sid):
                    managed.by_owner[mount_owner] = [_ManagedMounts(sid, mounts)]
            except ServiceError:  # its own start reports that
                managed.invalid_owners.add(mount_owner)
            if not sid.startswith(("unit:", "group:")):
                continue
            try:
                for user in self._list_units_of(duties, sid):
                    managed.by_owner.setdefault(unit_name(user.part.sid, user.part.config), []).append(user)
            except ServiceError:
                managed.is_complete = False
        return managed

    def _list_mounts_of(self, duties: NodeDuties, sid: str) -> tuple[ManagedMount, ...]:
        if (resource := duties.resources.get(sid)) is None:
            raise ServiceError("it has no valid configuration", sid)
        return tuple(mount_conditions.list_managed_mounts(sid, resource.config, resource.holds))

    def _list_units_of(self, duties: NodeDuties, sid: str) -> Iterator[_ManagedUnit]:
        if (resource := duties.resources.get(sid)) is None:
            raise ServiceError("it has no valid configuration", sid)
        started = self._workers.started.read(sid) if duties.belongs_here(sid) else None
        for config in possible_configs(resource.config, started):
            service = Service(self._workers, sid, config)
            for driver, part in service.select(SystemdDriver):
                driver.validate(part.sid, part.config)
                mounts = select_holds(describe_service(sid, config).holds, MountName)
                yield _ManagedUnit(sid, part, service.is_group, (*resource.holds, *mounts))

    # ---------------------------------------------------------------------------------------------------- drop-ins

    def _update_drop_ins(self) -> None:
        """Write and remove drop-ins, with one reload of systemd for all. Raises the first error, after the rest."""
        granted = start_condition.list_granted()  # first, because a worker may start a service that newer duties have
        if (duties := self._get_duties()) is None:
            return
        self._follow(self._list_managed(duties))
        self._due_s = now_s() + RETRY_S
        problems: list[Exception] = []
        existing = start_condition.read_owners()
        wanted = self._find_owners(existing, problems)
        for unit, owner in wanted.items():
            if existing.get(unit) != owner and not start_condition.SUSPENSION.exists():
                with _collect_error(problems):
                    start_condition.write(unit, owner)
                    self._needs_reload |= unit in existing
        if self._managed.is_complete:
            self._remove({unit: owner for unit, owner in existing.items() if unit not in wanted}, problems)
        remaining = start_condition.read_owners()
        if self._needs_reload or drop_ins.list_unread(remaining) - self._unreadable:
            drop_ins.reload_systemd()
            self._needs_reload = False
            self._unreadable = drop_ins.list_unread(remaining)
        if self._managed.is_complete:  # only after the reload, because a unit that was left running needs them
            for owner in granted.difference(self._managed.by_owner, self._managed.invalid_owners, remaining.values()):
                start_condition.revoke(owner)
        if problems:
            raise problems[0]
        is_waiting = self._covered.keys() != self._managed.by_owner.keys()
        self._due_s = now_s() if is_waiting else self._reread_at_s

    def _follow(self, managed: _ManagedUnits) -> None:
        """Forget the parts of the units that may have changed."""
        times = _read_change_times()
        if times != self._change_times or now_s() >= self._reread_at_s:
            self._covered = {}
            self._change_times = times
            self._reread_at_s = now_s() + REREAD_S
        for owner, users in self._managed.by_owner.items():
            if managed.by_owner.get(owner) != users:
                self._covered.pop(owner, None)
        self._managed = managed

    def _find_owners(self, existing: Mapping[str, str], problems: list[Exception]) -> dict[str, str]:
        """Return the owner that each unit should have. An owner whose parts are unknown keeps its units."""
        groups = drop_ins.group_by_owner(existing)
        owners: dict[str, str] = {}
        # A mount that a unit pulls in belongs to that unit, whose permission may be granted before the disk's start.
        for owner in sorted(self._managed.by_owner, key=start_condition.is_mount_owner):
            earlier = groups.get(owner, [])
            if owner not in self._covered:
                with _collect_error(problems):
                    self._read_covered(owner, self._managed.by_owner[owner][0], earlier)
            for unit in self._covered.get(owner, earlier):
                if unit == owner or unit not in owners:  # a member of a group may be a part of another member
                    owners[unit] = owner
        kept = {unit: owner for unit, owner in existing.items() if owner in self._managed.invalid_owners}
        return kept | owners

    def _read_covered(self, owner: str, user: _User, earlier: Collection[str]) -> None:
        """Record the owner's units, unless a service's unit runs without the permission, and so could not restart."""
        if isinstance(user, _ManagedMounts):
            self._covered[owner] = mount_conditions.list_covered(user.sid, self._workers.home, user.mounts, earlier)
            return
        reader = open_reader(self._workers.home, user.part.sid, user.part.config)
        units = reader.read()
        if all(map(is_down, units)) or start_condition.is_granted(owner):
            self._covered[owner] = drop_ins.list_covered(reader, [unit.name for unit in units], earlier, user.holds)

    def _remove(self, obsolete: Mapping[str, str], problems: list[Exception]) -> None:
        """Delete these drop-ins. The units of a removed service are disabled first, unless it was left running here."""
        groups = drop_ins.group_by_owner(obsolete)
        removed = groups.keys() - self._managed.by_owner.keys() - start_condition.list_granted()
        for owner in removed:  # all of them first, because one member of a group may start another
            with _collect_error(problems):
                drop_ins.disable(owner, groups[owner])
        for owner, units in groups.items():
            with _collect_error(problems):
                if owner in removed:
                    drop_ins.require_no_starter(owner, units)
                for unit in units:
                    start_condition.delete(unit)
                    self._needs_reload = True


@contextmanager
def _collect_error(problems: list[Exception]) -> Iterator[None]:
    """Add an error of the block to ``problems``, so that one unit does not keep the others from their update."""
    try:
        yield
    except (ServiceError, OSError) as problem:
        problems.append(problem)


def _read_change_times() -> list[int]:
    times = []
    for path in _CHANGING_PATHS:
        with suppress(FileNotFoundError):
            times.append(path.stat().st_mtime_ns)
    return times
