"""What operators ask of the running cluster: commands, updates and dismissed warnings."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.

from msgspec import Struct

from hacore.core.documents.document_codec import make_reader, read_if_valid
from hacore.core.documents.document_keys import COMMANDS, DISMISSED, UPDATE
from hacore.core.protocol.store_requests import Snapshot


class Command(Struct, omit_defaults=True):
    """One command of an operator, as text: ``migrate proc:web node2``. See hacore.core.documents.instructions."""

    id: int
    text: str
    queued_at_s: float | None = None
    """The operator's time of day. It is only displayed."""


class Commands(Struct):
    """The queue of commands."""

    last_id: int = 0
    queue: list[Command] = []


class Update(Struct, omit_defaults=True):
    """The node that is being updated. The document's revision identifies the update."""

    node: str = ""
    has_command: bool = False
    """Whether more is updated than hacore, so that the services which need a node check leave the node first."""


def dismissed_of(snapshot: Snapshot) -> list[str]:
    """Return the occurrences of warnings that an operator has dismissed; none if that document is invalid."""
    return read_if_valid(snapshot, DISMISSED, list[str]) or []


commands_of = make_reader(COMMANDS, Commands)
update_of = make_reader(UPDATE, Update)
