"""The warnings that ``hacore status`` shows."""

from pathlib import Path

from hacore.core.findings.codes import Finding, WarningCode
from tests.unit.admin.cli.fake_cluster import make_operator


def list_warnings(directory: Path) -> dict[tuple[WarningCode, str], Finding]:
    """Return the warnings by code and subject, whether or not the store answers."""
    operator = make_operator(directory)
    answer = operator.outage() or operator.try_status()
    warnings = answer.warnings if answer else []
    return {(warning.code, warning.subject): warning for warning in warnings}
