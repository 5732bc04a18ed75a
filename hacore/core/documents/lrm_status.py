"""What the LRM of a node writes about its services and its checks."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.

import msgspec
from msgspec import Struct

from hacore.core.documents.document_codec import parse
from hacore.core.documents.document_keys import lrm_key, machine_key
from hacore.core.documents.manager_status import CrashLoop, drop_entries, list_obsolete_services
from hacore.core.protocol.locks import Lock, agent_lock_key
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.service_results import Busy, Health, HoldsReport, Problem, StopKill
from hacore.core.protocol.store_requests import Snapshot

RELEASE_MODES = frozenset({"restart", "disarm"})
"""Modes by which an LRM requests release from guarding its services; each request has its own generation."""
PROPOSAL_PREFIX = "proposal "
"""The beginning of each ``Admitted.proposal_id``."""
STALE_LOCKS = frozenset(
    {"backup", "mounted", "migrate", "clone", "rollback", "snapshot", "snapshot-delete", "suspending", "suspended"}
)
"""The locks that are removed after fencing. After any other operation, such as a restore, a guest may be incomplete."""


class JobWait(Struct, frozen=True, omit_defaults=True):
    """Why the next job of a service does not begin: the reason from a row of the gate table."""

    reason: Reason
    pause_s: float = 0.0
    """The whole length of a pause; 0 for any other wait."""


class LrmStatus(Struct):
    """The published status of an LRM."""

    mode: str = ""
    generation: int = 0
    """How many times the LRM has requested release so far."""
    results: dict[str, str] = {}
    """Outcome by request id, for the request ids in the manager status."""
    versions: dict[str, int] = {}
    """By service of this node: the version of the configuration with which it was started, unless that is 0."""
    exits: dict[str, int] = {}
    """By service, and by :func:`member_key`: how many times it has exited unexpectedly on this node."""
    problems: dict[str, Problem] = {}
    """By service that does not run or cannot be monitored: the last operation that failed on this node."""
    busy: dict[str, Busy] = {}
    """By service: the lock of an operation outside hacore. It only delays moves, so safety does not depend on it."""
    cleared: dict[str, list[str]] = {}
    """By service: the starts, by request id, for which it was found running. See hacore.core.manager.start_order."""
    holders: dict[str, str] = {}
    """By request id: the other node to which the service was moved without hacore."""
    not_running: list[str] = []
    """The request ids of new or migrating services found not to run here, and of started ones stopped in a shutdown."""
    health: dict[str, dict[str, Health]] = {}
    """By request id: ``Outcome.health``, unless it is empty."""
    check_versions: dict[str, int] = {}
    """By service of this node: the version of the checks that have those results, unless it is 0."""
    is_leaving: bool = msgspec.field(default=False, name="is_stop_overdue")
    """Whether the node shuts down, and has its services moved. It then gets none, whatever its mode is.

    Release 0.3.0 has reported that only for an overdue stop, which explains the stored name.
    """
    start_ids: dict[str, str] = {}
    """By service that others require: a text that changes with each of its starts here."""
    side_effects: dict[str, list[str]] = {}
    """By service: what has appeared on this node during its starts. See hacore.core.documents.unowned."""
    crash_loops: dict[str, CrashLoop] = {}
    """By request id: a change of the service's entry in ``Status.crash_loops``."""
    waits: dict[str, JobWait] = {}
    """By request id, for operators. An LRM of release 0.3.0 reports none."""
    holds: dict[str, HoldsReport] = {}
    """By service: the states of its holds. An LRM below HOLD_REPORT_LEVEL reports none."""
    kills: dict[str, list[StopKill]] = {}
    """By service, wherever it runs now: those of the last job on this node that has had any. For commands."""

    def is_paused(self, sid: str) -> bool:
        """Whether the service is locked by an operation outside hacore, and does not run."""
        return sid in self.busy and self.busy[sid].is_paused


class CopyReport(Struct, omit_defaults=True):
    """The last second copy of a service on a node, for operators. No decision depends on it."""

    state: str
    """``found``, ``stopped``, ``stuck``, or ``gone`` if it has ended otherwise, or belongs on the node now."""
    at_s: float
    """When it reached that state, by the node's time of day."""
    count: int
    """How many copies of the service were found on the node so far."""
    problem: str = ""
    members: list[str] = []
    """The members of a group, and the declared holds, that were found."""
    is_on_own_node: bool = False
    """Whether the service belonged on the node, but hacore had not started it there."""
    advice: str = ""
    """What an operator can do about the problem."""

    @property
    def may_run(self) -> bool:
        return self.state in {"found", "stuck"}


class CheckReport(Struct, frozen=True, omit_defaults=True):
    """The state of a node check on one node: see hacore.core.manager.node_checks."""

    state: str
    """``passing`` if the last run has passed, ``failing`` after ``retries`` failures in a row, ``unknown`` if the
    check cannot be run, otherwise ``pending``. ``updating`` replaces the first and the last during a node update."""
    reason: str = ""
    id: int = 0
    """Identifies this failure among those of the node."""
    passed_after: dict[str, int] = {}
    """By other node: the id of its failure, if that was read before the last run began."""
    failed_after: list[str] = []
    """The nodes that had passed after this failure when the last run began."""
    held: list[str] = []
    """The services that were not found running, and whose start waits for the check."""
    is_local: bool = False
    """Whether the cause certainly lies in this node, so that no other node need confirm that."""
    rules_revision: int = 0
    """The revision of the rules when the last run began. It shows which definition the result is about."""

    def describe(self, name: str, node: str) -> str:
        """Describe a check that does not pass."""
        if self.state == "updating":
            return f"{node} is being updated, which may interrupt {name}"
        verb = {"failing": "fails", "unknown": "cannot be run"}.get(self.state, "has not passed")
        return f"the check {name} {verb} on {node}" + (f": {self.reason}" if self.reason else " yet")


def is_from_this_boot(snapshot: Snapshot, key: str, node: str) -> bool:
    """Whether the document was written since the node's machine has registered."""
    return snapshot[key].revision >= snapshot[machine_key(node)].revision


def member_key(sid: str, member: str) -> str:
    """The key of a group's member in ``LrmStatus.exits``."""
    return f"{sid}/{member}"


def lrm_of(snapshot: Snapshot, node: str) -> LrmStatus:
    """Return the status of the node's LRM, without exits and problems from before a removal. Raises DocumentError."""
    lrm = parse(snapshot[lrm_key(node)], LrmStatus, lrm_key(node))
    if obsolete := list_obsolete_services(snapshot, lrm_key(node)):
        lrm.exits = drop_entries(lrm.exits, obsolete)
        lrm.problems = drop_entries(lrm.problems, obsolete)
    return lrm


def agent_lock_of(snapshot: Snapshot, node: str) -> Lock:
    return Lock.from_document(snapshot[agent_lock_key(node)])


def reason_entry(request_id: str) -> str:
    """The entry of a presence document that has the reason for a failed check."""
    return f"{request_id} reason"


def advice_entry(request_id: str) -> str:
    """The entry of a presence document that has the advice of that reason."""
    return f"{request_id} advice"
