"""The rule for automatic remedies, which may hurt healthy services: restart, move, and fencing of a node that is alive.

1. A remedy is not used if it would cost the store's quorum, or stop something healthy for a gain that has not shown
   itself.
2. After it has failed to help, it waits longer each time, and the fault's first cause stays visible.
3. If the same fault appears on a second node, the cause is not the node, so no more nodes are fenced for it.

A stalled file server once had all three nodes reset, because each decided alone. So nodes only report, and the master
decides, one node after the other. What it must remember is in its status, where the next master finds it.

No safety property depends on this module: the tables allow any start to be late, and any node to stay unfenced.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.lrm_status import LrmStatus, lrm_of
from hacore.core.documents.manager_status import (
    CrashLoop,
    NodeFailure,
    ServiceRecord,
    Status,
    StatusSummary,
    status_summary_of,
)
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import (
    DEFECTS_REPORT,
    HANG,
    describe_hang,
    hangs_of,
    list_working_levels,
)
from hacore.core.documents.progress import is_stalled, name_stall
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings, timing_or_default
from hacore.core.protocol.durations import MAX_FAILBACK_DOUBLINGS, Timing, start_pause_s
from hacore.core.protocol.job_requests import Facility, HangSubject
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.store_requests import Snapshot, Votes

# ------------------------------------------------------------------------------------- fencing of a node that is alive

_RECOVERABLE_STATES = frozenset({"started", "request_stop", "relocate", "freeze"})
"""The states in which the end of a hanging job may let its service run again. During a live move, it still runs."""
FAULT_PREFIX = "fault "
"""Followed by the kind of a fault, it stands for that fault in ``NodeFailure.sid``."""
FAULT_MEMORY_S = 7200.0
"""For how long such a fault counts at least. Otherwise a short failback delay lets a shared hang reset each node.

The failure of a service counts for as long, because otherwise each failed return would be its first one.
"""
FAILED_STOP = FAULT_PREFIX + HANG
"""A stop for which a node is fenced counts as a hang, because a stalled file server causes both."""
RECURRING_FAULTS = frozenset({FAULT_PREFIX + HANG, FAULT_PREFIX + name_stall("lrm")})
"""The faults that may show only when the node has work again, so that a failback would have it fenced once more."""
FAILED_STOP_ANSWERS = frozenset({"stuck", "unknown"})
STUCK_AFTER_S = 20.0
"""For how long the stop of a failed service must keep failing until its node is evacuated. A mount may just be busy."""
UNKNOWN_VOTES = "it is unknown whether the store would keep its quorum"


def _list_overdue(snapshot: Snapshot, node: str) -> list[HangSubject]:
    """Return what has been hanging on the node for ``hang_limit_s``."""
    return [subject for subject, is_overdue in hangs_of(snapshot, node).items() if is_overdue]


def find_faults(snapshot: Snapshot, node: str) -> dict[str, str]:
    """Return the faults for which the node may be fenced, by their kind, each as a clause about the node."""
    faults = DEFECTS_REPORT.read(snapshot, node)
    faults.pop(HANG, None)  # that entry outlasts the hang, to keep services away for a while
    if overdue := _list_overdue(snapshot, node):
        faults[HANG] = " and ".join(map(describe_hang, overdue))
    return faults


def list_failures(snapshot: Snapshot, faults: Mapping[str, Collection[str]]) -> list[NodeFailure]:
    """Return the failures to remember for these kinds of faults by node, and for a younger one of the same kind.

    A stall of shared storage begins and ends at slightly different times on the nodes. Without this memory, the last
    node to recover would seem to be the only one that hangs.
    """
    found = [(node, kind) for node, kinds in faults.items() for kind in kinds]
    found_kinds = {kind for _, kind in found}
    if HANG in found_kinds:
        found += [(node, HANG) for node in faults if hangs_of(snapshot, node)]
    for daemon in ("lrm", "crm"):
        if name_stall(daemon) in found_kinds:
            timing = timing_or_default(snapshot)
            found += [(node, name_stall(daemon)) for node in faults if is_stalled(snapshot, node, daemon, timing)]
    return [NodeFailure(node, FAULT_PREFIX + kind) for node, kind in found]


def select_faults(failures: Mapping[str, Collection[str]]) -> set[NodeFailure]:
    """Return those entries of ``Status.failures`` that stand for a fault."""
    return {NodeFailure(node, sid) for node, sids in failures.items() for sid in sids if sid.startswith(FAULT_PREFIX)}


def explain_sparing(
    snapshot: Snapshot, status: Status, resources: Mapping[str, Resource], votes: Votes | None, node: str
) -> str:
    """Return why a node that holds its lock is not fenced for its faults; "" if it is.

    In ``status``, the nodes that are about to be fenced must be marked. ``votes`` is None if they are unknown.
    """
    faults = find_faults(snapshot, node)
    if reason := _explain_shared_cause(status, node, faults):
        return reason
    if all(other == node or DEFECTS_REPORT.read(snapshot, other) for other in status.online_nodes()):
        return "no other node could take its services"
    overdue = _list_overdue(snapshot, node)
    if faults.keys() == {HANG} and not any(_is_worth_reset(resource, status, resources, node) for resource in overdue):
        return "a reset is not expected to bring a service back"
    if votes is None:
        return UNKNOWN_VOTES
    return explain_quorum_cost(snapshot, status, votes, node)


def may_fence_for_stop(resource: Resource, answer: str) -> bool:
    """Whether this answer of its LRM may have the service's node fenced, if the rule permits that."""
    return resource.fence_if_stuck and answer in FAILED_STOP_ANSWERS


