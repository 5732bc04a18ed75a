"""``hacore protocol mutants``: counts, and the results of one row."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from hacore.cli import main


def run(*args: str) -> tuple[int, str]:
    result = CliRunner().invoke(main, ["protocol", "mutants", *args])
    return result.exit_code, result.output


def test_counts_all_mutants() -> None:
    code, output = run("--json")
    counts = json.loads(output)
    assert code == 0
    assert counts.pop("mutants") == sum(counts.values()) > 1000
    assert run()[1].split()[0].isdigit()


def test_mutants_of_a_row() -> None:
    code, output = run("--row", "crm.wait.quit", "--json")
    results = {result["name"]: result["status"] for result in json.loads(output)}
    assert code == 0
    assert results["crm.wait.quit: left out"] == "equivalent", "the model omits that a CRM quits"
    assert results["crm.wait.quit: without RESTART_REQUESTED | SHUTDOWN_REQUESTED"] == "liveness", "it always quits"


@pytest.mark.slow
def test_counterexample_of_a_row() -> None:
    code, output = run("--row", "lrm.active.exit_frozen")
    assert code == 0
    assert "lrm.active.exit_frozen: without RELEASABLE\n  killed: NodeGuarded is broken" in output
    assert "lrm.active.close_to_exit(n=0)  " in output


def test_usage_errors() -> None:
    code, output = run("--row", "lrm.none")
    assert code == 2
    assert "no mutant changes a row 'lrm.none'" in output
    assert run("--all")[0] == 2
