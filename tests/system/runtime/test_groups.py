"""Groups, through the workers of a real node. To the protocol, a group must behave like any other service."""

import sys
import threading
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from hacore.core.operations.driver import Config, split_config, with_timeouts_of
from hacore.core.protocol.requests import CollectOutcomes, FindServices, Health, Job, KillServices, Outcome, Spawn
from hacore.core.supervision import parts
from hacore.linux.clock import now_s
from hacore.node.runtime import workers
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.service_searches import ServiceFinder
from hacore.node.trace.recorder import Trace
from hacore_lab.local.process_kills import remove_empty_cgroups
from tests.support.waiting import wait_until

SID, NAMES, SECRET = "group:shop", ("ip", "disk", "db"), "5ecret"
AGENT = """#!/bin/sh
cd "$OCF_ROOT"
name=$OCF_RESOURCE_INSTANCE
case $1 in start|stop) echo $1 $name >> calls;; esac
while [ -e hang-$1-$name ]; do sleep 0.05; done
[ -e $1-$name ] && exit $(cat $1-$name)
case $1 in
monitor) echo $OCF_CHECK_LEVEL > level; [ -e up-$name ] || exit 7;;
start) : > up-$name;;
stop) rm -f up-$name;;
esac
"""
"""An action exits with the code in the file ACTION-NAME if that exists, and waits while hang-ACTION-NAME does."""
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


def make_group(*names: str, **settings: Any) -> Config:
    member = {"agent": "test:it", "parameters": {"colour": SECRET}, **settings}
    return {"members": [f"ocf:{name}" for name in names], **dict.fromkeys(names, member)}


CONFIG = make_group(*NAMES)


class Node:
    def __init__(self, home: Path) -> None:
        self.home = home
        self.workers = workers.Workers("node1", home, Trace(home / "trace", "node1", "lrm"))

    def spawn(self, state: str, config: Config = CONFIG, **more: Any) -> None:
        self.write("calls", "")
        self.workers.spawn(Spawn(Job("1", SID, state, config, **more)))

    def run(self, state: str, config: Config = CONFIG, **more: Any) -> Outcome:
        self.spawn(state, config, **more)
        return self.await_outcome()

    def await_outcome(self) -> Outcome:
        """Return the outcome of the job, without the notices."""
        wait_until(lambda: any(outcome.request_id for outcome in self.workers.peek_outcomes()))
        return next(outcome for outcome in self.workers.collect_outcomes(CollectOutcomes()) if outcome.request_id)

    def kill(self, config: Config = CONFIG) -> bool:
        return ServiceKiller(self.workers).kill(KillServices((Job("kill", SID, "request_stop", config),), now_s() + 60))

    def search(self, sid: str, config: Config) -> str:
        wake = threading.Event()
        finder = ServiceFinder(self.workers, wake)
        outcomes = finder.find(FindServices((Job("1", sid, "new", config, here=False),)))
        wake.wait()
        return (outcomes or finder.find(FindServices(())))[0].code

    def write(self, file: str, text: object) -> None:
        (self.home / file).write_text(str(text))

    def set_running(self, *names: str) -> None:
        for name in self.running():
            (self.home / f"up-{name}").unlink()
        for name in names:
            self.write(f"up-{name}", "")

    def running(self) -> set[str]:
        return {path.name.removeprefix("up-") for path in self.home.glob("up-*")}

    def calls(self) -> str:
        return ", ".join((self.home / "calls").read_text().splitlines())


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    agent = tmp_path / "resource.d/test/it"
    agent.parent.mkdir(parents=True)
    agent.write_text(AGENT)
    agent.chmod(0o755)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    monkeypatch.setattr(parts, "RETRY_S", 0.01)
    yield (node := Node(tmp_path))
    for thread in node.workers.cancel():  # or else it would call the agent of the next test
        thread.join()
    remove_empty_cgroups(tmp_path / "services")


def test_order_of_start_restart_and_stop_with_a_changed_member_list(node: Node) -> None:
    assert (node.run("started").code, node.calls()) == ("success", "start ip, start disk, start db")
    changed = make_group("other", "ip")
    node.set_running("ip", "db")
    outcome = node.run("watch")
    assert (outcome.code, outcome.failed_member) == ("success", "ocf:disk")
    assert node.calls() == "stop db, stop disk, start disk, start db"
    assert (node.run("request_stop", changed).code, node.calls()) == ("success", "stop db, stop disk, stop ip")
    assert (node.run("started", changed).code, node.calls()) == ("success", "start other, start ip")
    wait_until(lambda: '"member":"ocf:other"' in (node.home / "trace").read_text())
    assert SECRET not in (node.home / "trace").read_text()


