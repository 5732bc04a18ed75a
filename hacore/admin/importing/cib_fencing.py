"""Translates STONITH resources and the fencing topology.

A device that switches the wrong machine, or only one of two power supplies, would let a service run twice. So a device
with an uncertain target is refused, and so is each level that lacks one of its devices. The watchdog needs neither.
"""

from __future__ import annotations

import re
from collections import defaultdict
from contextlib import suppress

from hacore.admin.importing.cib_document import CibElement, UntranslatableError, match_pattern
from hacore.admin.importing.cib_model import (
    Cib,
    Primitive,
)
from hacore.admin.importing.translation import NODES_ENTRY
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.errors import InvalidInputError
from hacore.core.evidence.reset import BMC_AGENTS, explain_uncovered_crash
from hacore.core.protocol.requests import JSON
from hacore.linux.clock import now_s
from hacore.node.fence_agents import (
    REFUSED_AGENTS,
    REFUSED_PARAMETERS,
    PowerError,
    RefusedAgentError,
    find_parameter_errors,
    read_metadata,
)

METADATA_TIMEOUT_S = 20.0
WATCHDOG_ADVICE = "rely on hacore's watchdog, or add a device that switches power with `hacore node device`"
AGENTS_WITHOUT_POWER = re.compile(
    r"fence_(scsi|mpath|kdump|watchdog|brocade|sanbox2|ifmib|cisco_mds|compute|heuristics_.*)"
)
AGENTS_WITHOUT_PLUG = re.compile(r"fence_(ilo\d?(_ssh|_mp)?|drac5?|amt(_ws)?|rsa|rsb|alom)")
"""Besides ``BMC_AGENTS``: the agents whose address alone selects the machine."""


def translate_fencing(cib: Cib) -> None:
    """Write the fence devices of each node."""
    topology, written, is_pair = _read_topology(cib), cib.result.fence_devices, len(cib.nodes) == PAIR_SIZE
    devices: dict[str, dict[str, JSON]] = defaultdict(dict)
    for device in cib.primitives:
        if device.kind != "stonith":
            continue
        users = [node for node, levels in topology.items() if device.id in _list_devices(levels)]
        try:
            for node, table in _translate_device(cib, device, users).items():
                devices[node][device.id] = table
                if node in topology and node not in users:
                    device.element.differ("fencing", f"it is left out for {node}, because no level of that node has it")
        except UntranslatableError as refusal:
            device.element.leave_out(*refusal.args)
    for node, name in cib.nodes.items():
        levels = [[table] for table in devices[node].values()]
        if node in topology:
            levels = _keep_complete_levels(topology[node], name, devices[node])
        for number, tables in enumerate(levels, 1):
            for table in {repr(table): table for table in tables}.values():
                written.setdefault(name, []).append({"level": number, **table})
        if is_pair and (problem := explain_uncovered_crash(name, levels)):
            cib.configuration.differ("two-nodes", f"Without a witness, {problem}", ("fence_devices", name))
    if is_pair and len(written) < PAIR_SIZE:
        text = "Two nodes need a witness in store_members, or a fence device each; see docs/two-machines.md"
        cib.configuration.differ("two-nodes", text, NODES_ENTRY)


def _list_devices(levels: list[CibElement]) -> list[str]:
    return [id_ for level in levels for id_ in level.get("devices").replace(" ", "").split(",")]


def _read_topology(cib: Cib) -> dict[str, list[CibElement]]:
    """Return the levels of each node that has any, or may have."""
    topology: dict[str, list[CibElement]] = {}
    for level in cib.configuration.follow("fencing-topology", "fencing-level"):
        try:
            if "target-attribute" in level.attributes:
                raise UntranslatableError("fencing", "hacore has no node attributes", "write levels for each node")
            pattern, target = level.get("target-pattern"), level.get("target").lower()
            nodes = match_pattern(pattern, cib.nodes) if pattern else [it for it in cib.nodes if it.lower() == target]
        except UntranslatableError as refusal:
            code, reason, alternative = refusal.args
            level.leave_out(code, f"{reason}, so nodes without other levels get no devices", alternative)
            topology = {node: topology.get(node, []) for node in cib.nodes}
            continue
        if not nodes:
            level.dismiss("it concerns no cluster node")
        for node in nodes:
            topology.setdefault(node, []).append(level)
    for node, levels in topology.items():
        if named := [level for level in levels if not level.get("target-pattern")]:
            topology[node] = named
            for level in (each for each in levels if each not in named):
                level.dismiss(f"it does not apply to {node}, which has levels of its own")
    return topology


def _keep_complete_levels(levels: list[CibElement], node: str, usable: dict[str, JSON]) -> list[list[JSON]]:
    """Return the tables of each level's devices. ``usable`` has them by their ids."""
    by_index = defaultdict(list)
    for level in levels:
        by_index[level.parse("index", int, 0)].append(level)
    kept = []
    for _, elements in sorted(by_index.items()):
        ids = _list_devices(elements)
        missing = ids - usable.keys()
        if not missing:
            kept.append([usable[id_] for id_ in ids])
        for level in elements:
            if missing:
                names = ", ".join(sorted(missing))
                level.leave_out("fencing", f"it needs all its devices, but {node} lacks {names}", WATCHDOG_ADVICE)
            else:
                level.accept(("fence_devices", node))
    return kept


