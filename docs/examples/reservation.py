"""A variant: the master takes the lost node's key from the service's disk, and recovers without waiting for the lock.

The old process may still run then, so the claim is OneWriter in place of SingleOwner. Check it with:

    hacore protocol check --quick --quiet --tables docs/examples/reservation.py
"""

from hacore.core.protocol.notation import device_action, device_fact, state_row
from hacore.core.protocol.tables.service_table import SERVICE
from model_check.variant import Invariant, Meaning, Variant, has_anything, implies, unknown_if

PREEMPT = device_action("PREEMPT", "Remove the node's key from the service's disk.")
PREEMPTED = device_fact("PREEMPTED", "The disk rejects the writes of the service's node.")
ROWS = (
    state_row("service.fence.preempted", PREEMPTED, "recovery"),
    SERVICE.copy_row("service.fence.wait", do=(PREEMPT,)),
)

KEYS = Meaning("A disk accepts only the writes of nodes whose key it has.", only_with="suspect")
KEYS.flag("has_key", "ns", "The service's disk accepts the writes of this node.", initial=True)


@KEYS.on(PREEMPT)
def remove_key(c, n, s):
    c.has_key[n, s] = False


@KEYS.event()
def node_registers_key(c, n, s):
    c.when(~c.has_key[n, s], ~has_anything(c, n, s))
    c.has_key[n, s] = True


@KEYS.leftover("Its disk rejects its writes.")
def is_locked_out(c, n, s):
    """Guests are left to the ordinary fencing, because their registration keeps them on one node."""
    return ~c.has_key[n, s] & ~c.registered[s]


@KEYS.fact(PREEMPTED)
def is_preempted(c, s):
    """A service that was being moved live may also run on its target."""
    return unknown_if(is_locked_out(c, c.node_of[s], s) & c.target[s].is_none())


def writes(c, n, s):
    return c.runs[n, s] & c.has_key[n, s]


ONE_WRITER = Invariant(
    "OneWriter",
    "No service can write to its disk from two nodes.",
    lambda c, s, n, k: implies(writes(c, n, s) & writes(c, k, s), n == k),
)
VARIANT = Variant(
    SERVICE.replace_rows({"service.fence.wait": ROWS}),
    meanings=[KEYS],
    replaces={"SingleOwner": ONE_WRITER},
)
