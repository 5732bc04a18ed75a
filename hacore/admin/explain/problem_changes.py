"""Which changes of the list of problems are worth a notification, and its text.

A problem is reported when it begins, when it becomes critical or stops being so, and when it ends. A change counts
only after it has lasted for a while, and changes that are due at about the same time share one message. So a failover
makes three messages: its services are down, they run again, and the node is back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.missing_evidence import NodeEvidence
from hacore.admin.explain.problems import (
    ClusterProblem,
    ProblemLevel,
    abbreviate_names,
)
from hacore.admin.explain.vocabulary import ServiceState, find_service_state
from hacore.core.documents.notices import Notice, NoticeLevel, Notification
from hacore.core.findings.phrases import format_age, join_texts
from hacore.core.findings.traits import Source
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.node.history.cluster_history import FAILOVERS, ClusterHistory

SHORT_DELAY_S = 10.0
"""For how long a critical problem, or the end of any problem, must last until it is reported."""
LONG_DELAY_S = 30.0
"""The same for a warning, and for a cluster without a master or a store. A normal election or takeover is shorter."""
RELAPSE_S = 180.0
"""A problem that is reported again this soon after its end is flapping."""
FLAPPING_DELAY_S = 300.0
"""For how long a flapping problem must be absent until its end is reported."""
MAX_TITLE_NAMES = 3
MAX_PARAGRAPHS = 10
_LEVELS: tuple[NoticeLevel, ...] = ("critical", "warning", "resolved")
_SETTLED_STATES = frozenset({ServiceState.RUNNING, ServiceState.STOPPED, ServiceState.UNMANAGED})


class ProblemChange(Struct, frozen=True):
    """How a problem differs from what was last reported of it."""

    notice: Notice
    """What will have been reported."""
    is_worse: bool
    delay_s: float
    title: str
    lines: Sequence[str] = ()


def describe_beginning(problem: ClusterProblem) -> ProblemChange:
    """Return the change for a problem of which nothing else is known, as without the store."""
    notice = Notice(_get_level(problem), problem.headline)
    return ProblemChange(
        notice, True, LONG_DELAY_S, f"{problem.level.upper()}: {problem.headline}", _list_details(problem)
    )


def assign_notices(notices: Mapping[str, Notice], problems: Sequence[ClusterProblem]) -> dict[str, Notice]:
    """Return the notices, after one about a whole subject has passed to the problems of that subject's items.

    Release 0.4.0 has stored no items. Without this, each such problem would be reported to end, and to begin again.
    """
    assigned = dict(notices)
    present = {problem.id for problem in problems}
    for problem in problems:
        whole = problem.id.removesuffix(f"/{problem.item}")
        if whole in notices and whole not in present and problem.id not in notices:
            assigned.pop(whole, None)
            assigned[problem.id] = replace(notices[whole], headline=problem.headline)
    return assigned


def find_changes(
    view: ClusterView, problems: Sequence[ClusterProblem], history: ClusterHistory, notices: Mapping[str, Notice]
) -> dict[str, ProblemChange]:
    """Return the changes that have not been reported, by the id of the problem."""
    present = {problem.id: problem for problem in problems}
    included = {id_ for problem in problems for id_ in problem.includes}  # these last, under their cause
    comparison = _Comparison(view, present, history)
    changes = {id_: comparison.compare(problem, notices.get(id_)) for id_, problem in present.items()}
    for id_, notice in notices.items():
        may_last = id_ in present or id_ in included
        if not may_last and notice.level != "resolved":
            changes[id_] = comparison.find_end(id_, notice)
    return {id_: change for id_, change in changes.items() if change}


class _Comparison:
    """Compares the problems of one view with what was reported."""

    def __init__(self, view: ClusterView, present: Mapping[str, ClusterProblem], history: ClusterHistory) -> None:
        self._view = view
        self._present = present
        self._history = history
        self._evidence = NodeEvidence(view)
        self._states = {sid: find_service_state(view, sid) for sid in view.services}
        self._nodes = {Source.MACHINE.identify(node): node for node in view.nodes}

    def compare(self, problem: ClusterProblem, old: Notice | None) -> ProblemChange | None:
        """Return what is new about a present problem."""
        absence, recovered = self._find_failover(problem.id)
        earlier = old.services if old and old.level != "resolved" else []
        services = sorted({*earlier, *problem.services, *recovered})
        is_complete = bool(recovered) and not problem.services and self._may_have_improved(problem.id, services)
        new = Notice(_get_level(problem), problem.headline, services, absence=absence if is_complete else 0)
        new = replace(new, is_from_inspection=problem.id in self._evidence.inspected_ids)
        if old is None or _is_worse(problem, old):
            return self._describe_worsening(problem, new, old)
        is_new_failover = is_complete and old.absence != absence
        # A service that keeps crashing runs between its crashes.
        is_failing = any(code.traits.source is Source.SERVICE for code, _ in problem.list_findings())
        is_lower = new.level != old.level and not is_failing
        if not (is_new_failover or (is_lower and self._may_have_improved(problem.id, services))):
            return None
        new = replace(new, improved_at_s=self._view.time_of_day_s, is_flapping=old.is_flapping)
        delay_s = SHORT_DELAY_S if is_new_failover else _find_calm_s(old)
        title = join_texts("; ", *self._describe_services(services), problem.headline)
        return ProblemChange(new, False, delay_s, f"{_label(new, old)}: {title}", _list_details(problem))

    def find_end(self, id_: str, old: Notice) -> ProblemChange | None:
        """Return the end of a problem that is no longer listed; None if that does not show its end."""
        if self._evidence.is_missing(id_, old) or not self._may_have_improved(id_, old.services):
            return None
        new = Notice("resolved", old.headline, improved_at_s=self._view.time_of_day_s)
        title = join_texts("; ", old.headline, *self._describe_services(old.services, prefix="now "))
        return ProblemChange(new, False, _find_calm_s(old), f"{_label(new, old)}: {title}")

    def _describe_worsening(self, problem: ClusterProblem, new: Notice, old: Notice | None) -> ProblemChange:
        is_urgent = problem.id != Source.CLUSTER and (new.level == "critical" or bool(new.services))
        lines = _list_details(problem)
        if old and (_has_just_improved(old, self._view.time_of_day_s) or old.is_flapping):
            new = replace(new, is_flapping=True)
            lines.append(f"  This keeps returning, so its end is reported after {format_age(FLAPPING_DELAY_S)}.")
        unnamed = [sid for sid in new.services if sid != problem.subject]
        title = join_texts("; ", problem.headline, *self._describe_services(unnamed))
        return ProblemChange(
            new, True, SHORT_DELAY_S if is_urgent else LONG_DELAY_S, f"{new.level.upper()}: {title}", lines
        )

    def _find_failover(self, id_: str) -> tuple[int, list[str]]:
        """Return the revision of a node's last heartbeat, and the services that were recovered from it since."""
        if id_ not in self._nodes:
            return 0, []
        node = self._nodes[id_]
        revision = self._view.snapshot[heartbeat_key(node)].revision
        moves = (entry for entry in self._history.find(node, "service_state") if entry.node == node and entry.moved_to)
        recent = (entry for entry in moves if entry.revision >= revision and entry.document == FAILOVERS)
        return revision, [sid for entry in recent for sid in entry.services]

    def _may_have_improved(self, id_: str, services: Collection[str]) -> bool:
        """Whether the problem is not merely hidden by another one, and its services have finished their starts."""
        if id_ == Source.CLUSTER:
            return True
        if Source.CLUSTER in self._present:
            return False
        unsettled = {sid for sid in services if self._states.get(sid, ServiceState.STOPPED) not in _SETTLED_STATES}
        # Otherwise a service that fails for a cause of its own would hide the next loss of its former node.
        if not id_.startswith(Source.SERVICE.identify("")):
            unsettled = unsettled.difference(*(problem.services for problem in self._present.values()))
        return not unsettled

    def _describe_services(self, services: Collection[str], prefix: str = "") -> Iterator[str]:
        groups = defaultdict[str, list[str]](list)
        for sid in services:
            if state := self._states.get(sid):
                is_placed = state in {ServiceState.RUNNING, ServiceState.STARTING}
                place = f" on {self._view.services[sid].node}" if is_placed else ""
                word = "possibly down" if state is ServiceState.UNKNOWN else state.label
                groups[f"{word}{place}"].append(sid)
        for text, names in list(groups.items())[:MAX_TITLE_NAMES]:
            verb = "are" if names[1:] else "is"
            yield f"{abbreviate_names(names, MAX_TITLE_NAMES)} {verb} {prefix}{text}"


