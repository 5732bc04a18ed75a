"""Which fence agents and parameters hacore uses. The rules apply when a device is added, and again before each use.

An agent must cut the power of the whole node with ``off``, and read that power with ``status``. Only then does "off"
prove that nothing runs on the node any more. The agent's metadata shows whether it offers these actions;
:data:`REFUSED_AGENTS` lists agents that offer them, but report something else than the node's power.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, NamedTuple
from xml.etree import ElementTree

MISSING_ACTIONS = {
    "off": "cannot switch a node off",
    "status": "cannot report whether a node is off",
    "reboot": "blocks the storage, network or scheduler of a node, but leaves the node running",
}
"""Why an agent without an action is refused. In ClusterLabs' fence-agents exactly the agents that do not switch power
(``fabric_fencing`` in lib/fencing.py.py) have no ``reboot``."""


class RefusedAgent(NamedTuple):
    """Why an agent is refused although its metadata would qualify, and where this can be read."""

    reason: str
    source: str


_AGENTS = "https://github.com/ClusterLabs/fence-agents/blob/v4.12.1/agents"
REFUSED_AGENTS = {
    "fence_ack_manual": RefusedAgent(
        "only records an operator's confirmation, as `hacore fencing confirm` does",
        f"{_AGENTS}/ack_manual/fence_ack_manual.in",
    ),
    "fence_crosslink": RefusedAgent(
        "reports a node off that does not answer a ping; it may have lost only its network",
        f"{_AGENTS}/crosslink/fence_crosslink.py",
    ),
    "fence_dummy": RefusedAgent("switches nothing: it writes to a file, for tests", f"{_AGENTS}/dummy/fence_dummy.py"),
    "fence_evacuate": RefusedAgent(
        "reports the state of OpenStack's compute service, not the power", f"{_AGENTS}/evacuate/fence_evacuate.py"
    ),
    "fence_ibmz": RefusedAgent(
        "reports a partition off when the HMC has lost contact with the machine",
        "https://www.ibm.com/docs/en/systems-hardware/zsystems/Z16M-A01?topic=object-data-model",
    ),
    "fence_legacy": RefusedAgent(
        "reports the state of the fencing device, not the power of the node",
        "https://github.com/ClusterLabs/pacemaker/blob/Pacemaker-2.1.5/daemons/fenced/fence_legacy.in",
    ),
    "fence_lpar": RefusedAgent(
        "reports a partition off that runs in the state Error or Migrating", f"{_AGENTS}/lpar/fence_lpar.py"
    ),
    "fence_sbd": RefusedAgent(
        "reports a node off once it has written a message to the disk, even if no sbd on the node reads it",
        f"{_AGENTS}/sbd/fence_sbd.py",
    ),
    "fence_skalar": RefusedAgent(
        "reports a virtual machine off when its host is offline", f"{_AGENTS}/skalar/fence_skalar.py"
    ),
}
"""Agents whose "off" does not mean that the node has no power, although they offer all actions."""

BMC_AGENTS = frozenset(
    f"fence_{name}" for name in ("idrac", "ilo3", "ilo4", "ilo5", "imm", "ipmilan", "ipmilanplus", "redfish")
)
"""Agents that report off only if the machine's own controller has answered so, and never after an error.

Source: ``get_power_status`` in fence_redfish and fence_ipmilan 4.12.1; the others are copies of fence_ipmilan. Many
other agents, such as fence_virsh and fence_apc_snmp, report off for answers that they do not understand."""

REFUSED_PARAMETERS = {
    "missing_as_off": "a machine that the device cannot find would count as off",
    "network_fencing": "the node would lose its network, but keep running",
    "port_as_ip": "it replaces the address in 'ip'; set 'ip' only",
    **dict.fromkeys(("help", "usage", "version"), "the agent would print a text instead of switching"),
}
"""Parameters that change what "off" means or which machine it refers to, each with the consequence."""

CHECKED_BY_AGENT = frozenset({"action", "ip", "plug", "username"})
"""Required parameters whose need depends on others; the agent's action ``validate-all`` knows when."""
MAY_BE_EMPTY = frozenset({"password"})
TRUE_VALUES, FALSE_VALUES = frozenset({"1", "yes", "on", "true"}), frozenset({"0", "no", "off", "false"})


