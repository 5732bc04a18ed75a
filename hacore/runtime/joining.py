"""The first program of a node's main process: it registers the machine, and chooses the timing of the daemons.

That needs the store's driver and the documents, which take more memory than all of :mod:`hacore.runtime.node`. So the
process then executes that program.
"""

from __future__ import annotations

import json
import sys
from contextlib import closing
from functools import cached_property
from pathlib import Path

from hacore.config.directory import OPERATOR_TIMEOUT_S, read_documents
from hacore.config.machine import ConfigError, open_store, state_path
from hacore.drivers.stores import StoreError
from hacore.linux.clock import now_s
from hacore.linux.process_lock import ProcessLock
from hacore.manager.commands import end_shutdown
from hacore.manager.node_lifecycle import Registration
from hacore.protocol.requests import Committed
from hacore.protocol.timing import TimingError
from hacore.runtime.node import DAEMONS, INSTANCE_VARIABLE, RESTART_INTERVAL_S, TIMING_VARIABLE, NodeSupervisor
from hacore.runtime.node_timing import choose_timing
from hacore.runtime.registration import identify_machine, try_to_register


class JoiningSupervisor(NodeSupervisor):
    """Starts no daemons, but handles signals and the logs of services while it waits for the store.

    ``is_reload`` means that this process has run the node before. :meth:`run` also raises MachineRefusedError.
    """

    def __init__(self, directory: Path, node: str, *, is_reload: bool) -> None:
        super().__init__(directory, node, state_path(directory, node))
        self._is_reload, self._reported_problem = is_reload, ""
        self.may_leave_services = is_reload

    @cached_property
    def _registration(self) -> Registration:
        """Created on first use, because the node's lock file is part of the machine's identity."""
        return Registration(self.node, identify_machine(self.directory, self.node), is_reload=self._is_reload)

    def _start_daemons(self, lock: ProcessLock) -> None:
        """If the daemons read the timing themselves, the LRM's lock could be too short for the watchdog."""
        if self.is_shutting_down:  # they stop the frozen services, with the timing that they had before the reload
            super()._start_daemons(lock)
            return
        registration = self._registration
        try:
            if try_to_register(self.directory, registration):
                if not self._is_reload:
                    self._end_cluster_shutdown()
                self.environment[TIMING_VARIABLE] = json.dumps(choose_timing(self.directory, self.node).settings())
                self.environment[INSTANCE_VARIABLE] = registration.machine.instance
                self._execute(lock, "--joined", str(lock.fd), str(self.home))
            problem = f"checking that no other machine is running as {self.node}"
        except (StoreError, ConfigError, TimingError) as error:
            problem = f"the daemons wait for their timing: {error}; see `hacore doctor`"
        if problem != self._reported_problem:
            self._reported_problem = problem
            print(problem, file=sys.stderr)
        self.start_at_s = dict.fromkeys(DAEMONS, now_s() + RESTART_INTERVAL_S)

    def _end_cluster_shutdown(self) -> None:
        """Raises StoreError, also if another node is ending the shutdown at the same moment."""
        if request := end_shutdown(read_documents(self.directory, "")):
            with closing(open_store(self.directory, OPERATOR_TIMEOUT_S)) as store:
                if not isinstance(store.transact(request.checks, request.writes), Committed):
                    raise StoreError("the end of the cluster's shutdown is not recorded yet")
