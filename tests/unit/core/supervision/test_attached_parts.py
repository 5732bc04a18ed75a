"""A service with an address and a disk: what is restarted after each failure, and what keeps running."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.documents.attachments import drop_attachments, order_parts
from hacore.core.evidence.observations import Leftover, LinkDown
from hacore.core.operations.driver import Config, Part, ServiceError, StartRefusedError, Uses
from hacore.core.operations.searches import CopySearch
from hacore.core.operations.service import kill_service
from hacore.core.protocol.job_requests import Job
from tests.unit.core.supervision.scripted_node import ABSENT, BROKEN, ERROR, RUNS, WHOLE_CHECK, ScriptedNode


class AddressDriver:
    """The node's scripted driver, but restorable."""

    is_restorable = True

    def __init__(self, node: ScriptedNode) -> None:
        self._node = node

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)


class AttachedNode(ScriptedNode):
    """Runs ``db`` with the parts ``ip:a`` and ``disk:d``."""

    def __init__(self, *, is_ip_last: bool = False) -> None:
        super().__init__()
        self.config = {"+ip": ["a/24"], "+disk": ["device:/d"], "+ip_last": is_ip_last}

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        own = Part(sid, drop_attachments(config))
        return [own if part == sid else Part(part, {}, is_attached=True) for part in order_parts(sid, [sid], config)]

    def get_driver(self, sid: str) -> Any:
        return AddressDriver(self) if sid.startswith("ip:") else self

    def describe_uses(self, sid: str, _: Config) -> Uses:
        return Uses(joint_holds=["vg:files"] if sid == "disk:d" else [])


in_both_orders = pytest.mark.parametrize("is_ip_last", [False, True])


@in_both_orders
def test_lost_address_is_put_back_alone(is_ip_last: bool) -> None:
    node = AttachedNode(is_ip_last=is_ip_last).launch()
    node.shown["ip:a"] = ABSENT
    node.pending_writes = "a connection waits for the address"
    node.config["directory"] = "/a/change/that/waits/for/a/restart"
    outcome = node.run("watch", crash_looping=True)
    assert (outcome.code, outcome.failed_member, outcome.has_only_restored) == ("success", "ip:a", True)
    assert node.changes == "stop ip:a, start ip:a"


@in_both_orders
def test_address_is_not_put_back_while_its_start_is_withheld(is_ip_last: bool) -> None:
    node = AttachedNode(is_ip_last=is_ip_last).launch()
    node.shown["ip:a"] = ABSENT
    assert node.work("watch", is_start_withheld=True) == ("held", "stop ip:a")
    assert node.work("watch", is_start_withheld=True, is_known_down=True) == ("held", "")
    assert node.work("watch", is_known_down=True) == ("success", "start ip:a")


def test_stop_does_not_put_the_address_back() -> None:
    node = AttachedNode().launch()
    node.shown["ip:a"] = ABSENT
    assert node.work("request_stop") == ("success", "stop db, stop disk:d, stop ip:a")


def test_service_is_stopped_if_its_address_cannot_be_put_back() -> None:
    node = AttachedNode().launch()
    node.shown["ip:a"] = BROKEN
    node.make_fail("start ip:a", StartRefusedError)
    assert node.work("watch") == ("down", "stop ip:a, start ip:a, stop db, stop disk:d")


def test_stop_and_kill_are_incomplete_while_another_volume_of_the_group_is_active() -> None:
    """A thin snapshot keeps the pool active, and a pool that is active on two nodes is destroyed."""
    node: Any = AttachedNode().launch()
    node.side_effects.held["vg:files"] = Leftover("it still holds vg:files: /dev/mapper/files-snapshot is active")
    for _ in range(2):
        assert node.answer("request_stop") == "stuck"
        assert "files-snapshot is active" in str(node.failure)
    with pytest.raises(ServiceError, match="files-snapshot is active"):
        kill_service(node, node.sid, node.config)
    node.side_effects.held.clear()
    assert node.answer("request_stop") == "success"


