"""Count the lines on which "never twice" rests. `make lint` prints the count.

The import contract ``trust`` defines these modules: see :mod:`tools.trust_contract`. Lines include comments and blank
lines. Exits with 1 if a node uses a module of :data:`VERDICT_PACKAGES` that the simulator does not.

`make test-safety` demands tests for more: see :func:`find_safety_modules`.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

import grimp

from tools.trust_contract import TrustContract, is_below

NODE_PACKAGES = ("hacore.node.runtime", "hacore.node.reporter", "hacore.services", "hacore.proxmox")
"""All their modules run on nodes, including those that are loaded by name or run as scripts."""
SIMULATOR = "hacore_lab.sim.faults.campaign"
VERDICT_PACKAGES = ("hacore.core.evidence.", "hacore.core.operations.")

PARTS = {
    "interlock": ("interlock",),
    "holds and observers": ("services.holds", "core.evidence", "core.operations"),
    "types": ("services", "proxmox.guests"),
    "cluster": (
        "core.membership",
        *(f"core.daemons.{name}" for name in ("takeover", "replica_runs")),
        *(f"core.documents.{name}" for name in ("generation", "registration", "replica_records", "shape")),
        *(f"core.protocol.tables.{name}_table" for name in ("replica", "takeover")),
        *(f"node.runtime.{name}" for name in ("generation_watch", "member_host", "shape_keeper", "takeover_host")),
        *(f"node.runtime.replica_{name}" for name in ("claims", "keeper")),
        "node.stores.etcd_admin",
    ),
}
"""The packages and modules below ``hacore`` by part. A module belongs to the first part that has it."""
OTHER_PART = "platform"

NOT_IN_SAFETY_TESTS = {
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
    "nodes use them only for placement; the rest serves operators' commands": ("services.libvirt.guest_advice",),
    "machines with etcd use no other store": ("proxmox.backend", "proxmox.pmxcfs*"),
}
"""Patterns of the modules below ``hacore`` for which `make test-safety` demands no calls, by the reason."""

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


def needs_safety_tests(module: str) -> bool:
    patterns = (pattern for patterns in NOT_IN_SAFETY_TESTS.values() for pattern in patterns)
    return not any(fnmatchcase(module, f"hacore.{pattern}") for pattern in patterns)


def find_safety_modules(graph: grimp.ImportGraph) -> set[str]:
    """Return all modules of hacore, trusted or not, except for operators' tools and :data:`NOT_IN_SAFETY_TESTS`."""
    tools = TrustContract.load().operator_modules
    modules = graph.find_descendants("hacore")
    return {module for module in modules if needs_safety_tests(module) and not is_below(module, tools)}


def list_untraced() -> set[str]:
    return {f"hacore.{module}" for modules in NOT_TRACED_ON_EACH_CHANGE.values() for module in modules}


def locate_source(module: str) -> Path:
    """Return the module's file, relative to the checkout."""
    path = Path(*module.split("."))
    return path.with_suffix(".py") if path.with_suffix(".py").exists() else path / "__init__.py"


def find_part(module: str) -> str:
    name = module.removeprefix("hacore.")
    return next((part for part, packages in PARTS.items() if is_below(name, packages)), OTHER_PART)


def count_lines(modules: Iterable[str]) -> Counter[str]:
    """Return the lines of these modules by part."""
    lines = Counter(dict.fromkeys((*PARTS, OTHER_PART), 0))
    for module in modules:
        lines[find_part(module)] += len(locate_source(module).read_text().splitlines())
    return lines


def build_graph() -> grimp.ImportGraph:
    return grimp.build_graph("hacore", "hacore_lab", exclude_type_checking_imports=True, cache_dir=None)


def main() -> None:
    graph = build_graph()
    contract = TrustContract.load()
    trusted = contract.list_trusted(graph)
    lines = count_lines(trusted)
    print(f'"Never twice" rests on {lines.total():,} lines:')
    print("  " + ", ".join(f"{part} {count:,}" for part, count in lines.items()))
    assembling = count_lines(contract.assembling_modules).total()
    unseen = count_lines(trusted - _add_imports(graph, [SIMULATOR])).total()
    print(f"  Of these, {assembling:,} assemble the processes, and the simulator does not import {unseen:,}.")
    unsimulated = find_unsimulated(graph)
    if verdicts := sorted(module for module in unsimulated if module.startswith(VERDICT_PACKAGES)):
        sys.exit(f"{', '.join(verdicts)}: used by nodes, but not by the simulator; call its verdicts in hacore_lab/sim")


if __name__ == "__main__":
    main()