def has_failed_cleanup(sid: str, record: ServiceRecord, lrm: LrmStatus) -> bool:
    """Whether the service should run, has failed, and its LRM's last attempt to stop it has failed, too."""
    is_unknown = record.state == "started" and lrm.get_answer(record.request_id).result == "unknown"
    return is_unknown and sid in lrm.problems and lrm.problems[sid].is_cleanup


def find_stuck(
    status: Status, resources: Mapping[str, Resource], lrms: Mapping[str, LrmStatus], settings: Settings
) -> dict[str, list[str]]:
    """Return, by node, the failed services that cannot be stopped, and that ``recover_stuck`` applies to."""
    stuck: dict[str, list[str]] = {}
    if not settings.recover_stuck or status.disarm or status.shutdown:
        return stuck
    for node, lrm in sorted(lrms.items()):
        for sid in sorted(lrm.problems):
            record = status.services.get(sid)
            resource = resources.get(sid)
            if record is None or resource is None or record.node != node:
                continue
            was_stuck = node in status.stuck and sid in status.stuck[node].services
            if resource.state == "started" and _is_stuck(sid, record, lrm, was_stuck=was_stuck):
                stuck.setdefault(node, []).append(sid)
    return stuck


def _is_stuck(sid: str, record: ServiceRecord, lrm: LrmStatus, *, was_stuck: bool) -> bool:
    answer = lrm.get_answer(record.request_id).result
    if record.state == "relocate":  # only a stop for a move includes the flush, which a lost file server blocks
        return record.node in record.failed_nodes and answer in FAILED_STOP_ANSWERS
    if record.state == "request_stop":  # a service that it requires has ended, perhaps for the evacuation
        return was_stuck and answer != "success"
    return has_failed_cleanup(sid, record, lrm) and (was_stuck or lrm.problems[sid].is_lasting)


def explain_sparing_for_stop(
    snapshot: Snapshot, status: Status, votes: Votes | None, node: str, overcome: Collection[NodeFailure] = ()
) -> str:
    """Return why the node must not be fenced now for a stop that has failed; "" if it may.

    ``overcome``: the failures whose wait, which doubles with their number, has ended.
    """
    if reason := _explain_shared_cause(status, node, [HANG]) or explain_quorum_cost(snapshot, status, votes, node):
        return reason
    is_fenced_anyway = node in status.find_nodes_with("fence") or status.nodes.get(node) == "fence"
    if is_fenced_anyway or NodeFailure(node, FAILED_STOP) not in status.node_failures().difference(overcome):
        return ""
    return "it has had the same fault recently, so each further fencing waits longer"


def _explain_shared_cause(status: Status, node: str, kinds: Collection[str]) -> str:
    for other in sorted(status.failures):
        if other != node and any(FAULT_PREFIX + kind in status.failures[other] for kind in kinds):
            return f"{other} has had the same fault recently, so the cause may be one that the nodes share"
    return ""


def _is_worth_reset(subject: HangSubject, status: Status, resources: Mapping[str, Resource], node: str) -> bool:
    if isinstance(subject, Facility):  # all services of the node suffer
        return True
    record = status.services.get(subject.sid)
    resource = resources.get(subject.sid)
    if record is None or resource is None or record.node != node:
        return False
    is_wanted = resource.state == "started" or resource.fence_if_stuck
    return is_wanted and record.state in _RECOVERABLE_STATES and not record.recovered


def explain_quorum_cost(snapshot: Snapshot, status: Status, votes: Votes | None, node: str) -> str:
    """Return why the store may lose its quorum with the node; "" if it would keep it, or a takeover would follow.

    Only online nodes count. One in maintenance does not, because its operator was told that it may be switched off.
    If the votes are unknown, each node is assumed to have one.
    """
    node_names = node_names_of(snapshot)
    votes = votes or Votes(len(node_names), dict.fromkeys(node_names, 1))
    absent = {node, *status.maintenance, *(name for name, state in status.nodes.items() if state != "online")}
    absent |= status.find_nodes_with("fence")
    absent.update(name for name in status.nodes if lrm_of(snapshot, name).mode in {"shutdown", "restart"})
    if node not in votes.working:  # its loss changes nothing, unless the count is wrong, so a majority must be seen
        absent.clear()
    left = sum(count for machine, count in votes.working.items() if machine not in absent)
    can_take_over = snapshot[PAIR_KEY].value and list_working_levels(snapshot, node) and not status.disarm
    if not votes.total or 2 * left > votes.total or (left and can_take_over):
        return ""
    return f"the store would lose its quorum: only {left} of {votes.total} votes would be certain"


