"""A model of the hold table: one hold, and any number of nodes, services and unanswered writes.

Workers may ask for anything at any time, also with the permit of an earlier stay. One hold is enough, because records
share nothing but their transaction. A request for another hold is one that leaves this record as it is.

The code must ensure the following. Each :class:`HoldWeakness` drops one of these rules, and has a mutant.

1. A write of the hold records is conditional on them. If it removes a record, it is also conditional on the owner
   records and the configuration, and writes the owner records. Without an answer, it may take effect at any later time.
2. A permit lists the holds of the LRM's last read. It has the revision of that read, or of the LRM's later write of the
   owner records, which is not conditional on the hold records. A new process writes once before its first permit.
3. A process has one transaction on the hold records at a time. Before the write, its *own view* of each service with a
   granted request loses what the write removes, and prevails over all permits. After the commit, it has the service's
   records, and prevails over older permits. A request of an earlier stay is granted only by ALLOW_USE.
4. From the verification for UNUSED_HERE until the end of that request, no start of the service gets a hold.

The model assumes what the proof of the owner table shows:

- A service starts, and UNUSED_HERE is verified, only under a permit of the stay that its owner record names. Nothing of
  the service is on another node then. A stay never returns.
- If the owner record is free, nothing of the service is left. Apart from that, the record may come to any node at any
  time, as in a live move.

A service *uses* the hold from the moment at which a start finds it allowed. So the model leaves out what runs without
such a start, as after an adoption or a restore. The use also ends when an unmanaged service loses its owner record:
what still runs or starts under earlier permits is then left to operators. Invalid documents are left out.
All nodes are taken to have the same key for one hold.

A late answer only keeps a view smaller for longer, so answers come at once. Each read yields its permits at once, and a
start may use any earlier permit of its stay and process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import TypeAlias

from hacore.core.protocol.properties import ONE_HOLDER
from hacore.core.protocol.table import Fact, Row, Table
from hacore.interlock import hold_table as protocol
from model_check.language.expr import FALSE, TRUE, Domain, Expr, Ref, any_of, implies, ite
from model_check.language.model import Context, Field, Model, choice, flag, variable
from model_check.models.rows import UNKNOWN, TableSemantics, Truth, enabling_conditions, unknown_if


class HoldWeakness(Enum):
    """A rule that the code might break, although it follows the table."""

    REMOVAL_KEEPS_OWNERS = "A write that removes a hold record does not write the owner records."
    UNCONDITIONAL_REMOVAL = "A write that removes a hold record is conditional on the hold records only."
    PERMIT_BEFORE_WRITE = "A new process gives permits before it has written the owner records."
    READ_ENDS_DOUBT = "A later permit prevails over the process's own view, although a write has had no answer."
    OLD_PERMIT_PREVAILS = "A permit prevails over the process's own view, although it is older."
    START_DURING_RELEASE = "A start gets a hold while a request to release it is waiting."


@dataclass(frozen=True)
class HoldConfig:
    """A small cluster with two services, which are managed and have free owner records at first."""

    nodes: int = 1
    is_symmetric: bool = False
    """Whether service 1 may do all that service 0 may. Otherwise it only gets an owner record, and takes the hold."""
    weakness: HoldWeakness | None = None


PROVED_HOLDS = HoldConfig(nodes=2, is_symmetric=True)
"""The proof ignores the number."""
EXPLORED_HOLDS = HoldConfig()
"""One node is enough for each mutant, because a record may come to its own node again."""

Selection: TypeAlias = Callable[[Expr], Expr]
"""Returns whether a node, a service or a write is among some."""

_VIEW_FIELDS = {
    "permitted": "A permit lists the hold, and is not older than the last confirmed write for the service.",
    "outdated": "An older permit lists the hold.",
    "written": "The process's own view lists the hold.",
    "unanswered": "The last write for the service has not been confirmed, so the own view prevails over all permits.",
    "releasing": "The node has verified that the service does not use the hold, and that request has not ended.",
    "granted": "The transaction of the service's node grants a request of the service.",
    "allowed": "That transaction allows the use of the hold.",
}
"""What the process on a service's node has about the present stay."""


