"""Refuses a change that takes a disk away from a service that stays, unless the operator has allowed that.

A list of disks or members replaces the stored one, so it is easy to lose a disk while adding another. The service would
keep running until its next move or failover, and would then start on an empty directory.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.configuration import Configuration, Draft
from hacore.admin.api.file_text import Mistakes, Refusals
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.disk_names import is_unstable, split_disk
from hacore.core.documents.findings_report import are_disk_names_missing, read_stable_names
from hacore.core.documents.hold_names import STORAGE_KINDS, MountName, select_holds
from hacore.core.documents.names import join_names
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_index import group_pairs, list_successions, select_rules
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import Part, ServiceError


class _Storage(Struct, frozen=True):
    """What one part of a service mounts or activates."""

    name: str
    """The device, or the hold if the part has no setting for a device."""
    directory: str
    """Where the part mounts it; "" for a pool, a volume group or a raw volume."""
    uses: frozenset[str]
    """The names by which it is recognized without a directory."""
    subvolume: str = ""
    """The mount options that select a part of a Btrfs file system."""
    owner: str = ""
    """The service that has the part."""
    earlier_programs: frozenset[str] = frozenset()
    """The programs of the checked service that start before the part, and so without the storage."""

    def describe(self) -> str:
        name = str(mask_secrets(self.name))  # an agent may mount a URL
        if self.subvolume:
            name += f" ({self.subvolume})"
        return f"{name} on {self.directory}" if self.directory else name


class _Layout:
    """The storage of the services in one configuration, and the rules that link the services."""

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration
        self._predecessors = group_pairs(list_successions(select_rules(configuration.rules, StartOrder).values()))

    @cached_property
    def _rules(self) -> CompiledRules:
        return compile_rules(self._configuration.rules, self._configuration.nodes)

    def has_predecessors(self, sid: str) -> bool:
        return sid in self._predecessors

    def is_together(self, sid: str, other: str) -> bool:
        return sid == other or self._rules.leader_of(sid) == self._rules.leader_of(other)

    def read_service(self, sid: str) -> tuple[list[_Storage], set[str]]:
        """Return the service's own storage, and its parts that are neither storage nor an address."""
        from hacore.services.registry import list_parts

        storages: list[_Storage] = []
        programs: set[str] = set()
        parts: list[Part] = []
        with suppress(ServiceError):  # an invalid definition must stay correctable
            parts = list_parts(sid, self._configuration.services[sid].config)
        for part in parts:
            found: list[_Storage] = []
            with suppress(ServiceError):
                found = _list_storages(part)
            storages += (replace(storage, owner=sid, earlier_programs=frozenset(programs)) for storage in found)
            if not found and not part.sid.startswith("ip:"):
                programs.add(part.sid)
        return storages, programs

    def list_provided(self, sid: str, *, through_programs: bool) -> list[_Storage]:
        """Return the storage of the services that start before this one, also indirectly.

        Without ``through_programs``, the search ends at a service with a program, such as a database with its own disk.
        """
        provided: list[_Storage] = []
        seen = {sid}
        pending = [sid]
        while pending:
            others = self._predecessors.get(pending.pop(), set()) - seen
            seen |= others
            for other in sorted(others & self._configuration.services.keys()):
                storages, programs = self.read_service(other)
                if through_programs or not programs:
                    provided += (replace(storage, earlier_programs=frozenset()) for storage in storages)
                    pending.append(other)
        return provided


def refuse_disk_removals(draft: Draft) -> None:
    """Raise RefusedError if a service that stays loses a disk."""
    with Refusals() as refusals:
        record_disk_removals(draft, draft.services, refusals)


def record_disk_removals(draft: Draft, sids: Collection[str], mistakes: Mistakes) -> None:
    """Record each of these services that loses a disk, gets it on another directory, or would start before it.

    The disk may be a service of its own, to which rules link the service.
    """
    old = _Layout(draft.old)
    new = _Layout(draft)
    has_same_links = draft.rules == draft.old.rules and draft.old.services.keys() <= draft.services.keys()
    for sid in sorted(draft.old.services.keys() & sids):
        has_same_config = draft.services[sid].config == draft.old.services[sid].config
        if has_same_config and (has_same_links or not old.has_predecessors(sid)):
            continue
        had, programs = old.read_service(sid)
        if not mistakes.unread:  # a table with a mistake lacks its disks and its rules
            had += old.list_provided(sid, through_programs=False)
        if not had or not _is_readable(draft, sid):
            continue
        kept = new.read_service(sid)[0] + new.list_provided(sid, through_programs=True)
        lost = []
        for storage in had:
            users = programs - storage.earlier_programs
            usable = [other for other in kept if users.isdisjoint(other.earlier_programs)]
            if old.is_together(sid, storage.owner):
                usable = [other for other in usable if new.is_together(sid, other.owner)]
            if storage not in usable and not _is_kept(draft.before, storage.owner, storage, usable):
                lost.append(storage)
        if lost:
            with mistakes.at("services", sid):
                raise RefusedError(_explain_loss(sid, lost))


