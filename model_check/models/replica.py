"""A model of the replica table: two devices as DRBD's, their link, the record, and any number of runs of the table.

A run may pause for any time at any step, and outlives a crash of its node, so it also stands for a late transaction.
Each node notices late that the link has changed. Nothing keeps both nodes from starting the service: the devices
are assumed to do this:

1. Without the link, a device confirms no write and allows no promotion, unless a claim was granted that it requested
   since the link broke, or the peer has left in order.
2. A disk is not up to date from when it has failed, has left in order, or is found to lag, until it is resynchronised.
   Such a disk is not promoted, and requests no claim.
3. Devices that connect find out which disk lags, unless one is a secondary that has booted without its disk.

Only one case rests on SingleOwner: a node that lags has ended its service by the time its peer, which has written
without it, has booted without its disk.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from hacore.core.protocol.properties import NO_OUTDATED_PROMOTION, NO_SPLIT_BRAIN
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import GRANTED
from hacore.core.protocol.tables import replica_table as protocol
from model_check.language.expr import TRUE, Domain, Enum, Expr, Ref, implies, ite, lift
from model_check.language.model import ActionBody, Context, Model, choice, flag, variable
from model_check.models.rows import (
    UNKNOWN,
    Outcomes,
    TableSemantics,
    ThreeValued,
    assign,
    build_table_model,
    do_nothing,
)

NODE, RUN = Domain("Node", 2), Domain("Run", 2, "p")
PAIR = lift(0, Ref(NODE)), lift(1, Ref(NODE))
"""The nodes that have a replica. A proof allows further nodes, which do nothing."""
VIEW = Enum("view", ("disconnected", "peer_lags", "peer_up_to_date"))
PURPOSE = Enum("purpose", ("check", "start", "claim"))

FIELDS = (
    flag("current", "The record names the node. A damaged record names none.", NODE, initial=True),
    flag("link", "The devices are connected.", initial=True),
    variable("view", VIEW, "What the node's device has noticed of its peer.", NODE, initial="peer_up_to_date"),
    flag("primary", "The node is primary.", NODE),
    flag("up_to_date", "The device regards its own disk as up to date.", NODE, initial=True),
    flag("alone", "The device may continue without its peer. This outlasts a reboot.", NODE),
    flag("lacks", "The replica lacks a confirmed write. No node can observe that.", NODE),
    flag("wrong_promotion", "A replica that lacked a confirmed write was promoted."),
    variable("host", Ref(NODE), "The node of the run.", RUN),
    variable("purpose", PURPOSE, "What the run is for.", RUN),
    flag("awaited", "A worker or the device waits for the run's result.", RUN),
    flag("unchanged", "The record is as the run has remembered it.", RUN),
    flag("own_disk", "The run has noted its own disk as up to date, not only the peer's.", RUN),
    flag("granted", "The store has confirmed the run's transaction.", RUN),
)


def peer_of(n: Expr) -> Expr:
    return ite(n == PAIR[0], PAIR[1], PAIR[0])


def of_both(holds: Callable[[Expr, Expr], Expr]) -> Expr:
    return holds(*PAIR) & holds(*reversed(PAIR))


def is_in_pair(n: Expr) -> Expr:
    return (n == PAIR[0]) | (n == PAIR[1])


def _is_granted(c: Context, p: Expr, purpose: str, n: Expr) -> Expr:
    is_done = (c.replica[p] == "done") | c.granted[p]
    return c.awaited[p] & (c.purpose[p] == purpose) & (c.host[p] == n) & is_done


def _is_in_use(c: Context, n: Expr) -> Expr:
    return c.primary[n] | c.some(lambda p: _is_granted(c, p, "start", n))


def _write_record(c: Context, names: Callable[[Expr], object] | bool) -> None:
    c.current[:] = names
    c.unchanged[:] = False


def build_replica_model(table: Table = protocol.REPLICA) -> Model:
    """Build the model, with its properties as invariants."""
    state = choice("replica", table.by_state, "The run's state in the table.", RUN, initial="done")
    model = build_table_model("replica", (*FIELDS, state), table, _build_semantics)
    _add_runs(model)
    _add_link(model)
    _add_faults(model)
    c = model.state()
    model.invariants = {
        NO_OUTDATED_PROMOTION.name: ~c.wrong_promotion,
        NO_SPLIT_BRAIN.name: ~(c.lacks[0] & c.lacks[1]),
    }
    return model


def _list_outcomes(names: Callable[[Context, Expr, Expr], Expr]) -> Outcomes:
    """Return the outcomes of a transaction. ``names``: whether a run writes a node into the record."""

    def write(c: Context, p: Expr) -> None:
        _write_record(c, lambda n: names(c, p, n))

    def confirm(c: Context, p: Expr) -> None:
        write(c, p)
        c.granted[p] = True

    return {"": confirm, "(unanswered)": write, "(refused)": do_nothing}


def _build_semantics(c: Context) -> TableSemantics:
    p = c.symbol("p")
    n = c.host[p]
    sees_peer = c.view[n] == "peer_up_to_date"

    def as_remembered(holds: Expr) -> ThreeValued:
        return ThreeValued(holds | ~c.unchanged[p], holds & c.unchanged[p])

    def forget_answer(c: Context, p: Expr) -> None:
        c.granted[p] = c.own_disk[p] = False

    return TableSemantics(
        state_field="replica",
        params="p",
        facts={
            protocol.FOR_START: c.purpose[p] == "start",
            protocol.FOR_CLAIM: c.purpose[p] == "claim",
            protocol.RECORD_DAMAGED: ~c.current[0] & ~c.current[1],
            protocol.RECORDED_CURRENT: c.current[n],
            protocol.NEEDED_ELSEWHERE: UNKNOWN,
            protocol.RECORD_ACCURATE: as_remembered(
                (c.current[n] == c.up_to_date[n]) & (c.current[peer_of(n)] == sees_peer)
            ),
            protocol.PEER_UP_TO_DATE: sees_peer,
            protocol.PEER_RECORDED: as_remembered(c.current[peer_of(n)]),
            protocol.DETECTS_LAG: c.primary[n] | c.up_to_date[n],
            protocol.WRITES_HERE: c.primary[n] & c.up_to_date[n],
            GRANTED: c.granted[p],
            protocol.RECORD_UNCHANGED: c.unchanged[p],
            protocol.ASSIGNMENT_UNCHANGED: TRUE,  # any transaction may be refused anyway
        },
        effects={
            protocol.REMEMBER_RECORD: assign("unchanged", True, "p"),
            protocol.NOTE_DISKS: assign("own_disk", c.up_to_date[n], "p"),
            protocol.RECORD_DISKS: _list_outcomes(lambda c, p, n: (n != c.host[p]) | c.own_disk[p]),
            protocol.CLAIM: _list_outcomes(lambda c, p, n: n == c.host[p]),
        },
        answer_resets={GRANTED: forget_answer},
    )


def _add_runs(model: Model) -> None:
    def begin(purpose: str, c: Context, p: Expr, n: Expr) -> None:
        c.when(is_in_pair(n), c.replica[p].isin("done", "refused", "again"))
        c.replica[p], c.host[p], c.purpose[p], c.unchanged[p] = "begin", n, purpose, False
        is_requested = (c.view[n] == "disconnected") & c.up_to_date[n]
        c.awaited[p] = is_requested if purpose == "claim" else purpose == "start"

    for purpose in PURPOSE.values:
        model.add_action(f"world.{purpose}_begins", partial(begin, purpose))

    @model.event
    def device_gets_claim(c: Context, p: Expr, n: Expr) -> None:
        c.when(_is_granted(c, p, "claim", n), c.replica[p] == "done")
        c.alone[n], c.awaited[p] = True, False

    @model.event
    def node_is_promoted(c: Context, p: Expr, n: Expr) -> None:
        c.when(_is_granted(c, p, "start", n), c.up_to_date[n], c.alone[n] | (c.link & ~c.primary[peer_of(n)]))
        c.primary[n], c.awaited[p], c.wrong_promotion = True, False, c.lacks[n]

    def node_is_demoted(c: Context, n: Expr) -> None:
        c.primary[n] = False

    def write_is_confirmed_alone(c: Context, n: Expr) -> None:
        c.when(c.primary[n], c.alone[n])
        c.lacks[peer_of(n)] = True

    add_node_actions(model, node_is_demoted, write_is_confirmed_alone)


def add_node_actions(model: Model, *actions: ActionBody) -> None:
    for action in actions:

        def body(c: Context, n: Expr, action: ActionBody = action) -> None:
            c.when(is_in_pair(n))
            action(c, n)

        model.add_action(f"world.{action.__name__}", body)


def _add_link(model: Model) -> None:
    @model.event
    def link_breaks(c: Context) -> None:
        c.link = False

    def connect(c: Context) -> None:
        c.when(~c.link, ~(c.primary[0] & c.primary[1]))
        c.link = True
        c.view[:], c.alone[:] = "peer_lags", False
        c.awaited[:] = lambda p: c.awaited[p] & (c.purpose[p] != "claim")

    @model.event
    def link_returns(c: Context) -> None:
        connect(c)
        c.up_to_date[:] = lambda n: c.up_to_date[n] & ~c.lacks[n]

    def node_connects_without_disk(c: Context, n: Expr) -> None:
        c.when(~c.primary[n], ~(c.lacks[peer_of(n)] & _is_in_use(c, peer_of(n))))
        connect(c)
        c.up_to_date[n], c.lacks[n] = False, ~c.lacks[peer_of(n)]

    @model.event
    def resynchronisation_ends(c: Context) -> None:
        c.when(c.link)
        c.up_to_date[:], c.lacks[:] = True, False

    def device_notices_link(c: Context, n: Expr) -> None:
        seen = ite(c.up_to_date[peer_of(n)], lift("peer_up_to_date", VIEW), "peer_lags")
        c.view[n] = ite(c.link, seen, "disconnected")

    def peer_leaves_in_order(c: Context, n: Expr) -> None:
        c.when(c.link, c.primary[n], c.up_to_date[n])
        c.link = c.up_to_date[peer_of(n)] = False
        c.view[:], c.alone[n] = "disconnected", True

    add_node_actions(model, device_notices_link, peer_leaves_in_order, node_connects_without_disk)


def _add_faults(model: Model) -> None:
    def node_crashes_and_boots(c: Context, n: Expr) -> None:
        c.link = c.primary[n] = False
        c.view[n] = "disconnected"
        c.awaited[:] = lambda p: c.awaited[p] & (c.host[p] != n)

    def disk_fails(c: Context, n: Expr) -> None:
        c.when(c.link, c.up_to_date[peer_of(n)], ~c.lacks[peer_of(n)])
        c.up_to_date[n], c.lacks[n] = False, True

    def operator_accepts_loss(c: Context, n: Expr) -> None:
        """From now on, the writes of this node are the confirmed ones. The other node must have ended its service."""
        c.when(c.view[n] == "disconnected", ~_is_in_use(c, peer_of(n)))
        _write_record(c, lambda m: m == n)
        c.lacks[:], c.up_to_date[n] = lambda m: m != n, True

    model.add_action("world.record_is_damaged", lambda c: _write_record(c, False))
    add_node_actions(model, node_crashes_and_boots, disk_fails, operator_accepts_loss)


def auxiliary_invariants(c: Context) -> dict[str, Expr]:
    """Return what makes the properties inductive."""

    def of_runs(holds: Callable[[Expr, Expr], Expr]) -> Expr:
        return c.every(lambda p: holds(p, c.host[p]))

    def may_go_alone(n: Expr) -> Expr:
        return c.alone[n] | c.some(lambda p: _is_granted(c, p, "claim", n))

    def is_excluded(n: Expr, peer: Expr) -> Expr:
        """Whether the replica can neither be claimed nor recorded as current before the link returns."""
        is_being_added = c.some(lambda p: (c.replica[p] == "recording") & c.unchanged[p])
        is_unseen = ~c.link & (c.view[peer] != "peer_up_to_date")
        is_ignored = ~c.up_to_date[peer] & ~c.primary[peer] & ~_is_in_use(c, n)
        return ~c.up_to_date[n] | (~c.current[n] & ~is_being_added & (is_unseen | is_ignored))

    def is_cut_off(n: Expr) -> Expr:
        return (c.view[n] == "disconnected") & c.up_to_date[n]

    def is_sole_writer(n: Expr) -> Expr:
        return may_go_alone(n) & ~c.lacks[n]

    return {
        "RunsHaveReplica": of_runs(lambda _, n: is_in_pair(n)),
        "OnlyChecksInspect": of_runs(
            lambda p, _: implies(c.replica[p].isin("inspecting", "recording"), c.purpose[p] == "check")
        ),
        "StartsWriteNothing": of_runs(
            lambda p, _: implies(c.replica[p].isin("claiming", "answered"), c.purpose[p] != "start")
        ),
        "GrantIsAnswer": of_runs(lambda p, _: implies(c.granted[p], c.replica[p] == "answered")),
        "WritersAreCurrent": of_runs(lambda p, n: implies(c.unchanged[p], c.current[n])),
        "LinkIsNoticed": of_both(lambda n, _: implies(c.link, c.view[n] != "disconnected")),
        "ClaimsAreCutOff": of_runs(lambda p, n: implies(c.awaited[p] & (c.purpose[p] == "claim"), is_cut_off(n))),
        "AloneIsCutOff": of_both(lambda n, _: implies(c.alone[n], is_cut_off(n))),
        "LackingIsExcluded": of_both(lambda n, peer: implies(c.lacks[n], is_excluded(n, peer))),
        "WriterExcludesPeer": of_both(
            lambda n, peer: implies(is_sole_writer(n), is_excluded(peer, n) & ~is_sole_writer(peer))
        ),
        "AbandonedIsUnused": of_both(lambda n, _: implies(may_go_alone(n) & c.lacks[n], ~_is_in_use(c, n))),
    }
