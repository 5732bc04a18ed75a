"""The requests that a daemon may send to its host, and the host's answers.

A daemon's round is a generator: it yields requests and is sent the answers. All input and output goes through these
requests. The runtime answers them from devices, the simulator from its simulated cluster. Each request is a point at
which the process may be paused, killed or cut off, and each request with its answer is one line of the trace.

Times are seconds on the node's clock (``hacore.linux.clock.now_s``), which continues while the machine is suspended and
cannot be set. It is never compared with another node's clock.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from enum import Enum, StrEnum
from typing import Any, Generic, Literal, TypeAlias, TypeVar

from msgspec import field

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.reasons import Cause, Reason

HIDDEN = "~"
"""Begins the keys of hidden documents. They are read only on request, so they are in no daemon's snapshot or trace."""
HISTORY = f"{HIDDEN}history/"
"""Begins the keys of the cluster's history: see :mod:`hacore.node.history.cluster_history`."""

JSON: TypeAlias = Any
"""The value of a document: anything that ``json`` can write and read back unchanged."""

A = TypeVar("A")


class Request(Immutable, Generic[A]):
    """A request to the host; ``A`` is the type of the answer."""

    def public_fields(self) -> dict[str, Any]:
        """Return the fields without those that are never logged or traced, because they may contain passwords."""
        return {name: getattr(self, name) for name in self.__struct_fields__ if name not in _SECRET_FIELDS}

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.public_fields()})"


_SECRET_FIELDS = {"check", "snapshot", "levels", "devices"}


RequestGenerator: TypeAlias = Generator[Request[Any], Any, A]
"""A part of a round: yields requests, returns ``A``."""


def ask(request: Request[A]) -> RequestGenerator[A]:
    """Yield one request and return its answer, typed."""
    answer: A = yield request
    return answer


Handlers: TypeAlias = dict[type[Request[Any]], Callable[[Any], Any]]
"""The function that answers each type of request."""


def do_nothing(*_: object) -> None:
    """Ignore a notification. This is the default of optional callbacks."""


def run_requests(
    requests: RequestGenerator[A], handlers: Handlers, record: Callable[[Request[Any], object], None] | None = None
) -> A:
    """Answer all requests of a generator, and return its result. ``record`` gets each request with its answer."""
    answer: Any = None
    while True:
        try:
            request = requests.send(answer)
        except StopIteration as end:
            result: A = end.value
            return result
        answer = handlers[type(request)](request)
        if record:
            record(request, answer)


# ---------------------------------------------------------------------------------------------------- the store


class Document(Immutable):
    """A document and its revision: the number of the last transaction that wrote it. Revision 0 means absent."""

    value: JSON
    revision: int


ABSENT = Document(None, 0)


class Snapshot(Immutable):
    """All requested documents as of one moment; ``revision`` is that of the last transaction before it."""

    documents: Mapping[str, Document]
    revision: int

    def __getitem__(self, key: str) -> Document:
        return self.documents.get(key, ABSENT)


class Committed(Immutable):
    """The transaction was committed; every document that it wrote now has this revision."""

    revision: int


class Conflict(Immutable):
    """The transaction was rejected: ``key`` did not have the expected revision."""

    key: str


class Unavailable(Immutable):
    """No answer in time. A transaction may have been committed, may still be committed, or may never be."""

    reason: str


class Read(Request[Snapshot | Unavailable]):
    """A linearizable read of all documents whose key begins with one of ``prefixes`` ("" is all of them)."""

    prefixes: tuple[str, ...]


class Transact(Request[Committed | Conflict | Unavailable]):
    """Write all of ``writes`` (None removes a document) if every key of ``checks`` has its revision; else nothing."""

    checks: Mapping[str, int] = field(default_factory=dict)
    writes: Mapping[str, JSON] = field(default_factory=dict)


# ----------------------------------------------------------------------------------------- the clock and the round


class Clock(Request[float]):
    """The node's clock, in seconds."""


class WallClock(Request[float]):
    """The time of day, in seconds since 1970. It is shown to operators, and orders two recoveries of a store."""


class PendingSignals(Request[frozenset[str]]):
    """The requests of the init system or an operator to this daemon so far: ``restart``, ``shutdown``, ``reboot``."""


