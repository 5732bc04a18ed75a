"""Explains how to remove the other starters of a service, without stopping it on the node where it runs."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from hacore.core.operations.driver import Starters
from hacore.core.protocol.reasons import Reason

_STOP_COMMAND = "systemctl stop "


def explain_starters(starters: Starters, sid: str, nodes: Collection[str], running_on: str) -> Reason | None:
    """Return the result of ``Starters.explain``. ``running_on`` is the node on which the service may run, or ""."""
    harmless = [command for command in starters.commands if not command.startswith(_STOP_COMMAND)]
    if not running_on or len(harmless) == len(starters.commands):
        return starters.explain(sid, nodes)
    steps = list(starters.advice)
    all_commands = " && ".join(starters.commands)
    if others := ", ".join(sorted({*nodes} - {running_on})):
        steps.append(f"on {others}, run `{all_commands}`")
    if harmless:
        steps.append(f"on {running_on}, where it may be running, run only `{' && '.join(harmless)}`")
    else:
        steps.append(f"on {running_on}, `{all_commands}` interrupts it, so choose the time for that")
    return replace(starters, commands=(), advice=tuple(steps)).explain(sid)
