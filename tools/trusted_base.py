"""Count the lines on which "never twice" depends. `make lint` prints the count.

They are the modules that a node's programs import, without those of :data:`PROPOSING` and
:data:`NOT_NEEDED_FOR_SAFETY`. So a new module counts until it is listed there. Lines include comments and blank lines.
Exits with 1 if a node uses a module of :data:`VERDICT_PACKAGES` that the simulator does not.

`make test-safety` demands tests for more: see :func:`find_safety_modules`.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

import grimp

NODE_PACKAGES = ("hacore.node.runtime", "hacore.node.reporter", "hacore.services", "hacore.proxmox")
"""All their modules run on nodes, including those that are loaded by name or run as scripts."""
OPERATORS_PACKAGE = "hacore.admin"
SIMULATOR = "hacore_lab.sim.faults.campaign"
VERDICT_PACKAGES = ("hacore.core.evidence.", "hacore.core.operations.")

PROPOSING = (
    "core.daemons.*",
    "core.manager.*",
    "core.supervision.*",
    "core.findings.*",
    *(f"core.protocol.tables.{name}_table" for name in ("crm", "lrm", "service", "node", "gate", "worker", "part")),
)
"""Patterns of the modules below ``hacore`` whose mistakes the interlock refuses: see `make slips`."""
TRUSTED_DAEMONS = ("takeover", "replica_runs", "assignments", "start_permissions")
"""The exceptions. The interlock does not check takeovers, replicas, the settings of jobs, or units' permissions."""

NOT_NEEDED_FOR_SAFETY = {
    "they record, report and monitor, and no safety property depends on their output": (
        "node.history.*",
        "node.trace.*",
        "node.reporter.*",
        "node.reports.*",
        "node.runtime.reporter_process",
        "node.runtime.network_watch",
        "services.agent_log",
        "linux.error_log",
        "linux.systemd_status",
    ),
    "they affect only when and where a service should run, and the tables are safe for each choice": (
        "services.check_runner",
        "services.container.container_health",
        "services.container.container_layout",
        "services.data_paths",
        "services.libvirt.migration_watch",
        "services.data_search",
        "services.stop_activity",
        "services.unit.unit_data",
    ),
    "they affect only when a daemon runs or restarts, and the tables are safe for each delay": (
        "linux.priority",
        "node.runtime.daemon_memory",
        "node.runtime.daemon_sleep",
        "node.runtime.spare_process",
        "node.runtime.timing_watch",
        "node.stores.etcd_ranking",
        "node.stores.etcd_watch",
    ),
    "nodes use them only for placement; the rest serves operators' commands, which are not counted": (
        "services.libvirt.guest_advice",
    ),
    "the count is for real machines with etcd, which use no other store": ("proxmox.backend", "proxmox.pmxcfs*"),
}
"""Patterns of modules below ``hacore``, by the reason."""

NOT_TRACED_ON_EACH_CHANGE = {
    "test_pending_writes.py and test_disks.py run them as programs, with options of Python that exclude the tracer": (
        "linux.disk_flush",
        "linux.disk_probe",
    ),
}
"""The modules below ``hacore`` that safety rests on, but of which `make test-safety` sees no calls, by the reason."""


def find_node_modules(graph: grimp.ImportGraph) -> set[str]:
    """Return the modules that nodes import, also inside functions."""
    return _add_imports(graph, (module for package in NODE_PACKAGES for module in graph.find_descendants(package)))


def find_unsimulated(graph: grimp.ImportGraph) -> set[str]:
    return find_node_modules(graph) - _add_imports(graph, [SIMULATOR])


def _add_imports(graph: grimp.ImportGraph, modules: Iterable[str]) -> set[str]:
    return {found for module in modules for found in (module, *graph.find_upstream_modules(module))}


def is_needed_for_safety(module: str) -> bool:
    patterns = (pattern for patterns in NOT_NEEDED_FOR_SAFETY.values() for pattern in patterns)
    return not any(fnmatchcase(module, f"hacore.{pattern}") for pattern in patterns)


def is_trusted(module: str) -> bool:
    is_proposing = any(fnmatchcase(module, f"hacore.{pattern}") for pattern in PROPOSING)
    is_excepted = module.removeprefix("hacore.core.daemons.") in TRUSTED_DAEMONS
    return is_needed_for_safety(module) and (is_excepted or not is_proposing)


def find_safety_modules(graph: grimp.ImportGraph) -> set[str]:
    """Return all modules of hacore, simulated or not, except for operators' tools and those not needed for safety."""
    tools = {OPERATORS_PACKAGE, *graph.find_descendants(OPERATORS_PACKAGE)}
    return set(filter(is_needed_for_safety, graph.find_descendants("hacore") - tools))


def list_untraced() -> set[str]:
    return {f"hacore.{module}" for modules in NOT_TRACED_ON_EACH_CHANGE.values() for module in modules}


def locate_source(module: str) -> Path:
    """Return the module's file, relative to the checkout."""
    path = Path(*module.split("."))
    return path.with_suffix(".py") if path.with_suffix(".py").exists() else path / "__init__.py"


def count_lines(modules: Iterable[str]) -> Counter[str]:
    """Return the lines of these modules by package."""
    lines = Counter[str]()
    for module in modules:
        source = locate_source(module)
        part = "/".join(source.parent.parts[1:3]) or "hacore"
        lines[part] += len(source.read_text().splitlines())
    return lines


def build_graph() -> grimp.ImportGraph:
    return grimp.build_graph("hacore", "hacore_lab", exclude_type_checking_imports=True, cache_dir=None)


def main() -> None:
    graph = build_graph()
    unsimulated = find_unsimulated(graph)
    lines = count_lines(filter(is_trusted, find_node_modules(graph)))
    unseen = count_lines(filter(is_trusted, unsimulated)).total()
    print(f'"Never twice" depends on {lines.total():,} lines, of which the simulator does not run {unseen:,}:')
    print("  " + ", ".join(f"{part} {count:,}" for part, count in lines.most_common()))
    if verdicts := sorted(module for module in unsimulated if module.startswith(VERDICT_PACKAGES)):
        sys.exit(f"{', '.join(verdicts)}: used by nodes, but not by the simulator; call its verdicts in hacore_lab/sim")


if __name__ == "__main__":
    main()
