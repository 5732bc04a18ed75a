"""The checks that each change of the configuration must pass; see :mod:`hacore.admin.api.write_path`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import cache, cached_property, partial
from itertools import chain, combinations
from pathlib import Path

from hacore.admin.api.arguments import (
    check_node_names,
    get_configured,
    require_node,
)
from hacore.admin.api.caveats import warn_of_pause
from hacore.admin.api.configuration import Draft
from hacore.admin.api.data_checks import refuse_local_data
from hacore.admin.api.disk_name_checks import refuse_bad_directories, refuse_unstable_names
from hacore.admin.api.empty_secrets import refuse_empty_secrets
from hacore.admin.api.file_text import Mistakes, Refusals
from hacore.admin.api.file_words import NODE_RULES, select_every_node, show_rule
from hacore.admin.api.holds import check_holds
from hacore.admin.api.lasting_stops import refuse_lasting_stops, warn_of_stuck_stops
from hacore.admin.api.limits import check_growth
from hacore.admin.api.nested_mounts import refuse_nested_mounts
from hacore.admin.api.node_queries import VALIDATION_TIMEOUT_S, format_parameters
from hacore.admin.api.pool_checks import refuse_unprotected_pools
from hacore.admin.api.service_options import changed_start_settings
from hacore.admin.api.starter_advice import explain_starters
from hacore.admin.api.store_access import StoreConnection, describe_service
from hacore.admin.api.update_checks import refuse_unsupported
from hacore.admin.explain.node_findings import check_crash_coverage
from hacore.admin.machine.fence_devices import identify_target
from hacore.core.documents.checks import validate_checks
from hacore.core.documents.compiled_rules import find_newly_ignored
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.redaction import refuse_masks
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_edits import drop_services, keep_nodes
from hacore.core.documents.rules import NodeCheck, Rule
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.findings.codes import Finding, WarningCode, refuse_failures
from hacore.core.manager.dry_run import (
    check_change,
)
from hacore.core.manager.queries import list_managed
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.service import Service
from hacore.core.protocol.reasons import Reason
from hacore.linux.clock import now_s
from hacore.node.config.directory import timing_of
from hacore.node.config.machine import load_config, state_path
from hacore.node.fence_agents import AgentMetadata
from hacore.services.local_host import open_service

DISK_ADVICE = "give each guest its own disk, or add <shareable/> to both if their software coordinates the writes"


def _check_documents(draft: Draft, mistakes: Mistakes) -> None:
    """Make the checks that need no machine."""
    from hacore.admin.api.service_configs import validate

    check_growth(draft)
    old = draft.old
    for sid, resource in draft.services.items():
        before = old.services.get(sid)
        with mistakes.at("services", sid):
            if before is None or sid in draft.redefined:
                validate(sid, resource.config)
            if before is None or (before.health, before.member_health) != (resource.health, resource.member_health):
                validate_checks(sid, resource)
    if draft.nodes != old.nodes:
        check_node_names(draft.nodes)
    # A takeover confirms that all other nodes are off. Without old nodes, a lost list is restored.
    if (added := {*draft.nodes} - {*old.nodes}) and old.nodes and draft.snapshot[PAIR_KEY].value:
        raise RefusedError(f"a third node of a pair needs a vote; run `hacore node join root@NODE` on {min(added)}")
    for id_ in sorted(draft.rules.keys() - old.rules.keys()):
        if not id_.strip() or re.search(r"[\x00-\x1f\x7f-\x9f]", id_):
            with mistakes.at("rules", id_):
                raise InvalidInputError(f"the rule id {id_!r} is empty or has a control character; choose another")
    refuse_unsupported(draft, mistakes)
    check_consistency(draft, mistakes)
    check_rules_are_followed(draft, mistakes)


def check_consistency(draft: Draft, mistakes: Mistakes) -> None:
    """Raise an error if the change names an unknown node or service, or if the master would hold it back."""
    snapshot, old = draft.snapshot, draft.old
    for sid in sorted(draft.services.keys() - old.services.keys()):
        with mistakes.at("services", sid, "node"):
            require_node(snapshot, draft.services[sid].node)
    for node, _ in _list_new_devices(draft):
        with mistakes.at("fence_devices", node):
            require_node(snapshot, node)
    for id_, rule in _find_new_rules(draft).items():
        refuse_masks(dump(rule).get("check"), "check")
        table = show_rule(dump(rule))
        if isinstance(rule, NodeCheck):
            for node in rule.nodes:
                with mistakes.at("every_node", id_, "only_on"):
                    require_node(snapshot, node)
        for key in ("prefer", "avoid", "services", "after", "requires"):
            for name in table.get(key, ()):
                with mistakes.at("rules", id_, key):
                    if key in NODE_RULES:
                        require_node(snapshot, name)
                    else:
                        get_configured(draft.services, name)
    if draft.services != old.services or draft.nodes != old.nodes:
        check_change(snapshot, draft.result, describe_service, partial(mistakes.at, "services"))
    _refuse_managed_units(draft, mistakes)


def _refuse_managed_units(draft: Draft, mistakes: Mistakes) -> None:
    """Raise RefusedError if a unit of every_node belongs to a service, because that may run on only one node."""
    names = {entry.check.unit: name for name, entry in select_every_node(draft.rules).items() if entry.check.unit}
    if not names:
        return
    for sid, resource in list_managed(draft.services).items():
        for unit in names.keys() & describe_service(sid, resource.config).uses:
            with mistakes.at("every_node", names[unit], "unit"):
                raise RefusedError(
                    f"{unit} cannot run both on every node, and on one node as {sid}; remove {sid} or {names[unit]}"
                )


def check_rules_are_followed(draft: Draft, mistakes: Mistakes) -> None:
    """Raise RefusedError if the master would ignore a new rule, or one that it follows now."""
    if draft.rules == draft.old.rules:
        return
    new_rules, nodes = _find_new_rules(draft), node_names_of(draft.snapshot)
    before, after = compile_rules(draft.old.rules, nodes), compile_rules(draft.rules, nodes)
    ignored = after.infeasible
    reasons = find_newly_ignored(before, after) | {id_: ignored[id_] for id_ in sorted(new_rules.keys() & ignored)}
    # The rules of one contradiction share its reason. The worse case comes first: an existing rule is switched off.
    victims: dict[str, str] = {}
    for id_ in sorted(reasons, key=lambda id_: id_ in new_rules):
        victims.setdefault(reasons[id_][0], id_)
    for reason, victim in victims.items():
        if not new_rules:
            raise RefusedError(
                f"the removal would switch off rule {victim}, because {reason}; nothing was changed; change or remove "
                f"one of these rules first"
            )
        if victim in new_rules:
            culprit, problem = victim, "would not be followed"
        else:
            culprit = min(new_rules, key=lambda id_: reason not in ignored.get(id_, ()))
            problem = f"would switch off rule {victim}"
        with mistakes.at("rules", culprit):
            advice = "correct it, or first change the rules that it contradicts, with `hacore edit`"
            raise RefusedError(f"rule {culprit} {problem}, because {reason}; nothing was changed; {advice}")


def _find_new_rules(draft: Draft) -> dict[str, Rule]:
    """Return the rules that are added or changed, other than by the removal of a service or a node."""
    old = draft.old
    remaining = drop_services(old.rules, old.services.keys() - draft.services.keys())
    if draft.nodes != old.nodes:
        remaining = keep_nodes(remaining, set(old.nodes).intersection(draft.nodes))
    return {id_: rule for id_, rule in draft.rules.items() if rule not in (old.rules.get(id_), remaining.get(id_))}


def _list_new_devices(draft: Draft) -> list[tuple[str, FenceDevice]]:
    before, after = _list_devices(draft.old.settings), _list_devices(draft.settings)
    return [entry for entry in after if after.count(entry) > before.count(entry)]


def _list_devices(settings: Settings) -> list[tuple[str, FenceDevice]]:
    """Return all fence devices, each with its node."""
    return [(node, device) for node, levels in settings.fencing.items() for device in chain.from_iterable(levels)]


class ChangeChecks:
    """All checks of a change: first by the documents, then with this machine's drivers, fence agents and corosync.

    Drivers and agents are slow, so each is asked only once: otherwise every repeated transaction could conflict again.
    """

    def __init__(self, cluster: StoreConnection, mistakes: Mistakes | None = None) -> None:
        self._cluster = cluster
        self._directory = cluster.directory
        self._mistakes = mistakes or Refusals()
        self._find_home = cache(partial(state_path, cluster.directory))
        self._warnings: dict[str, tuple[Finding, ...]] = {}
        self._searched: set[str] = set()
        """The new services in which no local data was found."""
        self._metadata: dict[str, AgentMetadata] = {}
        self._reserved_addresses: dict[str, str] | None = None
        self._couplings: Mapping[str, dict[str, str]] | None = None
        self._overlaps: Mapping[str, Reason] | None = None

    @cached_property
    def _node(self) -> str:
        """The name of this machine's node; "" if it is none."""
        return load_config(self._directory).node

    def run(self, draft: Draft) -> None:
        """Set the warnings of the revision. Raises InvalidInputError, NotFoundError, RefusedError and PowerError."""
        with self._mistakes:
            try:
                _check_documents(draft, self._mistakes)
                draft.warnings = tuple(self._check_on_machine(draft))
            except ServiceError as problem:
                raise InvalidInputError(str(problem)) from None
        refuse_lasting_stops(self._directory, draft)
        draft.warnings += warn_of_stuck_stops(draft)
        is_about_services = draft.services != draft.old.services or draft.rules != draft.old.rules
        if is_about_services or not draft.is_changed:  # a repeated request waits for the end of the pause, too
            draft.warnings += tuple(warn_of_pause(draft.before))

    def _check_on_machine(self, draft: Draft) -> Iterator[Finding]:
        from hacore.admin.api.store_checks import check_corosync

        old = draft.old
        redefined = draft.redefined | draft.newly_managed | (draft.services.keys() - old.services)
        # The master cannot check this, because the disks are named in files on the nodes.
        if conflict := next(find_disk_conflicts(draft.services, redefined), ""):
            with self._mistakes.at():
                raise RefusedError(f"{conflict}; {DISK_ADVICE}")
        refuse_empty_secrets(draft, self._mistakes)
        self._couplings = None  # after a conflict, there may be other services
        self._overlaps = None
        for sid, resource in draft.services.items():
            if sid in redefined or old.services[sid].holds != resource.holds:
                key = repr((sid, resource.config, resource.holds))
                if key not in self._warnings:
                    self._warnings[key] = tuple(self._check_service(draft, sid))
                yield from self._warnings[key]
        self._refuse_local_data(draft)
        for node, device in _list_new_devices(draft):
            with self._mistakes.at("fence_devices", node):
                self._check_device(node, device, draft.settings)
        if draft.settings.fencing != old.settings.fencing:
            yield from check_crash_coverage(draft.result)
        # corosync's timeouts grow with each node.
        if draft.settings.timing != old.settings.timing or len(draft.nodes) > len(old.nodes):
            with self._mistakes.at("settings", "timing"):
                timing_of(draft.settings)
                yield from refuse_failures(check_corosync(self._directory, draft.settings))

    def _check_service(self, draft: Draft, sid: str) -> Iterator[Finding]:
        from hacore.admin.api.reserved_addresses import ADVICE, list_cluster_addresses, list_new_addresses

        old, new, is_new = draft.old.services.get(sid), draft.services[sid], sid in draft.newly_managed
        with self._mistakes.at("services", sid):
            refuse_unstable_names(self._directory, draft, sid)
        with self._mistakes.at("services", sid):
            refuse_nested_mounts(draft, sid)
        with self._mistakes.at("services", sid):
            refuse_unprotected_pools(self._directory, draft, sid)
        with self._mistakes.at("services", sid):
            check_definitions(sid, new, old)
        with self._mistakes.at("services", sid):
            check_holds(sid, new)
        with self._mistakes.at("services", sid):
            for address in list_new_addresses(sid, old, new):
                if self._reserved_addresses is None:
                    self._reserved_addresses = list_cluster_addresses(self._cluster, draft.snapshot)
                if role := self._reserved_addresses.get(address):
                    raise RefusedError(f"{sid} is refused, because {address} is {role}; {ADVICE}")
        if is_new and self._node in {"", new.node}:
            yield from _warn_of_old_instance(self._find_home(new.node), sid, new)
        has_gained = is_new or (old and _manages_more(sid, old, new))
        if has_gained:
            with self._mistakes.at("services", sid):
                self._refuse_overlap(draft, sid)
        if self._node and has_gained:
            home = self._find_home(self._node)
            if self._couplings is None:
                self._couplings = _find_couplings(draft.services, home, self._node)
            with self._mistakes.at("services", sid):
                for other, reason in sorted(self._couplings[sid].items()):
                    advice = f"manage only one of them, or run `hacore remove {other}` and add both as one group"
                    raise RefusedError(f"{sid} could run twice, because {reason}; {advice}")
            nodes = node_names_of(draft.snapshot)
            running_on = _find_running_node(draft, sid)
            with self._mistakes.at("services", sid):
                yield from check_new_service(home, self._node, sid, new, nodes, running_on=running_on)

    def _refuse_local_data(self, draft: Draft) -> None:
        """Examine the new services, unless this machine runs no services. A local cluster runs all of them here."""
        added = draft.services.keys() - draft.old.services.keys() - self._searched
        sids = sorted(sid for sid in added if not draft.services[sid].local_data)
        if not sids or not (self._node or load_config(self._directory).is_local):
            return
        rules = compile_rules(draft.rules, draft.nodes)
        for sid in sids:
            node = self._node or draft.services[sid].node
            with self._mistakes.at("services", sid):
                refuse_local_data(draft, sid, rules.companions(sid), self._find_home(node), node)
                self._searched.add(sid)

    def _refuse_overlap(self, draft: Draft, sid: str) -> None:
        from hacore.services.disk_overlaps import find_overlaps, has_storage

        if not has_storage(sid, draft.services[sid].config):  # the disks of the other services may hang
            return
        if self._overlaps is None:
            managed = list_managed(draft.services)
            self._overlaps = find_overlaps({other: resource.config for other, resource in managed.items()})
        if overlap := self._overlaps.get(sid):
            raise RefusedError(f"{sid} is refused, because {overlap.text}; {overlap.advice}")

    def _check_device(self, node: str, device: FenceDevice, settings: Settings) -> None:
        from hacore.admin.machine.fence_devices import validate_device

        key = repr(device)
        if key not in self._metadata:
            self._metadata[key] = validate_device(dump(device), now_s() + VALIDATION_TIMEOUT_S)
        others = _list_devices(settings)
        others.remove((node, device))
        # With the device of another node, fencing would switch off the wrong one, and recover services that still run.
        identify = partial(identify_target, self._metadata[key])
        target = identify(device.parameters)
        for owner, other in others:
            if target and other.agent == device.agent and identify(other.parameters) == target:
                raise RefusedError(
                    f"{owner} already has this device: {device.agent} {format_parameters(target)}; if it belongs to "
                    f"another node, run `hacore node device {owner} --remove` first"
                )


