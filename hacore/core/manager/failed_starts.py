"""Which failed starts count against a standby: see :mod:`hacore.core.manager.standbys`.

A failed start counts against its node until the service has run there, or until one of these ends it:

- **The fault was the service's own,** as with a bad release or a full disk. That is decided when the service works
  again, and only for the failures of that outage. The evidence is that the same fault has occurred on the node on which
  it works now, or that it lay in the service's own file system. Two nodes that fail alike may both be broken. Faults
  are the same if their codes and subjects are, unless they lie in a node's own file system.
- **The configuration was changed,** or an operator has dismissed the failure: see ``Resource.standby_version``. A
  changed health check ends only the failures of a health check.
- **The node has reported a lack** that explains the failure, because that report ends with the repair.
- **The node has other hardware:** `hacore node add --replace` has deleted the reports of the old machine.

No safety property depends on this module.
"""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.documents.manager_status import FailureContext, Outage, ServiceRecord
from hacore.core.documents.node_reports import PREREQUISITES_REPORT
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.standbys import Prospect, select_failed_starts
from hacore.core.protocol.reasons import Cause, Reason

MAX_START_REASONS = 100
"""How many failed starts are kept with their reason. Those of a thousand services would not fit into the status."""


def update(state: RoundState) -> None:
    """Record the new failed starts, and remove those that no longer count. Precedes the steps of the services."""
    _forget_removed(state)
    _note_failures(state)
    _forget_replaced(state)
    _forget_corrected(state)
    _forget_explained(state)


def end_outages(state: RoundState) -> None:
    """Remove the failures of the services that work again, if the fault was their own. Follows their steps."""
    for sid, context in state.status.failure_contexts.items():
        if context.outage and _works_again(state, sid, context.outage):
            for node in _list_blameless_nodes(state, sid, context.outage):
                state.forget_failed_start(sid, node)
            _set_outage(state, sid, None)
        elif context.outage and _may_have_worked(state.records.get(sid), context.outage):
            _set_outage(state, sid, None)
    state.status.failure_contexts = {
        sid: context
        for sid, context in state.status.failure_contexts.items()
        if context.outage or sid in state.status.failed_starts
    }


def _works_again(state: RoundState, sid: str, outage: Outage) -> bool:
    """Whether the service runs. In a crash loop, that counts only if it has passed a check that it kept failing."""
    if sid not in state.records or sid not in state.resources or not _runs(state, state.records[sid]):
        return False
    loop = state.status.crash_loops.get(sid)
    if loop is None or not loop.is_looping:
        return True
    resource = state.resources[sid]
    return bool(resource.health or resource.member_health) and not outage.has_failed_after_start


def _may_have_worked(record: ServiceRecord | None, outage: Outage) -> bool:
    """Whether an operator moves the service from a node on which it has not failed, before its start is recorded."""
    if record is None or not record.is_commanded:
        return False
    return all(record.node not in nodes for nodes in outage.faults.values())


def _list_blameless_nodes(state: RoundState, sid: str, outage: Outage) -> list[str]:
    """Return the nodes whose last start has failed in this outage, because of a fault of the service itself."""
    own_faults = set()
    for fault, nodes in outage.faults.items():
        code, _, _ = fault.partition(" ")
        if state.records[sid].node in nodes or code == Cause.FILE_SYSTEM:
            own_faults.add(fault)
    blameless = []
    for node in outage.new_nodes:
        faults = {fault for fault, nodes in outage.faults.items() if node in nodes}
        if reason := state.status.failed_starts.get(sid, {}).get(node):
            faults = {_name_fault(reason, node)}
        if faults <= own_faults:
            blameless.append(node)
    return blameless


def _name_fault(reason: Reason, node: str) -> str:
    """Return the key of ``Outage.faults`` for a failure on this node."""
    if reason.code is Cause.NODE_FILE_SYSTEM:
        return f"{reason.code} {node}"
    return f"{reason.code} {reason.subject}"


def _runs(state: RoundState, record: ServiceRecord) -> bool:
    return record.running and state.get_answer(record) == "success"


def _has_present_config(state: RoundState, sid: str) -> bool:
    """Whether the service was last started with the settings that it has now."""
    started_version = state.lrm(state.records[sid].node).get_report(sid).version
    return sid in state.resources and state.resources[sid].has_config_of(started_version)


def _get_context(state: RoundState, sid: str) -> FailureContext:
    if sid in state.status.failure_contexts:
        return state.status.failure_contexts[sid]
    if sid in state.status.failed_starts or sid not in state.resources:
        return FailureContext()
    return FailureContext(state.resources[sid].standby_version, state.resources[sid].check_version)


