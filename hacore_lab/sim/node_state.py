"""The state of one simulated node: its processes, connections, calls and side effects."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import Any, TypeAlias

from msgspec import Struct, field

from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.evidence.side_effects import Baseline, Footprint
from hacore.core.operations.driver import Config, Part, Starters
from hacore.core.operations.footprints import SideEffectHost
from hacore.core.protocol.job_requests import Facility, Outcome, ServiceNews
from hacore.core.protocol.power_requests import PowerOnOutcome, PowerOutcome, PowerReport
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import Sleep
from hacore.core.protocol.store_requests import Unavailable
from hacore.core.protocol.watchdog_requests import Message
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.part_machine import PartTask
from hacore.core.supervision.parts import Supervision
from hacore.interlock.permits import Permits


class SideEffects(SideEffectHost):
    """The containers and mounts of a node, and the footprints of its services. All of them end with the boot."""

    def __init__(self) -> None:
        self.present: dict[str, str] = {}
        """Each side effect, with the service that has really created it; "" if it is unrelated."""
        self.disks: set[str] = set()
        """The disks that were mounted at other times than during a start."""
        self.upcoming: list[str] = []
        """Unrelated side effects that appear during the next start."""
        self.footprints: dict[tuple[str, object], Footprint] = {}
        """By part and group, because all groups have parts with the same ids."""
        self.crashed: set[str] = set()
        """The containers that have ended by themselves, until their service is stopped."""
        self.is_engine_silent = False

    def read(self, part: Part) -> Footprint:
        return self.footprints.get((part.sid, part.config.get("part_of")), Footprint())

    def read_all(self) -> Iterable[Footprint]:
        return self.footprints.values()

    def write(self, part: Part, footprint: Footprint) -> None:
        self.footprints[part.sid, part.config.get("part_of")] = footprint

    def take_baseline(self, pids: Collection[int] = ()) -> Baseline:
        return Baseline(0.0, {*self.present, *self.disks}, [])

    def list_newer(self, baseline: Baseline) -> dict[str, bool]:
        return {name: True for name in self.present if name not in baseline.names}

    def list_mounted_disks(self) -> set[str]:
        return self.disks

    def find_held(self, names: Collection[str]) -> dict[str, Leftover]:
        return {name: Leftover(f"it still holds {name}") for name in names if name in self.present}

    def list_shareable(self, names: Collection[str]) -> list[str]:
        return []

    def observe_activity(self, name: str, seen: Collection[str] | None, since_s: float) -> Activity | Unknown:
        if self.is_engine_silent:
            return Unknown("its engine does not answer")
        if name in self.present:
            return Activity((name,))
        return Activity(crashed=(name,)) if name in self.crashed else Activity()

    def is_evident(self, name: str) -> bool:
        return name in self.present and not self.is_engine_silent

    def stop_copy(self, name: str) -> None:
        self.present.pop(name, None)

    def check_starters(self, names: Collection[str]) -> Starters:
        return Starters(())


BOOT_S = 2.0
"""The duration of a boot, unless a run sets another one. It is short, to save simulated time."""
STORE_TIMEOUT = Unavailable("no answer in time")
NO_LEADER = Unavailable("the store has no leader")
NO_SPACE = Unavailable("the store has reached its quota")
LATE_PROBABILITY = 0.3
"""The probability that a transaction or a message of a disconnected node arrives after all, later."""
ANSWER_LATER = object()
"""What the handler of a request returns if a later event will deliver the answer."""
Deferral: TypeAlias = Callable[[Callable[[], None]], None]
"""Takes an action, and runs it later."""


class SimProcess(Struct, eq=False):
    """A daemon, a worker, or a run of the replica table. The threads of an LRM are paused and killed with it."""

    number: int
    kind: str
    node: Node
    machine: Any
    parent: SimProcess | None = None
    generator: RequestGenerator[Any] | None = None
    request: Request[Any] | None = None
    """The request whose answer the process awaits."""
    alive: bool = True
    paused: bool = False
    next_step: Callable[[], None] | None = None
    """The next step, taken when the process is resumed."""
    sleep: Sleep | None = None
    is_wake_pending: bool = False
    """Whether it was woken during a round, so that its next sleep ends at once."""
    signals: set[str] = set()
    outcomes: list[ServiceNews] = []
    """Outcomes of an LRM's workers that it has not yet collected."""
    copy_outcomes: list[Outcome] = []
    """The same for its stops of second copies."""
    supervision: Supervision = field(default_factory=lambda: Supervision(PartTask.run, HealthTracker(print)))
    """The parts and health checks of an LRM."""
    permits: Permits = field(default_factory=Permits)
    """Those that an LRM has given to its workers."""
    resume: Callable[[], None] | None = None
    """Continues a worker that waits for the tasks of its parts."""
    power_outcomes: list[PowerOutcome] = []
    """Outcomes of a CRM's power-offs that it has not yet collected."""
    power_on_outcomes: list[PowerOnOutcome] = []
    power_reports: list[PowerReport] = []
    check_results: dict[str, tuple[str, str]] = {}
    """Results of an LRM's node checks that it has not yet collected."""
    prerequisites: object = None
    """The report of prerequisites that an LRM has published last."""
    lease_messages: dict[str, tuple[SimProcess, int]] = {}
    """By node: sender and number of its last request or agreement, if the daemon has not yet collected it."""
    requesters: dict[str, SimProcess] = {}
    """By node: the LRM whose request a CRM has collected last."""
    collected_s: float = 0.0
    """When the CRM collected these requests, without skipped time."""
    operations: JobOperations | None = None
    """Those of a worker."""
    connection: MuxConnection | None = None
    messages: deque[Message] = field(default_factory=deque)
    receive_number: int = 0
    """The number of the pending ``Receive`` of a multiplexer; 0 if there is none."""

    @property
    def root(self) -> SimProcess:
        """The daemon whose thread this is, or else the process itself."""
        return self.parent or self

    @property
    def actor(self) -> str:
        """The process's name in events. A worker has the name of its LRM."""
        return f"{self.node.name}/{self.root.kind}"

    def __str__(self) -> str:
        return f"{self.node.name}/{self.kind}#{self.number}"


