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

from hacore.core.findings.codes import WarningCode
from tests.support.needs import needs_fuse
from tests.support.process_limit import needs_process_limit
from tests.system.blackbox.checker import Fault, Service, find_candidates
from tests.system.blackbox.lab import NODES, Lab
from tests.system.blackbox.machines import needs_disks

STEPS = 12
AGENT_TIMEOUT_S = 6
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


def stall_file_server(lab: Lab, crashed: str) -> None:
    """Let a mount hang on all nodes, while a service crashes. No service uses that mount."""
    for node in NODES:
        lab.stall_file_server(node)
    lab.crash(crashed)
    lab.settle()
    for node in NODES:
        lab.repair(node)


def run_out_of_processes(lab: Lab, crashed: str) -> None:
    """The fault ends with the reset of the service's node."""
    node, resets = lab.locate(crashed), lab.machines.list_resets()
    lab.exhaust_processes(node)
    lab.crash(crashed)
    lab.wait_until(f"{node} is reset", lambda: lab.machines.list_resets() != resets)
    lab.repair(node)


def fail_monitors(lab: Lab, sid: str, *, hangs: bool) -> None:
    """Another member of the group crashes meanwhile. A monitor that hangs for long counts as a failure, too."""
    lab.break_action("monitor", sid, lab.locate(sid), hangs=hangs)
    lab.settle(is_thorough=False)
    if lab.world.services[sid].members and not hangs:
        lab.crash(sid)
        lab.settle()
    lab.observe(4 * AGENT_TIMEOUT_S)
    lab.repair_service(sid)


def fail_move(lab: Lab, sid: str, target: str, *, hangs: bool) -> None:
    """The stop fails. The group must run again meanwhile, whereas hacore kills the program of the other service."""
    lab.break_action("stop", sid, lab.locate(sid), hangs=hangs)
    lab.relocate(sid, target)
    lab.wait_for_warning(sid, WarningCode.MOVE_FAILED, WarningCode.MOVE_INTERRUPTED)
    if lab.world.services[sid].members:
        lab.settle()
    lab.repair_service(sid)
    lab.settle(is_thorough=False)
    lab.relocate(sid, target)  # as the warning advises


def can_be_fenced_for(lab: Lab, name: str, fault: Fault) -> bool:
    """Whether the quorum is certain without the node, and no other node has had the fault."""
    others = {other: node for other, node in lab.world.nodes.items() if other != name}
    return not any(it.faults or it.is_in_maintenance or fault in lab.past_faults[other] for other, it in others.items())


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
    if not any(Fault.FROZEN_DISK in other.faults for other in others):  # the quorum would keep that one from a reset
        yield partial(lab.begin_maintenance, name)
    if node.faults:
        return
    yield partial(lab.fill_disk, name)
    if can_be_fenced_for(lab, name, Fault.FROZEN_DISK):
        yield partial(lab.freeze_disk, name)
    if not any(other.is_lost or Fault.FROZEN_DISK in other.faults for other in others):
        for fault in (Lab.power_off, Lab.shut_down, Lab.unplug, Lab.block_store, reset, reboot, lose_watchdog):
            yield partial(fault, lab, name)


def list_service_steps(lab: Lab, service: Service) -> Iterator[Step]:
    sid, place = service.sid, lab.locate(service.sid)
    if service.is_crashing:
        yield partial(lab.repair_service, sid)
        return
    if service.requested != "started":
        yield partial(lab.request, sid, "started")
        return
    yield partial(lab.request, sid, "stopped")
    yield partial(lab.request, sid, "disabled")
    if not place or service.prefers_node or service.drained_from:  # it may be about to move
        return
    yield partial(lab.crash, sid)
    targets = [node for node in find_candidates(lab.world, lab.read_runs(), service) if node != place]
    for node in targets:
        yield partial(lab.relocate, sid, node)
        yield partial(lab.break_action, "start", sid, node)
    if targets and not lab.world.nodes[place].faults:
        yield from list_local_faults(lab, service, place, targets[0])


def list_local_faults(lab: Lab, service: Service, place: str, target: str) -> Iterator[Step]:
    """Yield further faults of a service that runs on a working node, and could run on ``target``."""
    sid = service.sid
    if not any(other.after == sid for other in lab.world.services.values()):
        yield partial(lab.begin_crash_loop, sid)
    if can_be_fenced_for(lab, place, Fault.NO_PROCESSES):
        yield partial(run_out_of_processes, lab, sid)
    if not any(node.faults for node in lab.world.nodes.values()):
        yield partial(stall_file_server, lab, sid)
    if service.programs[0].startswith("ocf:"):
        yield partial(lab.break_action, "start", sid, target, hangs=True)
        for hangs in (False, True):
            yield partial(fail_monitors, lab, sid, hangs=hangs)
            yield partial(fail_move, lab, sid, target, hangs=hangs)


def list_cluster_steps(lab: Lab) -> Iterator[Step]:
    """Yield steps that must stop no service of a healthy cluster."""
    if not any(node.faults or node.is_in_maintenance for node in lab.world.nodes.values()):
        yield partial(disarm_and_arm, lab)
        yield partial(interrupt_store, lab)


@needs_disks
@needs_fuse
@needs_process_limit
@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", os.environ.get("HACORE_TEST_SEEDS", "1 2 3").split())
@pytest.mark.search
def test_random_history(lab: Lab, seed: str) -> None:
    rng = Random(seed)
    for node in NODES:
        lab.machines.add_disk(node)
    lab.add_file_server()
    services = (
        Service("proc:db", rng.choice(NODES), has_health_check=True),
        Service("proc:app", rng.choice(NODES), after="proc:db"),
        Service("ocf:vip", rng.choice(NODES), prefers_node=True),
        Service("ocf:mail", rng.choice(NODES), agent_timeout_s=AGENT_TIMEOUT_S),
        Service("group:shop", rng.choice(NODES), members=("ocf:disk", "proc:cart"), agent_timeout_s=AGENT_TIMEOUT_S),
    )
    lab.start(*services)
    for _ in range(STEPS):
        of_nodes = [step for node in NODES for step in list_node_steps(lab, node)]
        of_service = list(list_service_steps(lab, rng.choice(services)))
        (steps,) = rng.choices([[*of_nodes, *list_cluster_steps(lab)], of_service])
        rng.choice(steps)()
        lab.settle()
