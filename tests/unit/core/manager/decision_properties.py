"""Safety properties of every decision of the master, for any documents: each is a function that asserts it."""

from copy import deepcopy
from dataclasses import dataclass
from unittest.mock import patch

from msgspec.structs import replace

from hacore.core.documents.document_keys import COMMANDS, RESOURCES, STATUS
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status, status_of
from hacore.core.documents.resources import resources_of
from hacore.core.manager import services
from hacore.core.manager.queries import read_state
from hacore.core.manager.round import Decision
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.core.protocol.table import Row
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from tests.unit.core.manager.cluster_state import (
    LAST_REQUEST_ID,
    MASTER_NODE,
    ClusterState,
    apply_decision,
)

MOVING_STATES = {"migrate", "relocate", "request_start_balance"}


@dataclass(frozen=True)
class RecordStep:
    """One step of one record in a decision."""

    sid: str
    old: ServiceRecord
    row: Row
    new: ServiceRecord
    is_node_lost: bool
    """Whether the old node was seen to be lost, or had no state. Its fencing may give it one later in the decision."""


@dataclass(frozen=True)
class DecisionRun:
    """A decision, and the steps that led to it."""

    cluster: ClusterState
    before: Snapshot
    decision: Decision
    steps: tuple[RecordStep, ...]
    after: Snapshot
    """The documents as the decision leaves them."""

    @classmethod
    def of(cls, cluster: ClusterState) -> "DecisionRun":
        taken: list[RecordStep] = []
        step, before = services.step, cluster.snapshot()

        def recording(round_state: RoundState, sid: str) -> Row:
            old = deepcopy(round_state.status.services[sid])
            is_node_lost = old.node in cluster.observations.lost or old.node not in round_state.status.nodes
            row = step(round_state, sid)
            taken.append(RecordStep(sid, old, row, deepcopy(round_state.status.services[sid]), is_node_lost))
            return row

        with patch.object(services, "step", recording):
            decision = cluster.decide(before)
        return cls(cluster, before, decision, tuple(taken), apply_decision(before, decision))

    @property
    def status(self) -> Status:
        return status_of(self.after)

    def lrm(self, node: str) -> LrmStatus:
        return self.cluster.lrms.get(node, LrmStatus())

    @property
    def fencing_locks(self) -> set[str]:
        """The locks that are held for fencing."""
        return {agent_lock_key(node) for node, lock in self.cluster.locks.items() if lock.owner == FENCING_OWNER}


def check_deterministic(run: DecisionRun) -> None:
    kept = deepcopy(run.before)
    assert run.cluster.decide(run.before) == run.decision
    assert run.before == kept == run.cluster.snapshot()


def check_converges(run: DecisionRun) -> None:
    run.cluster.settle(run.after, max_rounds=4)


def check_write_scope(run: DecisionRun) -> None:
    writes, basis = run.decision.writes, run.decision.basis
    assert set(writes) <= {STATUS, RESOURCES, COMMANDS} | run.fencing_locks
    for key in run.fencing_locks & set(writes):
        assert Lock.from_document(Document(writes[key], 1)) == Lock.from_document(run.before[key]).release()
    assert set(writes) <= set(basis)
    assert STATUS in basis or not writes
    assert all(run.before[key].revision == revision for key, revision in basis.items())
    assert not (run.decision.node_to_fence and writes)


def check_written_documents(run: DecisionRun) -> None:
    round_state = read_state(run.after)
    assert set(round_state.resources) == set(run.cluster.resources)
    assert round_state.status.master == MASTER_NODE or not run.decision.writes


def check_operator_settings_kept(run: DecisionRun) -> None:
    """The master changes only the node of a service's configuration, and its requested state after a stop command."""
    resources = resources_of(run.after)
    texts = [each.text.split() for each in run.cluster.commands.queue]
    stopped = {words[1] for words in texts if words[:1] == ["stop"]}
    for sid, before in run.cluster.resources.items():
        now = resources[sid]
        assert now.state == before.state or (now.state == "stopped" and sid in stopped)
        assert replace(now, state=before.state, node=before.node) == before


def check_records_kept(run: DecisionRun) -> None:
    configured = {sid for sid, resource in run.cluster.resources.items() if resource.state != "ignored"}
    kept, made = set(run.cluster.status.services), set(run.status.services)
    assert kept & configured <= made <= kept | configured


def check_request_ids_unique(run: DecisionRun) -> None:
    given = [step.new.request_id for step in run.steps if step.new.request_id != step.old.request_id]
    assert len(given) == len(set(given))
    assert all(int(request_id) > LAST_REQUEST_ID for request_id in given)
    assert max([LAST_REQUEST_ID, *map(int, given)]) <= run.status.last_request_id
    records = run.status.services.values()
    assert len({record.request_id for record in records}) == len(records)


