"""Scenarios: the initial state of a cluster, a sequence of commands, and the expected events.

The format is JSON; :class:`Scenario` has its keys. This module reads and checks a file, and builds its documents.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.load_figures import Capacity, Usage
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.names import check_node, check_sid
from hacore.core.documents.resources import REQUESTED_STATES, Resource, ServiceConfig
from hacore.core.documents.rules import parse_rules
from hacore.core.documents.settings_document import Settings
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.linux.user_files import read_user_text, shorten_message
from hacore_lab.sim.cluster_state import DEFAULT_CAPACITY, DEFAULT_USAGE, GIB, LoadStats

COMMAND_INTERVAL_LOOPS = 5
"""The number of loops between two lists of commands."""


class ScenarioError(ValueError):
    """The scenario is invalid; the message names the problem and its location."""


class NodeAtStart(Struct, forbid_unknown_fields=True):
    """A node's power and network (``on`` or ``off``), its cpus, and its memory in bytes."""

    power: str = "off"
    network: str = "off"
    maxcpu: float = 24
    maxmem: float = 128 * GIB


class ServiceAtStart(ServiceConfig, forbid_unknown_fields=True, omit_defaults=True):
    """The configuration of a service. Three fields follow the format of Proxmox VE HA."""

    state: str = "disabled"
    failback: int = 1  # type: ignore[assignment] # scenario files have 0 or 1
    max_relocate: int = 1
    """Has no effect, because hacore never gives up on a failed start."""


class ServiceLoad(Struct):
    """A service's size (``maxcpu``, ``maxmem``) and its measured load (``cpu``, ``mem``)."""

    maxcpu: float = DEFAULT_CAPACITY.maxcpu
    maxmem: float = DEFAULT_CAPACITY.maxmem
    cpu: float = DEFAULT_USAGE.cpu
    mem: float = DEFAULT_USAGE.mem


class Scenario(Struct, forbid_unknown_fields=True):
    nodes: dict[str, NodeAtStart]
    commands: list[list[str]]
    name: str = ""
    purpose: str = ""
    """What the scenario demonstrates, in one sentence."""
    services: dict[str, ServiceAtStart] = {}
    settings: dict[str, dict[str, Any]] = {}
    rules: list[dict[str, Any]] = []
    manager_status: dict[str, Any] = {}
    running: dict[str, dict[str, int]] = {}
    """The services that run at the start, by node."""
    static_stats: dict[str, ServiceLoad] | None = None
    dynamic_stats: dict[str, ServiceLoad] | None = None
    expect: list[dict[str, Any]] = []

    @property
    def loop_s(self) -> int:
        """The duration of a loop, the unit in which commands are scheduled and rounds are skipped."""
        return max(20, 2 * len(self.nodes))


def initial_documents(scenario: Scenario) -> dict[str, JSON]:
    """Return the store's initial documents by key. Raises ValueError, KeyError or TypeError for an invalid scenario."""
    documents = {
        RESOURCES: {sid: dump(_to_resource(service)) for sid, service in scenario.services.items()},
        MEMBERS: sorted(scenario.nodes),
        SETTINGS: dump(_to_settings(scenario.settings)),
        RULES: dump(parse_rules(scenario.rules)),
    }
    return {**documents, STATUS: dump(_to_status(scenario.manager_status))} if scenario.manager_status else documents


def _to_resource(service: ServiceAtStart) -> Resource:
    fields: dict[str, Any] = {**msgspec.structs.asdict(service), "failback": bool(service.failback)}
    del fields["max_relocate"]
    return Resource(**fields)


_SETTING_NAMES = {
    "ha": "scheduler",
    "ha-rebalance-on-start": "rebalance_on_start",
    "ha-auto-rebalance": "rebalance",
    "ha-auto-rebalance-method": "rebalance_method",
    "ha-auto-rebalance-threshold": "rebalance_threshold",
    "ha-auto-rebalance-hold-duration": "rebalance_hold_rounds",
    "ha-auto-rebalance-margin": "rebalance_margin",
}
"""By the key below ``crs``."""


def _to_settings(settings: Mapping[str, Mapping[str, Any]]) -> Settings:
    """Convert settings from the format of Proxmox VE HA."""
    fields = {_SETTING_NAMES[key]: value for key, value in settings.get("crs", {}).items() if key in _SETTING_NAMES}
    fields["shutdown_policy"] = settings.get("ha", {}).get("shutdown_policy", "conditional")
    return msgspec.convert(fields, Settings, strict=False)


