"""Translates a Pacemaker CIB. This file reads the nodes and the cluster properties, and calls the rest.

tests/system/importing compares the result with Pacemaker's own scheduler.
"""

from __future__ import annotations

import re
from pathlib import Path

from hacore.admin.importing.cib_constraints import CibConstraints
from hacore.admin.importing.cib_document import Cib, CibElement, NamedValues, choose_name, parse_flag, parse_xml
from hacore.admin.importing.cib_fencing import translate_fencing
from hacore.admin.importing.cib_resources import CibResources, read_size
from hacore.admin.importing.cib_rules import CibRules
from hacore.admin.importing.cib_services import CibServices
from hacore.admin.importing.cib_status import CibStatus
from hacore.admin.importing.cib_takeover import hold_changes
from hacore.admin.importing.translation import Translation
from hacore.core.documents.schema import PAIR_SIZE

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
    "(stonith|fencing)-action": ("off poweroff", "a node that a device has fenced stays off"),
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
    "acls": ("hacore has no roles", "give readers a read-only configuration, as in docs/howto/production.md"),
}


def translate_cib(path: Path, content: bytes) -> Translation:
    """Return the translation of a CIB. Raises MalformedSourceError."""
    cib = Cib(parse_xml(path, content))
    result = cib.result
    result.general_differences += GENERAL_DIFFERENCES
    result.settings["shutdown_policy"] = "migrate"
    _read_nodes(cib)
    resources = CibResources(cib)
    constraints = CibConstraints(cib, resources)
    status = CibStatus(cib, resources.primitives)
    services = CibServices(cib, resources.primitives, constraints, status.running)
    rules = CibRules(cib, constraints, services)
    rules.write()
    _read_node_states(cib, status)
    if status.states:
        hold_changes(result, status, constraints, services)
    elif services.parts:
        text = "This CIB does not show what runs where. If Pacemaker runs, import the output of `cibadmin --query`"
        result.differ(cib.root.origin, (), "no-status", text)
    rules.hold_crowded()
    services.compare_dependencies()
    services.compare_colocations()
    translate_fencing(cib, resources.primitives)
    if len(result.nodes) == PAIR_SIZE and len(result.fence_devices) < PAIR_SIZE:
        text = "Two nodes need a witness in store_members, or a fence device each; see docs/howto/two-machines.md"
        result.differ(cib.configuration.origin, ("nodes",), "two-nodes", text)
    _read_properties(cib)
    for section in cib.configuration.find(*FOREIGN_SECTIONS):
        for element in section.children:
            cib.refuse(element, section.tag, *FOREIGN_SECTIONS[section.tag])
    for section in cib.configuration.find("rsc_defaults", "op_defaults"):
        section.is_judged = not services.parts
        result.accept(section.origin, text="each service inherits them")
    cib.refuse_unread()
    return result


def _read_nodes(cib: Cib) -> None:
    result = cib.result
    for element in cib.configuration.follow("nodes", "node"):
        if element.get("type", "member") not in {"member", "normal"}:
            cib.refuse(element, "remote", "hacore has only full nodes and witnesses", "run `hacore node join` there")
            continue
        name = _add_node(cib, element.get("uname", element.id), element)
        if memory_mib := read_size(cib, NamedValues([element], "utilization"))[0]:
            result.node_memory[name] = f"{memory_mib}M"
        attributes = NamedValues([element], "instance_attributes")
        _read_node_modes(cib, name, attributes)
        for key, pairs in attributes.pairs.items():
            if key not in {"standby", "maintenance"}:
                cib.refuse(pairs[0], "rule", "hacore has no node attributes", "name the node in rules")
    if not cib.nodes:
        named = [each.attributes["node"] for each in cib.configuration.walk() if "node" in each.attributes]
        for name in named or ["node1", "node2", "node3"]:
            _add_node(cib, name, cib.configuration)
        result.differ(cib.configuration.origin, ("nodes",), "no-nodes", "The CIB lists no nodes; correct their names")


def _add_node(cib: Cib, uname: str, element: CibElement) -> str:
    is_address = re.fullmatch(r"[0-9.]+\.[0-9]+|.*:.*", uname)
    if uname not in cib.nodes:
        host = f"node-{uname}" if is_address else uname.partition(".")[0]
        label = re.sub("[^a-z0-9]", "-", host.lower()).strip("-")
        cib.nodes[uname] = choose_name(label or "node", cib.result.nodes)
        cib.result.nodes.append(cib.nodes[uname])
    if cib.nodes[uname] == uname:
        cib.result.accept(element.origin, ("nodes",))
    elif is_address:
        text = f"replace {cib.nodes[uname]} in this file with the host name of {uname}"
        cib.result.differ(element.origin, ("nodes",), "address", text)
    else:
        cib.result.differ(element.origin, ("nodes",), "renamed", f"its name in hacore is {cib.nodes[uname]}")
    return cib.nodes[uname]


def _read_node_states(cib: Cib, status: CibStatus) -> None:
    for uname, state in status.states:
        if uname in cib.nodes:
            attributes = NamedValues(state.find("transient_attributes"), "instance_attributes")
            _read_node_modes(cib, cib.nodes[uname], attributes)


def _read_node_modes(cib: Cib, node: str, attributes: NamedValues) -> None:
    advice = {"standby": f"first run `hacore node drain {node}`", "maintenance": "run `hacore cluster pause`"}
    for name, alternative in advice.items():
        if attributes.parse(name, parse_flag, False):
            cib.result.refuse(attributes.locate(name), name, "a cluster file has no states of nodes", alternative)


def _read_properties(cib: Cib) -> None:
    properties = cib.properties
    for name, (pair, *_) in properties.pairs.items():
        found = [row for pattern, row in DIFFERENT_PROPERTIES.items() if re.fullmatch(pattern, name)]
        if name in INTERNAL_PROPERTIES:
            cib.accept(pair, "only Pacemaker needs it")
        elif found and properties.get(name).lower() not in found[0][0].split():
            cib.result.differ(pair.origin, ("settings",), "property", found[0][1])
        elif pair.is_read:
            cib.result.accept(pair.origin, ("settings",))
