"""The count of the lines that safety depends on."""

from fnmatch import filter as select

import grimp
import pytest

from tests.support.repository import ROOT
from tools import trusted_base
from tools.trusted_base import (
    NOT_NEEDED_FOR_SAFETY,
    SIMULATOR,
    build_graph,
    find_safety_modules,
    find_unsimulated,
    is_needed_for_safety,
)


@pytest.fixture
def graph(monkeypatch: pytest.MonkeyPatch) -> grimp.ImportGraph:
    monkeypatch.chdir(ROOT)
    return build_graph()


def test_each_exemption_applies_to_a_module_of_a_node(graph: grimp.ImportGraph) -> None:
    unsimulated = find_unsimulated(graph)
    patterns = [pattern for patterns in NOT_NEEDED_FOR_SAFETY.values() for pattern in patterns]
    assert [pattern for pattern in patterns if not select(unsimulated, f"hacore.{pattern}")] == []


def test_new_module_counts_until_the_simulator_imports_it(graph: grimp.ImportGraph) -> None:
    graph.add_import(importer="hacore.node.runtime.workers", imported="hacore.linux.new")
    assert "hacore.linux.new" in filter(is_needed_for_safety, find_unsimulated(graph))
    graph.add_import(importer=SIMULATOR, imported="hacore.linux.new")
    assert "hacore.linux.new" not in find_unsimulated(graph)


def test_only_proposing_modules_are_not_trusted(graph: grimp.ImportGraph) -> None:
    modules = trusted_base.find_node_modules(graph)
    assert [pattern for pattern in trusted_base.PROPOSING if not select(modules, f"hacore.{pattern}")] == []
    assert {f"hacore.core.daemons.{name}" for name in trusted_base.TRUSTED_DAEMONS} == set(
        filter(trusted_base.is_trusted, select(modules, "hacore.core.daemons.*"))
    )
    assert all(map(trusted_base.is_trusted, select(modules, "hacore.interlock.*")))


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
