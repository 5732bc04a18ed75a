"""What the master's records mean for one node: the services for which its LRM is responsible, and their jobs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import IntEnum, auto
from functools import cached_property
from math import inf

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.lrm_status import LrmStatus, ServiceReport
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, ServiceRecord, Status
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.documents.rule_index import index_requirements
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.unowned import Unowned, list_declared, select_unowned
from hacore.core.manager.admission import apply_admitted
from hacore.core.manager.start_order import STOPPING_STATES, OrderedStarts, find_awaited_stops, find_dependents
from hacore.core.protocol.job_requests import Job, Purpose
from hacore.core.protocol.service_results import WHOLE
from hacore.core.protocol.tables import INACTIVE_STATES, UNFREEZABLE_STATES

MAX_CHECKS = 256
"""How many checks may have a worker. The host lets them wait for their turn, so that they need no rounds."""
_STATES_WITHOUT_JOB = frozenset({"recovery", "fence", "freeze", "request_start", UNREADABLE})


class Pool(IntEnum):
    """A kind of job. Each has its own limit of workers, so that none starves another."""

    CHECKS = auto()
    LIGHT = auto()
    HEAVY = auto()


def is_check(job: Job) -> bool:
    """Whether the job checks that a service is still running, or still stopped."""
    return job.state in {"watch", "stopped"} and not job.restart


class NodeDuties(Struct, frozen=True, dict=True):
    """The services for which one node is responsible, according to the documents. Rebuilt when these change."""

    node: str
    status: Status
    configured: Mapping[str, Resource]
    lrm_status: LrmStatus
    settings: Settings
    guarding_nodes: frozenset[str] = frozenset()
    """Nodes whose LRM owns its lock and has published a mode in which it guards services that arrive."""
    ordered_starts: OrderedStarts = field(default_factory=OrderedStarts)
    admitted: Mapping[str, Admitted] = {}
    start_orders: Sequence[StartOrder] = ()
    unguarded_nodes: frozenset[str] = frozenset()
    """The nodes that have a stopped service, and run no workers, because they do not guard their services."""
    unseen_holds: Mapping[str, tuple[str, ...]] = {}
    """By service that runs on another node: see :attr:`Job.unseen_holds`."""
    rules: CompiledRules = field(default_factory=CompiledRules)
    asked_uuids: frozenset[str] = frozenset()
    """The UUIDs on the disks of the other nodes' late mounts."""
    extended_stops: frozenset[str] = frozenset()
    """The dependents, on any node, whose stop has outlasted its timeout because it is still working."""
    has_shared_late_mount: bool = False
    """Whether a service may have mounted a disk here that another node sees, too."""

    @classmethod
    def of_started(cls, node: str, sids: Collection[str]) -> NodeDuties:
        """Return the duties of an LRM without documents, which can only stop the services that were started here."""
        status = Status(services={sid: ServiceRecord("started", node, "") for sid in sids})
        return cls(node, status, {sid: Resource(node) for sid in sids}, LrmStatus(), Settings())

    @cached_property
    def dependents(self) -> Mapping[str, Collection[str]]:
        """By service: those that start after it."""
        return find_dependents(self.start_orders)

    @cached_property
    def required_by(self) -> Mapping[str, Mapping[str, float]]:
        """By service: those that stop and restart with it."""
        return index_requirements(self.start_orders)

    def find_earlier_stops(self, job: Job) -> Mapping[str, float]:
        """Return the services that stop before the job stops its own, each with the longest wait in seconds."""
        is_planned_stop = job.restart or job.state in STOPPING_STATES
        if not is_planned_stop or self.lrm_status.get_report(job.sid).busy:  # the job must find the end of the lock
            return {}
        awaited = find_awaited_stops(self.status, job.sid, self.required_by)
        for working in self.extended_stops:  # its save may need the services that it requires
            for sid in awaited.keys() & {working, *self._list_stop_causes(working)}:
                awaited[sid] = inf
        if self.lrm_status.is_leaving:  # moves for a shutdown keep the order of its stops
            for sid in sorted(self.dependents.get(job.sid, ())):
                if self._awaits_relocation(sid):
                    awaited.setdefault(sid, inf)
        return awaited

    def _awaits_relocation(self, sid: str) -> bool:
        """Whether the service must be stopped on this node for a move, and no attempt has ended."""
        record = self.status.services.get(sid)
        if record is None or (record.state, record.node) != ("relocate", self.node):
            return False
        return not self.lrm_status.get_answer(record.request_id).result

    @cached_property
    def resources(self) -> Mapping[str, Resource]:
        """The services without the changes that the master has not admitted."""
        return apply_admitted(self.configured, self.admitted)

    @cached_property
    def records(self) -> Sequence[tuple[str, ServiceRecord]]:
        """The records whose node or target is this node, or may be: an unreadable record may have no node."""
        records = self.status.services.items()
        return [
            (sid, record) for sid, record in records if self.node in {record.node, record.target} or not record.node
        ]

    @cached_property
    def local_records(self) -> Sequence[tuple[str, ServiceRecord]]:
        """The records whose node is this node, by sid."""
        return sorted((sid, record) for sid, record in self.records if record.node == self.node)

    @cached_property
    def monitored_services(self) -> frozenset[str]:
        """The services whose health is checked here."""
        return frozenset(sid for sid, record in self.local_records if record.state == "started")

    @cached_property
    def wanted_services(self) -> frozenset[str]:
        """The services whose owner records this node should have."""
        return frozenset(sid for sid, record in self.local_records if record.state in {"new", "started"})

    @cached_property
    def active_services(self) -> frozenset[str]:
        """The services that run here, or whose next job or thaw is to be expected here."""
        return frozenset(
            sid for sid in self.possibly_running if self.status.services[sid].state not in {"stopped", "recovery"}
        )

    @cached_property
    def live_moves(self) -> Sequence[tuple[str, ServiceRecord]]:
        """The records of the services that must leave this node while they run."""
        return [(sid, record) for sid, record in self.local_records if record.state == "migrate"]

    @cached_property
    def cancelled_moves(self) -> frozenset[str]:
        """The request ids of the live moves that the host must abort."""
        return frozenset(record.request_id for _, record in self.live_moves if record.cancellation)

    def must_abort_start(self, sid: str) -> bool:
        """Whether an operator waits for the service's stop or move, also as a part of that of a required service."""
        record = self.status.services.get(sid)
        if record is None or record.state not in {"request_stop", "relocate", "migrate"}:
            return False
        return self.status.shutdown or any(map(self._is_ended_by_operator, [sid, *self._list_stop_causes(sid)]))

    def _list_stop_causes(self, sid: str) -> list[str]:
        """Return the required services whose end makes the service stop, the nearest first."""
        causes = [sid]
        while (required := self.status.dependent_stops.get(causes[-1])) and required not in causes:
            causes.append(required)
        return causes[1:]

    def is_awaited_by_recovery(self, sid: str) -> bool:
        """Whether a failed service stays down until this one has stopped.

        That is this service, if it or one that it requires has failed; or the one for which this node is evacuated.
        """
        record = self.status.services.get(sid)
        if record is None:
            return False
        has_failed_here = record.state == "relocate" and record.node in record.failed_nodes
        is_evacuated = self.node in self.status.list_evacuated()
        return has_failed_here or is_evacuated or any(map(self._is_being_recovered, self._list_stop_causes(sid)))

    def _is_being_recovered(self, sid: str) -> bool:
        """Whether the service has crashed or has lost its node, and does not run again yet."""
        record = self.status.services.get(sid)
        if record is None or record.running:
            return False
        has_crashed = record.state == "started" and sid in self.status.crash_loops
        return has_crashed or record.recovered or record.has_failed_starts or record.state in {"fence", "recovery"}

    def _is_ended_by_operator(self, sid: str) -> bool:
        """Whether an operator has stopped or moved the service, or drains its node."""
        record = self.status.services.get(sid)
        resource = self.resources.get(sid)
        if record is None or resource is None:
            return False
        is_drained = record.target != "" and record.node in self.status.maintenance
        return record.is_commanded or is_drained or resource.state in {"stopped", "disabled"}

    @cached_property
    def _declared(self) -> Collection[str]:
        return list_declared(self.resources, self.node)

    def find_unowned(self, reports: Mapping[str, ServiceReport]) -> dict[str, Unowned]:
        """Return the services that a side effect or a missing hold in these reports keeps on this node."""
        return select_unowned(self.node, reports, self.status.services, self.resources)

    def _list_unrelated(self, sid: str) -> tuple[str, ...]:
        unrelated = tuple(self.resource_or_default(sid).dismissed)
        if appeared := self.lrm_status.get_report(sid).side_effects:
            unrelated += tuple(name for name in appeared if name in self._declared)
        return unrelated

    def _list_tolerated_mounts(self, record: ServiceRecord) -> tuple[str, ...] | None:
        if record.tolerated_mounts is None:
            return None
        return tuple(sorted({*record.tolerated_mounts, *self._declared}))

    def is_fence_requested(self) -> bool:
        return self.status.nodes.get(self.node) == "fence" or any(
            record.state == "fence" for _, record in self.local_records
        )

    def has_active_services(self) -> bool:
        return any(record.state not in INACTIVE_STATES for _, record in self.records)

    def has_frozen_services(self) -> bool:
        return any(record.state == "freeze" for _, record in self.records)

    def is_idle(self) -> bool:
        return all(self._is_record_idle(record) for _, record in self.records)

    def has_nothing_guarded(self) -> bool:
        return all(self._is_record_idle(record) or self._is_unclaimed(record) for _, record in self.records)

    def is_settled(self) -> bool:
        return all(
            self._is_record_idle(record) or record.state in UNFREEZABLE_STATES for _, record in self.local_records
        )

    def _is_record_idle(self, record: ServiceRecord) -> bool:
        """Whether the service needs no guarding. A freeze counts only if it answers this LRM's last request."""
        is_acknowledged = record.state != "freeze" or record.generation == self.lrm_status.generation
        return record.state in INACTIVE_STATES and is_acknowledged

    def _is_unclaimed(self, record: ServiceRecord) -> bool:
        """Whether the service is new and no LRM has answered its request: then the master leaves it alone."""
        return record.state == "new" and not self.lrm_status.get_answer(record.request_id).result

    @property
    def shutdown_policy(self) -> str:
        """The setting, unless another node could mount a disk again that stays mounted here after hacore's end."""
        return "freeze" if self.has_shared_late_mount else self.settings.shutdown_policy

    def policy_freezes(self, signals: Collection[str]) -> bool:
        """Whether the shutdown policy freezes services for this kind of shutdown (``reboot`` or ``shutdown``)."""
        policy = self.shutdown_policy
        return policy == "freeze" or (policy == "conditional" and "reboot" in signals)

    def make_job(
        self, sid: str, record: ServiceRecord, *, executed: bool, tries: int, restart: bool = False
    ) -> Job | None:
        """The job for a record; None if its state needs none, or if the service is no longer configured.

        ``executed``: the request was executed before, so the job only checks whether the result still holds.
        """
        resource = self.resources.get(sid)
        if resource is None and record.state == "migrate":  # the master keeps this record until it is answered
            return Job(record.request_id, sid, record.state, {}, record.target, here=False)
        if resource is None or record.state in _STATES_WITHOUT_JOB:
            return None
        is_watch = executed and record.state == "started"
        is_paused = self.lrm_status.get_report(sid).is_paused
        is_arriving = record.has_moved and not (executed or tries)
        checks = dict(resource.member_health)
        if resource.health:
            checks[WHOLE] = resource.health
        return Job(
            request_id=record.request_id,
            sid=sid,
            state="watch" if is_watch else record.state,
            config=resource.config,
            target=record.target,
            timeout_s=record.timeout_s,
            # The refusal of a repeated live move would hide that the service has arrived on its target.
            here=resource.node == self.node or record.state == "migrate",
            # After a cycle in which all nodes have failed, each further attempt here would delay the next node.
            retries_left=0 if record.failed_cycles else resource.max_restart - tries,
            tries=tries,
            version=resource.version,
            restart=restart,
            released_by=() if is_watch else tuple(record.released_by),
            is_recovered=record.recovered,
            shared_storage=resource.shared_storage,
            checks=checks,
            check_version=resource.check_version,
            is_end_known=is_paused or is_arriving,
            holds=tuple(resource.holds),
            unrelated=self._list_unrelated(sid),
            tolerated_mounts=self._list_tolerated_mounts(record),
            proposed_holds=tuple(resource.proposed_holds),
        )

    def find_pool(self, job: Job) -> Pool:
        """Return the pool that limits the job. A live move is heavy, and so is a service that declares memory."""
        if is_check(job):
            return Pool.CHECKS
        resource = self.resources.get(job.sid)
        if job.state == "migrate" or (resource and resource.memory and parse_memory(resource.memory)):
            return Pool.HEAVY
        return Pool.LIGHT if job.sid.partition(":")[0] in self._light_types else Pool.HEAVY

    @cached_property
    def _light_types(self) -> Collection[str]:
        return self.settings.light_types.replace(",", " ").split()

    def split_light(self, jobs: Sequence[Job]) -> tuple[list[Job], list[Job]]:
        """Return the light jobs, and the others."""
        light = [job for job in jobs if self.find_pool(job) is Pool.LIGHT]
        return light, [job for job in jobs if self.find_pool(job) is not Pool.LIGHT]

    def count_free_workers(self, running: Iterable[Job]) -> Counter[Pool]:
        """Return how many jobs may begin in addition to these, by pool."""
        light = self.settings.max_light_workers
        heavy = self.settings.max_workers
        limits = Counter({Pool.CHECKS: MAX_CHECKS, Pool.LIGHT: light, Pool.HEAVY: heavy})
        return limits - Counter(map(self.find_pool, running))

    def is_too_early(self, record: ServiceRecord) -> bool:
        """Whether a live move must still wait, because the target's LRM does not guard its node yet."""
        return record.state == "migrate" and record.target != self.node and record.target not in self.guarding_nodes

    @cached_property
    def possibly_running(self) -> Sequence[str]:
        """The services on this node, and those moving here live: the source may have failed before it reported that
        they had arrived."""
        return sorted(sid for sid, record in self.records if record.node == self.node or record.state == "migrate")

    @cached_property
    def services_to_find(self) -> Sequence[Job]:
        """New services of other nodes, and proposed configurations: neither must run here already."""
        local = dict(self.local_records)
        proposed = [
            Job(entry.proposal_id, sid, "new", entry.proposed_config, here=False)
            for sid, entry in sorted(self.admitted.items())
            if entry.proposal_id and sid not in local
        ]
        return proposed + [
            Job(record.request_id, sid, record.state, resource.config, here=False, holds=tuple(resource.holds))
            for sid, record in sorted(self.status.services.items())
            if record.state == "new" and not record.arrived and record.node != self.node
            if (resource := self.resources.get(sid))
        ]

    def is_managed(self, sid: str) -> bool:
        """Whether only hacore may start the service, on the node that the documents name."""
        record = self.status.services.get(sid)
        resource = self.resources.get(sid)
        if record is None or resource is None or self.status.disarm is not None:
            return False
        return record.state not in {"new", UNREADABLE} and resource.state != "ignored"

    def is_adopted(self, sid: str) -> bool:
        """Whether hacore takes the service over in the state in which it finds it here, as after `hacore add`."""
        record = self.status.services.get(sid)
        if record is None or record.node != self.node or record.state == UNREADABLE:
            return True
        # No command has handed over a stopped service that was started during a pause, or moved without hacore.
        is_kept_stopped = record.followed and self.resource_or_default(sid).state != "started"
        return record.state == "new" and not is_kept_stopped

    def runs_elsewhere(self, sid: str) -> bool:
        """Whether the service runs on another node, or is no longer managed."""
        record = self.status.services.get(sid)
        return record is None or (record.running and record.node != self.node)

    def belongs_here(self, sid: str) -> bool:
        """Whether the service's record or its configuration names this node."""
        return sid in self._own_sids

    def is_left_to_workers(self, sid: str) -> bool:
        """Whether the service belongs here, and needs no search for copies."""
        return self.belongs_here(sid) and not self.is_unwatched(sid)

    def is_unwatched(self, sid: str) -> bool:
        """Whether the service is stopped on a node without its lock, so that only a search would notice its start."""
        record = self.status.services.get(sid)
        return record is not None and record.state == "stopped" and record.node in self.unguarded_nodes

    @cached_property
    def _own_sids(self) -> frozenset[str]:
        recorded = (sid for sid, record in self.records if self.node in {record.node, record.target})
        return frozenset(recorded).union(sid for sid, resource in self.resources.items() if resource.node == self.node)

    @cached_property
    def forbidden_services(self) -> Sequence[str]:
        """The services that must not run here."""
        return [sid for sid in sorted(self.resources) if not self.is_left_to_workers(sid) and self.is_managed(sid)]

    @cached_property
    def own_services(self) -> tuple[Job, ...]:
        """The services of which no part may be taken for a copy of another one."""
        return tuple(self.make_copy_job(sid) for sid in sorted(self.resources) if self.belongs_here(sid))

    def make_copy_job(self, sid: str) -> Job:
        job = self._make_stop_job(Purpose.COPY, sid, "stopped")
        return replace(job, is_unwatched=self.is_unwatched(sid), unseen_holds=self.unseen_holds.get(sid, ()))

    @cached_property
    def shutdown_jobs(self) -> Sequence[Job]:
        """Jobs that stop every service on this node, because the node shuts down.

        A service whose configuration is invalid is stopped, too: with the one that was recorded when it started.
        During a disarm, an operator may have moved a service here, and named this node only in its configuration.
        """
        moved = filter(self.belongs_here, self.status.services) if self.status.disarm else ()
        return [
            self._make_stop_job(Purpose.SHUTDOWN, sid)
            for sid in sorted({*self.possibly_running, *moved})
            if sid in self.resources or self.status.services[sid].state == UNREADABLE
        ]

    def list_reset_reasons(self, stopped: Collection[str] = ()) -> tuple[str, ...]:
        """Return why the documents require a reset of this node, whatever is declared for its services."""
        unreadable = [sid for sid, record in self.records if record.state == UNREADABLE and sid not in stopped]
        reasons = [f"{sid} has an invalid record or configuration" for sid in unreadable]
        # Also for a service that is stopped: the master relies on the reset if another service is active here.
        unowned = self.find_unowned(self.lrm_status.services)
        reasons += (found.describe(sid) for sid, found in unowned.items())
        # A mark does not show its cause, which may be `hacore node fence` or a service that cannot be stopped.
        if self.is_fence_requested():
            reasons.append("a node that is marked for fencing is always reset")
        return tuple(reasons)

    def kill_jobs(self, stopped: Collection[str] = (), owned: Collection[str] = ()) -> tuple[Job, ...]:
        """Jobs for all services that may run here. Without a configuration, the one of the last start is used.

        ``stopped``: the services that were stopped for the shutdown. ``owned``: those that the interlock demands.
        """
        sids = {sid for sid in self.possibly_running if self.status.services[sid].state not in NOT_RUNNING_STATES}
        return tuple(self._make_stop_job(Purpose.KILL, sid) for sid in sorted(sids.difference(stopped).union(owned)))

    def list_stopped_jobs(self) -> tuple[Job, ...]:
        """Jobs for the services of this node that should not run."""
        sids = [sid for sid, record in self.local_records if record.state in NOT_RUNNING_STATES]
        return tuple(self._make_stop_job(Purpose.KILL, sid) for sid in sids)

    def _make_stop_job(self, purpose: Purpose, sid: str, state: str = "request_stop") -> Job:
        resource = self.resource_or_default(sid)
        return Job(
            purpose.make_request_id(sid),
            sid,
            state,
            resource.config,
            shared_storage=resource.shared_storage,
            is_safe_to_kill=sid in self.resources and resource.is_safe_to_kill(self.settings),
            holds=tuple(resource.holds),
            unrelated=self._list_unrelated(sid),
        )

    def resource_or_default(self, sid: str) -> Resource:
        return self.resources.get(sid) or Resource(self.node)


def needs_monitoring(state: str, outcome: str) -> bool:
    """Whether the LRM keeps checking a service after its request was executed.

    A started service may have failed, or could not be monitored. A stopped service must stay stopped.
    """
    return (state == "started" and outcome in {"success", "unknown"}) or state == "stopped"
