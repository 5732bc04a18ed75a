"""Killing services in place of a reset, and ending the commands of a killed LRM, with real processes."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.core.operations.driver import Config
from hacore.core.protocol.requests import CollectOutcomes, EndOrphans, Job, KillServices, Migrate, Spawn
from hacore.linux.clock import now_s
from hacore.linux.process_search import find_process
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceCalls
from tests.support.store_locations import becomes_true
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT

SID = "ocf:it"
CONFIG: Config = {"agent": "test:it", "parameters": {"ip": "old"}}
AGENT = """#!/bin/sh
cd "$OCF_ROOT"
trap '' TERM
[ $1 = start ] && { setsid sleep 1000 & echo $! > new; mv new daemon; }
[ -e hang-$1 ] && { echo $$ > new; mv new agent; }
while [ -e hang-$1 ]; do sleep 0.05; done
case $1 in
monitor) [ -e "up-$OCF_RESKEY_ip" ] || exit 7;;
start) touch "up-$OCF_RESKEY_ip";;
stop) [ -e stuck ] || rm -f "up-$OCF_RESKEY_ip";;
esac
"""
"""A daemon and an address. Agent and daemon ignore SIGTERM; an action waits while the file hang-ACTION exists."""
OTHER_LRM = f"""
import pathlib, sys, time
from tests.system.runtime.test_service_killer import Node
Node(pathlib.Path(sys.argv[1])).spawn({SID!r}, {CONFIG!r})
time.sleep(1000)
"""


class Node:
    def __init__(self, home: Path) -> None:
        self.home = home
        self.workers = Workers("node1", home, Trace(home / "trace", "node1", "lrm"))
        self.killer = ServiceKiller(self.workers)

    def spawn(self, sid: str, config: Config) -> None:
        self.workers.spawn(Spawn(Job("1", sid, "started", config)))

    def start(self, sid: str = SID, config: Config = CONFIG) -> None:
        before = self.workers.peek_outcomes()
        self.spawn(sid, config)
        assert becomes_true(lambda: self.workers.peek_outcomes() != before)

    def kill(self, configs: dict[str, Config], within_s: float = 60.0) -> bool:
        jobs = tuple(Job("kill", sid, "request_stop", config) for sid, config in configs.items())
        return self.killer.kill(KillServices(jobs, now_s() + within_s))

    def is_alive(self, name: str) -> bool:
        wait_until((self.home / name).exists)
        return find_process(int((self.home / name).read_text())) is not None


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    agent = tmp_path / "resource.d" / "test" / "it"
    agent.parent.mkdir(parents=True)
    agent.write_text(AGENT)
    agent.chmod(0o755)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    node = Node(tmp_path)
    yield node
    ServiceProcesses(tmp_path, SID).kill()
    node.workers.trace.close()


def test_services_are_killed_as_they_were_started(node: Node) -> None:
    node.start()
    node.start("proc:it", {"command": "trap '' TERM; sleep 1000", "stop_timeout_s": 1000})
    assert ServiceCalls(node.home, "node1").probe("proc:it", {})
    assert node.kill({SID: {**CONFIG, "parameters": {"ip": "new"}}, "proc:it": {}, "ocf:absent": {"agent": "no:such"}})
    assert not node.is_alive("daemon")
    assert not (node.home / "up-old").exists()
    assert not ServiceCalls(node.home, "node1").probe("proc:it", {})
    assert node.workers.collect_outcomes(CollectOutcomes()) == ()
    node.start()
    assert [outcome.code for outcome in node.workers.collect_outcomes(CollectOutcomes())] == ["success"]


@pytest.mark.parametrize("action", ["monitor", "start"])
def test_start_in_progress_is_ended_even_without_a_job(node: Node, action: str) -> None:
    (node.home / f"hang-{action}").touch()
    node.spawn(SID, CONFIG)
    assert node.is_alive("agent")
    assert node.kill({}) == (action == "monitor"), "an unknown agent may have passed its start on"
    assert not node.is_alive("agent")
    assert ServiceProcesses(node.home, SID).find_remaining() is None
    assert not any(worker.is_alive() for worker in node.workers.cancel())
    assert node.workers.collect_outcomes(CollectOutcomes()) == ()


def test_late_request_still_kills_and_can_be_repeated(node: Node) -> None:
    node.start()
    (node.home / "hang-stop").touch()
    assert not node.kill({SID: CONFIG}, -1.0)
    assert node.is_alive("agent")
    assert not node.is_alive("daemon")
    assert not node.kill({SID: CONFIG}, 0.1)
    (node.home / "hang-stop").unlink()
    assert node.kill({SID: CONFIG})


@pytest.mark.parametrize("file", ["stuck", "services/ocf%3Ait.started"])
def test_kill_fails_with_a_stuck_address_or_an_unreadable_record(node: Node, file: str) -> None:
    node.start()
    (node.home / file).write_text("x")
    assert not node.kill({SID: CONFIG})
    assert not node.is_alive("daemon")


def test_kill_fails_after_an_interrupted_migration(node: Node) -> None:
    node.workers.unfinished["vm:100"] = Migrate("vm:100", {}, "node2", live=True)
    assert [node.kill({}), node.kill({})] == [False, False]


def test_commands_of_a_killed_lrm_are_ended_but_not_their_daemons(node: Node) -> None:
    (node.home / "hang-start").touch()
    with subprocess.Popen([sys.executable, "-c", OTHER_LRM, str(node.home)], cwd=ROOT) as lrm:
        try:
            assert node.is_alive("agent")
        finally:
            lrm.kill()
    assert not node.kill({}), "an operation is in progress"
    wait_until(lambda: node.killer.end_orphans(EndOrphans()))
    assert not node.is_alive("agent")
    assert node.is_alive("daemon")


def test_orphaned_migration_of_a_guest_must_finish_by_itself(node: Node) -> None:
    (node.home / "qm").write_text('cd "${0%/*}"; echo $$ > new; mv new tool; until [ -e done ]; do sleep 0.05; done')
    script = f"""
import os, pathlib, time
from hacore_lab.testing import ServiceCalls
from hacore.services.execution import OperationThread
from hacore.proxmox import guests
guests._Guest._has_ended = lambda *_: False  # a stopped guest is moved without qm
home = pathlib.Path({str(node.home)!r})
(home / "qm").chmod(0o755)
os.environ["PATH"] = f"{{home}}:{{os.environ['PATH']}}"
OperationThread(home, "vm:100", lambda: ServiceCalls(home, "node1").migrate("vm:100", {{}}, "node2")).start()
time.sleep(1000)
"""
    with subprocess.Popen([sys.executable, "-c", script], cwd=ROOT) as lrm:
        try:
            assert node.is_alive("tool")
        finally:
            lrm.kill()
    has_ended, is_alive = node.killer.end_orphans(EndOrphans()), node.is_alive("tool")
    (node.home / "done").touch()
    assert (has_ended, is_alive) == (False, True)
    wait_until(lambda: node.killer.end_orphans(EndOrphans()))
