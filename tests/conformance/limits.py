"""What the comparison leaves out, and where the code is known to differ from the model. Tests check these lists."""

from __future__ import annotations

from tests.conformance.comparison import Difference, Disagreement


def _has_arriving_service(found: Disagreement) -> bool:
    return found.binding["n"] in found.state.values["target"].values()


def _works_only_without_records(found: Disagreement) -> bool:
    jobs = found.monitor.jobs
    return bool(jobs) and jobs.keys().isdisjoint(found.state.domains["Service"])


def _waits_only_for_the_interlock(found: Disagreement) -> bool:
    lrm = found.monitor.machine
    return not (lrm.services.running or lrm.interlock.may_close)


def _is_freeze_unread(found: Disagreement) -> bool:
    return found.get("state") == "freeze" != found.monitor.read.values["state"][found.binding["s"],]


def _is_only_part_stopped(found: Disagreement) -> bool:
    is_group = found.monitor.machine.supervisor.service.is_group
    return not is_group and found.get("part") in {"stopping", "stopped"}


DIFFERENCES = (
    Difference(
        r"crm\.master\.choose_power_off needs lock_untouched, power_off",
        "A master repeats a power-off that has failed. In the model, the first request stays open instead.",
    ),
    Difference(
        r"lrm\.\w+\.job migrate needs .*",
        "If the target of a live move is overdue, a worker runs all the same, and moves nothing.",
        lambda found: found.monitor.machine.jobs.chosen_job.is_target_overdue,
    ),
    Difference(
        r"lrm\.\w+\.stop( \(policy \w+\))? needs node_of, .*|lrm\.STOP_(READY|DUE) is True",
        "A shutdown also stops a service that is moving to the node. In the model, the end of the node does.",
        _has_arriving_service,
    ),
    Difference(
        r"lrm\.WORKER_RUNNING is True",
        "A worker outlasts the record of a service that is removed. In the model, each service has a record, and "
        "what a removed one has left is an unmanaged copy.",
        _works_only_without_records,
    ),
    Difference(
        r"lrm\.WORKER_RUNNING is True",
        "An LRM also waits until the interlock has verified the end of its services, or has frozen their records.",
        _waits_only_for_the_interlock,
    ),
    Difference(
        r"collect (\w+): outcome is none, not \1",
        "An LRM does not publish an outcome a second time. The model does, which changes no document.",
        lambda found: found.claim.endswith(found.get("published_outcome")),
    ),
    Difference(
        r"lrm\.\w+\.publish: published_outcome is none, not success",
        "A publication does not answer a freeze that has overtaken it. In the model, it then comes before that freeze.",
        _is_freeze_unread,
    ),
    Difference(
        r"lrm\.wait\.stop \(pending\): (worker is begin, not none|worker_job is halt, not start)",
        "The model stops the services of an unguarded node in one step, without workers.",
    ),
    Difference(
        r"lrm\.wait\.(end_orphans|resume): (worker is begin, not none|worker_job is halt, not start)",
        "The workers of these stops are no orphans, so they continue.",
        lambda found: found.get("worker_job") == "halt",
    ),
    Difference(
        r"lrm\.\w+\.publish \(late\) needs mode_to_publish"
        r"|world\.late_publication_arrives( needs late_request|: published_outcome is .*)",
        "A late publication also has outcomes. In the model it has only a new mode.",
    ),
    Difference(
        r"world\.stop_done: record is True, not False|part\.RECORDED is True",
        "The record of a service with one part outlasts its stop: the worker removes it after the barrier for writes, "
        "and the part notes that at its next task. In the model, each stop removes its part's record.",
        _is_only_part_stopped,
    ),
)
"""Steps of the code that the model lacks, so that the proof does not cover them."""

