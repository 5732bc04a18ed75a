"""Killing services in place of a reset, and ending the commands of a killed LRM, with real processes."""

import subprocess
from collections.abc import Iterator

import pytest

from hacore.core.operations.driver import Config
from hacore.core.protocol.job_requests import EndOrphans, Job
from hacore.core.protocol.worker_requests import Migrate
from hacore.linux.process_search import find_process
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceCalls
from tests.support.processes import python_words
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT
from tests.system.runtime.worker_node import WorkerNode

SID = "ocf:it"
CONFIG: Config = {"agent": "test:it", "parameters": {"ip": "old"}}
AGENT = """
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
from tests.system.runtime.worker_node import WorkerNode
WorkerNode(pathlib.Path(sys.argv[1])).spawn("started", {CONFIG!r}, {SID!r})
time.sleep(1000)
"""


@pytest.fixture
def node(node: WorkerNode) -> Iterator[WorkerNode]:
    yield node.manage(SID, CONFIG, AGENT)
    ServiceProcesses(node.home, SID).kill()


def is_alive(node: WorkerNode, name: str) -> bool:
    wait_until((node.home / name).exists)
    return find_process(int(node.read(name))) is not None


def kill_other_lrm(node: WorkerNode, script: str, command: str) -> None:
    """Run the script of an LRM, and kill it when it has started a command."""
    with subprocess.Popen(python_words(script, node.home), cwd=ROOT) as lrm:
        try:
            assert is_alive(node, command)
        finally:
            lrm.kill()


def test_services_are_killed_as_they_were_started(node: WorkerNode) -> None:
    node.spawn("started")
    node.spawn("started", {"command": "trap '' TERM; sleep 1000", "stop_timeout_s": 1000}, "proc:it")
    node.await_workers()
    assert ServiceCalls(node.home, "node1").probe("proc:it", {})
    configs: dict[str, Config] = {
        SID: {**CONFIG, "parameters": {"ip": "new"}},
        "proc:it": {},
        "ocf:absent": {"agent": "no:such"},
    }
    assert node.kill_all(*(Job("kill", sid, "request_stop", config) for sid, config in configs.items()))
    assert not is_alive(node, "daemon")
    assert not node.running()
    assert not ServiceCalls(node.home, "node1").probe("proc:it", {})
    assert node.collect() == ()
    assert node.run("started").code == "success"


@pytest.mark.parametrize("action", ["monitor", "start"])
def test_start_in_progress_is_ended_even_without_a_job(node: WorkerNode, action: str) -> None:
    node.write(f"hang-{action}")
    node.spawn("started")
    assert is_alive(node, "agent")
    assert node.kill_all() == (action == "monitor"), "an unknown agent may have passed its start on"
    assert not is_alive(node, "agent")
    assert ServiceProcesses(node.home, SID).find_remaining() is None
    assert not any(worker.is_alive() for worker in node.workers.cancel())
    assert node.collect() == ()


def test_late_request_still_kills_and_can_be_repeated(node: WorkerNode) -> None:
    node.run("started")
    node.write("hang-stop")
    assert not node.kill(within_s=-1.0)
    assert is_alive(node, "agent")
    assert not is_alive(node, "daemon")
    assert not node.kill(within_s=0.1)
    node.remove("hang-stop")
    assert node.kill()


@pytest.mark.parametrize("file", ["stuck", "services/ocf%3Ait.started"])
def test_kill_fails_with_a_stuck_address_or_an_unreadable_record(node: WorkerNode, file: str) -> None:
    node.run("started")
    node.write(file, "x")
    assert not node.kill()
    assert not is_alive(node, "daemon")


def test_kill_fails_after_an_interrupted_migration(node: WorkerNode) -> None:
    node.workers.unfinished["vm:100"] = Migrate("vm:100", {}, "node2", live=True)
    assert [node.kill_all(), node.kill_all()] == [False, False]


def test_commands_of_a_killed_lrm_are_ended_but_not_their_daemons(node: WorkerNode) -> None:
    node.write("hang-start")
    kill_other_lrm(node, OTHER_LRM, "agent")
    assert not node.kill_all(), "an operation is in progress"
    wait_until(lambda: node.killer.end_orphans(EndOrphans()))
    assert not is_alive(node, "agent")
    assert is_alive(node, "daemon")


def test_orphaned_migration_of_a_guest_must_finish_by_itself(node: WorkerNode) -> None:
    node.write("qm", 'cd "${0%/*}"; echo $$ > new; mv new tool; until [ -e done ]; do sleep 0.05; done')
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
    kill_other_lrm(node, script, "tool")
    has_ended, runs = node.killer.end_orphans(EndOrphans()), is_alive(node, "tool")
    node.write("done")
    assert (has_ended, runs) == (False, True)
    wait_until(lambda: node.killer.end_orphans(EndOrphans()))
