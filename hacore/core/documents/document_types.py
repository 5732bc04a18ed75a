"""The kinds of documents, and the entries of the *essential* ones: those that trusted code reads through the filter.

:mod:`hacore.core.documents.document_catalog` adds all others. Trusted code does not import it, because it imports the
type of each report.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum
from functools import lru_cache
from typing import Any

from msgspec import Struct

from hacore.core.documents.disk_records import IDENTITIES, DiskRecords
from hacore.core.documents.document_keys import COMMANDS, FORMAT_KEY, MEMBERS, RESOURCES, SETTINGS, STATUS, lrm_key
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Status
from hacore.core.documents.operator_documents import Commands
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.stored_format import StoredFormat, explain_newer_format


class Lifetime(Enum):
    """For how long a document counts, unless its writer changes it."""

    BOOT = "boot"
    """The report is ignored once its node has booted again. It is also deleted with the node."""
    MEMBERSHIP = "membership"
    """The report is deleted when its node is removed, added again, or replaced by other hardware."""
    PERMANENT = "permanent"
    """The document never expires."""


class Repair(Enum):
    """What an operator may do to a document with `hacore cluster document`."""

    EDIT = "edit"
    """Only these documents pass the filter of invalid parts. The others are checked by their readers."""
    DELETE = "delete"
    NONE = "none"


class DocumentType(Struct, frozen=True):
    """One kind of document."""

    key: str
    """A word in capitals stands for a name."""
    type: Any
    writer: str
    content: str
    repair: Repair = Repair.EDIT
    lifetime: Lifetime = Lifetime.PERMANENT
    parts: tuple[str, ...] = ()
    """The paths of the parts that are left out alone if they are invalid, innermost first. "*" is any key."""
    find_unknown_state: Callable[[Any], str] = lambda _: ""
    """Return which state or outcome in the decoded document is unknown to this version; "" if there is none."""
    required: bool = False
    """Whether nothing can be decided while the document is invalid."""

    def has_key(self, key: str) -> bool:
        """Whether the document with this key is of this kind."""
        prefix, *rest = re.split(r"[A-Z]+", self.key)
        if not rest:
            return key == prefix
        return key.startswith(prefix) and key.endswith(rest[-1])


KNOWN_STATES = {
    "service": frozenset(
        {
            "new",
            "request_start",
            "request_start_balance",
            "started",
            "request_stop",
            "stopped",
            "migrate",
            "relocate",
            "freeze",
            "fence",
            "recovery",
            "error",
        }
    ),
    "node": frozenset({"unknown", "online", "maintenance", "fence", "gone", "removed"}),
    "disarm": frozenset({"armed", "deferred", "disarming", "disarmed"}),
    "power": frozenset({"on", "commanded", "off", "kept_off", "switched_on"}),
}
"""By table: the states that the master can store. These tables are not trusted, so only a test compares them."""


def _find_unknown_state(status: Status) -> str:
    for table, states, place in (
        ("service", {record.state for record in status.services.values()}, ".services[...].state"),
        ("node", {*status.nodes.values()}, ".nodes[...]"),
        ("disarm", {disarm.state for disarm in [status.disarm] if disarm}, ".disarm.state"),
        ("power", {record.state for record in status.power.values()}, ".power[...].state"),
    ):
        if unknown := states - KNOWN_STATES[table]:
            return f"state '{min(unknown)}' is unknown to this version of hacore - at `${place}`"
    return ""


KNOWN_OUTCOMES = frozenset({"success", "failed", "unknown", "down", "held", "stuck", "retry", "ignored", "wrong_node"})
"""The outcomes that an LRM can publish: see :class:`hacore.core.protocol.job_requests.Outcome`."""


def _find_unknown_outcome(lrm: LrmStatus) -> str:
    """Return which outcome is unknown. It counts as none, so the service is left as it is."""
    if unknown := {answer.result for answer in lrm.answers.values() if answer.result} - KNOWN_OUTCOMES:
        place = "$.services[...].answers[...].result"
        return f"outcome '{min(unknown)}' is unknown to this version of hacore - at `{place}`"
    return ""


EACH_ENTRY = ("*",)
# ``disarm`` and ``last_request_id`` are needed: services may run elsewhere, and no request id may be used twice.
_STATUS_PARTS = (
    "services/*",
    "nodes/*",
    "refusals/*",
    "refusals",
    "maintenance",
    "master",
    "imbalanced_rounds",
    "failures",
    "overcome_failures",
    "held_back",
    "required_runs",
    "dependent_stops",
    "replicas",
    "crash_loops",
    "spared",
    "obsolete_entries",
    "failed_starts",
    "failure_contexts",
    "left_running",
    "declared_holds",
    "power/*",
    "power",
)
_LRM_PARTS = (
    "services/*/answers/*/health/*",
    "services/*/answers/*/*",
    "services/*/answers/*",
    "services/*/*",
    "services/*",
    "mode",
    "is_stop_overdue",
)


FORMAT_TYPE = DocumentType(
    FORMAT_KEY,
    StoredFormat,
    "`cluster create`, `cluster restore`; the master after an update",
    "The number of the store's format.",
    find_unknown_state=lambda stored: explain_newer_format(stored.number),
    required=True,
)
RESOURCES_TYPE = DocumentType(
    RESOURCES,
    dict[str, Resource],
    "operators; the master when it moves or stops a service",
    "The configuration of the services.",
    parts=EACH_ENTRY,
    required=True,
)
SETTINGS_TYPE = DocumentType(
    SETTINGS, Settings, "operators", "Settings, timing and fence devices.", parts=("fencing/*", "*")
)
MEMBERS_TYPE = DocumentType(MEMBERS, list[str], "operators", "The names of the nodes.")
COMMANDS_TYPE = DocumentType(
    COMMANDS,
    Commands,
    "operators append, the master removes",
    "Requests to the master, such as a move.",
    parts=("queue/*", "*"),
)
STATUS_TYPE = DocumentType(
    STATUS,
    Status,
    "the master",
    "The state of every node and service.",
    parts=_STATUS_PARTS,
    find_unknown_state=_find_unknown_state,
    required=True,
)
LRM_TYPE = DocumentType(
    lrm_key("NODE"),
    LrmStatus,
    "the node's LRM",
    "Its mode, the outcome of each request, and the health and locks of its services.",
    parts=_LRM_PARTS,
    find_unknown_state=_find_unknown_outcome,
)
IDENTITIES_TYPE = DocumentType(
    IDENTITIES,
    dict[str, DiskRecords],
    "the LRM that first uses a disk; `start --accept-disk`",
    "The UUID or GUID of each disk of a service.",
    parts=EACH_ENTRY,
)
ESSENTIAL_TYPES = (
    FORMAT_TYPE,
    RESOURCES_TYPE,
    SETTINGS_TYPE,
    MEMBERS_TYPE,
    COMMANDS_TYPE,
    STATUS_TYPE,
    LRM_TYPE,
    IDENTITIES_TYPE,
)


@lru_cache(maxsize=4096)  # called for each key of each read
def find_essential_type(key: str) -> DocumentType | None:
    """Return the entry of the document with this key; None unless that document is essential."""
    return next((kind for kind in ESSENTIAL_TYPES if kind.has_key(key)), None)
