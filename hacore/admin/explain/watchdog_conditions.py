"""The condition of nodes whose watchdogs were never seen to reset them."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, Conditions, Remedy, WarningCode, advise_command, join_remedies
from hacore.core.documents.node_reports import UNTESTED_WATCHDOG_REPORT
from hacore.core.documents.schema import dismissed_of, node_names_of
from hacore.core.manager.node_lifecycle import machine_of


def check_watchdog_tests(view: ClusterView) -> Conditions:
    """Yield a warning per node, with one remedy for all of them. A node of an earlier version reports nothing."""
    # Nodes that are off count, too, because a dismissal is forgotten once its warning has ended.
    untested = [node for node in node_names_of(view.snapshot) if UNTESTED_WATCHDOG_REPORT.read(view.snapshot, node)]
    dismissed = dismissed_of(view.snapshot)
    shown = [node for node in untested if _warn(view, node, Remedy()).occurrence not in dismissed]
    remedy = join_remedies(
        "one node at a time, drain it, stop hacore there, and run `hacore node watchdog --reset`, which resets it",
        advise_command("to accept the risk instead, run", f"node dismiss {' '.join(shown)}"),
    )
    for node in untested:
        yield _warn(view, node, remedy)


def _warn(view: ClusterView, node: str, remedy: Remedy) -> Condition:
    identity = UNTESTED_WATCHDOG_REPORT.read(view.snapshot, node)
    machine = machine_of(view.snapshot, node)
    hardware = ""
    if machine:
        hardware = machine.firmware_id or " ".join(machine.mac_addresses)
    return WarningCode.WATCHDOG_UNTESTED(
        node,
        f"the watchdog of {node} is untested",
        remedy,
        cause="it was never seen to reset its machine; if it cannot, services may run twice",
        about="untested watchdogs",
        event=f"{identity} {hardware}",  # a dismissal covers neither another watchdog nor another machine
    )
