"""The requests with which an LRM runs jobs and checks in the background, and their outcomes."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, StrEnum
from typing import Any, Literal, TypeAlias

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.service_results import NO_HOLDS, Busy, Health, HoldsReport, Problem, StopKill

MAX_PROBES = 4
"""How many routine probes, or searches for second copies, run at the same time."""


class Purpose(Enum):
    """Why an LRM has a job. Only a request of the master has an id of its own, and gets an answer."""

    REQUEST = "request"
    UPKEEP = "upkeep"
    """Keep a service running while the master cannot be reached."""
    SHUTDOWN = "shutdown"
    """Stop a service because its node shuts down."""
    KILL = "kill"
    COPY = "copy"
    """Search for a second copy, or stop it."""

    def make_request_id(self, sid: str) -> str:
        """Return the id under which traces and outcomes show the service's job, in place of an id of the master."""
        return f"{self.value} {sid}"

    @classmethod
    def from_request_id(cls, request_id: str) -> Purpose:
        """Return the purpose of the job with this id. An id of the master has no space."""
        word, space, _ = request_id.partition(" ")
        if not space:
            return cls.REQUEST
        return next((purpose for purpose in cls if purpose.value == word), cls.REQUEST)


class Job(Immutable, omit_defaults=True):
    """The task of one worker: bring a service into the state that the record with this ``request_id`` requests."""

    request_id: str
    sid: str
    state: str
    config: Mapping[str, JSON]
    target: str = ""
    timeout_s: float | None = None
    here: bool = True
    """Whether the resources document places the service on this node; for a live move, on any node."""
    retries_left: int = 0
    """How many more failed starts are retried on this node before the failure is reported to the master."""
    tries: int = 0
    """How many starts of this request have failed here."""
    version: int = 0
    """The version of the service's configuration."""
    restart: bool = False
    """Whether an operator has requested a restart since the service was started here."""
    crash_looping: bool = False
    """Whether the service has exited so often lately that one more unexpected exit counts as a failed start."""
    is_start_withheld: bool = False
    """See the worker's fact START_WITHHELD."""
    is_known_down: bool = False
    """See the worker's fact KNOWN_DOWN."""
    has_failing_check: bool = False
    """For a move with a stop: whether a node check that the service needs does not pass here."""
    is_exit_expected: bool = False
    """Whether the service may have been ended on purpose since its last check, as by a shutdown of its node."""
    shared_storage: bool = True
    """False if the operator has declared that the service uses no shared storage."""
    released_by: tuple[str, ...] = ()
    """The nodes from which the service may be taken over."""
    is_recovered: bool = False
    """See the worker's fact RECOVERED."""
    is_urgent: bool = False
    """See the worker's fact URGENT."""
    checks: Mapping[str, JSON] = {}
    """The settings of its health checks, by the name of a member or WHOLE."""
    check_version: int = 0
    """The version of these settings."""
    is_target_overdue: bool = False
    """Whether a live move has waited too long for the target's LRM, or was cancelled meanwhile."""
    is_safe_to_kill: bool = False
    """Whether the operator has declared that a kill of the service may replace a reset of its node."""
    is_end_known: bool = False
    """Whether a part that is found ended is no new failure, and gets no event. That holds if the service was last found
    down under a lock, such as that of a package upgrade, or has not run here since it has moved."""
    holds: tuple[str, ...] = ()
    """What the operator has declared that the service holds, such as ``container:web``."""
    unrelated: tuple[str, ...] = ()
    """The side effects that are dismissed for the service, or that another service has declared."""
    tolerated_mounts: tuple[str, ...] | None = None
    """In a move that can wait: the late mounts that do not prevent it. None in any other job."""
    proposed_holds: tuple[str, ...] = ()
    """What a command is about to declare. It is only observed."""
    is_unwatched: bool = False
    """In a search for copies: the service is stopped, and its node runs no worker that would keep it so."""
    unseen_holds: tuple[str, ...] = ()
    """In a search for copies: the declared holds that the service is not known to have, although it runs."""

    @property
    def purpose(self) -> Purpose:
        return Purpose.from_request_id(self.request_id)

    @property
    def wants_running(self) -> bool:
        """Whether the job starts its service, or checks that it still runs."""
        return self.state in {"started", "watch"}