def _explain_loss(sid: str, lost: Sequence[_Storage]) -> str:
    disks = join_names([storage.describe() for storage in lost])
    advice = "list each disk that it needs, before the members that use it"
    if owners := sorted({storage.owner for storage in lost} - {sid}):
        advice = f"keep {join_names(owners)} and the rules that link {sid} to that disk"
    return (
        f"{sid} would lose the disk {disks}, and would then start without that data; {advice}, or add "
        "--allow-disk-removal to `hacore set`, `remove`, `apply` or `edit`"
    )


def _is_readable(draft: Draft, sid: str) -> bool:
    """Whether the storage of the new definition is known. Otherwise, another check refuses the definition."""
    from hacore.services.registry import list_parts

    try:
        for part in list_parts(sid, draft.services[sid].config):
            _list_storages(part)
    except ServiceError:
        return False
    return True


def _list_storages(part: Part) -> list[_Storage]:
    """Return the part's storage; none if it has none. Raises ServiceError."""
    from hacore.services.registry import find_driver

    if part.sid.startswith("drbd:"):
        return [_Storage(part.sid, "", frozenset({part.sid}))]
    uses = find_driver(part.sid).describe_uses(part.sid, part.config)
    holds = select_holds(uses.holds, *STORAGE_KINDS)
    if holds in ([], [str(MountName("."))]):  # an agent without its directory has never mounted anything
        return []
    directory = next(iter(MountName.list_targets(holds)), "")
    if part.sid.startswith("disk:"):  # its exclusive uses tell the volumes of one group apart
        return [_Storage(split_disk(part.config["disk"])[0], directory, frozenset((*holds, *uses.exclusive)))]
    parameters = part.config.get("parameters", {}) if part.sid.startswith("ocf:") else {}
    device = parameters.get("device")
    name = device.strip() if isinstance(device, str) else holds[0]
    return [_Storage(name, directory, frozenset(holds), _select_subvolume(str(parameters.get("options", ""))))]


def _select_subvolume(options: str) -> str:
    """Return those of the mount options that name a subvolume, in one spelling."""
    selected = []
    for option in options.split(","):
        key, _, value = option.strip().partition("=")
        if key in {"subvol", "subvolid"}:
            selected.append(f"{key}={value.strip('/')}")
    return ",".join(sorted(selected))


def _is_kept(view: ClusterView, sid: str, old: _Storage, kept: Sequence[_Storage]) -> bool:
    """Whether a part of the new definition has the same storage, even if that is another part than before."""
    if not old.directory:
        return any(old.uses <= new.uses for new in kept)
    names = [new.name for new in kept if new.directory == old.directory and new.subvolume == old.subvolume]
    return any(_is_same_or_corrected(view, sid, old.name, name) for name in names)


def _fails_to_report_names(view: ClusterView, sid: str) -> bool:
    """Whether the service runs on a node that should have reported which disks it uses."""
    record = view.manager.services.get(sid)
    return record is not None and are_disk_names_missing(view.snapshot, record)


def _is_same_or_corrected(view: ClusterView, sid: str, old: str, new: str) -> bool:
    """Whether the new name means the disk of the old one, or replaces a name that has meant no certain disk."""
    from hacore.services.holds.volume_group import parse_volume_path
    from hacore.services.stable_names import is_among, list_devices, name_disk, read_number

    if name_disk(old) == name_disk(new):
        return True
    if is_unstable(old):  # only the service's node can show which disk that is
        names = read_stable_names(view.snapshot, view.manager.services.get(sid), old)
        if not names and _fails_to_report_names(view, sid):
            return is_unstable(new)
        return not names or is_among(new, names) or is_unstable(new)  # the last has a refusal with better advice
    try:
        old_devices = {read_number(path) for path in list_devices(sid, old)}
        new_devices = {read_number(path) for path in list_devices(sid, new)}
    except ServiceError:
        return False
    if old_devices:
        return old_devices == new_devices
    # The old name is misspelt, unless another node uses it. A volume has no device while it is inactive.
    return bool(new_devices) and not view.is_running(sid) and not parse_volume_path(old)
