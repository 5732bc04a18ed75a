"""Translates a Pacemaker CIB. This file reads the nodes and the cluster properties, and calls the rest.

tests/system/importing compares the result with Pacemaker's own scheduler.
"""

from __future__ import annotations

import re
from pathlib import Path

from msgspec.structs import replace

from hacore.admin.importing.cib_constraints import Constraint
from hacore.admin.importing.cib_document import CibElement, NamedValues, choose_name, parse_xml, resolve_references
from hacore.admin.importing.cib_fencing import translate_fencing
from hacore.admin.importing.cib_model import (
    Cib,
)
from hacore.admin.importing.cib_resources import read_resources, read_size
from hacore.admin.importing.cib_rules import CibRules, hold_crowded
from hacore.admin.importing.cib_services import compare_colocations, compare_dependencies, form_services
from hacore.admin.importing.cib_status import read_status
from hacore.admin.importing.cib_takeover import hold_changes
from hacore.admin.importing.remarks import Origin
from hacore.admin.importing.translation import NODES_ENTRY, SETTINGS_ENTRY, Translation

GENERAL_DIFFERENCES = (
    "hacore monitors all resources at one interval, timing.monitor_interval. It calls only start, stop, monitor and "
    "validate-all. A timeout that is not set has hacore's default; systemd's also applies to a unit.",
    "Failed starts are retried for ever. Crashes count for 5min; without a migration-threshold, the third one moves "
    "the service. No cleanup is needed: with failback, it returns after timing.failback_delay.",
    "Among equally preferred nodes, hacore may choose another one, and moves no running service to even out the load.",
    "Every node needs a watchdog, which sbd must release.",
)
INTERNAL_PROPERTIES = (
    *("dc-version", "cluster-infrastructure", "cluster-name", "last-lrm-refresh", "have-watchdog"),
    *("expected-quorum-votes", "cluster-recheck-interval", "cluster-ipc-limit"),
    *("pe-error-series-max", "pe-warn-series-max", "pe-input-series-max", "stop-orphan-actions"),
    *("election-timeout", "crmd-integration-timeout", "crmd-finalization-timeout", "enable-acl"),
)
DIFFERENT_PROPERTIES = {
    "(stonith|fencing)-enabled": ("true", "fencing cannot be switched off: a lost node is reset by its watchdog"),
    "(stonith|fencing)-action": ("", "the setting power_on switches a fenced node on again, at most once per day"),
    "(stonith|fencing)-(watchdog-)?timeout|dc-deadtime|cluster-delay|shutdown-escalation": (
        "",
        "hacore has its own; see `hacore cluster timing`",
    ),
    "no-quorum-policy": ("suicide fence", "a node that is cut off from the majority is reset by its watchdog"),
    "startup-fencing|concurrent-fencing": ("true", "every lost node that has services is fenced at once"),
    "(batch|migration|node-action)-limit": ("", "the setting max_workers limits the operations of each node"),
    "stop-orphan-resources": ("", "`hacore remove` has the options --stop and --leave-running"),
    "priority-fencing-delay": ("0", "in a pair, the first node by name wins, whatever it runs"),
    "maintenance-mode": ("false", "hacore manages the services as soon as you apply this file"),
    "symmetric-cluster": ("true", "the rules forbid only today's nodes, so extend them before you add a node"),
    "start-failure-is-fatal": ("true", "a failed start is repeated once on its node (max_restart)"),
    "placement-strategy": (
        "default",
        "only memory is a limit; it is read as MiB, and nodes report their own. No service is stopped to make room",
    ),
}
"""By a pattern of names: the values that hacore follows anyway, and what it does for the others."""
FOREIGN_SECTIONS = {
    "alerts": ("hacore does not call alert agents", "use `hacore cluster notify`"),
    "acls": ("hacore has no roles", "give readers a read-only configuration, as in docs/install.md#before-production"),
}


def translate_cib(path: Path, content: bytes) -> Translation:
    """Return the translation of a CIB. Raises MalformedSourceError."""
    result = Translation(
        "Pacemaker", [*GENERAL_DIFFERENCES], settings={"shutdown_policy": "migrate"}, keeps_rule_ids=False
    )
    root = parse_xml(path, content, result)
    cib = _open_cib(root)
    configuration = cib.configuration
    _read_nodes(cib)
    read_resources(cib)
    for section in configuration.find("constraints"):
        for element in section.children:
            Constraint(cib, element).read()
    states = read_status(cib, root)
    form_services(cib)
    CibRules(cib).write()
    for uname, state in states:
        if uname in cib.nodes:
            _read_node_modes(cib.nodes[uname], state.find("transient_attributes"))
    if states:
        hold_changes(cib)
    elif cib.parts:
        text = "This CIB does not show what runs where. If Pacemaker runs, import the output of `cibadmin --query`"
        root.differ("no-status", text)
    hold_crowded(cib)
    compare_dependencies(cib)
    compare_colocations(cib)
    translate_fencing(cib)
    _read_properties(cib.properties)
    for section in configuration.find(*FOREIGN_SECTIONS):
        for element in section.children:
            element.leave_out(section.tag, *FOREIGN_SECTIONS[section.tag])
    for section in configuration.find("rsc_defaults", "op_defaults"):
        section.is_judged = not cib.parts
        section.accept(text="each service inherits them")
    root.refuse_unread()
    _assign_remarks(cib)
    return result