class HoldView(Immutable):
    """The hold records of one service, as of a ``revision`` of the store: see :mod:`hacore.interlock.holdings`."""

    stay: int
    """The ``since`` of its owner record. The view is valid only while that lasts."""
    revision: int
    slots: Mapping[str, str]
    """By the key of each record."""


class Permit(Immutable, omit_defaults=True):
    """What the interlock allows for one job: see :mod:`hacore.interlock.permits`."""

    sid: str
    number: int
    may_start: bool = False
    target: str = ""
    """The node to which the running service may be moved."""
    wants_receipt: bool = False
    was_left_alone: bool = False
    """Whether an operator may have stopped the service, because it was frozen after its last permit to start."""
    holds: HoldView | None = None
    """In a permit to start, once the cluster keeps records."""


MoveResult: TypeAlias = Literal["unused", "failed", "open"]
"""``unused``: this job has not moved the service. ``failed``: nor has any other, because the service still runs here.
``open``: it has moved, or may have."""


class Receipt(Immutable):
    """What the host has found at the end of the job with the permit ``number``."""

    sid: str
    number: int
    has_ended: bool
    """Whether nothing of the service is left or can still start, and its writes are flushed."""
    move: MoveResult


class Outcome(Immutable, omit_defaults=True):
    """The result of a job: a final state of the worker's table. It is ``unknown``, too, if the host could not determine
    whether the service runs."""

    request_id: str
    sid: str
    code: str
    started: bool = False
    """Whether the worker has requested a start. Otherwise a running service was started earlier."""
    problem: Problem | None = None
    """Added by the host: the last operation that failed."""
    failed_member: str = ""
    """The member of a group that was found to have failed."""
    is_absent: bool = False
    """Whether a new service, or one whose live move has failed, was found not to run."""
    holder: str = ""
    """Added by the host, if nothing of the service is left here: the node to which it was moved without hacore."""
    busy: Busy | None = None
    """The lock that the last probe has found, unless the worker has ended it."""
    health: Mapping[str, Health] = {}
    """Added by the host, by member or WHOLE: see :mod:`hacore.core.evidence.health`."""
    detection_s: float = 0.0
    """Added by the host: how long the health checks may need, from a start, to find the service unhealthy."""
    copied_members: tuple[str, ...] = ()
    """Of a search for second copies: the members of the group, and the declared holds, that it has found."""
    unstarted_parts: tuple[str, ...] = ()
    """Added by the host: the parts that were found here without a start by hacore, unless they are kept running."""
    is_self_reporting: bool = False
    """Added by the host: whether each failure that a probe could find causes an :class:`ExitNotice`."""
    side_effects: tuple[str, ...] | None = None
    """The :attr:`Observation.side_effects` of the last probe."""
    is_aborted: bool = False
    """Whether an operator's stop or move has ended the job's start or repair. That is no failure of the service."""
    has_start_timed_out: bool = False
    """See the worker's fact START_TIMED_OUT. That is a failed start and no crash, even if a check has found it."""
    has_only_restored: bool = False
    """Added by the host: whether the job has put an address back, and has started no other part."""
    has_left: bool = False
    """The :attr:`Observation.has_left` of the last probe."""
    has_old_config: bool = False
    """Added by the host, for a new service: whether it was started here with another configuration than the job's."""
    holds: HoldsReport = NO_HOLDS
    """The :attr:`Observation.holds` of the last probe."""
    kills: tuple[StopKill, ...] = ()
    """Added by the host: those of the job's stops."""
    receipt: Receipt | None = None
    """Added by the host, if the job's permit asks for one."""


class ExitNotice(Immutable, tag_field="notice", tag="may_have_ended"):
    """The host's report that a service may have ended, or that its health has changed.

    Such a notice may be missing or false, so it only makes the next check of the service due at once.
    """

    sid: str
    health: Mapping[str, Health] = {}


class ProgressNotice(Immutable, tag_field="notice", tag="parts_changed"):
    """The states of a service's parts, while its worker is still at work."""

    sid: str
    health: Mapping[str, Health] = {}


