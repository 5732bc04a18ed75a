"""Reads the resources of a CIB. Each primitive becomes a part of a service, an entry of every_node, or a device."""

from __future__ import annotations

import re
import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import pairwise

from hacore.admin.api.agent_meta_data import PROMOTABLE_AGENTS, check_parameters, needs_pacemaker
from hacore.admin.api.disk_name_checks import advise_by_this_machine
from hacore.admin.api.file_words import EVERY_NODE_DEFAULTS
from hacore.admin.api.reserved_addresses import ADVICE, list_local_addresses, list_taken_addresses
from hacore.admin.api.service_configs import validate
from hacore.admin.importing.cib_document import INFINITY, CibElement, NamedValues, UntranslatableError
from hacore.admin.importing.cib_model import (
    CLONE_TAGS,
    Bond,
    Cib,
    CibRelation,
    Primitive,
)
from hacore.admin.importing.cib_mounts import can_mount_everywhere, make_mount_unit
from hacore.core.documents.disk_names import list_unstable_names
from hacore.core.documents.rules import CheckOfNode
from hacore.core.errors import InvalidInputError
from hacore.core.operations.driver import ServiceError
from hacore.services.drbd import MODULE_STATUS
from hacore.spelling import UNIT_CLASSES

DRBD_REPLICAS = 2
CLUSTER_STORAGE = {"controld", "dlm", "o2cb", "clvm", "clvmd", "cmirrord", "lvmlockd", "ctdb", "gfs", "gfs2", "ocfs2"}
"""The agents, units, file systems and modes of LVM that need a lock manager."""
DAEMON_PROCESSES = {"apache": "apache2 httpd", "nginx": "nginx", "named": "named", "haproxy": "haproxy"}
"""By OCF agent of a plain daemon: the names of its process."""
CLONE_OPTIONS = (
    "clone-max",
    "clone-node-max",
    "master-node-max",
    "promoted-node-max",
    "notify",
    "interleave",
    "ordered",
    "globally-unique",
)
"""They control the instances on other nodes, which hacore leaves to systemd."""
TIMED_ACTIONS = {
    "ocf": {"start": "start", "stop": "stop", "monitor": "monitor"},
    "unit": {"start": "start", "stop": "stop"},
    "drbd": {"promote": "start", "demote": "stop"},
}
"""By kind: the operations whose timeouts hacore has, each with its name there."""
FOREIGN_PARAMETERS = re.compile("target.role|is.managed|allow.migrate|resource.stickiness|trace_(ra|dir|file)")
DIFFERENT_OPTIONS = {
    "failure-timeout": ("0 0s", "crashes expire after 5min, failed starts after timing.failback_delay"),
    "allow-migrate": ("false", "a move stops the resource first; for live migration, use the type libvirt"),
    "multiple-active": ("stop_unexpected", "hacore stops only the second copy"),
    "requires": ("fencing", "a start always needs the store, and the fencing of the previous node"),
}
"""By meta-attribute: the values that hacore follows anyway, and what it does for the others."""