def _get_level(problem: ClusterProblem) -> NoticeLevel:
    return "critical" if problem.level is ProblemLevel.CRITICAL else "warning"


def _is_worse(problem: ClusterProblem, old: Notice) -> bool:
    if _LEVELS.index(_get_level(problem)) < _LEVELS.index(old.level):
        return True
    return problem.id != Source.CLUSTER and not {*problem.services} <= {*old.services}


def _has_just_improved(notice: Notice, time_of_day_s: float) -> bool:
    return abs(time_of_day_s - notice.improved_at_s) < RELAPSE_S


def _find_calm_s(notice: Notice) -> float:
    return FLAPPING_DELAY_S if notice.is_flapping else SHORT_DELAY_S


def _label(new: Notice, old: Notice) -> str:
    if new.level == old.level:
        return new.level.upper()
    return f"{new.level.upper()} (was {old.level.upper()})"


def _list_details(problem: ClusterProblem) -> list[str]:
    return [f"  {label}: {text}" for label, text in problem.fields]


class ChangeTimer:
    """For how long each change has lasted, on a monotonic clock."""

    def __init__(self) -> None:
        self._since_s: dict[tuple[str, bool], float] = {}

    def select_due(self, changes: Mapping[str, ProblemChange], now_s: float) -> dict[str, ProblemChange]:
        """Return the changes for the next message. These wait a little for others that will soon be due."""
        keys = {id_: (id_, change.is_worse) for id_, change in changes.items()}
        self._since_s = {key: self._since_s.get(key, now_s) for key in keys.values()}
        remaining_s = {id_: self._since_s[keys[id_]] + change.delay_s - now_s for id_, change in changes.items()}
        if not remaining_s:
            return {}
        patience_s = min(remaining_s.values()) + SHORT_DELAY_S
        if any(0 < left_s < patience_s for left_s in remaining_s.values()):
            return {}
        return {id_: change for id_, change in changes.items() if remaining_s[id_] <= 0}


