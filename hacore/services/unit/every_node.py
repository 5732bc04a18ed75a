"""The units that systemd runs on every node. hacore watches them, and neither starts nor stops them."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hacore.core.documents.checks import CheckResult
from hacore.core.documents.rules import CheckOfNode
from hacore.core.operations.driver import ServiceError
from hacore.services import systemd
from hacore.services.check_runner import MAX_REASON_LENGTH, run_check
from hacore.services.last_output import read_journal_end

_ACTIVE_STATES = frozenset({"active", "reloading", "refreshing"})
_VERBS = {"activating": "is starting", "deactivating": "is stopping", "inactive": "is stopped"}


def run_node_check(check: CheckOfNode, variables: Mapping[str, str]) -> CheckResult:
    """Test the state of the check's unit, and then the rest. A command gets ``variables`` in its environment."""
    try:
        if check.unit and (reason := _explain_inactive(check.unit)):
            return CheckResult("stopped", reason)
    except (ServiceError, OSError) as problem:
        return CheckResult("unknown", str(problem)[-MAX_REASON_LENGTH:])
    return run_check(check, variables) if check.has_test else CheckResult("passed")


def _explain_inactive(unit: str) -> str:
    """Return why the unit is not active; "" if it is. Raises ServiceError and OSError."""
    (properties,) = systemd.read_units(unit, [unit])
    state = properties.active_state
    if state in _ACTIVE_STATES:
        return ""
    if properties.load_state == "not-found":
        return f"{unit} is not installed"
    if properties.result in {"success", ""}:
        return f"{unit} {_VERBS.get(state, 'is not active')}"
    output = ""
    with suppress(ServiceError, OSError):
        output = " ".join(read_journal_end(unit, unit).split())
    cause = output[-MAX_REASON_LENGTH:] or properties.result
    return f"{unit} has failed: {cause}"


def is_started_at_boot(unit: str) -> bool:
    """Whether systemd is expected to start the unit at the next boot. Raises ServiceError and OSError."""
    (properties,) = systemd.read_units(unit, [unit])
    if properties.load_state != "loaded":
        return False
    return bool(properties.starters) or properties.unit_file_state == "enabled"