class HoldState(Context):
    """The state of the model, with its configuration."""

    model: HoldModel

    def lacks_rule(self, weakness: HoldWeakness) -> bool:
        return self.model.config.weakness is weakness

    def is_unrestricted(self, s: Expr) -> Expr:
        return (s == 0) | self.model.config.is_symmetric

    def is_owned_on(self, s: Expr, n: Expr) -> Expr:
        return (self.owner[s] == "owned") & (self.home[s] == n)

    def has_permit(self, s: Expr) -> Expr:
        is_ready = self.has_written[self.home[s]] | self.lacks_rule(HoldWeakness.PERMIT_BEFORE_WRITE)
        return (self.owner[s] == "owned") & is_ready

    def has_ended(self, s: Expr) -> Expr:
        return (self.owner[s] == "free") | ((self.owner[s] == "absent") & ~self.managed[s])

    def has_in_view(self, s: Expr) -> Expr:
        """Return whether the view that prevails for some permit lists the hold."""
        is_listed = self.permitted[s] | (self.outdated[s] & self.lacks_rule(HoldWeakness.OLD_PERMIT_PREVAILS))
        is_trusted = ~self.unanswered[s] | self.lacks_rule(HoldWeakness.READ_ENDS_DOUBT)
        return self.written[s] | (is_listed & is_trusted)


class HoldModel(Model):
    """The fields of a configuration."""

    def __init__(self, config: HoldConfig) -> None:
        super().__init__("holds", _list_fields(Domain("Node", config.nodes, "k")))
        self.config = config

    def state(self, aliases: Mapping[str, Mapping[str, str]] = {}) -> HoldState:
        return HoldState(self, aliases)


def _list_fields(node: Domain) -> Iterator[Field]:
    service = Domain("Service", 2, "t")
    write = Domain("Write", 1)
    any_service = Ref(service, none=True)
    yield from (
        variable("holder", any_service, "The service that the stored hold record names."),
        flag("managed", "The service is configured, and not left to operators.", service, initial=True),
        choice("owner", ("free", "owned", "absent"), "The service's owner record; owned: guarded or frozen.", service),
        variable("home", Ref(node), "The node of that record.", service),
        flag("uses", "The service uses the hold, after a start that had it allowed.", service),
        flag("has_written", "The store has confirmed a write of the owner records by the node's process.", node),
        flag("is_read_current", "The owner records and the configuration are as the LRM has last seen them.", node),
        variable("seen", any_service, "The holder in that read.", node),
        variable("planner", Ref(node, none=True), "The node that is stepping its draft of the hold record."),
        choice("phase", ("idle", "planned", "sent"), "How far the node is with its write of the hold record.", node),
        variable("draft", any_service, "The holder in that write.", node),
        flag("removes", "That write removes the record that was read.", node),
        flag("can_commit", "The conditions of that write hold.", node),
        flag("late", "An unanswered write may still take effect.", write),
        variable("late_holder", any_service, "The holder in that write.", write),
        flag("late_removes", "That write removes the record that was read.", write),
    )
    yield from (flag(name, sentence, service) for name, sentence in _VIEW_FIELDS.items())


def build_hold_model(config: HoldConfig, tables: Mapping[str, Table]) -> HoldModel:
    """Build the model of a configuration, with its property as an invariant."""
    model = HoldModel(config)
    for event in (
        *(lrm_reads, process_ends, management_changes, service_starts, use_ends, disuse_is_verified, release_ends),
        *(worker_reads, write_is_sent, write_is_confirmed, write_fails, write_gets_no_answer, late_write_arrives),
    ):
        model.event(event)
    for change in (record_stays, record_comes, record_is_freed, record_is_removed):
        model.add_action(f"world.{change.__name__}", partial(_write_owners_unseen, change))
        model.add_action(f"world.{change.__name__} (confirmed to an LRM)", partial(_write_owners_as_lrm, change))
    c = model.state()
    # A process steps a record without waiting for anything, so nothing else happens meanwhile.
    model.actions = [action.restrict(c.planner.is_none()) for action in model.actions]
    _add_rows(model, tables[protocol.HOLD.name])
    model.event(plan_ends)
    model.invariants = {ONE_HOLDER.name: c.every(lambda s, t: implies(c.uses[s] & c.uses[t], s == t))}
    return model


# ---------------------------------------------------------------------------------------- owner records and permits


def _drop_late_writes(c: HoldState, fails: Selection) -> None:
    c.late[:] = lambda w: c.late[w] & ~fails(w)
    c.late_holder[:] = lambda w: ite(fails(w), None, c.late_holder[w])
    c.late_removes[:] = lambda w: c.late_removes[w] & ~fails(w)


