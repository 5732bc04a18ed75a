"""``hacore node update``: the package update of one node, run on that node (docs/upgrade.md).

1. The document ``update`` is written, if no other update is in progress, the node is healthy and there is a live
   master. If there is a command, the services that need an entry of ``every_node`` then move to other nodes.
2. ``lrm.hold`` is locked, which prevents the node from restarting the LRM after an orderly exit.
3. The LRM is asked to restart. It exits once all services of the node are frozen, and its watchdog and lock released.
4. The command runs. CRM and multiplexer restart, and ``hacore daemon node`` executes the version that is installed now.
5. ``lrm.hold`` is released, the LRM starts, and the services are no longer frozen. Everything must be as before.
6. The document is removed. The entries of ``every_node`` must work again, and services may return.

If this process dies at any point, the kernel releases ``lrm.hold``, and the node restarts the LRM.
"""

from __future__ import annotations

import os
import shlex
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from subprocess import CompletedProcess

from hacore.admin.api.etcd_view import find_quorum_warnings
from hacore.admin.api.store_access import Report, connect_store, describe_service, read
from hacore.admin.machine.processes import lock_holder_pid
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS, UPDATE
from hacore.core.documents.lrm_status import CheckReport, has_released_lock
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.operator_documents import Update, update_of
from hacore.core.documents.stored_format import explain_unsupported_nodes, has_present_format
from hacore.core.errors import (
    OUTAGE_ADVICE,
    IncompatibleVersionError,
    NotFoundError,
    RefusedError,
    StoreError,
    UpdateIncompleteError,
)
from hacore.core.manager.dry_run import settle, with_documents
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.node_lifecycle import explain_upgrade_wait, first_difference, refusal_reason
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Committed, Document, Snapshot, Unavailable
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore.linux import procfs
from hacore.linux.external_programs import run_program
from hacore.linux.file_locks import ProcessLock
from hacore.linux.own_process import own_command
from hacore.node.config.directory import read_node_names, read_settings, timing_of
from hacore.node.config.machine import ConfigError, load_config, state_path
from hacore.node.history.history_store import commit_change
from hacore.node.runtime.supervisor import DAEMONS
from hacore.node.stores import Store
from hacore.services.execution import poll, wait_until

POLL_INTERVAL_S = 0.05
RESTART_TIMEOUT_S = 60.0
"""How long daemons may take to stop or start, in addition to the time that the loss of a master can cost."""
REFUSAL_TIMEOUT_S = 45.0
"""Enough for the election of a master with the default timing, and for the updates of several other nodes."""
RETRY_INTERVAL_S = 1.0
MOVE_TIMEOUT_S = 300.0
MOVE_POLL_INTERVAL_S = 0.5


def update_node(directory: Path, node: str, command: Sequence[str], report: Report) -> None:
    """Run ``command`` on this machine while the LRM of ``node`` is down. ``report`` is called at each step.

    Raises RefusedError, UpdateIncompleteError or StoreError.
    """
    timing = timing_of(read_settings(directory))
    with connect_store(directory) as store:
        if command:  # it may restart etcd
            for warning in find_quorum_warnings(store, read(store), node):
                report(f"warning: {warning.text}")
        elif problem := explain_unsupported_nodes(read(store)):  # a command may install the right version
            raise IncompatibleVersionError(problem)
        if (own := load_config(directory).node) not in {"", node}:
            raise ConfigError(f"this machine is {own}, not {node}; run this on {node}, or use --rolling --via")
        try:
            _NodeUpdate(directory, node, store, timing, report).run(command)
        except UpdateIncompleteError as problem:
            raise UpdateIncompleteError(f"{node}: {problem}") from None


def switch_to_installed(directory: Path, report: Report) -> bool:
    """Restart this machine's daemons with the version that is installed, as at the end of an update.

    Does nothing and returns False if no node runs here, or if an update is holding the LRM, because that update will
    restart them. Waits for a master and for the update of another node. Raises like :func:`update_node`; the old
    daemons then keep running.
    """
    node = load_config(directory).node
    home = state_path(directory, node)
    if not node or lock_holder_pid(home / "lrm.hold") is not None:
        return False
    if not lock_holder_pid(home / "node.lock"):
        report(f"hacore is not running on {node}; to start it, run `systemctl start hacore`")
        return False
    refusals: list[Exception] = []
    for _ in poll(REFUSAL_TIMEOUT_S, RETRY_INTERVAL_S):
        try:
            update_node(directory, node, (), report)
            return True
        except IncompatibleVersionError:  # no wait changes that
            raise
        except (RefusedError, StoreError) as problem:
            if not refusals:
                report(f"waiting up to {REFUSAL_TIMEOUT_S:g} s, because {problem}")
            refusals.append(problem)
    raise refusals[-1]


