"""The replica table: which node may write replicated data without its peer, and who changes the record of that.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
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

FOR_START = Fact("FOR_START", FactSource.LOCAL, "A worker is about to start the service that uses the data.")
FOR_CLAIM = Fact("FOR_CLAIM", FactSource.LOCAL, "The device waits for a claim.")
RECORDED_CURRENT = Fact(
    "RECORDED_CURRENT", FactSource.READ, "There is no record, or it is valid and names this node's replica as current."
)
RECORD_DAMAGED = Fact("RECORD_DAMAGED", FactSource.READ, "The record exists, but is invalid.")
NEEDED_ELSEWHERE = Fact(
    "NEEDED_ELSEWHERE",
    FactSource.LOCAL,
    "The remembered manager status holds no disarm request, and has a service that uses the data, and that is not new "
    "and may run on another node, or is leaving a lost node.",
)
RECORD_ACCURATE = Fact(
    "RECORD_ACCURATE", FactSource.DEVICE, "The remembered record names exactly the nodes whose disks are up to date."
)
PEER_UP_TO_DATE = Fact("PEER_UP_TO_DATE", FactSource.DEVICE, "The peer is connected, and its disk is up to date.")
PEER_RECORDED = Fact("PEER_RECORDED", FactSource.LOCAL, "There was no record, or the remembered one names the peer.")
DETECTS_LAG = Fact("DETECTS_LAG", FactSource.DEVICE, "This node is primary, or its disk is up to date.")
WRITES_HERE = Fact("WRITES_HERE", FactSource.DEVICE, "This node is primary, and its disk is up to date.")
RECORD_UNCHANGED = Fact("RECORD_UNCHANGED", FactSource.STORE, "The record is as it was remembered.")
ASSIGNMENT_UNCHANGED = Fact("ASSIGNMENT_UNCHANGED", FactSource.STORE, "The manager status is as it was remembered.")

REMEMBER_RECORD = Action("REMEMBER_RECORD", Scope.LOCAL, "Remember the record and the manager status as just read.")
NOTE_DISKS = Action("NOTE_DISKS", Scope.LOCAL, "Note which disks are up to date.")
RECORD_DISKS = Action("RECORD_DISKS", Scope.STORE, "Record the noted disks as current, and no others.")
CLAIM = Action("CLAIM", Scope.STORE, "Record this node's replica as the only current one.")

REPLICA = Table(
    "replica",
    THEORY,
    (
        State("begin", "The record is read."),
        State("inspecting", "The device is inspected."),
        State("recording", "The record differs from what the device shows."),
        State("claiming", "This node is about to write without its peer, or does already."),
        State("answered", "The transaction has ended."),
        State("done", "The start may proceed, the claim is granted, or the check is complete.", final=True),
        State("refused", "This node must not use the data alone.", final=True),
        State("again", "Nothing is decided, so the run must be repeated.", final=True),
    ),
    (
        Row("replica.begin.unread", "begin", ~QUORATE | RECORD_DAMAGED, "again"),
        Row("replica.begin.outdated", "begin", ~RECORDED_CURRENT, "refused"),
        Row("replica.begin.start", "begin", FOR_START, "done"),
        Row("replica.begin.claim", "begin", FOR_CLAIM, "claiming", do=(REMEMBER_RECORD,)),
        Row("replica.begin.check", "begin", ALWAYS, "inspecting", do=(REMEMBER_RECORD,)),
        Row("replica.inspecting.accurate", "inspecting", RECORD_ACCURATE, "done"),
        Row("replica.inspecting.diskless", "inspecting", ~DETECTS_LAG & ~PEER_RECORDED, "done"),
        Row("replica.inspecting.connected", "inspecting", PEER_UP_TO_DATE, "recording", do=(NOTE_DISKS,)),
        Row("replica.inspecting.alone", "inspecting", WRITES_HERE, "claiming"),
        Row("replica.inspecting.idle", "inspecting", ALWAYS, "done", why="this node confirms no writes"),
        Row("replica.recording.write", "recording", ALWAYS, "answered", do=(RECORD_DISKS,), given=(RECORD_UNCHANGED,)),
        Row("replica.claiming.foreign", "claiming", NEEDED_ELSEWHERE, "refused"),
        Row(
            "replica.claiming.write",
            "claiming",
            ALWAYS,
            "answered",
            do=(CLAIM,),
            given=(RECORD_UNCHANGED, ASSIGNMENT_UNCHANGED),
        ),
        Row("replica.answered.granted", "answered", GRANTED, "done"),
        Row("replica.answered.unconfirmed", "answered", ALWAYS, "again", why="it may have taken effect, or not"),
    ),
    assumptions=(~(FOR_START & FOR_CLAIM), ~(RECORD_DAMAGED & RECORDED_CURRENT)),
)