def _end_removals(c: HoldState) -> None:
    """Fail the writes that are conditional on the owner records and the configuration."""
    if not c.lacks_rule(HoldWeakness.UNCONDITIONAL_REMOVAL):
        c.can_commit[:] = lambda n: c.can_commit[n] & ~c.removes[n]
        _drop_late_writes(c, lambda w: c.late_removes[w])


def _outdate_reads(c: HoldState, is_kept: Selection) -> None:
    c.is_read_current[:] = lambda n: c.is_read_current[n] & is_kept(n)
    c.seen[:] = lambda n: ite(is_kept(n), c.seen[n], None)


def _forget_views(c: HoldState, is_lost: Selection, is_listed: Selection = lambda _: FALSE) -> None:
    """Clear what is known about some stays. ``is_listed``: whether a new permit of the service lists the hold."""
    for name in _VIEW_FIELDS:
        if name != "permitted":
            c.write(name, [slice(None)], lambda s, name=name: c.read(name, [s]) & ~is_lost(s))
    c.permitted[:] = lambda s: (c.permitted[s] & ~is_lost(s)) | is_listed(s)


def record_stays(_: HoldState) -> Selection:
    """Leave each stay as it is. This and the next three functions return the services whose stay ends."""
    return lambda _: FALSE


def record_comes(c: HoldState) -> Selection:
    s = c.symbol("s")
    c.when(c.managed[s] | (c.owner[s] == "owned"), c.is_unrestricted(s) | (c.owner[s] == "free"))
    c.owner[s] = "owned"
    c.home[s] = c.symbol("k")
    return lambda t: t == s


def record_is_freed(c: HoldState) -> Selection:
    s = c.symbol("s")
    c.when(c.is_unrestricted(s), c.owner[s] == "owned", ~c.uses[s])
    c.owner[s] = "free"
    c.home[s] = 0
    return lambda t: t == s


def record_is_removed(c: HoldState) -> Selection:
    s = c.symbol("s")
    c.when(~c.managed[s])
    c.owner[s] = "absent"
    c.home[s] = 0
    c.uses[s] = False
    return lambda t: t == s


def _write_owners_unseen(change: Callable[[HoldState], Selection], c: HoldState) -> None:
    """A master writes the owner records, or a write of an LRM has no answer."""
    _forget_views(c, change(c))
    _end_removals(c)
    _outdate_reads(c, lambda _: FALSE)


def _write_owners_as_lrm(change: Callable[[HoldState], Selection], c: HoldState, n: Expr) -> None:
    """The LRM keeps the holds of its read. A write that changes several records is a series of these steps."""
    c.when(c.is_read_current[n])
    is_changed = change(c)
    arrives = c.symbol("k") == n if change is record_comes else FALSE
    _forget_views(c, is_changed, lambda s: (c.seen[n] == s) & ite(is_changed(s), arrives, c.is_owned_on(s, n)))
    _end_removals(c)
    _outdate_reads(c, lambda k: k == n)
    c.has_written[n] = True


def lrm_reads(c: HoldState, n: Expr) -> None:
    c.is_read_current[n] = True
    c.seen[n] = c.holder
    c.permitted[:] = lambda s: c.permitted[s] | ((c.holder == s) & (c.home[s] == n) & c.has_permit(s))


def management_changes(c: HoldState, s: Expr) -> None:
    c.when(c.is_unrestricted(s))
    c.managed[s] = ~c.managed[s]
    _end_removals(c)
    _outdate_reads(c, lambda _: FALSE)


def process_ends(c: HoldState, n: Expr) -> None:
    """Its services go on. A write that may still take effect has lost its answer in an earlier step."""
    c.has_written[n] = False
    c.is_read_current[n] = False
    c.seen[n] = None
    _clear_draft(c, n)
    c.can_commit[n] = False
    _forget_views(c, lambda s: c.home[s] == n)


# ----------------------------------------------------------------------------------------------------------- workers


def service_starts(c: HoldState, s: Expr) -> None:
    c.when(c.has_in_view(s), ~c.releasing[s] | c.lacks_rule(HoldWeakness.START_DURING_RELEASE))
    c.uses[s] = True


def use_ends(c: HoldState, s: Expr) -> None:
    c.when(c.is_unrestricted(s), c.uses[s])
    c.uses[s] = False


def disuse_is_verified(c: HoldState, s: Expr) -> None:
    c.when(c.is_unrestricted(s), c.has_permit(s), ~c.uses[s])
    c.releasing[s] = True


def release_ends(c: HoldState, s: Expr) -> None:
    c.when(c.releasing[s], ~c.granted[s])
    c.releasing[s] = False