def _to_status(status: Mapping[str, Any]) -> Status:
    """Convert a manager status from the format of Proxmox VE HA."""
    records = {
        sid: ServiceRecord(
            entry["state"],
            entry["node"],
            entry["uid"],
            entry.get("target", ""),
            running=bool(entry.get("running", 0)),
            failed_nodes=list(entry.get("failed_nodes", [])),
            maintenance_node=entry.get("maintenance_node", ""),
        )
        for sid, entry in status.get("service_status", {}).items()
    }
    return Status(master=status.get("master_node", ""), nodes=dict(status.get("node_status", {})), services=records)


def initial_stats(scenario: Scenario) -> LoadStats:
    """Return the sizes and loads with which the scenario begins."""
    return LoadStats(
        {node: Capacity(host.maxcpu, int(host.maxmem)) for node, host in scenario.nodes.items()},
        {sid: Capacity(size.maxcpu, int(size.maxmem)) for sid, size in (scenario.static_stats or {}).items()},
        {sid: Usage(load.cpu, int(load.mem)) for sid, load in (scenario.dynamic_stats or {}).items()},
    )


def read_scenario(path: Path) -> Scenario:
    """Return the scenario in a file. Raises ScenarioError."""
    try:
        scenario = msgspec.convert(msgspec.json.decode(read_user_text(path)), Scenario, strict=False)
        _check_start(scenario)
        for number, commands in enumerate(scenario.commands, 1):
            for command in commands:
                _check_command(command.split(), scenario, number)
    except OSError as problem:
        raise ScenarioError(f"{path}: {problem.strerror}") from None
    except RecursionError:
        raise ScenarioError(f"{path}: its lists and objects are nested too deeply") from None
    except (msgspec.MsgspecError, ScenarioError) as problem:
        raise ScenarioError(shorten_message(f"{path}: {problem}")) from None
    except InvalidInputError as problem:  # it names the file
        raise ScenarioError(str(problem)) from None
    return scenario


def _check_start(scenario: Scenario) -> None:
    """Raises ScenarioError if the initial state is not a valid cluster."""
    try:
        for node in scenario.nodes:
            check_node(node)
        for sid in scenario.services:
            check_sid(sid)
        initial_documents(scenario)
    except KeyError as problem:
        raise ScenarioError(f"manager_status: a service without {problem}") from None
    except (ValueError, TypeError) as problem:
        raise ScenarioError(str(problem)) from None
    for sid, service in scenario.services.items():
        if service.node not in scenario.nodes:
            raise ScenarioError(f"services: {sid}: there is no node {service.node}")


NODE_COMMANDS = ("power", "network", "reboot", "shutdown", "restart-lrm", "crm", "cfs", "member", "check")
CRM_VERBS = ("start", "stop", "enable-node-maintenance", "disable-node-maintenance", "disarm-ha", "arm-ha")
SERVICE_VERB_ARGS = {
    **dict.fromkeys((*REQUESTED_STATES, "delete", "lock", "unlock", "local-data", "shared-storage", "uncontained"), 0),
    **dict.fromkeys(("migrate", "relocate", "stop", "add", "manual-migrate"), 1),
    **dict.fromkeys(("set-static-stats", "set-dynamic-stats"), 2),
}
"""The commands for a service, and the minimum number of arguments of each."""


def _check_command(words: Sequence[str], scenario: Scenario, number: int) -> None:
    """Raises ScenarioError if a command is unknown or incomplete."""

    verb, *rest = words or [""]
    problem = "unknown command"
    match words:
        case _ if verb in NODE_COMMANDS and (not rest or rest[0] not in scenario.nodes):
            problem = f"write: {verb} NODE ..., with one of {', '.join(scenario.nodes)}"
        case (
            ("power" | "network", _, "on" | "off")
            | ("reboot" | "shutdown" | "restart-lrm", _)
            | ("cfs", _, "rw" | "update", "work" | "fail")
            | ("member", _, "add" | "remove")
            | ("check", _, _, "passed" | "failed" | "stopped" | "unknown" | "hangs")
            | ("service", _, "if-isolated", "kill" | "reset")
        ):
            return
        case "crm", _, action, *_ if action in CRM_VERBS:
            return
        case "delay", seconds if seconds.isdecimal():
            return
        case "skip-round", "crm" | "lrm", *rounds if all(map(str.isdecimal, rounds)):
            return
        case "service", _, action, *args if len(args) >= SERVICE_VERB_ARGS.get(action, inf):
            return
    raise ScenarioError(f"commands, list {number}: '{' '.join(words)}': {problem}")