class Sleep(Request[None]):
    """The round is over. Continue at ``until_s``, or when a document below ``wake_on`` is newer than ``since``."""

    until_s: float
    since: int = 0
    wake_on: tuple[str, ...] = ()
    deferred_sids: frozenset[str] = frozenset()
    """The services whose workers need no round at once if they succeed: routine checks, and most jobs of a batch."""
    running_checks: Mapping[str, str] = {}
    """By node check with a run in progress: the outcome that needs no round at once; "" if each one does."""

    def is_ended_by_check(self, name: str, outcome: str) -> bool:
        """Whether this outcome of a node check needs a round at once."""
        return name in self.running_checks and outcome != self.running_checks[name]

    def is_ended_by(self, news: ServiceNews) -> bool:
        """Whether an outcome or a notice needs a round at once. Each round writes to the store."""
        is_success = isinstance(news, Outcome) and news.code == "success"
        return not is_success or news.sid not in self.deferred_sids


class RowDecision(Immutable):
    """A row that changes a service's record, a node's state, the disarm request, a second copy, or a job's wait."""

    row: str
    subject: str
    """The service or node that the row changes; "" for the disarm request."""
    facts: tuple[str, ...]
    """The facts that held, of those that were evaluated to find the row."""


class RowsDecided(Request[None]):
    """A notification without an answer: rows of the copy table or the gate table fired."""

    decided: tuple[RowDecision, ...]


class RowFired(Request[None]):
    """A notification without an answer: a row fired. ``facts`` are the facts of the state that held."""

    row: str
    state: str
    target: str
    facts: tuple[str, ...]
    decisions: tuple[RowDecision, ...] = ()
    """If the row chooses changes of the documents: the rows that led to these changes, in order."""


class EmitEvent(Request[None]):
    """A notification without an answer: an event for logs, notifications and the timeline. No decision uses it."""

    event: str
    fields: Mapping[str, JSON] = field(default_factory=dict)


# -------------------------------------------------------------------------------------------- the watchdog's client


class Accepted(Immutable):
    deadline_s: float = 0.0
    """In the answer to :class:`ResumeWatchdog`: the deadline that was taken over."""


class Refused(Immutable):
    reason: str


class OpenWatchdog(Request[Accepted | Refused]):
    """Become a client of the multiplexer. The node is then reset at the deadline unless it is moved in time."""

    deadline_s: float


class ResumeWatchdog(Request[Accepted | Refused]):
    """Become a client in the place of one that has vanished, with its deadline. After any refusal but
    :data:`NO_DEADLINE`, such a deadline may be left."""


NO_ANSWER = Refused("timed out waiting for the multiplexer")
"""The request may have taken effect all the same."""
NO_DEADLINE = Refused("the watchdog is closed, or the deadline has passed")
"""The refusal of a multiplexer that has no clients."""


class KeepAlive(Request[Accepted | Refused]):
    """Move this client's deadline. Refused if the current deadline has passed: the node will be reset."""

    deadline_s: float


class CloseWatchdog(Request[Accepted | Refused]):
    """Stop being a client, so that this client's deadline no longer resets the node."""


# ------------------------------------------------------------------------------------- lease extension by peers


class LeaseMessage(Immutable):
    """A request of ``node`` to extend its lease, or the agreement of ``node``; ``number`` identifies the request."""

    node: str
    number: int


class AskPeers(Request[None]):
    """Ask the CRMs of these nodes to extend this node's lease, without waiting. Messages may be lost or delayed."""

    peers: tuple[str, ...]
    number: int


class CollectAgreements(Request[tuple[LeaseMessage, ...]]):
    """The authentic agreements that have arrived since the last request, to requests of this process run only."""


class CollectLeaseRequests(Request[tuple[LeaseMessage, ...]]):
    """The authentic requests that have arrived since the last request, at most one per node. An arrival ends a CRM's
    :class:`Sleep`."""


class SendAgreement(Request[None]):
    """Agree to the request of ``peer`` that was collected last, without waiting."""

    peer: str
    number: int


# -------------------------------------------------------------------------------------- workers and their services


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
    follows_upgrade: bool = False
    """Whether the service was last found down during a package upgrade, so that its end is no failure."""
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


class Problem(Immutable):
    """Why an operation on a service failed. Decisions depend only on the flags."""

    reason: str
    at_s: float
    """When it failed, by the node's time of day."""
    tries: int = 0
    """How many starts of the same request had failed on that node by then, if more are to follow there."""
    is_cleanup: bool = False
    """Whether the operation was the stop of a service that a probe had found broken."""
    is_lasting: bool = False
    """Whether such stops have been failing for ``STUCK_AFTER_S``. Release 0.3.0 does not report that."""
    is_for_shutdown: bool = False
    """Whether the operation was a stop for the shutdown of the node."""
    has_interrupted: bool = False
    """Whether the operation was a live move during which the service may have stood still."""
    detail: Reason | None = None
    """The parts of ``reason``. Release 0.3.0 reads and writes only that text."""

    def explain(self) -> Reason:
        """Return the reason, also for a report that has only its text."""
        return self.detail or Reason(Cause.OTHER, "", self.reason)