def record_changes(
    notices: Mapping[str, Notice], changes: Mapping[str, ProblemChange], time_of_day_s: float
) -> dict[str, Notice]:
    """Return the notices after these changes. A problem that has ended is kept only while it could be flapping."""
    updated = {**notices, **{id_: change.notice for id_, change in changes.items()}}
    return {
        id_: notice
        for id_, notice in updated.items()
        if notice.level != "resolved" or _has_just_improved(notice, time_of_day_s)
    }


def compose_message(changes: Collection[ProblemChange], node: str, time_of_day_s: float) -> Notification:
    """Return one message for all changes. The worst one gives it its title."""
    ranked = sorted(changes, key=lambda change: (_LEVELS.index(change.notice.level), not change.notice.services))
    first, *others = ranked
    more = f" (and {len(others)} more)" if others else ""
    paragraphs = ["\n".join([change.title, *change.lines]) for change in ranked[:MAX_PARAGRAPHS]]
    when = datetime.fromtimestamp(time_of_day_s, UTC).astimezone().strftime("%Y-%m-%d %H:%M:%S %Z")
    paragraphs.append(f"Reported by hacore on {node} at {when}. `hacore status` shows all present problems.")
    return Notification(first.notice.level, f"{first.title}{more}", "\n\n".join(paragraphs), has_no_output=True)
