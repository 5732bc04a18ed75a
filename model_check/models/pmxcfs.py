"""The store on pmxcfs, which can lose answered writes: do its clients see a linearizable store nevertheless?

The store's state is its *head*, and a transaction renames the head that it has read to a new, unique one. Nodes send
messages in turn, when they have corosync's token, and answer their own messages at once. After a partition, each node
of the minority may have one last turn, at any time. Heads from these turns are *private* to the minority. When the
minority rejoins, they are lost, or they take effect late. Local reads are always answered, and may lag.

Clients follow :mod:`hacore.proxmox.pmxcfs_worker`, with pauses of any length between the steps:

1. Read the clock, and pass a barrier: two messages, the second of which is sent after the first was answered.
2. Read the local head, or rename it. A read of the head that this client has last confirmed is answered at once.
3. Pass another barrier.
4. Answer if less than ``min_rejoin_s`` has passed since step 1, or if the local head is still the same.

An abandoned call whose rename arrives late is a slow client here. Left out are overlapping partitions, repeated
messages, and the files to which heads refer. The last three members of :class:`Weakness` are assumed not to occur.
Every pmxcfs process runs here; in :mod:`model_check.models.pmxcfs_processes`, they stop and start.
"""

from __future__ import annotations

from enum import StrEnum
from functools import partial

from hacore.core.protocol.properties import CONFIRMED_IS_DURABLE, FRESH_ANSWERS, ONE_HISTORY
from model_check.language.expr import (
    TIMER_OFF,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    Ref,
    Timer,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    lift,
    now_plus,
)
from model_check.language.model import Context, Model, flag, variable
from model_check.models.rows import do_nothing

NODE, CLIENT, HEAD = Domain("Node", 2), Domain("Client", 2, "k"), Domain("Head", 3, "g")
"""The majority may have further nodes without clients. Head 0 is that of the new store."""
MIN_REJOIN = Duration("min_rejoin_s", 1)
REVISION = Count(HEAD.size - 1)
SENDING = ("before_1", "before_2", "access", "after_1", "after_2")
CONFIRMING = ("after_1", "after_2", "check")
PHASE = Enum("phase", ("idle", *SENDING, "check", "answered"))
FATE = Enum("fate", ("unused", "private", "durable", "lost"))

FIELDS = (
    variable("head", Ref(HEAD), "The majority's head: the state of the store that the cluster model assumes."),
    variable("fate", FATE, "What has become of the rename to this head.", HEAD),
    variable("parent", Ref(HEAD), "The head that was renamed to this one.", HEAD),
    variable("revision", REVISION, "The number of renames that led to this head.", HEAD),
    variable("local_head", Ref(HEAD), "The head that a read on this node returns.", NODE),
    flag("partitioned", "The minority is cut off."),
    flag("in_minority", "The node is in the minority of this partition, or of the next one.", NODE),
    flag("had_last_turn", "The node has had the token since the partition began.", NODE),
    variable("fork", Ref(HEAD), "The head when the partition began."),
    variable("minority_head", Ref(HEAD), "The minority's head."),
    variable("earliest_rejoin", Timer(MIN_REJOIN.ticks), "The partition lasts at least until then."),
    variable("phase", PHASE, "The client's next step.", CLIENT),
    variable("node_of", Ref(NODE), "The node of the client's call.", CLIENT),
    flag("in_last_turn", "The client's message was waiting at its node's last turn.", CLIENT),
    variable("quick_until", Timer(MIN_REJOIN.ticks), "min_rejoin_s after the client read the clock.", CLIENT),
    variable("candidate", Ref(HEAD), "The head that the client has read or written, and is confirming.", CLIENT),
    variable("confirmed", Ref(HEAD), "The head of the client's last answer.", CLIENT),
    variable("revision_at_call", REVISION, "The majority's revision when the call began.", CLIENT),
)


class Weakness(StrEnum):
    """A missing precaution of the clients, or a violated assumption. Each one breaks a property."""

    UNCONFIRMED_COMMIT = "a commit is answered when its rename returns"
    UNCONFIRMED_READ = "a read is answered without a second barrier"
    SHORT_FIRST_BARRIER = "the first barrier is one message"
    SHORT_SECOND_BARRIER = "the second barrier is one message"
    RENAME_FIRST = "a commit has no first barrier"
    LATE_CLOCK = "the clock is read after the first barrier"
    NO_CHECK = "neither clock nor head is checked after the second barrier"
    QUICK_REJOIN = "a node is excluded and admitted again within min_rejoin_s"
    LOST_PACKET = "the token still circulates although messages do not reach the majority"
    MINORITY_OVERWRITES = "the minority has the higher version although the majority has committed"


def is_durable(c: Context, h: Expr) -> Expr:
    return (h == 0) | (c.fate[h] == "durable")


def is_private(c: Context, h: Expr) -> Expr:
    return c.fate[h] == "private"