WHOLE = ""
"""Stands for a service itself, in place of a member."""


class RunningAction(Immutable, omit_defaults=True):
    """A start or stop of a part that has not ended yet."""

    kind: str
    """``start`` or ``stop``."""
    began_at_s: float
    """By the node's time of day."""
    limit_s: float | None
    """Its timeout; None if it has none."""
    exceeded_timeout_s: float | None = None
    """For a stop that continues because it is still working: its stop timeout. ``limit_s`` is the part's own then."""


class StopKill(Immutable):
    """The use of force in the stop of a part, by hacore, by systemd or by an engine."""

    part: str
    cause: str
    """A clause that follows "because"."""
    at_s: float
    """By the node's time of day."""


class Health(Immutable, omit_defaults=True):
    """The state of a service or a member that has a health check, or of a member that does not run."""

    state: str
    """One of the states in :mod:`hacore.core.documents.checks`."""
    reason: str = ""
    detail: Reason | None = None
    """The parts of ``reason``, unless that is the result of a check, or a report of release 0.3.0."""
    action: RunningAction | None = None
    """Set only for a slow action."""

    def explain(self) -> Reason:
        """Return the reason, also for a report that has only its text."""
        return self.detail or Reason(Cause.OTHER, "", self.reason)


PACKAGE_UPGRADE = "package upgrade"
"""The operation of a service whose software the node's package manager is changing."""


class Busy(Immutable):
    """A lock on a service by an operation outside hacore, such as a backup."""

    operation: str
    """Its name, such as ``backup``."""
    is_in_progress: bool = True
    """False if the operation has ended, and has left its lock."""
    advice: str = ""
    """How an operator can end such a lock."""
    is_paused: bool = False
    """Whether the operation has stopped or paused the service, although parts of it may exist."""

    @property
    def is_upgrade(self) -> bool:
        return self.operation == PACKAGE_UPGRADE


class HoldState(StrEnum):
    """What a hold is on the node of its running service: see :mod:`hacore.core.evidence.hold_rules`."""

    ACTIVE = "active"
    MISSING = "missing"
    """It was never seen since the start of the service."""
    ENDED = "ended"
    """It was seen, so the service has failed."""
    INTERMITTENT = "intermittent"
    """It need not be active, because it is a one-shot container that has finished, or may belong to a timer's job."""
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, _value: object) -> HoldState:
        """Return the stand-in for a state of a later release."""
        return cls.UNKNOWN


class HoldsReport(Immutable, omit_defaults=True):
    """What a probe has found of the holds of a service."""

    states: Mapping[str, HoldState] = {}
    """Of those that are declared or proposed, while all parts of the service run."""
    is_adopted: bool = False
    """Whether the service was found running, so that no start can still be creating a missing hold."""
    starter: Reason | None = None
    """What else would start an undeclared side effect of its start, such as a restart policy."""

    @property
    def missing(self) -> list[str]:
        return [name for name, state in self.states.items() if state is HoldState.MISSING]


NO_HOLDS = HoldsReport()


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
    holds: HoldsReport = NO_HOLDS
    """The :attr:`Observation.holds` of the last probe."""
    kills: tuple[StopKill, ...] = ()
    """Added by the host: those of the job's stops."""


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


class Observation(Immutable):
    """The state of a service on one node."""

    state: Literal["running", "stopped", "broken"]
    """``broken``: it has failed, or it was started here and is no longer found; only a stop can show its end."""
    failed_member: str = ""
    """In a group of which some members run: the first that has failed."""
    is_repairable: bool = False
    """Whether :class:`RestartMembers` may be used: see the worker's fact REPAIRABLE."""
    is_restorable: bool = False
    """Whether only an address has failed, so that the repair leaves all other parts running."""
    busy: Busy | None = None
    has_local_data: bool = False
    """Only for a move: whether the service has data that no other node can reach."""
    is_pinned: bool = False
    """Only for a move: whether it has such data that cannot be moved, an unowned side effect, or a missing hold."""
    is_unflushed: bool = False
    """Whether a stop for a restart may have left writes, so that the service must not leave the node yet."""
    side_effects: tuple[str, ...] | None = None
    """What has appeared on the node during its starts, and is not known to have ended; None if that is unknown."""
    is_aborted: bool = False
    """See :attr:`Outcome.is_aborted`."""
    has_start_timed_out: bool = False
    """See the worker's fact START_TIMED_OUT."""
    is_starting: bool = False
    """Whether it counts as running, although a part is still being started, or waits for an earlier one."""
    completes_start: bool = False
    """Whether this is the first probe since the service's start that finds all parts running."""
    holds: HoldsReport = NO_HOLDS
    """It counts only if ``side_effects`` is known."""


