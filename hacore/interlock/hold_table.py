"""The hold table: which service may use an address, a disk or a unit. See :data:`THEORY`."""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, local_fact, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Table

THEORY = """
The owner table keeps each service on one node. This table keeps each *hold* with one service, and so on one node, too.
The store has one *hold record* for each name that a service uses exclusively, such as an address or a unit. It has
another one for each disk, under the identity that the node has read just before its use. So two names for one disk lead
to the same record.

1. A start needs the records of all its holds. It takes them in one transaction, or takes none.
2. A record names a service, and no node. It follows the service's owner record, so a failover, a move and a restart
   write nothing: their permit lists the service's records.
3. Another service can take a record only while the owner record shows that the holder runs nowhere. The records of a
   service that is no longer managed end with its owner record.
4. The holder's node releases a record that the service no longer uses, as after a change of its address.
5. A transaction that removes a record also writes the owner records, unchanged, and is conditional on them and on the
   configuration. So no node can take an owner record with an earlier list of holds, and the first write of a new LRM
   ends each release that its predecessor has left unanswered.
"""

OWN = read_fact("OWN", "The record names the service that asks.")
OWNED_HERE = read_fact("OWNED_HERE", "The owner record of the service that asks has been here since its permit.")
HOLDER_ENDED = read_fact(
    "HOLDER_ENDED", "The service that the record names has a free owner record, or has none and is not managed."
)

USE_WANTED = local_fact("USE_WANTED", "The service is about to use the hold, or was found to use it.")
UNUSED_HERE = local_fact(
    "UNUSED_HERE",
    "This node has verified that the service has nothing of the hold left. No start uses it again without a further "
    "confirmed write.",
)

TAKE_HOLD = local_action("TAKE_HOLD", "The record names the service that asks.")
ALLOW_USE = local_action("ALLOW_USE", "Once the write is confirmed, the service may use the hold.")

HOLD = Table(
    "hold",
    THEORY,
    make_states({"free": "No service uses the hold.", "taken": "Only the record's service may use the hold."}),
    (
        state_row("hold.free.take", OWNED_HERE & USE_WANTED, "taken", TAKE_HOLD),
        state_row("hold.free.stay", ALWAYS, "free"),
        state_row("hold.taken.use", OWN & OWNED_HERE & USE_WANTED, "taken", ALLOW_USE),
        state_row("hold.taken.release", OWN & OWNED_HERE & UNUSED_HERE, "free"),
        state_row("hold.taken.lapse", ~OWN & HOLDER_ENDED, "free"),
        state_row("hold.taken.stay", ALWAYS, "taken"),
    ),
)
