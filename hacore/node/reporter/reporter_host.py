"""The reporter's process: it follows the documents, runs the inspections and collectors, and publishes the findings."""

from __future__ import annotations

import faulthandler
import gc
import os
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.decoders import prepare_decoders
from hacore.core.documents.document_cache import DocumentCache
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import ADMITTED, MEMBERS, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.lrm_status import LrmStatus, is_from_this_boot
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import FINDINGS_REPORT, InspectionResult
from hacore.core.documents.resources import admitted_of, resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.manager.start_order import start_orders_of
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.linux.error_log import ErrorLog
from hacore.linux.procfs import die_with_parent
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config, open_store, read_timing, state_path
from hacore.node.reporter.inspection import BaseInspection, InspectedNode, load_inspections
from hacore.node.reporter.inspection_runner import InspectionRunner
from hacore.node.reporter.load_collector import LoadCollector
from hacore.node.reporter.starter_collectors import AutostartCollector, BootStarterCollector
from hacore.node.reports.collectors import Collector, ReportPublisher
from hacore.node.runtime.daemon_memory import use_one_arena
from hacore.node.runtime.node_store import NodeStore
from hacore.node.runtime.reporter_process import Pulse
from hacore.node.runtime.supervisor import INSTANCE_VARIABLE
from hacore.node.stores import StoreError
from hacore.services import known_secrets
from hacore.services.registry import SERVICE_TYPES

POLL_INTERVAL_S = 2.0
"""How often the documents are read. etcd sends only those that have changed."""
MAX_ROUND_S = 90.0
"""After a longer round, the process logs where it hangs and exits, so that the main process starts another."""

INSPECTIONS = load_inspections()  # at import, so that `hacore daemon node --check` covers them
_DUTY_KEYS = (STATUS, RESOURCES, ADMITTED, RULES, SETTINGS)


def run_reporter(directory: Path, name: str, init_pid: int) -> NoReturn:
    """Run a node's reporter until it is killed. It dies with ``init_pid``."""
    faulthandler.enable()
    faulthandler.dump_traceback_later(MAX_ROUND_S, exit=True)
    die_with_parent(init_pid)
    use_one_arena()
    pulse = Pulse.inherit()
    node = InspectedNode(name, directory, state_path(directory, name), load_config(directory))
    SERVICE_TYPES.load_all()  # a broken type is reported for each service that has it
    prepare_decoders()
    inspections = [kind(node) for kind in INSPECTIONS]
    reporter = Reporter(node, os.environ.pop(INSTANCE_VARIABLE), inspections, _list_collectors(node))
    gc.freeze()
    errors = ErrorLog("publish the findings", expected=(StoreError,))  # the daemons report the errors of the store
    while True:
        faulthandler.dump_traceback_later(MAX_ROUND_S, exit=True)
        reporter.changed.clear()
        with errors.catch():
            if reporter.run_round():
                pulse.send()
        reporter.changed.wait(POLL_INTERVAL_S)


def _list_collectors(node: InspectedNode) -> dict[str, Collector[Any]]:
    """Return the collectors of the reports that the master reads, by their purpose."""
    is_local = node.config.is_local
    collectors: dict[str, Collector[Any]] = {
        "measure its load": LoadCollector(node.home, read_timing().monitor_s, shares_machine=is_local),
        "search for what activates disks at its boot": BootStarterCollector(node.home),
    }
    if not is_local:  # the nodes of a local cluster never boot
        collectors["search for containers and guests that start at its boot"] = AutostartCollector(node.home)
    return collectors


class Reporter:
    """Keeps the node's findings, and the reports of the ``collectors``, up to date."""

    def __init__(
        self,
        node: InspectedNode,
        instance: str,
        inspections: Iterable[BaseInspection],
        collectors: Mapping[str, Collector[Any]],
    ) -> None:
        self._node = node
        self._instance = instance
        self._key = FINDINGS_REPORT.key(node.name)
        self.changed = threading.Event()
        """Set when an inspection has a new result."""
        self._runners = [InspectionRunner(each, self.changed) for each in inspections if each.is_needed()]
        self._publishers = {purpose: ReportPublisher(each, self._connect) for purpose, each in collectors.items()}
        self._filter = DocumentFilter()
        self._cache = DocumentCache()
        self._store: NodeStore | None = None
        self._has_read = False

    def _connect(self) -> NodeStore:
        return NodeStore(open_store(self._node.directory, OPERATOR_TIMEOUT_S), self._node.name, self._instance)

    def close(self) -> None:
        """Close the connection to the store. The next round opens another."""
        store = self._store
        self._store = None
        if store:
            with suppress(StoreError):
                store.close()

    def run_round(self) -> bool:
        """Begin the work that is due, and return whether the published findings are current. Raises StoreError."""
        store = self._store = self._store or self._connect()
        unchecked = store.read((*_DUTY_KEYS, MEMBERS, self._key))
        if not isinstance(unchecked, Snapshot):
            self.close()  # hacore.toml may name other endpoints by now
            return False
        snapshot = self._filter.apply(unchecked)
        if self._filter.is_blocked or self._node.name not in node_names_of(snapshot):
            return False
        is_of_this_boot = is_from_this_boot(snapshot, self._key, self._node.name)
        published = FINDINGS_REPORT.read(snapshot, self._node.name)
        if not self._has_read:
            for runner in self._runners:
                result = published.get(runner.inspection.name, InspectionResult())
                runner.take_over(result, is_from_this_boot=is_of_this_boot)
            self._has_read = True
        self._begin_work(snapshot)
        # Without this, a process that always crashes early would keep the findings of an earlier one alive.
        is_complete = not any(runner.is_pending for runner in self._runners)
        if not (is_complete or is_of_this_boot):
            return False  # a partial report would show that the other problems have ended with the boot
        document = dump(self._list_results(published))
        if is_of_this_boot and document == unchecked[self._key].value:
            return is_complete
        return isinstance(store.transact({}, {self._key: document}), Committed) and is_complete

    def _begin_work(self, snapshot: Snapshot) -> None:
        revisions = [snapshot[key].revision for key in _DUTY_KEYS]
        duties = self._cache.recall("duties", revisions, lambda: self._read_duties(snapshot))
        for runner in self._runners:
            runner.observe(duties)
        for publisher in self._publishers.values():
            publisher.observe(duties, snapshot[MEMBERS].revision)

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        """Return the services, their records and order, and the settings. The other fields concern only an LRM."""
        resources = self._cache.read(snapshot, RESOURCES, resources_of)
        for resource in resources.values():
            known_secrets.remember_config(resource.config)
        return NodeDuties(
            self._node.name,
            status_of(snapshot),
            resources,
            LrmStatus(),
            settings_of(snapshot),
            admitted=admitted_of(snapshot),
            start_orders=start_orders_of(snapshot),
        )

    def _list_results(self, published: Mapping[str, InspectionResult]) -> dict[str, InspectionResult]:
        results = {runner.inspection.name: runner.result for runner in self._runners}
        for purpose, publisher in self._publishers.items():
            error = publisher.failure
            if error is None:
                error = published.get(publisher.name, InspectionResult()).error
            if error:
                results[publisher.name] = InspectionResult(failed_purpose=purpose, error=error)
        return {name: result for name, result in results.items() if result != InspectionResult()}
