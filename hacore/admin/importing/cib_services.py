"""Forms services from the primitives of a CIB.

Primitives that are both colocated and ordered become one group, because only a group guarantees that a server starts on
the node that has its disk. A group ties its members closer than Pacemaker does. So the dependencies of each primitive
are computed for both managers, and each difference is stated with the resources that it concerns.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import TypeAlias

from msgspec import Struct

from hacore.admin.importing.cib_constraints import NEEDS, ORDERS, Bond, CibConstraints
from hacore.admin.importing.cib_document import INFINITY, Cib, add_scores, choose_name, clean_name, parse_flag
from hacore.admin.importing.cib_resources import DRBD_REPLICAS, Primitive
from hacore.core.protocol.requests import JSON

Edge: TypeAlias = tuple[Primitive, Primitive]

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
DEPENDENCY_TEXTS = {
    "restarts-with": "hacore also restarts {} after a crash of {}",
    "fails-with": "unlike Pacemaker, hacore keeps {} down while any of these cannot start: {}",
    "runs-without": "hacore runs {} also while any of {} is down, and tries other nodes alone after a failed start",
}


def list_ids(primitives: Iterable[Primitive]) -> list[str]:
    return sorted(primitive.id for primitive in primitives)


def join_ids(primitives: Iterable[Primitive]) -> str:
    return ", ".join(list_ids(primitives))


class ImportedService(Struct, eq=False):
    """A service, its primitives in start order, and its table in the cluster file."""

    sid: str
    members: list[Primitive]
    table: dict[str, JSON] = {}

    @property
    def entry(self) -> tuple[str, str]:
        return "services", self.sid


class CibServices:
    """Writes the services. ``running`` has the nodes on which each primitive is active, by Pacemaker's names."""

    def __init__(
        self, cib: Cib, primitives: list[Primitive], constraints: CibConstraints, running: Mapping[Primitive, set[str]]
    ) -> None:
        self._cib, self._constraints, self._running = cib, constraints, running
        self.primitives, self.parts = primitives, [each for each in primitives if each.is_part]
        self.companions = self._connect(self._list_edges(Bond.WITH))
        """By primitive: itself, and all that must share its node."""
        self._primaries = self._reach(self._list_edges(Bond.WITH))
        self.disks = {each: {it for it in self._primaries[each] if it.agent in STORAGE_AGENTS} for each in self.parts}
        """By part: the storage with which it is colocated, also through other resources. Storage includes itself."""
        self.scores: dict[tuple[Primitive, str], list[int]] = defaultdict(list)
        for found in constraints.scores:
            self.scores[found.primitive, found.node].append(found.score)
        self.allowed = self._find_allowed_nodes()
        """By part: the nodes on which Pacemaker may run it."""
        self._restart_edges = {*self._list_edges(Bond.REQUIRES)} - {
            *self._list_edges(Bond.AFTER, Bond.PREFERABLY_AFTER)
        }
        """In Pacemaker, an asymmetrical or optional order can override a stricter one between the same resources."""
        self._needs = self._reach([*self._list_edges(Bond.WITH), *self._restart_edges])
        self._awaited = self._reach(self._list_edges(*NEEDS))
        self.needed_checks = self._reach(edge for edge in self._list_edges(*NEEDS) if edge[1].kind == "check")
        """By primitive: itself, and the node checks that it needs, also through other checks."""
        self._off = {each for each in self.parts if each.is_disabled or not self.allowed[each]}
        self.stopped = {each for each in self.parts if self._awaited[each] & self._off}
        self.services: list[ImportedService] = []
        self._names = {each.name for each in self.parts}
        for members in self._form_groups():
            self._add_service(members)
        self.service_of = {member: service for service in self.services for member in service.members}

    def _list_edges(self, *bonds: Bond) -> list[Edge]:
        return [(each.dependent, each.primary) for each in self._constraints.relations if each.bond in bonds]

    def _reach(self, edges: Iterable[Edge]) -> dict[Primitive, set[Primitive]]:
        """Return for each primitive itself, and all to which edges lead. There may be cycles."""
        following = defaultdict(set)
        for source, target in edges:
            following[source].add(target)
        reached = {primitive: {primitive} for primitive in self.primitives}
        for primitive, found in reached.items():
            waiting = [primitive]
            for current in waiting:
                waiting.extend(following[current] - found)
                found.update(following[current])
        return reached

    def _connect(self, edges: Iterable[Edge]) -> dict[Primitive, set[Primitive]]:
        between_parts = [(one, other) for one, other in edges if one.is_part and other.is_part]
        return self._reach([*between_parts, *((other, one) for one, other in between_parts)])

    def _find_allowed_nodes(self) -> dict[Primitive, set[str]]:
        def is_allowed(primitive: Primitive, node: str) -> bool:
            scores = self.scores[primitive, node]
            return -INFINITY not in scores if scores else not self._constraints.is_opt_in

        def is_positive(primitive: Primitive, node: str) -> bool:
            is_there = node in map(self._cib.nodes.get, self._running[primitive])  # stickiness keeps it there
            sums = self.sum_scores([primitive], node), self.sum_scores(self.companions[primitive], node)
            return is_there or max(sums) >= 0

        primaries, nodes = self._primaries, self._cib.result.nodes
        own = {
            each: {node for node in nodes if is_allowed(each, node) and is_positive(each, node)} for each in self.parts
        }
        return {each: set.intersection(*(own[other] for other in primaries[each] & own.keys())) for each in self.parts}

    def sum_scores(self, primitives: Iterable[Primitive], node: str) -> int:
        """Return the score of a node for primitives that stay together, without bans."""
        return add_scores(score for each in primitives for score in self.scores[each, node] if score > -INFINITY)

    def _form_groups(self) -> list[list[Primitive]]:
        orders = self._list_edges(*ORDERS)
        storage = [(part, disk) for part, disks in self.disks.items() for disk in disks]
        grouped = self._connect(edge for edge in (*orders, *storage) if edge[1] in self.companions[edge[0]])
        earlier, groups = self._reach(orders), []
        for later, first in orders:
            if later in earlier[first]:
                self._constraints.hold([later], f"the start order of {later.id} has a cycle")
        for primitive in self.parts:
            if primitive.kind == "drbd" and any(other.kind == "drbd" for other in earlier[primitive] - {primitive}):
                self._constraints.hold(
                    [primitive], f"{primitive.id} may be stacked, and several sites are out of scope"
                )
        remaining = dict.fromkeys(self.parts)
        up_to_storage = {each for _, disk in storage for each in earlier[disk]}
        while remaining:
            together = grouped[next(iter(remaining))]
            waiting = sorted((each for each in remaining if each in together), key=lambda it: len(self._primaries[it]))
            waiting.sort(key=lambda each: (each in self.stopped, each.kind != "drbd", each not in up_to_storage))
            members: list[Primitive] = []
            while waiting:
                ready = (each for each in waiting if earlier[each].intersection(waiting) == {each})
                members.append(next(ready, waiting[0]))
                waiting.remove(members[-1])
                del remaining[members[-1]]
            groups.append(members)
        return groups

    def _add_service(self, members: list[Primitive]) -> None:
        result = self._cib.result
        parents = list(dict.fromkeys(parent for member in members for parent in member.parents))
        group_ids = [parent.id for parent in parents if parent.tag == "group"]
        is_group = len(members) > 1 or bool(group_ids)
        self._rename(members, is_group=is_group)
        self._compare_replicas(members)
        sid = f"{members[0].kind}:{members[0].name}"
        if is_group or sid in result.services:
            taken = {other.removeprefix("group:") for other in result.services}
            sid = "group:" + choose_name(clean_name(next(iter(group_ids), members[-1].id)), taken)
        service = ImportedService(sid, members)
        self.services.append(service)
        result.services[sid] = service.table
        for parent in parents:
            result.accept(parent.origin, service.entry)
        for member in members:
            origin = member.element.origin
            result.accept(origin, service.entry)
            for code, text in member.differences:
                result.differ(origin, service.entry, code, text, [member.id])
            if parameters := member.config.get("parameters"):
                member.config["parameters"] = result.extract_secrets(origin, service.entry, member.name, parameters)
        self._set_state(service)
        self._set_options(service)
        service.table["config"] = members[0].config
        if sid.startswith("group:"):
            configs = {member.name: member.config for member in members}
            service.table["config"] = {"members": [f"{member.kind}:{member.name}" for member in members], **configs}

    def _rename(self, members: list[Primitive], *, is_group: bool) -> None:
        """Change only the ids that hacore cannot keep, because agents name their state files after them."""
        reserved = {"members"} if is_group else set()
        for member in sorted(members, key=lambda each: each.kind != "drbd"):
            wanted = clean_name(member.name.replace(".", "_") if is_group else member.name)
            if choose_name(wanted, reserved) != member.name:
                member.name = choose_name(wanted, reserved | self._names)
                self._names.add(member.name)
                text = (
                    f"it is renamed to {member.name}; an agent may then miss the running instance, so stop that first"
                )
                member.differences.append(("renamed", text))
                if member.kind == "drbd" or (member.kind == "ocf" and self._running[member]):
                    self._constraints.hold([member], f"{member.id} may run under its old name")
            reserved.add(member.name)

    def _compare_replicas(self, members: list[Primitive]) -> None:
        """State where DRBD may be placed on a node without its disk, because no constraint names its two nodes."""
        for member in members:
            nodes = set.intersection(*(self.allowed[each] for each in self.companions[member]))
            if member.kind == "drbd" and len(nodes) > DRBD_REPLICAS:
                text = "hacore may choose a node without a replica; add a strict rule with the two nodes that have one"
                member.differences.append(("replicas", text))

    def _set_state(self, service: ImportedService) -> None:
        members, table = service.members, service.table
        nodes = {node for member in members for node in self._running[member]}
        if len(nodes) > 1 or nodes - self._cib.nodes.keys():
            self._constraints.hold(members, f"{service.sid} is active on {' and '.join(sorted(nodes))}")
        elif nodes:
            table["node"] = self._cib.nodes[nodes.pop()]
        stopped = [member for member in members if member in self.stopped]
        if members[0] in stopped:
            table["state"] = "stopped"
        elif stopped:
            # A group runs all its members or none, so either state would change what runs.
            reason = f"a group runs all its members or none, but Pacemaker keeps {join_ids(stopped)} stopped"
            self._constraints.hold(members, reason)
        for member in stopped:
            if self._running[member] and not self._needs[member] & self._off:
                self._constraints.hold([member], f"{member.id} runs, but could not start again")
            elif not self.allowed[member]:
                text = "it is stopped, because no node is allowed for it. If you start it, its bans do not apply"
                self._cib.result.differ(member.element.origin, service.entry, "no-node", text, [member.id])
            elif not member.is_disabled:
                text = f"it is stopped because of {join_ids(self._awaited[member] & self._off)}; start it separately"
                self._cib.result.differ(member.element.origin, service.entry, "stopped", text, [member.id])

    def _set_options(self, service: ImportedService) -> None:
        members, result = service.members, self._cib.result
        limit = min((member.threshold for member in members if member.threshold), default=0)
        memory_mib = sum(member.memory_mib for member in members)
        options = {
            "crash_limit": limit,
            "fence_if_stuck": all(member.fences_if_stuck for member in members),
            "priority": max(member.priority for member in members),
            "memory": f"{memory_mib}M" if memory_mib else "",
            "cpus": min(INFINITY, sum(member.cpus for member in members)),
        }
        service.table |= {name: value for name, value in options.items() if value}
        if self._cib.properties.parse("start-failure-is-fatal", parse_flag, True):
            service.table["max_restart"] = 0
        for member in members:
            texts = {}
            if member.threshold != limit:
                texts["crash-limit"] = f"it shares the lowest migration-threshold of its group, {limit}"
            if 0 < member.threshold < INFINITY:
                texts["retries"] = "its migration-threshold bans no node: if none is free, the service restarts"
            if member.fences_if_stuck and not options["fence_if_stuck"]:
                texts["on-fail"] = "its failed stop does not fence the node, because that of another member must not"
            if not member.is_critical and len(members) > 1:
                texts["option"] = (
                    "critical is left out: its failures can stop and move its whole group, which Pacemaker would leave "
                    "running; make it a service of its own, with a rule `--together`"
                )
            elif not member.is_critical and len(self.companions[member]) > 1:
                texts["option"] = "critical is left out: its failures move the resources on its node"
            for code, text in texts.items():
                affected = list_ids(self.companions[member])
                result.differ(member.element.origin, service.entry, code, text, affected, causes=[member.id])

    def unmanage_held(self) -> None:
        """Make each service unmanaged that needs something which is refused, held or not managed."""
        reasons = {it: f"Pacemaker does not manage {self.service_of[it].sid}" for it in self.parts if not it.is_managed}
        reasons |= {each: f"{each.id} is not imported" for each in self.primitives if each.kind == "refused"}
        reasons |= {each: reason for each, reason in self._constraints.held.items() if each.is_part}
        edges = [*self._list_edges(*NEEDS), *self._list_edges(Bond.APART)]
        # A resource that hacore does not manage may still run, so its disk must not move, and its rival must not come.
        edges += [
            (primary, dependent)
            for dependent, primary in self._list_edges(Bond.WITH)
            if primary.is_part and dependent.kind != "check"
        ]
        edges += [
            (primary, dependent) for dependent, primary in self._list_edges(Bond.APART) if self._running[dependent]
        ]
        needs = self._reach(edges)
        for service in self.services:
            causes = {cause for member in service.members for cause in needs[member] if cause in reasons}
            if causes and service.table.get("state") != "ignored":
                wanted = "stopped" if service.members[0] in self.stopped else "started"
                service.table["state"] = "ignored"
                because = "; ".join(sorted({reasons[cause] for cause in causes}))
                text = f"{service.sid} is unmanaged, because {because}. Resolve that, then set its state to {wanted}"
                origin = service.members[0].element.origin
                self._cib.result.differ(origin, service.entry, "unmanaged", text, list_ids(service.members))

    def compare_dependencies(self) -> None:
        """State for each part which failures affect it under only one of the two managers."""
        chains: list[Edge] = []
        ends: dict[Primitive, Edge] = {}
        for service in self.services:
            chains += pairwise(reversed(service.members))
            ends |= dict.fromkeys(service.members, (service.members[0], service.members[-1]))

        def widen(*bonds: Bond) -> list[Edge]:
            edges = [edge for edge in self._list_edges(*bonds) if {*edge} <= ends.keys()]
            return [(ends[later][0], ends[first][1]) for later, first in edges if ends[later] != ends[first]]

        restarts = self._reach([*chains, *widen(Bond.REQUIRES)])
        stops = self._reach([*chains, *ends.values(), *widen(Bond.REQUIRES)])
        waits = self._reach([*chains, *ends.values(), *widen(*ORDERS)])
        restarted, awaited = self._reach(self._restart_edges), self._awaited
        for service in self.services:
            more, fewer = {}, {}
            for part in service.members:
                self._state(service, "restarts-with", {part: restarts[part] - restarted[part]})
                more[part] = (stops[part] - self._needs[part]) | (waits[part] - awaited[part])
                fewer[part] = (self._needs[part] - stops[part]) | (awaited[part] - waits[part])
            self._state(service, "fails-with", more)
            self._state(service, "runs-without", fewer)

    def compare_colocations(self) -> None:
        """State where only one of the two managers keeps resources together."""
        result = self._cib.result
        for service in self.services:
            if others := list_ids(self.companions[service.members[0]] - {*service.members}):
                origin, causes = service.members[0].element.origin, list_ids(service.members)
                result.add_general_difference(COMPANION_DIFFERENCE)
                result.differ(origin, service.entry, "follows-later", COMPANION_DIFFERENCE, others, causes=causes)
        primaries = self._reach(edge for edge in self._list_edges(Bond.WITH) if edge[1].is_part)
        for part in self.parts:
            roots = [each for each in primaries[part] if primaries[each] == {each}]
            if len(roots) > 1:
                text = f"hacore keeps {join_ids(roots)} together for it; Pacemaker may separate these, and stop it"
                entry, affected = self.service_of[part].entry, list_ids(self.companions[part])
                result.differ(part.element.origin, entry, "joined", text, affected, causes=list_ids(roots))

    def _state(self, service: ImportedService, code: str, causes_by_part: Mapping[Primitive, set[Primitive]]) -> None:
        causes = {cause for found in causes_by_part.values() for cause in found if cause.is_part}
        if parts := [part for part, found in causes_by_part.items() if found & causes]:
            origin, others = parts[0].element.origin, causes - {*service.members}
            if code == "fails-with" and not others:
                text = GROUP_DIFFERENCE
                self._cib.result.add_general_difference(text)
            elif code == "fails-with":
                text = DEPENDENCY_TEXTS[code].format(service.sid, join_ids(others))
            else:
                text = DEPENDENCY_TEXTS[code].format(join_ids(parts), join_ids(causes))
            self._cib.result.differ(origin, service.entry, code, text, list_ids(parts), causes=list_ids(causes))
