"""Search a node for services that belong elsewhere: before the first start of a new service, and for second copies.

The two searches have opposite burdens of proof. A new service may start only if it has verifiably ended on the other
nodes. A second copy is stopped, so it needs an observation that shows the service itself: on a node without the
service's disk many agents fail, and their stop may delete files of the legitimate instance. For the same reason the
parts of a group are probed and stopped one by one.

A declared hold is a second copy, too. Its kind decides whether it is stopped, or only reported.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress

from hacore.core.documents.hold_names import NOTHING
from hacore.core.evidence.verdicts import YES, Context, judge
from hacore.core.operations.driver import (
    Config,
    Lockable,
    Part,
    Registered,
    ServiceDriver,
    ServiceError,
    is_registered,
    possible_configs,
)
from hacore.core.operations.host import ServiceHost, StartRecords
from hacore.core.operations.service import Service, collect, list_joint_holds, list_probed_names
from hacore.core.operations.write_barrier import pass_full_barrier
from hacore.core.protocol.job_requests import Job


def is_present(host: ServiceHost, job: Job, working: Iterable[Job]) -> bool:
    """Whether a new service runs on this node, or another service that runs or starts here uses what it uses.

    ``working`` are the jobs of the node's workers. Raises :class:`ServiceError` if the answer is unknown, or if an
    instance has ended here, and its writes could reach the storage after a start on another node.
    """
    uses = set(host.list_exclusive_uses(job.sid, job.config))

    def overlaps(sid: str, config: Config) -> bool:
        return not uses.isdisjoint(host.list_exclusive_uses(sid, config))

    if any(other.wants_running and overlaps(other.sid, other.config) for other in working):  # checks restart parts
        return True

    def list_overlapping(records: StartRecords) -> list[tuple[str, Config]]:
        others = _read_other_records(records, job.sid) if uses != {job.sid} else {}
        return [other for other in others.items() if overlaps(*other)]

    # The other service may have been removed, or be a group that has lost a part. The job's own probe may miss it.
    candidates = list_overlapping(host.started)
    if any(is_found(host, *other) for other in candidates) or is_found(host, job.sid, job.config, job.holds):
        return True
    kinds = (host.started, host.unflushed)
    if not job.here and any(records.has(job.sid) or list_overlapping(records) for records in kinds):
        pass_full_barrier(host, job)
    return False


def _read_other_records(records: StartRecords, own_sid: str) -> dict[str, Config]:
    configs = {}
    for sid in records.list_sids():
        with suppress(ServiceError):  # one damaged record must not prevent all new services
            if sid != own_sid and (config := records.read(sid)) is not None:
                configs[sid] = config
    return configs


def is_found(host: ServiceHost, sid: str, config: Config, holds: Sequence[str] = ()) -> bool:
    """Whether the service is here, as it was started or with this configuration. Raises :class:`ServiceError`."""
    recorded = host.started.read(sid)
    for possible in possible_configs(config, recorded):
        found = Service(host, sid, possible, holds).observe(Context(was_started=recorded is not None))
        if any(part.is_present for part in found):
            return True
        for part in found:
            if part.state != "stopped":
                raise ServiceError(part.explain())
    return False


def shows_copy(driver: ServiceDriver, part: Part) -> bool:
    """Whether the driver's cheap observations show a second copy.

    A registered service has none: it runs only where it is registered, or is migrating to.
    """
    return not is_registered(type(driver)) and _is_seen(driver, part)


def _is_seen(driver: ServiceDriver, part: Part) -> bool:
    return judge(part.sid, collect(part, driver.glance)).is_present


def _shows_outside_start(driver: ServiceDriver, part: Part) -> bool:
    """Whether a registered service runs here, and neither a migration nor a backup has started its process."""
    if not (isinstance(driver, Registered) and _is_seen(driver, part)):
        return False
    if driver.read_registration(part.sid, part.config, ()).holder:
        return False
    return not (isinstance(driver, Lockable) and driver.find_lock(part.sid, part.config, ()))


def explain_outside_starts(host: ServiceHost, stopped: Iterable[Job]) -> list[str]:
    """Return a reason for a reset for each registered service that runs here, although it should be stopped.

    The fencing of this node releases such a service, so it must not outlast the node's lock.
    """
    reasons = []
    for job in stopped:
        with suppress(ServiceError):  # a group has no driver, and no registered member
            driver = host.get_driver(job.sid)
            if is_registered(type(driver)) and _is_seen(driver, Part(job.sid, job.config)):
                reasons.append(f"{job.sid} was started without hacore")
    return reasons


def _list_others(job: Job, own: Sequence[Job]) -> list[Job]:
    """Return the node's services without the job's, which may be one of them if it is stopped."""
    return [service for service in own if service.sid != job.sid]


class CopySearch:
    """Finds and stops the second copies on one node. ``own`` are the jobs of the services that belong there.

    ``shares_machine``: other nodes run on this machine, as in a local cluster, and so have the same holds.
    """

    def __init__(self, host: ServiceHost, *, shares_machine: bool = False) -> None:
        self.host = host
        self.shares_machine = shares_machine
        self._found: defaultdict[str, set[str]] = defaultdict(set)
        """By service: the parts that were found as copies, and whose end has not been seen since."""
        self._held: dict[str, list[str]] = {}
        """By service: the declared holds that its last search has found."""

    def forget(self, sid: str) -> None:
        """Void the earlier findings of a service, because it has had a worker since."""
        self._found.pop(sid, None)
        self._held.pop(sid, None)

    def has_copy(self, job: Job, own: Sequence[Job]) -> bool:
        """Whether a part or a declared hold is here. Raises :class:`ServiceError` for an invalid configuration."""
        held = self._list_held(job, own)
        return bool(self.list_copies(job, own) or held)

    def list_findings(self, sid: str) -> tuple[str, ...]:
        """Return the members and the holds that the last search or stop has left here."""
        return tuple(sorted({*self._found[sid], *self._held.get(sid, ())} - {sid}))

    def list_copies(self, job: Job, own: Sequence[Job]) -> list[Part]:
        """Return the parts that run here. Raises :class:`ServiceError` for an invalid configuration."""
        return [part for part in self.host.list_parts(job.sid, job.config) if self._is_copy(job, part, own)]

    def stop_copies(self, job: Job, own: Sequence[Job]) -> None:
        """Stop the parts that run here, then the holds. Raises :class:`ServiceError` unless all have ended."""
        ports = self.host.list_server_ports()
        try:
            self._stop_parts(job, own)
        finally:  # a container may be what keeps a disk in use; but a stop command would fail without that container
            self._stop_held(job, own)
        pass_full_barrier(self.host, job, ports)

    def _stop_parts(self, job: Job, own: Sequence[Job]) -> None:
        service = Service(self.host, job.sid, job.config)
        for part in reversed(self.list_copies(job, own)):
            self.stop_revived(job, part)
            service.stop_alone(part, None)
            self._found[job.sid].discard(part.sid)
            if self._is_copy(job, part, own):
                raise ServiceError("it still runs after its stop", part.sid)

    def _stop_held(self, job: Job, own: Sequence[Job]) -> None:
        problems = []
        for name in self._list_held(job, own):
            try:
                self.stop_hold(job, name)
            except ServiceError as problem:  # the other holds must end all the same
                problems.append(problem)
        if problems:
            raise problems[0]
        if held := self._list_held(job, own):
            raise ServiceError(f"{held[0]} is still active after its stop", job.sid)

    def _list_held(self, job: Job, own: Sequence[Job]) -> list[str]:
        """Return the declared and the joint holds that are active here, unless this node may have them."""
        machine = self.host.side_effects
        held = []
        for name in (*job.holds, *self._list_joint_holds(job)):
            if name == NOTHING or name in job.unseen_holds:
                continue
            with suppress(ServiceError):  # an error shows no copy
                is_evident = not self.shares_machine and machine.is_evident(name)
                if is_evident and not (
                    machine.list_shareable([name]) or self._is_own_hold(name, _list_others(job, own))
                ):
                    held.append(name)
        self._held[job.sid] = held
        return held

    def _list_joint_holds(self, job: Job) -> list[str]:
        with suppress(ServiceError):  # the declared holds of an invalid service count all the same
            names = list_joint_holds(self.host, self.host.list_parts(job.sid, job.config))
            return [name for name in names if name not in job.holds]
        return []

    def _is_own_hold(self, name: str, own: Sequence[Job]) -> bool:
        """Whether a service of this node declares or manages the same. Earlier releases have allowed that."""
        if any(name in footprint.managed for footprint in self.host.side_effects.read_all()):
            return True
        for service in own:
            if name in service.holds:
                return True
            with suppress(ServiceError):  # an invalid configuration starts nothing
                for part in self.host.list_parts(service.sid, service.config):
                    if name in self.host.get_driver(part.sid).describe_uses(part.sid, part.config).holds:
                        return True
        return False

    def _is_copy(self, job: Job, part: Part, own: Sequence[Job]) -> bool:
        found = self._found[job.sid]
        with suppress(ServiceError):  # an error shows neither a copy nor the end of one
            if self._may_run(job, part, was_found=part.sid in found) and not self.is_shared(part):
                found.add(part.sid)
            else:
                found.discard(part.sid)
        if part.sid in found and any(self._is_part_of(part, service) for service in _list_others(job, own)):
            found.discard(part.sid)
        return part.sid in found

    def _may_run(self, job: Job, part: Part, *, was_found: bool) -> bool:
        driver = self.host.get_driver(part.sid)
        if is_registered(type(driver)):
            return job.is_unwatched and _shows_outside_start(driver, part)
        if self.was_revived(job, part) or shows_copy(driver, part):
            return True
        return was_found and judge(part.sid, collect(part, driver.observe)).ended.answer is not YES

    def _is_part_of(self, part: Part, service: Job) -> bool:
        """Whether a service of this node manages the same thing, perhaps with the configuration of its last start."""
        names: set[str] = set()
        with suppress(ServiceError):  # an invalid configuration starts nothing
            for config in possible_configs(service.config, self.host.started.read(service.sid)):
                names |= Service(self.host, service.sid, config).list_probed_names()
        return not names.isdisjoint(list_probed_names(self.host.get_driver(part.sid), part))

    # A real node overrides the following, because they depend on its engines and on its neighbours.

    def was_revived(self, job: Job, part: Part) -> bool:
        """Whether an engine has started a part of the service again after this node failed with it."""
        return False

    def stop_revived(self, job: Job, part: Part) -> None:
        """End what another starter has started of the part."""

    def stop_hold(self, job: Job, name: str) -> None:
        """End a hold of the service. Raises :class:`ServiceError` if that could do harm."""
        self.host.side_effects.stop_copy(name)

    def is_shared(self, part: Part) -> bool:
        """Whether other nodes on this machine would find the same instance."""
        return False
