"""A model of the interlock: the tables lease, lock and owner, against daemons that may ask for anything at any time.

It has no table of the CRM or the LRM. It has one service, because records share nothing but their transaction.

The code must ensure the following. Each :class:`~model_check.models.interlock.config.Weakness` drops one of these
rules, and has a mutant that shows the harm.

**Requests.** An answer takes its step before the next request to any of the three tables, or is dropped.

**Transactions.**

1. A write of the records is conditional on their revision, on that of the configuration, on the writer's own lock, and
   on each lock that is evidence. A write of a lock is conditional on that lock. Each write raises the revision.
2. A write without an answer may take effect later. A conflict means that the request has not, and never will.
3. A process has one transaction on the records at a time. Its facts are about the record as stepped so far, and only
   the last row allows something. If the lease leaves ``guarding`` before the view is confirmed, that allows nothing.
4. The stamp of a record is new whenever it comes to a node, and never repeats. ENDED_HERE and OWNER_OFF hold only for a
   stamp that was in the store before the verification began, or before the power-off was requested.

**The memory of an LRM's interlock.** A view is *confirmed* by a commit, or by a read without changes while current.

1. It is not *current* in a new process, and from the sending of a write until a commit. A conflict restores the earlier
   value. While it is not current, it writes even unchanged records, and NOTHING_AT_RISK is false.
2. It *allows* what the last confirmed view does. Before a write, that is reduced to what the new view allows, too; a
   move only with the same target. It allows nothing once the lease has left ``guarding``.
3. *At risk* are the guarded records of this node in the last confirmed view, and in each write since. While it is not
   current, so is each record that names this node: frozen, absent, or as its target.

**Permits and ends.**

1. A permit lasts until it is revoked, a kill, or the end of its process. A start in progress may outlive that process.
2. A permit for a move needs PREDECESSOR_ENDED, no permit to start, and no start in progress. A move delivers the
   service only while it runs on the source, and leaves no pending write there. The target may be unguarded.
3. A verification needs PREDECESSOR_ENDED when it begins, and a lease that is neither ``unknown`` nor ``killing``. It
   revokes the permits, finds no start, move or process, and then flushes the writes. A later permit voids it.
4. A kill is verified only if the process has read the records, and all that is at risk has ended as in a verification,
   with PREDECESSOR_ENDED before the kill began. If a kill may leave writes, a reset is needed from then on.

The model assumes:

- The records count, and the first state is true to them. The rows that overrule a record are outside the proof.
- Operators start a service by hand only while it is unmanaged and has no record, and nothing of it is left elsewhere.
  They hand it to hacore on the node where it may run or still start, and not during a move.
- The multiplexer handles the messages of a node in order, and sees the end of an LRM before the first message of the
  next one. So it accepts an open only if no deadline is left. It resets the node in time.
- A lock without peers counts as listing all. Invalid documents and the grace period of a lock are left out.

Some delays are left out, because a run with them equals one without. A late answer only keeps the memory of a process
more cautious than a lost answer and a second transaction do. The facts of a master's write stay true as long as its
conditions do. A late message to the multiplexer, or an earlier deadline, differs only by a reset, which is a crash.
"""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.protocol.table import Table
from model_check.models.interlock.config import InterlockConfig
from model_check.models.interlock.fields import InterlockModel
from model_check.models.interlock.invariants import list_properties
from model_check.models.interlock.leases import add_leases
from model_check.models.interlock.records import add_decisions, add_transactions
from model_check.models.interlock.world import add_world

INTERLOCK_TABLES = ("lease", "lock", "owner", "hold")
"""The last one has a model of its own: :mod:`model_check.models.hold_use`."""


def build_interlock_model(config: InterlockConfig, tables: Mapping[str, Table]) -> InterlockModel:
    """Build the model of a configuration, with its properties as invariants."""
    model = InterlockModel(config, tables)
    add_leases(model, tables["lease"], tables["lock"])
    add_transactions(model)
    add_world(model)
    # A process steps a record without waiting for anything, so nothing else happens meanwhile.
    is_idle = model.state().stage == "idle"
    model.actions = [action.restrict(is_idle) for action in model.actions]
    add_decisions(model, tables["owner"])
    model.invariants = list_properties(model.state())
    return model
