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

from hacore.core.protocol.properties import NO_OUTDATED_PROMOTION, NO_SPLIT_BRAIN
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import GRANTED
from hacore.core.protocol.tables import replica_table as protocol
from model_check.language.model import (
    BOOL,
    TRUE,
    Context,
    Domain,
    Enum,
    Expr,
    Field,
    Model,
    Ref,
    any_of,
    every,
    implies,
    ite,
    lift,
    some,
)
from model_check.models.rows import UNKNOWN, ActionOutcome, CallOutcome, Effect, TableSemantics, ThreeValued, add_rows

NODE, RUN = Domain("Node", 2), Domain("Run", 2)
PAIR = lift(0, Ref(NODE)), lift(1, Ref(NODE))
"""The nodes that have a replica. A proof allows further nodes, which do nothing."""
VIEW = Enum("view", ("disconnected", "peer_lags", "peer_up_to_date"))
PURPOSE = Enum("purpose", ("check", "start", "claim"))

FIELDS = (
    Field("current", BOOL, (NODE,), True, "The record names the node. A damaged record names none."),
    Field("link", BOOL, (), True, "The devices are connected."),
    Field("view", VIEW, (NODE,), "peer_up_to_date", "What the node's device has noticed of its peer."),
    Field("primary", BOOL, (NODE,), False, "The node is primary."),
    Field("up_to_date", BOOL, (NODE,), True, "The device regards its own disk as up to date."),
    Field("alone", BOOL, (NODE,), False, "The device may continue without its peer. This outlasts a reboot."),
    Field("lacks", BOOL, (NODE,), False, "The replica lacks a confirmed write. No node can observe that."),
    Field("wrong_promotion", BOOL, (), False, "A replica that lacked a confirmed write was promoted."),
    Field("host", Ref(NODE), (RUN,), 0, "The node of the run."),
    Field("purpose", PURPOSE, (RUN,), "check", "What the run is for."),
    Field("awaited", BOOL, (RUN,), False, "A worker or the device waits for the run's result."),
    Field("unchanged", BOOL, (RUN,), False, "The record is as the run has remembered it."),
    Field("own_disk", BOOL, (RUN,), False, "The run has noted its own disk as up to date, not only the peer's."),
    Field("granted", BOOL, (RUN,), False, "The store has confirmed the run's transaction."),
)


def peer_of(n: Expr) -> Expr:
    return ite(n == PAIR[0], PAIR[1], PAIR[0])


def is_in_pair(n: Expr) -> Expr:
    return (n == PAIR[0]) | (n == PAIR[1])


def _is_in(c: Context, p: Expr, *states: str) -> Expr:
    return any_of(c.replica[p] == state for state in states)


def _is_granted(c: Context, p: Expr, purpose: str, n: Expr) -> Expr:
    is_done = (c.replica[p] == "done") | c.granted[p]
    return c.awaited[p] & (c.purpose[p] == purpose) & (c.host[p] == n) & is_done


def _is_in_use(c: Context, n: Expr) -> Expr:
    return c.primary[n] | some(RUN, lambda p: _is_granted(c, p, "start", n))


def _write_record(c: Context, names: Callable[[Expr], object]) -> None:
    c.current[:] = names
    c.unchanged[:] = False


def build_replica_model(table: Table = protocol.REPLICA) -> Model:
    """Build the model, with its properties as invariants."""
    state = Field("replica", Enum("replica", tuple(table.by_state)), (RUN,), "done", "The run's state in the table.")
    model = Model("replica", (*FIELDS, state))
    add_rows(model, _build_semantics(), table)
    _add_runs(model)
    _add_link(model)
    _add_faults(model)
    c = model.state()
    model.invariants = {
        NO_OUTDATED_PROMOTION.name: ~c.wrong_promotion,
        NO_SPLIT_BRAIN.name: ~(c.lacks[0] & c.lacks[1]),
    }
    return model


