"""The owner table in the interlock's model: an interlock reads the record, steps a draft of it, and writes that."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hacore.core.protocol.table import Action, Fact, Row, Table
from hacore.interlock import owner_table
from model_check.language.expr import FALSE, TRUE, Expr, ite
from model_check.language.model import ActionBody
from model_check.models.interlock.config import Event, Weakness
from model_check.models.interlock.fields import Interlock, InterlockModel, Record, drop_writes
from model_check.models.rows import UNKNOWN, TableSemantics, Truth, enabling_conditions, unknown_if

EVIDENCE = frozenset({owner_table.OWNER_FENCED, owner_table.OWNER_OFF})
"""The facts that make a write conditional on the lock of the record's node."""


def add_transactions(model: InterlockModel) -> None:
    """Add the steps that begin a transaction, and those that end one without an answer."""
    for event in (master_reads_record, node_reads_record, late_write_arrives, late_write_is_lost):
        model.event(event)


def add_decisions(model: InterlockModel, table: Table) -> None:
    """Add the rows that step the draft, and the ways in which its write may go."""
    with_evidence = TableSemantics("draft", "", _list_facts(model.state()))
    without_evidence = replace(with_evidence, false_facts=EVIDENCE)
    for rows in table.by_state.values():
        fires_without = enabling_conditions(rows, without_evidence.truth_of)
        fires_with = enabling_conditions(rows, with_evidence.truth_of)
        for row in rows:
            model.add_action(row.id, partial(_step, row, fires_without[row.id]), row=row.id)
            if not EVIDENCE.isdisjoint(row.guard.facts()):
                step = partial(_step_on_evidence, row, fires_with[row.id])
                model.add_action(f"{row.id} (with evidence)", step, row=row.id)
    for event in (master_writes, write_is_confirmed, read_is_confirmed, write_is_refused, write_gets_no_answer):
        model.event(event)


# ------------------------------------------------------------------------------------------------------------ the read


def _begin_draft(c: Interlock) -> None:
    c.stage = "stepping"
    c.draft = c.owner
    c.draft_home = c.home
    c.draft_target = c.target


def master_reads_record(c: Interlock) -> None:
    _begin_draft(c)


def node_reads_record(c: Interlock, n: Expr) -> None:
    c.when(c.call[n] == "none")
    _begin_draft(c)
    c.writer = n
    is_target = FALSE if c.lacks_rule(Weakness.TARGET_NOT_AT_RISK) else c.target == n
    is_reserved = (c.owner == "absent") & c.managed & (c.configured == n)
    is_named = is_reserved | (c.stored.has_node & ((c.home == n) | is_target))
    is_current = c.view[n] == "current"
    c.at_risk[n] = ite(is_current, c.at_risk[n], is_named)
    c.view[n] = ite(is_current, c.view[n], "uncertain")


# ------------------------------------------------------------------------------------------------------------ the rows


def _list_facts(c: Interlock) -> dict[Fact, Truth]:
    """Return the facts about the draft. An interlock may lack any evidence, so that can only be possibly true."""
    draft = c.drafted
    n = draft.home
    is_mine = draft.has_node & (c.writer == n)
    has_stayed = draft.is_new | (~c.delivered & c.moving[n].is_none())
    return {
        owner_table.UNMANAGED: ~c.managed,
        owner_table.COUNTING: TRUE,
        owner_table.MINE: is_mine,
        owner_table.MOVING: ~draft.target.is_none(),
        owner_table.OWNER_FENCED: unknown_if(c.lock_state[n] == "fencing"),
        owner_table.GUARDING: unknown_if(~c.writer.is_none() & (c.lease[c.writer] == "guarding")),
        owner_table.OWNER_OFF: unknown_if(c.owner_off & ~draft.is_new),
        owner_table.ENDED_HERE: unknown_if(is_mine & c.ended[n] & ~draft.is_new),
        owner_table.STAYED_HERE: unknown_if(has_stayed),
        owner_table.RUN_WANTED: UNKNOWN,
        owner_table.PLACE_WANTED: unknown_if(c.writer.is_none()),
        owner_table.MOVE_WANTED: unknown_if(c.has(Event.MOVE, n)),
        owner_table.CLOSE_WANTED: unknown_if(c.has(Event.FREEZE, n)),
    }


def _bring_to(c: Interlock, n: Expr) -> None:
    c.draft_home = n
    c.draft_target = None
    c.draft_is_new = True


def _reserve(c: Interlock) -> None:
    _bring_to(c, c.configured)


def _take(c: Interlock, n: Expr) -> None:
    c.when(c.writer == n)
    _bring_to(c, n)


def _pass_to_target(c: Interlock, k: Expr) -> None:
    c.when(c.draft_target == k)
    _bring_to(c, k)


def _offer(c: Interlock, k: Expr) -> None:
    c.when((k != c.draft_home) | c.has(Event.NONSENSE))
    c.draft_target = k


def _withdraw(c: Interlock) -> None:
    c.draft_target = None


