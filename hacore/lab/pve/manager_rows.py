"""Differences of the master in Proxmox VE HA, except for services."""

from __future__ import annotations

from hacore.lab.pve.names import ALL_IN_MODE_DISARM, EMIT_EVENTS, NODES_ALREADY_STEPPED, RESTART_OFFLINE_TIMERS
from hacore.lab.pve.substitution import Substitution, with_late_quit, without_store_checks
from hacore.protocol.tables import crm_table, disarm_table, node_table

CRM, NODE, DISARM = crm_table.CRM, node_table.NODE, disarm_table.DISARM

MANAGER_SUBSTITUTIONS = (
    Substitution(
        "no fencing token",
        "The store accepts the writes of a former master.",
        without_store_checks(CRM, {"crm.master.write": (crm_table.TOKEN_CURRENT, crm_table.BASIS_CURRENT)}),
    ),
    Substitution(
        "offline timers restarted",
        "A new master restarts the timers that measure how long nodes have been offline.",
        {
            f"crm.{state}.elected": CRM.copy_row(f"crm.{state}.elected", target="master", do=(RESTART_OFFLINE_TIMERS,))
            for state in ("wait", "standby")
        },
    ),
    Substitution(
        "late CRM shutdown check",
        "A CRM checks for a shutdown request only after trying to take the manager lock, and waits for no other node.",
        with_late_quit(CRM, "wait", "wait.round_done")
        | with_late_quit(CRM, "standby", "standby.round_done")
        | {f"crm.{part}.depart": () for part in ("wait", "standby", "master")},
    ),
    Substitution(
        "unwritten changes reported",
        "A master reports the changes that it has observed, even if it has written nothing.",
        {
            "crm.master.fence": CRM.copy_row("crm.master.fence", do=(EMIT_EVENTS, crm_table.CHOOSE_NODE_TO_FENCE)),
            "crm.master.done": CRM.copy_row("crm.master.done", do=(EMIT_EVENTS,)),
        },
    ),
    Substitution(
        "one node check per round",
        "The states of nodes, and of a deferred disarm, are updated only once per round.",
        {
            **{
                f"node.{row}": NODE.copy_row(f"node.{row}", guard=guard & ~NODES_ALREADY_STEPPED)
                for row, guard in (
                    ("unknown.online", node_table.ONLINE),
                    ("unknown.gone", ~node_table.MEMBER),
                    ("online.maintenance", node_table.ONLINE & node_table.LRM_MAINTENANCE),
                    ("maintenance.back", node_table.ONLINE & ~node_table.LRM_MAINTENANCE),
                )
            },
            "disarm.deferred.start": DISARM.copy_row(
                "disarm.deferred.start", guard=~disarm_table.MOVE_OR_RECOVERY_PENDING & ~NODES_ALREADY_STEPPED
            ),
        },
    ),
    Substitution(
        "disarmed before locks are free",
        "The cluster counts as disarmed once all LRMs have published mode disarm, even if they still hold their locks.",
        {"disarm.disarming.done": DISARM.copy_row("disarm.disarming.done", guard=ALL_IN_MODE_DISARM)},
    ),
)
