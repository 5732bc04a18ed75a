"""All that the checkers of Truth, Availability, Calm and DependentsFollow let pass is listed here.

A bug that stays within one of these exemptions is not found by `hacore sim faults`. The safety properties are checked
regardless. Times are those of the default timing, unless stated otherwise.
"""

from __future__ import annotations

import inspect
import re

from hacore.core.findings.codes import WarningCode
from hacore_lab.sim.faults.disturbance_counter import count_allowed_moves
from hacore_lab.sim.faults.fault_injection import TIMING
from hacore_lab.sim.faults.local_faults import DEFAULT_TIMING
from hacore_lab.sim.faults.operation_checker import MAX_LAG_S, MAX_REMEDIES, SETTLING_S, OperationChecker
from hacore_lab.sim.faults.truth_checker import find_lag_s
from tests.support.repository import ROOT

EXEMPTIONS = {
    # Truth
    "No master": (
        "Nothing is checked while no master is active, because all states are then shown as the last known ones. The "
        "status gets from the simulator whether a master is active, so the way in which `hacore status` finds that out "
        "is not checked."
    ),
    "Lag": (
        "During faults, a state may be wrong for 24 s: four monitor intervals plus `offline_s`. A running service may "
        "be shown as stopped for twice that time, and a warning may be missing for three times that time. No lag is "
        "allowed for a service shown as running on a node that is offline, or that has registered after a boot."
    ),
    "New disturbance": (
        "That time begins again for a service with each new request or start. It also does when the service's node "
        "boots, a call of that node to the store fails, or its LRM or multiplexer is killed. For a node, it begins "
        "again with each heartbeat."
    ),
    "Moved guest": (
        "If a stopped guest was moved and started without hacore, that time begins again with each fault of its new "
        "node."
    ),
    "Only states during faults": "`hacore why` and the metrics are compared only after the faults.",
    "Repeated step": (
        "After the faults, each statement must be right at one moment within 10 s, because a cluster that repeats a "
        "stop never becomes idle."
    ),
    "Any warning": (
        "A service that is down needs some warning about itself, its node or the cluster. Its text is not compared "
        "with the real cause."
    ),
    "Entry of a driver": (
        "An outage needs no entry in the history while a fault affects the service's monitor or stop. A real node "
        "records the driver's error, which the simulator discards."
    ),
    "Run before a restore": (
        "A new service needs no entry for the end of an earlier run, because a restored store has no history. If its "
        "wait is notified, the notifier records that, and the simulator has no notifier."
    ),
    "Any obstacle": (
        "An answer of `hacore why` counts as true if it names any obstacle, or if the service is removed or unmanaged."
    ),
    "Other metrics": (
        "Only the metrics for the state of nodes and services, for node checks and for health are compared, and only "
        "where they claim that something works."
    ),
    "Unfit node": (
        "A node with power and the store may be shown as offline if it cannot run services, shuts down, or needs "
        "`hacore node join`."
    ),
    "Disturbed service": (
        "A running service need not be shown as running while its node is unfit, while it is locked or upgraded, or "
        "while a fault affects its operations or its container."
    ),
    "Admitted doubt": (
        "A service that counts as stopped may run, if it is shown as `unknown` with a warning, or if its node reports "
        "it as a copy that it cannot stop."
    ),
    "Silent engine": (
        "A service whose container has crashed may be shown as running while the container engine does not answer."
    ),
    # Availability
    "One good moment": (
        "The check begins after the faults, and waits for about three failovers and the longest pause between two "
        "starts. It passes as soon as the cluster is idle for a monitor interval, with all services up. So it does not "
        "measure for how long a service was down."
    ),
    "No place": (
        "A node does not count as a place for a service if it is in maintenance, fails a check, lacks room or a "
        "current replica, or has a fault that hits the service or a companion. Room that is kept for a higher priority "
        "counts as used. Local data that cannot move, and a companion's misspelt hold, bind the service to its node."
    ),
    "Prerequisite": (
        "A service may stay down while a service that must start before it does not run, or has a monitor that fails."
    ),
    "Conflict": (
        "A service may stay down while another one is configured to use its device, or may have been started with it."
    ),
    "Excusing warning": (
        "A warning in EXCUSING_WARNINGS excuses a service, but only if the simulator really has that cause. The "
        "simulated operator then runs the command that the warning names, or else ends the fault."
    ),
    "Remedies": (
        "The operator helps up to 8 times, and each time the wait begins again. After that, the service must run."
    ),
    "Earlier hang": (
        "Once anything has hung on one node, however long ago, hacore need not fence another node for a hang."
    ),
    "Stuck dependent": "A stop may wait for a dependent that cannot stop, for the longest timeout of any start order.",
    "Slow monitor": "A service in a crash loop whose monitor times out gets 60 s more.",
    "Requested stop": (
        "A service may end in `error` if an operator has requested the stop that fails, or a shutdown of the cluster."
    ),
    "Restricted return": (
        "In a run with one fault, a stuck or refused service need not return without an operator if any rule or memory "
        "size is set."
    ),
    "Second power loss": (
        "In a pair, if the surviving machine loses its power, too, `hacore cluster recover` may be needed."
    ),
    "No machine could serve": (
        "In a random sequence, nothing need run while a command is unfinished, a service is frozen, or a restore lacks "
        "nodes. If a voter or a link has failed, only a pair must serve, and only with current data and both fence "
        "devices."
    ),
    # Calm
    "Unconfirmed start": "The master needs no reason to stop or move a service whose start it has not recorded yet.",
    "Rebalancing": (
        "If rebalancing is on, it is a reason for any move. Whether the load becomes more even is not checked."
    ),
    "Doubtful group": (
        "A node may stop members of a group during a restart, or while a member is down, is unhealthy or cannot be "
        "monitored, or the group's container has crashed."
    ),
    "Other fencing": (
        "Only a fencing for `recover_stuck` must spare healthy services. A service does not count as healthy there if "
        "it is in a crash loop, has not been reported as running, or cannot be stopped itself."
    ),
    "Recent faults": (
        "Moves and resets are not counted during random faults, and for 45 s after them or after a remedy. In runs of "
        "pairs and disasters, they are counted only while the faults rest. Each stop and move still needs its reason."
    ),
    "Uncounted moves": "Stops, and the moves that an operator commands, are never counted.",
    "Allowed moves": (
        "A service may move twice, and then as often as a failback delay that doubles up to 64 times allows. Runs with "
        "random faults have a delay of 0.1 s, so they allow 50 moves in four minutes. Runs with one fault allow 4."
    ),
    "One reset per cause": (
        "Each hang, each recurring exception and each service with `fence_if_stuck` justifies one reset, of whichever "
        "node."
    ),
    "Uncounted resets": (
        "A reset is not counted if the node cannot reach the store, if nothing has started there since its last reset, "
        "or if a fence device acts after the fencing has ended."
    ),
    "Related services": (
        "In a run with one fault, a healthy service may be stopped if any rule names it, if rebalancing is on, or if "
        "its node is faulty, evacuated or reset. An evacuation is no excuse if a service cannot leave that node."
    ),
    "Interrupted departure": (
        "If a run of a pair has a crash, a machine may be switched off during a reboot or after a repaired link. The "
        "store may then also be down during the reboot."
    ),
    # DependentsFollow
    "New LRM": (
        "A dependent need not restart if the LRM of the required service was replaced after that service's restart, "
        "because the old LRM may not have reported it."
    ),
}
"""What passes, by the name in the comment that marks the exemption."""
EXCUSING_WARNINGS = {
    "disarmed": "an operator has requested that",
    "shut_down": "an operator has requested that",
    "node_fencing": "its node is off or cut off",
    "waits_for_node": "its node is off, cut off, unfit, or reports a hang",
    "service_frozen": (
        "as for waits_for_node, or its node cannot restart its LRM, because a service there is in `error`"
    ),
    "may_run_elsewhere": "another node has a copy, or cannot search for one",
    "service_conflict": "another node cannot search for it",
    "service_problem": "a fault other than a hang keeps its end from being verified",
    "report_outdated": "a fault other than a hang keeps its end from being verified",
    "move_failed": "a fault other than a hang keeps its end from being verified",
    "last_failure": "as for move_failed, during a live move",
    "node_shutting_down": "its end cannot be verified, or something hangs on its node",
    "side_effect": "its node has a side effect, or is off",
    "hold_missing": "its node is off",
    "service_error": "always, because the master's decision was checked: see 'Requested stop'",
    "node_hanging": (
        "a fencing would cost the quorum, another node has had such a fault, or the service is new, moving live or "
        "just recovered"
    ),
    "node_defective": "as for node_hanging, and its node really cannot work",
}
"""The condition under which each warning excuses a service that is down."""