class Probe(Request[Observation]):
    """Check the service on this node, without starting or stopping anything."""

    sid: str
    config: Mapping[str, JSON]


class Start(Request[None]):
    """Start the service on this node. Use :class:`Probe` to check whether it runs afterwards."""

    sid: str
    config: Mapping[str, JSON]


class RestartMembers(Start):
    """Stop and start the members of a group as the part table has them due, and leave the others alone."""


class StopMembers(Request[None]):
    """Stop the failed members of a group, and those after them. Use :class:`Probe` to check the result."""

    sid: str
    config: Mapping[str, JSON]


class Stop(Request[bool]):
    """Stop the service on this node, by force after ``timeout_s``. Answers whether the stop succeeded."""

    sid: str
    config: Mapping[str, JSON]
    timeout_s: float | None
    is_for_restart: bool = False
    """Whether the flush of disks and file servers is left out: see :attr:`Observation.is_unflushed`."""


class Flush(Request[bool]):
    """Wait for the writes that stops for a restart have left. Answers whether none is pending any more."""

    sid: str


class AbortOperation(Request[bool]):
    """End the operation that has locked the service. Answers whether that succeeded."""

    sid: str
    config: Mapping[str, JSON]


class RemoveLock(Request[bool]):
    """Remove the lock of an operation that has ended with its node. Answers whether that succeeded."""

    sid: str
    config: Mapping[str, JSON]


class Migrate(Request[bool]):
    """Move a service to ``target``; ``live``: while it runs. Of a stopped service, only the data is moved.

    Answers True if the service no longer runs here and, after a live move, runs on the target.
    """

    sid: str
    config: Mapping[str, JSON]
    target: str
    live: bool = True


# ----------------------------------------------------------------------------------------------------- node checks


class RunCheck(Request[None]):
    """Run a node check once, in the background."""

    name: str
    check: JSON


class CollectCheckResults(Request[Mapping[str, tuple[Any, str]]]):
    """By name: outcome and reason of the runs that have ended since the last request, each once."""


# ------------------------------------------------------------------------------------------- the types of services


class ServiceDescription(Immutable):
    """A driver's answers about a service with one configuration. They may contain secrets."""

    can_migrate: bool
    is_identified_by_config: bool
    uses: tuple[str, ...]
    """Its id, and what no other service may manage."""
    instances: tuple[str, ...]
    """What a probe searches for, per member."""
    is_complete: bool = True
    """False if the driver is missing or has failed, so that the service may use anything."""
    replicas: tuple[str, ...] = ()
    """The uses that have a replica on each of two nodes. These names are not secret."""
    is_registered: bool = False
    """See the service table's fact REGISTERED."""
    holds: tuple[str, ...] = ()
    """What its type manages, as an operator would declare that."""

    def includes(self, other: ServiceDescription) -> bool:
        """Whether the other configuration manages no instance that this one does not."""
        return set(other.instances) <= set(self.instances)


UNKNOWN_USE = -1
"""Stands for the exclusive uses that are missing in an incomplete description."""


class ServiceFacts(Immutable, array_like=True):
    """What the master needs of a service's configurations. Exclusive uses are numbers, valid within one answer."""

    can_migrate: bool
    is_identified_by_config: bool
    wanted_uses: tuple[int, ...]
    """Those of the configuration in the resources document."""
    admitted_uses: tuple[int, ...]
    earlier_uses: tuple[int, ...]
    is_changed: bool
    """Whether the wanted configuration differs from the admitted one."""
    is_proposed: bool
    """Whether the master's current search is for the wanted configuration."""
    needs_search: bool
    """Whether the wanted configuration manages an instance that the admitted one does not."""
    replicas: tuple[str, ...] = ()
    """The replicated data of the admitted configuration."""
    is_registered: bool = False
    use_digests: tuple[str, ...] | None = None
    """Those of what its configurations use besides its id, valid in any answer. None if it may use anything, and for a
    managed service without such uses, which the master compares only by its id."""

    @property
    def held_uses(self) -> tuple[int, ...]:
        return self.admitted_uses + self.earlier_uses


