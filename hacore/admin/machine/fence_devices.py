"""Checks fence agents and devices before an operator configures them."""

from __future__ import annotations

import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from hacore.core.evidence.reset import DeviceSettings
from hacore.linux.clock import now_s
from hacore.node.fence_agents import (
    AgentMetadata,
    Outlet,
    PowerError,
    RefusedAgentError,
    drop_false_booleans,
    list_installed_agents,
    read_metadata,
    require_valid_parameters,
    run_action,
)


def find_agents(timeout_s: float) -> dict[str, str]:
    """Return the installed agents by name, each with the reason why it cannot be used, or an empty string."""

    def explain_refusal(agent: str) -> str:
        try:
            read_metadata(agent, now_s() + timeout_s)
        except PowerError as problem:
            return problem.reason if isinstance(problem, RefusedAgentError) else str(problem)
        return ""

    agents = list_installed_agents()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return dict(zip(agents, pool.map(explain_refusal, agents), strict=True))


def validate_device(device: DeviceSettings, until_s: float) -> AgentMetadata:
    """Return the agent's metadata. Raises :class:`PowerError` if the device can never work as configured. Does not
    connect to it.

    The files of secrets need not exist on this machine.
    """
    agent = device["agent"]
    metadata = read_metadata(agent, until_s)
    values = {name: value if isinstance(value, str) else None for name, value in device.get("parameters", {}).items()}
    require_valid_parameters(agent, metadata, values)
    if "validate-all" in metadata.actions:
        parameters = {name: "secret" if value is None else value for name, value in values.items()}
        run_action(Outlet(agent, drop_false_booleans(metadata, parameters)), "validate-all", until_s)
    return metadata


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
