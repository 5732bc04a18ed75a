"""Sends the store's generation to lost machines, and lets this node give way to a higher one.

A *notice* is a ping with a generation. Its key is one that monitors lack, so only a node, or a cluster that was
restored from a backup, can send it. Only daemons with a lower generation answer. A notice that is replayed is as true
as before. :mod:`hacore.core.membership.generation_guards` has the rules.

Only `cluster recover` and `cluster restore` raise a generation, so nothing here applies to other directories than
theirs.
"""

from __future__ import annotations

import select
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.generation import GENERATION_KEY, generation_of, is_missing
from hacore.core.documents.node_list import Listener
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.errors import HacoreError, StoreError
from hacore.core.membership import generation_guards as guards
from hacore.core.membership import generations
from hacore.core.protocol.requests import Handlers, RequestGenerator
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask, map_in_parallel
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import SYSTEM_DIRECTORY, load_config, state_path
from hacore.node.runtime.lease_messages import PeerDirectory, listen, ping_peers
from hacore.node.runtime.member_host import lock_etcd_member, run_steps
from hacore.node.stores import Store

A = TypeVar("A")


def has_generations(directory: Path) -> bool:
    return directory.resolve() == SYSTEM_DIRECTORY.resolve()


def list_lost_machines(snapshot: Snapshot) -> list[PeerDirectory]:
    """Return where notices go: to the addresses of lost machines that no node of this store has by now.

    There is one directory for each key that these machines may have.
    """
    generation = generation_of(snapshot)
    if not generation.number:
        return []
    own = PeerDirectory.of(snapshot)
    in_use = {it for node, found in own.listeners.items() if not is_missing(snapshot, node) for it in found.addresses}
    directories = []
    recovered = {"keys": own.keys, "listeners": generation.lost, "former_keys": own.former_keys}
    for saved in (recovered, *generation.old_clusters):
        with suppress(msgspec.ValidationError):
            old = msgspec.convert(saved, PeerDirectory)
            left = {node: Listener(sorted({*it.addresses} - in_use), it.port) for node, it in old.listeners.items()}
            listeners = {node: it for node, it in left.items() if it.addresses}
            directories += [PeerDirectory(keys, listeners) for keys in old.list_keys()]
    return [directory for directory in directories if directory.listeners]


def send_notices(snapshot: Snapshot) -> list[str]:
    """Send the generation to the lost machines, and return those whose daemons run with a lower one."""
    lost = list_lost_machines(snapshot)
    # Each call waits for silent machines. One after the other, they could miss the wait of a machine that boots.
    answers = map_in_parallel(partial(ping_peers, generation=generation_of(snapshot).number), lost)
    return [node for reports in answers for node, report in reports.items() if report.addresses]


def _run_guard(directory: Path, steps: RequestGenerator[A]) -> A:
    def run_locked(request: guards.RunLocked) -> None:
        with lock_etcd_member(waits=False):
            run_steps(directory, request.steps)

    def run_in_background(request: guards.RunInBackground) -> bool:
        # After an expected error, the caller tries the reset again, and raises the error of that attempt.
        task = BackgroundTask(
            partial(run_steps, directory, request.steps), "generation", expected=(HacoreError, OSError)
        )
        return task.finish(now_s() + request.timeout_s)

    handlers: Handlers = {
        guards.ReadAnyStore: lambda it: read_documents(directory, it.prefix),
        guards.SendNotices: lambda it: send_notices(it.snapshot),
        guards.RunLocked: run_locked,
        guards.RunInBackground: run_in_background,
    }
    return run_steps(directory, steps, handlers=handlers)


class _WaitingNode:
    """Listens for notices until the daemons start."""

    def __init__(self, directory: Path, node: str) -> None:
        self._directory, config = directory, load_config(directory)
        peers = PeerDirectory.load(state_path(directory, node))
        last = peers.listeners.get(node)
        self._socket = listen(lambda: peers.keys, config, config.peers.port, last.port if last else 0)
        self._guard = guards.StartGuard()

    def explain_wait(self) -> str:
        notices = set()
        while select.select([self._socket], [], [], 0)[0]:
            if received := self._socket.receive():
                notices.add(received[0].generation)
        return _run_guard(self._directory, self._guard.explain_wait(notices))


def _never_wait() -> str:
    return ""


def choose_guard(directory: Path, node: str, *, is_reload: bool) -> Callable[[], str]:
    """Return a function that returns why the node's daemons must not start now, or "" if they may."""
    if not has_generations(directory):
        return _never_wait
    if is_reload:
        return lambda: _run_guard(directory, guards.explain_reload_wait())
    return _WaitingNode(directory, node).explain_wait


def explain_outdated(
    directory: Path, snapshot: Snapshot | None = None, *, needs_note: bool = False
) -> tuple[str, str] | None:
    """Return what ``explain_refusal`` returns, for an operator; None if this user cannot read the files."""
    with suppress(HacoreError, OSError):
        if has_generations(directory):
            return run_steps(directory, generations.explain_refusal(snapshot, needs_note=needs_note))
    return None


class GenerationWatch:
    """A CRM's part: it sends notices, reports lost machines that have returned, and receives notices.

    ``list_powered`` returns the nodes of which a device has reported on since a time.
    """

    def __init__(
        self, directory: Path, node: str, store: Store, list_powered: Callable[[float], Iterable[str]]
    ) -> None:
        self._directory, self._node, self._store, self._list_powered = directory, node, store, list_powered
        self._is_active = has_generations(directory)
        self._snapshot, self._generation_s = Snapshot({}, 0), now_s()
        self._saved_revision = 0
        self._receiver, self._leaver = guards.NoticeReceiver(), BackgroundTask(self._leave, "outdated")
        if self._is_active:
            run_steps(directory, self._receiver.load())
        self._watcher = BackgroundTask(self._watch, "notices", expected=(StoreError,))
        self._saver = BackgroundTask(self._save, "devices")
        self.safety_tasks = {
            "notify old machines of the cluster's recovery": self._watcher,
            "save the fence devices for a recovery": self._saver,
            "reset itself, although its store is outdated": self._leaver,
        }

    def observe(self, snapshot: Snapshot) -> None:
        """Process all documents. Does not wait."""
        if not self._is_active:
            return
        if snapshot[GENERATION_KEY].revision != self._snapshot[GENERATION_KEY].revision:
            self._generation_s = now_s()
        self._snapshot = snapshot
        if snapshot[SETTINGS].revision != self._saved_revision:
            self._saver.start_if_due(guards.NOTICE_INTERVAL_S)
        if snapshot[GENERATION_KEY].revision:
            self._watcher.start_if_due(guards.NOTICE_INTERVAL_S)

    def _save(self) -> None:
        snapshot = Snapshot({SETTINGS: self._snapshot[SETTINGS]}, self._snapshot.revision)
        run_steps(self._directory, generations.save_devices(SnapshotFilter().require_valid(snapshot)))
        self._saved_revision = snapshot[SETTINGS].revision

    def _watch(self) -> None:
        steps = guards.watch_lost_machines(self._snapshot, self._node, self._list_powered(self._generation_s))
        if change := _run_guard(self._directory, steps):
            self._store.transact(change.checks, change.writes)

    def receive_notice(self, number: int, answer: Callable[[], None]) -> None:
        """If the generation is higher, answer, record that, and reset the machine, which ends its services."""
        if self._is_active and self._receiver.accept(number):
            answer()
            self._leaver.start()
            if not self._leaver.has_started:  # the machine is out of threads
                self._leave()

    def _leave(self) -> None:
        _run_guard(self._directory, self._receiver.leave())