@pytest.mark.parametrize("state", ["started", "watch", "request_stop", "relocate"])
@pytest.mark.parametrize("fault", ["start-disk", "start-db", "stop-disk", "monitor-db"])
@pytest.mark.slow
def test_outcomes_are_true_for_each_subset_of_running_members(node: Node, state: str, fault: str) -> None:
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


def test_failed_restart_of_a_member_stops_the_whole_group(node: Node) -> None:
    node.set_running("ip", "disk")
    node.write("start-db", 1)
    assert (node.run("watch").code, node.running()) == ("down", set())


@pytest.mark.parametrize("found", [(), ("ip", "disk")])
def test_member_that_is_no_longer_found_keeps_the_group_until_its_stop_succeeds(
    node: Node, found: tuple[str, ...]
) -> None:
    node.run("started")
    node.set_running(*found)
    node.write("stop-db", 1)
    assert (node.run("watch").code, node.running()) == ("unknown", {*found})
    assert (node.run("relocate").code, node.calls()) == ("stuck", "stop db")
    (node.home / "stop-db").unlink()
    assert (node.run("relocate").code, node.calls()) == ("success", "stop db, stop disk, stop ip")


def test_member_whose_start_and_stop_fail_keeps_the_group(node: Node) -> None:
    node.write("start-ip", 1)
    node.write("stop-ip", 1)
    assert (node.run("started").code, node.run("relocate").code) == ("unknown", "stuck")


def test_former_member_is_never_started_again(node: Node) -> None:
    node.run("started")
    node.set_running("ip", "disk")
    assert (node.run("watch", make_group("ip", "disk")).code, node.calls()) == ("down", "stop db, stop disk, stop ip")


def test_crash_loop_stops_the_whole_group(node: Node) -> None:
    node.run("started")
    node.set_running("ip", "disk")
    assert (node.run("watch", crash_looping=True).code, node.running()) == ("failed", set())


def test_member_that_cannot_be_stopped_keeps_its_disk(node: Node) -> None:
    node.set_running(*NAMES)
    node.write("stop-db", 0)
    assert (node.run("request_stop").code, node.running()) == ("stuck", {*NAMES})
    assert not node.kill()


@pytest.mark.parametrize("code", [1, 5])
def test_agent_that_fails_without_the_disk_matters_only_after_its_start(node: Node, code: int) -> None:
    node.write("monitor-db", code)
    assert node.run("request_stop").code == "success"
    (node.home / "monitor-db").unlink()
    node.run("started")
    node.set_running("db")
    node.write("monitor-db", code)
    node.write("stop-db", code)
    assert node.run("request_stop").code in {"stuck", "unknown"}
    assert not node.kill()


def test_kill_during_the_restart_of_a_member(node: Node) -> None:
    node.set_running("ip")
    node.write("hang-start-disk", "")
    node.spawn("watch")
    wait_until(lambda: "start disk" in node.calls())
    assert not node.kill(make_group("other")), "an unknown agent may have passed its start on"
    assert node.running() == set()
    assert "start db" not in node.calls()


def test_kill_ends_a_running_member_that_was_added_since_the_start(node: Node) -> None:
    node.run("started", make_group("ip", "disk"))
    node.set_running(*NAMES)
    assert node.kill()
    assert node.running() == set()


@pytest.mark.parametrize("code", [1, 5])
def test_agent_that_fails_matters_for_a_member_that_was_found_running(node: Node, code: int) -> None:
    node.set_running(*NAMES)
    assert (node.run("started").code, node.calls()) == ("success", "")
    node.set_running("disk", "db")
    node.write("monitor-db", code)
    assert node.run("relocate").code != "success" or node.running() == set()


def test_member_with_a_bad_configuration_fails_the_start_and_leaves_nothing(node: Node) -> None:
    for action in ("validate-all", "monitor", "stop"):
        node.write(f"{action}-db", 6)
    assert (node.run("started").code, node.running()) == ("failed", set())
    assert node.run("started", make_group("ip", "disk", "fixed")).code == "success"