def update_all_nodes(directory: Path, command: Sequence[str], via: str | None = None) -> list[str]:
    """Run ``hacore node update`` for one node after the other, and return the nodes. They inherit stdout and stderr.

    ``via`` is the command prefix that reaches a node, such as "ssh {node}"; without it, all nodes run on this machine.
    Stops at the first problem: with RefusedError if nothing was changed, otherwise with UpdateIncompleteError.
    """
    done: list[str] = []
    for node in read_node_names(directory):
        words = ["node", "update", node, "--", *command]
        if via:
            remote = shlex.join(["hacore", "-C", str(directory.resolve()), *words])
            full_command = [*shlex.split(via.replace("{node}", node)), remote]
        else:
            full_command = own_command(directory.resolve(), *words)
        ran = run_program(*full_command, shows_output=True)
        if ran.returncode:
            begun = f"{', '.join(done)} updated" if done else "no node was updated before"
            is_refused = ran.returncode == 1 or bool(ran.stderr)  # only a program that has not started has that text
            error = RefusedError if is_refused and not done else UpdateIncompleteError
            cause = ran.stderr or "the problem above"
            raise error(
                f"stopped at {node} because of {cause} ({begun}; the remaining nodes were not touched); "
                "fix that, then repeat this command"
            )
        done.append(node)
    return done


def clear_update_marker(directory: Path, node: str) -> None:
    """Clear the marker that an interrupted update of ``node`` left behind. Raises NotFoundError and StoreError."""
    with connect_store(directory) as store:
        seen = read(store)
        answer = commit_change(store, seen, {UPDATE: None}) if update_of(seen).node == node else None
    if isinstance(answer, Unavailable):
        raise StoreError(f"the store did not answer: {answer.reason}", OUTAGE_ADVICE)
    if not isinstance(answer, Committed):
        raise NotFoundError(f"no update of {node} is in progress, so there is nothing to clear")


