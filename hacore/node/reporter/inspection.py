"""The base of all inspections, and their discovery. hacore/README.md#a-new-warning has an example."""

from __future__ import annotations

import inspect
import pkgutil
from abc import ABC, abstractmethod
from importlib import import_module
from pathlib import Path
from typing import Generic, TypeVar

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.findings_report import NodeFact
from hacore.core.findings.codes import Findings
from hacore.node.config.machine import Config

T = TypeVar("T")

PACKAGE = "hacore.node.reporter.inspections"


class InspectedNode(Struct, frozen=True):
    """The node on which an inspection runs."""

    name: str
    directory: Path
    """The cluster's directory, with hacore.toml."""
    home: Path
    """The node's state directory."""
    config: Config


class BaseInspection(ABC):
    """Examines one aspect of a node, in a thread of its own. It is also repeated when the node's services change."""

    purpose: str
    """The words that follow "the node fails to", in the warning about an inspection that raises or hangs."""
    interval_s = 20.0

    def __init__(self, node: InspectedNode) -> None:
        self.node = node

    @property
    def name(self) -> str:
        """Its entry in the node's report."""
        return type(self).__name__

    def is_needed(self) -> bool:
        """Whether it applies to the configuration of this machine. This must not wait."""
        return True


class Inspection(BaseInspection):
    """Finds what is wrong with the node, or with the services that it has."""

    @abstractmethod
    def find(self, duties: NodeDuties, /) -> Findings:
        """Yield the findings that hold now. Their words reach notifications, so they must quote no program's output."""


class FactInspection(BaseInspection, Generic[T]):
    """Reads a value that commands compare with those of the other nodes."""

    fact: NodeFact[T]

    @property
    def name(self) -> str:
        return self.fact.name

    @abstractmethod
    def read(self, duties: NodeDuties, /) -> T:
        """Return the present value."""


def load_inspections() -> list[type[BaseInspection]]:
    """Return the inspections that the modules of :data:`PACKAGE` define."""
    found: list[type[BaseInspection]] = []
    for entry in pkgutil.iter_modules(import_module(PACKAGE).__path__):
        module = import_module(f"{PACKAGE}.{entry.name}")
        for _, kind in inspect.getmembers(module, inspect.isclass):
            if kind.__module__ == module.__name__ and issubclass(kind, BaseInspection):
                found.append(kind)
    return found
