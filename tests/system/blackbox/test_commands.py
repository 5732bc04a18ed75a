"""A command that exits with 0 takes effect, and its answer is true."""

import time

import pytest

from hacore.admin.cli.json_output import ErrorKind
from tests.support.cluster_operator import CommandError, quote
from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import LIMIT_S, Lab

pytestmark = pytest.mark.timeout(600)


def test_node_that_is_off_in_maintenance_can_be_removed(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"))
    lab.begin_maintenance("node3")
    lab.operator.drain("node3", timeout=LIMIT_S)
    lab.shut_down("node3")
    lab.settle()
    lab.operator.remove_node("node3")


def test_address_of_another_node_is_refused(lab: Lab) -> None:
    lab.start(Service("proc:web", "node1"))
    address = lab.machines.net.address(1)

    def read_refusal() -> str:
        with pytest.raises(CommandError) as refusal:
            lab.operate("node1").add("proc:x", command="serve", ip=f"{address}/24", dry_run=True)
        assert refusal.value.kind is ErrorKind.REFUSED
        return refusal.value.message

    assert address in read_refusal()  # as that of an etcd member, until node2 has reported
    lab.wait_until("the refusal names node2", lambda: quote("an address of") + " node2" in read_refusal())


def test_stop_during_an_update_takes_effect(lab: Lab) -> None:
    """A service that waits for room on the node does not prevent the update."""
    lab.start(Service("proc:web", "node1"), Service("proc:huge", "node1", memory_percent=200))
    script, updating = lab.path / "update.sh", lab.path / "updating"
    script.write_text(f"touch {updating}; while [ -e {updating} ]; do sleep 0.2; done")
    update = lab.background.submit(lab.operate("node1").update_node, "node1", "sh", str(script))
    lab.wait_until("the update runs", updating.exists)
    lab.request("proc:web", "stopped")
    lab.wait_until("the master has the command", lambda: not lab.operator.status().commands)
    updating.unlink()
    update.result()
    lab.settle()


def test_wait_for_a_drain_fails_while_a_frozen_service_runs(lab: Lab) -> None:
    lab.start(Service("proc:pinned", "node3", is_pinned=True))
    lab.begin_maintenance("node3")
    drain = lab.background.submit(lab.operator.drain, "node3", timeout=10)
    lab.settle(is_thorough=False)
    lab.disarm()
    lab.settle()
    with pytest.raises(CommandError) as failure:
        drain.result()
    assert failure.value.kind in {ErrorKind.FAILED, ErrorKind.TIMEOUT}
    lab.arm()
    lab.begin_maintenance("node3")
    lab.settle(is_thorough=False)


def test_cluster_shutdown_outlasts_an_outage_of_etcd(lab: Lab) -> None:
    lab.start(Service("proc:web", "node1"))
    lab.world.is_shut_down = True
    with lab.stop_etcd():
        shutdown = lab.background.submit(lab.operator.shutdown, timeout=LIMIT_S)
        assert lab.operator.outage()
        time.sleep(2)
    shutdown.result()
    assert not lab.locate("proc:web")
    lab.settle()


def test_status_without_the_store_states_only_what_was_observed(lab: Lab) -> None:
    lab.start(Service("proc:db", "node1"), Service("proc:web", "node2"))
    lab.block_store("node3")
    lab.settle()
    lab.check_status_without_store("node3")
