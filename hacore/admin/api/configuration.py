"""The configuration of a cluster (services, rules, settings, fence devices and nodes), and the one way to write it.

Every command that changes the configuration passes an :data:`Edit` to :func:`write_configuration`, which

1. reads the documents, and applies the edit,
2. checks the result, first by the documents alone, then with this machine's drivers, fence agents and corosync,
3. writes it in one transaction, unless this is a dry run, and begins again if another writer was faster.

``hacore document`` must also work while documents are invalid. So it reads and writes them itself, and uses
:class:`ChangeChecks` for step 2.

Only what the edit changes is checked. So an existing problem never blocks another change, such as the way out of it.
The daemons do not depend on these checks: see :mod:`hacore.core.manager.admission`.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from functools import cache, cached_property, partial
from itertools import chain, combinations
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self, TypeAlias

import msgspec
from msgspec.structs import asdict, replace

from hacore.admin.api.arguments import convert_argument, get_configured, refuse_group_member, require_member
from hacore.admin.api.cluster_file import Difference, find_differences, format_key, mask_tables, to_tables
from hacore.admin.api.holds import check_holds
from hacore.admin.api.node_queries import VALIDATION_TIMEOUT_S, format_parameters
from hacore.admin.api.store_access import StoreConnection, describe_service, read, read_unchecked, update_all
from hacore.admin.explain.conditions import Condition, WarningCode, refuse_failures
from hacore.admin.machine.fence_devices import identify_target
from hacore.core.documents.checks import KINDS, validate_checks, validate_member_lists
from hacore.core.documents.node_reports import describe_doubtful_start, sizes_of
from hacore.core.documents.redaction import find_masks, mask_secrets, refuse_masks
from hacore.core.documents.rules import (
    Rule,
    Rules,
    compile_rules,
    drop_services,
    find_newly_ignored,
    list_named_nodes,
    list_named_services,
    rules_of,
)
from hacore.core.documents.schema import (
    ADMITTED,
    MEMBER_LISTS,
    MEMBERS,
    PAIR_KEY,
    RESOURCES,
    RULES,
    SERVICE_SETTINGS,
    SETTINGS,
    STATUS,
    FenceDevice,
    Resource,
    ServiceConfig,
    Settings,
    check_node,
    dump,
    members_of,
    resources_of,
    settings_of,
)
from hacore.core.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.core.errors import ArgumentError, InvalidInputError, RefusedError
from hacore.core.manager.dry_run import Plan, assign_first_nodes, check_change, plan, with_documents
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.service import Service
from hacore.core.protocol.requests import JSON, Snapshot
from hacore.linux.clock import now_s
from hacore.node.config.directory import timing_of
from hacore.node.config.machine import load_config, state_path
from hacore.node.fence_agents import AgentMetadata
from hacore.services.local_host import open_service

READ_KEYS = (RESOURCES, RULES, SETTINGS, MEMBERS, STATUS, ADMITTED)
"""The documents on which an edit and its checks depend."""
DISK_ADVICE = "give each guest its own disk, or add <shareable/> to both if their software coordinates the writes"


class Configuration(NamedTuple):
    """The documents that operators write. A cluster file determines all but the ``nodes``."""

    settings: Settings
    services: dict[str, Resource]
    rules: dict[str, Rule]
    nodes: list[str]

    @classmethod
    def from_snapshot(cls, snapshot: Snapshot) -> Self:
        return cls(settings_of(snapshot), resources_of(snapshot), rules_of(snapshot), members_of(snapshot))

    def to_documents(self) -> dict[str, JSON]:
        return {
            SETTINGS: dump(self.settings),
            RESOURCES: dump(self.services),
            RULES: dump(self.rules),
            MEMBERS: self.nodes,
        }

    def to_tables(self) -> dict[str, JSON]:
        """Return the tables of the cluster file that describes this configuration."""
        return to_tables(self.settings, self.services, self.rules)

    def with_service(self, sid: str, resource: Resource) -> Self:
        """Return the configuration with this service added or replaced."""
        return self._replace(services={**self.services, sid: resource})

    def without_service(self, sid: str) -> Self:
        """Return the configuration without this service. The rules stay as they are."""
        return self._replace(services={other: kept for other, kept in self.services.items() if other != sid})

    def with_rules(self, rules: Rules) -> Self:
        """Return the configuration with these rules added or replaced."""
        return self._replace(rules={**self.rules, **rules})

    def with_fence_devices(self, levels: Mapping[str, list[list[FenceDevice]]]) -> Self:
        """Return the configuration in which these nodes have these levels of devices."""
        fencing = {node: kept for node, kept in {**self.settings.fencing, **levels}.items() if kept}
        return self._replace(settings=replace(self.settings, fencing=fencing))


Edit: TypeAlias = Callable[[Snapshot, Configuration], Configuration]
"""Returns the new configuration, given the documents and the current one. It may be called again after a conflict."""

Locator: TypeAlias = Callable[..., AbstractContextManager[object]]
"""Returns a context that adds a place in a cluster file to errors, as ``cluster_file.locate`` does."""


def _without_place(*_: str) -> AbstractContextManager[object]:
    return nullcontext()


# --------------------------------------------------------------------------------------------------------- reading


def config(cluster: StoreConnection, sid: str | None = None) -> dict[str, ServiceConfig]:
    """Return the configuration of all services, or of one, by id. Raises NotFoundError."""
    configured = resources_of(read(cluster.store))
    shown = {sid: get_configured(configured, sid)} if sid else dict(sorted(configured.items()))
    masked = {name: mask_secrets(asdict(resource)) for name, resource in shown.items()}
    return msgspec.convert(masked, dict[str, ServiceConfig])


def settings(cluster: StoreConnection) -> Settings:
    """Return the cluster's settings. The field ``fencing`` may contain passwords."""
    return settings_of(read(cluster.store))