def _find_running_node(draft: Draft, sid: str) -> str:
    """Return the node on which hacore runs the service, or is to adopt it; "" if there is none."""
    if record := draft.before.manager.services.get(sid):
        return "" if record.state == "stopped" else record.node
    resource = draft.services[sid]
    return resource.node if resource.state == "started" and sid not in draft.placed else ""


def _manages_more(sid: str, old: Resource, new: Resource) -> bool:
    """Whether the service is managed, and gets another unit, address or the like."""
    has_all = describe_service(sid, old.config).includes(describe_service(sid, new.config))
    return new.state != "ignored" and not (has_all and {*new.holds} <= {*old.holds})


def check_definitions(sid: str, new: Resource, old: Resource | None = None) -> None:
    """Raise ServiceError if a new or changed part of the service contradicts what this machine has installed."""
    from hacore.admin.api.agent_meta_data import check_parameters
    from hacore.services import drbd
    from hacore.services.registry import list_parts

    refuse_bad_directories(sid, new.config, old.config if old else {})
    before = {}
    if old:
        with suppress(ServiceError):  # the change may repair it
            before = {part.sid: part.config for part in list_parts(sid, old.config)}
    for part in list_parts(sid, new.config):
        if part.sid not in before or changed_start_settings(before[part.sid], part.config):
            check_parameters(part.sid, part.config)
            if part.sid.startswith("drbd:"):
                drbd.check_files(part.sid)