def is_cut_off(c: Context, n: Expr) -> Expr:
    return c.partitioned & c.in_minority[n]


def newest_head(c: Context, n: Expr) -> Expr:
    """Return the head on this node's side of the partition."""
    return ite(is_cut_off(c, n), c.minority_head, c.head)


def build_pmxcfs_model(weakness: Weakness | None = None) -> Model:
    """Build the model, with its properties as invariants."""
    model = Model("pmxcfs", FIELDS)
    _add_environment(model, weakness)
    _add_calls(model, weakness)
    _add_accesses(model, weakness)
    c = model.state()
    model.invariants = {
        CONFIRMED_IS_DURABLE.name: c.every(lambda k: is_durable(c, c.confirmed[k])),
        FRESH_ANSWERS.name: c.every(lambda k: implies(c.phase[k] == "answered", _is_fresh(c, k, c.confirmed[k]))),
        ONE_HISTORY.name: _is_chain(c),
    }
    return model


def _add_environment(model: Model, weakness: Weakness | None) -> None:
    @model.action
    def catch_up(c: Context, n: Expr) -> None:
        c.local_head[n] = newest_head(c, n)

    @model.action
    def choose_minority(c: Context, n: Expr) -> None:
        c.when(~c.partitioned)
        c.in_minority[n] = True

    @model.action
    def partition(c: Context) -> None:
        c.when(~c.partitioned, c.some(lambda n: c.in_minority[n]))
        c.partitioned = True
        c.fork = c.minority_head = c.head
        if weakness is not Weakness.QUICK_REJOIN:
            c.earliest_rejoin = now_plus(MIN_REJOIN)

    @model.action
    def take_last_turn(c: Context, n: Expr) -> None:
        c.when(is_cut_off(c, n), ~c.had_last_turn[n])
        c.had_last_turn[n] = weakness is not Weakness.LOST_PACKET
        c.in_last_turn[:] = lambda k: c.in_last_turn[k] | ((c.node_of[k] == n) & c.phase[k].isin(*SENDING))

    def rejoin(c: Context, winner: Expr, fate: str) -> None:
        c.when(c.partitioned, has_passed(c.earliest_rejoin))
        c.head = winner
        c.fate[:] = lambda h: ite(is_private(c, h), fate, c.fate[h])
        c.local_head[:] = lambda n: ite(c.in_minority[n], winner, c.local_head[n])
        c.partitioned = c.in_minority[:] = c.had_last_turn[:] = c.in_last_turn[:] = False
        c.fork = c.minority_head = 0

    @model.action
    def majority_wins(c: Context) -> None:
        rejoin(c, c.head, "lost")

    @model.action
    def minority_wins(c: Context) -> None:
        if weakness is not Weakness.MINORITY_OVERWRITES:
            c.when(c.head == c.fork)
        rejoin(c, c.minority_head, "durable")

    model.add_action("time_passes", do_nothing, passes_time=True)


def _deliver(c: Context, k: Expr) -> None:
    """Answer the client's message on its own node."""
    c.when(~is_cut_off(c, c.node_of[k]) | c.in_last_turn[k])
    c.in_last_turn[k] = False


def _add_calls(model: Model, weakness: Weakness | None) -> None:
    @model.action
    def begin_call(c: Context, k: Expr, n: Expr) -> None:
        c.when(c.phase[k] == "idle")
        c.phase[k] = "before_1"
        c.node_of[k] = n
        c.quick_until[k] = now_plus(MIN_REJOIN)
        c.revision_at_call[k] = c.revision[c.head]

    def pass_message(c: Context, k: Expr, phase: str, target: str) -> None:
        c.when(c.phase[k] == phase)
        _deliver(c, k)
        c.local_head[c.node_of[k]] = newest_head(c, c.node_of[k])
        c.phase[k] = target

    for phase, target in {
        "before_1": "access" if weakness is Weakness.SHORT_FIRST_BARRIER else "before_2",
        "before_2": "access",
        "after_1": "check" if weakness is Weakness.SHORT_SECOND_BARRIER else "after_2",
        "after_2": "check",
    }.items():
        model.add_action(f"barrier_{phase}", partial(pass_message, phase=phase, target=target))

    @model.action
    def confirm(c: Context, k: Expr) -> None:
        c.when(c.phase[k] == "check")
        if weakness is not Weakness.NO_CHECK:
            c.when(is_ahead(c.quick_until[k]) | (c.local_head[c.node_of[k]] == c.candidate[k]))
        c.phase[k] = "answered"
        c.confirmed[k] = c.candidate[k]

    @model.action
    def end_call(c: Context, k: Expr) -> None:
        """Return the answer, or fail at any earlier step."""
        c.phase[k] = "idle"
        c.in_last_turn[k] = False
        c.quick_until[k] = TIMER_OFF
        c.node_of[k] = c.candidate[k] = c.revision_at_call[k] = 0


