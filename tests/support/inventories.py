"""Compares the inventories of one machine before and after a change, as those of an active node and of a standby."""

from collections.abc import Callable
from pathlib import Path

import msgspec

from hacore.core.documents.node_reports import SealedInventory
from hacore.core.documents.schema import Resource
from hacore.core.evidence.readiness import Inventory, compare_inventories
from hacore.node.reports.collectors import INSPECTION_VARIABLE, InspectionJob
from hacore.node.reports.inspection import OneTimeKey, take_inventory
from hacore.services import Config
from hacore.services.local_host import LocalHost


class InventoryComparison:
    """``run`` gets the assignment of a variable and a module, runs that on another machine, and returns its output."""

    def __init__(
        self, home: Path, sid: str, config: Config, run: Callable[[str, str], str] | None = None, node: str = "node1"
    ) -> None:
        self._home, self._services, self._run, self._node = home, {sid: Resource(node, config=dict(config))}, run, node
        self.active = self._take(is_active=True)

    def _take(self, *, is_active: bool) -> Inventory:
        if not self._run:
            return take_inventory(LocalHost(self._home, self._node), self._services, is_active=is_active)
        key = OneTimeKey()
        job = msgspec.json.encode(InspectionJob(str(self._home), self._node, self._services, is_active, key.public))
        output = self._run(f"{INSPECTION_VARIABLE}={job.decode()}", take_inventory.__module__)
        return key.open(msgspec.json.decode(output, type=SealedInventory))

    def list_remarks(self) -> list[str]:
        """Return each verdict with its text, without the service's id and the directory ``home``."""
        remarks = compare_inventories(self._take(is_active=False), self.active, "alpha")
        return [f"{it.verdict}: {it.text.partition(': ')[2]}".replace(f"{self._home}/", "") for it in remarks]
