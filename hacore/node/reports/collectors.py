"""Collects and publishes the reports that have a key of their own, because a daemon decides on them.

Each has its own thread and its own connection to the store, so neither its process nor another report waits for it. A
collector runs in :mod:`hacore.node.reporter`, unless :mod:`hacore.node.runtime.lrm_host` has a reason to keep it. What
only operators read needs no collector: see hacore/README.md#a-new-warning.
"""

from __future__ import annotations

import json
import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Generic, TypeVar

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.node_reports import (
    DEVICES_REPORT,
    NodeReport,
)
from hacore.core.protocol.store_requests import Committed
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.fence_agents import name_device
from hacore.node.reports.device_problems import read_problems
from hacore.node.stores import Store, StoreError

T = TypeVar("T")

SLOW_COLLECTION_S = 0.05
DELAY_FACTOR, MAX_DELAY_S = 10, 5.0
"""After a slow collection, changed duties cause no early one for this multiple of its duration."""
OVERDUE_S = 300.0
"""A collection that takes longer counts as failed. It may examine hundreds of services."""


class Collector(ABC, Generic[T]):
    """Declares when and how a node collects one of its reports. Only :meth:`collect` may block."""

    report: NodeReport[T] | NodeReport[T | None]
    interval_s: float
    """From the begin of one collection to the next. :meth:`collect` may change it."""

    @abstractmethod
    def collect(self, duties: NodeDuties, /) -> T | None:
        """Return the report; None if there is none yet."""

    def is_needed(self, _duties: NodeDuties, _published: T | None, /) -> bool:
        """Whether the report is collected at all, given the duties and the published report."""
        return True

    def is_outdated(self, _collected: NodeDuties, _duties: NodeDuties, /) -> bool:
        """Whether a collection is due at once, given the duties of the last one and the present duties."""
        return False

    def is_worth_writing(self, report: T, published: T) -> bool:
        """Whether the report differs enough from the published one."""
        return report != published


class ReportPublisher(Generic[T]):
    """Keeps one report of the node up to date."""

    def __init__(self, collector: Collector[T], open_store: Callable[[], Store]) -> None:
        self._collector, self._open_store = collector, open_store
        self.name = collector.report.prefix
        # The daemons' own calls report the errors of the store.
        self.task = BackgroundTask(self._update, self.name, expected=(StoreError,))
        self._duties: NodeDuties | None = None
        self._collected: NodeDuties | None = None
        """The duties with which the last collection began."""
        self._published: T | None = None
        """The report that the store has confirmed."""
        self._not_before_s = 0.0
        self._nodes_revision = 0
        self._is_pending = True
        """Whether the first collection may be needed, and has not succeeded yet."""

    @property
    def failure(self) -> str | None:
        """The name of the type of the last exception; "" while it works, and None until the first collection ends."""
        if self._is_pending and not self.task.failure:
            return None
        return self.task.failure

    def observe(self, duties: NodeDuties, nodes_revision: int = 0) -> None:
        """Begin an update if one is due, given the revision of the list of nodes. Does not wait."""
        self._duties = duties
        if nodes_revision != self._nodes_revision:
            self._nodes_revision = nodes_revision
            self._published = None  # `hacore node add` deletes the node's reports
        if self._collector.report.key(duties.node) in duties.status.obsolete_entries:
            self._published = None  # a new service with the same name may have the same entry
        self.task.report_if_overdue(OVERDUE_S)
        if not (self._collector.is_needed(duties, self._published) or self.task.failure):  # only a run ends a failure
            self._is_pending = False
            return
        may_be_early = now_s() >= self._not_before_s
        if may_be_early and self._collected and self._collector.is_outdated(self._collected, duties):
            self.task.start()
        else:
            self.task.start_if_due(self._collector.interval_s)

    def _update(self) -> None:
        """Collect the report, and write it if it has changed. After a failure, the next update tries again."""
        duties = self._collected = self._duties
        assert duties
        key = self._collector.report.key(duties.node)
        began_s = now_s()
        report = self._collector.collect(duties)
        self._is_pending = False
        if (took_s := now_s() - began_s) >= SLOW_COLLECTION_S:
            self._not_before_s = now_s() + min(DELAY_FACTOR * took_s, MAX_DELAY_S)
        if report is None:
            return
        if self._published is None or self._collector.is_worth_writing(report, self._published):
            self._write(key, report)

    def _write(self, key: str, report: T) -> None:
        document = json.loads(json.dumps(dump(report)))  # stores accept no tuples
        self._published = None  # a write without an answer may take effect
        with closing(self._open_store()) as store:
            if isinstance(store.transact({}, {key: document}), Committed):
                self._published = report


class DeviceCollector(Collector[dict[str, list[str]]]):
    """Publishes the errors of the fence devices that are configured now."""

    report = DEVICES_REPORT
    interval_s = 5.0

    def __init__(self, home: Path) -> None:
        self._home = home

    def is_needed(self, duties: NodeDuties, published: dict[str, list[str]] | None) -> bool:
        return bool(duties.settings.fencing or published)

    def is_worth_writing(self, report: dict[str, list[str]], published: dict[str, list[str]]) -> bool:
        # Errors may differ each time: those of fence_redfish have the address of a Python object.
        new, old = (re.sub(r"0x\w+|\d+", "", str([*it.values()])) for it in (report, published))
        return report.keys() != published.keys() or new != old

    def collect(self, duties: NodeDuties) -> dict[str, list[str]]:
        problems, report = read_problems(self._home), {}
        for target, levels in duties.settings.fencing.items():
            errors = ([problems.get(name_device(target, dump(device))) for device in level] for level in levels)
            if any(by_level := ["; ".join(filter(None, level)) for level in errors]):
                report[target] = by_level
        return report
