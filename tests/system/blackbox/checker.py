"""The verdicts of the black-box test: safety, Truth, Availability and Calm.

Each is a pure function of what the test has done (World), what the kernel shows (Run), and what hacore's commands have
printed. This module imports only the standard library, so that it cannot share a mistake with hacore.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

NODE_OBSTACLES = {"node_shutting_down", "node_fencing", "node_defective", "node_hanging"}
CLUSTER_OBSTACLES = {"disarmed", "shut_down"}
"""The warnings that explain a service's state although the service is not their subject."""


class Fault(Enum):
    """What may be wrong with a node, for any length of time."""

    OFF = auto()
    SHUTTING_DOWN = auto()
    NO_STORE = auto()
    NO_WATCHDOG = auto()
    FROZEN_DISK = auto()
    FULL_DISK = auto()
    NO_PROCESSES = auto()
    STALLED_MOUNT = auto()


@dataclass
class Node:
    faults: set[Fault] = field(default_factory=set)
    is_in_maintenance: bool = False

    @property
    def is_lost(self) -> bool:
        return bool(self.faults & {Fault.OFF, Fault.NO_STORE})

    @property
    def has_failed(self) -> bool:
        """Whether its services must leave. A full disk or a stalled file server is no reason to stop one."""
        return bool(self.faults - {Fault.FULL_DISK, Fault.STALLED_MOUNT})


@dataclass
class Service:
    """A service as the operator has requested it, and its faults. It is added on ``node``."""

    sid: str
    node: str
    members: tuple[str, ...] = ()
    requested: str = "started"
    is_pinned: bool = False
    """Whether a strict rule keeps the service on ``node``."""
    prefers_node: bool = False
    after: str = ""
    """The service that must run before this one starts."""
    restarts_with_earlier: bool = False
    """Whether the rule is `--requires`, so that the service also stops with ``after``."""
    companion: str = ""
    """The service with which this one must share a node."""
    avoids: tuple[str, ...] = ()
    """The services from which this one is kept apart if possible."""
    memory_percent: int = 0
    """Of a node's memory."""
    has_health_check: bool = False
    """The check writes to the node's state disk."""
    uses_file_server: bool = False
    """Whether its program is on the file server, which its health check reads, too."""
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Further keys of its entry in the cluster file."""
    agent_timeout_s: float = 0
    """For each action of an OCF agent; 0 for the defaults."""
    drained_from: set[str] = field(default_factory=set)
    start_fails_on: set[str] = field(default_factory=set)
    stop_fails_on: set[str] = field(default_factory=set)
    monitor_fails_on: set[str] = field(default_factory=set)
    """These three include the nodes on which the action hangs."""
    is_crashing: bool = False
    """Whether each run ends by itself soon, on every node."""

    @property
    def programs(self) -> tuple[str, ...]:
        return self.members or (self.sid,)

    def is_sick_on(self, name: str, node: Node) -> bool:
        """Whether a fault of this service keeps it from starting on the node, or from being seen to run there."""
        is_stalled = self.uses_file_server and Fault.STALLED_MOUNT in node.faults
        return self.is_crashing or is_stalled or name in self.start_fails_on | self.monitor_fails_on


@dataclass
class World:
    """The effect that the faults and commands so far must have."""

    nodes: dict[str, Node]
    services: dict[str, Service]
    is_disarmed: bool = False
    is_shut_down: bool = False


@dataclass(frozen=True)
class Run:
    """One process run of a service, or of a member of a group."""

    program: str
    node: str
    is_alive: bool = True
    was_alone: bool = True
    """Whether the process got the kernel's lock on the program at its start."""


def locate(service: Service, runs: Sequence[Run]) -> str | None:
    """Return the node on which all programs of the service run."""
    nodes = {run.program: run.node for run in runs if run.is_alive}
    places = {nodes.get(program) for program in service.programs}
    return places.pop() if len(places) == 1 else None


def find_candidates(world: World, runs: Sequence[Run], service: Service) -> list[str]:
    """Return the nodes on which the service could start now."""
    if service.after and not locate(world.services[service.after], runs):
        return []

    shared_node = locate(world.services[service.companion], runs) if service.companion else None

    def has_room(name: str) -> bool:
        others = [other for other in world.services.values() if other is not service and locate(other, runs) == name]
        return sum(each.memory_percent for each in (service, *others)) <= 100

    return [
        name
        for name, node in world.nodes.items()
        if node.faults <= {Fault.STALLED_MOUNT} and not node.is_in_maintenance
        if shared_node in {None, name}
        if name == service.node or not service.is_pinned
        if not service.is_sick_on(name, node) and has_room(name)
    ]


# -------------------------------------------------------------------------------------------- safety and availability


def check_safety(runs: Sequence[Run]) -> Iterator[str]:
    """No program starts while another copy runs."""
    for run in runs:
        if not run.was_alone:
            yield f"Safety: a second copy of {run.program} has started on {run.node}"


