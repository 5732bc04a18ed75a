"""A machine joins as a node: it is identified and registered, and the timing of its daemons is chosen.

The rules are in :mod:`hacore.core.documents.registration` and :mod:`hacore.core.manager.node_lifecycle`.

This is the first program of a node's main process. It needs the store's driver and the documents, which take more
memory than all of :mod:`hacore.node.runtime.supervisor`. So the process then executes that program.
"""

from __future__ import annotations

import json
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import closing
from functools import cached_property
from pathlib import Path

from hacore.core.documents.registration import MachineBoot, MachineRefusedError, Registration
from hacore.core.documents.stored_format import (
    explain_newer_store,
    explain_unsupported_nodes,
    has_run_previous_release,
)
from hacore.core.documents.timing_records import timing_key
from hacore.core.errors import IncompatibleVersionError
from hacore.core.manager.commands import end_shutdown
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import TimingError
from hacore.core.protocol.store_requests import Committed, Snapshot, Transact, Unavailable
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.linux.external_programs import try_program
from hacore.linux.file_locks import ProcessLock
from hacore.node.config.directory import OPERATOR_TIMEOUT_S, read_documents, require_readable_timing
from hacore.node.config.machine import (
    SYSTEM_DIRECTORY,
    TIMING_VARIABLE,
    ConfigError,
    load_config,
    load_watchdog,
    open_store,
    state_path,
)
from hacore.node.reports.softdog_fallback import provide_watchdog
from hacore.node.runtime.supervisor import DAEMONS, INSTANCE_VARIABLE, RESTART_INTERVAL_S, NodeSupervisor
from hacore.node.stores import StoreError


def identify_machine(directory: Path, node: str) -> MachineBoot:
    """Return this machine as it would run the node. Raises ConfigError or PermissionError."""
    # Containers share the boot id. They differ in their network, or in the file that excludes a second `daemon node`.
    places = (Path("/proc/self/ns/net"), state_path(directory, node) / "node.lock")
    instance = "/".join([boot_id(), *(str(path.stat().st_ino) for path in places if path.exists())])
    return MachineBoot(instance, socket.gethostname(), *load_config(directory).store.identify_place(directory))


def try_to_register(directory: Path, registration: Registration, prepare: Callable[[], None] | None = None) -> bool:
    """Return whether the machine is registered now; otherwise this must be called again.

    ``prepare`` is called once the earlier machine counts as off, before the registration is written.
    Raises MachineRefusedError, StoreError, ConfigError or TimingError.
    """
    try:
        snapshot = _read_if_compatible(directory)
        request = registration.decide(snapshot, now_s())
        if request is not None and prepare:
            prepare()
        return request is not None and _commit(directory, request)
    except MachineRefusedError:
        _commit(directory, registration.report_refusal(snapshot, time_of_day_s()))
        raise
    except StoreError:
        registration.record_outage()
        raise


def _read_if_compatible(directory: Path) -> Snapshot:
    """Return the valid documents. Raises StoreError, ConfigError or TimingError."""
    unchecked = read_documents(directory, "")
    if problem := explain_newer_store(unchecked):
        raise IncompatibleVersionError(problem)
    snapshot = require_readable_timing(unchecked)
    if problem := explain_unsupported_nodes(snapshot):
        raise IncompatibleVersionError(problem)
    return snapshot


def _commit(directory: Path, request: Transact) -> bool:
    if not request.writes:
        return True
    with closing(open_store(directory, OPERATOR_TIMEOUT_S)) as store:
        answer = store.transact(request.checks, request.writes)
    if isinstance(answer, Unavailable):
        raise StoreError(f"cannot write {', '.join(request.writes)}: {answer.reason}")
    return isinstance(answer, Committed)


def _restart_other_units() -> None:
    """Have hacore's other running units use the installed version. A failure does not keep the daemons down."""
    command = ("systemctl", "try-restart", "--no-block", *previous_release.OTHER_UNITS)
    if not try_program(*command, timeout_s=OPERATOR_TIMEOUT_S):
        print(f"some units may still run the previous version; run `{' '.join(command)}`", file=sys.stderr)


class JoiningSupervisor(NodeSupervisor):
    """Starts no daemons, but handles signals and the logs of services while it waits for the store.

    ``is_reload`` means that this process has run the node before. :meth:`run` also raises MachineRefusedError.
    ``explain_wait`` returns why the machine must not register yet, or "".
    """

    def __init__(self, directory: Path, node: str, *, is_reload: bool, explain_wait: Callable[[], str] = str) -> None:
        super().__init__(directory, node, state_path(directory, node))
        self._is_reload, self._reported_problem = is_reload, ""
        self.may_leave_services, self._explain_wait = is_reload, explain_wait

    @cached_property
    def _registration(self) -> Registration:
        # It is created on first use, because the node's lock file is part of the machine's identity.
        return Registration(self.node, identify_machine(self.directory, self.node), is_reload=self._is_reload)

    def _handle_signal(self, number: int) -> None:
        # After a reload, a waiting node would count as one that has served, and need no evidence about its peer.
        # It needs no reload either, because it executes the installed version when it has joined.
        if number != signal.SIGUSR2 or self._is_reload:
            super()._handle_signal(number)

    def _start_daemons(self, lock: ProcessLock) -> None:
        """Register the machine, choose the timing and execute the supervisor; after a failure, schedule a retry."""
        # If the daemons read the timing themselves, the LRM's lock could be too short for the watchdog.
        if self.is_shutting_down:  # they stop the frozen services, with the timing that they had before the reload
            super()._start_daemons(lock)
            return
        registration = self._registration
        try:
            if problem := self._explain_wait():
                registration.record_outage()
            elif not try_to_register(self.directory, registration):
                problem = f"checking that no other machine is running as {self.node}"
            else:
                self._finish_joining(_read_if_compatible(self.directory), lock)
        except IncompatibleVersionError as error:
            problem = f"the daemons do not start: {error}"
        except (StoreError, ConfigError, TimingError) as error:
            problem = f"the daemons wait for their timing: {error}; see `hacore doctor`"
        if problem != self._reported_problem:
            self._reported_problem = problem
            print(problem, file=sys.stderr)
        self.start_at_s = dict.fromkeys(DAEMONS, now_s() + RESTART_INTERVAL_S)

    def _finish_joining(self, snapshot: Snapshot, lock: ProcessLock) -> None:
        """End a shutdown of the cluster, record the daemons' timing, and execute the supervisor.

        Raises ConfigError, TimingError or StoreError, the last also if another node ends the shutdown at the same time.
        """
        request = None if self._is_reload else end_shutdown(snapshot)
        if request and not _commit(self.directory, request):
            raise StoreError("the end of the cluster's shutdown is not recorded yet")
        change = TimingChange(snapshot)
        timing = change.next_timing(self.node)
        if timing != change.in_use.get(self.node):
            _commit(self.directory, Transact({}, {timing_key(self.node): timing.settings()}))
        self.environment[TIMING_VARIABLE] = json.dumps(timing.settings())
        self.environment[INSTANCE_VARIABLE] = self._registration.machine.instance
        provide_watchdog(load_watchdog(self.directory), self.home)
        if has_run_previous_release(snapshot, self.node) and self.directory.resolve() == SYSTEM_DIRECTORY.resolve():
            _restart_other_units()
        self._execute(lock, "--joined", str(lock.fd), str(self.home))