class DescribeServices(Request[Mapping[str, ServiceFacts]]):
    """The facts of each service that is configured or has a record, from its driver. Answered without waiting."""

    snapshot: Snapshot


class Votes(Immutable):
    """The votes for the store's quorum. A store that depends on no node has none."""

    total: int = 0
    working: Mapping[str, int] = {}
    """The votes that count now, by the name of their node, or of another machine such as a witness."""


class CountVotes(Request[Votes | None]):
    """The votes as counted in the last few seconds; None if there is no such count. Answered without waiting."""


class CanMigrate(Request[bool]):
    """Whether the service's driver moves it without stopping it."""

    sid: str


# ------------------------------------------------------------------------------------------------- power fencing


class QueryPower(Request[None]):
    """Ask fencing devices of the node ``target`` for their status, in parallel with the rounds. Nothing is switched."""

    target: str
    devices: JSON
    """One level, as in :class:`PowerOff`."""


class PowerReport(Immutable):
    """The answers to one :class:`QueryPower`, in the order of its devices."""

    target: str
    states: tuple[str, ...]
    """``on``, ``off``, or "" if the device has failed."""
    were_on: tuple[bool, ...]
    """Whether the device reported on when its node was last alive."""
    ended_s: float


class CollectPowerReports(Request[tuple[PowerReport, ...]]):
    """The reports of the queries that have finished since the last request, each once."""


class PowerOff(Request[None]):
    """Have the fencing devices of the node ``target`` switch it off and verify that it is off.

    This runs in parallel with the daemon's rounds. If the node is not verified to be off by ``until_s``, the attempt is
    abandoned: by then the node's watchdog has reset it.
    """

    target: str
    revision: int
    """The revision of the target's lock, read before this request. It identifies this fencing."""
    until_s: float
    levels: JSON
    """The node's devices, as in the settings: levels to try in order; all devices of a level must report off. They may
    contain passwords, so they are never logged."""


class PowerOutcome(Immutable):
    """The result of one power-off. ``off``: every device of one level has switched off and then reported off."""

    target: str
    revision: int
    off: bool
    reason: str = ""
    """Why the node is not verified to be off."""
    level: int = 0
    """The level of the devices that have cut the power, from 1; 0 if the node was off already, or may be on."""


class CollectPowerOutcomes(Request[tuple[PowerOutcome, ...]]):
    """The outcomes of the power-offs that have finished since the last request, each once."""


class PowerOn(Request[None]):
    """Have one level of the fencing devices of the node ``target`` switch it on, in parallel with the rounds."""

    target: str
    until_s: float
    levels: JSON
    """As in :class:`PowerOff`."""
    level: int


class PowerOnOutcome(Immutable):
    """The result of one power-on."""

    target: str
    reason: str = ""
    """Why the node is not verified to be on; "" if it is."""


class CollectPowerOnOutcomes(Request[tuple[PowerOnOutcome, ...]]):
    """The outcomes of the power-ons that have finished since the last request, each once."""


# --------------------------------------------------------------------------------- the multiplexer and its hardware


class Message(Immutable):
    """A client's message: ``open``, ``resume``, ``keepalive`` or ``close``; ``gone`` if the client has vanished."""

    client: int
    verb: str
    deadline_s: float = 0.0


class Receive(Request[Message | None]):
    """The next message of a client, or None at ``until_s``."""

    until_s: float


class Reply(Request[None]):
    """Answer a client's message."""

    client: int
    answer: Accepted | Refused


class SaveDeadlines(Request[None]):
    """Save the deadline of each client for the next multiplexer, in case this one is killed."""

    deadlines: Mapping[int, float]


class OpenHardware(Request[bool]):
    """Open the hardware watchdog, which then resets the node unless it is fed. False: it could not be opened."""


class FeedHardware(Request[None]):
    """Feed the hardware watchdog, which then resets the node after ``timeout_s``."""

    timeout_s: float


class ShortenTimeout(Request[None]):
    """Set the hardware watchdog's shortest timeout, which begins at once."""


class CloseHardware(Request[None]):
    """Disarm the hardware watchdog (magic close)."""
