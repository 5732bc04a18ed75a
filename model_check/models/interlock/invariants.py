"""What is proved of the interlock, what makes that inductive, and what its configurations must reach."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from hacore.core.protocol.properties import FENCE_BEFORE_RECOVER, NO_LATE_WRITE, SINGLE_OWNER
from model_check.language.expr import (
    FALSE,
    TRUE,
    Expr,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    lift,
    now_plus,
    postpone,
)
from model_check.models.interlock.fields import Interlock, Record, is_in_use, is_present


def list_properties(c: Interlock) -> dict[str, Expr]:
    """Return the safety properties. A transaction may free a record and take it, so ``free`` alone would not do."""

    def may_run(n: Expr) -> Expr:
        return c.running[n] | c.permit[n] | c.orphan[n]

    def has_left(n: Expr) -> Expr:
        return (c.owner == "free") | (c.stored.has_node & (c.home != n) & (c.target != n))

    def may_write(n: Expr) -> Expr:
        return c.unflushed[n] | c.stray_writes[n]

    return {
        SINGLE_OWNER.name: c.every(lambda n, k: implies(c.running[n] & c.running[k], n == k)),
        FENCE_BEFORE_RECOVER.name: c.every(lambda n: implies(has_left(n), ~may_run(n))),
        NO_LATE_WRITE.name: c.every(lambda n, k: implies(may_write(n), ~has_left(n) & implies(may_run(k), n == k))),
    }


def list_goals(c: Interlock) -> dict[str, Expr]:
    """Return what a configuration may have to reach, so that its properties do not hold merely by its idleness."""
    is_frozen_and_running = (c.owner == "frozen") & c.running[0]
    is_left_alone = ~c.watchdog_open[0] & (c.lock_state[0] == "free")
    is_extended = is_ahead(c.ends_at[0], c.model.reset_s) & has_passed(c.due[0])
    return {
        "failover": c.some(lambda n: (n != 0) & c.running[n]) & (c.lock_state[0] == "fencing"),
        "live move": c.some(lambda n: (n != 0) & c.running[n]) & c.delivered & c.drafted.is_guarded_on(c.target),
        "freeze": is_frozen_and_running & is_left_alone,
        "recovery after a power-off": (c.owner == "frozen") & c.owner_off & (c.draft == "free"),
        "adoption": (c.owner == "absent") & c.running[0] & c.drafted.is_guarded_on(c.configured),
        "extension": c.running[0] & is_extended,
    }


class Version(NamedTuple):
    """A record that is stored or may become so, with its origin."""

    record: Record
    writer: Expr
    """None for the stored record, and for the draft of a master."""
    has_evidence: Callable[[Expr], Expr]
    is_sent: Expr
    """Whether the writer has adjusted its memory to this version."""

    def binds(self, n: Expr) -> Expr:
        """Return whether the memory of the node must agree with this version."""
        return self.is_sent | (self.writer != n)


def list_auxiliary_invariants(c: Interlock) -> dict[str, Expr]:
    """Return what makes the properties inductive."""
    return _list_lease_invariants(c) | _list_node_invariants(c) | _list_record_invariants(c)


def _ends_before_fencing(c: Interlock, n: Expr) -> Expr:
    """Return whether the watchdog ends the node before a master can take its lock."""
    is_in_time = c.every(lambda p: implies(c.lists[n, p], is_no_later(c.ends_at[n], c.expires_at[n, p])))
    return c.watchdog_open[n] & (c.lock_state[n] == "held") & ~c.late_release[n] & ~c.was_off[n] & is_in_time


def _list_lease_invariants(c: Interlock) -> dict[str, Expr]:
    latest = now_plus(c.model.watchdog_s)

    def is_covered(n: Expr, p: Expr, deadline: Expr) -> Expr:
        return is_no_later(postpone(deadline, c.model.reset_s), c.expires_at[n, p])

    def is_fed(n: Expr) -> Expr:
        return (c.lease[n] == "guarding") | (c.call[n] == "fed")

    def is_counting(n: Expr, p: Expr) -> Expr:
        return c.lists[n, p] & ~has_passed(c.expires_at[n, p])

    def is_reset_near(n: Expr) -> Expr:
        return ~has_passed(c.ends_at[n]) & is_no_later(c.ends_at[n], postpone(latest, c.model.reset_s))

    return {
        "DeadlinesAreNear": c.every(lambda n: is_no_later(c.due[n], latest) & is_no_later(c.asked_due[n], latest)),
        "ResetIsNear": c.every(lambda n: implies(c.watchdog_open[n], is_reset_near(n))),
        "RenewalIsLatest": c.every(
            lambda n: implies(c.renewed[n], ~c.late_release[n] & ~c.was_off[n] & ~(c.owner_off & (c.home == n)))
        ),
        "RenewalHoldsLock": c.every(lambda n: implies(c.renewed[n] & is_ahead(c.due[n]), c.lock_state[n] == "held")),
        "RenewalIsCovered": c.every(lambda n, p: implies(c.renewed[n] & c.lists[n, p], is_covered(n, p, c.due[n]))),
        "ListedAreNeeded": c.every(lambda n, p: implies(c.lists[n, p], c.needs[n, p])),
        "AgreementIsCovered": c.every(
            lambda n, p: implies(c.has_agreed[n, p] & is_counting(n, p), is_covered(n, p, c.asked_due[n]))
        ),
        "FedEndsInTime": c.every(lambda n: implies(is_fed(n), c.renewed[n] & _ends_before_fencing(c, n))),
        "ClosingIsClear": c.every(lambda n: implies(c.call[n] == "closing", c.lease[n] == "clear")),
        "GuardingAwaitsNoClearance": c.every(
            lambda n: implies(c.lease[n] == "guarding", ~c.call[n].isin("nothing_inherited", "killed"))
        ),
    }


def _list_node_invariants(c: Interlock) -> dict[str, Expr]:
    def allows(n: Expr) -> Expr:
        return c.may_start[n] | ~c.may_move[n].is_none()

    is_idle = c.stage == "idle"
    is_writer_guarding = c.drafted.is_guarded_on(c.writer) & (c.lease[c.writer] == "guarding")
    is_start_drafted = c.draft_allows == "start"
    return {
        "OnePlace": c.every(lambda n, k: implies(is_present(c, n) & is_present(c, k), n == k)),
        "OnlyGuardsAllow": c.every(
            lambda n: implies(allows(n), (c.lease[n] == "guarding") & (c.view[n] != "unread") & c.at_risk[n])
        ),
        "MoveExcludesStart": c.every(lambda n: implies(~c.moving[n].is_none(), ~c.permit[n] & ~c.orphan[n])),
        "EndIsTrue": c.every(lambda n: implies(c.ended[n], c.stored.has_node & (c.home == n) & ~is_in_use(c, n))),
        "OffIsTrue": implies(c.owner_off, c.stored.has_node & ~is_in_use(c, c.home)),
        "DeliveryHasTarget": implies(c.delivered, c.stored.has_node & ~c.target.is_none() & (c.target != c.home)),
        "CurrentHasNoLateWrite": c.every(lambda n, w: implies(c.sender[w] == n, c.view[n] != "current")),
        "IdleHasNoDraft": implies(is_idle, c.writer.is_none() & ~c.draft_is_new),
        "WriterHasRead": c.every(lambda n: implies(c.writer == n, (c.view[n] != "unread") & (c.call[n] == "none"))),
        "DraftAllowsGuards": implies(
            c.draft_allows != "nothing",
            (c.stage == "decided") & is_writer_guarding & (is_start_drafted == c.draft_target.is_none()),
        ),
    }


def _list_record_invariants(c: Interlock) -> dict[str, Expr]:
    """Return the invariants that hold for each version of the record, because each may be the next stored one."""
    stored = Version(c.stored, lift(None, c.writer.type), lambda _: FALSE, TRUE)
    drafted = Version(c.drafted, c.writer, lambda n: c.draft_evidence[n], FALSE)

    def get_sent(w: Expr) -> Version:
        return Version(c.get_sent(w), c.sender[w], lambda n: c.sent_evidence[w, n], TRUE)

    invariants = {}
    for name, holds in VERSION_INVARIANTS.items():
        invariants[f"Stored{name}"] = c.every(lambda n, holds=holds: holds(c, stored, n))
        invariants[f"Draft{name}"] = c.every(lambda n, holds=holds: implies(c.stage != "idle", holds(c, drafted, n)))
        invariants[f"Sent{name}"] = c.every(
            lambda n, w, holds=holds: implies(~c.sender[w].is_none(), holds(c, get_sent(w), n))
        )
    return invariants


def _names_place(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that the service is present only on the record's node, or after a delivery on its target."""
    record = version.record
    is_delivered = c.delivered & ~record.is_new
    is_named = (is_delivered & (record.target == n)) | (~is_delivered & (record.home == n))
    is_configured = (record.state == "absent") & (~c.managed | (c.configured == n))
    return implies(is_present(c, n), is_configured | (record.has_node & is_named))