def check_new_service(
    home: Path, node: str, sid: str, resource: Resource, nodes: Collection[str], *, running_on: str = ""
) -> tuple[Finding, ...]:
    """Return the warnings of this machine's node. Raises RefusedError if it would refuse the service."""
    from hacore.core.operations.driver import NoSuchServiceError, Starters, StartRefusedError
    from hacore.node.reports.prerequisites import find_lack

    risk = ""
    try:
        service = open_service(sid, resource.config, home, node, resource.holds)
        searches = [service.check_starters()]
        with suppress(ServiceError):  # `status` reports a search without a result
            searches.append(service.check_boot_starters())
        if refusal := explain_starters(Starters.join(searches), sid, nodes, running_on):
            raise RefusedError(str(refusal))
        risk = check_recovery(service)
    except (NoSuchServiceError, StartRefusedError) as problem:
        raise RefusedError(str(problem)) from None
    except ServiceError:
        pass  # the service may not be installed here, and each start checks again
    lack = find_lack(home, node, sid, resource.config)
    doubt = f"the start on {node} may fail: {lack}" if lack else ""
    texts = {WarningCode.LOCAL_DATA: risk, WarningCode.START_MAY_FAIL: doubt}
    return tuple(Finding(code, sid, text) for code, text in texts.items() if text)


