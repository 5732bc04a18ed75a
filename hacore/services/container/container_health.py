"""Turn the health checks that an engine runs for containers into one check of hacore."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from hacore.core.protocol.requests import JSON
from hacore.services.container.container_engine import CALL_TIMEOUT_S, Container

# With 127, the result is unknown. `inspect` also fails if a finished job was removed, but still prints the others.
# A dockerd that returns reports `starting` again, so the first pass is recorded.
# Docker calls a container unhealthy without a failed check from a pause, as for `docker commit`, until the next check.
_HEALTH_COMMAND = """states=$({guard} timeout -s KILL 8 {engine} inspect --format '{template}' {ids}) ||
    test "$states" || {{ echo '{engine} does not answer' >&2; exit 127; }}
test -e {marker} || early='|starting'
echo "$states" | grep -Eo "[^/]*: paused" >&2 && exit 127
echo "$states" | grep -Eo "[^/]*: (unhealthy$early)" && exit 1
touch {marker} || true"""
_HEALTH = (
    "{{if .State.Running}}{{.Name}}: {{with .State.Health}}"
    '{{if and (eq .Status "unhealthy") (not .FailingStreak)}}paused{{else}}{{.Status}}{{end}}{{end}}{{end}}'
)


def describe_health_check(program: str, containers: Sequence[Container], marker: Path) -> dict[str, JSON]:
    """Return a check that fails until the engine finds all containers healthy; {} if none has a health check."""
    if not (ids := " ".join(container.id for container in containers if container.unhealthy_after_s)):
        return {}
    guard = "pidof -q dockerd &&" if program == "docker" else ""  # a request would start it
    command = _HEALTH_COMMAND.format(guard=guard, engine=program, template=_HEALTH, ids=ids, marker=marker)
    start_period_s = max(container.unhealthy_after_s for container in containers) + CALL_TIMEOUT_S
    return {"command": command, "interval_s": 5, "retries": 1, "start_period_s": start_period_s}
