"""The contract that defines the trusted modules, and the count of their lines."""

import re
from fnmatch import filter as select

import grimp
import pytest

from tests.support.repository import ROOT
from tools import trusted_base
from tools.trust_contract import TrustContract
from tools.trusted_base import (
    NOT_IN_SAFETY_TESTS,
    PARTS,
    build_graph,
    count_lines,
    find_part,
    find_safety_modules,
    find_unsimulated,
)


@pytest.fixture
def graph(monkeypatch: pytest.MonkeyPatch) -> grimp.ImportGraph:
    monkeypatch.chdir(ROOT)
    return build_graph()


def test_each_exemption_applies_to_a_module_of_a_node(graph: grimp.ImportGraph) -> None:
    unsimulated = find_unsimulated(graph)
    patterns = [pattern for patterns in NOT_IN_SAFETY_TESTS.values() for pattern in patterns]
    assert [pattern for pattern in patterns if not select(unsimulated, f"hacore.{pattern}")] == []


@pytest.fixture
def contract(graph: grimp.ImportGraph) -> TrustContract:
    graph.add_import(importer="hacore", imported="hacore.admin.api.cluster")  # for types only, which the count omits
    return TrustContract.load()


def list_violations(contract: TrustContract, graph: grimp.ImportGraph) -> list[str]:
    return [violation.partition(":")[0] for violation in contract.find_violations(graph)]


def test_contract_is_kept(contract: TrustContract, graph: grimp.ImportGraph) -> None:
    assert contract.check(graph, verbose=False).kept


@pytest.mark.parametrize(
    "package", ["interlock", "core.daemons", "core.documents", "node.runtime", "services", "linux"]
)
def test_new_module_is_trusted_until_it_is_classified(
    contract: TrustContract, graph: grimp.ImportGraph, package: str
) -> None:
    module = f"hacore.{package}.new"
    graph.add_import(importer=module, imported="hacore.core.manager.round")
    assert module in contract.list_trusted(graph)
    assert list_violations(contract, graph) == [f"{module} -> hacore.core.manager.round"]
    assert not contract.check(graph, verbose=False).kept


@pytest.mark.parametrize(
    "imported", ["core.daemons.lrm", "core.manager.new", "admin.cli", "node.runtime.workers", "node.history.observer"]
)
def test_trusted_module_may_import_only_trusted_ones_that_do_not_assemble(
    contract: TrustContract, graph: grimp.ImportGraph, imported: str
) -> None:
    """This module has an exception, but only for one import."""
    graph.add_import(importer="hacore.node.runtime.member_host", imported=f"hacore.{imported}")
    assert list_violations(contract, graph) == [f"hacore.node.runtime.member_host -> hacore.{imported}"]


def test_entries_that_are_no_longer_needed_break_the_contract(
    contract: TrustContract, graph: grimp.ImportGraph
) -> None:
    graph.remove_import(importer="hacore.services.ocf", imported="hacore.services.agent_log")
    graph.remove_module("hacore.services.old_logs")
    graph.remove_import(importer="hacore.__main__", imported="hacore.admin")
    stale = ["hacore.services.ocf -> hacore.services.agent_log", "hacore.services.old_logs", "hacore.__main__"]
    assert list_violations(contract, graph) == stale


def test_interlock_operations_membership_and_assembling_modules_are_trusted(
    contract: TrustContract, graph: grimp.ImportGraph
) -> None:
    packages = ("interlock", "core.operations", "core.membership", "node.stores", "node.watchdogs")
    modules = {module for package in packages for module in graph.find_descendants(f"hacore.{package}")}
    assert modules | contract.assembling_modules <= contract.list_trusted(graph)


def test_each_entry_of_a_part_is_trusted_and_in_that_part(contract: TrustContract, graph: grimp.ImportGraph) -> None:
    parts = {f"hacore.{name}": part for part, names in PARTS.items() for name in names}
    assert parts.keys() <= contract.list_trusted(graph)
    assert {module: find_part(module) for module in parts} == parts


def test_architecture_shows_the_size_of_each_trusted_part(contract: TrustContract, graph: grimp.ImportGraph) -> None:
    """The sizes may be off by a tenth, so that the page need not change with each commit."""
    rows = re.findall(r"^\| ([a-z ]+) \| ([\d,]+) \|", (ROOT / "docs/architecture.md").read_text(), re.MULTILINE)
    lines = dict(count_lines(contract.list_trusted(graph)))
    assert {part: int(size.replace(",", "")) for part, size in rows} == pytest.approx(lines, rel=0.1)


def test_verdict_that_only_nodes_use_is_an_error(graph: grimp.ImportGraph, monkeypatch: pytest.MonkeyPatch) -> None:
    module = "hacore.core.evidence.verdicts"
    graph.remove_module(module)
    graph.add_import(importer="hacore.node.runtime.workers", imported=module)
    monkeypatch.setattr(trusted_base, "build_graph", lambda: graph)
    with pytest.raises(SystemExit, match=module):
        trusted_base.main()


def test_new_module_needs_tests_unless_it_is_a_tool_of_operators(graph: grimp.ImportGraph) -> None:
    new = {"hacore.core.manager.new", "hacore.services.holds.new", "hacore.admin.cli.new"}
    for module in new:
        graph.add_module(module)
    assert new - find_safety_modules(graph) == {"hacore.admin.cli.new"}


def test_each_module_without_traced_tests_is_one_that_safety_rests_on(graph: grimp.ImportGraph) -> None:
    assert trusted_base.list_untraced() <= find_safety_modules(graph)
