"""Reads the resources of a CIB. Each primitive becomes a part of a service, a node check or a fence device."""

from __future__ import annotations

import re
import shlex
from collections import defaultdict
from typing import Literal

from msgspec import Struct

from hacore.admin.api.agent_meta_data import PROMOTABLE_AGENTS, check_parameters, needs_pacemaker
from hacore.admin.api.reserved_addresses import ADVICE, list_local_addresses, list_taken_addresses
from hacore.admin.api.service_configs import validate
from hacore.admin.importing.cib_document import (
    INFINITY,
    Cib,
    CibElement,
    NamedValues,
    UntranslatableError,
    parse_duration_s,
    parse_flag,
    parse_score,
    reject,
)
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.requests import JSON
from hacore.services.drbd import MODULE_STATUS

CLONE_TAGS = ("clone", "master", "master_slave")
UNIT_CLASSES = {"systemd", "service", "lsb"}
DRBD_REPLICAS = 2
CLUSTER_STORAGE = {
    *("controld", "dlm", "o2cb", "clvm", "clvmd", "cmirrord", "lvmlockd", "ctdb", "gfs", "gfs2", "ocfs2"),
}
"""The agents, units, file systems and modes of LVM that need a lock manager."""
DAEMON_PROCESSES = {"apache": "apache2 httpd", "nginx": "nginx", "named": "named", "haproxy": "haproxy"}
"""By OCF agent of a plain daemon: the names of its process."""
CLONE_OPTIONS = (
    *("clone-max", "clone-node-max", "master-node-max", "promoted-node-max", "notify", "interleave", "ordered"),
)
"""They control the instances on other nodes, which hacore leaves to systemd."""
FOREIGN_PARAMETERS = re.compile("target.role|is.managed|allow.migrate|resource.stickiness|trace_(ra|dir|file)")
DIFFERENT_OPTIONS = {
    "failure-timeout": ("0 0s", "crashes expire after 5min, failed starts after timing.failback_delay"),
    "allow-migrate": ("false", "a move stops the resource first; for live migration, use the type libvirt"),
    "multiple-active": ("stop_unexpected", "hacore stops only the second copy"),
    "requires": ("fencing", "a start always needs the store, and the fencing of the previous node"),
}
"""By meta-attribute: the values that hacore follows anyway, and what it does for the others."""


class Primitive(Struct, eq=False):
    """A primitive with what it inherits, or a bundle."""

    element: CibElement
    parents: tuple[CibElement, ...]
    """Its group and its clone, from the inside."""
    meta: NamedValues
    parameters: NamedValues
    kind: Literal["ocf", "unit", "drbd", "check", "stonith", "refused"] = "refused"
    agent: str = ""
    name: str = ""
    """The part of its id in hacore after the colon."""
    config: dict[str, JSON] = {}
    """The settings of its type, or of its node check."""
    attribute: str = ""
    """The node attribute in which a check publishes its result."""
    is_disabled: bool = False
    is_managed: bool = True
    is_critical: bool = True
    fences_if_stuck: bool = False
    stickiness: int = 0
    threshold: int = 0
    """Its migration-threshold; 0 if none is set."""
    priority: int = 0
    memory_mib: int = 0
    cpus: int = 0
    differences: list[tuple[str, str]] = []
    """Codes and texts."""

    @property
    def id(self) -> str:
        return self.element.id

    @property
    def is_part(self) -> bool:
        """Whether it becomes a service, or a member of a group."""
        return self.kind in {"ocf", "unit", "drbd"}

    @property
    def is_promotable(self) -> bool:
        tags = {parent.tag for parent in self.parents}.intersection(CLONE_TAGS)
        return bool(tags) and (self.meta.parse("promotable", parse_flag, False) or tags != {"clone"})