@dataclass(frozen=True, slots=True)
class RuleReport:
    """Rules by id, and the reasons why some of them cannot be followed. The master follows the others."""

    rules: Rules
    infeasible: Mapping[str, list[str]]

    def status_of(self, id_: str) -> Literal["followed", "infeasible", "disabled"]:
        return "disabled" if self.rules[id_].disable else "infeasible" if id_ in self.infeasible else "followed"


def rules(cluster: StoreConnection) -> RuleReport:
    """Return the rules, and which of them cannot be followed."""
    seen = read(cluster.store)
    current = rules_of(seen)
    return RuleReport(current, compile_rules(current, members_of(seen)).infeasible)


class Export(NamedTuple):
    """A cluster file, and the reasons why it could not be applied to an empty cluster as it is."""

    text: str
    warnings: tuple[str, ...]


def export(cluster: StoreConnection, *, secrets: bool = False) -> Export:
    """Return the configuration as a cluster file. Without ``secrets``, passwords and environment variables are masked.

    Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
    """
    seen = read_valid(cluster)
    tables = Configuration.from_snapshot(seen).to_tables()
    if not secrets:
        tables = mask_tables(tables)
    if any(service.memory for service in resources_of(seen).values()):
        sizes = sizes_of(seen, {}).nodes
        tables["node_memory"] = {node: f"{sizes[node].maxmem >> 20}M" for node in members_of(seen) if node in sizes}
    try:
        text = msgspec.toml.encode({"nodes": members_of(seen), **tables}).decode()
    except TypeError:
        raise RefusedError("a value is null, which TOML lacks; see `hacore config` and `hacore settings`") from None
    warnings = [f"{format_key(key)} is masked; to show it, add --secrets" for key in find_masks(tables)]
    warnings += (
        f"rule {id_} names {sid}, which does not exist; remove that from the file"
        for id_, rule in rules_of(seen).items()
        for sid in list_named_services(rule)
        if sid not in tables["services"]
    )
    return Export(text, tuple(warnings))


def read_valid(cluster: StoreConnection) -> Snapshot:
    """Read all documents. Raises RefusedError while a part of the configuration is invalid."""
    seen = read_unchecked(cluster.store)
    for part in find_invalid_parts(seen):
        if part.key in READ_KEYS:
            raise RefusedError(f"{part}; `hacore status` shows how to repair that")
    return leave_out_invalid(seen)


