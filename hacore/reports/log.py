"""The daemons' events for operators: what each means, the log, and notifications. The log has one line per event:

    crm: service_state sid=proc:web node=beta from=recovery to=started

In systemd's journal each line has a severity (man 3 sd-daemon), so `journalctl -u hacore -p warning` shows the events
that may need action.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from hacore.linux.clock import now_s
from hacore.linux.realtime import ordinary_priority_prefix
from hacore.linux.tasks import MAX_QUEUED, BackgroundWriter
from hacore.protocol.requests import EmitEvent, Unavailable
from hacore.protocol.timing import Timing

COMMAND_TIMEOUT_S = 30.0
"""How long the command may take. After that its process group is killed."""
FLUSH_TIMEOUT_S = 2.0
"""How long a daemon's exit waits for pending notifications."""


class Notifier:
    """Passes each event of a daemon to ``command`` as a JSON line; without a command it does nothing.

    The command runs in the background, and gets all events since its last run. So daemons never wait for it, and a
    burst of events does not cause a burst of mails.
    """

    def __init__(self, command: str, node: str, daemon: str) -> None:
        self._command, self._source = command, {"node": node, "daemon": daemon}
        self._background = BackgroundWriter() if command else None
        self._events: deque[dict[str, Any]] = deque(maxlen=MAX_QUEUED)

    def notify(self, event: EmitEvent) -> None:
        """Queue an event, with its time in seconds since boot, as in traces. Never waits."""
        if self._background:
            self._events.append({"t": now_s(), **self._source, "event": event.event, "about": event.fields})
            self._background.submit(self._run)

    def finish(self) -> None:
        if self._background:
            self._background.finish(FLUSH_TIMEOUT_S)

    def _run(self) -> None:
        lines = [json.dumps(self._events.popleft()) + "\n" for _ in range(len(self._events))]
        if not lines:
            return
        command = [*ordinary_priority_prefix(), "/bin/sh", "-c", self._command]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, text=True, start_new_session=True)
        with process:
            try:
                process.communicate("".join(lines), timeout=COMMAND_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


LASTING_ROUNDS = 6
"""For how many rounds a problem must last until it is reported, and must be absent until its end is."""


class StoreHealth:
    """Emits an event if the store is slow or unavailable for a while: each kind once, until the store has recovered.

    Single calls that fail are normal, and are not reported.
    """

    def __init__(self, timing: Timing, emit: Callable[[EmitEvent], None]) -> None:
        self._timing, self._emit = timing, emit
        self._problems: dict[str, tuple[float, float]] = {}
        """By event: when the first call with that problem began, and when the last one ended."""
        self._reported: set[str] = set()

    def observe(self, answer: object, began_s: float, ended_s: float) -> None:
        """Record the answer to a call. Reads may succeed while writes fail, so one success ends no problem."""
        lasting_s = LASTING_ROUNDS * self._timing.round_s
        self._problems = {event: span for event, span in self._problems.items() if began_s - span[1] < lasting_s}
        if isinstance(answer, Unavailable):
            problem = EmitEvent("store_unavailable", {"reason": answer.reason})
        elif ended_s - began_s > self._timing.call_timeout_s:
            problem = EmitEvent("store_slow", {"took_s": round(ended_s - began_s, 2)})
        else:
            problem = None
        if problem:
            first_s, _ = self._problems.get(problem.event, (began_s, ended_s))
            self._problems[problem.event] = first_s, ended_s
            if ended_s - first_s >= lasting_s and problem.event not in self._reported:
                self._reported.add(problem.event)
                self._emit(problem)
        elif self._reported and not self._problems:
            self._reported.clear()
            self._emit(EmitEvent("store_recovered", {}))


ERROR, WARNING, NOTICE, INFO = 3, 4, 5, 6
"""Severities as in syslog: needs action; a problem that is being handled; worth knowing; everything else."""


class EventType(NamedTuple):
    """What an event means, and which fields it may have."""

    meaning: str
    fields: str
    severity: int = INFO
    """Where STATE_SEVERITY does not give another one."""


EVENTS = {
    # every daemon
    "daemon_state": EventType("The CRM or LRM changed its state.", "from to"),
    "document_error": EventType("A part of a document is invalid, and was left out.", "problem", ERROR),
    "round_interrupted": EventType("An unexpected error interrupted a round; the LRM continues.", "problem", ERROR),
    "trace_incomplete": EventType("A request could not be written to the trace.", "request problem", WARNING),
    "store_unavailable": EventType("Calls to the store have been failing for six rounds.", "reason", WARNING),
    "store_slow": EventType("Calls to the store have been exceeding call_timeout_s for six rounds.", "took_s", WARNING),
    "store_recovered": EventType("The store has answered all calls in time for six rounds.", "", NOTICE),
    "watchdog_state": EventType("The watchdog multiplexer changed its state.", "from to"),
    "watchdog_resumed": EventType(
        "The watchdog multiplexer was killed, and a new one continues with its clients.", "clients", WARNING
    ),
    # locks
    "lock_acquired": EventType("The daemon took the lock.", "lock"),
    "lock_kept": EventType("The daemon took the lock, which its node owned already.", "lock"),
    "lock_released": EventType("The CRM stops, and released the manager lock.", "lock"),
    "lock_released_idle": EventType("The CRM released the manager lock, because nothing is configured.", "lock"),
    "lease_extended": EventType(
        "The LRM cannot renew its lock; peers extend its lease, so its services keep running.", "peers", WARNING
    ),
    "services_killed": EventType(
        "The lease ends: the LRM killed its services, which are declared safe to kill, and the machine stays up.",
        "services marked missing_peers",
        ERROR,
    ),
    "reset_needed": EventType(
        "The LRM must give up its services, and a kill may not be enough, so the watchdog will reset the machine.",
        "services marked missing_peers reasons",
        ERROR,
    ),
    "kill_failed": EventType(
        "The LRM could not verify the end of its services, so the watchdog will reset the machine.",
        "services marked missing_peers",
        ERROR,
    ),
    "lrm_resumed": EventType("The LRM was killed, and a new one took over its deadline in time.", "", WARNING),
    # nodes and fencing
    "node_state": EventType("The master changed the state of a node.", "node from to"),
    "node_check": EventType(
        "A check of this node is `failing`, is `unknown` because it cannot be run, or no longer is.", "check to problem"
    ),
    "node_removed": EventType("The master forgot a node that is no longer a member.", "node"),
    "fencing_requested": EventType("An operator requested that a node be fenced.", "node", NOTICE),
    "fence_started": EventType("The master began to fence a node that is lost.", "node"),
    "fence_done": EventType("The node is fenced: its services can be recovered.", "node", NOTICE),
    "power_off_asked": EventType("The node's fencing devices were asked to switch it off.", "node"),
    "powered_off": EventType("The fencing devices verified that the node is off.", "node", NOTICE),
    "power_off_failed": EventType(
        "The fencing devices could not verify that the node is off; its lock must expire.", "node reason", ERROR
    ),
    # decisions of the master about services
    "service_added": EventType("A service is managed from now on.", "sid node"),
    "service_held_back": EventType(
        "A new service or a change takes no effect, because something could run twice.", "sid reason", WARNING
    ),
    "already_running": EventType(
        "A new service is not started, because it runs, or may run, on other nodes.", "sid node elsewhere", WARNING
    ),
    "service_removed": EventType("A service is no longer managed.", "sid reason"),
    "service_state": EventType("The master changed the state of a service.", "sid node from to target timeout"),
    "service_recovered": EventType("A service moves from its fenced node to another.", "sid node target", NOTICE),
    "service_followed": EventType(
        "A guest was moved without hacore, and is assigned to the node that has it.", "sid node target", WARNING
    ),
    "service_unlocked": EventType("A recovered guest had a stale lock, which was removed.", "sid lock"),
    "recovery_blocked": EventType("No node can take a service of a fenced node.", "sid node", ERROR),
    "failback": EventType("A service returns to its node after maintenance.", "sid node"),
    "rebalance": EventType("A service moves, to even out the load.", "how sid target before after"),
    "command_refused": EventType("The master refused an operator's command.", "id command reason", WARNING),
    "disarmed": EventType("The cluster is disarmed: no watchdog is armed.", ""),
    "disarm_withdrawn": EventType("The cluster was armed again before it was disarmed.", ""),
    "rearmed": EventType("The cluster is armed again.", ""),
    "cluster_shutdown": EventType("The master stops all services, for a shutdown of the cluster.", ""),
    "cluster_resumed": EventType("The shutdown of the cluster has ended, so the services start again.", ""),
    # an LRM's work on a service
    "service_starting": EventType("The service is being started.", "sid"),
    "service_started": EventType("The service was started.", "sid"),
    "service_exited": EventType("The service ended unexpectedly; it is started again.", "sid", WARNING),
    "service_crash_looping": EventType(
        "The service ended unexpectedly once more; it is tried on another node, if there is one.", "sid", ERROR
    ),
    "start_failed": EventType("The service could not be started.", "sid", WARNING),
    "start_retried": EventType("The start will be tried again.", "sid tries"),
    "start_given_up": EventType("The start will not be tried again on this node.", "sid tries"),
    "service_stopping": EventType("The service is being stopped.", "sid timeout"),
    "service_stopped": EventType("The service was stopped.", "sid"),
    "stop_failed": EventType("The service could not be stopped.", "sid", ERROR),
    "member_starting": EventType("A member of the group is being started.", "sid member"),
    "member_started": EventType("A member of the group was started.", "sid member"),
    "member_failed": EventType("A member of the group has failed, while others run.", "sid member", WARNING),
    "member_stopping": EventType("A member of the group is being stopped.", "sid member"),
    "member_stopped": EventType("A member of the group was stopped.", "sid member"),
    "move_started": EventType("The service is being moved.", "sid how target"),
    "move_finished": EventType("The service was moved.", "sid how target"),
    "operation_aborted": EventType("A backup or other operation was aborted for a shutdown.", "sid lock", WARNING),
    "move_failed": EventType("The service could not be moved.", "sid how target", WARNING),
    "second_copy": EventType(
        "A service of another node was `found` here, was `stopped`, is `stuck`, or is `gone` without hacore's stop.",
        "sid to problem",
        NOTICE,
    ),
    "replica_state": EventType(
        "The link of this node's replica has changed, or the nodes whose replica is current.",
        "sid replica to current",
        NOTICE,
    ),
    "wrong_node": EventType("A start was requested on a node that does not have the service.", "sid", WARNING),
    "operation_failed": EventType("A start, stop, move or check of the service failed.", "sid problem", WARNING),
}
"""All events that daemons emit."""

STATE_SEVERITY = {
    ("node_state", "fence"): ERROR,
    ("service_state", "error"): ERROR,
    ("second_copy", "found"): ERROR,
    ("second_copy", "stuck"): ERROR,
    ("replica_state", "split_brain"): ERROR,
    ("replica_state", "suspended"): ERROR,
    ("watchdog_state", "expired"): ERROR,
    ("daemon_state", "lost_agent_lock"): WARNING,
    ("daemon_state", "lost_manager_lock"): WARNING,
    ("node_state", "unknown"): WARNING,
    ("node_check", "failing"): WARNING,
    ("node_check", "unknown"): WARNING,
    ("node_check", "passing"): NOTICE,
    ("daemon_state", "master"): NOTICE,
    ("node_state", "online"): NOTICE,
}
"""The severity of a state change, by its event and the new state."""


def severity(event: str, fields: Mapping[str, Any]) -> int:
    """Return the severity of an event."""
    default = EVENTS[event].severity if event in EVENTS else INFO
    return STATE_SEVERITY.get((event, str(fields.get("to"))), default)


def format_event(event: str, fields: Mapping[str, Any]) -> str:
    """Format an event as one line."""
    return " ".join([event, *(f"{key}={' '.join(str(value).split())}" for key, value in fields.items())])


class Log:
    """A daemon's log on stderr. It is written in the background, because daemons must not wait for the journal."""

    def __init__(self, daemon: str, background: BackgroundWriter) -> None:
        self._daemon, self._background, self._to_journal = daemon, background, _is_journal()

    def log_event(self, event: EmitEvent) -> None:
        self.log(format_event(event.event, event.fields), severity(event.event, event.fields))

    def log(self, message: str, level: int = INFO) -> None:
        self._background.print_line(f"{f'<{level}>' if self._to_journal else ''}{self._daemon}: {message}")


def _is_journal() -> bool:
    """Whether stderr is connected to the journal (man 5 systemd.exec, JOURNAL_STREAM)."""
    stderr = os.fstat(2)
    return os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"