class CibResources:
    """The resources, templates and tags of a CIB."""

    def __init__(self, cib: Cib) -> None:
        self._cib, configuration = cib, cib.configuration
        self.primitives: list[Primitive] = []
        self.by_id: dict[str, list[Primitive]] = {}
        """The primitives in each resource."""
        self.groups: list[CibElement] = []
        self._templates = {each.id: each for each in configuration.follow("resources", "template")}
        self.aliases: dict[str, list[str]] = {id_: [] for id_ in self._templates}
        """The ids of the resources for which each template or tag stands in a constraint."""
        self._defaults = configuration.find("rsc_defaults")
        self._operation_defaults = configuration.find("op_defaults")
        self._checked: set[tuple[str, ...]] = set()
        top = [child for section in configuration.find("resources") for child in section.children]
        self.top_ids = [element.id for element in top if element.tag != "template"]
        for element in top:
            if element.tag != "template":
                self._read(element, ())
        for id_, template in self._templates.items():
            template.is_judged = not any(self.by_id[user][0].is_part for user in self.aliases[id_])
            cib.result.accept(template.origin, text="it is part of each resource that uses it")
        for tag in configuration.follow("tags", "tag"):
            self.aliases[tag.id] = [reference.id for reference in tag.find("obj_ref")]
            cib.result.accept(tag.origin, text="rules name its resources")

    def _read(self, element: CibElement, parents: tuple[CibElement, ...]) -> None:
        if not element.id or element.id in self.by_id:
            raise reject(element, "needs a unique id")
        element.is_read, self.by_id[element.id] = True, []
        if element.tag in {"group", *CLONE_TAGS}:
            for child in element.children:
                if child.tag not in {"meta_attributes", "instance_attributes", "utilization"}:
                    self._read(child, (element, *parents))
            self._judge_collection(element)
            return
        own = [element]
        if template := element.get("template"):
            if template not in self._templates:
                raise reject(element, "has an unknown template")
            own.append(self._templates[template])
            self.aliases[template].append(element.id)
        meta = NamedValues([*own, *parents, *self._defaults], "meta_attributes")
        primitive = Primitive(element, parents, meta, NamedValues([*own, *parents], "instance_attributes"))
        self.primitives.append(primitive)
        for owner in (element, *parents):
            self.by_id[owner.id].append(primitive)
        try:
            self._read_options(primitive)
            self._classify(primitive, own)
            if primitive.is_part:
                self._read_operations(primitive, own)
                self._read_utilization(primitive, NamedValues([*own, *parents], "utilization"))
                self._validate(primitive)
        except UntranslatableError as refusal:
            primitive.kind = "refused"
            self._cib.refuse(element, *refusal.args)
            self._cib.result.left_out.append(element.id)

    def _judge_collection(self, element: CibElement) -> None:
        kinds = {primitive.kind for primitive in self.by_id[element.id]}
        if element.tag == "group":
            self.groups.append(element)
        if kinds == {"refused"}:
            self._cib.refuse(element, "content", "all resources in it are refused", "see the remarks on these")
        elif kinds <= {"check", "stonith", "refused"}:
            self._cib.accept(element, "it needs no service; see the remarks on its resources")

    def _read_options(self, primitive: Primitive) -> None:
        meta, properties = primitive.meta, self._cib.properties
        is_all_stopped = properties.parse("stop-all-resources", parse_flag, False)
        primitive.is_disabled = meta.parse("target-role", parse_role, "") == "stopped" or is_all_stopped
        is_managed = meta.parse("is-managed", parse_flag, properties.parse("is-managed-default", parse_flag, True))
        primitive.is_managed = not meta.parse("maintenance", parse_flag, False) and is_managed
        for parent in primitive.parents:  # Pacemaker starts no member of an unmanaged group, whatever the member says
            outer = NamedValues([parent], "meta_attributes")
            if outer.parse("maintenance", parse_flag, False) or not outer.parse("is-managed", parse_flag, True):
                primitive.is_managed = False
        if meta.conditional_names & {"target-role", "is-managed", "maintenance"}:
            primitive.is_managed = False
            primitive.differences.append(("rule", "it counts as not managed, because a rule sets its state"))
        primitive.is_critical = meta.parse("critical", parse_flag, True)
        stickiness = properties.parse("default-resource-stickiness", parse_score, 0)
        primitive.stickiness = meta.parse("resource-stickiness", parse_score, stickiness)
        if primitive.stickiness < 0:
            primitive.differences.append(("option", "its negative stickiness moves nothing"))
        if "migration-threshold" in meta.pairs:
            primitive.threshold = max(0, meta.parse("migration-threshold", parse_score, 0)) or INFINITY
        primitive.priority = meta.parse("priority", parse_score, 0)
        for name, (followed, text) in DIFFERENT_OPTIONS.items():
            if meta.get(name).lower() not in {"", *followed.split()}:
                primitive.differences.append(("option", f"{name} is left out: {text}"))

    def _classify(self, primitive: Primitive, own: list[CibElement]) -> None:
        standard, provider, agent = (own[-1].get(name) for name in ("class", "provider", "type"))
        primitive.agent, primitive.name = agent, primitive.id
        _refuse_out_of_scope(primitive, standard)
        if standard == "stonith":
            primitive.kind = "stonith"
        elif primitive.is_promotable:
            _read_drbd(primitive)
        elif any(parent.tag in CLONE_TAGS for parent in primitive.parents):
            _read_check(primitive, standard, len(self._cib.nodes))
        elif standard in UNIT_CLASSES:
            primitive.kind, primitive.config = "unit", {"unit": _name_unit(agent)}
            if standard != "systemd":
                text = "systemd runs it; restart it with systemctl if Pacemaker has called its init script directly"
                primitive.differences.append(("init-script", text))
        elif needs_pacemaker(f"{provider}:{agent}"):
            raise UntranslatableError(
                "agent", "its agent needs Pacemaker", "use a node check, or `hacore cluster notify`"
            )
        elif agent == "drbd" or f"{provider}:{agent}" in PROMOTABLE_AGENTS:
            raise UntranslatableError("promotion", "its agent works only if it is promoted", "run it outside hacore")
        else:
            primitive.kind = "ocf"
            primitive.config = {"agent": f"{provider}:{agent}", "parameters": _read_parameters(primitive)}

    def _read_operations(self, primitive: Primitive, own: list[CibElement]) -> None:
        properties = self._cib.properties
        defaults = NamedValues(self._operation_defaults, "meta_attributes")
        defaults.get("record-pending")  # hacore always shows an operation in progress
        default_s = properties.parse("default-action-timeout", parse_duration_s, 0.0)
        default_s = defaults.parse("timeout", parse_duration_s, default_s)
        timeouts_s: dict[str, list[float]] = defaultdict(list)
        reactions: dict[str, set[str]] = defaultdict(set)
        for owner in own:
            overridden = set(timeouts_s)
            for operation in owner.follow("operations", "op"):
                name, timeout_s, reaction = _read_operation(primitive, operation)
                if name not in overridden:
                    timeouts_s[name].append(timeout_s or default_s)
                    reactions[name].add(reaction or defaults.get("on-fail"))
        actions = {
            "ocf": {"start": "start", "stop": "stop", "monitor": "monitor"},
            "unit": {"start": "start", "stop": "stop"},
            "drbd": {"promote": "start", "demote": "stop"},
        }
        for name, action in actions[primitive.kind].items():
            if timeout_s := max(timeouts_s[name], default=default_s):
                primitive.config[f"{action}_timeout_s"] = timeout_s
        for name in ("start", "stop", "monitor"):
            reactions.setdefault(name, {defaults.get("on-fail")})

        primitive.fences_if_stuck = self._cib.has_fencing and reactions["stop"] <= {"", "fence"}
        if reactions.pop("stop") - {"", "fence", "block"}:
            primitive.differences.append(("on-fail", "on-fail of stop is left out: the service stays FAILED"))
        for name, found in reactions.items():
            if found - {"", "restart"}:
                primitive.differences.append(
                    ("on-fail", f"on-fail of {name} is left out: hacore restarts the resource")
                )

    def _read_utilization(self, primitive: Primitive, values: NamedValues) -> None:
        primitive.memory_mib, primitive.cpus = read_size(self._cib, values)
        if primitive.memory_mib and not self._cib.result.node_memory:
            primitive.memory_mib = 0
            primitive.differences.append(("utilization", "its memory is left out, because no node declares any"))

    def _validate(self, primitive: Primitive) -> None:
        """Refuse what `hacore apply` would refuse on this machine. The drivers' errors quote no parameter's value."""
        name = primitive.name if primitive.kind == "drbd" else "resource"
        sid, config = f"{primitive.kind}:{name}", primitive.config
        try:
            validate(sid, config)
            if primitive.kind == "ocf" and (key := (config["agent"], *config["parameters"])) not in self._checked:
                check_parameters(sid, config)
                self._checked.add(key)
        except ServiceError as problem:
            reason = str(problem).removeprefix(f"{sid}: ")
            raise UntranslatableError("invalid", reason, "correct a copy of the CIB, and import that") from None
        for address in list_taken_addresses(sid, config):
            if role := list_local_addresses().get(address):
                raise UntranslatableError("invalid", f"its address is {role}", ADVICE)