def read_resources(cib: Cib) -> None:
    """Read the resources, templates and tags."""
    configuration = cib.configuration
    templates = {each.id: each for each in configuration.follow("resources", "template")}
    cib.aliases = {id_: [] for id_ in templates}
    defaults, operation_defaults = configuration.find("rsc_defaults"), configuration.find("op_defaults")
    checked: set[tuple[str, ...]] = set()

    def read(element: CibElement, parents: list[CibElement]) -> None:
        id_ = element.id
        if not id_ or id_ in cib.by_id:
            raise element.reject("needs a unique id")
        element.is_read, cib.by_id[id_] = True, []
        if element.tag in {"group", *CLONE_TAGS}:
            for child in element.children:
                if child.tag not in {"meta_attributes", "instance_attributes", "utilization"}:
                    read(child, [element, *parents])
            _read_collection(cib, element)
            return
        own = [element]
        if template := element.get("template"):
            if template not in templates:
                raise element.reject("has an unknown template")
            own.append(templates[template])
            cib.aliases[template].append(id_)
        meta = NamedValues(own + parents + defaults, "meta_attributes")
        primitive = Primitive(id_, element, parents, meta, NamedValues(own + parents, "instance_attributes"), id_)
        cib.primitives.append(primitive)
        for owner in (element, *parents):
            cib.by_id[owner.id].append(primitive)
        try:
            _read_options(primitive, cib.properties)
            _classify(cib, primitive, own[-1])
            if primitive.is_part:
                _read_operations(cib, primitive, own, NamedValues(operation_defaults, "meta_attributes"))
                _read_utilization(cib, primitive, own + parents)
                _validate(primitive, checked)
        except UntranslatableError as refusal:
            primitive.kind = "refused"
            element.leave_out(*refusal.args)
            cib.result.left_out.append(id_)

    for section in configuration.find("resources"):
        for element in section.children:
            if element.tag != "template":
                cib.top_ids.append(element.id)
                read(element, [])
    for id_, template in templates.items():
        template.is_judged = not any(cib.by_id[user][0].is_part for user in cib.aliases[id_])
        template.accept(text="it is part of each resource that uses it")
    for tag in configuration.follow("tags", "tag"):
        cib.aliases[tag.id] = [reference.id for reference in tag.find("obj_ref")]
        tag.accept(text="rules name its resources")


def _read_collection(cib: Cib, element: CibElement) -> None:
    """Judge a group or a clone by its content, and tie the members of a group."""
    kinds = {primitive.kind for primitive in cib.by_id[element.id]}
    if kinds == {"refused"}:
        element.leave_out("content", "all resources in it are refused", "resolve their remarks, and import again")
    elif kinds <= {"check", "stonith", "refused"}:
        element.dismiss("it needs no service; see the remarks on its resources")
    if element.tag == "group":
        members = [each for each in cib.by_id[element.id] if each.kind != "stonith"]
        for name, bond in (("collocated", Bond.WITH), ("ordered", Bond.REQUIRES)):
            if NamedValues([element], "meta_attributes").read_flag(name, True):
                cib.relations += (CibRelation(element, later, bond, earlier) for earlier, later in pairwise(members))


def _read_options(primitive: Primitive, properties: NamedValues) -> None:
    meta, is_all_stopped = primitive.meta, properties.read_flag("stop-all-resources")
    primitive.is_disabled = meta.parse("target-role", _parse_role, "") == "stopped" or is_all_stopped
    is_managed = meta.read_flag("is-managed", properties.read_flag("is-managed-default", True))
    primitive.is_managed = not meta.read_flag("maintenance") and is_managed
    for parent in primitive.parents:  # Pacemaker starts no member of an unmanaged group, whatever the member says
        outer = NamedValues([parent], "meta_attributes")
        if outer.read_flag("maintenance") or not outer.read_flag("is-managed", True):
            primitive.is_managed = False
    if meta.conditional_names & {"target-role", "is-managed", "maintenance"}:
        primitive.is_managed = False
        primitive.note("rule", "it counts as not managed, because a rule sets its state")
    primitive.is_critical = meta.read_flag("critical", True)
    primitive.stickiness = meta.read_score("resource-stickiness", properties.read_score("default-resource-stickiness"))
    if primitive.stickiness < 0:
        primitive.note("option", "its negative stickiness moves nothing")
    if "migration-threshold" in meta.pairs:
        primitive.threshold = max(0, meta.read_score("migration-threshold")) or INFINITY
    primitive.priority = meta.read_score("priority")
    for name, (followed, text) in DIFFERENT_OPTIONS.items():
        if meta.get(name).lower() not in {"", *followed.split()}:
            primitive.note("option", f"{name} is left out: {text}")


