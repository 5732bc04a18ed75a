"""The answers of ``--json`` that several commands share. The others are defined next to their commands.

A released field keeps its name and its meaning: see docs/reference/json.md.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from hacore.core.findings.codes import Finding


class Change(Struct, frozen=True, kw_only=True):
    """The answer of a command that changes something, or its first fields."""

    changed: bool
    """False if everything was as requested already. After --dry-run: whether the command would change anything."""
    warnings: Sequence[Finding] = ()
