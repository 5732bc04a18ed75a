"""The meaning of the CRM table's facts and actions in the cluster model.

The manager lock needs no timing: any CRM may take it at any moment, because the fencing token alone makes the store
reject the writes of a deposed master. A decision that a master has not written yet is its plan
(:mod:`model_check.models.master_plans`).

A node that is off may boot at any moment, even right after it was verified to be off. That includes each power-on,
however late, so ``POWER_ON`` needs no effect. :mod:`model_check.models.outlets` checks that it cannot falsify an "off".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from hacore.core.protocol.table import Action, Row
from hacore.core.protocol.tables import GRANTED, RESTART_REQUESTED, SHUTDOWN_REQUESTED
from hacore.core.protocol.tables import crm_table as protocol
from model_check.language.expr import FALSE, TIMER_OFF, TRUE, Expr
from model_check.language.model import ActionBody
from model_check.models import fault_episodes, leases
from model_check.models.fields import Cluster
from model_check.models.master_plans import (
    invalidate_late_release,
    list_decisions,
    list_planned_rows,
    perform,
    write_plan,
)
from model_check.models.meaning_rows import FAILURE, can_fail, require_failures
from model_check.models.rows import UNKNOWN, TableSemantics, assign, do_nothing, unknown_if

UNTRACKED_FACTS = (
    protocol.ELIGIBLE,
    protocol.CHANGES_NEEDED,
    protocol.FENCE_LOCK_DUE,
    protocol.REQUESTER_MARKED,
    protocol.REQUESTER_ISOLATED,
)
EXIT_FACTS = (protocol.DEPARTURE_PENDING, RESTART_REQUESTED, SHUTDOWN_REQUESTED)


def build_semantics(c: Cluster, plans: Mapping[str, TableSemantics]) -> TableSemantics:
    """``plans``: the meaning of the tables whose rows a master decides."""
    m, refuse = c.symbol("m"), assign("granted", False, "m")
    return TableSemantics(
        state_field="crm",
        params="m",
        facts={
            **dict.fromkeys(UNTRACKED_FACTS, UNKNOWN),
            **dict.fromkeys(EXIT_FACTS, unknown_if(c.has("crm_exits"))),
            protocol.RETIRE_DUE: unknown_if(c.has("master_idle")),
            protocol.POWERED_OFF: unknown_if(c.has("power_fencing")),
            protocol.POWER_OFF_DUE: unknown_if(c.has("power_fencing")),
            protocol.POWER_ON_DUE: unknown_if(c.has("power_fencing")),
            protocol.LOCK_EXPIRED: fault_episodes.manager_lock_available(c, m),
            GRANTED: c.granted[m],
            protocol.MANAGER_LOCK_SEEN: True,
            protocol.TOKEN_CURRENT: c.token_current[m],
            protocol.BASIS_CURRENT: c.documents_unchanged[m] & c.seen_lock_unchanged[m],
            protocol.MARK_WRITTEN: c.documents_unchanged[m],
            protocol.AGENT_LOCK_SEEN: c.seen_lock_unchanged[m],
            protocol.LOCK_UNTOUCHED: c.some(lambda n: (c.plan_node[m] == n) & c.lock_untouched[m, n]),
        },
        effects={
            protocol.CHOOSE_CHANGES: dict(list_decisions(c, plans)),
            protocol.CHOOSE_NODE_TO_FENCE: _choose_node_to_fence,
            protocol.CHOOSE_NODE_POWERED_OFF: _choose_node_powered_off,
            protocol.CHOOSE_NODE_TO_POWER_OFF: _choose_node_to_power_off,
            protocol.FORGET_MASTER_STATE: _forget_plan,
            protocol.TAKE_MANAGER_LOCK: {"": _take, "(refused)": refuse},
            protocol.RENEW_MANAGER_LOCK: {"": assign("granted", True, "m"), "(refused)": refuse},
            protocol.RELEASE_MANAGER_LOCK: {"": _release, "(refused)": refuse},
            protocol.WRITE_CHANGES: dict(_list_write_outcomes(c, plans)),
            protocol.POWER_OFF: _power_off,
            protocol.POWER_ON: do_nothing,
            protocol.TAKE_AGENT_LOCK: {
                "": _take_agent_lock,
                "(unanswered)": partial(_take_agent_lock, is_answered=False),
                "(refused)": _refuse_agent_lock,
            },
        },
        call_conditions=(TRUE, FALSE if c.config.fault_episodes else TRUE),
        answer_resets={GRANTED: refuse},
        false_facts=c.config.false_facts,
    )


def _choose_node_to_fence(c: Cluster, m: Expr, n: Expr) -> None:
    c.when(c.node_state[n] == "fence", c.lock[n] != "fencing")
    c.when((c.lock[n] == "free") | leases.has_expired(c, m, n))
    c.plan_node[m] = n
    c.documents_unchanged[m] = c.seen_lock_unchanged[m] = True


def _choose_node_powered_off(c: Cluster, m: Expr, n: Expr) -> None:
    c.when(c.node_state[n] == "fence", c.lock[n] != "fencing", c.power_off[m, n] == "verified")
    c.plan_node[m] = n
    c.documents_unchanged[m] = True


def _choose_node_to_power_off(c: Cluster, m: Expr, n: Expr) -> None:
    is_marked = (c.node_state[n] == "fence") & (c.lock[n] == "lrm")
    has_unguarded = c.some(lambda s: (c.node_of[s] == n) & ((c.state[s] == "freeze") | c.followed[s]))
    c.when(is_marked | has_unguarded, (c.power_off[m, n] == "none") | ~c.lock_untouched[m, n])
    c.plan_node[m] = n
    c.power_off[m, n] = "none"
    c.lock_untouched[m, n] = True


def _take(c: Cluster, m: Expr) -> None:
    c.token_current[:] = lambda j: j == m
    c.manager_lock_owner = m
    c.granted[m] = True


def _release(c: Cluster, m: Expr) -> None:
    c.token_current[:] = False
    c.manager_lock_owner = None
    end_plan(c, m)


def _list_write_outcomes(c: Cluster, plans: Mapping[str, TableSemantics]) -> Iterator[tuple[str, ActionBody]]:
    for name, semantics in plans.items():
        for row in list_planned_rows(semantics, c.model.tables[name].rows):
            yield row.id, partial(_write, row, row.do)
            if c.has("unanswered"):
                yield f"{row.id} (unanswered)", partial(_write, row, row.do, is_answered=False)
            if row.effect in semantics.effects:  # a mechanism's action, which is no part of the transaction
                yield f"{row.id} (refused)", partial(_refuse_write_after_effect, row, row.effect)
                if can_fail(c, row.effect):
                    yield f"{row.id} {FAILURE}", partial(_write_without_effect, row)
    yield "(refused)", _refuse_write


def _write(row: Row, actions: Iterable[Action], c: Cluster, m: Expr, is_answered: bool = True) -> None:
    write_plan(c, m, row)
    perform(c, m, row, actions)
    c.documents_unchanged[:] = False  # so the store rejects the writes that other CRMs have planned
    c.stale_write = c.stale_write | ~c.token_current[m]
    _clear_plan(c, m)
    c.granted[m] = is_answered


def _write_without_effect(row: Row, c: Cluster, m: Expr) -> None:
    require_failures(c)
    _write(row, [action for action in row.do if action != row.effect], c, m)


def _refuse_write(c: Cluster, m: Expr) -> None:
    end_plan(c, m)
    c.granted[m] = False


def _refuse_write_after_effect(row: Row, effect: Action, c: Cluster, m: Expr) -> None:
    """A device checks no token, so a master that was replaced can still use it."""
    c.when(c.plan[m] == row.id)
    perform(c, m, row, [effect])
    _refuse_write(c, m)


def _take_agent_lock(c: Cluster, m: Expr, is_answered: bool = True) -> None:
    n = c.plan_node[m]
    c.lock[n] = "fencing"
    c.lock_expiry[n] = TIMER_OFF
    c.lock_unchanged[n] = c.lock_untouched[:, n] = c.documents_unchanged[m] = False
    invalidate_late_release(c, n)
    c.seen_lock_unchanged[:] = lambda j: c.seen_lock_unchanged[j] & (c.plan_node[j] != n) & (j != m)
    c.stale_write = c.stale_write | ~c.token_current[m]
    c.plan_node[m] = None
    if is_answered:
        c.granted[m] = True
    else:
        c.when(c.has("unanswered"))


def _refuse_agent_lock(c: Cluster, m: Expr) -> None:
    c.documents_unchanged[m] = c.seen_lock_unchanged[m] = c.granted[m] = False
    c.plan_node[m] = None


def _power_off(c: Cluster, m: Expr) -> None:
    c.power_off[m, c.plan_node[m]] = "requested"
    c.plan_node[m] = None


def _forget_plan(c: Cluster, m: Expr) -> None:
    end_plan(c, m)
    c.token_current[m] = False


def end_plan(c: Cluster, m: Expr) -> None:
    _clear_plan(c, m)
    c.documents_unchanged[m] = False


def _clear_plan(c: Cluster, m: Expr) -> None:
    c.plan[m] = "none"
    c.plan_node[m] = c.plan_service[m] = c.plan_destination[m] = None
    c.read_generation[m] = 0
    c.seen_lock_unchanged[m] = False
