"""The replica table: which node may write replicated data without its peer, and who changes the record of that.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import (
    device_fact,
    local_action,
    local_fact,
    make_states,
    read_fact,
    state_row,
    store_action,
    store_fact,
)
from hacore.core.protocol.table import ALWAYS, Table
from hacore.core.protocol.tables import GRANTED, QUORATE

THEORY = """
Replicated data has a replica on each of two nodes. A replica that has missed a confirmed write is outdated, but its
device cannot show that. So the store records which replicas are current; without a record, all are. A node runs through
this table before a start, every monitor_s, and for a claim: its device waits for one before it confirms writes without
the peer, and before a promotion without the peer.

1. Only a node that is recorded as current may start the service, or change the record. So a stale view of another
   node has no effect.
2. A claim makes its node the only current one. It rewrites the record even if nothing changes, so that each transaction
   fails that rests on an earlier read.
3. The device is inspected **after** the record was read. If the link breaks in between, or later, a claim follows, and
   either that claim or the check must begin again.
4. The device requests no claim if a disk fails, or if the peer leaves in order. The regular check records these.
5. A secondary without its disk cannot notice that its peer lags, so it adds no peer to the record.
6. Safety does not depend on the service's node. That is checked so that a node which is promoted by mistake, or is
   about to be fenced, cannot outdate the replica that the service needs.
"""

FOR_START = local_fact("FOR_START", "A worker is about to start the service that uses the data.")
FOR_CLAIM = local_fact("FOR_CLAIM", "The device waits for a claim.")
RECORDED_CURRENT = read_fact(
    "RECORDED_CURRENT", "There is no record, or it is valid and names this node's replica as current."
)
RECORD_DAMAGED = read_fact("RECORD_DAMAGED", "The record exists, but is invalid.")
NEEDED_ELSEWHERE = local_fact(
    "NEEDED_ELSEWHERE",
    "The remembered manager status holds no disarm request, and has a service that uses the data, and that is not new "
    "and may run on another node, or is leaving a lost node.",
)
RECORD_ACCURATE = device_fact(
    "RECORD_ACCURATE", "The remembered record names exactly the nodes whose disks are up to date."
)
PEER_UP_TO_DATE = device_fact("PEER_UP_TO_DATE", "The peer is connected, and its disk is up to date.")
PEER_RECORDED = local_fact("PEER_RECORDED", "There was no record, or the remembered one names the peer.")
DETECTS_LAG = device_fact("DETECTS_LAG", "This node is primary, or its disk is up to date.")
WRITES_HERE = device_fact("WRITES_HERE", "This node is primary, and its disk is up to date.")
RECORD_UNCHANGED = store_fact("RECORD_UNCHANGED", "The record is as it was remembered.")
ASSIGNMENT_UNCHANGED = store_fact("ASSIGNMENT_UNCHANGED", "The manager status is as it was remembered.")

REMEMBER_RECORD = local_action("REMEMBER_RECORD", "Remember the record and the manager status as just read.")
NOTE_DISKS = local_action("NOTE_DISKS", "Note which disks are up to date.")
RECORD_DISKS = store_action("RECORD_DISKS", "Record the noted disks as current, and no others.")
CLAIM = store_action("CLAIM", "Record this node's replica as the only current one.")

REPLICA = Table(
    "replica",
    THEORY,
    (
        *make_states(
            {
                "begin": "The record is read.",
                "inspecting": "The device is inspected.",
                "recording": "The record differs from what the device shows.",
                "claiming": "This node is about to write without its peer, or does already.",
                "answered": "The transaction has ended.",
            }
        ),
        *make_states(
            {
                "done": "The start may proceed, the claim is granted, or the check is complete.",
                "refused": "This node must not use the data alone.",
                "again": "Nothing is decided, so the run must be repeated.",
            },
            final=True,
        ),
    ),
    (
        state_row("replica.begin.unread", ~QUORATE | RECORD_DAMAGED, "again"),
        state_row("replica.begin.outdated", ~RECORDED_CURRENT, "refused"),
        state_row("replica.begin.start", FOR_START, "done"),
        state_row("replica.begin.claim", FOR_CLAIM, "claiming", REMEMBER_RECORD),
        state_row("replica.begin.check", ALWAYS, "inspecting", REMEMBER_RECORD),
        state_row("replica.inspecting.accurate", RECORD_ACCURATE, "done"),
        state_row("replica.inspecting.diskless", ~DETECTS_LAG & ~PEER_RECORDED, "done"),
        state_row("replica.inspecting.connected", PEER_UP_TO_DATE, "recording", NOTE_DISKS),
        state_row("replica.inspecting.alone", WRITES_HERE, "claiming"),
        state_row("replica.inspecting.idle", ALWAYS, "done", why="this node confirms no writes"),
        state_row("replica.recording.write", ALWAYS, "answered", RECORD_DISKS, given=(RECORD_UNCHANGED,)),
        state_row("replica.claiming.foreign", NEEDED_ELSEWHERE, "refused"),
        state_row("replica.claiming.write", ALWAYS, "answered", CLAIM, given=(RECORD_UNCHANGED, ASSIGNMENT_UNCHANGED)),
        state_row("replica.answered.granted", GRANTED, "done"),
        state_row("replica.answered.unconfirmed", ALWAYS, "again", why="it may have taken effect, or not"),
    ),
    assumptions=(~(FOR_START & FOR_CLAIM), ~(RECORD_DAMAGED & RECORDED_CURRENT)),
)
