"""The two verdicts about a service on one node: *does it work?* and *has all of it ended?*

The questions are separate, because a service whose main process has died does not work, and has not ended either while
a child lives. :func:`weigh` is the table of what each observation contributes to each answer. The contributions are
then combined in the same way for both questions: one "no" decides, otherwise one "unknown" does, and "yes" needs an
observation that supports it. So an observation that is missing or unknown never shows an end.

    works    ended     state
    yes      no        running
    no       yes       stopped
    no       no        broken: only a stop can show its end
    anything else      unknown: the service stays on its node, and is left alone
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from enum import Enum
from typing import Literal, TypeAlias, assert_never

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.evidence.observations import (
    Evidence,
    HeldResource,
    Leftover,
    LinkDown,
    MainProcess,
    Observations,
    PackageActivity,
    PendingStart,
    PendingWrites,
    Processes,
    Report,
    Software,
    Units,
    Unknown,
    Unmonitored,
)
from hacore.core.evidence.units import interpret, list_halted
from hacore.core.protocol.reasons import Cause, Reason


def find_holder(node: str, owner: str, released_by: Collection[str], read_status: Callable[[str], str | None]) -> str:
    """Return the ``owner`` if the service may run there, so that ``node`` must not take it; else "".

    The owner is the node with which the service is registered outside hacore, as a guest of Proxmox VE is.
    ``released_by`` are the nodes from which hacore has recovered the service. It may have been started again by hand,
    which only a node that is online can show: ``read_status`` returns None for any other. That a node is offline
    releases nothing, because its guests keep running.
    """
    if owner in {"", node}:
        return ""
    return "" if owner in released_by and read_status(owner) in {None, "stopped"} else owner


State: TypeAlias = Literal["running", "stopped", "broken", "unknown"]


class Truth(Enum):
    """The answer to one of the two questions."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


YES = Truth.YES
NO = Truth.NO
UNKNOWN = Truth.UNKNOWN


class Verdict(Struct, frozen=True):
    """An answer, and the text of the observation that has decided it."""

    answer: Truth
    reason: str = ""


class Weight(Struct, frozen=True):
    """What one observation contributes to each question; None for nothing."""

    works: Truth | None
    ended: Truth | None
    text: str = ""
    is_presence: bool = False
    """Whether it shows the service itself on this node. A failure or a side effect may have other causes."""


class Context(Struct, frozen=True):
    """What hacore has done with the service on this node. It decides whether an agent's lack of an answer counts."""

    was_started: bool = True
    """Whether the service may have been started since the node booted, and was not stopped since."""
    lacks_prerequisites: bool = False
    """Whether an earlier part of its group is stopped, such as the disk with its configuration."""


class Judgement(Struct, frozen=True):
    """Both verdicts about a service or a part of a group, from the same observations."""

    sid: str
    works: Verdict
    ended: Verdict
    is_present: bool
    """Whether an observation shows the service itself. Only then is it stopped as a second copy."""
    observations: Observations

    @property
    def state(self) -> State:
        return _STATES.get((self.works.answer, self.ended.answer), "unknown")

    @property
    def is_silent(self) -> bool:
        """Whether the state is unknown because the service itself has not answered. If that lasts, it has failed."""
        return self.state == "unknown" and any(
            isinstance(observation, Report) and observation.state == "silent" for observation in self.observations
        )

    @property
    def has_held_resource(self) -> bool:
        """Whether the kernel has the service's address or mount, whatever its agent reports."""
        return any(isinstance(seen, HeldResource) and weigh(seen).ended is NO for seen in self.observations)

    def list_main_pids(self) -> list[int]:
        """Return the processes whose exit makes the next monitor due at once."""
        return [
            observation.pid
            for observation in self.observations
            if isinstance(observation, MainProcess) and observation.is_alive and observation.pid
        ]

    def explain(self) -> Reason:
        """Return why the service does not work, or has not ended."""
        reasons = dict.fromkeys(filter(None, (self.works.reason, self.ended.reason)))
        text = ", but ".join(reasons) or "it is not running"
        reports = [seen for seen in self.observations if isinstance(seen, Report | Unknown)]
        advice = next((report.advice for report in reports if report.advice), "")
        output = next((report.output for report in reports if isinstance(report, Report)), "")
        return Reason(Cause.OTHER, self.sid, text, output, advice)

    def explain_failure(self) -> Reason:
        """Return why a service that should run has failed."""
        return replace(self.explain(), code=Cause.FAILED)