def _list_outcomes(names: Callable[[Context, Expr, Expr], Expr]) -> list[ActionOutcome]:
    """Return the outcomes of a transaction. ``names``: whether a run writes a node into the record."""

    def write(c: Context, p: Expr) -> None:
        _write_record(c, lambda n: names(c, p, n))

    def confirm(c: Context, p: Expr) -> None:
        write(c, p)
        c.granted[p] = True

    return [
        ActionOutcome("", confirm),
        ActionOutcome(" (unanswered)", write, CallOutcome.UNANSWERED),
        ActionOutcome(" (refused)", lambda c, p: None, CallOutcome.REFUSED),
    ]


def _build_semantics() -> TableSemantics:
    def sees_peer(c: Context, p: Expr) -> Expr:
        return c.view[c.host[p]] == "peer_up_to_date"

    def is_accurate(c: Context, p: Expr) -> ThreeValued:
        n = c.host[p]
        matches = (c.current[n] == c.up_to_date[n]) & (c.current[peer_of(n)] == sees_peer(c, p))
        return ThreeValued(matches | ~c.unchanged[p], matches & c.unchanged[p])

    def is_peer_recorded(c: Context, p: Expr) -> ThreeValued:
        is_named = c.current[peer_of(c.host[p])]
        return ThreeValued(is_named | ~c.unchanged[p], is_named & c.unchanged[p])

    def remember(c: Context, p: Expr) -> None:
        c.unchanged[p] = True

    def note_disks(c: Context, p: Expr) -> None:
        c.own_disk[p] = c.up_to_date[c.host[p]]

    def forget_answer(c: Context, p: Expr) -> None:
        c.granted[p] = c.own_disk[p] = False

    return TableSemantics(
        table="replica",
        state_field="replica",
        params={"p": RUN},
        facts={
            protocol.FOR_START: lambda c, p: c.purpose[p] == "start",
            protocol.FOR_CLAIM: lambda c, p: c.purpose[p] == "claim",
            protocol.RECORD_DAMAGED: lambda c, p: ~c.current[0] & ~c.current[1],
            protocol.RECORDED_CURRENT: lambda c, p: c.current[c.host[p]],
            protocol.NEEDED_ELSEWHERE: lambda c, p: UNKNOWN,
            protocol.RECORD_ACCURATE: is_accurate,
            protocol.PEER_UP_TO_DATE: sees_peer,
            protocol.PEER_RECORDED: is_peer_recorded,
            protocol.DETECTS_LAG: lambda c, p: c.primary[c.host[p]] | c.up_to_date[c.host[p]],
            protocol.WRITES_HERE: lambda c, p: c.primary[c.host[p]] & c.up_to_date[c.host[p]],
            GRANTED: lambda c, p: c.granted[p],
        },
        local_effects={protocol.REMEMBER_RECORD: remember, protocol.NOTE_DISKS: note_disks},
        effects={
            protocol.RECORD_DISKS: _list_outcomes(lambda c, p, n: (n != c.host[p]) | c.own_disk[p]),
            protocol.CLAIM: _list_outcomes(lambda c, p, n: n == c.host[p]),
        },
        store_checks={
            protocol.RECORD_UNCHANGED: lambda c, p: c.unchanged[p],
            protocol.ASSIGNMENT_UNCHANGED: lambda c, p: TRUE,  # any transaction may be refused anyway
        },
        answer_resets={GRANTED: forget_answer},
    )


def _add_runs(model: Model) -> None:
    def make_beginning(purpose: str) -> Effect:
        def begin(c: Context, p: Expr, n: Expr) -> None:
            c.when(is_in_pair(n), _is_in(c, p, "done", "refused", "again"))
            c.replica[p], c.host[p], c.purpose[p], c.unchanged[p] = "begin", n, purpose, False
            is_requested = (c.view[n] == "disconnected") & c.up_to_date[n]
            c.awaited[p] = is_requested if purpose == "claim" else purpose == "start"

        return begin

    for purpose in PURPOSE.values:
        model.add_action(f"world.{purpose}_begins", make_beginning(purpose), {"p": RUN, "n": NODE})

    def device_gets_claim(c: Context, p: Expr, n: Expr) -> None:
        c.when(_is_granted(c, p, "claim", n), c.replica[p] == "done")
        c.alone[n], c.awaited[p] = True, False

    def node_is_promoted(c: Context, p: Expr, n: Expr) -> None:
        c.when(_is_granted(c, p, "start", n), c.up_to_date[n], c.alone[n] | (c.link & ~c.primary[peer_of(n)]))
        c.primary[n], c.awaited[p], c.wrong_promotion = True, False, c.lacks[n]

    def node_is_demoted(c: Context, n: Expr) -> None:
        c.primary[n] = False

    def write_is_confirmed_alone(c: Context, n: Expr) -> None:
        c.when(c.primary[n], c.alone[n])
        c.lacks[peer_of(n)] = True

    for action in (device_gets_claim, node_is_promoted):
        model.add_action(f"world.{action.__name__}", action, {"p": RUN, "n": NODE})
    add_node_actions(model, node_is_demoted, write_is_confirmed_alone)