def check_availability(world: World, runs: Sequence[Run]) -> Iterator[str]:
    """Each service that could run on a working node runs on one, unless the operator has stopped it.

    The exceptions need an operator: a disarmed cluster, and a stop that fails on a node that shuts down, or that
    must precede the service's restart with another one.
    """
    if world.is_disarmed:
        return
    for sid, service in world.services.items():
        place, candidates = locate(service, runs), find_candidates(world, runs, service)
        is_stuck = any(Fault.SHUTTING_DOWN in world.nodes[name].faults for name in service.stop_fails_on)
        is_stuck |= service.restarts_with_earlier and bool(service.stop_fails_on)
        if service.requested != "started" or world.is_shut_down:
            if any(run.is_alive and run.program in service.programs for run in runs):
                yield f"Availability: {sid} runs, although it was stopped"
        elif is_stuck or not candidates:
            continue
        elif place is None:
            yield f"Availability: {sid} is down, but could run on {candidates}"
        elif world.nodes[place].has_failed:
            yield f"Availability: {sid} is still on the failed {place}, but could run on {candidates}"
        elif world.nodes[place].is_in_maintenance and place not in service.stop_fails_on:
            yield f"Availability: {sid} is still on the drained {place}, but could run on {candidates}"


# --------------------------------------------------------------------------------------------------------------- calm


def find_allowed_stops(world: World) -> set[tuple[str, str]]:
    """Return each service and node for which a fault, a rule or a request is a reason to stop the service there."""
    allowed = set()
    open_nodes = {name for name, node in world.nodes.items() if not node.is_lost and not node.is_in_maintenance}
    for sid, service in world.services.items():
        is_stopped = service.requested != "started" or world.is_shut_down
        can_start = not service.after or world.services[service.after].requested == "started"
        homes = service.drained_from | {service.node} if service.prefers_node else service.drained_from
        for name, node in world.nodes.items():
            is_drained = node.is_in_maintenance and bool(open_nodes) and not service.is_pinned
            may_return = can_start and bool(homes & open_nodes - {name})
            is_sick = service.is_sick_on(name, node)
            if is_stopped or is_drained or may_return or is_sick or _may_be_reset(world, name):
                allowed.add((sid, name))
    return allowed


def _may_be_reset(world: World, name: str) -> bool:
    """Whether the node has failed, a stop fails in its shutdown, or a start may hang while the store can spare it."""
    node = world.nodes[name]
    if Fault.SHUTTING_DOWN in node.faults and any(name in it.stop_fails_on for it in world.services.values()):
        return True
    may_hang = Fault.STALLED_MOUNT in node.faults and any(it.uses_file_server for it in world.services.values())
    return node.has_failed or (may_hang and not any(other.is_lost for other in world.nodes.values()))


def find_allowed_resets(world: World) -> set[str]:
    return {name for name in world.nodes if _may_be_reset(world, name)}


def check_resets(resets: Sequence[str], allowed: Collection[str], failed: Collection[str]) -> Iterator[str]:
    """Each reset had a reason. The nodes that have not ``failed`` share their fault, so they get one reset in all."""
    for name in resets:
        if name not in allowed:
            yield f"Calm: {name} was reset without a reason"
    shared = [name for name in resets if name not in failed]
    if len(shared) > 1:
        yield f"Calm: {shared} were reset for the same hang"


def find_sick_programs(world: World) -> set[str]:
    """Return the programs that a fault of their own service may end any number of times."""
    nodes = world.nodes.items()
    sick = [it for it in world.services.values() if any(it.is_sick_on(name, node) for name, node in nodes)]
    return {program for service in sick for program in service.programs}


def check_repetitions(
    ended: Sequence[Run], sick_programs: Collection[str], resets: Sequence[str], step_count: int
) -> Iterator[str]:
    """Each fault or command interrupts a healthy program or a node at most once. An earlier one may add a move."""
    counts = Counter([*(run.program for run in ended if run.program not in sick_programs), *resets])
    for subject, count in counts.items():
        if count > step_count + 1:
            yield f"Calm: {subject} was interrupted {count} times by {step_count} faults and commands"


def check_calm(world: World, ended: Sequence[Run], allowed: Collection[tuple[str, str]]) -> Iterator[str]:
    """Each run that has ended had a reason to."""
    for sid, service in world.services.items():
        if service.restarts_with_earlier and any(other == service.after for other, _ in allowed):
            continue
        for run in ended:
            if run.program in service.programs and (sid, run.node) not in allowed:
                yield f"Calm: {run.program} was stopped on {run.node} without a reason"


def check_history(moved: Mapping[str, str], history: str) -> Iterator[str]:
    """The last move in `hacore history` of each of these services leads to its new node, and has a reason."""
    moves = re.findall(r"(?:^|; )([^;\n]*?) moved from \w+ to (\w+)(: \S)?", history, re.MULTILINE)
    for sid, node in moved.items():
        own = [(target, bool(reason)) for subjects, target, reason in moves if sid in re.split("[, ]", subjects)]
        if own[-1:] != [(node, True)]:
            yield f"Calm: the history has no reason for the move of {sid} to {node}"


