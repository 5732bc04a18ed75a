"""The power table: whether the master switches a machine on again that hacore has switched off.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Guard, Row, Table
from hacore.core.protocol.tables.node_table import MEMBER, ONLINE

THEORY = """
A machine that crashes and boots by itself is often switched off in its firmware. So the master switches a machine on
again that hacore has switched off by itself. It keeps one state per machine for that, in the manager status.

1. A CRM or a takeover records a *power cut* when its devices have switched off a machine that had power. A machine that
   was off already has no such record, and neither has one whose power-off was not verified. These stay as they are.
2. The master writes the state ``switched_on`` first, and only then uses the devices, once. So no change of the master
   repeats a power-on. If the master ends in between, the machine stays off.
3. A power-on may arrive at any later time, even after a newer power-off. That is harmless, because "off" has never
   meant that a machine stays off. It shows that everything on the machine has ended at one moment, and the node's lock
   shows whether anything was started since. A machine of a pair that boots behind a cut link waits for its peer.
4. A machine with several power supplies ends only if all are off *at the same moment*. So its outlets are switched on
   one after the other, and after a power-off their states are read in that same order. An outlet that is on between its
   power-off and its query then shows that all earlier ones have had their power-on, and stay off after their queries.
"""

NEW_CUT = read_fact("NEW_CUT", "A power cut of the machine is recorded that no row has handled yet.")
RETURNED = read_fact("RETURNED", "The node has written a heartbeat after its last power cut, and after the last note.")
OPERATOR_FENCES = read_fact("OPERATOR_FENCES", "An operator's command fences the node, or confirms that it is off.")
BEING_FENCED = read_fact("BEING_FENCED", "The node is marked for fencing, or has a service in state fence.")
CUT_COMMANDED = read_fact("CUT_COMMANDED", "The power was cut for an operator's command.")
LEFT_BEHIND = read_fact("LEFT_BEHIND", "The node has not run since the store was recovered or restored.")
POWER_ON_WANTED = read_fact("POWER_ON_WANTED", "The setting power_on is true.")
DEVICES_KNOWN = read_fact("DEVICES_KNOWN", "The node still has the level of fence devices that has cut its power.")
SWITCHED_ON_TODAY = read_fact("SWITCHED_ON_TODAY", "The last power-on was less than a day before the power cut.")
OTHER_STARTER = read_fact(
    "OTHER_STARTER", "The node has reported that something else than hacore may start a service there, or use its disk."
)
CLUSTER_HALTED = read_fact("CLUSTER_HALTED", "A disarm or a shutdown of the cluster is requested.")
FAILOVER_DONE = read_fact(
    "FAILOVER_DONE", "The node is fenced, and each of its services runs elsewhere, or has found no node that starts it."
)

NOTE_SEEN = local_action("NOTE_SEEN", "Note the last power cut and the last heartbeat, so that only newer ones count.")
WITHHOLD = local_action("WITHHOLD", "Report the row's reason for leaving the machine off, once.")
RECORD_POWER_ON = local_action("RECORD_POWER_ON", "Record the time, and that this master switches the machine on.")

OPERATOR_KEEPS_OFF = OPERATOR_FENCES & (BEING_FENCED | ~ONLINE)
"""The command is not refused, or concerns a machine whose power cut may still be on its way to the store."""
BY_OPERATOR = "an operator has fenced it"


def _keep_off_row(name: str, guard: Guard, why: str) -> Row:
    return state_row(f"power.{name}", guard, "kept_off", NOTE_SEEN, WITHHOLD, why=why)


POWER = Table(
    "power",
    THEORY,
    make_states(
        {
            "on": "No power cut counts.",
            "commanded": "The node is being fenced for an operator's command.",
            "off": "hacore has switched the machine off, and has not decided yet.",
            "kept_off": "The machine is left to an operator, until it has returned.",
            "switched_on": "The devices are asked to switch the machine on, and it has not returned yet.",
        }
    ),
    (
        state_row("power.on.cut", NEW_CUT, "off"),
        state_row("power.on.command", OPERATOR_KEEPS_OFF, "commanded"),
        state_row("power.on.stay", ALWAYS, "on"),
        state_row("power.commanded.wait", BEING_FENCED, "commanded", why="the node may still write heartbeats"),
        _keep_off_row("commanded.done", ALWAYS, BY_OPERATOR),
        state_row("power.off.back", RETURNED, "on", NOTE_SEEN),
        state_row("power.off.command", OPERATOR_FENCES, "commanded"),
        _keep_off_row("off.commanded", CUT_COMMANDED, BY_OPERATOR),
        _keep_off_row("off.removed", ~MEMBER, "an operator has removed it"),
        _keep_off_row("off.left_behind", LEFT_BEHIND, "the cluster was recovered or restored without it"),
        _keep_off_row("off.unwanted", ~POWER_ON_WANTED, "the setting power_on is false"),
        _keep_off_row("off.no_devices", ~DEVICES_KNOWN, "its fence devices were removed"),
        _keep_off_row("off.repeated", SWITCHED_ON_TODAY, "it was switched on less than a day before"),
        state_row(
            "power.off.starter",
            OTHER_STARTER,
            "off",
            WITHHOLD,
            why="it has a warning about another starter, which could run a service twice",
        ),
        state_row("power.off.halted", CLUSTER_HALTED, "off", WITHHOLD, why="the cluster is paused or shut down"),
        state_row("power.off.switch_on", FAILOVER_DONE & ~ONLINE, "switched_on", NOTE_SEEN, RECORD_POWER_ON),
        state_row("power.off.wait", ALWAYS, "off"),
        state_row("power.kept_off.back", RETURNED, "on", NOTE_SEEN),
        state_row("power.kept_off.command", OPERATOR_FENCES & BEING_FENCED, "commanded"),
        state_row("power.kept_off.stay", ALWAYS, "kept_off"),
        state_row("power.switched_on.back", RETURNED, "on", NOTE_SEEN),
        state_row("power.switched_on.cut", NEW_CUT, "off"),
        state_row("power.switched_on.command", OPERATOR_KEEPS_OFF, "commanded", why="its power may be cut again"),
        state_row("power.switched_on.wait", ALWAYS, "switched_on"),
    ),
)