class _NodeUpdate:
    def __init__(self, directory: Path, node: str, store: Store, timing: Timing, report: Report) -> None:
        self.directory, self.node, self.store, self.report, self.timing = directory, node, store, report, timing
        self.home = state_path(directory, node)
        self.timeout_s = RESTART_TIMEOUT_S + timing.failover_with_master_s

    def run(self, command: Sequence[str]) -> None:
        node_pid = lock_holder_pid(self.home / "node.lock")
        if not node_pid:
            raise RefusedError(f"{self.node} is not running on this machine; see `systemctl status hacore`")
        self._require_live_master()
        seen = read(self.store)
        checks = self._select_checks(seen) if command else {}
        with self._hold_update_marker(Update(self.node, has_command=bool(checks))) as marked:
            before = self._move_dependents() if checks else marked
            daemons = self._daemon_pids()
            with ProcessLock(self.home / "lrm.hold"):
                self.report(f"preparing {self.node} for the update")
                os.kill(node_pid, signal.SIGHUP)
                self._wait_until_down()
                self.report("its services keep running, but are not monitored or recovered for now")
                exit_code = self._run_command(command)
                broken_types = self._restart_daemons(node_pid, is_migrated=has_present_format(before))
            # Without a command, the caller may be a package's script, for which dpkg waits.
            self._wait_until_restored(before, daemons, awaits_dpkg=bool(command))
            if exit_code:
                raise UpdateIncompleteError(
                    f"back to its previous state, but the command exited with {exit_code}; "
                    "fix the cause in its output, then repeat the update"
                )
            if broken_types:  # a rolling update must not break them on the other nodes, too
                raise UpdateIncompleteError(f"the daemons have restarted, but {broken_types[0]}; see `hacore doctor`")
        if checks:
            self._await_dependents([name for name, report in checks.items() if report.state == "passing"])

    def _await_dependents(self, names: Sequence[str]) -> None:
        """Wait until these entries of every_node work, and services have returned. Raises UpdateIncompleteError."""
        try:
            self._require_passing(names)
            unfinished = self._await_moves()  # the update of the next node would be refused during a move
        except StoreError as error:  # its advice would claim that nothing was changed
            raise UpdateIncompleteError(
                f"the daemons have restarted, but {error.problem}; see `hacore status`"
            ) from None
        if unfinished:
            raise UpdateIncompleteError(
                f"the daemons have restarted, but {unfinished} is still moving; see `hacore why {unfinished}`"
            )

    def _select_checks(self, snapshot: Snapshot) -> dict[str, CheckReport]:
        """Return this node's reports about the entries of every_node."""
        by_check = read_checks(snapshot).by_check
        return {name: reports[self.node] for name, reports in by_check.items() if self.node in reports}

    def _move_dependents(self) -> Snapshot:
        """Wait until the services that need an entry of every_node have left, if they can. Returns the new state."""

        def has_yielded() -> bool:
            reports = self._select_checks(read(self.store)).values()
            return all(report.state not in {"passing", "pending"} for report in reports)

        wait_until(has_yielded, self.timeout_s, POLL_INTERVAL_S)
        if unfinished := self._await_moves():
            raise RefusedError(f"the command was not run, because {unfinished} has not moved; see `hacore why`")
        seen = read(self.store)
        if reason := refusal_reason(with_documents(seen, {UPDATE: None}), self.node):  # a stop may have failed
            raise RefusedError(reason)
        rules = read_checks(seen).rules
        for sid, record in sorted(status_of(seen).services.items()):
            if record.node == self.node and record.running and rules.checks_of(sid):
                self.report(f"warning: {sid} stays on {self.node}, and may fail if the command stops what it needs")
        return seen

    def _await_moves(self) -> str:
        """Wait for the master's moves to and from this node. Returns a service whose move has not ended."""
        reported: set[str] = set()
        for _ in poll(MOVE_TIMEOUT_S, MOVE_POLL_INTERVAL_S):
            seen = read(self.store)
            rules = read_checks(seen).rules
            records = status_of(seen).services
            settled = status_of(settle(seen, describe_service)).services
            moving = []
            for sid in sorted(filter(rules.checks_of, records.keys() & settled.keys())):
                record = records[sid]
                target = settled[sid].node
                if record.node != target and self.node in {record.node, target}:
                    moving.append(sid)
                    if sid not in reported:
                        self.report(f"moving {sid} to {target}")
                        reported.add(sid)
                elif sid in reported and settled[sid].running and not record.running:
                    moving.append(sid)
            if not moving:
                return ""
        return moving[0]

    def _require_passing(self, names: Sequence[str]) -> None:
        """Wait until these entries of every_node work again, so that a rolling update cannot break them everywhere."""

        def list_failures() -> list[str]:
            reports = self._select_checks(read(self.store))
            failing = [name for name in names if name in reports and reports[name].state != "passing"]
            return [reports[name].describe(name, self.node) for name in failing]

        wait_until(lambda: not list_failures(), RESTART_TIMEOUT_S, POLL_INTERVAL_S)
        if failures := list_failures():
            raise UpdateIncompleteError(f"the daemons have restarted, but {failures[0]}; see `hacore status`")

    def _run_command(self, command: Sequence[str]) -> int:
        """Run the command, and return its exit code as a shell would. It does not inherit the lock ``lrm.hold``."""
        if not command:
            self.report("restarting hacore")
            return 0
        self.report(f"running {' '.join(command)}")
        # The shell also names a program that is missing, or not executable.
        code = run_program("sh", "-c", 'exec "$@"', "sh", *command, shows_output=True).returncode
        exit_code = 128 - code if code < 0 else code
        self.report(f"the command exited with {exit_code}; restarting hacore")
        return exit_code

    def _restart_daemons(self, init: int, *, is_migrated: bool) -> list[str]:
        """Have the node's process and its other daemons run what is installed now, unless that cannot run here.

        Returns the errors of the service types that the installed version cannot load.
        """
        checked = self._run_installed(init, "daemon", "node", self.node, "--check")
        if checked.returncode:
            why = (checked.stderr.strip() or f"exit code {checked.returncode}").splitlines()[-1]
            raise UpdateIncompleteError(
                f"the installed version of hacore does not run ({why}), so the services keep running, but are not "
                f"monitored or recovered; fix the installation, then run `systemctl reload hacore`"
            )
        if is_migrated:
            self._refuse_locked_out(init)
        os.kill(init, signal.SIGUSR2)
        return checked.stdout.splitlines()

    def _refuse_locked_out(self, init: int) -> None:
        """Raise UpdateIncompleteError if the installed version cannot use a migrated store."""
        version = self._run_installed(init, "--version").stdout.strip()
        # No daemon would start again. The master would count the node as lost, and might switch it off.
        if previous_release.is_locked_out(version):
            raise UpdateIncompleteError(
                f"the installed {version} cannot use the store, which has a newer format, so the services keep "
                f"running, but are not monitored or recovered; install the newer version again, then run "
                f"`systemctl reload hacore`"
            )

    def _run_installed(self, init: int, *words: str) -> CompletedProcess[str]:
        """Run a command of the hacore that the node's process would execute."""
        # The node may run another installation than this command, so its interpreter and its variables are used.
        python, *_ = (procfs.read_file(f"/proc/{init}/cmdline") or os.fsencode(sys.executable)).split(b"\0")
        entries = (procfs.read_file(f"/proc/{init}/environ") or b"").split(b"\0")
        variables = dict(entry.split(b"=", 1) for entry in entries if b"=" in entry)
        _, *arguments = own_command(self.directory.absolute(), *words)
        return run_program(
            os.fsdecode(python), *arguments, timeout_s=RESTART_TIMEOUT_S, env=variables, cwd=f"/proc/{init}/cwd"
        )

    def _daemon_pids(self) -> dict[str, int | None]:
        return {daemon: lock_holder_pid(self.home / f"{daemon}.lock") for daemon in DAEMONS}

    def _require_live_master(self) -> None:
        """Wait until the master renews its lock, which a live one does every round; the owner alone may be a dead
        one."""
        first = read(self.store)
        for _ in poll(self.timing.lock_ttl_s, POLL_INTERVAL_S):
            snapshot = read(self.store)
            if reason := refusal_reason(snapshot, self.node):
                raise RefusedError(reason)
            master = Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner
            if snapshot[MANAGER_LOCK_KEY].revision != first[MANAGER_LOCK_KEY].revision or not master:
                return
        raise RefusedError(f"{master} was in charge, and has stopped responding; see `hacore status`")

    @contextmanager
    def _hold_update_marker(self, update: Update) -> Iterator[Snapshot]:
        """Write the document ``update``, if the cluster's state permits an update, and remove it at the end. Yields
        that state."""
        marker = dump(update)
        while True:
            snapshot = read(self.store)
            if reason := refusal_reason(snapshot, self.node):
                raise RefusedError(reason)
            answer = commit_change(self.store, snapshot, {UPDATE: marker}, (STATUS,))
            if isinstance(answer, Unavailable):
                raise StoreError(
                    f"the store did not answer: {answer.reason}", f"run `hacore node update {self.node} --clear`"
                )
            if isinstance(answer, Committed):
                break
        try:
            yield snapshot
        finally:
            marked = Snapshot({UPDATE: Document(marker, answer.revision)}, answer.revision)
            clear = partial(commit_change, self.store, marked, {UPDATE: None})
            if not wait_until(lambda: not isinstance(clear(), Unavailable), self.timing.lock_ttl_s, POLL_INTERVAL_S):
                self.report(f"the store does not answer; once it does, run `hacore node update {self.node} --clear`")

    def _wait_until_down(self) -> None:
        if not wait_until(lambda: lock_holder_pid(self.home / "lrm.lock") is None, self.timeout_s, POLL_INTERVAL_S):
            raise UpdateIncompleteError(
                f"hacore was not ready for the update within {self.timeout_s:.0f} s: it still guards the services, "
                f"and restarts once it can leave them alone; see `hacore status`"
            )
        try:
            snapshot = read(self.store)
        except StoreError as problem:
            raise UpdateIncompleteError(f"{problem}; hacore takes the services back, so repeat the update") from None
        if not has_released_lock(snapshot, self.node):
            raise UpdateIncompleteError("hacore did not stop cleanly, and starts again; repeat the update")

    def _wait_until_restored(self, before: Snapshot, daemons: dict[str, int | None], *, awaits_dpkg: bool) -> None:
        for _ in poll(self.timeout_s, POLL_INTERVAL_S):
            difference = self._find_difference(before, daemons, awaits_dpkg=awaits_dpkg)
            if not difference:
                self.report(f"{self.node} is back to its previous state")
                return
        raise UpdateIncompleteError(
            f"it did not return to its previous state: {difference}; see `hacore why {self.node}`"
        )

    def _find_difference(self, before: Snapshot, daemons: dict[str, int | None], *, awaits_dpkg: bool) -> str:
        for daemon, pid in self._daemon_pids().items():
            if not pid:
                return f"the daemon {daemon} is not running"
            if pid == daemons[daemon]:
                return f"the daemon {daemon} has not restarted"
        try:
            snapshot = read(self.store)
        except StoreError as problem:
            return str(problem)
        if awaits_dpkg and (wait := explain_upgrade_wait(snapshot, self.node)):
            return wait
        return first_difference(before, snapshot, self.node)
