"""Forms services from the primitives of a CIB.

Primitives that are both colocated and ordered become one group, because only a group guarantees that a server starts on
the node that has its disk. A group ties its members closer than Pacemaker does. So the dependencies of each primitive
are computed for both managers, and each difference is stated with the resources that it concerns.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import pairwise

from hacore.admin.importing.cib_document import INFINITY, choose_name, clean_name
from hacore.admin.importing.cib_model import (
    NEEDS,
    ORDERS,
    Bond,
    Cib,
    Edge,
    ImportedService,
    Primitive,
    follow,
    hold,
    join_ids,
    sum_scores,
)
from hacore.admin.importing.cib_resources import DRBD_REPLICAS
from hacore.core.protocol.requests import JSON

STORAGE_AGENTS = {
    *("drbd", "Filesystem", "LVM", "LVM-activate", "ZFS", "Raid1", "mdraid", "crypt", "vdo-vol"),
    *("iscsi", "rbd", "gcp-pd-move", "openstack-cinder-volume"),
}
"""A resource that is colocated with one of these joins its group even without an order."""
GROUP_DIFFERENCE = (
    "A group runs all its members or none, whereas Pacemaker keeps the earlier ones running if a later one cannot "
    "start. So make a minor member a service of its own."
)
COMPANION_DIFFERENCE = (
    "A service that crashes too often moves alone. The services that are kept together with it follow when it has run "
    "there for up to 5min. If they must never be apart, make them one group."
)


def form_services(cib: Cib) -> None:
    """Find out what each part needs, and write the services."""
    parts, colocations = cib.parts, cib.list_edges(Bond.WITH)
    primaries, companions = follow(colocations), _connect(colocations)
    needed, awaited = follow(colocations + _list_restart_edges(cib)), follow(cib.list_edges(*NEEDS))
    for part in parts:
        part.companions, part.needed, part.awaited = companions(part), needed(part), awaited(part)
        part.disks = {each for each in primaries(part) if each.agent in STORAGE_AGENTS}
    own_nodes = {part: {node for node in cib.result.nodes if _may_run(cib, part, node)} for part in parts}
    for part in parts:
        part.allowed = set.intersection(*(own_nodes[each] for each in primaries(part) if each.is_part))
    off = {part for part in parts if part.is_disabled or not part.allowed}
    for part in parts:
        part.blockers = part.awaited & off
    names = {part.name for part in parts}
    for members in _form_groups(cib, sorted(parts, key=lambda part: len(primaries(part)))):
        _add_service(cib, members, names)


def _connect(edges: Iterable[Edge]) -> Callable[[Primitive], set[Primitive]]:
    """Follow the edges between parts in both directions."""
    between_parts = [(one, other) for one, other in edges if one.is_part and other.is_part]
    return follow(between_parts + [(other, one) for one, other in between_parts])


def _list_restart_edges(cib: Cib) -> list[Edge]:
    # In Pacemaker, an asymmetrical or optional order can override a stricter one between the same resources.
    return [*{*cib.list_edges(Bond.REQUIRES)} - {*cib.list_edges(Bond.AFTER, Bond.PREFERABLY_AFTER)}]


def _may_run(cib: Cib, part: Primitive, node: str) -> bool:
    scores = [each.score for each in part.scores if each.node == node]
    if -INFINITY in scores or (cib.is_opt_in and not scores):
        return False
    is_there = node in map(cib.nodes.get, part.running_on)  # stickiness keeps it there
    return is_there or max(sum_scores([part], node), sum_scores(part.companions, node)) >= 0


def _form_groups(cib: Cib, primaries_first: list[Primitive]) -> Iterator[list[Primitive]]:
    """Yield the members of each service in their start order."""
    parts, orders = cib.parts, cib.list_edges(*ORDERS)
    storage = [(part, disk) for part in parts for disk in part.disks]
    grouped = _connect((later, first) for later, first in orders + storage if first in later.companions)
    earlier = follow(orders)
    for later, first in orders:
        if later in earlier(first):
            later.hold(f"the start order of {later.id} has a cycle")
    for part in parts:
        if part.kind == "drbd" and any(other.kind == "drbd" for other in earlier(part) - {part}):
            part.hold(f"{part.id} may be stacked, and several sites are out of scope")
    up_to_storage = {each for _, disk in storage for each in earlier(disk)}
    primaries_first.sort(key=lambda each: (bool(each.blockers), each.kind != "drbd", each not in up_to_storage))
    for together in dict.fromkeys(frozenset(grouped(part)) for part in parts):
        waiting, members = [each for each in primaries_first if each in together], []
        while waiting:
            ready = (each for each in waiting if earlier(each).intersection(waiting) == {each})
            members.append(next(ready, waiting[0]))
            waiting.remove(members[-1])
        yield members


def _add_service(cib: Cib, members: list[Primitive], names: set[str]) -> None:
    parents = dict.fromkeys(parent for member in members for parent in member.parents)
    group_ids = [parent.id for parent in parents if parent.tag == "group"]
    is_group = len(members) > 1 or bool(group_ids)
    _rename(members, is_group, names)
    tables, sids = cib.result.services, [f"{member.kind}:{member.name}" for member in members]
    sid = sids[0]
    is_group |= sid in tables
    if is_group:
        taken = {other.removeprefix("group:") for other in tables}
        sid = "group:" + choose_name(clean_name(next(iter(group_ids), members[-1].id)), taken)
    service = ImportedService(sid, members)
    cib.services.append(service)
    tables[sid] = service.table
    for parent in parents:
        parent.accept(service.entry)
    for member in members:
        member.service = service
        member.element.accept(service.entry)
        for difference in member.differences:
            member.differ(*difference)
        if member.kind == "drbd" and len(set.intersection(*(it.allowed for it in member.companions))) > DRBD_REPLICAS:
            text = "hacore may choose a node without a replica; add a strict rule with the two nodes that have one"
            member.differ("replicas", text)
        if parameters := member.config.get("parameters"):
            member.config["parameters"] = member.element.extract_secrets(service.entry, member.name, parameters)
    _set_state(service, cib.nodes)
    _set_options(members, service.table)
    if cib.properties.read_flag("start-failure-is-fatal", True):
        service.table["max_restart"] = 0
    configs = {member.name: member.config for member in members}
    service.table["config"] = {"members": sids, **configs} if is_group else members[0].config


def _rename(members: list[Primitive], is_group: bool, names: set[str]) -> None:
    """Change the ids that hacore cannot keep."""
    reserved = {"members"} if is_group else set()
    for member in sorted(members, key=lambda each: each.kind != "drbd"):
        wanted = clean_name(member.name.replace(".", "_") if is_group else member.name)
        if choose_name(wanted, reserved) != member.name:
            member.name = choose_name(wanted, reserved | names)
            names.add(member.name)
            if member.kind == "ocf":  # agents derive their state files from it, and the serial number of a LUN
                if re.search(r"[\s/*]", member.id):  # no valid CIB has such an id, and `apply` would refuse it
                    raise member.element.reject("has an invalid id")
                member.config["instance"] = member.id
            else:
                member.note("renamed", f"its name in hacore is {member.name}")
            if member.kind == "drbd":
                member.hold(f"{member.id} may run under its old name")
        reserved.add(member.name)


def _set_state(service: ImportedService, node_names: dict[str, str]) -> None:
    members = service.members
    nodes = {node for member in members for node in member.running_on}
    if len(nodes) > 1 or nodes - node_names.keys():
        hold(members, f"{service.sid} is active on {' and '.join(sorted(nodes))}")
    elif nodes:
        service.table["node"] = node_names[nodes.pop()]
    stopped = [member for member in members if member.blockers]
    if members[0] in stopped:
        service.table["state"] = "stopped"
    elif stopped:  # either state would change what runs
        hold(members, f"a group runs all its members or none, but Pacemaker keeps {join_ids(stopped)} stopped")
    for member in stopped:
        if member.running_on and not member.needed & member.blockers:
            member.hold(f"{member.id} runs, but could not start again")
        elif not member.allowed:
            text = "it is stopped, because no node is allowed for it. If you start it, its bans do not apply"
            member.differ("no-node", text)
        elif not member.is_disabled:
            member.differ("stopped", f"it is stopped because of {join_ids(member.blockers)}; start it separately")


def _set_options(members: list[Primitive], table: dict[str, JSON]) -> None:
    limit = min((member.threshold for member in members if member.threshold), default=0)
    memory_mib = sum(member.memory_mib for member in members)
    options = {
        "crash_limit": limit,
        "fence_if_stuck": all(member.fences_if_stuck for member in members),
        "priority": max(member.priority for member in members),
        "memory": memory_mib and f"{memory_mib}M",
        "cpus": min(INFINITY, sum(member.cpus for member in members)),
    }
    table |= {name: value for name, value in options.items() if value}
    for member in members:
        differ = partial(member.differ, affected=member.companions, causes=[member])
        if member.threshold != limit:
            differ("crash-limit", f"it shares the lowest migration-threshold of its group, {limit}")
        if 0 < member.threshold < INFINITY:
            differ("retries", "its migration-threshold bans no node: if none is free, the service restarts")
        if member.fences_if_stuck and not options["fence_if_stuck"]:
            differ("on-fail", "its failed stop does not fence the node, because that of another member must not")
        if not member.is_critical and len(members) > 1:
            text = (
                "critical is left out: its failures can stop and move its whole group, which Pacemaker would leave "
                "running; make it a service of its own, with a rule `--together`"
            )
            differ("option", text)
        elif not member.is_critical and len(member.companions) > 1:
            differ("option", "critical is left out: its failures move the resources on its node")


def unmanage_held(cib: Cib) -> None:
    """Make each service unmanaged that needs something which is refused, held or not managed."""
    edges = cib.list_edges(*NEEDS, Bond.APART)
    # A resource that hacore does not manage may still run, so its disk must not move, and its rival must not come.
    edges += [(disk, user) for user, disk in cib.list_edges(Bond.WITH) if disk.is_part and user.kind != "check"]
    edges += [(rival, other) for other, rival in cib.list_edges(Bond.APART) if other.running_on]
    needed = follow(edges)
    for service in cib.services:
        members = service.members
        reasons = {_explain_obstacle(cause) for member in members for cause in needed(member)} - {""}
        if reasons and service.table.get("state") != "ignored":
            service.table["state"] = "ignored"
            because, wanted = "; ".join(sorted(reasons)), "stopped" if members[0].blockers else "started"
            text = f"{service.sid} is unmanaged, because {because}. Resolve that, then set its state to {wanted}"
            members[0].differ("unmanaged", text, members)


def _explain_obstacle(primitive: Primitive) -> str:
    if not primitive.is_part:
        return f"{primitive.id} is not imported" if primitive.kind == "refused" else ""
    if primitive.held_because or primitive.is_managed:
        return primitive.held_because
    return f"Pacemaker does not manage {primitive.service.sid}"


def compare_dependencies(cib: Cib) -> None:
    """State for each part which failures affect it under only one of the two managers."""
    chains: list[Edge] = []
    loops: list[Edge] = []
    for service in cib.services:
        chains += pairwise(reversed(service.members))
        loops.append((service.members[0], service.members[-1]))

    def widen(*bonds: Bond) -> list[Edge]:
        """Return the edges from the first member of each service to the last one of the services that it needs."""
        between = [(later.service.members, first.service.members) for later, first in cib.list_edges(*bonds)]
        return [(later[0], first[-1]) for later, first in between if later and first and later is not first]

    restarts, restarted = follow(chains + widen(Bond.REQUIRES)), follow(_list_restart_edges(cib))
    stops, waits = follow(chains + loops + widen(Bond.REQUIRES)), follow(chains + loops + widen(*ORDERS))
    for service in cib.services:
        more, fewer = {}, {}
        for part in service.members:
            if causes := restarts(part) - restarted(part):
                text = f"hacore also restarts {part.id} after a crash of {join_ids(causes)}"
                part.differ("restarts-with", text, causes=causes)
            more[part] = (stops(part) - part.needed) | (waits(part) - part.awaited)
            fewer[part] = (part.needed - stops(part)) | (part.awaited - waits(part))
        parts, causes = _find_affected(more)
        if others := join_ids(causes - {*service.members}):
            text = f"unlike Pacemaker, hacore keeps {service.sid} down while any of these cannot start: {others}"
            parts[0].differ("fails-with", text, parts, causes)
        elif parts:
            parts[0].differ("fails-with", _state_once(cib, GROUP_DIFFERENCE), parts, causes)
        parts, causes = _find_affected(fewer)
        if parts:
            text = (
                f"hacore runs {join_ids(parts)} also while any of {join_ids(causes)} is down, and tries other nodes "
                "alone after a failed start"
            )
            parts[0].differ("runs-without", text, parts, causes)


def _find_affected(causes_by_part: dict[Primitive, set[Primitive]]) -> tuple[list[Primitive], set[Primitive]]:
    """Return the parts that have causes which are parts, too, and those causes."""
    causes = {cause for found in causes_by_part.values() for cause in found if cause.is_part}
    return [part for part, found in causes_by_part.items() if found & causes], causes


def _state_once(cib: Cib, text: str) -> str:
    """Let the file state a difference once, although remarks with this text name each affected service."""
    if text not in cib.result.general_differences:
        cib.result.general_differences.append(text)
    return text


def compare_colocations(cib: Cib) -> None:
    """State where only one of the two managers keeps resources together."""
    for service in cib.services:
        first = service.members[0]
        if first.companions - {*service.members}:
            first.differ("follows-later", _state_once(cib, COMPANION_DIFFERENCE), first.companions, service.members)
    primaries = follow(edge for edge in cib.list_edges(Bond.WITH) if edge[1].is_part)
    for part in cib.parts:
        roots = [each for each in primaries(part) if primaries(each) == {each}]
        if len(roots) > 1:
            text = f"hacore keeps {join_ids(roots)} together for it; Pacemaker may separate these, and stop it"
            part.differ("joined", text, part.companions, roots)
