"""Groups, through the workers of a real node. To the protocol, a group must behave like any other service."""

import sys
import threading
from itertools import product

import pytest

from hacore.core.operations.driver import Config, split_config, with_timeouts_of
from hacore.core.protocol.job_requests import FindServices, Job
from hacore.core.protocol.service_results import Health
from hacore.core.supervision import part_machine
from hacore.node.runtime.service_searches import ServiceFinder
from tests.support.waiting import wait_until
from tests.system.runtime.agent_group import CONFIG, NAMES, SECRET, SID, make_group, node
from tests.system.runtime.worker_node import WorkerNode

__all__ = ["node"]

FORKING_AGENT = """
import os, pathlib, sys, time
up = pathlib.Path(os.environ["OCF_ROOT"], "up-db")
if sys.argv[1] == "start":
    up.touch()
    if os.fork() == 0:
        os.setsid()
        time.sleep(1000)
sys.exit(7 if sys.argv[1] == "monitor" and not up.exists() else 0)
"""


def search(node: WorkerNode, sid: str, config: Config) -> str:
    wake = threading.Event()
    finder = ServiceFinder(node.workers, wake)
    outcomes = finder.find(FindServices((Job("1", sid, "new", config, here=False),)))
    wake.wait()
    return (outcomes or finder.find(FindServices(())))[0].code


def test_order_of_start_restart_and_stop_with_a_changed_member_list(node: WorkerNode) -> None:
    assert node.run_and_list_calls("started") == ("success", "start ip, start disk, start db")
    changed = make_group("other", "ip")
    node.set_running("ip", "db")
    outcome = node.run("watch")
    assert (outcome.code, outcome.failed_member) == ("success", "ocf:disk")
    assert node.calls() == "stop db, stop disk, start disk, start db"
    assert node.run_and_list_calls("request_stop", changed) == ("success", "stop db, stop disk, stop ip")
    assert node.run_and_list_calls("started", changed) == ("success", "start other, start ip")
    wait_until(lambda: '"member":"ocf:other"' in node.read("trace"))
    assert SECRET not in node.read("trace")


@pytest.mark.parametrize("state", ["started", "watch", "request_stop", "relocate"])
@pytest.mark.parametrize("fault", ["start-disk", "start-db", "stop-disk", "monitor-db"])
@pytest.mark.slow
@pytest.mark.once
def test_outcomes_are_true_for_each_subset_of_running_members(node: WorkerNode, state: str, fault: str) -> None:
    """The proof relies on this: after an outcome that means "not running", no member runs."""
    assert node.run("started").code == "success"
    records = {path: path.read_bytes() for path in (node.home / "services").glob("*.member")}
    node.write(fault, 1)
    for chosen in product((False, True), repeat=len(NAMES)):
        for path, content in records.items():
            path.write_bytes(content)
        node.set_running(*(name for name, runs in zip(NAMES, chosen, strict=True) if runs))
        code = node.run(state).code
        if code == "success" and state in {"started", "watch"}:
            assert node.running() == {*NAMES}
        elif code in {"stuck", "unknown"}:
            assert not fault.startswith("start")
        else:
            assert node.running() == set()
        if state != "started" and not (state == "watch" and chosen[0]):
            assert "start" not in node.calls()


def test_failed_restart_of_a_member_stops_the_whole_group(node: WorkerNode) -> None:
    node.set_running("ip", "disk")
    node.write("start-db", 1)
    assert node.run_and_list_running("watch") == ("down", set())


@pytest.mark.parametrize("found", [(), ("ip", "disk")])
def test_member_that_is_no_longer_found_keeps_the_group_until_its_stop_succeeds(
    node: WorkerNode, found: tuple[str, ...]
) -> None:
    node.run("started")
    node.set_running(*found)
    node.write("stop-db", 1)
    assert node.run_and_list_running("watch") == ("unknown", {*found})
    assert node.run_and_list_calls("relocate") == ("stuck", "stop db")
    node.remove("stop-db")
    assert node.run_and_list_calls("relocate") == ("success", "stop db, stop disk, stop ip")


def test_member_whose_start_and_stop_fail_keeps_the_group(node: WorkerNode) -> None:
    node.write("start-ip", 1)
    node.write("stop-ip", 1)
    assert (node.run("started").code, node.run("relocate").code) == ("unknown", "stuck")


def test_former_member_is_never_started_again(node: WorkerNode) -> None:
    node.run("started")
    node.set_running("ip", "disk")
    assert node.run_and_list_calls("watch", make_group("ip", "disk")) == ("down", "stop db, stop disk, stop ip")


def test_crash_loop_stops_the_whole_group(node: WorkerNode) -> None:
    node.run("started")
    node.set_running("ip", "disk")
    assert node.run_and_list_running("watch", crash_looping=True) == ("failed", set())


def test_member_that_cannot_be_stopped_keeps_its_disk(node: WorkerNode) -> None:
    node.set_running(*NAMES)
    node.write("stop-db", 0)
    assert node.run_and_list_running("request_stop") == ("stuck", {*NAMES})
    assert not node.kill()


@pytest.mark.parametrize("code", [1, 5])
def test_agent_that_fails_without_the_disk_matters_only_after_its_start(node: WorkerNode, code: int) -> None:
    node.write("monitor-db", code)
    assert node.run("request_stop").code == "success"
    node.remove("monitor-db")
    node.run("started")
    node.set_running("db")
    node.write("monitor-db", code)
    node.write("stop-db", code)
    assert node.run("request_stop").code in {"stuck", "unknown"}
    assert not node.kill()


