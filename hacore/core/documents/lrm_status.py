"""What the LRM of a node writes about its services and its checks."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.

from collections.abc import Mapping
from functools import cached_property

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import parse
from hacore.core.documents.document_keys import lrm_key, machine_key
from hacore.core.documents.manager_status import CrashLoop, list_obsolete_services, status_of
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.service_results import NO_HOLDS, Busy, Health, HoldsReport, Problem, StopKill
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import Lock, agent_lock_key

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


class RequestAnswer(Struct, frozen=True, omit_defaults=True):
    """What an LRM reports about one request of the master. It says nothing about a later request."""

    result: str = ""
    """The outcome; "" until there is one."""
    holder: str = ""
    """The other node to which the service was moved without hacore."""
    is_not_running: bool = False
    """Whether a new or migrating service was found not to run here, or a started one was stopped in a shutdown."""
    health: dict[str, Health] = {}
    """See ``Outcome.health``."""
    crash_loop: CrashLoop | None = None
    """A change of the service's entry in ``Status.crash_loops``."""
    wait: JobWait | None = None


class ServiceReport(Struct, frozen=True, omit_defaults=True):
    """All that an LRM reports about one service."""

    answers: dict[str, RequestAnswer] = {}
    """By request id. Only the answer to the request in the manager status is published."""

    # These fields end when the service leaves the node.
    version: int = 0
    """The version of the configuration with which it was started."""
    check_version: int = 0
    """The version of the checks whose results the answer has."""
    busy: Busy | None = None
    """The lock of an operation outside hacore. It only delays moves, so safety does not depend on it."""
    side_effects: list[str] = []
    """What has appeared on this node during its starts. See hacore.core.documents.unowned."""
    holds: HoldsReport = NO_HOLDS

    # These stay, wherever it runs.
    problem: Problem | None = None
    """The last operation that has failed on this node, while the service does not run or cannot be monitored."""
    exits: int = 0
    """How many times it has exited unexpectedly on this node."""
    member_exits: dict[str, int] = {}
    """The same by member of a group."""
    cleared: list[str] = []
    """The starts, by request id, for which it was found running. See hacore.core.manager.start_order."""
    start_id: str = ""
    """If others require the service: a text that changes with each of its starts here."""
    kills: list[StopKill] = []
    """Those of the last job on this node that has had any. For commands."""

    @property
    def has_holds(self) -> bool:
        """Whether it reports any holds or side effects."""
        return bool(self.side_effects) or self.holds != NO_HOLDS

    @property
    def is_paused(self) -> bool:
        """Whether the service is locked by an operation outside hacore, and does not run."""
        return self.busy is not None and self.busy.is_paused


NO_ANSWER = RequestAnswer()
NO_SERVICE_REPORT = ServiceReport()


class LrmStatus(Struct, frozen=True, dict=True):
    """The published status of an LRM."""

    mode: str = ""
    generation: int = 0
    """How many times the LRM has requested release so far."""
    services: dict[str, ServiceReport] = {}
    """Without the empty reports."""
    is_leaving: bool = msgspec.field(default=False, name="is_stop_overdue")
    """Whether the node shuts down, and has its services moved. It then gets none, whatever its mode is."""

    def get_report(self, sid: str) -> ServiceReport:
        return self.services.get(sid, NO_SERVICE_REPORT)

    def get_answer(self, request_id: str) -> RequestAnswer:
        return self.answers.get(request_id, NO_ANSWER)

    @cached_property
    def answers(self) -> Mapping[str, RequestAnswer]:
        """The answers of all reports, by request id."""
        answers = {}
        for report in self.services.values():
            answers.update(report.answers)
        return answers

    @cached_property
    def problems(self) -> Mapping[str, Problem]:
        """The problems of all reports, by service."""
        return {sid: report.problem for sid, report in self.services.items() if report.problem}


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


def lrm_of(snapshot: Snapshot, node: str) -> LrmStatus:
    """Return the status of the node's LRM, without exits and problems from before a removal. Raises DocumentError."""
    lrm = parse(snapshot[lrm_key(node)], LrmStatus, lrm_key(node))
    obsolete = lrm.services.keys() & list_obsolete_services(snapshot, lrm_key(node))
    if not obsolete:
        return lrm
    renewed = {sid: replace(lrm.services[sid], problem=None, exits=0, member_exits={}) for sid in obsolete}
    return replace(lrm, services=lrm.services | renewed)


def agent_lock_of(snapshot: Snapshot, node: str) -> Lock:
    return Lock.from_document(snapshot[agent_lock_key(node)])


def reason_entry(request_id: str) -> str:
    """The entry of a presence document that has the reason for a failed check."""
    return f"{request_id} reason"


def advice_entry(request_id: str) -> str:
    """The entry of a presence document that has the advice of that reason."""
    return f"{request_id} advice"


def has_released_lock(snapshot: Snapshot, node: str) -> bool:
    """Whether an LRM that exited had released its node: it closes the watchdog first, and frees the lock last."""
    return agent_lock_of(snapshot, node).owner != node


def may_run_services(snapshot: Snapshot, node: str) -> bool:
    """Whether the node holds its lock, or has a frozen service whose stop it has not reported."""
    lrm = lrm_of(snapshot, node)
    return not has_released_lock(snapshot, node) or any(
        (record.node, record.state) == (node, "freeze") and lrm.get_answer(record.request_id).result != "success"
        for record in status_of(snapshot).services.values()
    )