def _names_move(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that a move that may still succeed is recorded, unless operators have the service."""
    record = version.record
    is_recorded = record.has_node & (record.home == n) & (record.target == c.moving[n])
    return implies(~c.moving[n].is_none(), is_recorded | ((record.state == "absent") & ~c.managed))


def _backs_allowance(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that a node gives permits only for a record that is guarded there, and has the right target."""
    record = version.record
    backs_start = implies(c.may_start[n], record.is_guarded_on(n) & record.target.is_none())
    backs_move = implies(~c.may_move[n].is_none(), record.is_guarded_on(n) & (record.target == c.may_move[n]))
    return implies(version.binds(n), backs_start & backs_move)


def _is_guarded(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that a guarded service ends before its node can be fenced, and no process there may close the watchdog."""
    may_close = (c.lease[n] == "clear") | c.call[n].isin("nothing_inherited", "killed")
    is_noted = implies(version.binds(n) & (c.view[n] != "unread"), c.at_risk[n])
    is_used = version.record.is_guarded_on(n) & is_in_use(c, n)
    return implies(is_used, _ends_before_fencing(c, n) & ~may_close & is_noted)


def _follows_stored(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that others guard a record only when they place it, and take it away only on evidence."""
    record = version.record
    is_same = (record.state == c.owner) & (record.home == c.home) & (record.target == c.target) & ~record.is_new
    is_ended = version.has_evidence(n) & ((c.lock_state[n] == "fencing") | c.owner_off)
    keeps_guarded = implies(c.stored.is_guarded_on(n), is_same | is_ended)
    is_placed = record.is_new & ~is_in_use(c, n)
    return implies(version.writer != n, keeps_guarded & implies(record.is_guarded_on(n), is_same | is_placed))


def _keeps_stamp(c: Interlock, version: Version, n: Expr) -> Expr:
    """Return that a stamp stays with its node and a delivered target, and changes only if no move can deliver."""
    record = version.record
    is_kept = c.stored.has_node & (record.home == c.home) & implies(c.delivered, record.target == c.target)
    is_sending = ~c.moving[n].is_none() | ~c.may_move[n].is_none()
    return (
        implies(record.has_node & ~record.is_new, is_kept)
        & implies(record.is_new & is_sending, ~is_present(c, n))
        & implies(record.is_new & ~version.is_sent, c.moving[n].is_none())
    )


def _follows_configuration(c: Interlock, version: Version, _: Expr) -> Expr:
    """Return that a record appears only while the service is managed, and vanishes only while it is not."""
    record = version.record
    is_absent = record.state == "absent"
    return (
        implies((c.owner == "absent") & (~is_absent | record.is_new), c.managed)
        & implies((c.owner != "absent") & is_absent, ~c.managed)
        & implies(~record.has_node, record.target.is_none())
    )


VERSION_INVARIANTS: dict[str, Callable[[Interlock, Version, Expr], Expr]] = {
    "NamesPlace": _names_place,
    "NamesMove": _names_move,
    "BacksAllowance": _backs_allowance,
    "IsGuarded": _is_guarded,
    "FollowsStored": _follows_stored,
    "KeepsStamp": _keeps_stamp,
    "FollowsConfiguration": _follows_configuration,
}
