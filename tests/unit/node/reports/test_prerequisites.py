"""What a node reports about the things that it lacks for a start."""

import os
from pathlib import Path

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.schema import LrmStatus, Resource, Settings, Status
from hacore.node.reports.collectors import PrerequisiteCollector, find_missing


def test_report_tells_what_a_group_could_provide(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    guest = {"file": str(tmp_path / "web.xml")}
    group = {"members": ["proc:disk", "libvirt:web"], "disk": {"command": "x"}, "web": guest}
    resources = {"libvirt:web": Resource("n1", config=guest), "group:all": Resource("n1", config=group)}
    collector, path = PrerequisiteCollector(tmp_path), os.environ["PATH"]
    monkeypatch.setattr("hacore.node.reports.collectors.MIN_PAUSE_S", 0)
    monkeypatch.setattr("hacore.node.reports.collectors.PAUSE_FACTOR", 0)

    def collect() -> list[tuple[bool, bool]]:
        lacks = collector.collect(NodeDuties("n1", Status(), resources, LrmStatus(), Settings())).values()
        return [(lack.is_per_node, lack.has_earlier_parts) for lack in lacks if isinstance(lack, Lack)]

    monkeypatch.setenv("PATH", str(tmp_path))
    assert collect() == [(True, False), (True, True)]
    monkeypatch.setenv("PATH", f"{tmp_path}:{path}")
    (tmp_path / "virsh").touch(0o755)
    assert collect() == [(False, False), (False, True)]
    (tmp_path / "web.xml").write_text("<domain><name>web</name></domain>")
    assert collect() == []


def test_missing_agent_is_a_lack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    configs, agent = {"ocf:it": {"agent": "site:app"}}, tmp_path / "resource.d/site/app"
    lack = Lack(f"ocf:it: {agent} does not exist; install the agent", is_per_node=True)
    assert find_missing(tmp_path, "n1", configs) == {"ocf:it": lack}
    agent.parent.mkdir(parents=True)
    agent.touch(0o755)
    assert not find_missing(tmp_path, "n1", configs)
