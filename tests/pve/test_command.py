"""The output and exit codes of ``python -m tests.pve``."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.pve.__main__ import main
from tests.simulation.simulator.make_scenario import write_scenario


def run(*arguments: object) -> int:
    return main([*map(str, arguments)])


def test_check_compares_with_the_expected_events(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    out = tmp_path / "out.jsonl"
    assert run(write_scenario(tmp_path), "--check", "--events", out) == 1
    expect = [json.loads(line) for line in out.read_text().splitlines()]
    assert run(write_scenario(tmp_path, expect=expect), "--check") == 0
    del expect[20]
    assert run(write_scenario(tmp_path, expect=expect)) == 0
    capsys.readouterr()
    assert run(write_scenario(tmp_path, expect=expect), "--check") == 1
    assert "expected" in capsys.readouterr().out


def test_violations_are_reported_without_failing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(write_scenario(tmp_path, ("service ct:2 delete",), ("service ct:2 add node3 started",))) == 0
    assert "Proxmox VE HA violates SingleOwner: ct:2 runs on node2 and node3" in capsys.readouterr().out


def test_node_checks_are_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    rule = {"id": "gateway", "type": "node-check", "resources": ["vm:1"], "check": {"command": "ping"}}
    assert run(write_scenario(tmp_path, rules=[rule])) == 2
    assert "has no node checks" in capsys.readouterr().err