def check_state_change_resets_record(run: DecisionRun) -> None:
    for step in run.steps:
        if step.row.target == step.row.state:
            continue
        new = step.new
        assert new.request_id != step.old.request_id
        assert new.running is False
        assert new.generation == 0 or new.state == "freeze"
        assert new.timeout_s is None or step.row.id.endswith("command_stop")
        assert new.target == "" or new.state in MOVING_STATES | {"fence"}


def check_frozen_untouched(run: DecisionRun) -> None:
    """A frozen record is acknowledged, or thawed when its LRM is active, or its node was off; but nothing while
    disarmed."""
    for step in run.steps:
        old, new, published = step.old, step.new, run.lrm(step.old.node)
        if old.state != "freeze":
            continue
        if old.handed_over and new.state == "new":
            assert not run.status.is_disarming()
            continue
        assert new.node == old.node
        if new.state == "freeze":
            assert new.generation in {old.generation, published.generation}
            assert old.running or not new.running
            assert _without_request_id(new) == _without_request_id(old)
        else:
            off = step.is_node_lost and old.node in run.cluster.observations.powered_off
            assert (off and new.state == "recovery") or (
                new.state in {"started", "request_stop"} and published.mode == "active"
            )
            assert run.status.disarm is None or run.status.disarm.state == "deferred"


def _without_request_id(record: ServiceRecord) -> ServiceRecord:
    """The record but for what an acknowledgement or a handover changes."""
    return replace(record, request_id="", running=False, generation=0, handed_over=False)


def check_fence_needs_evidence(run: DecisionRun) -> None:
    for step in run.steps:
        if step.old.state == "fence" != step.new.state:
            lock = agent_lock_key(step.old.node)
            assert step.new.state == "recovery" or step.new.node == step.old.target
            assert lock in run.fencing_locks
            assert run.decision.basis[lock] == run.before[lock].revision


def check_no_move_while_running(run: DecisionRun) -> None:
    """A record changes its node when its LRM reports that it no longer runs there, after fencing, or when stopped."""
    for step in run.steps:
        if step.new.node != step.old.node and not (step.old.handed_over and step.new.state == "new"):
            published = run.lrm(step.old.node).get_answer(step.old.request_id).result
            fenced = step.old.state == "recovery" or (step.old.state == "fence" and step.new.node == step.old.target)
            assert (step.old.state in MOVING_STATES and published == "success") or fenced or step.old.state == "stopped"


def check_error_untouched(run: DecisionRun) -> None:
    for step in run.steps:
        if step.old.state == "error" != step.new.state:
            assert step.new.state == ("fence" if step.is_node_lost else "request_stop")
            assert step.is_node_lost or run.cluster.resources[step.sid].state == "disabled"


def check_fence_marks(run: DecisionRun) -> None:
    """The master marks only nodes of services in fence. It removes marks and frees locks only after fencing."""
    changes = [event.fields for event in run.decision.events if event.kind == "node_state"]
    fencing = {step.new.node for step in run.steps if step.new.state == "fence"}
    fencing |= {record.node for record in run.cluster.status.services.values() if record.state == "fence"}
    assert {fields["node"] for fields in changes if fields["to"] == "fence"} <= fencing
    assert {agent_lock_key(fields["node"]) for fields in changes if fields["from"] == "fence"} <= run.fencing_locks
    freed = set(run.decision.writes) & {agent_lock_key(node) for node in run.cluster.locks}
    assert freed == {agent_lock_key(fields["node"]) for fields in changes if fields["from"] == "fence"}


def check_power_off(run: DecisionRun) -> None:
    """Only a marked node with devices is powered off, once, while its lock cannot be taken and nothing is unwritten."""
    assert not (run.decision.node_to_power_off and run.decision.writes)
    observations = run.cluster.observations
    settled = run.cluster.settle(run.after, max_rounds=4)
    if node := run.cluster.decide(settled).node_to_power_off:
        assert status_of(settled).nodes[node] == "fence"
        assert agent_lock_key(node) not in run.fencing_locks
        assert node in run.cluster.settings.fencing.keys() - observations.expired - observations.power_off_requested


SAFETY_PROPERTIES = (
    check_deterministic,
    check_converges,
    check_write_scope,
    check_written_documents,
    check_operator_settings_kept,
    check_records_kept,
    check_request_ids_unique,
    check_state_change_resets_record,
    check_frozen_untouched,
    check_fence_needs_evidence,
    check_no_move_while_running,
    check_error_untouched,
    check_fence_marks,
    check_power_off,
)
