"""The answer with which the status begins: how many services run, and whether the cluster can lose a node."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.every_node_status import explain_unmet_need
from hacore.admin.explain.request_findings import explain_no_power_off
from hacore.admin.explain.vocabulary import ServiceState, is_outdated
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.findings.codes import Finding
from hacore.core.findings.phrases import join_texts
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.placement.filters import describe_rejections
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.standbys import Readiness
from hacore.node.history.cluster_history import SERVICES, ClusterHistory


class Summary(Struct, frozen=True):
    """Of the ``wanted`` services, whose start is requested, this many are ``running``."""

    running: int
    wanted: int
    can_lose_node: bool | None
    """Whether all that have a node would be recovered if any one node failed now; None if that is unknown, if none
    is wanted, or if one does not work."""
    text: str
    """The headline, followed by the verdict."""
    headline: str = ""
    verdict: str = ""
    """``can_lose_node`` as a sentence; "" if the headline is the whole answer."""

    @property
    def obstacle(self) -> str:
        """The verdict as a clause."""
        return self.verdict[:1].lower() + self.verdict[1:].removesuffix(".")


class _Loss(Struct, frozen=True):
    """What would follow from the loss of one node. Both texts are "" if all its services would be recovered."""

    obstacle: str = ""
    doubt: str = ""


def summarize(view: ClusterView, states: Mapping[str, ServiceState], findings: Sequence[Finding]) -> Summary:
    """Return the answer for a cluster that has these findings, and whose services have these states."""
    wanted = [sid for sid, service in view.services.items() if service.requested == "started"]
    counts = Counter(states[sid] for sid in wanted)
    can_lose = None
    verdict = ""
    running = counts[ServiceState.RUNNING]
    unknown = counts[ServiceState.UNKNOWN] + counts[ServiceState.UNMONITORED]
    if (states and is_outdated(view)) or any(part.blocks for part in view.invalid):
        headline = "It is unknown which services run, and whether any would be recovered."
    elif not wanted:
        headline = "No service is meant to run." if states else "There are no services yet."
    elif view.manager.disarm:
        can_lose = False
        headline = "The cluster is paused: services are not monitored or recovered."
    else:
        verb = "is" if running == 1 else "are"
        doubt = f", and the state of {unknown} is unknown" if unknown else ""
        can_lose, verdict = _judge_tolerance(view, wanted)
        # Any reassurance would be read as "all is well".
        if can_lose is not False and not _are_all_working(view, {sid: states[sid] for sid in wanted}, findings):
            can_lose = None
            verdict = ""
        headline = explain_unmet_need(view, wanted) or f"{running} of {len(wanted)} services {verb} running{doubt}."
    return Summary(running, len(wanted), can_lose, join_texts(" ", headline, verdict), headline, verdict)


def _are_all_working(view: ClusterView, wanted: Mapping[str, ServiceState], findings: Sequence[Finding]) -> bool:
    """Whether the wanted services run where their clients can reach them, and nothing is critical."""
    for sid, state in wanted.items():
        if state not in {ServiceState.RUNNING, ServiceState.UNMONITORED}:
            return False
        if view.state.placement.standbys.lacks_network(sid, view.services[sid].node):
            return False
    return not any(finding.is_outage or finding.code.traits.is_critical for finding in findings)


def _judge_tolerance(view: ClusterView, wanted: list[str]) -> tuple[bool | None, str]:
    """Return whether the cluster can lose any one of the nodes that are online, and that as a sentence."""
    online = list(filter(view.is_online, view.nodes))
    more = "another" if view.absent_nodes else "a"
    if view.manager.shutdown:
        return False, "The cluster is shut down."
    if view.etcd and view.etcd.has_space_alarm:
        return False, f"The cluster cannot lose {more} node: its store is full."
    is_settled = all(_has_final_place(view, sid) for sid in wanted)
    losses = {}
    doubts = []
    if view.votes is None:
        doubts.append("the store's votes cannot be counted from here")
    for node in online:
        loss = _Loss(_explain_lost_store(view, node))
        if is_settled and not loss.obstacle:
            loss = _judge_recoveries(view, node)
        losses[node] = loss.obstacle
        doubts.append(loss.doubt)
    if needed := [node for node, reason in losses.items() if reason]:
        reason = losses[needed[0]]
        subject = f"{more} node" if needed == online and needed[1:] else " or ".join(needed)
        example = "" if len({*losses.values()} - {""}) == 1 else f"without {needed[0]}, "
        return False, f"The cluster cannot lose {subject}: {example}{reason}."
    if not is_settled:
        return None, ""
    if doubt := next(filter(None, doubts), ""):
        return None, f"It is unknown whether the cluster can lose {more} node: {doubt}."
    return True, "The cluster can lose another node." if view.absent_nodes else "The cluster can lose one node."


def _has_final_place(view: ClusterView, sid: str) -> bool:
    """Whether the service is neither new, nor waiting to be recovered from a lost node."""
    service = view.services[sid]
    if service.state in {None, "new"}:
        return False
    return service.state in {"recovery", "stopped"} or view.is_online(service.node)


def _explain_lost_store(view: ClusterView, node: str) -> str:
    """Return why nothing would be recovered after the loss of the node; "" if that is not known to be so."""
    if not any(other != node and view.can_work(other) for other in view.nodes):
        return "no other node could take over"
    if reason := explain_no_power_off(view, node):
        return reason
    if not (view.votes and view.votes.total):
        return ""
    left = sum(count for machine, count in view.votes.working.items() if machine != node)
    has_quorum = left > 0 if view.is_pair else 2 * left > view.votes.total
    return "" if has_quorum else "the store would lose its majority"


def _has_ready_standby(view: ClusterView, sid: str) -> bool:
    return any(standby.readiness is Readiness.READY for standby in view.standbys.get(sid, {}).values())


def _judge_recoveries(view: ClusterView, node: str) -> _Loss:
    """Return whether the services of the node would be recovered.

    This places the services as the master would, but without its rounds, because a full plan takes too long.
    """
    manager = view.manager
    services = view.services
    # A service that no node can take now is down with or without this node.
    homeless = {sid for sid in view.rejections if services[sid].state != "started"}
    lost = [
        sid
        for sid, service in services.items()
        if (service.node, service.requested) == (node, "started") and sid not in homeless
    ]
    if frozen := [sid for sid in lost if services[sid].state == "freeze"]:
        return _Loss(f"{frozen[0]} would not be recovered while hacore restarts there")
    budget = view.state.budget
    others = [name for name in manager.online_nodes() if name != node and name not in manager.maintenance]
    if others and all(map(view.can_work, others)) and not budget.memory:  # a service without limits fits anywhere
        limited = view.rules.affected_services, view.rules.prerequisites, manager.replicas
        lost = [sid for sid in lost if any(sid in sids for sids in limited) or not _has_ready_standby(view, sid)]
    if not lost:
        return _Loss()
    records = {
        sid: replace(record, state="recovery") if record.node == node else record
        for sid, record in manager.services.items()
    }
    status = replace(manager, nodes={**manager.nodes, node: "unknown"}, services=records)
    placement = DecisionCache().placement(view.snapshot, view.rules, status, frozenset())
    doubt = ""
    for sid in sorted(lost, key=lambda sid: (budget.rank(sid), sid)):
        if not (target := choose_node("best", sid, records[sid], placement)):
            reason = describe_rejections(placement.find_rejections(sid, placement.online))
            return _Loss(f"no other node could take {sid}; {reason}")
        if not view.can_work(target):
            return _Loss(f"{sid} would go to {target}, which cannot start it")
        standby = placement.standbys.judge(sid, target)
        if standby.readiness is Readiness.NOT_READY:
            return _Loss(f"{sid} would go to {target}, which is not ready for it")
        if standby.readiness is Readiness.UNKNOWN and not doubt:
            doubt = f"for {sid}, {standby.describe(target)}"
        placement.set_record(sid, ServiceRecord("started", target, "", running=True))
    running = (sid for sid in lost if manager.services[sid].running)  # the others wait with this node, too
    return _Loss(next(filter(None, map(placement.explain_blocked_start, running)), ""), doubt)


_FAILURE_EVENTS = ("start_failed", "service_exited", "stop_failed")


def find_since_s(view: ClusterView, history: ClusterHistory, sid: str, state: ServiceState) -> float | None:
    """Return the time of day since which the service has this state; None unless the history shows that."""
    service = view.services[sid]
    entries = history.find(sid, "service_state", "service_started", *_FAILURE_EVENTS)
    found = []
    if state in {ServiceState.RUNNING, ServiceState.UNMONITORED}:
        ends = [entry for entry in entries if not entry.states or {*entry.states} - {"started", "freeze"}]
        found = [entry for entry in ends[-1:] if (entry.event, entry.host) == ("service_started", service.node)]
    elif state is ServiceState.FAILED and service.state != "error":
        for entry in entries:
            if entry.event == "service_started" or entry.new_state == "stopped":
                found.clear()
            elif entry.event in _FAILURE_EVENTS:
                found.append(entry)
    elif state not in {ServiceState.UNKNOWN, ServiceState.UNMANAGED}:
        found = [entry for entry in entries[-1:] if entry.new_state == service.state]
    # A full history may have dropped a later entry.
    return found[0].at_s if found and found[0].at_s > history.dropped_until_s.get(SERVICES, 0.0) else None