def _translate_device(cib: Cib, primitive: Primitive, users: list[str]) -> dict[str, JSON]:
    """Return the device's table for each node that it switches. ``users`` have it in their topology."""
    agent, element, given = primitive.agent, primitive.element, primitive.parameters.read_all()
    dropped = {name for name in given if re.fullmatch("pcmk_.*|action|delay|priority|stonith-timeout|provides", name)}
    argument = given.get("pcmk_host_argument", "plug")
    # Pacemaker replaces "dynamic" with the node's plug, as if the parameter were missing.
    dynamic = {name for name in ("plug", "port", argument) if given.get(name, "").lower() == "dynamic"}
    parameters = {name: value for name, value in given.items() if name not in dropped | dynamic}
    if agent.endswith("sbd"):
        reason = "sbd only asks a node to reset itself, as hacore's own watchdog does"
        advice = "three nodes need no device. Two need a witness, or devices that switch power"
        raise UntranslatableError("sbd", reason, advice)
    if reason := _explain_unusable(cib, primitive, parameters):
        raise UntranslatableError("fencing", reason, WATCHDOG_ADVICE)
    plugs = _find_plugs(given, users)
    targets = {node: plugs[node.lower()] or node for node in cib.nodes if node.lower() in plugs}
    has_one_machine = agent in BMC_AGENTS or AGENTS_WITHOUT_PLUG.fullmatch(agent)
    if has_one_machine and not {"ip", "ipaddr", "plug", "port"} & parameters.keys():
        raise UntranslatableError("fencing", "it has no address of its own", "add it with `hacore node device`")
    is_fixed = has_one_machine or argument == "none" or {"plug", "port", argument} & parameters.keys()
    if not targets or (is_fixed and len(plugs) > 1):
        advice = "give it a pcmk_host_list with only that node, or a pcmk_host_map; or run `hacore node device`"
        raise UntranslatableError("fencing", "the CIB does not show which node it switches", advice)
    by_node = {node: parameters if is_fixed else {**parameters, argument: plug} for node, plug in targets.items()}
    for values in by_node.values():
        _check_parameters(agent, values)
    text = "the device is no resource; test it with `hacore node device NODE`"
    if left_out := sorted(dropped - {"pcmk_host_list", "pcmk_host_map", "pcmk_host_argument", "pcmk_host_check"}):
        text += f". Left out: {', '.join(left_out)}"
    element.is_judged, tables = True, {}
    for node, values in by_node.items():
        entry = ("fence_devices", cib.nodes[node])
        element.differ("fencing", text, entry)
        tables[node] = {"agent": agent, "parameters": element.extract_secrets(entry, primitive.id, values)}
    return tables


def _find_plugs(given: dict[str, str], users: list[str]) -> dict[str, str]:
    """Return the plug of each machine, by its name in lower case; "" if the plug is that name."""
    entries = re.split(r"(?<!\\)[;\s]+", given.get("pcmk_host_map", ""))
    matches = (re.fullmatch("([^:=]+)[:=](.+)", entry) for entry in entries)
    mapped = {match[1].lower(): match[2].replace("\\", "") for match in matches if match}
    listed = re.findall(r"[^,;\s]+", given.get("pcmk_host_list", ""))
    names = [*listed, *mapped] or users or [given.get("plug", given.get("port", ""))]
    return {name.lower(): mapped.get(name.lower(), "") for name in names}


def _explain_unusable(cib: Cib, primitive: Primitive, parameters: dict[str, str]) -> str:
    agent = primitive.agent
    if primitive.is_disabled or not cib.has_fencing:
        return "it is disabled, so it may never have been tested"
    if agent in REFUSED_AGENTS:
        return f"{agent} {REFUSED_AGENTS[agent]}"
    if AGENTS_WITHOUT_POWER.fullmatch(agent) or primitive.meta.get("provides") == "unfencing":
        return f"{agent} does not switch the node's power"
    return "; ".join(
        f"{name} cannot be used: {REFUSED_PARAMETERS[name]}" for name in parameters if name in REFUSED_PARAMETERS
    )


def _check_parameters(agent: str, parameters: dict[str, str]) -> None:
    """Refuse a device that `hacore apply` would refuse. The agent, if it is installed, gets none of the parameters."""
    with suppress(PowerError):
        try:
            FenceDevice(agent, dict(parameters))
            metadata = read_metadata(agent, now_s() + METADATA_TIMEOUT_S)
        except (InvalidInputError, RefusedAgentError) as problem:
            raise UntranslatableError("fencing", str(problem), WATCHDOG_ADVICE) from None
        if errors := "; ".join(find_parameter_errors(metadata, parameters)):
            raise UntranslatableError("fencing", f"{agent}: {errors}", "correct a copy of the CIB, and import that")
