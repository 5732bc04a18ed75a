"""What a node reports about the things that it lacks for a start."""

import os
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.attachments import STORED_KEYS
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Status
from hacore.core.documents.node_reports import Lack, checked_entry
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.operations.driver import MissingDeviceError
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import now_s
from hacore.node.reports import prerequisites
from hacore.node.reports.prerequisites import NO_RESULT, Lacks, PrerequisiteCollector, find_lack
from hacore.node.runtime.network_watch import ReachCollector
from hacore.services.libvirt import guest_advice
from hacore.services.ocf import OcfDriver
from tests.support.waiting import wait_for_threads

ADDRESS = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": "127.0.0.2", "nic": "lo"}}
MOUNT = {"agent": "heartbeat:Filesystem", "parameters": {"device": "tmpfs", "directory": "/srv", "fstype": "tmpfs"}}


class Standby:
    """A node whose clock advances to the next due check with each collection."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._collector = PrerequisiteCollector(home)
        self._skipped_s = 0.0
        monkeypatch.setattr(prerequisites, "now_s", lambda: now_s() + self._skipped_s)
        monkeypatch.setattr("hacore.linux.tasks.now_s", prerequisites.now_s)  # type: ignore[attr-defined] # replaced

    def collect(self, configs: Mapping[str, dict[str, Any]]) -> Lacks:
        self._skipped_s += 2 * prerequisites.COLLECTION_PAUSE_S
        resources = {sid: Resource("n1", config=config) for sid, config in configs.items()}
        return self._collector.collect(NodeDuties("n2", Status(), resources, LrmStatus(), Settings()))


@pytest.fixture
def standby(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Standby:
    monkeypatch.setattr(prerequisites, "PATIENCE_S", 60.0)
    return Standby(tmp_path, monkeypatch)


@pytest.fixture
def guest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The configuration of a guest whose file is missing, on a node that has virsh."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "virsh").touch(0o755)
    return {"file": str(tmp_path / "web.xml")}


@pytest.fixture
def agents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    (tmp_path / "resource.d/heartbeat").mkdir(parents=True)
    for name in ("IPaddr2", "Filesystem"):
        (tmp_path / "resource.d/heartbeat" / name).touch(0o755)


def test_report_tells_what_a_group_could_provide(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, standby: Standby, guest: dict[str, Any]
) -> None:
    group = {"members": ["proc:disk", "libvirt:web"], "disk": {"command": "x"}, "web": guest}

    def collect() -> list[tuple[bool, bool]]:
        lacks = standby.collect({"libvirt:web": guest, "group:all": group}).values()
        return [(lack.is_per_node, lack.has_earlier_parts) for lack in lacks if isinstance(lack, Lack)]

    with monkeypatch.context() as without_virsh:
        without_virsh.setenv("PATH", "/nonexistent")
        assert collect() == [(True, False), (True, True)]
    assert collect() == [(False, False)]
    (tmp_path / "web.xml").write_text("<domain><name>web</name></domain>")
    assert collect() == []


@pytest.mark.usefixtures("agents")
@pytest.mark.parametrize(("earlier", "is_provided"), [(ADDRESS, False), (MOUNT, True)])
def test_file_may_be_on_an_earlier_disk(
    tmp_path: Path, guest: dict[str, Any], earlier: dict[str, Any], is_provided: bool
) -> None:
    group = {"members": ["ocf:first", "libvirt:web"], "first": earlier, "web": guest}
    assert (find_lack(tmp_path, "n1", "group:all", group) is None) == is_provided


def activate(group: str) -> dict[str, Any]:
    return {"agent": "heartbeat:LVM-activate", "parameters": {"vgname": group, "vg_access_mode": "system_id"}}


@pytest.mark.parametrize(
    ("earlier", "later", "is_provided"),
    [
        (ADDRESS, MOUNT, False),
        (MOUNT, MOUNT, False),
        (activate("first"), MOUNT, True),
        (activate("first"), activate("second"), False),
        ({"agent": "heartbeat:iscsi"}, activate("second"), True),
    ],
)
def test_device_comes_only_with_a_lower_layer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, earlier: dict[str, Any], later: dict[str, Any], is_provided: bool
) -> None:
    def check(_driver: OcfDriver, sid: str, _config: object) -> None:
        if sid == "ocf:data":
            raise MissingDeviceError("no disk", sid)

    monkeypatch.setattr(OcfDriver, "check_prerequisites", check)
    group = {"members": ["ocf:first", "ocf:data"], "first": earlier, "data": later}
    assert (find_lack(tmp_path, "n1", "group:all", group) is None) == is_provided


@pytest.mark.usefixtures("agents")
@pytest.mark.parametrize(
    ("parameters", "link", "text"),
    [
        ({"nic": "lo:web"}, "lo", ""),
        ({}, "", ""),
        ({"nic": "absent0"}, "", "the interface absent0 is missing"),
        ({"nic": "lo"}, "absent1", "the interface absent1 is missing"),
        ({"ip": "2001:db8:dead::1"}, "", "no interface is in the subnet of 2001:db8:dead::1"),
    ],
)
def test_address_of_an_agent_needs_its_interface(
    tmp_path: Path, parameters: dict[str, str], link: str, text: str
) -> None:
    config: dict[str, Any] = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": "127.0.0.2", **parameters}}
    if link:
        config["require_link"] = link
    lack = find_lack(tmp_path, "n1", "ocf:address", config)
    assert (lack.explain().text if isinstance(lack, Lack) else lack or "") == text


def test_disk_of_a_service_is_a_lack_despite_its_address(tmp_path: Path) -> None:
    disk = "/dev/disk/by-id/absent:/srv"
    config = {"command": "x", STORED_KEYS["ip"]: ["127.0.0.2/8"], STORED_KEYS["disk"]: [disk]}
    lack = find_lack(tmp_path, "n1", "proc:db", config)
    assert isinstance(lack, Lack)
    assert (lack.explain().subject.partition(":")[0], lack.has_earlier_parts) == ("disk", False)


def test_missing_agent_is_a_lack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, standby: Standby) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    configs = {"ocf:it": {"agent": "site:app"}}
    agent = tmp_path / "resource.d/site/app"
    lack = standby.collect(configs)["ocf:it"]
    assert isinstance(lack, Lack)
    assert (lack.is_per_node, lack.explain().advice) == (True, "install the agent")
    agent.parent.mkdir(parents=True)
    agent.touch(0o755)
    assert standby.collect(configs) == {checked_entry("ocf:it"): "0"}
    agent.unlink()
    assert standby.collect(configs)["ocf:it"] == lack


def test_expensive_check_is_repeated_only_after_a_change_of_its_files(
    monkeypatch: pytest.MonkeyPatch, standby: Standby, guest: dict[str, Any]
) -> None:
    calls: list[object] = []
    monkeypatch.setattr(guest_advice, "check_installation", calls.append)
    monkeypatch.setattr(prerequisites, "PAUSE_FACTOR", 1e12)
    for _ in range(5):
        standby.collect({"libvirt:web": guest})
    assert len(calls) == 2
    Path(guest["file"]).touch()
    standby.collect({"libvirt:web": guest})
    assert len(calls) == 3


def test_check_that_hangs_is_no_evidence_and_hinders_no_other(
    monkeypatch: pytest.MonkeyPatch, standby: Standby
) -> None:
    may_end = threading.Event()
    has_other_run = threading.Event()
    calls: list[str] = []

    def check(_driver: OcfDriver, sid: str, _config: object) -> None:
        calls.append(sid)
        if calls[2:] and sid == "ocf:hanging":
            may_end.wait()
        elif calls[2:]:
            has_other_run.set()

    monkeypatch.setattr(OcfDriver, "check_prerequisites", check)
    configs = {sid: {"agent": "site:app"} for sid in ("ocf:hanging", "ocf:other")}
    assert "ocf:hanging" not in standby.collect(configs)
    monkeypatch.setattr(prerequisites, "PATIENCE_S", 0.5)
    try:
        reports = [standby.collect(configs) for _ in range(3)]
        assert has_other_run.wait(60)
        assert reports[-1]["ocf:hanging"] == NO_RESULT
        assert calls.count("ocf:hanging") == 2
    finally:
        may_end.set()
    wait_for_threads("checks of prerequisites")
    assert "ocf:hanging" not in standby.collect(configs)


def test_lost_network_is_a_lack_of_the_services_with_an_address_in_it(tmp_path: Path) -> None:
    agent = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": "198.51.100.52"}}
    resources = {
        "ip:public": Resource("n1", config={"ip": "198.51.100.50/24"}),
        "proc:web": Resource("n1", config={"command": "true", "+ip": ["198.51.100.51/24"]}),
        "ocf:public": Resource("n1", config=agent),
        "proc:script": Resource("n1", config={"command": "true"}, holds=["address:198.51.100.53"]),
        "ip:internal": Resource("n1", config={"ip": "192.0.2.50/24"}),
        "ip:v6": Resource("n1", config={"ip": "2001:db8::50/64"}),
    }
    status = Status(lost_networks={"n2": ["198.51.100.0/24"], "n3": ["192.0.2.0/24"]})
    reach = ReachCollector(tmp_path, 8.0, lambda: Snapshot({}, 0))
    collector = PrerequisiteCollector(tmp_path, list_lost_networks=reach.list_lost_networks)
    report = collector.collect(NodeDuties("n2", status, resources, LrmStatus(), Settings()))
    lacking = [sid for sid in resources if getattr(report.get(sid), "is_network", False)]
    assert lacking == ["ip:public", "proc:web", "ocf:public", "proc:script"]