def test_each_exemption_that_the_code_marks_is_listed() -> None:
    code = "".join(path.read_text() for path in (ROOT / "hacore_lab/sim/faults").glob("*.py"))
    assert set(re.findall(r'# Exemption "(.+)"', code)) == EXEMPTIONS.keys()


def test_each_warning_that_can_excuse_is_listed() -> None:
    names = re.findall(r"WarningCode\.(\w+):", inspect.getsource(OperationChecker._is_excuse))
    assert sorted(WarningCode[name].value for name in names) == sorted(EXCUSING_WARNINGS)


def test_list_has_the_numbers_of_the_checkers() -> None:
    assert f"wrong for {find_lag_s(DEFAULT_TIMING):.0f} s" in EXEMPTIONS["Lag"]
    assert f"one moment within {MAX_LAG_S} s" in EXEMPTIONS["Repeated step"]
    assert f"up to {MAX_REMEDIES} times" in EXEMPTIONS["Remedies"]
    assert f"for {SETTLING_S:g} s after them" in EXEMPTIONS["Recent faults"]
    assert f"allow {count_allowed_moves(TIMING, 240)} moves in four minutes" in EXEMPTIONS["Allowed moves"]
    assert f"one fault allow {count_allowed_moves(DEFAULT_TIMING, 240)}." in EXEMPTIONS["Allowed moves"]


def test_readme_has_the_numbers_of_the_checkers() -> None:
    section = (ROOT / "hacore_lab/README.md").read_text().partition("\n### Exemptions\n")[2]
    assert f"wrong for {find_lag_s(DEFAULT_TIMING):.0f} s" in section
    assert f"up to {MAX_REMEDIES} times" in section
    assert f"for {SETTLING_S:g} s after them" in section
