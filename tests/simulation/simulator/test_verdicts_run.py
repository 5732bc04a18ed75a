"""The simulator calls the verdicts and operations of nodes. tools/trusted_base.py shows only that it imports them."""

import fnmatch
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from importlib import import_module
from types import CodeType

import pytest

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.resources import Resource
from hacore.core.evidence.reset import PowerHistory
from hacore.core.membership.generation_guards import NoticeReceiver, StartGuard
from hacore.core.operations.searches import CopySearch
from hacore.core.supervision.jobs import JobOperations
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.sim.faults.member_faults import MemberFaultRun
from hacore_lab.sim.node_links import fencing_setting
from tests.simulation.daemons import generation_scenarios
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import untraced
from tools.trusted_base import VERDICT_PACKAGES, build_graph, find_node_modules

NOT_CALLED = {
    "units.*stop*": "it follows the phases of systemd's stop, and a simulated stop has none",
    "units.is_abandoned": "the same",
    "units.list_unbound": "the same: it lists the units that need a stop request of their own",
    "units.*_sockets": "simulated units have no templates; test_unit_parts.py covers these with the real systemd",
    "units.record_lost_*": "it excuses a failed stop command, and simulated units have no such commands",
    "units.may_hide_restart": "it detects a change during the reading of a unit, and a simulated reading is one step",
    "searches.CopySearch.list_findings": "it only names the members and holds of a copy in its report",
    "units.explain_failed_start": "it words the error of a start; the probe after the start decides",
}
"""Patterns of the public functions that the simulator need not call, each with the reason."""
STEPS_NOT_CALLED = {
    "reset.*cover*_crash": "they only lead to a warning",
    "etcd_member.drop_outdated_member": "a simulated machine always rejoins with a vote; a unit test covers it",
    "etcd_member.refresh_unit_settings": "simulated machines have no file of another release; a unit test covers it",
    "etcd_member.is_etcd_configured": "only the checks of `create` and `join` use it",
}
MEMBER_FAULTS = {"lone_boot": 2, "slow_reboot": 2, "new_addresses": 3, "shape_change": 3}


def list_functions(prefixes: tuple[str, ...], *classes: type) -> Iterator[tuple[str, CodeType]]:
    """Yield the public functions of those of these modules that nodes use, and the methods of the classes."""
    modules = [import_module(name) for name in find_node_modules(build_graph()) if name.startswith(prefixes)]
    functions = [
        function
        for module in modules
        for _, function in inspect.getmembers(module, inspect.isfunction)
        if function.__module__ == module.__name__
    ]
    for each in classes:
        functions += [it for _, it in inspect.getmembers(each, inspect.isfunction) if it.__module__ == each.__module__]
    for function in functions:
        if not function.__name__.startswith("_"):
            name = f"{function.__module__.rpartition('.')[2]}.{function.__qualname__}"
            yield name, inspect.unwrap(function).__code__


def run_each_operation() -> None:
    cluster = SimulatedCluster("group:1", "vm:2", "guest:3")
    sim, services = cluster.sim, cluster.services

    def settle() -> None:
        sim.run(sim.timing.search_s + sim.timing.monitor_s)

    cluster.disarm("freeze")
    cluster.stop_by_hand("guest:3", "n3")
    services.owners["guest:3"] = "n2"
    cluster.give_command("arm-ha")
    cluster.wait_for_start("guest:3", "n2")
    cluster.move("guest:3", "n3")
    sim.nodes["n1"].side_effects.upcoming.append("mount:/backup")
    cluster.configure("ct:4", Resource("n1", health=QUICK_CHECK))
    services.containers["ct:5"] = "container:app"
    cluster.configure("ct:5", Resource("n1", holds=["container:app"]))
    cluster.change("group:1", restart_delay_s=10)
    sim.run(sim.timing.monitor_s)
    services.crash("n1", "group:1", GROUP_PARTS[-1])
    sim.nodes["n1"].copies.add("guest:3")
    sim.nodes["n3"].copies.add("ct:4")
    sim.nodes["n2"].side_effects.present["container:app"] = "ct:5"
    cluster.give_command("migrate vm:2 n3")
    settle()
    sim.nodes["n1"].side_effects.present.clear()
    cluster.crash("ct:4")
    settle()
    services.unresponsive.add("ct:4")
    settle()
    services.unresponsive.clear()
    services.hidden.add("ct:4")
    services.upgrades.add(("n1", "unrelated"))
    cluster.give_command("relocate group:1 n2")
    cluster.change_service("vm:2", "lock", "backup")
    services.on_shared_storage.add("guest:3")
    sim.cut("n3")
    settle()
    sim.write(SETTINGS, {"fencing": fencing_setting(sim.nodes)})
    sim.fence_devices.behaviours = ["works"]
    sim.cut("n2")
    settle()


def run_each_step() -> None:
    run_each_operation()
    for kind, nodes in MEMBER_FAULTS.items():
        simulation = MemberFaultRun(0, {"ct:1": "n1", "ct:2": "n2"}, kind, nodes)
        simulation.crash = None
        simulation.run()
    generation_scenarios.resume_older_store()
    generation_scenarios.recover_from_old_copy(is_learner=False)
    generation_scenarios.reload_node_near_older_store()
    generation_scenarios.rejoin_removed_node_as_witness()


def check_calls(run: Callable[[], None], functions: Mapping[str, CodeType], exceptions: Iterable[str]) -> None:
    called: set[CodeType] = set()
    sys.setprofile(lambda frame, *_: called.add(frame.f_code))
    try:
        run()
    finally:
        sys.setprofile(None)
    uncalled = {name for name, code in functions.items() if code not in called}
    excepted = [fnmatch.filter(uncalled, pattern) for pattern in exceptions]
    assert uncalled.difference(*excepted) == set()
    assert all(excepted), "an exception is no longer needed"


@untraced
def test_simulator_calls_each_verdict_and_operation() -> None:
    functions = list_functions(VERDICT_PACKAGES, JobOperations, CopySearch)
    check_calls(run_each_operation, {name: it for name, it in functions if not name.startswith("reset.")}, NOT_CALLED)


@untraced
@pytest.mark.thorough
def test_simulator_calls_each_step_of_a_member_and_each_verdict_about_a_reset() -> None:
    classes = PowerHistory, StartGuard, NoticeReceiver
    functions = list_functions(("hacore.core.membership.", "hacore.core.evidence.reset"), *classes)
    check_calls(run_each_step, dict(functions), STEPS_NOT_CALLED)
