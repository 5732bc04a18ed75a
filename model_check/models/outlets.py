"""A model of one level of fence devices, in which a power-on overlaps with a newer power-off.

The other models assume that a verified power-off ends the machine. But a machine with several power supplies runs as
long as one outlet is on, and hacore can only query the outlets one by one. This model checks that assumption.

Each command of the power-on may arrive at any time, once. Another master or a takeover may switch any outlet off at any
time, too. The limit of one power-on per day is the reason for having only one.
"""

from __future__ import annotations

from functools import partial

from hacore.core.protocol.properties import TRUE_POWER_OFF
from model_check.language.expr import Domain, all_of
from model_check.language.model import Context, Model, flag

OUTLET = Domain("Outlet", 3, "o")
OUTLETS = range(OUTLET.size)

FIELDS = (
    flag("live", "The outlet has power.", OUTLET, initial=True),
    flag("arrived", "The outlet has carried out the command of the power-on.", OUTLET),
    flag("switched", "The outlet has confirmed the command of the newer power-off.", OUTLET),
    flag("reported_off", "The outlet has reported off to that power-off.", OUTLET),
    flag("ended", "The machine was without power at some moment."),
)


def build_outlet_model(
    *, orders_power_on: bool = True, orders_queries: bool = True, switches_all_first: bool = True
) -> Model:
    """Build the model, with its property as an invariant. Each flag is a safeguard of hacore.node.fence_agents."""

    def power_on_arrives(outlet: int, c: Context) -> None:
        c.when(~c.arrived[outlet])
        if orders_power_on:
            c.when(*(c.arrived[earlier] for earlier in range(outlet)))
        c.arrived[outlet] = True
        c.live[outlet] = True

    def is_switched_off_by_another_node(outlet: int, c: Context) -> None:
        c.live[outlet] = False
        c.ended = c.ended | all_of(~c.live[other] for other in OUTLETS if other != outlet)

    def is_switched_off(outlet: int, c: Context) -> None:
        c.when(~c.switched[outlet])
        is_switched_off_by_another_node(outlet, c)
        c.switched[outlet] = True

    def reports_off(outlet: int, c: Context) -> None:
        c.when(c.switched[outlet], ~c.live[outlet])
        if switches_all_first:
            c.when(*(c.switched[other] for other in OUTLETS))
        if orders_queries:
            c.when(*(c.reported_off[earlier] for earlier in range(outlet)))
        c.reported_off[outlet] = True

    model = Model("outlets", FIELDS)
    for outlet in OUTLETS:
        for event in (power_on_arrives, is_switched_off_by_another_node, is_switched_off, reports_off):
            model.add_action(f"world.outlet_{outlet}_{event.__name__}", partial(event, outlet))
    c = model.state()
    model.invariants = {TRUE_POWER_OFF.name: c.ended | ~all_of(c.reported_off[outlet] for outlet in OUTLETS)}
    return model