def test_daemon_that_an_agent_has_forked_is_no_start_in_progress(node: Node) -> None:
    agent = node.home / "resource.d/test/forks"
    agent.write_text(f"#!{sys.executable}\n{FORKING_AGENT}")
    agent.chmod(0o755)
    config = make_group("db", agent="test:forks")
    assert node.run("started", config).code == "success"
    node.set_running()
    assert node.run("watch", config).code == "down"


def test_dead_group_is_stopped_although_its_configuration_is_gone(node: Node) -> None:
    node.run("started")
    node.set_running()
    node.run("request_stop", {})
    assert node.calls() == "stop db, stop disk, stop ip"


def test_search_finds_a_single_member(node: Node) -> None:
    node.set_running("db")
    assert (node.search(SID, CONFIG), node.running()) == ("running", {"db"})


def test_search_finds_a_member_that_a_start_has_not_reached_yet(node: Node) -> None:
    assert node.search("ocf:db", CONFIG["db"]) == "absent"
    node.write("hang-start-disk", "")
    node.spawn("started")
    answers = [node.search("ocf:db", CONFIG["db"]), node.search("group:other", make_group("db"))]
    (node.home / "hang-start-disk").unlink()
    node.await_outcome()
    assert answers == ["running", "running"]


def test_stop_includes_a_running_member_that_was_added_since_the_start(node: Node) -> None:
    assert node.run("started", make_group("ip", "db")).code == "success"
    node.set_running("ip", "disk", "db", "app")
    outcome = node.run("request_stop", make_group("ip", "disk", "db", "unused", "app"))
    assert (outcome.code, node.calls()) == ("success", "stop app, stop db, stop disk, stop ip")


def test_timeouts_of_members_take_effect_at_once() -> None:
    started, current = make_group("db", stop_timeout_s=1), make_group("db", stop_timeout_s=2, check_level=10)
    assert with_timeouts_of(current, split_config(started)[0]) == make_group("db", stop_timeout_s=2)


def test_validate_all_and_check_level(node: Node) -> None:
    node.write("validate-all-db", 6)
    outcome = node.run("started", make_group("db"))
    assert outcome.problem
    assert "ocf:db: validate-all of test:it failed: bad configuration" in outcome.problem.reason
    assert "start" not in node.calls()
    assert node.run("started", make_group("db", validate=False, check_level=20)).code == "success"
    assert (node.home / "level").read_text() == "20\n"


def test_slow_start_reports_the_members_that_it_waits_for(node: Node) -> None:
    node.write("hang-start-disk", "")
    node.spawn("started")
    waiting = dict.fromkeys(("ocf:disk", "ocf:db"), Health("waiting"))
    wait_until(lambda: waiting in [it.health for it in node.workers.collect_outcomes(CollectOutcomes())])
    (node.home / "hang-start-disk").unlink()
    outcome = node.await_outcome()
    assert (outcome.code, outcome.health) == ("success", {})


def test_new_member_waits_for_a_restart(node: Node) -> None:
    node.run("started", make_group("ip", "db"))
    outcome = node.run("watch")
    assert (outcome.code, outcome.health, node.calls()) == ("success", {}, "")


# --------------------------------------------------------------------------------- a sick part delays no other part


@pytest.mark.parametrize("fault", ["monitor-ip", "hang-monitor-ip"])
def test_member_with_an_unclear_monitor_hides_no_crash_of_another(node: Node, fault: str) -> None:
    node.run("started")
    node.write(fault, 5)
    node.set_running("ip", "disk")
    config = make_group(*NAMES, monitor_timeout_s=3)
    outcome = node.run("watch", config)
    assert (outcome.code, outcome.failed_member, node.calls()) == ("success", "ocf:db", "stop db, start db")
    assert (node.run("relocate", config).code, node.running()) == ("success", set())


def test_crash_is_found_while_the_worker_waits_for_the_monitor_of_another_member(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parts, "MONITOR_AGAIN_S", 0.05)
    monkeypatch.setattr(parts, "EXPIRY_S", 0.5)
    config = make_group(*NAMES, monitor_timeout_s=1000)
    node.run("started", config)
    node.write("hang-monitor-ip", "")
    node.spawn("watch", config)
    wait_until(lambda: node.workers.supervision.report(SID).get("ocf:ip", Health("")).state == "unobserved")
    node.set_running("ip", "disk")
    outcome = node.await_outcome()
    assert (outcome.failed_member, node.calls(), [*outcome.health]) == ("ocf:db", "stop db, start db", ["ocf:ip"])
    (node.home / "hang-monitor-ip").unlink()
