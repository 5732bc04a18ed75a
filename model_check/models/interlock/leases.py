"""The tables lease and lock in the interlock's model, with the multiplexer, kills, and the peers."""

from __future__ import annotations

from collections.abc import Callable

from hacore.core.protocol.table import Table
from hacore.interlock import lease_table, lock_table
from model_check.language.expr import TIMER_OFF, Expr, has_passed, implies, is_ahead, ite, lift, now_plus, postpone
from model_check.language.model import ActionBody, Context
from model_check.models.interlock.config import Event, Weakness
from model_check.models.interlock.fields import (
    Interlock,
    InterlockModel,
    allow_nothing,
    close_request,
    close_watchdog,
    drop_writes,
    forget_lock,
    has_predecessor_ended,
)
from model_check.models.rows import UNKNOWN, TableSemantics, ThreeValued, add_rows, unknown_if

ANSWERS = {
    lease_table.NOTHING_INHERITED: "nothing_inherited",
    lease_table.DEADLINE_INHERITED: "inherited",
    lease_table.DEADLINE_FED: "fed",
    lease_table.KILL_VERIFIED: "killed",
}
"""The value of the field ``call`` while each fact holds. A call that is refused changes nothing, so it is no step."""


def add_leases(model: InterlockModel, lease: Table, lock: Table) -> None:
    """Add the rows of both tables, and the steps of multiplexers, peers and late writes."""
    add_rows(model, _build_lease_semantics(model.state()), lease)
    # The next state of a lock is that of the document, once its write takes effect.
    in_place = lock.replace_rows({row.id: lock.copy_row(row.id, target=row.state) for row in lock.rows})
    add_rows(model, _build_lock_semantics(model.state()), in_place)
    late_steps = (answer_is_handled, watchdog_closes, late_renewal_arrives, release_arrives)
    for event in (*late_steps, peers_are_asked, peer_agrees, peer_joins_or_leaves):
        model.event(event)


def _is_asked(c: Interlock, n: Expr, event: Event | None = None) -> ThreeValued:
    """Return the meaning of a request of the LRM: it may come whenever no other one is being handled."""
    return unknown_if((c.call[n] == "none") & (True if event is None else c.has(event, n)))


# ---------------------------------------------------------------------------------------------------- the lease table


def _build_lease_semantics(c: Interlock) -> TableSemantics:
    n = c.symbol("n")
    have_all_agreed = c.every(lambda p: implies(c.needs[n, p], c.has_agreed[n, p]))
    return TableSemantics(
        state_field="lease",
        params="n",
        facts={
            lease_table.OPEN_ASKED: _is_asked(c, n),
            lease_table.RESUME_ASKED: _is_asked(c, n, Event.RESTART),
            lease_table.FEED_ASKED: _is_asked(c, n),
            lease_table.EXTENSION_ASKED: _is_asked(c, n, Event.EXTEND),
            lease_table.KILL_ASKED: _is_asked(c, n, Event.KILL),
            lease_table.CLOSE_ASKED: _is_asked(c, n, Event.CLOSE),
            **{fact: c.call[n] == answer for fact, answer in ANSWERS.items()},
            lease_table.PREDECESSOR_ENDED: unknown_if(has_predecessor_ended(c, n)),
            lease_table.LOCK_RENEWED: unknown_if(c.renewed[n]),
            lease_table.ALL_AGREED: unknown_if(c.renewed[n] & have_all_agreed),
            lease_table.NOTHING_AT_RISK: unknown_if((c.view[n] == "current") & (~c.at_risk[n] | c.ended[n])),
        },
        effects={
            lease_table.SEND_OPEN: _open,
            lease_table.SEND_RESUME: _resume,
            lease_table.SEND_FEED: _feed,
            lease_table.SEND_EXTENSION: _extend,
            lease_table.SEND_CLOSE: _close,
            lease_table.KILL_ALL: {"": _kill, "(spares the service)": _kill_others, "(half done)": _kill_partly},
        },
        on_enter=_enter_lease_state,
    )


def _enter_lease_state(c: Context, state: str, n: Expr) -> str:
    if state != "guarding":
        allow_nothing(c, n)
    return state


def _open(c: Interlock, n: Expr) -> None:
    c.when(~c.watchdog_open[n])
    c.watchdog_open[n] = True
    c.ends_at[n] = postpone(now_plus(c.model.watchdog_s), c.model.reset_s)
    c.call[n] = "nothing_inherited"


def _resume(c: Interlock, n: Expr) -> None:
    c.call[n] = ite(c.watchdog_open[n], lift("inherited", c.call[n].type), "nothing_inherited")


def _move_deadline(c: Interlock, n: Expr, deadline: Expr) -> None:
    c.when(c.watchdog_open[n], is_ahead(c.ends_at[n], c.model.reset_s), is_ahead(deadline))
    c.ends_at[n] = postpone(deadline, c.model.reset_s)


def _feed(c: Interlock, n: Expr) -> None:
    # Without a confirmed lock, nothing limits the deadline that a wrong table would send.
    _move_deadline(c, n, ite(c.renewed[n], c.due[n], now_plus(c.model.watchdog_s)))
    c.call[n] = "fed"


def _extend(c: Interlock, n: Expr) -> None:
    _move_deadline(c, n, c.asked_due[n])
    close_request(c, n)


def _close(c: Interlock, n: Expr) -> None:
    forget_lock(c, n)
    c.call[n] = "closing"