def _classify(cib: Cib, primitive: Primitive, definition: CibElement) -> None:
    """Set the kind and the settings. ``definition`` is its template, or else its own element."""
    standard, provider, agent = map(definition.get, ("class", "provider", "type"))
    primitive.agent, parameters = agent, primitive.parameters
    _refuse_out_of_scope(primitive, standard)
    if standard == "stonith":
        primitive.kind = "stonith"
    elif primitive.is_promotable:
        _read_drbd(primitive)
    elif any(parent.tag in CLONE_TAGS for parent in primitive.parents):
        _read_check(cib, primitive, standard)
    elif standard in UNIT_CLASSES:
        primitive.kind, primitive.config = "unit", {"unit": _name_unit(agent)}
        if standard != "systemd":
            text = "systemd runs it; restart it with systemctl if Pacemaker has called its init script directly"
            primitive.note("init-script", text)
    elif needs_pacemaker(f"{provider}:{agent}"):
        raise UntranslatableError("agent", "its agent needs Pacemaker", "use every_node, or `hacore cluster notify`")
    elif agent == "drbd" or f"{provider}:{agent}" in PROMOTABLE_AGENTS:
        raise UntranslatableError("promotion", "its agent works only if it is promoted", "run it outside hacore")
    else:
        # Pacemaker's own parameters stay unread, because no agent declares them.
        own = {name: parameters.get(name) for name in parameters.pairs if not FOREIGN_PARAMETERS.fullmatch(name)}
        primitive.kind, primitive.config = "ocf", {"agent": f"{provider}:{agent}", "parameters": own}
        for defect in _list_agent_defects(f"{provider}:{agent}", own):
            primitive.note("broken-agent", defect)


def _list_agent_defects(agent: str, parameters: Mapping[str, str]) -> Iterator[str]:
    """Yield what fails with resource-agents 4.16 on Debian 13, under any manager, each with its remedy."""
    if agent == "heartbeat:nfsnotify":
        yield (
            "on Debian 13, the agent nfsnotify notifies no client, and can keep its whole group from starting. "
            "Remove it; NFSv4 does not need it"
        )
    if agent == "heartbeat:nfsserver" and parameters.get("nfs_shared_infodir"):
        yield (
            "on Debian 13, the agent nfsserver cannot stop if it has nfs_shared_infodir, so a move fails or resets the "
            "node. On each node, add PartOf=nfs-server.service to the units nfsdcld and fsidd with `systemctl edit`"
        )
    if agent == "heartbeat:nfsserver" and not parameters.get("nfs_server_scope"):
        yield "NFSv4 clients lose their locks when the server moves, unless you set the parameter nfs_server_scope"


def _read_operations(cib: Cib, primitive: Primitive, own: list[CibElement], defaults: NamedValues) -> None:
    defaults.get("record-pending")  # hacore always shows an operation in progress
    default_s = defaults.read_duration_s("timeout", cib.properties.read_duration_s("default-action-timeout"))
    timeouts_s: dict[str, float] = defaultdict(float)
    reactions: dict[str, set[str]] = defaultdict(set)
    for owner in own:
        overridden = set(timeouts_s)
        for operation in owner.follow("operations", "op"):
            name, timeout_s, reaction = _read_operation(primitive, operation)
            if name not in overridden:
                timeouts_s[name] = max(timeouts_s[name], timeout_s or default_s)
                reactions[name].add(reaction or defaults.get("on-fail"))
    for name, action in TIMED_ACTIONS[primitive.kind].items():
        if timeout_s := timeouts_s.get(name, default_s):
            primitive.config[f"{action}_timeout_s"] = timeout_s
    for name in ("start", "stop", "monitor"):
        reactions.setdefault(name, {defaults.get("on-fail")})
    primitive.fences_if_stuck = cib.has_fencing and reactions["stop"] <= {"", "fence"}
    if reactions.pop("stop") - {"", "fence", "block"}:
        primitive.note("on-fail", "on-fail of stop is left out: the service stays FAILED")
    for name, found in reactions.items():
        if found - {"", "restart"}:
            primitive.note("on-fail", f"on-fail of {name} is left out: hacore restarts the resource")