def parse_role(text: str) -> str:
    """Return a role by its current name, in lower case. Raises ValueError."""
    role = {"master": "promoted", "slave": "unpromoted", "default": "started"}.get(text.lower(), text.lower())
    if role not in {"started", "stopped", "promoted", "unpromoted"}:
        raise ValueError
    return role


def read_size(cib: Cib, values: NamedValues) -> tuple[int, int]:
    """Return the memory in MiB and the processors in the utilization of a node or a resource."""
    if cib.properties.get("placement-strategy", "default") == "default":
        for name in values.read_all():
            cib.result.accept(values.locate(name), text="it has no effect without a placement-strategy")
        return 0, 0
    sizes_mib = [values.parse(name, _parse_amount, 0) for name in ("memory", "hv_memory", "host_memory")]
    return max(sizes_mib), min(INFINITY, values.parse("cpu", _parse_amount, 0))


def _parse_amount(text: str) -> int:
    if not re.fullmatch("[0-9]{1,10}", text):
        raise ValueError
    return int(text)


def _name_unit(agent: str) -> str:
    return agent if re.search(r"\.(service|timer|socket|mount|path|target)\Z", agent) else f"{agent}.service"


def _refuse_out_of_scope(primitive: Primitive, standard: str) -> None:
    parameters, agent = primitive.parameters, primitive.agent
    if primitive.element.tag != "primitive":
        raise UntranslatableError("bundle", "hacore has no such resource", "for one container, use the type container")
    if standard not in {"ocf", "stonith", *UNIT_CLASSES}:
        raise UntranslatableError("agent", "hacore lacks its class of agents", "use an OCF agent or a systemd unit")
    if parameters.conditional_names:
        reason = "its parameters depend on rule expressions, which are out of scope"
        raise UntranslatableError("rule", reason, "use the same parameters on all nodes")
    if {agent.lower(), parameters.get("fstype"), parameters.get("vg_access_mode")} & CLUSTER_STORAGE:
        reason = "cluster file systems and their lock manager are out of scope"
        raise UntranslatableError("cluster-storage", reason, "mount ext4 or XFS on one node, or NFS or CephFS on all")
    if agent == "remote" or "remote-node" in primitive.meta.pairs:
        raise UntranslatableError(
            "remote", "hacore has no remote or guest nodes", "run `hacore node join` on that machine"
        )
    if agent.startswith("booth"):
        raise UntranslatableError("sites", "several sites are out of scope", "switch between sites by hand")