def _assign_remarks(cib: Cib) -> None:
    """Give the remarks on the options and operations of a resource, or of its group, the entry of its service."""
    entries: dict[Origin, tuple[str, ...]] = {}
    for part in cib.parts:
        options = [child for parent in part.parents for child in parent.children if child.tag.endswith("_attributes")]
        for owner in (part.element, *options):
            entries |= {element.origin: part.service.entry for element in owner.walk()}
    cib.result.remarks = [
        replace(remark, entry=remark.entry or entries.get(remark.origin, ())) for remark in cib.result.remarks
    ]


def _open_cib(root: CibElement) -> Cib:
    found = [root] if root.tag == "configuration" else root.find("configuration")
    if len(found) != 1:
        raise root.reject("needs one <configuration>")
    [configuration] = found
    resolve_references(configuration)
    root.is_read = True
    root.read_attributes.update(root.attributes)  # the versions of the document, and its last writer
    properties = NamedValues(configuration.find("crm_config"), "cluster_property_set")
    has_fencing = properties.read_flag("fencing-enabled", properties.read_flag("stonith-enabled", True))
    return Cib(configuration, root.result, properties, has_fencing, not properties.read_flag("symmetric-cluster", True))


def _read_nodes(cib: Cib) -> None:
    configuration = cib.configuration
    for element in configuration.follow("nodes", "node"):
        if element.get("type", "member") not in {"member", "normal"}:
            element.leave_out("remote", "hacore has only full nodes and witnesses", "run `hacore node join` there")
            continue
        name = _add_node(cib.nodes, element.get("uname", element.id), element)
        if memory_mib := read_size(cib, [element])[0]:
            cib.result.node_memory[name] = f"{memory_mib}M"
        for key, (pair, *_) in _read_node_modes(name, [element]).pairs.items():
            if key not in {"standby", "maintenance"}:
                pair.leave_out("rule", "hacore has no node attributes", "name the node in rules")
    if not cib.nodes:
        named = [each.attributes["node"] for each in configuration.walk() if "node" in each.attributes]
        for name in named or ["node1", "node2", "node3"]:
            _add_node(cib.nodes, name, configuration)
        configuration.differ("no-nodes", "The CIB lists no nodes; correct their names", NODES_ENTRY)
    cib.result.nodes += cib.nodes.values()


def _add_node(nodes: dict[str, str], uname: str, element: CibElement) -> str:
    is_address = re.fullmatch(r"[0-9.]+\.[0-9]+|.*:.*", uname)
    host = f"node-{uname}" if is_address else uname.partition(".")[0]
    label = re.sub("[^a-z0-9]", "-", host.lower()).strip("-")
    name = nodes.setdefault(uname, choose_name(label or "node", nodes.values()))
    if name == uname:
        element.accept(NODES_ENTRY)
    elif is_address:
        element.differ("address", f"replace {name} in this file with the host name of {uname}", NODES_ENTRY)
    else:
        element.differ("renamed", f"its name in hacore is {name}", NODES_ENTRY)
    return name


def _read_node_modes(node: str, owners: list[CibElement]) -> NamedValues:
    """Refuse standby and maintenance, and return all attributes of the node."""
    attributes = NamedValues(owners, "instance_attributes")
    advice = {"standby": f"first run `hacore node drain {node}`", "maintenance": "run `hacore cluster pause`"}
    for name, alternative in advice.items():
        if attributes.read_flag(name):
            attributes.pairs[name][0].refuse(name, "a cluster file has no states of nodes", alternative)
    return attributes


def _read_properties(properties: NamedValues) -> None:
    for name, (pair, *_) in properties.pairs.items():
        found = [row for pattern, row in DIFFERENT_PROPERTIES.items() if re.fullmatch(pattern, name)]
        if name in INTERNAL_PROPERTIES:
            pair.dismiss("only Pacemaker needs it")
        elif found and properties.get(name).lower() not in found[0][0].split():
            pair.differ("property", found[0][1], SETTINGS_ENTRY)
        elif pair.is_read:
            pair.accept(SETTINGS_ENTRY)