# -------------------------------------------------------------------------------------------------------------- truth


@dataclass(frozen=True)
class Report:
    """What `hacore status` or the metrics state."""

    source: str
    node_states: Mapping[str, str | None]
    assigned: Mapping[str, str]
    """The node of each service."""
    running: Collection[str]
    warnings: Collection[tuple[str, str]]
    """The code and the subject of each."""

    def has_warning_for(self, sid: str) -> bool:
        return any(
            subject == sid or code in CLUSTER_OBSTACLES or (code in NODE_OBSTACLES and subject == self.assigned[sid])
            for code, subject in self.warnings
        )


def parse_metrics(samples: Mapping[str, float]) -> Report:
    """Return what the samples of `hacore cluster metrics` state."""

    def find_labels(metric: str) -> list[dict[str, str]]:
        names = [name for name, value in samples.items() if value == 1 and name.startswith(f"hacore_{metric}{{")]
        return [dict(re.findall(r'(\w+)="(.*?)"', name)) for name in names]

    return Report(
        "metrics",
        {labels["node"]: labels["state"] for labels in find_labels("node_state")},
        {labels["service"]: labels["node"] for labels in find_labels("service_state")},
        {labels["service"] for labels in find_labels("service_running")},
        {(labels["code"], labels["subject"]) for labels in find_labels("warning")},
    )


def check_report(world: World, runs: Sequence[Run], report: Report) -> Iterator[str]:
    """Services and nodes are as reported, and whatever is not as requested has a warning."""
    problems = [_judge_service(service, locate(service, runs), report) for service in world.services.values()]
    problems += [_judge_node(name, node, report) for name, node in world.nodes.items()]
    return (f"Truth of {report.source}: {problem}" for problem in problems if problem)


def check_expiry(long_down: Collection[str], report: Report) -> Iterator[str]:
    """A service that has been down for a few monitor intervals is not shown as running, whatever fault goes on."""
    for sid in long_down:
        if sid in report.running:
            yield f"Truth of {report.source}: {sid} has been down for long, but is still shown as running"


def _judge_service(service: Service, place: str | None, report: Report) -> str:
    sid = service.sid
    if sid not in report.assigned:
        return f"{sid} is missing"
    is_looping = service.is_crashing and service.requested == "started"
    if is_looping or place in service.monitor_fails_on:  # it may start or end at any moment
        return "" if report.has_warning_for(sid) else f"{sid} keeps failing, and has no warning"
    if place and place != report.assigned[sid]:
        return f"{sid} runs on {place}, but is shown on {report.assigned[sid]}"
    if sid in report.running:
        return "" if place else f"{sid} is down, but is shown as running"
    if (place or service.requested == "started") and not report.has_warning_for(sid):
        return f"{sid} is not shown as running, and has no warning"
    return ""


def _judge_node(name: str, node: Node, report: Report) -> str:
    state = report.node_states.get(name)
    codes = {code for code, subject in report.warnings if subject == name}
    absence = {"node_offline", "node_fencing"}
    healthy_states = {"draining", "drained"} if node.is_in_maintenance else {"online"}
    if node.is_lost:
        is_true = state in {"offline", "being fenced"} and bool(codes & absence)
    elif Fault.SHUTTING_DOWN in node.faults:
        is_true = bool(codes)
    elif node.has_failed:  # an idle node does not notice its defect
        is_used = any(report.assigned[sid] == name for sid in report.running)
        is_true = not is_used or bool(codes & {*NODE_OBSTACLES, *absence})
    elif Fault.STALLED_MOUNT in node.faults:
        is_true = state in healthy_states and "mount_hanging" in codes
    else:
        expected = {"disk_full"} if Fault.FULL_DISK in node.faults else set()
        is_true = (
            state in healthy_states and codes & {"disk_full", "mount_hanging", *absence, *NODE_OBSTACLES} == expected
        )
    return "" if is_true else f"{name} is shown as {state} with the warnings {sorted(codes)}, but is {node}"


def check_why(
    service: Service, runs: Sequence[Run], obstacles: Collection[str], text: str, status: Report
) -> Iterator[str]:
    """`hacore why` names an obstacle only with a warning, and otherwise where the service runs."""
    sid, place = service.sid, locate(service, runs)
    if obstacles:
        is_true = status.has_warning_for(sid)
    elif place:
        is_true = text.startswith(f"{sid} is running on {place}.")
    else:
        is_true = service.requested != "started" and text.startswith(f"{sid} is stopped")
    if not is_true:
        yield f"Truth of why: {sid} runs on {place}, but the answer is: {text}"


def check_status_without_store(runs: Sequence[Run], text: str) -> Iterator[str]:
    """`hacore status` on a node that cannot reach the store does not deny the services of other nodes."""
    for node in sorted({run.node for run in runs if run.is_alive}):
        if not re.search(rf"^{node} .*(may be running|kept running)", text, re.MULTILINE):
            yield f"Truth of status: services run on {node}, but the answer is: {text}"