def _end_permits(c: Interlock, n: Expr, is_verified: Expr) -> None:
    c.permit[n] = False
    c.call[n] = ite(is_verified & (c.view[n] != "unread"), "killed", c.call[n])


def _kill(c: Interlock, n: Expr) -> None:
    is_final = ~c.stray_writes[n] if c.lacks_rule(Weakness.KILL_DESPITE_ORPHAN) else has_predecessor_ended(c, n)
    _end_permits(c, n, is_final)
    c.running[n] = False
    c.unflushed[n] = False
    c.moving[n] = None


def _kill_others(c: Interlock, n: Expr) -> None:
    _end_permits(c, n, ~c.at_risk[n])


def _kill_partly(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.WRITES, n))
    c.stray_writes[n] = c.stray_writes[n] | c.running[n] | c.unflushed[n]
    c.running[n] = False
    c.unflushed[n] = False


def answer_is_handled(c: Interlock, n: Expr) -> None:
    """The answer has taken its step, or it is lost."""
    c.when(c.call[n] != "none")
    c.call[n] = "none"


def watchdog_closes(c: Interlock, n: Expr) -> None:
    c.when(c.call[n] == "closing")
    close_watchdog(c, n)
    c.call[n] = "none"


# ----------------------------------------------------------------------------------------------------- the lock table


def _build_lock_semantics(c: Interlock) -> TableSemantics:
    n = c.symbol("n")
    has_expired = c.some(lambda p: c.lists[n, p] & has_passed(c.expires_at[n, p]))
    return TableSemantics(
        state_field="lock_state",
        params="n",
        facts={
            lock_table.HOLD_ASKED: _is_asked(c, n),
            lock_table.RELEASE_ASKED: _is_asked(c, n, Event.RELEASE),
            lock_table.FENCING_ASKED: unknown_if(c.has(Event.FENCE, n)),
            lock_table.UNFENCING_ASKED: unknown_if(c.has(Event.FENCE, n)),
            lock_table.HELD_BY_NODE: UNKNOWN,
            lock_table.LEASE_CLEAR: unknown_if(c.lease[n] == "clear"),
            lock_table.LEASE_EXPIRED: unknown_if(has_expired),
            lock_table.OFF_SINCE_WRITE: unknown_if(c.was_off[n]),
        },
        effects={
            lock_table.WRITE_HELD: {"": _renew, "(late)": _send_renewal},
            lock_table.WRITE_RELEASED: _send_release,
            lock_table.WRITE_FENCING: _make_write("fencing"),
            lock_table.WRITE_UNFENCED: _make_write("free"),
        },
    )


def _write_lock(c: Interlock, n: Expr, state: str) -> None:
    c.lock_state[n] = state
    c.was_off[n] = False
    c.late_hold[n] = False
    c.late_release[n] = False
    drop_writes(c, lambda w: (c.sender[w] == n) | c.sent_evidence[w, n])


def _make_write(state: str) -> ActionBody:
    """Return the write of a lock that its node does not hold."""

    def write(c: Interlock, n: Expr) -> None:
        _write_lock(c, n, state)
        c.lists[n, :] = False
        c.expires_at[n, :] = TIMER_OFF

    return write


def _write_held(c: Interlock, n: Expr, is_listed: Callable[[Expr], Expr]) -> None:
    _write_lock(c, n, "held")
    c.lists[n, :] = is_listed
    c.expires_at[n, :] = now_plus(c.model.lock_ttl_s)
    c.owner_off = c.owner_off & (c.home != n)


def _renew(c: Interlock, n: Expr) -> None:
    _write_held(c, n, lambda p: c.is_peer[p])
    c.needs[n, :] = lambda p: c.is_peer[p]
    c.renewed[n] = True
    c.due[n] = now_plus(c.model.watchdog_s)


def _send_renewal(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.LATE_LOCK, n))
    c.late_hold[n] = True
    c.needs[n, :] = lambda p: c.needs[n, p] | c.is_peer[p]


def _send_release(c: Interlock, n: Expr) -> None:
    forget_lock(c, n)
    c.late_release[n] = True


def late_renewal_arrives(c: Interlock, n: Expr) -> None:
    """Peers change at any time, so this lists any of those that an unanswered renewal has."""
    c.when(c.late_hold[n])
    _write_held(c, n, lambda p: c.needs[n, p] & c.is_peer[p])


def release_arrives(c: Interlock, n: Expr) -> None:
    c.when(c.late_release[n])
    _make_write("free")(c, n)


# ---------------------------------------------------------------------------------------------------------- the peers


def peers_are_asked(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.EXTEND, n), (c.lease[n] == "guarding") | c.has(Event.NONSENSE, n))
    c.asked_due[n] = now_plus(c.model.watchdog_s)
    c.has_agreed[n, :] = False


def peer_agrees(c: Interlock, n: Expr, p: Expr) -> None:
    """A count that has ended is not restarted, because a master may already rely on it."""
    c.when(is_ahead(c.asked_due[n]))
    c.has_agreed[n, p] = True
    c.expires_at[n, p] = ite(has_passed(c.expires_at[n, p]), c.expires_at[n, p], now_plus(c.model.lock_ttl_s))


def peer_joins_or_leaves(c: Interlock, p: Expr) -> None:
    c.when(c.has(Event.JOIN))
    c.is_peer[p] = ~c.is_peer[p]