class MuxConnection(Struct, eq=False):
    """An LRM's connection to a multiplexer, which behaves like :mod:`hacore.node.watchdogs.multiplexer_socket`."""

    number: int
    mux: SimProcess
    pending_calls: deque[tuple[Call, Message]] = field(default_factory=deque)
    """Calls without an answer."""

    @property
    def is_open(self) -> bool:
        """Whether the connection leads to a multiplexer, or will lead to the next one."""
        return self.mux.alive or self.number in self.mux.node.saved_deadlines


class Call(Struct, eq=False):
    """A call to the store or the multiplexer. ``answer`` is the error for a time-out until the real answer arrives."""

    process: SimProcess
    answer: Any
    on_timeout: Callable[[], None] = lambda: None
    arrived: bool = False
    finished: bool = False
    record_duration: Callable[[bool], None] = lambda _: None
    """Called when the caller continues, with whether the answer has arrived."""


class Node(Struct, eq=False):
    name: str
    powered: bool = False
    cut_off: bool = False
    """The node has no network."""
    unreachable_peers: set[str] = set()
    """The nodes that this node's messages do not reach."""
    pending_writes: set[str] = set()
    """Killed services whose writes the kernel has yet to deliver."""
    has_hanging_mount: bool = False
    """A file server does not answer, so each flush fails."""
    survivors: set[str] = set()
    """Killed services that still run, where no probe finds them."""
    reset_reasons: tuple[str, ...] = ()
    operations: set[int] = set()
    """The numbers of the workers whose start, stop or move is in progress, even if their LRM was killed."""
    loses_answers: bool = False
    """The node's requests reach the store, but the answers are lost."""
    store_refuses: bool = False
    """The store answers the node's calls with an error."""
    store_is_full: bool = False
    """The store answers the node's reads, and refuses its writes."""
    store_fails: bool = False
    """The node's calls to the store time out, although it has a network."""
    disabled_daemons: set[str] = set()
    """Kinds of daemons that an operator has stopped. The init system does not restart them in this boot."""
    is_defective: bool = False
    """The node does not boot any more."""
    has_watchdog: bool = True
    """False: the hardware watchdog cannot be opened."""
    can_start_lrm: bool = True
    """False: no new LRM gets to its first round, as after a broken update."""
    hanging: set[str] = set()
    """Facility.STATE_DISK, and the services whose workers hang. A reset ends only the latter."""
    failing_requests: set[tuple[str, type]] = set()
    """Kinds of daemons, each with a type of request for which its host raises an exception. No reset ends that."""
    boot_number: int = 0
    clock_rate: float = 1.0
    clock_offset_s: float = 0.0
    armed: bool = False
    """The hardware watchdog is running."""
    opened_by: SimProcess | None = None
    saved_deadlines: dict[int, float] = {}
    """What a killed multiplexer leaves to the next one."""
    fed_s: float = 0.0
    """When the hardware watchdog was last fed, in simulated time."""
    running: set[str] = set()
    copies: set[str] = set()
    """Services that something else has started here. The safety properties are about ``running``, hacore's starts."""
    autostart: set[str] = set()
    """Services of which the next boot starts a copy."""
    started: dict[str, Config] = {}
    """The start records of services."""
    started_parts: set[tuple[str, str]] = set()
    """The start records of parts, each with its group."""
    unflushed: dict[str, Config] = {}
    """The records of services that were stopped without a flush."""
    instances: dict[str, str] = {}
    """By service: the instance with which it was last started here."""
    daemons: dict[str, SimProcess] = {}
    workers: list[SimProcess] = []
    worker_delays_s: dict[str, float] = {}
    """By service: for how long its next worker is blocked before its first request."""
    replica_runs: list[SimProcess] = []
    shutdown_kind: str = ""
    is_reloading: bool = False
    """All daemons restart, as soon as the LRM has exited."""
    disturbed_s: float = -inf
    """The end of the last fault that justifies a reset, in simulated time."""
    failed_call_s: float = -inf
    """When a call to the store last timed out or was refused."""
    kills_s: list[float] = []
    """When the LRM or the multiplexer was killed."""
    side_effects: SideEffects = field(default_factory=SideEffects)

    def has_remains(self, sid: str) -> bool:
        """Whether something of the service runs here that its own probe does not find."""
        return sid in self.survivors or sid in self.side_effects.present.values()

    @property
    def is_on(self) -> bool:
        """Whether its fence device reports on."""
        return self.powered

    @property
    def boot_id(self) -> str:
        """The name of this boot, in traces and in the registration of the machine."""
        return f"{self.name}.{self.boot_number}"

    @property
    def connection(self) -> MuxConnection | None:
        """The LRM's connection to the multiplexer."""
        lrm = self.daemons.get("lrm")
        return lrm.connection if lrm else None

    @property
    def can_work(self) -> bool:
        """Whether the node has no lasting fault that keeps it from running services while it is on."""
        has_daemons = self.can_start_lrm and not self.failing_requests
        return self.has_watchdog and has_daemons and Facility.STATE_DISK not in self.hanging

    def lose_power(self) -> None:
        """End the processes, and forget everything else that lasts only for one boot."""
        self.powered = self.armed = False
        self.opened_by = None
        self.reset_reasons = ()
        self.copies = self.autostart
        self.autostart = set()
        self.hanging &= {Facility.STATE_DISK}
        for process in (*self.daemons.values(), *self.workers, *self.replica_runs):
            process.alive = False
        processes = self.daemons, self.workers, self.replica_runs, self.operations, self.saved_deadlines
        records = self.started, self.started_parts, self.unflushed, self.side_effects.footprints
        for lost in (*processes, *records, self.pending_writes, self.survivors, self.side_effects.present):
            lost.clear()
        self.side_effects.crashed.clear()
        self.side_effects.disks.clear()

    def list_threads(self, daemon: SimProcess) -> list[SimProcess]:
        return [thread for thread in self.workers + self.replica_runs if thread.parent is daemon]

    def end_thread(self, thread: SimProcess) -> None:
        thread.alive = False
        (self.workers if thread.kind == "worker" else self.replica_runs).remove(thread)

    def is_in_boot(self, boot_number: int) -> bool:
        return self.powered and self.boot_number == boot_number

    def repair(self) -> None:
        """End the faults of the node's disks and daemons."""
        self.has_hanging_mount = False
        self.can_start_lrm = True
        self.hanging.clear()
        self.failing_requests.clear()

    def can_reach(self, peer: Node) -> bool:
        """Whether this node's messages reach that one."""
        return peer is self or not (self.cut_off or peer.cut_off or peer.name in self.unreachable_peers)