@dataclass(frozen=True, slots=True)
class AgentParameter:
    """A parameter as the agent describes it. ``name`` is its current name if it was looked up by a deprecated one."""

    name: str
    type: str
    default: str
    choices: tuple[str, ...]
    is_required: bool

    def explain_bad_value(self, value: str) -> str:
        """Return what the value must be, or an empty string if it is valid."""
        if not value and self.name not in MAY_BE_EMPTY:
            return "has no value"
        if self.type == "boolean" and value.lower() not in TRUE_VALUES | FALSE_VALUES:
            return "must be 1 or 0"
        if self.type in {"integer", "second"} and not value.removeprefix("-").isdecimal():
            return "must be a whole number"
        if self.type == "select" and value.upper() not in {choice.upper() for choice in self.choices}:
            return f"must be one of: {', '.join(self.choices)}"
        return ""


@dataclass(frozen=True, slots=True)
class AgentMetadata:
    """What a fence agent offers: its actions, and its parameters by current and by deprecated name."""

    actions: frozenset[str]
    parameters: Mapping[str, AgentParameter]


def parse_metadata(text: str) -> AgentMetadata:
    """Parse the output of an agent's action ``metadata``. Raises :class:`xml.etree.ElementTree.ParseError`."""
    root = ElementTree.fromstring(text)  # noqa: S314 - printed by a program that root runs
    described = {element.get("name", ""): element for element in root.iterfind("parameters/parameter")}
    current_names = {element.get("obsoletes", ""): name for name, element in described.items()}
    return AgentMetadata(
        frozenset(element.get("name", "") for element in root.iterfind("actions/action")),
        {name: _parse_parameter(current_names.get(name, name), element) for name, element in described.items()},
    )


def _parse_parameter(name: str, element: ElementTree.Element) -> AgentParameter:
    content = element.find("content")
    if content is None:
        return AgentParameter(name, "string", "", (), is_required=False)
    return AgentParameter(
        name,
        content.get("type", "string"),
        content.get("default", ""),
        tuple(option.get("value", "") for option in content.iterfind("option")),
        element.get("required") == "1",
    )


def find_parameter_errors(metadata: AgentMetadata, values: Mapping[str, str | None]) -> Iterator[str]:
    """Yield what is wrong with a device's parameters. The value None stands for a secret that is not known here.

    Agents ignore parameters that they do not know and use the default instead, which may be another machine's address.
    """
    given = dict[str, str]()
    for name, value in values.items():
        parameter = metadata.parameters.get(name)
        if parameter is None:
            yield f"there is no parameter '{name}'{_suggest_name(metadata, name)}"
            continue
        if parameter.name in given:
            yield f"'{given[parameter.name]}' and '{name}' are the same parameter"
        given[parameter.name] = name
        if parameter.name in REFUSED_PARAMETERS:
            yield f"'{name}' cannot be used: {REFUSED_PARAMETERS[parameter.name]}"
        elif value is not None and (problem := parameter.explain_bad_value(value)):
            yield f"'{name}' {problem}"
        elif parameter.name == "plug" and "port_as_ip" in metadata.parameters and (value or "").isdecimal():
            yield f"'{name}' is not the network port of the device; that is 'ipport'"
    for parameter in {
        known.name: known for known in metadata.parameters.values() if known.is_required and not known.default
    }.values():
        if parameter.name not in given.keys() | CHECKED_BY_AGENT:
            yield f"'{parameter.name}' is missing"


def _suggest_name(metadata: AgentMetadata, name: str) -> str:
    current = {parameter.name for parameter in metadata.parameters.values()} - REFUSED_PARAMETERS.keys() - {"action"}
    similar = get_close_matches(name.lower(), sorted(current), 1)
    return f"; did you mean '{similar[0]}'?" if similar else ""


def identify_target(metadata: AgentMetadata, values: Mapping[str, Any]) -> dict[str, str]:
    """Return the parameters that say which machine a device switches, under their current names: all but secrets, the
    user, and how the agent proceeds."""
    described = ((metadata.parameters.get(name), value) for name, value in values.items())
    return {
        parameter.name: value
        for parameter, value in described
        if parameter and isinstance(value, str)
        if parameter.name != "username" and parameter.type not in {"boolean", "second"}
    }


def drop_false_booleans(metadata: AgentMetadata, values: Mapping[str, str]) -> dict[str, str]:
    """Return the values without booleans that are false by default anyway.

    Many agents only test whether such a parameter was given, so that 0 would switch it on.
    """

    def is_needed(parameter: AgentParameter, value: str) -> bool:
        is_false = parameter.type == "boolean" and value.lower() in FALSE_VALUES
        return not is_false or parameter.default.lower() in TRUE_VALUES

    return {name: value for name, value in values.items() if is_needed(metadata.parameters[name], value)}