def _add_accesses(model: Model, weakness: Weakness | None) -> None:
    @model.action
    def read(c: Context, k: Expr) -> None:
        c.when(c.phase[k] == "access")
        c.candidate[k] = head = c.local_head[c.node_of[k]]
        c.in_last_turn[k] = False
        target = "check" if weakness is Weakness.UNCONFIRMED_READ else "after_1"
        c.phase[k] = ite(head == c.confirmed[k], lift("answered", PHASE), target)
        if weakness is Weakness.LATE_CLOCK:
            c.quick_until[k] = now_plus(MIN_REJOIN)

    @model.action
    def rename(c: Context, k: Expr, h: Expr) -> None:
        n, old = c.node_of[k], c.confirmed[k]
        c.when(c.phase[k] == ("before_1" if weakness is Weakness.RENAME_FIRST else "access"))
        c.when(newest_head(c, n) == old, h != 0, c.fate[h] == "unused")
        _deliver(c, k)
        c.parent[h] = old
        c.revision[h] = c.revision[old].next()
        c.fate[h] = ite(is_cut_off(c, n), lift("private", FATE), "durable")
        c.head = ite(is_cut_off(c, n), c.head, h)
        c.minority_head = ite(is_cut_off(c, n), h, c.minority_head)
        c.local_head[n] = c.candidate[k] = h
        c.phase[k] = "check" if weakness is Weakness.UNCONFIRMED_COMMIT else "after_1"


# ----------------------------------------------------------------------------------------------------------- invariants


def _is_fresh(c: Context, k: Expr, h: Expr) -> Expr:
    is_older = c.revision[h] < c.revision_at_call[k]
    return ~is_older


def _is_chain(c: Context) -> Expr:
    """Whether the durable heads form one chain of renames, from head 0 to the majority's head."""

    def is_link(h: Expr) -> Expr:
        follows = is_durable(c, c.parent[h]) & (c.revision[h] == c.revision[c.parent[h]].next()) & (c.revision[h] > 0)
        is_alone = c.every(lambda g: implies(is_durable(c, g) & (c.revision[g] == c.revision[h]), g == h))
        return ite(h == 0, c.revision[h] == 0, follows) & is_alone & ~(c.revision[h] > c.revision[c.head])

    return is_durable(c, c.head) & c.every(lambda h: implies(is_durable(c, h), is_link(h)))


def auxiliary_invariants(c: Context) -> dict[str, Expr]:
    """Return the invariants that make the properties inductive."""

    def follows_fork(h: Expr) -> Expr:
        return (h == c.minority_head) & (c.parent[h] == c.fork) & (c.revision[h] == c.revision[c.fork].next())

    def is_visible(h: Expr, n: Expr) -> Expr:
        return is_durable(c, h) | (is_private(c, h) & is_cut_off(c, n))

    def of_client(k: Expr) -> dict[str, Expr]:
        n, phase, candidate, quick_until = c.node_of[k], c.phase[k], c.candidate[k], c.quick_until[k]
        has_turn = ~c.had_last_turn[n] | c.in_last_turn[k]
        was_connected = phase.isin("access", *CONFIRMING) | ((phase == "before_2") & has_turn)
        is_lost_and_late = (c.fate[candidate] == "lost") & ~is_ahead(quick_until)
        return {
            "OneLastTurn": implies(c.in_last_turn[k], c.had_last_turn[n] & phase.isin(*SENDING)),
            "CallBeganEarlier": _is_fresh(c, k, c.head) & is_no_later(quick_until, now_plus(MIN_REJOIN)),
            "PartitionBeganDuringCall": implies(
                is_cut_off(c, n) & was_connected, _is_fresh(c, k, c.fork) & is_no_later(quick_until, c.earliest_rejoin)
            ),
            "FreshAfterBarrier": implies(phase == "access", _is_fresh(c, k, c.local_head[n])),
            "FreshCandidate": implies(phase.isin(*CONFIRMING), _is_fresh(c, k, candidate)),
            "LossTakesTime": implies(phase.isin(*CONFIRMING), is_visible(candidate, n) | is_lost_and_late),
            "PrivateBlocksBarrier": implies(
                is_private(c, candidate), (phase != "check") & ~((phase == "after_2") & has_turn)
            ),
        }

    def for_all_clients(name: str) -> Expr:
        return c.every(lambda k: of_client(k)[name])

    return {
        "FirstHeadIsNotWritten": c.fate[0] == "unused",
        "ForkIsDurable": is_durable(c, c.fork) & ((c.minority_head == c.fork) | is_private(c, c.minority_head)),
        "OnePrivateHead": c.every(lambda h: implies(is_private(c, h), c.partitioned & follows_fork(h))),
        "LocalHeadIsNotLost": c.every(lambda n: is_visible(c.local_head[n], n)),
        **{name: for_all_clients(name) for name in of_client(lift(0, Ref(CLIENT)))},
    }