# ---------------------------------------------------------------------------------------------------------- the rows


def worker_reads(c: HoldState, n: Expr) -> None:
    c.when(c.phase[n] == "idle")
    c.planner = n
    c.draft[n] = c.holder


def _list_facts(c: HoldState, *, is_present_stay: bool) -> dict[Fact, Truth]:
    """Return the facts for a request of the service ``s`` on the node ``n``. An earlier stay proves nothing."""
    s = c.symbol("s")
    named = c.draft[c.symbol("n")]
    return {
        protocol.OWN: named == s,
        protocol.OWNED_HERE: is_present_stay,
        protocol.HOLDER_ENDED: unknown_if(~named.is_none() & c.has_ended(named)),
        protocol.USE_WANTED: UNKNOWN,
        protocol.UNUSED_HERE: unknown_if(c.releasing[s]) if is_present_stay else UNKNOWN,
    }


def _add_rows(model: HoldModel, table: Table) -> None:
    """Add the rows. The code has no other states than these two, because a record only names a service."""
    for words, is_present_stay in (("", True), (" (earlier stay)", False)):
        semantics = TableSemantics("draft", "", _list_facts(model.state(), is_present_stay=is_present_stay))
        for rows in (table.by_state["free"], table.by_state["taken"]):
            fires = enabling_conditions(rows, semantics.truth_of)
            for row in rows:
                step = partial(_step, row, fires[row.id], is_present_stay=is_present_stay)
                model.add_action(row.id + words, step, row=row.id)


def _step(row: Row, fires: Expr, c: HoldState, n: Expr, s: Expr, *, is_present_stay: bool = True) -> None:
    """Take one step with the draft. Any requests may follow each other in one transaction."""
    c.when(c.planner == n, c.draft[n].is_none() == (row.state == "free"), fires)
    is_allowed = protocol.ALLOW_USE in row.do
    is_changed = row.target == "free" or protocol.TAKE_HOLD in row.do
    if is_changed:
        c.draft[n] = None if row.target == "free" else s
    is_here = (c.home[s] == n) & c.has_permit(s)
    if is_present_stay:
        c.when(is_here)
        c.granted[s] = True
    elif is_allowed:  # the own view becomes that of the earlier stay, so it no longer prevails over any permit
        c.permitted[s] = c.permitted[s] | (c.outdated[s] & is_here)
        c.unanswered[s] = c.unanswered[s] & ~is_here
    if is_changed:
        c.allowed[:] = lambda t: c.allowed[t] & (c.home[t] != n)
    elif is_allowed and is_present_stay:
        c.allowed[s] = True


def plan_ends(c: HoldState, n: Expr) -> None:
    c.when(c.planner == n)
    c.planner = None
    c.phase[n] = "planned"
    c.can_commit[n] = True
    c.removes[n] = ~c.holder.is_none() & (c.draft[n] != c.holder)


# --------------------------------------------------------------------------------------------------------- the write


def _is_granted_by(c: HoldState, n: Expr, s: Expr) -> Expr:
    return c.granted[s] & (c.home[s] == n)


def _clear_draft(c: HoldState, n: Expr) -> None:
    c.phase[n] = "idle"
    c.draft[n] = None
    c.removes[n] = False


def _end_transaction(c: HoldState, n: Expr) -> None:
    c.when(c.phase[n] == "sent")
    _clear_draft(c, n)
    c.granted[:] = lambda s: c.granted[s] & (c.home[s] != n)
    c.allowed[:] = lambda s: c.allowed[s] & (c.home[s] != n)


def _commit(c: HoldState, holder: Expr, removes: Expr) -> None:
    c.holder = holder
    c.can_commit[:] = False
    _drop_late_writes(c, lambda _: TRUE)
    _outdate_reads(c, lambda _: ~removes | c.lacks_rule(HoldWeakness.REMOVAL_KEEPS_OWNERS))


def write_is_sent(c: HoldState, n: Expr) -> None:
    c.when(c.phase[n] == "planned")
    c.phase[n] = "sent"
    c.written[:] = lambda s: ite(_is_granted_by(c, n, s), c.has_in_view(s) & (c.draft[n] == s), c.written[s])
    c.unanswered[:] = lambda s: c.unanswered[s] | _is_granted_by(c, n, s)