def _read_parameters(primitive: Primitive) -> dict[str, str]:
    """Read an agent's parameters. Pacemaker's own stay unread, because no agent declares them."""
    parameters = primitive.parameters
    return {name: parameters.get(name) for name in parameters.pairs if not FOREIGN_PARAMETERS.fullmatch(name)}


def _read_drbd(primitive: Primitive) -> None:
    meta = primitive.meta
    if primitive.agent != "drbd":
        advice = "run one instance on shared storage or DRBD, or use the database's own manager, such as Patroni"
        raise UntranslatableError("promotion", "promotion other than DRBD's is out of scope", advice)
    if meta.parse("promoted-max", parse_score, meta.parse("master-max", parse_score, 1)) != 1:
        reason = "two primaries serve cluster file systems, which are out of scope"
        raise UntranslatableError("cluster-storage", reason, "use one primary with ext4 or XFS")
    advice = "let DRBD 9 promote on mounting, with its quorum (docs/howto/production.md), and import a CIB without it"
    if meta.parse("clone-max", parse_score, DRBD_REPLICAS) != DRBD_REPLICAS:
        raise UntranslatableError("drbd", "the type drbd needs exactly two replicas", advice)
    if MODULE_STATUS.exists() and not MODULE_STATUS.read_text().startswith("version: 8.4."):
        raise UntranslatableError("drbd", "the type drbd needs DRBD 8.4, but this machine runs another version", advice)
    primitive.kind, primitive.name = "drbd", primitive.parameters.get("drbd_resource")
    if "." in primitive.name or primitive.name == "members":
        raise UntranslatableError("drbd", "a group cannot have a member with its name", "rename the DRBD resource")
    if primitive.parameters.get("drbdconf", "/etc/drbd.conf") != "/etc/drbd.conf":
        raise UntranslatableError("drbd", "hacore reads only /etc/drbd.conf", "define the resource in /etc/drbd.d")
    primitive.is_disabled |= meta.parse("target-role", parse_role, "") == "unpromoted"
    for name in (*CLONE_OPTIONS, "globally-unique"):
        meta.get(name)
    text = (
        f"bring up the DRBD resource {primitive.name} at boot, and replace its fence-peer handler, as in "
        "docs/howto/postgresql-drbd.md. hacore only promotes it, and needs DRBD 8.4, not 9"
    )
    primitive.differences.append(("drbd-setup", text))