def _read_utilization(cib: Cib, primitive: Primitive, owners: list[CibElement]) -> None:
    primitive.memory_mib, primitive.cpus = read_size(cib, owners)
    if primitive.memory_mib and not cib.result.node_memory:
        primitive.memory_mib = 0
        primitive.note("utilization", "its memory is left out, because no node declares any")


def _validate(primitive: Primitive, checked: set[tuple[str, ...]]) -> None:
    """Refuse what `hacore apply` would refuse on this machine. The drivers' errors quote no parameter's value.

    ``checked`` has the agents with the names of parameters that they have accepted, because asking one takes long.
    """
    name = primitive.name if primitive.kind == "drbd" else "resource"
    sid, config = f"{primitive.kind}:{name}", primitive.config
    try:
        validate(sid, config)
        if primitive.kind == "ocf" and (key := (config["agent"], *config["parameters"])) not in checked:
            check_parameters(sid, config)
            checked.add(key)
    except ServiceError as problem:
        reason = problem.reason.describe_with_advice(sid)
        raise UntranslatableError("invalid", reason, "correct a copy of the CIB, and import that") from None
    for found in list_unstable_names(sid, config):
        advice = f"correct it in Pacemaker or in a copy of the CIB, and import again; {advise_by_this_machine(found)}"
        raise UntranslatableError("invalid", found.describe(), advice)
    for address in list_taken_addresses(sid, config):
        if role := list_local_addresses().get(address):
            raise UntranslatableError("invalid", f"its address is {role}", ADVICE)


def _parse_role(text: str) -> str:
    """Return a role by its current name, in lower case. Raises ValueError."""
    role = {"master": "promoted", "slave": "unpromoted", "default": "started"}.get(text.lower(), text.lower())
    if role not in {"started", "stopped", "promoted", "unpromoted"}:
        raise ValueError
    return role


def read_size(cib: Cib, owners: list[CibElement]) -> tuple[int, int]:
    """Return the memory in MiB and the processors in the utilization of a node or a resource."""
    values = NamedValues(owners, "utilization")
    if cib.properties.get("placement-strategy", "default") == "default":
        for name in values.read_all():
            values.pairs[name][0].accept(text="it has no effect without a placement-strategy")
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


def _read_drbd(primitive: Primitive) -> None:
    meta = primitive.meta
    if primitive.agent != "drbd":
        advice = "run one instance on shared storage or DRBD, or use the database's own manager, such as Patroni"
        raise UntranslatableError("promotion", "promotion other than DRBD's is out of scope", advice)
    if meta.read_score("promoted-max", meta.read_score("master-max", 1)) != 1:
        reason = "two primaries serve cluster file systems, which are out of scope"
        raise UntranslatableError("cluster-storage", reason, "use one primary with ext4 or XFS")
    advice = "let DRBD 9 promote on mounting, with its quorum (docs/install.md#storage), and import a CIB without it"
    if meta.read_score("clone-max", DRBD_REPLICAS) != DRBD_REPLICAS:
        raise UntranslatableError("drbd", "the type drbd needs exactly two replicas", advice)
    if MODULE_STATUS.exists() and not MODULE_STATUS.read_text().startswith("version: 8.4."):
        raise UntranslatableError("drbd", "the type drbd needs DRBD 8.4, but this machine runs another version", advice)
    primitive.kind, primitive.name = "drbd", primitive.parameters.get("drbd_resource")
    if "." in primitive.name or primitive.name == "members":
        raise UntranslatableError("drbd", "a group cannot have a member with its name", "rename the DRBD resource")
    if primitive.parameters.get("drbdconf", "/etc/drbd.conf") != "/etc/drbd.conf":
        raise UntranslatableError("drbd", "hacore reads only /etc/drbd.conf", "define the resource in /etc/drbd.d")
    primitive.is_disabled |= meta.parse("target-role", _parse_role, "") == "unpromoted"
    for name in CLONE_OPTIONS:
        meta.get(name)
    text = (
        f"bring up the DRBD resource {primitive.name} at boot, and replace its fence-peer handler, as in "
        "docs/recipes/postgresql.md#on-drbd. hacore only promotes it, and needs DRBD 8.4, not 9"
    )
    primitive.note("drbd-setup", text)


