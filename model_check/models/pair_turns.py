"""A model of the takeover table that asks only when a machine of a pair switches its peer off.

:mod:`model_check.models.takeover` allows a power-off at any time, because the store survives that. Here a power-off
takes time, so two of them can cross. The link is cut once, and may return. Before that, a disk or the devices may
fail, or an operator may pause the cluster. Each fact that is not listed here may have any value.

Assumed is that the two machines never have the same turn, and that a turn outlasts the hold of the member and a
power-off that follows in the next step. After an attempt, a machine's count no longer follows the turns; assumed is
that the pause before the next attempt ends only in its turn. No machine boots again, and no disk or device recovers.
"""

from __future__ import annotations

from hacore.core.protocol.properties import NO_MUTUAL_POWER_OFF, NO_NEEDLESS_TAKEOVER
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import takeover_table as protocol
from model_check.language.expr import FALSE, TRUE, Expr, Ref
from model_check.language.model import Context, Model, choice, flag, variable
from model_check.models.replica import NODE, peer_of
from model_check.models.rows import TableSemantics, ThreeValued, build_table_model, unknown_if

FIELDS = (
    choice(
        "link", ("up", "cut", "back"), "The link between the machines. Each reaches the other's devices without it."
    ),
    flag("disk_failed", "The machine answers, but its member of etcd does not work.", NODE),
    flag("devices_failed", "The fence devices neither answer nor switch."),
    flag("paused", "An operator has disarmed the cluster."),
    flag("switched_off", "The machine was switched off by its peer.", NODE),
    variable("turn", Ref(NODE, none=True), "The machine whose turn it is."),
    flag("just_held", "The machine's last step has held its member, so its turn cannot end yet.", NODE),
    flag("switching", "The machine has requested the power-off of its peer, and waits for the outcome.", NODE),
    flag("has_tried", "The machine has requested a power-off before.", NODE),
    flag("is_needless", f"A request for a power-off has violated {NO_NEEDLESS_TAKEOVER.name}."),
)


def build_turn_model(table: Table = protocol.TAKEOVER) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("takeover", table.by_state, "The daemon's state in the table.", NODE)
    model = build_table_model("turns", (*FIELDS, state), table, _build_semantics)
    _add_faults(model)
    _add_time(model)
    c = model.state()
    is_healthy = (c.link == "up") & ~c.some(lambda n: c.disk_failed[n])
    model.invariants = {
        NO_MUTUAL_POWER_OFF.name: ~c.every(lambda n: c.switched_off[n]),
        NO_NEEDLESS_TAKEOVER.name: ~c.is_needless & ~(is_healthy & c.some(lambda n: c.just_held[n])),
    }
    return model


def list_possibilities(c: Context) -> dict[str, Expr]:
    """Return what must happen in some run, by its sentence."""
    has_won = c.some(lambda n: c.switched_off[n] & ~c.disk_failed[n])
    return {"A machine switches off a peer that it cannot reach.": has_won}


def _is_peer_silent(c: Context, n: Expr) -> Expr:
    return (c.link == "cut") | c.switched_off[peer_of(n)]


def _has_peer_failed(c: Context, n: Expr) -> Expr:
    return _is_peer_silent(c, n) | (c.disk_failed[peer_of(n)] & ~c.disk_failed[n])


def _build_semantics(c: Context) -> TableSemantics:
    def switch_peer_off(c: Context, n: Expr) -> None:
        c.switching[n] = c.has_tried[n] = True
        c.is_needless = ~_has_peer_failed(c, n) | c.disk_failed[n] | c.paused

    def enter(c: Context, target: str, n: Expr) -> str:
        c.when(~c.switched_off[n], ~c.switching[n])
        c.just_held[n] = (c.takeover[n] != "held") & (target == "held")
        return target

    n = c.symbol("n")
    may_act = (c.turn == n) | (c.link != "cut")  # a peer that answers gets no turn
    return TableSemantics(
        state_field="takeover",
        params="n",
        facts={
            protocol.PEER_FAILED: unknown_if(_has_peer_failed(c, n)),
            protocol.PEER_OVERDUE: unknown_if(may_act | c.has_tried[n]),
            protocol.RETRY_TOO_EARLY: ThreeValued(c.has_tried[n], c.has_tried[n] & ~may_act),
            protocol.DEVICE_ANSWERS: ~c.devices_failed,
            protocol.DEVICE_REPORTS_OFF: unknown_if(c.switched_off[peer_of(n)]),
            protocol.MEMBER_WORKS: unknown_if(~c.disk_failed[n]),
            protocol.TAKEOVER_ARMED: unknown_if(~c.paused),
        },
        effects={protocol.SWITCH_PEER_OFF: switch_peer_off},
        call_conditions=(TRUE, FALSE),
        on_enter=enter,
    )


def _add_faults(model: Model) -> None:
    def is_idle(c: Context) -> Expr:
        """Whether no attempt is under way. A fault counts only after it has lasted for longer than one."""
        return (c.link == "up") & c.every(lambda n: (c.takeover[n] == "watching") & ~c.switching[n])

    @model.event
    def the_link_is_cut(c: Context) -> None:
        c.when(is_idle(c))
        c.link = "cut"

    @model.event
    def the_link_returns(c: Context) -> None:
        c.when(c.link == "cut")
        c.link = "back"

    @model.event
    def a_disk_fails(c: Context, n: Expr) -> None:
        c.when(is_idle(c))
        c.disk_failed[n] = True

    @model.event
    def the_devices_fail(c: Context) -> None:
        c.when(is_idle(c))
        c.devices_failed = True

    @model.event
    def an_operator_pauses_the_cluster(c: Context) -> None:
        c.when(is_idle(c))
        c.paused = True


def _add_time(model: Model) -> None:
    @model.event
    def a_turn_begins(c: Context, n: Expr) -> None:
        c.when(c.turn.is_none())
        c.turn = n

    @model.event
    def the_turn_ends(c: Context, n: Expr) -> None:
        c.when(c.turn == n, c.switched_off[n] | ~c.just_held[n], ~c.switching[n])
        c.turn = None

    @model.event
    def the_power_is_cut(c: Context, n: Expr) -> None:
        c.when(c.switching[peer_of(n)], ~c.devices_failed)
        c.switching[peer_of(n)] = False
        c.switched_off[n] = True

    @model.event
    def the_request_for_a_power_off_fails(c: Context, n: Expr) -> None:
        c.when(c.switching[n])
        c.switching[n] = False