def add_node_actions(model: Model, *actions: Effect) -> None:
    for action in actions:

        def body(c: Context, n: Expr, action: Effect = action) -> None:
            c.when(is_in_pair(n))
            action(c, n)

        model.add_action(f"world.{action.__name__}", body, {"n": NODE})


def _add_link(model: Model) -> None:
    def link_breaks(c: Context) -> None:
        c.link = False

    def connect(c: Context) -> None:
        c.when(~c.link, ~(c.primary[0] & c.primary[1]))
        c.link = True
        c.view[:], c.alone[:] = "peer_lags", False
        c.awaited[:] = lambda p: c.awaited[p] & (c.purpose[p] != "claim")

    def link_returns(c: Context) -> None:
        connect(c)
        c.up_to_date[:] = lambda n: c.up_to_date[n] & ~c.lacks[n]

    def node_connects_without_disk(c: Context, n: Expr) -> None:
        c.when(~c.primary[n], ~(c.lacks[peer_of(n)] & _is_in_use(c, peer_of(n))))
        connect(c)
        c.up_to_date[n], c.lacks[n] = False, ~c.lacks[peer_of(n)]

    def resynchronisation_ends(c: Context) -> None:
        c.when(c.link)
        c.up_to_date[:], c.lacks[:] = True, False

    def device_notices_link(c: Context, n: Expr) -> None:
        seen = ite(c.up_to_date[peer_of(n)], lift("peer_up_to_date", VIEW), lift("peer_lags", VIEW))
        c.view[n] = ite(c.link, seen, lift("disconnected", VIEW))

    def peer_leaves_in_order(c: Context, n: Expr) -> None:
        c.when(c.link, c.primary[n], c.up_to_date[n])
        c.link = c.up_to_date[peer_of(n)] = False
        c.view[:], c.alone[n] = "disconnected", True

    for action in (link_breaks, link_returns, resynchronisation_ends):
        model.add_action(f"world.{action.__name__}", action, {})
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

    model.add_action("world.record_is_damaged", lambda c: _write_record(c, lambda _: False), {})
    add_node_actions(model, node_crashes_and_boots, disk_fails, operator_accepts_loss)


def auxiliary_invariants(c: Context) -> dict[str, Expr]:
    """Return what makes the properties inductive."""

    def of_both(holds: Callable[[Expr, Expr], Expr]) -> Expr:
        return holds(*PAIR) & holds(*reversed(PAIR))

    def of_runs(holds: Callable[[Expr, Expr], Expr]) -> Expr:
        return every(RUN, lambda p: holds(p, c.host[p]))

    def may_go_alone(n: Expr) -> Expr:
        return c.alone[n] | some(RUN, lambda p: _is_granted(c, p, "claim", n))

    def is_excluded(n: Expr, peer: Expr) -> Expr:
        """Whether the replica can neither be claimed nor recorded as current before the link returns."""
        is_being_added = some(RUN, lambda p: (c.replica[p] == "recording") & c.unchanged[p])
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
            lambda p, _: implies(_is_in(c, p, "inspecting", "recording"), c.purpose[p] == "check")
        ),
        "StartsWriteNothing": of_runs(
            lambda p, _: implies(_is_in(c, p, "claiming", "answered"), c.purpose[p] != "start")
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
