"""Sends the store's generation to lost machines, and lets this node give way to a higher one.

A *notice* is a ping with a generation. Its key is one that monitors lack, so only a node, or a cluster that was
restored from a backup, can send it. Only daemons with a lower generation answer. A notice that is replayed is as true
as before. :mod:`hacore.core.membership.generations` has the rules.

Only `hacore recover` and `hacore restore` raise a generation, so nothing here applies to other directories than theirs.
"""

from __future__ import annotations

import select
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from hacore.core.documents.generation import GENERATION_KEY, generation_of, is_missing
from hacore.core.documents.node_reports import LOST_MACHINES_REPORT, LostMachine
from hacore.core.documents.schema import SETTINGS
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.errors import HacoreError
from hacore.core.membership import generations
from hacore.core.membership.etcd_member import read_generation
from hacore.core.protocol.requests import Snapshot
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import SYSTEM_DIRECTORY, load_config, state_path
from hacore.node.runtime.lease_messages import Listener, PeerDirectory, listen, ping_peers
from hacore.node.runtime.member_host import lock_member, run_steps
from hacore.node.stores import Store

NOTICE_INTERVAL_S = 1.0
"""Shorter than the time for which a node waits after a boot until it registers its machine."""
RECORD_TIMEOUT_S = 5.0
"""For how long the reset of an outdated machine waits for its disk."""


def has_generations(directory: Path) -> bool:
    return directory.resolve() == SYSTEM_DIRECTORY.resolve()


def list_lost_machines(snapshot: Snapshot) -> list[PeerDirectory]:
    """Return where notices go: to the addresses of lost machines that no node of this store has by now."""
    generation = generation_of(snapshot)
    if not generation.number:
        return []
    own = PeerDirectory.of(snapshot)
    in_use = {it for node, found in own.listeners.items() if not is_missing(snapshot, node) for it in found.addresses}
    directories = []
    for saved in ({"keys": own.keys, "listeners": generation.lost}, generation.old_cluster):
        with suppress(msgspec.ValidationError):
            old = msgspec.convert(saved, PeerDirectory)
            left = {node: Listener(sorted({*it.addresses} - in_use), it.port) for node, it in old.listeners.items()}
            directories.append(PeerDirectory(old.keys, {node: it for node, it in left.items() if it.addresses}))
    return [directory for directory in directories if directory.listeners]


def send_notices(snapshot: Snapshot) -> list[str]:
    """Send the generation to the lost machines, and return those whose daemons run with a lower one."""
    answers = (ping_peers(lost, generation=generation_of(snapshot).number) for lost in list_lost_machines(snapshot))
    return [node for reports in answers for node, report in reports.items() if report.addresses]


class StartGuard:
    """Keeps a node's daemons from starting on a store that may be outdated. Meanwhile it listens for notices."""

    def __init__(self, directory: Path, node: str) -> None:
        self._directory, config = directory, load_config(directory)
        peers = PeerDirectory.load(state_path(directory, node))
        last = peers.listeners.get(node)
        self._socket = listen(lambda: peers.keys, config, config.peers.port, last.port if last else 0)
        self._highest_notice = 0

    def explain_wait(self) -> str:
        """Return why the daemons must not start now; "" if they may."""
        try:
            return self._find_obstacle()
        except (HacoreError, OSError) as problem:
            return f"the daemons wait for the store's generation: {problem}; see `hacore status`"

    def _find_obstacle(self) -> str:
        while select.select([self._socket], [], [], 0)[0]:
            if received := self._socket.receive():
                self._highest_notice = max(self._highest_notice, received[0].generation)
        self._follow(self._highest_notice)
        self._highest_notice = 0  # it is on disk now, where a join may replace it
        snapshot = read_documents(self._directory, "")
        self._follow(generation_of(snapshot).number)
        if serving := send_notices(snapshot):
            return f"waiting for the reset of {', '.join(serving)}, where hacore runs on an outdated store"
        reason = run_steps(self._directory, generations.explain_refusal(snapshot, needs_note=True))
        return "; ".join(reason) if reason else ""

    def _follow(self, number: int) -> None:
        if number > run_steps(self._directory, read_generation()):
            with lock_member(waits=False):  # `hacore recover` has the lock while it waits for this process to end
                run_steps(self._directory, generations.give_up_store(number))