def test_active_volume_group_is_a_second_copy_until_its_last_volume_has_ended() -> None:
    node: Any = AttachedNode()
    node.glance = node.observe
    node.shown["disk:d"] = RUNS
    node.side_effects.is_evident = node.side_effects.held.__contains__
    node.side_effects.stop_copy = bool
    node.side_effects.held["vg:files"] = Leftover("it still holds vg:files")
    search = CopySearch(node)
    job = Job("1", node.sid, "started", node.config)
    with pytest.raises(ServiceError, match="vg:files is still active"):
        search.stop_copies(job, ())
    assert (node.changes, search.has_copy(job, ())) == ("stop disk:d", True)
    node.side_effects.held.clear()
    assert not search.has_copy(job, ())


def give_disk_to_running_service(**more: Any) -> AttachedNode:
    """Return a node whose plain service has got a disk that an operator has mounted."""
    node = AttachedNode()
    node.config = {"directory": "/d"}
    node.launch(**more)
    node.config["+disk"] = ["device:/d"]
    node.shown["disk:d"] = RUNS
    assert node.work("watch", **more) == ("success", "")
    return node


def test_new_disk_of_a_running_service_waits_for_what_that_has_declared() -> None:
    node = give_disk_to_running_service(holds=("guest:db",))
    node.side_effects.held["guest:db"] = Leftover("it still holds guest:db")
    began_s = node.now_s
    stopped_s = []
    node.effects["stop disk:d"] = lambda: stopped_s.append(node.now_s)
    node.run("request_stop", holds=("guest:db",))
    assert stopped_s[0] - began_s >= node.stop_timeout_s


def test_service_that_has_got_a_disk_is_stopped_first_even_after_its_crash() -> None:
    node = give_disk_to_running_service()
    node.shown["db"] = ABSENT
    assert node.work("request_stop") == ("success", "stop db, stop disk:d")
    assert not node.started.parts


def test_new_disk_that_cannot_be_stopped_keeps_the_service_on_its_node() -> None:
    node = give_disk_to_running_service()
    node.make_fail("stop disk:d")
    assert node.answer("request_stop") == "stuck"
    node.shown["disk:d"] = ERROR
    assert node.answer("request_stop") == "stuck"
    node.effects.clear()
    assert node.answer("request_stop") == "success"
    assert "stop disk:d" in node.changes
    assert not node.started.parts


def test_crash_together_with_the_loss_of_the_address_is_a_new_run() -> None:
    node = AttachedNode().launch()
    node.shown.update({"ip:a": ABSENT, "db": ABSENT})
    outcome = node.run("watch")
    assert (outcome.code, outcome.failed_member, outcome.has_only_restored) == ("success", "ocf:db", False)
    assert "disk:d" not in node.changes


@pytest.mark.parametrize(
    ("is_ip_last", "changes"), [(False, "stop db, start db"), (True, "stop ip:a, stop db, start db, start ip:a")]
)
def test_failed_health_check_leaves_the_disk_mounted(is_ip_last: bool, changes: str) -> None:
    node = AttachedNode(is_ip_last=is_ip_last).launch(checks=WHOLE_CHECK)
    assert "start ip:a" in node.changes  # the check may need the address, so that must not wait for it
    node.end_check("", "failed")
    assert node.work("watch", checks=WHOLE_CHECK) == ("success", changes)
    assert node.states == {"": "starting"}


@in_both_orders
def test_health_check_that_has_failed_without_the_address_restarts_nothing_else(is_ip_last: bool) -> None:
    node = AttachedNode(is_ip_last=is_ip_last).launch(checks=WHOLE_CHECK)
    node.shown["ip:a"] = ABSENT
    node.durations_s["monitor ip:a"] = 0.5
    node.end_check("", "failed")
    assert node.work("watch", checks=WHOLE_CHECK) == ("success", "stop ip:a, start ip:a")


def test_address_whose_link_is_down_is_restarted_only_after_the_tolerated_outage() -> None:
    node = AttachedNode().launch()
    node.supervision.outage_s = 10
    node.shown["ip:a"] = [*BROKEN, LinkDown()]
    assert node.work("watch") == ("success", "")
    node.pause(10)
    assert node.work("watch") == ("success", "stop ip:a, start ip:a")
