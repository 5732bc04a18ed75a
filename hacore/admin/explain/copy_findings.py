"""The findings of second copies of a service, and of the replicas of its data."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import ReplicaStatus, SecondCopy
from hacore.core.documents.node_reports import (
    COPY_WARNING_S,
)
from hacore.core.findings.codes import Findings, WarningCode
from hacore.core.findings.phrases import advise_command, format_age, join_remedies
from hacore.core.findings.traits import Source


def check_second_copy(view: ClusterView, copy: SecondCopy) -> Findings:
    sid = copy.service
    node = copy.node
    age_s = view.time_of_day_s - copy.at_s
    subject = f"{', '.join(copy.members)} in {sid}" if copy.members else sid
    name = f"a second copy of {subject}"
    remedy = "check its data, and run `hacore doctor` there to find what has started it"
    if copy.is_on_own_node:
        name = f"{subject}, which hacore had not started,"
        remedy = f"check its data; to work on it by hand, first run `hacore set {sid} --state unmanaged`"
    if copy.state == "stuck":
        yield WarningCode.SECOND_COPY_RUNNING(
            sid,
            f"{name} runs on {node} and CANNOT BE STOPPED",
            join_remedies(f"stop it there now, or power {node} off", copy.advice),
            cause=copy.problem or "the stop was interrupted",
            item=node,
        )
    elif copy.may_run:
        yield WarningCode.SECOND_COPY_RUNNING(sid, f"{name} runs on {node}, and is being stopped", item=node)
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy.state == "stopped" else f"ran on {node} until"
        advice = join_remedies(remedy, advise_command("to end this warning, run", f"node dismiss {sid}"))
        problem = f"{name} {end} {format_age(age_s)} ago"
        yield WarningCode.SECOND_COPY_ENDED(sid, problem, advice, item=node, event=str(copy.count))


def check_replicas(view: ClusterView) -> Findings:
    """Yield the findings of all replicas. The absence of a node explains why its peers are not replicated."""
    absences: dict[str, str] = {}
    for replica in view.replicas:
        if view.is_absent(replica.node):
            absences.setdefault(replica.service, Source.MACHINE.identify(replica.node))
    for replica in view.replicas:
        yield from _check_replica(replica, absences.get(replica.service, ""))


def _check_replica(replica: ReplicaStatus, caused_by: str) -> Findings:
    sid = replica.service
    name = f"the replica of {replica.name} on {replica.node}"
    item = f"{replica.name}@{replica.node}"
    device = replica.device
    if device and device.risk:
        yield WarningCode.REPLICA_UNSAFE(sid, f"{name} is unsafe", cause=device.risk, item=item)
    if device and device.is_suspended:
        yield WarningCode.REPLICA_SUSPENDED(
            sid,
            f"reads and writes of {name} wait for its peer, or for the store",
            "check the link, and `hacore doctor`",
            item=item,
            caused_by=caused_by,
        )
    if device and device.link == "split_brain":
        yield WarningCode.REPLICA_SPLIT_BRAIN(
            sid,
            f"{name} has a split brain, and is not replicated",
            "discard the data of the outdated replica",
            item=item,
            caused_by=caused_by,
        )
    elif replica.problem or (device and device.link not in {"connected", "resyncing"}):
        state = f"is {device.link}" if device else f"cannot be inspected: {replica.problem}"
        yield WarningCode.REPLICA_DISCONNECTED(
            sid, f"{name} {state}", "check the link, and `hacore doctor` on both nodes", item=item, caused_by=caused_by
        )
    outlook = ""
    if device and device.link == "resyncing" and not device.is_current:
        percent = device.synced_percent or 0
        outlook = f"it is being resynchronised: {percent} % done"
    if outlook or not replica.is_current:
        yield WarningCode.REPLICA_OUTDATED(
            sid,
            f"{name} is outdated, so {sid} cannot start there until it is resynchronised",
            outlook=outlook,
            item=item,
            caused_by=caused_by,
        )
