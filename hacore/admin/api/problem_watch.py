"""The process that notifies operators of problems. The CRM of each node with recipients keeps it running.

One of these processes is the *sender*. It reads the status, and :mod:`hacore.admin.explain.problem_changes` decides
what is new. A message is in the store before it is sent, so the next sender delivers it if this one cannot. The sender
need not be the master, and can therefore report that there is none.

A node that cannot use the store reports that by itself, unless it can leave that to another node.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from math import inf
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.notifications import send_notification
from hacore.admin.api.status_reader import StatusReader, build_status
from hacore.admin.api.store_access import open_as_operator
from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.problem_changes import (
    LONG_DELAY_S,
    ChangeTimer,
    assign_notices,
    compose_message,
    describe_beginning,
    find_changes,
    record_changes,
)
from hacore.admin.explain.problems import ClusterProblem
from hacore.core.documents.document_codec import dump, read_if_valid
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.notices import NOTICES, Notice, Notices, Notification
from hacore.core.documents.own_causes import OMITTED, drop_fence_output, drop_output
from hacore.core.documents.settings_document import timing_or_default
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import HacoreError, StoreError, StoreUnavailableError
from hacore.core.findings.traits import Source
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.interlock.expiry import ChangeTracker
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.node.config.machine import URLS_FILE, state_path
from hacore.node.history.cluster_history import MAX_SERVICES, REPORTED_OUTAGE_EVENT, ClusterHistory, Entry, shorten
from hacore.node.history.history_store import append, read_history
from hacore.node.stores import Store

POLL_INTERVAL_S = 2.0
MAX_CPU_SHARE = 0.05
"""The status of a large cluster is read less often."""
RENEWAL_S = 60.0
SENDER_TIMEOUT_S = 3 * RENEWAL_S
"""After this time, a sender is replaced although its node runs. It may hang, or have no recipients any more."""
RETRY_S = 15.0
"""The pause after a message that could not be sent."""
HANDOVER_S = 60.0
"""After failing this long, the sender lets another node try. A quicker change would keep restarting the delays."""
MAX_OUTBOX = 20
BOOT_OUTAGE_FILE = "boot-outage.json"


class _BootOutage(Struct, frozen=True):
    """What a node remembers between its attempts to start without the store."""

    boot: str
    since_s: float
    notice: Notice | None = None


def _read_boot_outage(path: Path) -> _BootOutage | None:
    with suppress(OSError, msgspec.DecodeError):
        outage = msgspec.json.decode(path.read_bytes(), type=_BootOutage)
        if outage.boot == boot_id():
            return outage
    return None


def _read_without_output(reader: StatusReader) -> ClusterView:
    view = reader.read_view()
    return replace(view, unchecked=drop_output(view.unchecked), document_filter=DocumentFilter())


class _OvertakenError(Exception):
    """Another node has written the document since it was read."""


class ProblemWatch:
    """The notifications of one node. ``clock`` returns monotonic seconds."""

    def __init__(self, directory: Path, node: str, clock: Callable[[], float] = now_s) -> None:
        self._directory = directory
        self._node = node
        self._clock = clock
        self._boot_outage_path = state_path(directory, node) / BOOT_OUTAGE_FILE
        self._reader: StatusReader | None = None
        self._notices = Notices()
        """As last read or written, at ``_revision``."""
        self._revision = 0
        self._tracker = ChangeTracker()
        self._timer = ChangeTimer()
        self._retry_s = -inf
        self._failing_since_s = inf
        self._outage_since_s = inf
        self._outage_notice: Notice | None = None
        """What this node has reported without the store. The sender reports its end."""
        self._unrecorded: list[Entry] = []
        """The outages that this node has reported, until the history has them."""

    def step(self) -> None:
        """Do what is due. Raises ConfigError."""
        try:
            with suppress(_OvertakenError):
                self._reader = self._reader or StatusReader(self._directory, open_as_operator(self._directory))
                self._follow_store(self._reader)
            self._outage_since_s = inf
        except StoreError:
            self.close()
            self._tracker = ChangeTracker()  # the sender could not write either
            self._outage_since_s = min(self._outage_since_s, self._clock())
            is_due = self._clock() >= max(self._outage_since_s + LONG_DELAY_S, self._retry_s)
            if is_due and not self._outage_notice:
                self._report_outage()

    def record_failed_start(self) -> bool:
        """Report if the store has kept the node from starting for long. An attempt may be a new process.

        Returns whether it is still too early for that report. Raises OSError and ConfigError.
        """
        old = _read_boot_outage(self._boot_outage_path)
        if old and old.notice:
            return False
        if old and self._clock() < old.since_s + LONG_DELAY_S:
            return True
        if old:
            self._report_outage()
        self._boot_outage_path.parent.mkdir(parents=True, exist_ok=True)
        new = _BootOutage(boot_id(), self._clock(), self._outage_notice)
        self._boot_outage_path.write_bytes(msgspec.json.encode(new))
        return old is None

    def adopt_boot_outage(self) -> None:
        """Take over what the failed starts have reported, so that its end is reported, too."""
        if outage := _read_boot_outage(self._boot_outage_path):
            self._outage_notice = outage.notice
            with suppress(OSError):
                self._boot_outage_path.unlink()

    def close(self) -> None:
        """Close the connection to the store. The next step opens another one."""
        if self._reader:
            self._reader.store.close()
        self._reader = None

    def _follow_store(self, reader: StatusReader) -> None:
        store = reader.store
        snapshot = store.read((NOTICES, SETTINGS, heartbeat_key("")))
        if isinstance(snapshot, Unavailable):
            raise StoreUnavailableError(snapshot.reason)
        self._notices = read_if_valid(snapshot, NOTICES, Notices) or Notices()
        self._revision = snapshot[NOTICES].revision
        self._register(store)
        self._record_outages(store)
        if self._notices.sender != self._node:
            self._timer = ChangeTimer()
            if not self._may_become_sender(snapshot):
                return
        if self._notices.sender != self._node or abs(time_of_day_s() - self._notices.renewed_at_s) >= RENEWAL_S:
            self._write(store, replace(self._notices, sender=self._node, renewed_at_s=round(time_of_day_s(), 1)))
        self._queue_changes(reader)
        self._deliver(store)

    def _register(self, store: Store) -> None:
        """Record that this node has recipients, and what it has reported by itself."""
        new = replace(self._notices, nodes=sorted({*self._notices.nodes, self._node}))
        known = new.by_problem.get(Source.CLUSTER.value)
        if self._outage_notice and (known is None or known.level != "critical"):
            new = replace(new, by_problem={**new.by_problem, Source.CLUSTER.value: self._outage_notice})
        # A store that is full still answers reads, so only a write shows the end of the outage.
        if new != self._notices or self._outage_since_s < inf:
            self._write(store, new)
        self._outage_notice = None

    def _may_become_sender(self, snapshot: Snapshot) -> bool:
        at_s = self._clock()
        own, theirs = heartbeat_key(self._node), heartbeat_key(self._notices.sender)
        self._tracker.observe(snapshot, (NOTICES, own, theirs), at_s)
        if at_s < self._retry_s:
            return False
        if not self._notices.sender or self._tracker.unchanged_s(NOTICES, at_s) >= SENDER_TIMEOUT_S:
            return True
        limit_s = timing_or_default(DocumentFilter().apply(Snapshot({SETTINGS: snapshot[SETTINGS]}, 0))).offline_s
        # If all nodes are silent, they must not keep replacing each other before a message is due.
        is_alive = self._tracker.has_changed_within(own, limit_s, at_s)
        return is_alive and self._tracker.unchanged_s(theirs, at_s) >= limit_s

    def _queue_changes(self, reader: StatusReader) -> None:
        view = _read_without_output(reader)
        problems = build_status(view).problems
        history = read_history(reader.store) if problems else ClusterHistory()
        new = replace(self._notices, by_problem=assign_notices(self._notices.by_problem, problems))
        worse = []
        if due := self._timer.select_due(find_changes(view, problems, history, new.by_problem), self._clock()):
            outbox = [*new.outbox, compose_message(due.values(), self._node, view.time_of_day_s)][-MAX_OUTBOX:]
            new = replace(new, by_problem=record_changes(new.by_problem, due, view.time_of_day_s), outbox=outbox)
            worse = [problem for problem in problems if problem.id in due and due[problem.id].is_worse]
        if new != self._notices:
            self._write(reader.store, new)
        self._note_outages(worse, view.snapshot.revision)
        self._record_outages(reader.store)

    def _note_outages(self, problems: Iterable[ClusterProblem], revision: int) -> None:
        """Keep these problems for the history of the services that they interrupt. A stalled daemon records nothing."""
        base = Entry(round(time_of_day_s(), 3), self._node, REPORTED_OUTAGE_EVENT, revision)
        for problem in problems:
            about = {"problem": shorten(problem.headline)}
            for first in range(0, len(problem.services), MAX_SERVICES):
                services = problem.services[first : first + MAX_SERVICES]
                self._unrecorded.append(replace(base, services=services, about=about))

    def _record_outages(self, store: Store) -> None:
        if self._unrecorded:
            with suppress(StoreError):  # the message matters more than its record, and the next step tries again
                append(store, self._unrecorded[0].document, self._unrecorded)
                self._unrecorded = []

    def _deliver(self, store: Store) -> None:
        while self._notices.outbox:
            message, *rest = self._notices.outbox
            if not message.has_no_output:
                message = replace(message, body=f"{message.title}; {OMITTED}")
            if not self._try_sending(message):
                self._failing_since_s = min(self._failing_since_s, self._clock())
                if self._clock() >= self._failing_since_s + HANDOVER_S:
                    self._failing_since_s = inf
                    self._retry_s = self._clock() + RETRY_S
                    self._write(store, replace(self._notices, sender=""))
                return
            self._failing_since_s = inf
            self._write(store, replace(self._notices, outbox=rest))

    def _try_sending(self, message: Notification) -> bool:
        """Return whether any recipient has the message. A repetition for the others would flood that one."""
        if self._clock() < self._retry_s:
            return False
        try:
            if failures := send_notification(self._directory, message):
                print(f"notify: not all recipients were reached: {failures}", file=sys.stderr)
        except (HacoreError, OSError) as problem:
            print(f"notify: {problem}; run `hacore cluster notify --test`", file=sys.stderr)
            self._retry_s = self._clock() + RETRY_S
            return False
        return True

    def _write(self, store: Store, notices: Notices) -> None:
        answer = store.transact({NOTICES: self._revision}, {NOTICES: dump(notices)})
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(answer.reason)
        if not isinstance(answer, Committed):
            raise _OvertakenError
        self._notices = notices
        self._revision = answer.revision

    def _report_outage(self) -> None:
        outage = diagnose_outage(self._directory, drop_fence_output)
        # An earlier node either lacks the store, too, or has it and is among those that report this node.
        # After a boot without the store, no node is known to have recipients, so each one reports.
        earlier = (node for node in self._notices.nodes if node < self._node)
        if any(node in outage.peers and outage.peers[node].addresses for node in earlier):
            return
        problem = outage.problem
        revision = self._revision
        with suppress(StoreError), closing(open_as_operator(self._directory)) as store:  # it may refuse only writes
            view = _read_without_output(StatusReader(self._directory, store))
            problem = next(iter(build_status(view).problems), problem)
            revision = view.snapshot.revision
        change = describe_beginning(problem)
        message = compose_message([change], self._node, time_of_day_s())
        if self._try_sending(message):
            self._outage_notice = change.notice
            self._note_outages([problem], revision)


def watch_problems(directory: Path, node: str, wait: Callable[[float], bool]) -> None:
    """Notify until the recipients are removed, or until ``wait``, which gets seconds, returns true."""
    with closing(ProblemWatch(directory, node)) as watch:
        watch.adopt_boot_outage()
        while (directory / URLS_FILE).exists():
            began_s = time.process_time()
            watch.step()
            if wait(max(POLL_INTERVAL_S, (time.process_time() - began_s) / MAX_CPU_SHARE)):
                return