def _read_check(primitive: Primitive, standard: str, node_count: int) -> None:
    agent, parameters, meta = primitive.agent, primitive.parameters, primitive.meta
    advice = "run it on every node with systemd or /etc/fstab, and give the services that need it a node check"
    refusal = UntranslatableError("clone", "general clones are out of scope", advice)
    code, text = "check", "it becomes a node check of the services that need it"
    if agent in {"ping", "pingd"} and (hosts := parameters.get("host_list").split()):
        command = " || ".join(f"ping -c 1 -W 2 -- {shlex.quote(host)}" for host in hosts)
        primitive.attribute = parameters.get("name", "pingd")
        text += "; a node passes if any of the hosts answers; the number of answers and all other options do not count"
    elif agent == "ethmonitor" and (interface := parameters.get("interface")):
        command = f"grep -qx 1 /sys/class/net/{shlex.quote(interface)}/carrier"
        primitive.attribute = parameters.get("name", f"ethmonitor-{interface}")
        text += "; a node passes if the interface has a carrier; all other options do not count"
    elif (
        meta.parse("globally-unique", parse_flag, False) or meta.parse("clone-max", parse_score, INFINITY) < node_count
    ):
        raise refusal
    elif standard in UNIT_CLASSES:
        command = f"systemctl is-active --quiet -- {shlex.quote(_name_unit(agent))}"
    elif agent in DAEMON_PROCESSES:
        command = f"pidof {DAEMON_PROCESSES[agent]}"
    else:
        raise refusal
    if not primitive.attribute:
        code, text = "clone", f"enable {agent} in systemd on its nodes, with Restart=on-failure; {text}"
    primitive.kind, primitive.config = "check", {"command": command}
    primitive.element.is_judged = True
    primitive.differences = [(code, text)]


def _read_operation(primitive: Primitive, operation: CibElement) -> tuple[str, float, str]:
    """Return the name, the timeout and on-fail. The general differences cover intervals and unused operations."""
    values = NamedValues([operation], "meta_attributes", "instance_attributes")
    name = operation.get("name")
    operation.read_attributes |= {"interval", "role", "record-pending"}
    if operation.parse("start-delay", parse_duration_s, values.parse("start-delay", parse_duration_s, 0.0)):
        primitive.differences.append(("option", f"start-delay of {name} is left out: hacore does not wait"))
    if not operation.parse("enabled", parse_flag, values.parse("enabled", parse_flag, True)):
        primitive.differences.append(("option", f"its operation {name} cannot be disabled"))
    elif name == "monitor" and primitive.kind == "ocf" and (level := values.parse("OCF_CHECK_LEVEL", int, 0)):
        primitive.config["check_level"] = max(level, primitive.config.get("check_level", 0))
        primitive.differences.append(("option", "every monitor has the highest of its check levels"))
    timeout_s = operation.parse("timeout", parse_duration_s, values.parse("timeout", parse_duration_s, 0.0))
    return name, timeout_s, operation.get("on-fail", values.get("on-fail"))
