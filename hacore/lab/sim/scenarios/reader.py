"""Read and validate a scenario, so that errors are reported before the simulation starts."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from pathlib import Path

import msgspec

from hacore.lab.sim.scenarios.documents import initial_documents
from hacore.lab.sim.scenarios.format import Scenario, ScenarioError
from hacore.protocol.names import check_node, check_sid


def read_scenario(path: Path) -> Scenario:
    """Return the scenario in a file. Raises ScenarioError."""
    try:
        scenario = msgspec.convert(msgspec.json.decode(path.read_bytes()), Scenario, strict=False)
        _check_start(scenario)
        for number, commands in enumerate(scenario.commands, 1):
            for command in commands:
                _check_command(command.split(), scenario, number)
    except OSError as problem:
        raise ScenarioError(f"{path}: {problem.strerror}") from None
    except (msgspec.MsgspecError, ScenarioError) as problem:
        raise ScenarioError(f"{path}: {problem}") from None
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
REQUESTED_STATES = ("started", "stopped", "disabled", "ignored")
SERVICE_VERB_ARGS = {
    **dict.fromkeys((*REQUESTED_STATES, "delete"), 0),
    **dict.fromkeys(("migrate", "relocate", "stop", "add", "manual-migrate"), 1),
    **dict.fromkeys(("lock", "unlock", "local-data", "shared-storage", "uncontained"), 0),
    **dict.fromkeys(("set-static-stats", "set-dynamic-stats"), 2),
}
"""The commands for a service, and the minimum number of arguments of each."""


def _check_command(words: Sequence[str], scenario: Scenario, number: int) -> None:
    """Raises ScenarioError if a command is unknown or incomplete."""

    def refuse(problem: str) -> None:
        raise ScenarioError(f"commands, list {number}: '{' '.join(words)}': {problem}")

    verb, *rest = words or [""]
    if verb in NODE_COMMANDS and (not rest or rest[0] not in scenario.nodes):
        refuse(f"write: {verb} NODE ..., with one of {', '.join(scenario.nodes)}")
    match verb, *rest:
        case ("power" | "network", _, "on" | "off") | ("reboot" | "shutdown" | "restart-lrm", _):
            pass
        case ("crm", _, action, *_) if action in CRM_VERBS:
            pass
        case ("cfs", _, "rw" | "update", "work" | "fail"):
            pass
        case ("member", _, "add" | "remove") | ("check", _, _, "passed" | "failed" | "unknown" | "hangs"):
            pass
        case ("delay", seconds) if seconds.isdecimal():
            pass
        case ("skip-round", "crm" | "lrm", *rounds) if all(number.isdecimal() for number in rounds):
            pass
        case ("service", _, "if-isolated", "kill" | "reset"):
            pass
        case ("service", _, action, *args) if len(args) >= SERVICE_VERB_ARGS.get(action, inf):
            pass
        case _:
            refuse("unknown command")