def _get_outage(state: RoundState, sid: str) -> Outage:
    return _get_context(state, sid).outage or Outage()


def _set_outage(state: RoundState, sid: str, outage: Outage | None) -> None:
    state.status.failure_contexts[sid] = replace(_get_context(state, sid), outage=outage)


def _forget_removed(state: RoundState) -> None:
    """Remove the entries of services and nodes that no longer exist."""
    status = state.status
    known = state.resources.keys() | state.records.keys()
    for sid, failures in status.failed_starts.items():
        for node in failures:
            if sid not in known or node not in state.node_names:
                state.forget_failed_start(sid, node)
    status.failure_contexts = {sid: context for sid, context in status.failure_contexts.items() if sid in known}


def _note_failures(state: RoundState) -> None:
    """Record the starts that have failed. Even one attempt counts, because a drill waits for no second one."""
    for node, lrm in sorted(state.lrms.items()):
        for sid, problem in lrm.problems.items():
            record = state.records.get(sid)
            if not (record and record.node == node) or record.request_id == _get_outage(state, sid).outdated_request_id:
                continue
            if lrm.get_answer(record.request_id).holder:
                continue  # the service was moved without hacore, so its start had to be refused
            has_given_up = record.state == "started" and state.get_answer(record) == "failed"
            has_failed = has_given_up or (problem.tries > 0 and not record.running)
            # A reported lack explains the failure, and unlike this record it ends with the repair.
            if has_failed and state.placement.standbys.judge(sid, node).prospect < Prospect.LIKELY_LACK:
                _add_failure(state, sid, node, problem.reason)


def _add_failure(state: RoundState, sid: str, node: str, reason: Reason) -> None:
    """Record a failed start. One from an earlier outage keeps its reason, because no start has shown its repair."""
    failed = state.status.failed_starts
    failures = failed.get(sid, {})
    outage = _get_outage(state, sid)
    fault = _name_fault(reason, node)
    faults = outage.faults | {fault: sorted({*outage.faults.get(fault, ()), node})}
    new_nodes = outage.new_nodes if node in failures else sorted({*outage.new_nodes, node})
    if state.records[sid].running:
        outage = replace(outage, has_failed_after_start=True)
    _set_outage(state, sid, replace(outage, faults=faults, new_nodes=new_nodes))
    last = failures.get(node)
    if node not in failures:
        has_room = sum(map(len, failed.values())) < MAX_START_REASONS
        state.status.failed_starts = failed | {sid: failures | {node: reason if has_room else None}}
    elif last and _name_fault(last, node) != fault and node in new_nodes:
        state.status.failed_starts = failed | {sid: failures | {node: reason}}


def _forget_replaced(state: RoundState) -> None:
    """Remove the failed starts of the nodes that are offline, and whose reports a command has deleted."""
    for sid, failures in state.status.failed_starts.items():
        for node in failures:
            has_report = state.snapshot[PREREQUISITES_REPORT.key(node)].value is not None
            # A node that is online may just not have published its first checks.
            if not has_report and node not in state.observations.online:
                state.forget_failed_start(sid, node)


def _forget_corrected(state: RoundState) -> None:
    """Remove the failed starts that are dismissed, or had another configuration."""
    status = state.status
    counting = select_failed_starts(status, state.resources)
    for sid in sorted(state.resources.keys() & {*status.failed_starts, *status.failure_contexts}):
        resource = state.resources[sid]
        record = state.records.get(sid)
        if record and _runs(state, record) and not _has_present_config(state, sid):
            continue  # the change may yet be taken back, and then the failures count again
        context = _get_context(state, sid)
        outage = context.outage
        if outage and context.standby_version != resource.standby_version:
            outage = Outage(outdated_request_id=_find_begun_start(state, record))
        for node in status.failed_starts.get(sid, {}).keys() - counting.get(sid, {}).keys():
            state.forget_failed_start(sid, node)
        status.failure_contexts[sid] = FailureContext(resource.standby_version, resource.check_version, outage)


def _find_begun_start(state: RoundState, record: ServiceRecord | None) -> str:
    """Return the request id of a start that the LRM may have begun; "" if there is none."""
    if record is None or record.state != "started" or record.running:
        return ""
    return "" if state.lrm(record.node).get_answer(record.request_id).wait else record.request_id


def _forget_explained(state: RoundState) -> None:
    """Remove the failed starts whose cause their node has since reported as a lack, such as a replaced disk."""
    for sid, failures in state.status.failed_starts.items():
        for node, failure in failures.items():
            if failure is None:
                continue
            standby = state.placement.standbys.judge(sid, node)
            if standby.prospect >= Prospect.LIKELY_LACK and standby.reason.text == failure.text:
                state.forget_failed_start(sid, node)
