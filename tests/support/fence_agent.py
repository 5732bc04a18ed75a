"""A fence agent for tests: a shell script that describes itself as the agents of fence-agents do."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

AGENT = """#!/bin/sh
while IFS= read -r line; do eval "${{line%%=*}}=\\${{line#*=}}"; done
if [ "$action" = metadata ]; then cat <<'END'; exit; fi
<?xml version="1.0" ?>
<resource-agent name="{name}">
<parameters>{parameters}</parameters>
<actions>{actions}</actions>
</resource-agent>
END
{script}
"""
POWER_ACTIONS = ("on", "off", "reboot", "status", "metadata")


def write_fence_agent(
    path: Path, script: str, parameters: Iterable[str] = (), actions: Iterable[str] = POWER_ACTIONS
) -> None:
    """Write an agent that runs ``script`` for all actions but ``metadata``, with its parameters as shell variables."""
    described = "".join(f'<parameter name="{name}"><content type="string"/></parameter>' for name in parameters)
    offered = "".join(f'<action name="{action}"/>' for action in actions)
    path.write_text(AGENT.format(name=path.name, parameters=described, actions=offered, script=script))
    path.chmod(0o755)