OPEN_FACTS = {
    "Any read may fail. The monitor checks that the fact holds only after an answer.": "lrm.QUORATE crm.QUORATE",
    "The row's choice has a condition, which is compared.": """
        lrm.JOB_READY crm.CHANGES_NEEDED crm.FENCE_LOCK_DUE crm.POWERED_OFF crm.POWER_OFF_DUE""",
    "A timeout or a count decides, and safety must not depend on it.": """
        lrm.ROUND_LATE lrm.KILL_DUE lrm.RESUME_DUE crm.LOCK_EXPIRED crm.RETIRE_DUE crm.DEPARTURE_PENDING
        worker.CRASH_LOOPING worker.RETRIES_LEFT worker.TARGET_OVERDUE service.NODE_LOST service.NODE_ONLINE
        service.NODE_OVERDUE service.MOVE_PAUSED node.ONLINE node.ABSENCE_TIMEOUT worker.START_TIMED_OUT
        part.MONITOR_FAILING node.BLOCKS_START""",
    "A CRM may always stand for election, or agree to a lease, or not.": """
        crm.ELIGIBLE crm.REQUESTER_MARKED crm.REQUESTER_ISOLATED""",
    "Operators may change settings and give commands at any time.": """
        lrm.POLICY_FREEZE lrm.POLICY_MIGRATE crm.RESTART_REQUESTED crm.SHUTDOWN_REQUESTED worker.RESTART_DUE
        service.REBALANCE service.STOP_REQUESTED service.MIGRATE_REQUESTED service.RELOCATE_REQUESTED
        service.LIVE_MIGRATABLE service.FENCE_IF_STUCK service.CONFIGURED_ELSEWHERE service.CHANGE_HELD_BACK
        service.STOP_CHOSEN service.SERVICES_MAY_HAVE_MOVED node.MEMBER disarm.DISARM_COMMAND disarm.ARM_COMMAND
        worker.ASSIGNED_HERE""",
    "A node may boot at any time, with or without a power-on.": "crm.POWER_ON_DUE",
    "Placement may choose any online node.": "service.BETTER_NODE_FOUND service.NODE_FOUND service.LACKS_ROOM",
    "The model has no defects of nodes, and no locks on services.": """
        lrm.WATCHDOG_DEFECT worker.BUSY worker.OPERATION_RUNS worker.URGENT worker.RECOVERED
        service.CLEANUP_FAILED""",
    "Any start may be withheld, and any member of a group may fail.": """
        worker.START_WITHHELD worker.KNOWN_DOWN worker.MEMBER_FAILED""",
    "The note only prevents a repetition.": """
        service.BLOCKED_REPORTED service.START_RECORDED service.STOP_TRIED""",
    "Neither the reason for the state new nor the end of a release matters for safety.": """
        service.ARRIVED service.RELEASE_OUTDATED""",
    "A copy that was found is only reported; RUNS_NOWHERE_ELSE holds the start back.": "service.FOUND_ELSEWHERE",
}
"""By reason: the facts to which the model gives any value, so that no value of theirs is a disagreement."""

CONSTANT_FACTS = {
    "Only a late publication can find its document changed, and late_valid is compared then.": "lrm.STATUS_UNCHANGED",
    "The model lets a CRM take the manager lock at any time.": "crm.MANAGER_LOCK_SEEN",
    "No row chooses the service's own node as its target.": "worker.AT_TARGET",
}
"""By reason: the facts that have one value in the model. They are compared, but need not be seen with both values."""

UNCOMPARED_FIELDS = {
    "The model's actions keep the field, and a later fact or step that reads it is compared.": """
        next_deadline mode_to_publish kept agreed plan plan_node plan_service plan_destination read_generation
        late_request late_checked late_renewal late_listed late_grace""",
    "The monitor derives the field from revisions or request ids when a formula reads it.": """
        lock_unchanged token_current documents_unchanged seen_lock_unchanged lock_untouched late_valid
        worker_current searched""",
    "The field is an input, which the model's environment may change at any time.": """
        requested_exit maintenance_requested requested_state joined grace_due requester passed_over moved_to
        request restorable""",
    "Each formula gets the real durations of its node instead.": "other_timing other_lifetime late_other_lifetime",
    "No daemon can observe the field.": """
        pending_write stray_start startable_by_hand stale_write holder unmanaged_copy may_hide
        unconfirmed inherited""",
    "Only weakened rows, or the environment, set the field.": "released_early registered overlaps",
}
"""By reason: the fields for which no write of the model is compared with a real value."""


def list_names(by_reason: dict[str, str]) -> set[str]:
    return {name for names in by_reason.values() for name in names.split()}