def test_kill_during_the_restart_of_a_member(node: WorkerNode) -> None:
    node.set_running("ip")
    node.write("hang-start-disk")
    node.write("calls")
    node.spawn("watch")
    wait_until(lambda: "start disk" in node.calls())
    assert not node.kill(make_group("other")), "an unknown agent may have passed its start on"
    assert node.running() == set()
    assert "start db" not in node.calls()


def test_kill_ends_a_running_member_that_was_added_since_the_start(node: WorkerNode) -> None:
    node.run("started", make_group("ip", "disk"))
    node.set_running(*NAMES)
    assert node.kill()
    assert node.running() == set()


@pytest.mark.parametrize("code", [1, 5])
def test_agent_that_fails_matters_for_a_member_that_was_found_running(node: WorkerNode, code: int) -> None:
    node.set_running(*NAMES)
    assert node.run_and_list_calls("started") == ("success", "")
    node.set_running("disk", "db")
    node.write("monitor-db", code)
    assert node.run("relocate").code != "success" or node.running() == set()


def test_member_with_a_bad_configuration_fails_the_start_and_leaves_nothing(node: WorkerNode) -> None:
    for action in ("validate-all", "monitor", "stop"):
        node.write(f"{action}-db", 6)
    assert node.run_and_list_running("started") == ("failed", set())
    assert node.run("started", make_group("ip", "disk", "fixed")).code == "success"


def test_daemon_that_an_agent_has_forked_is_no_start_in_progress(node: WorkerNode) -> None:
    node.write("resource.d/test/it", f"#!{sys.executable}\n{FORKING_AGENT}")
    config = make_group("db")
    assert node.run("started", config).code == "success"
    node.set_running()
    assert node.run("watch", config).code == "down"


def test_dead_group_is_stopped_although_its_configuration_is_gone(node: WorkerNode) -> None:
    node.run("started")
    node.set_running()
    node.run("request_stop", {})
    assert node.calls() == "stop db, stop disk, stop ip"


def test_search_finds_a_single_member(node: WorkerNode) -> None:
    node.set_running("db")
    assert (search(node, SID, CONFIG), node.running()) == ("running", {"db"})


def test_search_finds_a_member_that_a_start_has_not_reached_yet(node: WorkerNode) -> None:
    assert search(node, "ocf:db", CONFIG["db"]) == "absent"
    node.write("hang-start-disk")
    node.spawn("started")
    answers = [search(node, "ocf:db", CONFIG["db"]), search(node, "group:other", make_group("db"))]
    node.remove("hang-start-disk")
    node.await_outcome()
    assert answers == ["running", "running"]


def test_stop_includes_a_running_member_that_was_added_since_the_start(node: WorkerNode) -> None:
    assert node.run("started", make_group("ip", "db")).code == "success"
    node.set_running("ip", "disk", "db", "app")
    config = make_group("ip", "disk", "db", "unused", "app")
    assert node.run_and_list_calls("request_stop", config) == ("success", "stop app, stop db, stop disk, stop ip")


def test_timeouts_of_members_take_effect_at_once() -> None:
    started, current = make_group("db", stop_timeout_s=1), make_group("db", stop_timeout_s=2, check_level=10)
    assert with_timeouts_of(current, split_config(started)[0]) == make_group("db", stop_timeout_s=2)


def test_validate_all_and_check_level(node: WorkerNode) -> None:
    node.write("validate-all-db", 6)
    outcome = node.run("started", make_group("db"))
    assert outcome.problem
    assert "ocf:db: validate-all of test:it failed: bad configuration" in outcome.problem.reason
    assert "start" not in node.calls()
    assert node.run("started", make_group("db", validate=False, check_level=20)).code == "success"
    assert node.read("level") == "20\n"


def test_slow_start_reports_the_members_that_it_waits_for(node: WorkerNode) -> None:
    node.write("hang-start-disk")
    node.spawn("started")
    waiting = dict.fromkeys(("ocf:disk", "ocf:db"), Health("waiting"))
    wait_until(lambda: waiting in [it.health for it in node.collect()])
    node.remove("hang-start-disk")
    outcome = node.await_outcome()
    assert (outcome.code, outcome.health) == ("success", {})


def test_new_member_waits_for_a_restart(node: WorkerNode) -> None:
    node.run("started", make_group("ip", "db"))
    outcome = node.run("watch")
    assert (outcome.code, outcome.health, node.calls()) == ("success", {}, "")


# --------------------------------------------------------------------------------- a sick part delays no other part


@pytest.mark.parametrize("fault", ["monitor-ip", "hang-monitor-ip"])
def test_member_with_an_unclear_monitor_hides_no_crash_of_another(node: WorkerNode, fault: str) -> None:
    node.run("started")
    node.write(fault, 5)
    node.set_running("ip", "disk")
    config = make_group(*NAMES, monitor_timeout_s=3)
    outcome = node.run("watch", config)
    assert (outcome.code, outcome.failed_member, node.calls()) == ("success", "ocf:db", "stop db, start db")
    assert node.run_and_list_running("relocate", config) == ("success", set())


def test_crash_is_found_while_the_worker_waits_for_the_monitor_of_another_member(
    node: WorkerNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(part_machine, "MONITOR_AGAIN_S", 0.05)
    monkeypatch.setattr(part_machine, "EXPIRY_S", 0.5)
    config = make_group(*NAMES, monitor_timeout_s=1000)
    node.run("started", config)
    node.write("hang-monitor-ip")
    node.write("calls")
    node.spawn("watch", config)
    wait_until(lambda: node.workers.supervision.report(SID).get("ocf:ip", Health("")).state == "unobserved")
    node.set_running("ip", "disk")
    outcome = node.await_outcome()
    assert (outcome.failed_member, node.calls(), [*outcome.health]) == ("ocf:db", "stop db, start db", ["ocf:ip"])
    node.remove("hang-monitor-ip")
