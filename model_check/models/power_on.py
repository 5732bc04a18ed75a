"""A model of the power table: one machine, its operator, and the master that decides whether to switch it on.

The properties compare each power-on with a history that no fact reads, so they hold whichever state remembers a reason.
In a round, the master takes steps until a state repeats, and an operator's command counts only in that round. The
record of a power cut may arrive at any later time. Assumed is that a round follows that record before the machine's
next heartbeat.

One *obstacle* to a power-on is followed at a time, and the facts of all others may then have any value. That covers
each combination of obstacles with few states.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from hacore.core.protocol import properties
from hacore.core.protocol.table import Fact, Table
from hacore.core.protocol.tables import node_table
from hacore.core.protocol.tables import power_table as protocol
from model_check.language.expr import FALSE, TRUE, Enum, Expr, ite, lift
from model_check.language.model import Context, Field, Model, choice, flag, variable
from model_check.models.rows import TableSemantics, ThreeValued, Truth, build_table_model

OBSTACLES = {
    "other_starter": "another_starter_is_found",
    "halted": "cluster_is_paused",
    "failover": "services_have_yet_to_start_elsewhere",
    "removed": "node_is_removed",
    "left_behind": "store_is_recovered_without_the_node",
    "unwanted": "power_on_is_set_to_false",
    "no_devices": "fence_devices_are_removed",
    "none": "obstacle_ends",
}
"""The values of the field ``obstacle``, and the events that set them."""

HARMS = {
    properties.OPERATOR_KEEPS_OFF: "overrules_operator",
    properties.OLD_MACHINE_STAYS_OFF: "revives_old_machine",
    properties.NO_RISKY_POWER_ON: "risks_second_copy",
    properties.ONE_POWER_ON_PER_CUT: "lacks_power_cut",
    properties.NO_UNWANTED_POWER_ON: "ignores_settings",
    properties.ONE_POWER_ON_PER_DAY: "repeats_power_on",
}
"""By property: the field that records a power-on which violates it."""

CUT = Enum("cut", ("none", "own", "commanded"))

FIELDS = (
    choice("round", ("none", "plain", "command"), "The master's current round, which may have an operator's command."),
    flag("has_power", "The machine is on.", initial=True),
    flag("online", "The node's heartbeat has changed recently.", initial=True),
    flag("being_fenced", protocol.BEING_FENCED.sentence),
    choice("obstacle", OBSTACLES, "A reason against a power-on.", initial="none"),
    variable("unrecorded_cut", CUT, "A power cut whose record is on its way to the store."),
    flag("unread_cut", "No round has followed the record of the last power cut."),
    flag("new_cut", protocol.NEW_CUT.sentence),
    flag("cut_commanded", protocol.CUT_COMMANDED.sentence),
    flag("returned", protocol.RETURNED.sentence),
    choice(
        "operator", ("none", "fences", "keeps_off"), "History: an operator's command since the machine last came back."
    ),
    flag("owed", "History: hacore has cut the power by itself, and neither a power-on nor a heartbeat has followed."),
    flag("switched_on_today", "History: the last power-on was less than a day ago."),
    *(flag(name, f"A power-on has violated {prop.name}.") for prop, name in HARMS.items()),
)


def build_power_model(table: Table = protocol.POWER) -> Model:
    """Build the model, with its properties as invariants."""
    model = build_table_model("power", (*FIELDS, *_list_state_fields(table)), table, partial(_build_semantics, table))
    _add_rounds(model)
    _add_machine(model)
    _add_power_cuts(model)
    c = model.state()
    model.invariants = {prop.name: ~c.read(name, []) for prop, name in HARMS.items()}
    return model


def list_possibilities(c: Context) -> dict[str, Expr]:
    """Return what must happen in some run, by its sentence."""
    return {"hacore switches a machine on again.": c.switched_on_today}


def _list_state_fields(table: Table) -> list[Field]:
    visits = (flag(f"was_{state}", f"This round has taken a step from state {state}.") for state in table.by_state)
    return [choice("power", table.by_state, "The state in the table."), *visits]


def _list_facts(c: Context) -> dict[Fact, Truth]:
    def holds(obstacle: str) -> ThreeValued:
        return ThreeValued(c.obstacle != "none", c.obstacle == obstacle)

    def lacks(obstacle: str, also: Expr = TRUE) -> ThreeValued:
        return ThreeValued((c.obstacle != obstacle) & also, (c.obstacle == "none") & also)

    return {
        protocol.NEW_CUT: c.new_cut,
        protocol.RETURNED: c.returned,
        protocol.OPERATOR_FENCES: c.round == "command",
        protocol.BEING_FENCED: c.being_fenced,
        protocol.CUT_COMMANDED: c.cut_commanded,
        protocol.SWITCHED_ON_TODAY: ThreeValued(TRUE, c.switched_on_today),  # the day may have ended after the cut
        protocol.OTHER_STARTER: holds("other_starter"),
        protocol.CLUSTER_HALTED: holds("halted"),
        protocol.LEFT_BEHIND: holds("left_behind"),
        protocol.FAILOVER_DONE: lacks("failover", ~c.being_fenced),
        protocol.POWER_ON_WANTED: lacks("unwanted"),
        protocol.DEVICES_KNOWN: lacks("no_devices"),
        node_table.MEMBER: lacks("removed"),
        node_table.ONLINE: c.online,
    }


def _build_semantics(table: Table, c: Context) -> TableSemantics:
    def note_seen(c: Context) -> None:
        c.new_cut = c.returned = False

    def switch_on(c: Context) -> None:
        c.overrules_operator = c.operator != "none"
        c.revives_old_machine = c.obstacle.isin("removed", "left_behind")
        c.risks_second_copy = c.obstacle.isin("other_starter", "halted", "failover") | c.being_fenced | c.online
        c.lacks_power_cut = ~c.owed
        c.ignores_settings = c.obstacle.isin("unwanted", "no_devices")
        c.repeats_power_on = c.switched_on_today
        c.owed = False
        c.switched_on_today = True

    def enter(c: Context, target: str) -> str:
        c.when(c.round != "none")
        visited = {state: c.read(f"was_{state}", []) | (c.power == state) for state in table.by_state}
        is_repeated = visited[target]
        c.round = ite(is_repeated, "none", c.round)
        for state, was_visited in visited.items():
            c.write(f"was_{state}", [], was_visited & ~is_repeated)
        return target

    return TableSemantics(
        state_field="power",
        params="",
        facts=_list_facts(c),
        effects={protocol.NOTE_SEEN: note_seen, protocol.RECORD_POWER_ON: switch_on},
        call_conditions=(TRUE, FALSE),
        on_enter=enter,
    )


def _add_event(model: Model, name: str, effect: Callable[[Context], None]) -> None:
    """Add a step of the environment. The documents of a round stay as they were read."""

    def happen(c: Context) -> None:
        c.when(c.round == "none")
        effect(c)

    model.add_action(f"world.{name}", happen)


def _add_events(model: Model, *effects: Callable[[Context], None]) -> None:
    for effect in effects:
        _add_event(model, effect.__name__, effect)


def _add_rounds(model: Model) -> None:
    def begin(c: Context, kind: str) -> None:
        c.round = kind
        c.unread_cut = False

    def master_begins_a_round(c: Context) -> None:
        begin(c, "plain")

    def operator_fences_the_node(c: Context) -> None:
        begin(c, "command")
        c.being_fenced = True
        c.operator = "fences"

    def operator_confirms_that_the_machine_is_off(c: Context) -> None:
        c.when(~c.has_power, ~c.online)
        begin(c, "command")
        c.operator = ite(c.operator == "none", "keeps_off", c.operator)

    def fencing_begins(c: Context) -> None:
        c.being_fenced = True

    def fencing_ends(c: Context) -> None:
        c.being_fenced = False
        c.operator = ite(c.operator == "fences", "keeps_off", c.operator)

    def set_obstacle(obstacle: str, c: Context) -> None:
        c.obstacle = obstacle

    _add_events(model, master_begins_a_round, operator_fences_the_node, operator_confirms_that_the_machine_is_off)
    _add_events(model, fencing_begins, fencing_ends)
    for obstacle, event in OBSTACLES.items():
        _add_event(model, event, partial(set_obstacle, obstacle))


def _add_machine(model: Model) -> None:
    def end_command(c: Context) -> None:
        c.operator = ite(c.operator == "keeps_off", "none", c.operator)

    def machine_is_switched_off_by_hand(c: Context) -> None:
        c.has_power = False

    def machine_gets_power(c: Context) -> None:
        c.when(~c.has_power)
        c.has_power = True
        end_command(c)

    def node_writes_a_heartbeat(c: Context) -> None:
        c.when(c.has_power, ~c.unread_cut)
        c.online = c.returned = True
        c.owed = False
        end_command(c)

    def node_goes_offline(c: Context) -> None:
        c.online = False

    def a_day_passes(c: Context) -> None:
        c.switched_on_today = False

    _add_events(model, machine_is_switched_off_by_hand, machine_gets_power, node_writes_a_heartbeat)
    _add_events(model, node_goes_offline, a_day_passes)


def _add_power_cuts(model: Model) -> None:
    def record(c: Context, is_commanded: Expr) -> None:
        c.new_cut = c.unread_cut = True
        c.returned = False
        c.cut_commanded = is_commanded
        c.owed = ~is_commanded

    def hacore_cuts_the_power(c: Context) -> None:
        c.when(c.has_power, c.unrecorded_cut == "none")
        c.has_power = False
        c.unrecorded_cut = ite(c.power == "commanded", "commanded", lift("own", CUT))

    def power_cut_is_recorded(c: Context) -> None:
        c.when(c.unrecorded_cut != "none")
        record(c, c.unrecorded_cut == "commanded")
        c.unrecorded_cut = "none"

    def operator_fences_the_machine_from_its_peer(c: Context) -> None:
        """In a pair without a quorum, that is a takeover. The master learns of it only from the record."""
        c.when(c.has_power, c.unrecorded_cut == "none")
        record(c, TRUE)
        c.has_power = False
        c.operator = ite(c.operator == "none", "keeps_off", c.operator)

    _add_events(model, hacore_cuts_the_power, power_cut_is_recorded, operator_fences_the_machine_from_its_peer)
