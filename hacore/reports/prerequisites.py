"""Publish what this node lacks for the start of services, such as an image, for ``doctor`` and ``plan``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from hacore.daemons.assignments import NodeDuties
from hacore.documents.schema import dump, prerequisites_key
from hacore.drivers.services.host import open_service
from hacore.drivers.stores import Store
from hacore.linux.background_task import BackgroundTask
from hacore.linux.clock import now_s
from hacore.operations.driver import Config
from hacore.reports.report_writer import ReportWriter, make_problem

MIN_PAUSE_S, MAX_PAUSE_S = 15.0, 300.0
PAUSE_FACTOR = 200
"""A pause is this many times as long as the check before it, because an engine takes long to answer."""


def find_missing(home: Path, node: str, configs: Mapping[str, Config]) -> dict[str, str]:
    """Return why this node cannot start services, by service."""
    missing = {}
    for sid, config in configs.items():
        try:
            open_service(sid, config, home, node).check_prerequisites()
        except Exception as problem:  # one driver must not prevent the checks of others
            missing[sid] = make_problem(problem).reason
    return missing


class PrerequisiteReporter:
    """Checks the prerequisites of all services in a thread: regularly, and when a configuration changes."""

    def __init__(self, home: Path, node: str, open_store: Callable[[], Store]) -> None:
        self._home, self._node, self._writer = home, node, ReportWriter(open_store)
        self._task, self._due_s = BackgroundTask(self._update), 0.0
        self._configs: dict[str, Config] = {}
        self._checked: dict[str, Config] = {}

    def observe(self, duties: NodeDuties) -> None:
        """Begin an update if one is due. Does not wait."""
        self._configs = {sid: resource.config for sid, resource in duties.resources.items()}
        if self._configs and (now_s() >= self._due_s or self._configs != self._checked):
            self._task.start()

    def _update(self) -> None:
        configs, began_s = self._configs, now_s()
        missing = find_missing(self._home, self._node, configs)
        pause_s = min(max(MIN_PAUSE_S, PAUSE_FACTOR * (now_s() - began_s)), MAX_PAUSE_S)
        self._checked, self._due_s = configs, now_s() + pause_s
        self._writer.publish(prerequisites_key(self._node), dump(missing))