# --------------------------------------------------------------------------------------------------------- crash loops

MIN_STABLE_S = 60.0
STABLE_FACTOR = 4
"""A crash loop ends with a run that is this many times as long as its longest one, and lasts MIN_STABLE_S."""


def add_crash(loop: CrashLoop, cause: Reason, run_s: float, limit: int) -> CrashLoop:
    """Return the crashes in a row after one more, which has ended a run of ``run_s``. ``limit`` is ``crash_limit``."""
    if not loop.crashes:
        return CrashLoop(1, cause, is_looping=limit == 1)
    if loop.first_cause == replace(cause, output=""):  # the restart after a first crash does not wait for the output
        loop = replace(loop, first_cause=cause)
    longest_run_s = max(loop.longest_run_s, round(run_s))
    return CrashLoop(loop.crashes + 1, loop.first_cause, longest_run_s, is_looping=True)


def find_restart_pause_s(crashes: int, timing: Timing) -> float:
    """Return the pause before the start after this many crashes in a row: none after the first, then 1, 2, 4 ... s."""
    return start_pause_s(timing, max(crashes - 1, 0))


def find_stable_run_s(loop: CrashLoop, timing: Timing) -> float:
    """Return for how long a service must run until its crashes no longer count.

    Companions follow a service only then, so the time is no longer than its earlier runs make necessary.
    """
    if loop.crashes == 1:
        return timing.crash_window_s
    return min(timing.crash_window_s, max(MIN_STABLE_S, STABLE_FACTOR * loop.longest_run_s))


def collect_crash_loops(
    status: Status, resources: Mapping[str, Resource], lrms: Mapping[str, LrmStatus]
) -> dict[str, CrashLoop]:
    """Return ``Status.crash_loops`` with the LRMs' reports. An operator's stop ends a crash loop."""
    reported: dict[str, CrashLoop] = {}
    for lrm in lrms.values():
        reported |= {request_id: answer.crash_loop for request_id, answer in lrm.answers.items() if answer.crash_loop}
    loops = {}
    for sid, record in status.services.items():
        loop = reported.get(record.request_id, status.crash_loops.get(sid))
        if loop and loop.crashes and sid in resources and resources[sid].state == "started":
            loops[sid] = loop
    return loops


def find_lasting_failures(snapshot: Snapshot) -> set[NodeFailure]:
    """Return the failures that time does not overcome yet, because the service or the fault has not recovered."""
    status = status_summary_of(snapshot)
    crashing = {sid for sid, loop in status.crash_loops.items() if loop.is_looping}
    lasting = set()
    for node, counts in status.failures.items():
        is_stuck_elsewhere = any(other != node for other in status.stuck)
        for sid in counts:
            is_lasting_fault = status.spared and sid.startswith(FAULT_PREFIX)
            is_failing = sid in crashing or _has_failed_cycle(status.services.get(sid))
            if is_failing or is_lasting_fault or (is_stuck_elsewhere and sid == FAILED_STOP):
                lasting.add(NodeFailure(node, sid))
    return lasting


def _has_failed_cycle(record: object) -> bool:
    """Whether a record of ``StatusSummary.services`` is that of a service whose starts keep failing."""
    return isinstance(record, dict) and record.get("state") == "started" and bool(record.get("failed_cycles"))


# ------------------------------------------------------------------------------------------------------------ failback

RETRY_WAIT_S = 60.0
"""The least wait before a service returns to a node on which it has failed twice, whatever the failback delay."""


def select_service_failures(status: StatusSummary) -> set[NodeFailure]:
    """Return those entries of ``Status.failures`` that stand for failed starts or moves of a service."""
    return {NodeFailure(node, sid) for node, sids in status.failures.items() for sid in sids if sid in status.services}


def sum_service_failures(status: StatusSummary) -> Counter[str]:
    """Return, by service, its failed starts and moves on all nodes together."""
    totals = Counter[str]()
    for failure in select_service_failures(status):
        totals[failure.sid] += status.failures[failure.node][failure.sid]
    return totals


def find_retry_wait_s(failures: int) -> float:
    """Return the least wait before a service returns to a node on which it has failed this often.

    The wait never exceeds that of the default failback delay, and it ends before the failures are forgotten.
    """
    # Only a return shows whether the node is repaired, and it stops the service until the start's timeout. With a short
    # failback delay, a service once spent all its time in such returns.
    if failures <= 1:
        return 0.0
    return min(RETRY_WAIT_S * 2.0 ** min(failures - 2, MAX_FAILBACK_DOUBLINGS), FAULT_MEMORY_S / 2)