def choose_guard(directory: Path, node: str, *, is_reload: bool) -> Callable[[], str]:
    """Return a function that returns why the node's daemons must not start now, or "" if they may."""
    if not has_generations(directory):
        return str
    return partial(_guard_reload, directory) if is_reload else StartGuard(directory, node).explain_wait


def _guard_reload(directory: Path) -> str:
    """Keep running services from entering a store of another generation. Raises StoreError and ConfigError."""
    # A daemon that reaches such a store finds another boot registered there, and reloads its node by itself.
    snapshot = read_documents(directory, GENERATION_KEY)
    number = generation_of(snapshot).number
    try:
        if number > run_steps(directory, read_generation()):
            _reset_outdated_machine(directory, number)
        reason = run_steps(directory, generations.explain_refusal(snapshot, needs_note=False))
    except OSError as problem:
        return f"the daemons wait for the store's generation: {problem}; see `hacore status`"
    return "; ".join(reason) if reason else ""


def _reset_outdated_machine(directory: Path, number: int) -> None:
    """Record a higher generation, and reset the machine even if its disk stalls. Raises OSError."""
    leaving = BackgroundTask(lambda: run_steps(directory, generations.leave_running_store(number)), "generation")
    with suppress(HacoreError, OSError):
        if leaving.finish(now_s() + RECORD_TIMEOUT_S):
            return
    run_steps(directory, generations.reset_machine())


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
        self._saved_revision = self._own_generation = self._highest_notice = 0
        self._is_outdated, self._leaver = False, BackgroundTask(self._leave, "outdated")
        if self._is_active:
            with suppress(OSError):  # it is read again before a reset
                self._own_generation = run_steps(directory, read_generation())
        self._watcher, self._saver = BackgroundTask(self._watch, "notices"), BackgroundTask(self._save, "devices")

    def observe(self, snapshot: Snapshot) -> None:
        """Process all documents. Does not wait."""
        if not self._is_active:
            return
        if snapshot[GENERATION_KEY].revision != self._snapshot[GENERATION_KEY].revision:
            self._generation_s = now_s()
        self._snapshot = snapshot
        if snapshot[SETTINGS].revision != self._saved_revision:
            self._saver.start_if_due(NOTICE_INTERVAL_S)
        if snapshot[GENERATION_KEY].revision:
            self._watcher.start_if_due(NOTICE_INTERVAL_S)

    def _save(self) -> None:
        snapshot = self._snapshot
        run_steps(self._directory, generations.save_devices(leave_out_invalid(snapshot)))
        self._saved_revision = snapshot[SETTINGS].revision

    def _watch(self) -> None:
        snapshot, key = self._snapshot, LOST_MACHINES_REPORT.key(self._node)
        powered = (node for node in self._list_powered(self._generation_s) if is_missing(snapshot, node))
        report: dict[str, LostMachine] = dict.fromkeys(powered, "powered")
        report |= dict.fromkeys(send_notices(snapshot), "serving")
        if report != (snapshot[key].value or {}):
            self._store.transact({key: snapshot[key].revision}, {key: report or None})

    def receive_notice(self, number: int, answer: Callable[[], None]) -> None:
        """If the generation is higher, answer, record that, and reset the machine, which ends its services."""
        # The sender takes silence for a reset, so the answers must not wait for the disk.
        if self._is_active and number > self._own_generation:
            answer()
            self._highest_notice = max(self._highest_notice, number)
            self._leaver.start()
            if not self._leaver.has_started:  # the machine is out of threads
                self._leave()

    def _leave(self) -> None:
        with suppress(HacoreError, OSError):  # the notice is repeated
            # If the reset fails, the disk has the new generation already, but these daemons still serve the old one.
            if not self._is_outdated:
                self._own_generation = run_steps(self._directory, read_generation())  # `hacore recover` raises it
                self._is_outdated = self._highest_notice > self._own_generation
            if self._is_outdated:
                _reset_outdated_machine(self._directory, self._highest_notice)
