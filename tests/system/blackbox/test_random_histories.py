"""Random commands and lasting faults. The properties are checked after each step, before anything is repaired.

HACORE_TEST_SEEDS selects other histories, as in ``HACORE_TEST_SEEDS="7 8"``. A seed fixes the random choices, but not
the timing, on which the place of a service may depend.
"""

import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from random import Random

import pytest

from tests.system.blackbox.checker import Fault, Service, find_candidates
from tests.system.blackbox.lab import NODES, Lab
from tests.system.blackbox.machines import needs_disks

STEPS = 10
Step = Callable[[], object]


def reset(lab: Lab, node: str) -> None:
    lab.power_off(node)
    lab.power_on(node)


def reboot(lab: Lab, node: str) -> None:
    lab.shut_down(node, for_reboot=True)
    lab.power_on(node)


def lose_watchdog(lab: Lab, node: str) -> None:
    lab.power_off(node)
    lab.remove_watchdog(node)
    lab.power_on(node)


def disarm_and_arm(lab: Lab) -> None:
    lab.disarm()
    lab.arm()


def interrupt_store(lab: Lab) -> None:
    with lab.stop_etcd():
        time.sleep(15)  # longer than a lock lives


def list_node_steps(lab: Lab, name: str) -> Iterator[Step]:
    """Yield what may happen to a node. etcd keeps its quorum, and one node stays able to take services."""
    node = lab.world.nodes[name]
    others = [other for other in lab.world.nodes.values() if other is not node]
    if node.faults:
        yield partial(lab.repair, name)
    if node.is_in_maintenance:
        yield partial(lab.end_maintenance, name)
    if all(other.faults or other.is_in_maintenance for other in others):
        return
    yield partial(lab.begin_maintenance, name)
    if node.faults:
        return
    yield partial(lab.fill_disk, name)
    if not any(other.is_lost or Fault.FROZEN_DISK in other.faults for other in others):
        yield partial(lab.freeze_disk, name)
        for fault in (Lab.power_off, Lab.shut_down, Lab.unplug, Lab.block_store, reset, reboot, lose_watchdog):
            yield partial(fault, lab, name)


def list_service_steps(lab: Lab, service: Service) -> Iterator[Step]:
    sid, place = service.sid, lab.locate(service.sid)
    if service.requested != "started":
        yield partial(lab.request, sid, "started")
        return
    yield partial(lab.request, sid, "stopped")
    yield partial(lab.request, sid, "disabled")
    if not place or service.prefers_node or service.drained_from:  # it may be about to move
        return
    yield partial(lab.crash, sid)
    for node in find_candidates(lab.world, lab.read_runs(), service):
        if node != place:
            yield partial(lab.relocate, sid, node)
            yield partial(lab.fail_starts, sid, node)


def list_cluster_steps(lab: Lab) -> Iterator[Step]:
    """Yield steps that must stop no service of a healthy cluster."""
    if not any(node.faults or node.is_in_maintenance for node in lab.world.nodes.values()):
        yield partial(disarm_and_arm, lab)
        yield partial(interrupt_store, lab)


@needs_disks
@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", os.environ.get("HACORE_TEST_SEEDS", "1 2 3").split())
def test_random_history(lab: Lab, seed: str) -> None:
    rng = Random(seed)
    for node in NODES:
        lab.machines.add_disk(node)
    services = (
        Service("proc:db", rng.choice(NODES), has_health_check=True),
        Service("proc:app", rng.choice(NODES), after="proc:db"),
        Service("ocf:vip", rng.choice(NODES), prefers_node=True),
        Service("group:shop", rng.choice(NODES), members=("ocf:disk", "proc:cart")),
    )
    lab.start(*services)
    for _ in range(STEPS):
        of_nodes = [step for node in NODES for step in list_node_steps(lab, node)]
        of_service = list(list_service_steps(lab, rng.choice(services)))
        (steps,) = rng.choices([[*of_nodes, *list_cluster_steps(lab)], of_service], weights=[2, 1])
        rng.choice(steps)()
        lab.settle()