def check_recovery(service: Service) -> str:
    """Return what prevents a recovery of the parts without a loss of data; else "". Raises ServiceError."""
    from hacore.core.operations.driver import Inspectable

    return "; ".join(
        filter(None, (driver.check_recovery(part.sid, part.config) for driver, part in service.select(Inspectable)))
    )


def _find_couplings(configured: Mapping[str, Resource], home: Path, node: str) -> Mapping[str, dict[str, str]]:
    """Return by service the others whose parts its start would start, or the reverse, each with the reason.

    Only this node's configuration shows that. Not all pairs are compared, because there may be a thousand services.
    """
    from hacore.services.registry import list_exclusive_uses

    reasons, users, coupled = defaultdict[str, dict[str, str]](dict), defaultdict[str, set[str]](set), {}
    for sid, resource in list_managed(configured).items():
        with suppress(ServiceError):
            uses = list_exclusive_uses(sid, resource.config)
            for use in uses:
                users[use].add(sid)
            coupled[sid] = open_service(sid, resource.config, home, node).list_coupled_uses().difference(uses)
    for sid, ties in coupled.items():
        for use in sorted(ties, reverse=True):
            for other in users[use]:
                reason = f"{other} manages {use}, which this node's configuration ties to {sid}"
                reasons[sid][other] = reasons[other][sid] = reason
    return reasons


