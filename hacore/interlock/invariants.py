"""What must hold for each change of an owner record, checked on the nodes as a second opinion on the table.

The table is proved, but the code for its facts and actions is not. After a violation the record stays as it was, and
the service gets no permit.
"""

from __future__ import annotations

from hacore.core.protocol.immutable import Immutable
from hacore.interlock.owners import OwnerRecord


class StayEvidence(Immutable):
    """What is known about the stay of a record before its change."""

    has_ended: bool
    """Whether its node has verified the end, or was off."""
    is_fenced: bool
    has_stayed: bool
    """Whether no move can have brought the service to its target."""


def keeps_nodes(before: OwnerRecord, after: OwnerRecord, evidence: StayEvidence) -> bool:
    """Whether the record still names each node on which the service may run."""
    kept = {"", after.node, after.target}
    has_left_node = evidence.has_ended or (evidence.is_fenced and before.state == "guarded")
    return (before.node in kept or has_left_node) and (before.target in kept or evidence.has_stayed)


def backs_permit(record: OwnerRecord, guarding_node: str, target: str) -> bool:
    """Whether the record allows a start on that node; with a ``target``, a move."""
    return (record.state, record.node, record.target) == ("guarded", guarding_node, target)
