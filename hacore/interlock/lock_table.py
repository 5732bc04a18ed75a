"""The lock table: who may write the lock of a node. See :data:`THEORY`."""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, local_fact, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Table

THEORY = """
The state is that of one node's lock, as the interlock has last read or written it. Each write is conditional on that
revision. The node's LRM asks to hold or release the lock, and a master asks to take it for fencing or to free it again.
A request that no row allows is refused.

1. A lock that is free shows that nothing guarded runs on its node, because only a node that is ``clear`` releases it.
2. A lock that is held for fencing shows the same. It was free, or has expired, or its node was off. A node that boots
   must write its lock before it starts anything, and cannot write this one.
3. Only the interlock of the master judges that a lock has expired, or accepts a power-off as evidence.
"""

HOLD_ASKED = local_fact("HOLD_ASKED", "The LRM of the lock's node asks to take or to renew it.")
RELEASE_ASKED = local_fact("RELEASE_ASKED", "The LRM of the lock's node asks to free it.")
FENCING_ASKED = local_fact("FENCING_ASKED", "A master asks to take the lock for fencing.")
UNFENCING_ASKED = local_fact("UNFENCING_ASKED", "A master asks to free the lock.")

HELD_BY_NODE = read_fact("HELD_BY_NODE", "The lock names its node as the owner, so it is no invalid document.")
LEASE_CLEAR = local_fact("LEASE_CLEAR", "The lease table of this node is in the state clear.")
LEASE_EXPIRED = local_fact(
    "LEASE_EXPIRED",
    "The lock was neither changed nor extended for its lifetime on the clock of a peer that it lists, or for its grace "
    "period in addition on this clock.",
)
OFF_SINCE_WRITE = local_fact(
    "OFF_SINCE_WRITE", "Devices or an operator have verified that the node was off after this write of its lock."
)

WRITE_HELD = local_action("WRITE_HELD", "The lock to write names its node, and the peers that may extend it.")
WRITE_RELEASED = local_action("WRITE_RELEASED", "The lock to write is free. The node forgets its confirmed lock.")
WRITE_FENCING = local_action("WRITE_FENCING", "The lock to write is held for fencing.")
WRITE_UNFENCED = local_action("WRITE_UNFENCED", "The lock to write is free.")

LOCK = Table(
    "lock",
    THEORY,
    make_states(
        {
            "free": "Has no owner.",
            "held": "Its node holds it, or the document is invalid.",
            "fencing": "Is the evidence that its node is fenced.",
        }
    ),
    (
        state_row("lock.free.take", HOLD_ASKED, "held", WRITE_HELD),
        state_row("lock.free.fence", FENCING_ASKED, "fencing", WRITE_FENCING),
        state_row("lock.free.stay", ALWAYS, "free"),
        state_row("lock.held.renew", HOLD_ASKED & HELD_BY_NODE, "held", WRITE_HELD),
        state_row("lock.held.release", RELEASE_ASKED & HELD_BY_NODE & LEASE_CLEAR, "free", WRITE_RELEASED),
        state_row("lock.held.fence", FENCING_ASKED & (LEASE_EXPIRED | OFF_SINCE_WRITE), "fencing", WRITE_FENCING),
        state_row("lock.held.stay", ALWAYS, "held"),
        state_row("lock.fencing.unfence", UNFENCING_ASKED, "free", WRITE_UNFENCED),
        state_row("lock.fencing.stay", ALWAYS, "fencing"),
    ),
)