def _warn_of_old_instance(home: Path, sid: str, resource: Resource) -> Iterator[Finding]:
    """Yield a warning if the service was left running with other settings. Only its own node has that record."""
    from hacore.services.local_host import StartedConfigs

    with suppress(ServiceError):
        started = StartedConfigs(home).read(sid)
        if started and (changed := changed_start_settings(started, resource.config)):
            advice = f"for the change of {', '.join(changed)} to take effect, run `hacore restart {sid}`"
            yield Finding(WarningCode.RESTART_NEEDED, sid, f"{sid} was left running on {resource.node}; {advice}")


def find_disk_conflicts(resources: Mapping[str, Resource], sids: Collection[str]) -> Iterator[str]:
    """Yield the conflicts in which one of ``sids`` takes part, by the files that this machine has."""
    own = _read_disks(resources, sids)
    if not any(own.values()):
        return
    others = _read_disks(resources, resources.keys() - sids)
    for (first, disks), (second, other_disks) in combinations((own | others).items(), 2):
        if first in own:
            for disk in sorted(disks.keys() & other_disks.keys()):
                if not (disks[disk] and other_disks[disk]):
                    yield f"{first} and {second} both write to {disk}, which would destroy its data"


def _read_disks(resources: Mapping[str, Resource], sids: Collection[str]) -> dict[str, dict[str, bool]]:
    """Return the disks of each managed guest whose file can be read, by the id of the service or the group's part."""
    from hacore.services.libvirt.guest_advice import read_disks
    from hacore.services.registry import list_parts

    disks = {}
    for sid in sorted(list_managed(resources).keys() & sids):
        with suppress(ServiceError):
            for part in list_parts(sid, resources[sid].config):
                if part.sid.startswith("libvirt:"):
                    with suppress(ServiceError):  # a file that cannot be read must not hide those of other members
                        disks[part.sid] = read_disks(part.sid, part.config)
    return disks