CHANGES: dict[Action, ActionBody] = {
    owner_table.RESERVE: _reserve,
    owner_table.TAKE_RECORD: _take,
    owner_table.PLACE: _bring_to,
    owner_table.PASS_TO_TARGET: _pass_to_target,
    owner_table.OFFER: _offer,
    owner_table.WITHDRAW_OFFER: _withdraw,
}
ALLOWANCES = {owner_table.ALLOW_START: "start", owner_table.ALLOW_MOVE: "move"}


def _step(row: Row, fires: Expr, c: Interlock) -> None:
    """Take one step with the draft. The first row that leaves it unchanged is the last one."""
    c.when(c.stage == "stepping", c.draft == row.state, fires)
    changes = [CHANGES[action] for action in row.do if action in CHANGES]
    for change in changes:
        c.apply(change)
    if row.target != row.state:
        c.draft = row.target
        if row.target in ("absent", "free") and not changes:
            c.draft_target = None
    elif not changes:
        c.stage = "decided"
        for action in row.do:
            if action in ALLOWANCES:
                c.draft_allows = ALLOWANCES[action]


def _step_on_evidence(row: Row, fires: Expr, c: Interlock) -> None:
    c.when((c.lock_state[c.draft_home] == "fencing") | c.owner_off)
    _step(row, fires, c)
    c.draft_evidence[c.draft_home] = True


# ----------------------------------------------------------------------------------------------------------- the write


def _end_draft(c: Interlock, writer: Expr | None) -> None:
    c.when(c.stage == "decided", c.writer == writer)
    c.stage = "idle"
    c.writer = None
    c.draft = "absent"
    c.draft_home = 0
    c.draft_target = None
    c.draft_is_new = False
    c.draft_evidence[:] = False
    c.draft_allows = "nothing"


def _commit(c: Interlock, record: Record) -> Expr:
    """Store the record, and return whether it has kept its node and its stamp."""
    has_stayed = record.has_node & ~record.is_new
    c.owner = record.state
    c.home = record.home
    c.target = record.target
    c.delivered = c.delivered & has_stayed
    c.owner_off = c.owner_off & has_stayed
    c.ended[:] = lambda n: c.ended[n] & has_stayed
    drop_writes(c, lambda _: TRUE)
    return has_stayed


def _is_still_at_risk(c: Interlock, n: Expr, has_stayed: Expr) -> Expr:
    """Return whether the service is at risk on a node after the write of another one."""
    # A node that has missed the departure of its record may still rely on ``ended``, which the model clears.
    return c.at_risk[n] & has_stayed


def _get_allowed_target(c: Interlock) -> Expr:
    return ite(c.draft_allows == "move", c.draft_target, None)


def _allow_draft(c: Interlock, n: Expr) -> None:
    c.may_start[n] = c.draft_allows == "start"
    c.may_move[n] = _get_allowed_target(c)


def _prepare_write(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.LATE_RECORD, n))
    _end_draft(c, n)
    c.may_start[n] = c.may_start[n] & (c.draft_allows == "start")
    c.may_move[n] = ite(c.may_move[n] == _get_allowed_target(c), c.may_move[n], None)
    c.at_risk[n] = c.at_risk[n] | c.drafted.is_guarded_on(n)


def master_writes(c: Interlock) -> None:
    _end_draft(c, None)
    has_stayed = _commit(c, c.drafted)
    c.at_risk[:] = lambda k: _is_still_at_risk(c, k, has_stayed)


def write_is_confirmed(c: Interlock, n: Expr) -> None:
    _end_draft(c, n)
    has_stayed = _commit(c, c.drafted)
    _allow_draft(c, n)
    c.view[n] = "current"
    c.at_risk[:] = lambda k: ite(k == n, c.drafted.is_guarded_on(n), _is_still_at_risk(c, k, has_stayed))


def read_is_confirmed(c: Interlock, n: Expr) -> None:
    c.when(c.view[n] == "current", c.draft == c.owner, c.draft_target == c.target, ~c.draft_is_new)
    _end_draft(c, n)
    _allow_draft(c, n)
    c.at_risk[n] = c.drafted.is_guarded_on(n)


def write_is_refused(c: Interlock, n: Expr) -> None:
    _prepare_write(c, n)


def write_gets_no_answer(c: Interlock, n: Expr, w: Expr) -> None:
    c.when(c.sender[w].is_none())
    _prepare_write(c, n)
    c.view[n] = "uncertain"
    c.sender[w] = n
    c.sent[w] = c.draft
    c.sent_home[w] = c.draft_home
    c.sent_target[w] = c.draft_target
    c.sent_is_new[w] = c.draft_is_new
    c.sent_evidence[w, :] = lambda k: c.draft_evidence[k]


def late_write_arrives(c: Interlock, w: Expr) -> None:
    c.when(~c.sender[w].is_none())
    has_stayed = _commit(c, c.get_sent(w))
    c.at_risk[:] = lambda k: _is_still_at_risk(c, k, has_stayed | (c.sender[w] == k))


def late_write_is_lost(c: Interlock, w: Expr) -> None:
    c.when(~c.sender[w].is_none())
    drop_writes(c, lambda other: other == w)
