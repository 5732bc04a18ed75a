"""The warning about a read-only disk, from a real file system to the commands and the notification."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.problem_changes import compose_message, find_changes, record_changes
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.notices import Notice, Notification
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.findings.codes import Finding
from hacore.node.config.machine import Config
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.reporter.inspection import InspectedNode, load_inspections
from hacore.node.reporter.inspections.read_only_disks import ReadOnlyInspection
from tests.support.finding_examples import WEB, Example
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.reported import report_findings
from tests.support.waiting import wait_until
from tests.system.services.disk_node import make_node
from tests.unit.admin.cli.fake_cluster import FakeCluster, pretend_local_cluster

pytestmark = needs("mkfs.ext4", "losetup", "/dev/loop-control")

HEADLINE = f"a disk of {WEB} is read-only"
NO_RESTART = "hacore does not restart the service"


class InspectedService:
    """A service on node1, and the inspection of that node."""

    def __init__(self, home: Path, resource: Resource, sid: str = WEB) -> None:
        self.sid = sid
        self.resource = resource
        self.inspection = ReadOnlyInspection(InspectedNode("node1", home, home, Config()))

    def find(self, request_id: str = "1", *, is_running: bool = True) -> list[Finding]:
        status = Status(services={self.sid: ServiceRecord("started", "node1", request_id, running=is_running)})
        duties = NodeDuties("node1", status, {self.sid: self.resource}, LrmStatus(), Settings())
        return list(self.inspection.find(duties))


def hold(point: Path) -> Resource:
    return Resource("node1", config={"command": "web"}, holds=(f"mount:{point}",))


def read_answers(cluster: FakeCluster, example: Example) -> list[str]:
    """Return the output of `status` and `why`, without line breaks."""
    cluster.write(**example.build_documents())
    with pytest.MonkeyPatch.context() as monkeypatch, cluster.renew_manager_lock():
        pretend_local_cluster(monkeypatch)
        return [" ".join(cluster.run(line).output.split()) for line in ("status", f"why {WEB}")]


def list_notifications(*examples: Example) -> list[Notification]:
    """Return the message that each of these successive states causes, once it has lasted."""
    notices: dict[str, Notice] = {}
    messages = []
    for example in examples:
        view = example.build_view()
        changes = find_changes(view, build_status(view).problems, ClusterHistory(), notices)
        messages.append(compose_message(changes.values(), "node3", view.time_of_day_s))
        notices = record_changes(notices, changes, view.time_of_day_s)
    return messages


@in_own_namespaces
def test_remount_begins_and_ends_the_warning(tmp_path: Path) -> None:
    assert ReadOnlyInspection in load_inspections()
    cluster = FakeCluster(tmp_path)
    point = tmp_path / "data"
    run_shell(f"mkdir {point}; mount -t tmpfs tmpfs {point}")
    service = InspectedService(tmp_path, hold(point))
    assert service.find() == []

    run_shell(f"mount -o remount,ro {point}")
    (finding,) = service.find()
    faulty = Example(report_findings("node1", finding))
    for answer in read_answers(cluster, faulty):
        assert "is read-only" in answer
        assert f"{point} refuses writes, but should accept them" in answer
        assert NO_RESTART in answer

    (remount,) = (command for command in finding.remedy.split("`") if command.startswith("mount "))
    run_shell(remount)
    healthy = Example(report_findings("node1", *service.find()))
    for answer in read_answers(cluster, healthy):
        assert WEB in answer
        assert "read-only" not in answer

    beginning, end = list_notifications(faulty, healthy)
    assert (beginning.title, end.title) == (f"WARNING: {HEADLINE}", f"RESOLVED (was WARNING): {HEADLINE}")
    assert str(point) in beginning.body


@in_own_namespaces
def test_error_of_ext4_is_found_at_the_first_inspection(tmp_path: Path) -> None:
    with make_node(tmp_path, "mkfs.ext4 -q -e remount-ro") as node:
        run_shell(f"mount {node.device} {node.point}")
        Path("/sys/fs/ext4", Path(node.device).name, "trigger_fs_error").write_text("test")
        service = InspectedService(tmp_path, hold(node.point))
        (finding,) = wait_until(service.find)
        assert finding.item == str(node.point)
        with pytest.raises(OSError, match="Read-only file system"):
            (node.point / "file").touch()
        assert service.find(is_running=False) == []


@in_own_namespaces
def test_held_mount_that_is_read_only_from_its_start_is_intended(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        service = InspectedService(tmp_path, hold(node.point))
        run_shell(f"mount {node.device} {node.point}")
        assert service.find() == []
        run_shell(f"umount {node.point}; mount -o ro {node.device} {node.point}")
        assert service.find(request_id="2") == []


@in_own_namespaces
def test_options_of_the_agent_state_the_intention(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        run_shell(f"mount {node.device} {node.point}; mount -o remount,ro {node.point}")
        for options, count in {"": 1, "errors=remount-ro": 1, "ro,rw": 1, "ro": 0, "noatime,ro": 0}.items():
            parameters = {"device": node.device, "directory": str(node.point), "fstype": "ext4", "options": options}
            resource = Resource("node1", config={"agent": "heartbeat:Filesystem", "parameters": parameters})
            assert len(InspectedService(tmp_path, resource, "ocf:data").find()) == count, options


@pytest.mark.parametrize(("options", "is_failure"), [("remount,ro", True), ("remount,bind,ro", False)])
@in_own_namespaces
def test_outlook_matches_the_monitor_of_a_managed_disk(tmp_path: Path, options: str, is_failure: bool) -> None:
    with make_node(tmp_path) as node:
        node.attach("exec sleep 1000")
        assert node.run("started").code == "success"
        run_shell(f"mount -o {options} {node.point}")
        (finding,) = InspectedService(tmp_path, Resource("node1", config=node.config)).find()
        assert (NO_RESTART not in finding.outlook) == is_failure
        assert bool(node.run("watch").problem) == is_failure


@in_own_namespaces
def test_monitor_leaves_a_service_with_a_read_only_hold_running(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        holds = (f"mount:{node.point}",)
        node.config = {"command": f"mount {node.device} {node.point}; exec sleep 1000"}
        assert node.run("started", holds=holds).code == "success"
        wait_until(lambda: node.is_mounted)
        run_shell(f"mount -o remount,ro {node.point}")
        outcome = node.run("watch", holds=holds)
        assert (outcome.code, outcome.problem) == ("success", None)
