"""The comparison finds one-line bugs in facts, conditions of writes and actions, and names what differs."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.job_queue import JobQueue
from hacore.core.daemons.lrm import Lrm, Publication
from hacore.core.daemons.power_switching import PowerOffs
from hacore.core.daemons.takeover import confirm_others_off
from hacore.core.daemons.worker import Worker
from hacore.core.manager import services
from hacore.core.operations.service import Service
from hacore.core.operations.write_barrier import postpone_barrier
from hacore.core.protocol.tables import FENCED, service_table, worker_table
from hacore.core.supervision.part_machine import PartMachine
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.extension import LeaseExtension
from hacore.interlock.master_interlock import MasterInterlock
from hacore.interlock.multiplexer import WatchdogMux
from hacore.interlock.node_interlock import NodeInterlock
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.conformance import scenarios
from tests.conformance.compared_run import compare_run
from tests.conformance.comparison import Comparison, DisagreementError
from tests.conformance.limits import DIFFERENCES
from tests.support.planted_code import compile_changed


@dataclass(frozen=True)
class PlantedBug:
    function: Any
    old: str
    new: str
    message: str
    scenario: Callable[[scenarios.ComparedCluster], None] | None = None
    """None: random runs."""
    is_masked: bool = False
    """Whether the interlock makes up for the bug, so that only daemons without it disagree with the model."""

    def run(self) -> None:
        if self.scenario:
            self.scenario(scenarios.ComparedCluster(Comparison(DIFFERENCES)))
            return
        for seed in range(30):
            compare_run(seed, Comparison(DIFFERENCES))


BUGS = {
    "earlier power-off counts": PlantedBug(
        PowerOffs.collect_outcomes,
        " and self.revisions.get(outcome.target) == outcome.revision",
        "",
        "crm.master.fence_powered_off needs power_off",
        scenarios.answer_earlier_power_off,
    ),
    "earlier report of expiry counts": PlantedBug(
        MasterInterlock.has_expired,
        " == document.revision",
        "",
        "crm.master.fence needs count_end, expiry_reported",
        scenarios.await_expiry_report,
    ),
    "takeover reports another revision": PlantedBug(
        confirm_others_off,
        "{other: revision}",
        "{other: revision + 1}",
        "takeover_reports_expiry: expiry_reported is False",
        scenarios.report_expiry_at_takeover,
    ),
    "grace period is not awaited": PlantedBug(
        MasterInterlock.has_expired,
        "<= -lock.grace_s",
        "<= 0",
        "crm.master.fence needs count_end",
        scenarios.outlast_grace_period,
    ),
    "lease outlasts the grace period": PlantedBug(
        vars(LeaseExtension)["is_agreed"].fget,
        " and self.asked_s <= limit_s",
        "",
        "lrm.PEERS_AGREED is True",
        scenarios.extend_until_grace_ends,
    ),
    "late call moves the deadline further": PlantedBug(
        WatchdogMux._note,
        "= self.message.deadline_s",
        "= max(self.message.deadline_s, self.now_s + self.timing.watchdog_s - self.timing.call_timeout_s)",
        "late_\\w+_arrives: reset_at is",
        scenarios.pause_multiplexer,
    ),
    "grant survives an exception": PlantedBug(Lrm.abandon_round, "self.granted = ", "", "lrm.GRANTED is True"),
    "deadline is a millisecond late": PlantedBug(
        NodeInterlock._send_feed, "sent_s", "sent_s + 0.001", "lrm.wait.granted: reset_at is", scenarios.cut_off_node
    ),
    "extension counts from the agreement": PlantedBug(
        NodeInterlock._send_extension,
        "move(asked_s)",
        "move((yield from ask(Clock())))",
        "lrm.lost.extend: reset_at is",
        scenarios.extend_lease,
    ),
    "one agreement is enough": PlantedBug(
        vars(LeaseExtension)["is_agreed"].fget,
        "not self.missing",
        "bool(self._agreed)",
        "lrm.PEERS_AGREED is True",
        scenarios.extend_lease,
    ),
    "agreement restarts no count": PlantedBug(
        Crm._restart_lock_count, "self.now_s", "0.0", "extend_lease: count_end is", scenarios.extend_lease
    ),
    "lock expires early": PlantedBug(
        ChangeTracker.is_expired, "<= 0", "<= 4", "crm.master.fence needs count_end", scenarios.cut_off_node
    ),
    "lock names a short lifetime": PlantedBug(
        NodeInterlock.hold_lock, "lock_ttl_s", "watchdog_s", "take_lock: lock_expiry is", scenarios.cut_off_node
    ),
    "peers of an unanswered renewal are not asked": PlantedBug(
        LeaseExtension.include,
        "self.needed | listed",
        "self.needed",
        "needed is False, not True",
        scenarios.list_returning_peer,
    ),
    "fencing ignores a renewal": PlantedBug(
        Crm._agent_lock_revision,
        "{key: self.snapshot[key].revision}",
        "{}",
        "crm.AGENT_LOCK_SEEN is True",
        scenarios.renew_during_fencing,
        is_masked=True,
    ),
    "power-off outlasts a renewal": PlantedBug(
        Crm._power_off_revision,
        "return {",
        "return {} and {",
        "crm.LOCK_UNTOUCHED is True",
        scenarios.renew_after_power_off,
        is_masked=True,
    ),
    "late publication is not checked": PlantedBug(
        Lrm._status_unchanged,
        "return {",
        "return {} and {",
        "late_publication_arrives needs late_checked, late_valid|publish: (mode|generation|published_outcome) is",
    ),
    "release keeps its generation": PlantedBug(
        Publication.choose_mode, "+= 1", "+= 0", "publish: generation is 0, not 1", scenarios.update_lrm
    ),
    "freeze acknowledges nothing": PlantedBug(
        services.ACTIONS[service_table.ACKNOWLEDGE],
        "case.lrm.generation",
        "0",
        "service.NEW_RELEASE_REQUESTED is True",
        scenarios.update_lrm,
    ),
    "running service is releasable": PlantedBug(
        NodeDuties.is_idle,
        "self._is_record_idle(record)",
        "record.state != 'new'",
        "lrm.RELEASABLE is True",
        scenarios.update_lrm,
    ),
    "lost counts as fenced": PlantedBug(
        services.FACTS[FENCED], ".fenced", ".lost", "service.FENCED is True", scenarios.cut_off_node
    ),
    "any answer is a success": PlantedBug(
        services.FACTS[service_table.SUCCEEDED],
        '== "success"',
        '!= ""',
        "service.SUCCEEDED is True",
        scenarios.refuse_moves,
    ),
    "power-off before a move counts": PlantedBug(
        Crm._write, "self.chosen.holders", "()", "service.NODE_OFF is True", scenarios.follow_to_lost_node
    ),
    "kill leaves a service out": PlantedBug(
        NodeDuties.kill_jobs,
        ".union(owned))",
        ".union(owned))[1:]",
        "lrm.lost.kill: runs is True, not False",
        scenarios.cut_off_node,
        is_masked=True,
    ),
    "further starts of a batch are only checks": PlantedBug(
        JobQueue._list_batch,
        "batch.append(job)",
        "batch.append(replace(job, state=job.state.replace('started', 'watch')))",
        "lrm.active.job batch: job_kind is watch, not start",
        scenarios.start_many_services,
    ),
    "batch is spawned in part": PlantedBug(
        Lrm._spawn_worker,
        "for job in jobs:",
        "for job in jobs[:2]:",
        "lrm.active.spawn: worker is none, not begin",
        scenarios.start_many_services,
    ),
    "missing answer counts as absent": PlantedBug(
        services.ServiceStep.runs_nowhere_else,
        '{"absent"}',
        '{"absent", ""}',
        "service.RUNS_NOWHERE_ELSE is True",
        scenarios.add_service_while_a_node_pauses,
    ),
    "postponed flush is not recorded": PlantedBug(
        postpone_barrier,
        "host.unflushed.write(job.sid, config)",
        "pass",
        "worker.UNFLUSHED is False",
        scenarios.move_with_unflushed_writes,
    ),
    "stop leaves out the flush": PlantedBug(
        Worker._stop,
        "action == protocol.STOP_FOR_RESTART",
        "True",
        "hand_over: cached_writes is unflushed, not none",
        scenarios.relocate_service,
    ),
    "part stops before the later ones": PlantedBug(
        PartMachine.have_later_ended, "+ 1 :", "+ 2 :", "part.LATER_ENDED is True", scenarios.repair_group
    ),
    "part starts before the earlier ones": PlantedBug(
        PartMachine.are_earlier_ready, "part.is_up and ", "", "part.EARLIER_READY is True", scenarios.repair_group
    ),
    "start of a member is not recorded": PlantedBug(
        Service._start_recorded,
        "started.write_part(part)",
        "pass",
        "world.start_done: record is False, not True",
        scenarios.repair_group,
    ),
    "failed stop of a member counts as done": PlantedBug(
        PartMachine.advance,
        'failure if task.problem else "done"',
        '"done"',
        "part.ACTION_DONE is True",
        scenarios.fail_operations_of_member,
    ),
    "broken counts as stopped": PlantedBug(
        Worker.evaluators[worker_table.RUNNING], '!= "stopped"', '== "running"', "worker.RUNNING is False"
    ),
}


@pytest.mark.thorough
@pytest.mark.parametrize(
    "bug", [pytest.param(bug, id=name, marks=() if bug.scenario else pytest.mark.slow) for name, bug in BUGS.items()]
)
def test_planted_bug_disagrees_with_the_model(bug: PlantedBug, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bug.function, "__code__", compile_changed(bug.function, bug.old, bug.new))
    with without_interlock() if bug.is_masked else nullcontext(), pytest.raises(DisagreementError, match=bug.message):
        bug.run()