def write_is_confirmed(c: HoldState, n: Expr) -> None:
    c.when(c.can_commit[n])
    _end_transaction(c, n)
    _commit(c, c.draft[n], c.removes[n])
    is_granted = partial(_is_granted_by, c, n)
    c.written[:] = lambda s: ite(is_granted(s), (c.draft[n] == s) | c.allowed[s], c.written[s])
    c.unanswered[:] = lambda s: c.unanswered[s] & ~is_granted(s)
    c.outdated[:] = lambda s: c.outdated[s] | (c.permitted[s] & is_granted(s))
    c.permitted[:] = lambda s: c.permitted[s] & ~is_granted(s)


def write_fails(c: HoldState, n: Expr) -> None:
    _end_transaction(c, n)
    c.can_commit[n] = False


def write_gets_no_answer(c: HoldState, n: Expr, w: Expr) -> None:
    c.when(c.can_commit[n], ~c.late[w])
    write_fails(c, n)
    c.late[w] = True
    c.late_holder[w] = c.draft[n]
    c.late_removes[w] = c.removes[n]


def late_write_arrives(c: HoldState, w: Expr) -> None:
    c.when(c.late[w])
    _commit(c, c.late_holder[w], c.late_removes[w])


# --------------------------------------------------------------------------------------------------------- the proof


def list_hold_goals(c: HoldState) -> dict[str, Expr]:
    """Return what the exploration must reach, so that the property does not hold merely because nothing is used."""
    return {
        "use of a released hold": c.uses[1] & c.outdated[0],
        "use by permit alone": c.uses[0] & c.permitted[0] & ~c.written[0],
    }


def list_hold_invariants(c: HoldState) -> dict[str, Expr]:
    """Return what makes the property inductive."""

    def has_view(s: Expr) -> Expr:
        return any_of(c.read(name, [s]) for name in _VIEW_FIELDS)

    def is_releasing_on(n: Expr, s: Expr) -> Expr:
        return c.releasing[s] & _is_granted_by(c, n, s)

    def is_given_up(s: Expr) -> Expr:
        """Whether the service can get the hold again only through a write that ends each pending removal."""
        is_blind = c.unanswered[s] | ~c.has_written[c.home[s]]
        return c.has_ended(s) | ((c.owner[s] == "owned") & is_blind & ~c.written[s] & ~c.uses[s])

    def is_displaced(s: Expr, successor: Expr) -> Expr:
        return (c.holder == s) & (successor != s)

    def is_unsent(n: Expr) -> Expr:
        return (c.planner == n) | (c.can_commit[n] & (c.phase[n] == "planned"))

    def is_sent(n: Expr) -> Expr:
        return c.can_commit[n] & (c.phase[n] == "sent")

    return {
        "UserIsHolder": c.every(lambda s: implies(c.uses[s], (c.holder == s) & (c.owner[s] == "owned"))),
        "ViewIsTrue": c.every(lambda s: implies(c.has_in_view(s), c.holder == s)),
        "ViewHasPermit": c.every(lambda s: implies(has_view(s), c.has_permit(s))),
        "CurrentReadIsTrue": c.every(lambda n, s: implies(c.is_read_current[n] & (c.seen[n] == s), c.holder == s)),
        "ReleasedIsUnused": c.every(lambda s: implies(c.releasing[s], ~c.uses[s])),
        "PlannerIsIdle": c.every(lambda n: implies(c.planner == n, c.phase[n] == "idle")),
        "IdleCannotCommit": c.every(lambda n: implies(c.phase[n] == "idle", ~c.can_commit[n])),
        "AllowedIsDrafted": c.every(lambda s: implies(c.allowed[s], c.granted[s] & (c.draft[c.home[s]] == s))),
        "GrantIsInProgress": c.every(
            lambda s: implies(c.granted[s], (c.planner == c.home[s]) | (c.phase[c.home[s]] != "idle"))
        ),
        "RemovalIsConditional": c.every(
            lambda n, s: implies(c.can_commit[n] & is_displaced(s, c.draft[n]), c.removes[n])
        ),
        "DraftHasEvidence": c.every(
            lambda n, s: implies(is_unsent(n) & is_displaced(s, c.draft[n]), c.has_ended(s) | is_releasing_on(n, s))
        ),
        "SentRemovalIsSafe": c.every(lambda n, s: implies(is_sent(n) & is_displaced(s, c.draft[n]), is_given_up(s))),
        "LateRemovalIsSafe": c.every(
            lambda w, s: implies(c.late[w] & is_displaced(s, c.late_holder[w]), c.late_removes[w] & is_given_up(s))
        ),
    }