def _read_check(cib: Cib, primitive: Primitive, standard: str) -> None:
    agent, parameters, meta = primitive.agent, primitive.parameters, primitive.meta
    advice = "run it on every node with systemd, name its unit in every_node, and give other services the key needs"
    refusal = UntranslatableError("clone", "general clones are out of scope", advice)
    code = "clone"
    text = f"enable {agent} in systemd on its nodes, with Restart=on-failure; hacore only watches it"
    if agent in {"ping", "pingd"} and (hosts := parameters.get("host_list").split()):
        config = {"command": " || ".join(f"ping -c 1 -W 2 -- {shlex.quote(host)}" for host in hosts)}
        primitive.attribute = parameters.get("name", "pingd")
        code = "check"
        text = "a node passes if any of the hosts answers; the number of answers and all other options do not count"
    elif agent == "ethmonitor" and (interface := parameters.get("interface")):
        config = {"command": f"grep -qx 1 /sys/class/net/{shlex.quote(interface)}/carrier"}
        primitive.attribute = parameters.get("name", f"ethmonitor-{interface}")
        code = "check"
        text = "a node passes if the interface has a carrier; all other options do not count"
    elif meta.read_flag("globally-unique") or meta.read_score("clone-max", INFINITY) < len(cib.nodes):
        raise refusal
    elif standard in UNIT_CLASSES:
        config = {"unit": _name_unit(agent)}
    elif can_mount_everywhere(primitive):
        unit, lines = make_mount_unit(primitive)
        cib.result.unit_files[unit] = lines
        config = {"unit": unit}
        text = (
            f"on each node, create the unit {unit}, which is printed below, and enable it. Write the value of any "
            "masked option. hacore only watches the mount, and systemd does not repeat one that has failed"
        )
    elif agent in DAEMON_PROCESSES:
        config = {"command": f"pidof {DAEMON_PROCESSES[agent]}"}
    else:
        raise refusal
    # A few lost pings must not move services, so these keep the slower defaults of a stored check.
    primitive.config = {**config} if primitive.attribute else {**config, **EVERY_NODE_DEFAULTS}
    try:
        CheckOfNode(**primitive.config)
    except InvalidInputError as problem:
        raise UntranslatableError("clone", str(problem), advice) from None
    primitive.kind = "check"
    primitive.element.is_judged = True
    primitive.differences = [(code, text)]


def _read_operation(primitive: Primitive, operation: CibElement) -> tuple[str, float, str]:
    """Return the name, the timeout and on-fail. The general differences cover intervals and unused operations."""
    values = NamedValues([operation], "meta_attributes", "instance_attributes")
    name = operation.get("name")
    operation.read_attributes |= {"interval", "role", "record-pending"}
    if operation.read_duration_s("start-delay", values.read_duration_s("start-delay")):
        primitive.note("option", f"start-delay of {name} is left out: hacore does not wait")
    if not operation.read_flag("enabled", values.read_flag("enabled", True)):
        primitive.note("option", f"its operation {name} cannot be disabled")
    elif name == "monitor" and primitive.kind == "ocf" and (level := values.parse("OCF_CHECK_LEVEL", int, 0)):
        primitive.config["check_level"] = max(level, primitive.config.get("check_level", 0))
        primitive.note("option", "every monitor has the highest of its check levels")
    timeout_s = operation.read_duration_s("timeout", values.read_duration_s("timeout"))
    return name, timeout_s, operation.get("on-fail", values.get("on-fail"))