class Facility(StrEnum):
    """Something that all services of a node need. The value is its key in the node's report of hangs."""

    STATE_DISK = "disk"
    """The disk with the node's state."""
    THREAD = "thread"
    """A thread of the LRM. Its work hangs once an unexpected exception has ended it."""


class HangingJob(Immutable):
    """The job of a service, when it is past its deadline."""

    sid: str

    def __str__(self) -> str:
        """Return its key in the node's report of hangs."""
        return self.sid


HangSubject: TypeAlias = Facility | HangingJob


class HangNotice(Immutable, tag_field="notice", tag="hangs"):
    """The host's report of a hang, which it repeats as long as the hang lasts."""

    subject: HangSubject


ServiceNotice: TypeAlias = ExitNotice | ProgressNotice
Notice: TypeAlias = ServiceNotice | HangNotice
ServiceNews: TypeAlias = Outcome | ServiceNotice
"""Outcomes and notices share one queue, because the later one has the current health of the service."""

WORKED_FILE = "/run/hacore-takeover/worked"
"""On a machine of a pair: the clock when its etcd member and its disk last worked. The CRM reports the age to pings."""


class Spawn(Request[None]):
    """Start a worker for a job; it runs in parallel with the daemon's rounds."""

    job: Job
    permit: Permit


class CheckEnds(Request[tuple[Receipt, ...]]):
    """Check in the background whether these services have ended on this node. Nothing is started or stopped.

    Answers the receipts since the last request, each once.
    """

    searches: tuple[tuple[Job, Permit], ...]


class CollectOutcomes(Request[tuple[Outcome | Notice, ...]]):
    """The outcomes of the workers that have finished since the last request, each once; and the host's notices."""


class FindResetReasons(Request[tuple[str, ...]]):
    """Find out why a kill of the services of these jobs cannot replace a reset: sentences that name the service.

    The answer is empty only if all these services are declared safe to kill, and no finding vetoes that. It arrives
    at ``until_s`` at the latest, and includes the LRM's own reasons, ``known``.

    The kill destroys the evidence, so the host records the reasons before it answers, and repeats them to every LRM
    until the node is reset. Without any jobs, the host examines nothing and answers at once.
    """

    jobs: tuple[Job, ...]
    until_s: float
    known: tuple[str, ...] = ()
    stopped: tuple[Job, ...] = ()
    """The node's services that should not run. A registered one that runs all the same is a reason, too."""


class KillServices(Request[bool]):
    """End all workers, discard their outcomes, and stop the services of these jobs by force, all at the same time.

    Answers True once it is verified that nothing of these services runs here, and that no operation on any service is
    in progress. Answers False at ``until_s`` at the latest.
    """

    jobs: tuple[Job, ...]
    until_s: float


class EndOrphans(Request[bool]):
    """End the commands that workers of a killed LRM have left running, as after their timeouts; services keep running.

    Answers whether none is left.
    """


class ListStarted(Request[tuple[str, ...]]):
    """List the services that were started on this node since it booted, and have not been stopped."""


class FindCopies(Request[tuple[Outcome, ...]]):
    """Search in the background for parts of these services that run on this node, and belong to none of ``own``.

    Answers the outcomes since the last request, each once. Of searches: ``running``, ``absent`` if nothing shows a
    copy, or ``unknown`` after an interruption. Of :class:`StopCopy`: ``success`` or ``stuck``.
    """

    jobs: tuple[Job, ...]
    own: tuple[Job, ...]


class StopCopy(Request[None]):
    """Stop in the background what :class:`FindCopies` would find."""

    job: Job
    own: tuple[Job, ...]


class FindServices(Request[tuple[Outcome, ...]]):
    """Check in the background whether the services of these jobs run on this node, and change nothing.

    Answers the outcomes since the last request, each once: ``running``, ``absent``, or ``unknown`` if the check failed.
    """

    jobs: tuple[Job, ...]


class RunCheck(Request[None]):
    """Run a node check once, in the background."""

    name: str
    check: JSON


class CollectCheckResults(Request[Mapping[str, tuple[Any, str]]]):
    """By name: outcome and reason of the runs that have ended since the last request, each once."""


class CanMigrate(Request[bool]):
    """Whether the service's driver moves it without stopping it."""

    sid: str