_STATES: dict[tuple[Truth, Truth], State] = {(YES, NO): "running", (NO, YES): "stopped", (NO, NO): "broken"}
_REPORTS = {
    "running": (YES, NO),
    "stopped": (NO, YES),
    "failed": (NO, NO),
    "error": (UNKNOWN, UNKNOWN),
    "silent": (UNKNOWN, UNKNOWN),
    "missing": (UNKNOWN, UNKNOWN),
}


def weigh(observation: Evidence) -> Weight:
    """Return what an observation contributes to the two verdicts."""
    match observation:
        case Report(state, text):
            weight = Weight(*_REPORTS[state], text, is_presence=state == "running")
        case PendingStart():
            weight = Weight(YES, NO, "its start is in progress", is_presence=True)
        case MainProcess(is_alive=True):
            weight = Weight(YES, NO, "it still runs", is_presence=True)
        case MainProcess(text=text):
            weight = Weight(NO, None, text)
        case Processes("") | HeldResource("") | PendingWrites(""):
            weight = Weight(None, YES)
        case Processes(found):
            weight = Weight(None, NO, f"its processes run: {found}", is_presence=True)
        case HeldResource(text) | Leftover(text) | PendingWrites(text):
            weight = Weight(None, NO, text)
        case Unmonitored() | LinkDown():
            weight = Weight(None, None)
        case Unknown(text):
            weight = Weight(UNKNOWN, UNKNOWN, text)
        case _:
            assert_never(observation)
    return weight


def judge(sid: str, observations: Observations, context: Context = Context()) -> Judgement:  # noqa: B008 - immutable
    """Return both verdicts."""
    evidence: list[Evidence] = []
    for observation in observations:
        if isinstance(observation, Units):
            evidence += interpret(observation)
        else:
            evidence.append(observation)
    weights = [
        weigh(_correct(observation, evidence, context) if isinstance(observation, Report) else observation)
        for observation in evidence
    ]
    works = _combine(((weight.works, weight.text) for weight in weights), Verdict(NO))
    ended = _combine(
        ((weight.ended, weight.text) for weight in weights), Verdict(UNKNOWN, "nothing shows whether it has ended")
    )
    return Judgement(sid, works, ended, any(weight.is_presence for weight in weights), evidence)


def judge_end(observations: Observations) -> Verdict:
    """Return whether all of a service has ended, by the observations after its stop or its kill."""
    return judge("", observations).ended


def _combine(contributions: Iterable[tuple[Truth | None, str]], default: Verdict) -> Verdict:
    first: dict[Truth | None, str] = {}
    for answer, text in contributions:
        first.setdefault(answer, text)
    for answer in (NO, UNKNOWN):
        if answer in first:
            return Verdict(answer, first[answer])
    return Verdict(YES) if YES in first else default


def _correct(report: Report, observations: Observations, context: Context) -> Report:
    """Return the report that counts. These are the only cases in which better evidence replaces an agent's answer."""
    kernel = [observation for observation in observations if isinstance(observation, Processes | HeldResource)]
    match report.state:
        case "running" if HeldResource("", is_exact=True) in kernel:
            # The agent may have reached the resource on another node, as IPv6addr does with a ping.
            return Report("stopped", "the kernel does not have its resource")
        case "missing" if not context.was_started:
            return Report("stopped", report.text)
        case "failed" | "error" if context.lacks_prerequisites and not context.was_started:
            if judge_end(kernel).answer is YES:  # many agents fail without the disk that has their configuration
                return Report("stopped", report.text)
    return report


def is_being_upgraded(
    activity: PackageActivity,
    software: Software,
    find_packages: Callable[[tuple[str, ...]], frozenset[str]],
    *,
    was_started: bool,
) -> bool:
    """Whether the package manager is changing the service's software, or may have stopped the service.

    A lock alone shows neither, because apt also holds it at its prompt. ``find_packages`` returns the owners of files.
    """
    # hacore once started a daemon that dpkg had stopped for its upgrade, and counted that stop as a failure.
    if activity.may_wait_for_hacore:
        return False
    halted = list_halted(software.units) if was_started else []
    if any(unit.has_job for unit in halted):  # hooks of apt, such as needrestart, restart units after dpkg has finished
        return True
    if not activity.unfinished:
        return bool(halted) and activity.has_just_worked
    if halted or not find_packages(software.programs).isdisjoint(activity.unfinished):
        return True
    # A package may control the unit of another one, as postgresql-15 does with that of postgresql-common.
    return not find_packages(software.unit_files).isdisjoint({*activity.unfinished, *activity.dependencies})
