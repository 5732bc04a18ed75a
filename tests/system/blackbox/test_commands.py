"""A command that exits with 0 takes effect, and its answer is true."""

import json
import time

import pytest

from tests.system.blackbox.checker import Service, check_status_without_store
from tests.system.blackbox.lab import LIMIT_S, WAIT, Lab, finish

pytestmark = pytest.mark.timeout(600)


def test_node_that_is_off_in_maintenance_can_be_removed(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"))
    lab.begin_maintenance("node3")
    lab.run(f"node drain node3 {WAIT}")
    lab.shut_down("node3")
    lab.settle()
    lab.run("node remove node3")


def test_address_of_another_node_is_refused(lab: Lab) -> None:
    lab.start(Service("proc:web", "node1"))
    command = f"add proc:x --command serve --ip {lab.machines.net.address(1)}/24 --dry-run"

    def read_refusal() -> str:
        return lab.spawn(command, "node1").communicate(timeout=LIMIT_S)[1]

    assert "is refused" in read_refusal()  # as that of an etcd member, until node2 has reported
    lab.wait_until("the refusal names node2", lambda: "is an address of node2" in read_refusal())


def test_stop_during_an_update_takes_effect(lab: Lab) -> None:
    """A service that waits for room on the node does not prevent the update."""
    lab.start(Service("proc:web", "node1"), Service("proc:huge", "node1", memory_percent=200))
    script, updating = lab.path / "update.sh", lab.path / "updating"
    script.write_text(f"touch {updating}; while [ -e {updating} ]; do sleep 0.2; done")
    update = lab.spawn(f"node update node1 -- sh {script}", "node1")
    lab.wait_until("the update runs", updating.exists)
    lab.request("proc:web", "stopped")
    lab.wait_until("the master has the command", lambda: not json.loads(lab.run("status --json"))["commands"])
    updating.unlink()
    finish(update)
    lab.settle()


def test_wait_for_a_drain_fails_while_a_frozen_service_runs(lab: Lab) -> None:
    lab.start(Service("proc:pinned", "node3", is_pinned=True))
    lab.begin_maintenance("node3")
    drain = lab.spawn("node drain node3 --timeout 10")
    lab.settle(is_thorough=False)
    lab.disarm()
    lab.settle()
    finish(drain, code=1)
    lab.arm()
    lab.begin_maintenance("node3")
    lab.settle(is_thorough=False)


def test_cluster_shutdown_outlasts_an_outage_of_etcd(lab: Lab) -> None:
    lab.start(Service("proc:web", "node1"))
    lab.world.is_shut_down = True
    with lab.stop_etcd():
        shutdown = lab.spawn(f"cluster shutdown --timeout {LIMIT_S}")
        lab.run("status", code=1)
        time.sleep(2)
    finish(shutdown)
    assert not lab.locate("proc:web")
    lab.settle()


def test_status_without_the_store_states_only_what_was_observed(lab: Lab) -> None:
    lab.start(Service("proc:db", "node1"), Service("proc:web", "node2"))
    lab.block_store("node3")
    lab.settle()
    assert list(check_status_without_store(lab.read_runs(), lab.run("status", "node3", code=1))) == []