# ---------------------------------------------------------------------------------------- the options of a service

RequestedState: TypeAlias = Literal["started", "stopped", "disabled", "ignored"]
ServiceOptions: TypeAlias = Mapping[str, Any]
"""The keyword arguments of ``add`` and ``change``: see docs/api.md."""

TYPE_SETTINGS = ("command", "members", "stop_timeout_s")
"""The settings of types that have an option of their own."""
_OPTION_NAMES = (
    *(*SERVICE_SETTINGS, *TYPE_SETTINGS, *MEMBER_LISTS),
    *("settings", "secrets", "health", "member_health", "holds"),
)


def apply_options(resource: Resource, options: ServiceOptions) -> Resource:
    """Return the resource, changed by the options. Raises ArgumentError."""
    # Other fields of a resource, such as its node and its versions, must change only after their own checks.
    if unknown := sorted(options.keys() - set(_OPTION_NAMES)):
        raise ArgumentError(f"unknown option '{unknown[0]}'; known: {', '.join(_OPTION_NAMES)}")
    refuse_masks(options.get("settings"))
    config = dict(resource.config)
    members = [*resource.part_ids(), *convert_argument("members", options.get("members") or [], list[str])]
    sections = {member.partition(":")[2] for member in members}
    for key, value in convert_argument("settings", options.get("settings", {}), dict[str, JSON]).items():
        _set_path(config, _split_key(key, sections), value)
    for key, path in convert_argument("secrets", options.get("secrets", {}), dict[str, str]).items():
        if not re.fullmatch(r"([^.]+\.)?(environment|parameters)\.[^.]+", key) or not path.startswith("/"):
            raise ArgumentError(f"'{key}={path}' is not KEY=/FILE with the key environment.NAME or parameters.NAME")
        _set_path(config, key.split("."), {"file": path})
    config |= {key: value for key, value in options.items() if key in TYPE_SETTINGS}
    try:
        # As the nodes will read them: a tuple becomes a list.
        changed = json.loads(json.dumps({"config": config, **_change_checks(resource, options)}))
        return msgspec.convert({**dump(_drop_former_members(resource, config)), **options, **changed}, Resource)
    except (msgspec.ValidationError, TypeError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid option: {problem}") from None


def _drop_former_members(resource: Resource, config: dict[str, JSON]) -> Resource:
    """Return the resource without the optional and stopped members that the new configuration lacks."""
    names = {part.partition(":")[2] for part in replace(resource, config=config).part_ids()}
    return replace(resource, **{key: [it for it in getattr(resource, key) if it in names] for key in MEMBER_LISTS})


def _change_checks(resource: Resource, options: ServiceOptions) -> dict[str, JSON]:
    """Return the fields with health checks. The check of a former member is removed with the member."""

    def change(old: JSON, new: Mapping[str, JSON]) -> dict[str, JSON]:
        refuse_masks(new)
        replaced = KINDS if any(kind in new for kind in KINDS) else ()
        kept = old.items() if new and isinstance(old, dict) else ()
        return {**{key: value for key, value in kept if key not in replaced}, **new}

    health, members = resource.health, resource.member_health
    if "health" in options:
        health = change(health, convert_argument("health", options["health"], dict[str, JSON]))
    if "members" in options:
        names = {str(member).partition(":")[2] for member in options["members"]}
        members = {name: check for name, check in members.items() if name in names}
    changes = convert_argument("member_health", options.get("member_health", {}), dict[str, dict[str, JSON]])
    members = members | {name: change(members.get(name), new) for name, new in changes.items()}
    return {"health": health, "member_health": {name: check for name, check in members.items() if check}}


def _validate_service(sid: str, old: Resource | None, new: Resource) -> None:
    """Raise InvalidInputError unless the type of the service accepts what is new or changed."""
    from hacore.services import validate

    def has_changed(*fields: str) -> bool:
        return old is None or any(getattr(new, name) != getattr(old, name) for name in fields)

    if has_changed("config"):
        try:
            validate(sid, new.config)
        except ServiceError as problem:
            raise InvalidInputError(str(problem)) from None
    if has_changed("health", "member_health"):
        validate_checks(sid, new)
    if has_changed("config", *MEMBER_LISTS):
        validate_member_lists(sid, new)


def _split_key(key: str, sections: Collection[str]) -> list[str]:
    """Split a key at its dots, except for that in the name of a member such as ``backup.timer``."""
    path = key.split(".")
    section = ".".join(path[:2])
    return [section, *path[2:]] if section in sections else path


def _set_path(config: dict[str, JSON], path: list[str], value: JSON) -> None:
    """Set the value at the path, or delete it if the value is None. Dictionaries on the way are copied, not changed."""
    key, *deeper = path
    if deeper:
        inner = config.get(key, {})
        if not isinstance(inner, dict):
            raise ArgumentError(f"'{key}' is not a group of settings, but {inner!r}")
        config[key] = dict(inner)
        _set_path(config[key], deeper, value)
    elif value is None:
        config.pop(key, None)
    else:
        config[key] = value


def changed_start_settings(old: Mapping[str, JSON], new: Mapping[str, JSON]) -> tuple[str, ...]:
    """Return the names of the settings that differ and take effect only when the service starts."""
    from hacore.services import split_config

    before, after = split_config(old)[0], split_config(new)[0]
    return tuple(sorted(key for key in {*before, *after} if before.get(key) != after.get(key)))


def count_change(resource: Resource, *, restart: bool) -> Resource:
    """Return the resource with a new version, so that a service that runs with an older one is recognized."""
    version = resource.version + 1
    restart_version = version if restart else resource.restart_version
    return msgspec.structs.replace(resource, version=version, restart_version=restart_version)


# --------------------------------------------------------------------------------------------------------- writing


@dataclass(frozen=True)
class Revision:
    """A checked change of the configuration."""

    snapshot: Snapshot
    """The documents before the change."""
    old: Configuration
    new: Configuration
    warnings: tuple[Condition, ...] = ()

    @cached_property
    def result(self) -> Snapshot:
        """The documents after the change, before any daemon has reacted."""
        return with_documents(self.snapshot, _find_writes(self.old, self.new))

    @cached_property
    def differences(self) -> tuple[Difference, ...]:
        return tuple(find_differences(self.old.to_tables(), self.new.to_tables()))

    @cached_property
    def plan(self) -> Plan:
        """What the master does because of the change."""
        return plan(self.snapshot, self._apply_to_settled, describe=describe_service)

    def _apply_to_settled(self, settled: Snapshot) -> Snapshot:
        # A plan first completes the queued commands and the moves in progress, which change nodes and states.
        current, services = resources_of(settled), {}
        for sid, resource in self.new.services.items():
            old = self.old.services.get(sid)
            if resource == old:
                services[sid] = current[sid]
            elif old and current[sid].node != old.node:
                services[sid] = replace(resource, node=current[sid].node)
            else:
                services[sid] = resource
        without_rebalancing = replace(self.new.settings, rebalance=False)
        return with_documents(
            settled, self.new._replace(settings=without_rebalancing, services=services).to_documents()
        )


def write_configuration(
    cluster: StoreConnection,
    edit: Edit,
    *,
    dry_run: bool = False,
    locate: Locator = _without_place,
    depends_on: tuple[str, ...] = (),
) -> Revision:
    """Edit the configuration, check the result, and write it in one transaction. With ``dry_run``, nothing is written.

    ``depends_on`` names the documents besides READ_KEYS that must not change between the checks and the write.
    Raises the errors of ``edit``, InvalidInputError, NotFoundError, RefusedError and StoreError.
    """
    checks = ChangeChecks(cluster.directory, locate)
    attempts: list[Revision] = []

    def attempt(snapshot: Snapshot) -> dict[str, JSON]:
        old = Configuration.from_snapshot(snapshot)
        new = place(snapshot, edit(snapshot, old))
        attempts.append(Revision(snapshot, old, new, checks.run(Revision(snapshot, old, new))))
        return _find_writes(old, new)

    update_all(cluster.store, attempt, READ_KEYS + depends_on, dry_run=dry_run)
    return attempts[-1]


def restore_configuration(cluster: StoreConnection, undo: Edit) -> Snapshot:
    """Write an edit that only undoes the caller's own, and return the documents before that. Raises StoreError.

    Nothing is checked, because a problem of the earlier configuration must not keep a refused change in place.
    """
    attempts: list[Snapshot] = []

    def attempt(snapshot: Snapshot) -> dict[str, JSON]:
        attempts.append(snapshot)
        old = Configuration.from_snapshot(snapshot)
        return _find_writes(old, undo(snapshot, old))

    update_all(cluster.store, attempt, READ_KEYS)
    return attempts[-1]


def _find_writes(old: Configuration, new: Configuration) -> dict[str, JSON]:
    stored = old.to_documents()
    return {key: value for key, value in new.to_documents().items() if value != stored[key]}


# ----------------------------------------------------------------------------------------- checks of the documents


def _check_documents(revision: Revision, locate: Locator) -> None:
    """Make the checks that need no machine."""
    for sid, resource in revision.new.services.items():
        _validate_service(sid, revision.old.services.get(sid), resource)
    _check_nodes(revision)
    _check_rule_ids(revision, locate)
    check_consistency(revision, locate)
    check_rules_are_followed(revision, locate)


def _check_nodes(revision: Revision) -> None:
    """Raise an error if the changed list of nodes has a wrong name, or belongs to a pair."""
    if revision.new.nodes != revision.old.nodes:
        check_node_names(revision.new.nodes)
        if revision.old.nodes:  # otherwise a lost list is restored
            refuse_pair(revision.snapshot)


def check_node_names(nodes: Sequence[str]) -> None:
    """Raise InvalidInputError for an invalid or repeated name."""
    if repeated := sorted({node for node in map(check_node, nodes) if nodes.count(node) > 1}):
        raise InvalidInputError(f"nodes given twice: {', '.join(repeated)}")


def refuse_pair(snapshot: Snapshot) -> None:
    """Raise RefusedError if the cluster is a pair, whose nodes cannot change."""
    if snapshot[PAIR_KEY].value:
        raise RefusedError("a pair always has its two nodes; to replace a machine, see `hacore join --help`")


def place(snapshot: Snapshot, new: Configuration) -> Configuration:
    """Return the configuration with a node for each service, chosen by its own rules and settings."""
    if all(resource.node for resource in new.services.values()):
        return new
    return new._replace(services=assign_first_nodes(with_documents(snapshot, new.to_documents()), new.services))


def _check_rule_ids(revision: Revision, locate: Locator) -> None:
    """Raise InvalidInputError if the id of an added rule could not be read in a message."""
    for id_ in sorted(revision.new.rules.keys() - revision.old.rules.keys()):
        if not id_.strip() or any(unicodedata.category(character) == "Cc" for character in id_):
            with locate("rules", id_):
                raise InvalidInputError(f"the rule id {id_!r} is empty or has a control character; choose another")


def check_consistency(revision: Revision, locate: Locator) -> None:
    """Raise an error if the change names an unknown node, or if the master would hold it back."""
    snapshot, old, new = revision.snapshot, revision.old, revision.new
    for sid in sorted(new.services.keys() - old.services.keys()):
        with locate("services", sid, "node"):
            require_member(snapshot, new.services[sid].node)
    for node, _ in _list_new_devices(revision):
        with locate("fence_devices", node):
            require_member(snapshot, node)
    for id_, rule in _find_new_rules(revision).items():
        with locate("rules", id_):
            refuse_masks(dump(rule).get("check"), "check")
            for node in list_named_nodes(rule):
                require_member(snapshot, node)
            for sid in list_named_services(rule):
                refuse_group_member(new.services, sid)
    if new.services != old.services or new.nodes != old.nodes:
        check_change(snapshot, revision.result, describe_service)


def check_rules_are_followed(revision: Revision, locate: Locator = _without_place) -> None:
    """Raise RefusedError if the master would ignore a new rule, or one that it follows now."""
    if revision.new.rules == revision.old.rules:
        return
    new_rules, nodes = _find_new_rules(revision), members_of(revision.snapshot)
    before, after = compile_rules(revision.old.rules, nodes), compile_rules(revision.new.rules, nodes)
    ignored = after.infeasible
    reasons = find_newly_ignored(before, after) | {id_: ignored[id_] for id_ in sorted(new_rules.keys() & ignored)}
    if not reasons:
        return
    # The rules of one contradiction share its reason. The worse case comes first: an existing rule is switched off.
    victim = min(reasons, key=lambda id_: id_ in new_rules)
    reason = reasons[victim][0]
    if not new_rules:
        raise RefusedError(
            f"the removal would switch off rule {victim}, because {reason}; nothing was changed; change or remove one "
            f"of these rules first"
        )
    if victim in new_rules:
        culprit, problem = victim, "would not be followed"
    else:
        culprit = min(new_rules, key=lambda id_: reason not in ignored.get(id_, ()))
        problem = f"would switch off rule {victim}"
    with locate("rules", culprit):
        raise RefusedError(f"rule {culprit} {problem}, because {reason}; nothing was changed; see `hacore rules`")


def _find_new_rules(revision: Revision) -> dict[str, Rule]:
    """Return the rules that are added or changed, other than by the removal of a service."""
    old, new = revision.old, revision.new
    remaining = drop_services(old.rules, old.services.keys() - new.services.keys())
    return {id_: rule for id_, rule in new.rules.items() if rule not in (old.rules.get(id_), remaining.get(id_))}


def _list_new_devices(revision: Revision) -> list[tuple[str, FenceDevice]]:
    before, after = _list_devices(revision.old.settings), _list_devices(revision.new.settings)
    return [entry for entry in after if after.count(entry) > before.count(entry)]


def _list_devices(settings: Settings) -> list[tuple[str, FenceDevice]]:
    """Return all fence devices, each with its node."""
    return [(node, device) for node, levels in settings.fencing.items() for device in chain.from_iterable(levels)]


def list_newly_managed(revision: Revision) -> list[str]:
    """Return the services that are added, or no longer ignored."""
    return sorted(_list_managed(revision.new.services).keys() - _list_managed(revision.old.services).keys())


def _list_managed(resources: Mapping[str, Resource]) -> dict[str, Resource]:
    return {sid: resource for sid, resource in resources.items() if resource.state != "ignored"}


# ------------------------------------------------------------------------------------------ checks on this machine


class ChangeChecks:
    """All checks of a change: first by the documents, then with this machine's drivers, fence agents and corosync.

    Drivers and agents are slow, so each is asked only once: otherwise every repeated transaction could conflict again.
    """

    def __init__(self, directory: Path, locate: Locator = _without_place) -> None:
        self._directory, self._locate = directory, locate
        self._find_home = cache(partial(state_path, directory))
        self._warnings: dict[str, tuple[Condition, ...]] = {}
        self._metadata: dict[str, AgentMetadata] = {}
        self._couplings: _Couplings | None = None

    @cached_property
    def _node(self) -> str:
        """The name of this machine's node; "" if it is none."""
        return load_config(self._directory).node

    def run(self, revision: Revision) -> tuple[Condition, ...]:
        """Return the warnings. Raises InvalidInputError, NotFoundError, RefusedError and PowerError."""
        _check_documents(revision, self._locate)
        return tuple(self._check_on_machine(revision))

    def _check_on_machine(self, revision: Revision) -> Iterator[Condition]:
        old, new = revision.old, revision.new
        check_disks(old.services, new.services)
        newly_managed = set(list_newly_managed(revision))
        self._couplings = None  # after a conflict, there may be other services
        for sid, resource in new.services.items():
            before, definition = old.services.get(sid), (resource.config, resource.holds)
            if sid in newly_managed or before is None or (before.config, before.holds) != definition:
                key = repr((sid, definition))
                if key not in self._warnings:
                    self._warnings[key] = tuple(self._check_service(revision, sid, is_new=sid in newly_managed))
                yield from self._warnings[key]
        for node, device in _list_new_devices(revision):
            with self._locate("fence_devices", node):
                self._check_device(node, device, new.settings)
        # corosync's timeouts grow with each node.
        if new.settings.timing != old.settings.timing or len(new.nodes) > len(old.nodes):
            with self._locate("settings", "timing"):
                yield from _check_timing(self._directory, new.settings)

    def _check_service(self, revision: Revision, sid: str, *, is_new: bool) -> Iterator[Condition]:
        old, services = revision.old.services.get(sid), revision.new.services
        with self._locate("services", sid, "config"):
            check_definitions(sid, services[sid], old)
            check_holds(sid, services[sid])
        if is_new and self._node in {"", services[sid].node}:
            yield from _warn_of_old_instance(self._find_home(services[sid].node), sid, services[sid])
        if self._node and (is_new or (old and _manages_more(sid, old, services[sid]))):
            home = self._find_home(self._node)
            self._couplings = self._couplings or _Couplings(services, home, self._node)
            self._couplings.refuse(sid)
            yield from check_new_service(home, self._node, sid, services[sid], members_of(revision.snapshot))

    def _check_device(self, node: str, device: FenceDevice, settings: Settings) -> None:
        from hacore.admin.machine.fence_devices import validate_device

        key = repr(device)
        if key not in self._metadata:
            self._metadata[key] = validate_device(dump(device), now_s() + VALIDATION_TIMEOUT_S)
        others = _list_devices(settings)
        others.remove((node, device))
        _require_new_target(device, self._metadata[key], others)


def _manages_more(sid: str, old: Resource, new: Resource) -> bool:
    """Whether the service is managed, and gets another unit, address or the like."""
    has_all = describe_service(sid, old.config).includes(describe_service(sid, new.config))
    return new.state != "ignored" and not (has_all and {*new.holds} <= {*old.holds})


def check_definitions(sid: str, new: Resource, old: Resource | None = None) -> None:
    """Raise InvalidInputError if a new or changed part of the service contradicts what this machine has installed."""
    from hacore.admin.api.agent_meta_data import check_parameters
    from hacore.services import list_parts

    before = {}
    if old:
        with suppress(ServiceError):  # the change may repair it
            before = dict(list_parts(sid, old.config))
    try:
        for part, settings in list_parts(sid, new.config):
            if part not in before or changed_start_settings(before[part], settings):
                check_parameters(part, settings)
    except ServiceError as problem:
        raise InvalidInputError(str(problem)) from None


def check_new_service(
    home: Path, node: str, sid: str, resource: Resource, nodes: Collection[str]
) -> tuple[Condition, ...]:
    """Return the warnings of this machine's node. Raises RefusedError if it would refuse the service."""
    from hacore.node.reports.collectors import find_missing
    from hacore.services import NoSuchServiceError, StartRefusedError

    risk = ""
    try:
        service = open_service(sid, resource.config, home, node, resource.holds)
        if refusal := service.check_starters().explain(sid, nodes):
            raise RefusedError(refusal)
        risk = check_recovery(service)
    except (NoSuchServiceError, StartRefusedError) as problem:
        raise RefusedError(str(problem)) from None
    except ServiceError:
        pass  # the service may not be installed here, and each start checks again
    lack = find_missing(home, node, {sid: resource.config}).get(sid)
    doubt = describe_doubtful_start(node, lack) if lack else ""
    texts = {WarningCode.LOCAL_DATA: risk, WarningCode.START_MAY_FAIL: doubt}
    return tuple(Condition(code, sid, text) for code, text in texts.items() if text)


def check_recovery(service: Service) -> str:
    """Return what prevents a recovery of the parts without a loss of data; else "". Raises ServiceError."""
    from hacore.core.operations.driver import Inspectable

    return "; ".join(filter(None, (driver.check_recovery(*part) for driver, part in service.select(Inspectable))))


class _Couplings:
    """Finds the managed services that this node's configuration ties to each other, without comparing all pairs."""

    def __init__(self, configured: Mapping[str, Resource], home: Path, node: str) -> None:
        from hacore.services import list_exclusive_uses

        self._reasons: defaultdict[str, dict[str, str]] = defaultdict(dict)
        """By service, and by the other service."""
        users: defaultdict[str, set[str]] = defaultdict(set)
        coupled = {}
        for sid, resource in _list_managed(configured).items():
            with suppress(ServiceError):
                uses = list_exclusive_uses(sid, resource.config)
                for use in uses:
                    users[use].add(sid)
                coupled[sid] = open_service(sid, resource.config, home, node).list_coupled_uses().difference(uses)
        for sid, ties in coupled.items():
            for use in sorted(ties, reverse=True):
                for other in users[use]:
                    reason = f"{other} manages {use}, which this node's configuration ties to {sid}"
                    self._reasons[sid][other] = self._reasons[other][sid] = reason

    def refuse(self, sid: str) -> None:
        """Raise RefusedError if the start of the new service would start a part of another one, or the reverse."""
        if reasons := self._reasons[sid]:
            other = min(reasons)
            advice = f"manage only one of them, or run `hacore remove {other}` and add both as one group"
            raise RefusedError(f"{sid} could run twice, because {reasons[other]}; {advice}")


def _warn_of_old_instance(home: Path, sid: str, resource: Resource) -> Iterator[Condition]:
    """Yield a warning if the service was left running with other settings. Only its own node has that record."""
    from hacore.services.local_host import StartedConfigs

    with suppress(ServiceError):
        started = StartedConfigs(home).read(sid)
        if started and (changed := changed_start_settings(started, resource.config)):
            advice = f"for the change of {', '.join(changed)} to take effect, run `hacore restart {sid}`"
            yield Condition(WarningCode.RESTART_NEEDED, sid, f"{sid} was left running on {resource.node}; {advice}")


def check_disks(old: Mapping[str, Resource], new: Mapping[str, Resource]) -> None:
    """Raise RefusedError if an added or changed service has a guest that writes to the disk of another guest."""
    # The master cannot check this, because the disks are named in files on the nodes.
    before = _list_managed(old)
    changed = {sid for sid, it in _list_managed(new).items() if sid not in before or before[sid].config != it.config}
    if conflict := next(find_disk_conflicts(new, changed), ""):
        raise RefusedError(f"{conflict}; {DISK_ADVICE}")


def find_disk_conflicts(resources: Mapping[str, Resource], sids: Collection[str]) -> Iterator[str]:
    """Yield the conflicts in which one of ``sids`` takes part, by the files that this machine has."""
    managed = _list_managed(resources)
    own = _read_disks({sid: it for sid, it in managed.items() if sid in sids})
    if not any(own.values()):
        return
    others = _read_disks({sid: it for sid, it in managed.items() if sid not in sids})
    for (first, disks), (second, other_disks) in combinations((own | others).items(), 2):
        if first in own:
            for disk in sorted(disks.keys() & other_disks.keys()):
                if not (disks[disk] and other_disks[disk]):
                    yield f"{first} and {second} both write to {disk}, which would destroy its data"


def _read_disks(resources: Mapping[str, Resource]) -> dict[str, dict[str, bool]]:
    """Return the disks of each guest whose file can be read, by the id of the service or of the group's part."""
    from hacore.services import list_parts
    from hacore.services.libvirt.guest_advice import read_disks

    disks = {}
    for sid, resource in resources.items():
        parts = []
        with suppress(ServiceError):
            parts = list_parts(sid, resource.config)
        for part in parts:
            if part.sid.startswith("libvirt:"):
                with suppress(ServiceError):
                    disks[part.sid] = read_disks(*part)
    return disks


def _require_new_target(device: FenceDevice, metadata: AgentMetadata, others: list[tuple[str, FenceDevice]]) -> None:
    """Raise RefusedError if the device switches what another one does already."""
    # If that is another node's, fencing would switch off the wrong node, and recover services that still run.
    target = identify_target(metadata, device.parameters)
    for node, other in others:
        if target and other.agent == device.agent and identify_target(metadata, other.parameters) == target:
            raise RefusedError(
                f"{node} already has this device: {device.agent} {format_parameters(target)}; if it belongs to "
                f"another node, run `hacore fencing remove {node}` first"
            )


def _check_timing(directory: Path, new: Settings) -> list[Condition]:
    """Return the warnings about a new timing. Raises InvalidInputError and RefusedError."""
    from hacore.admin.api.store_checks import check_corosync

    timing_of(new)
    return refuse_failures(check_corosync(directory, new))
