"""Where a fact of the code differs from its formula, because it depends on something that the model does not track.

With the event ``untracked``, which only the proof has, these facts may have either value there. Explorations keep the
plain formulas, for fewer states, and because liveness needs them. tests/conformance finds such differences.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables import disarm_table, lrm_table, service_table, worker_table
from model_check.language.model import TRUE, Context, Expr, Ref, some
from model_check.models.rows import UNKNOWN, TableSemantics, ThreeValued, Truth, unknown_if


def _may_also_hold(truth: ThreeValued, *_: Context, **__: Expr) -> ThreeValued:
    return ThreeValued(TRUE, truth.must)


def _may_also_fail(truth: ThreeValued, *_: Context, **__: Expr) -> ThreeValued:
    return unknown_if(truth.may)


def _may_await_health(truth: ThreeValued, c: Context, s: Expr) -> ThreeValued:
    has_started = (c.state[s] == "started") & (c.published_outcome[s] == "success")
    return ThreeValued(truth.may, truth.must & ~has_started)


def _may_fail_unless_arrived(truth: ThreeValued, c: Context, n: Expr, s: Expr) -> ThreeValued:
    assert isinstance(n.type, Ref)
    return ThreeValued(truth.may, truth.must & some(n.type.domain, lambda k: c.runs[k, s]))


WIDENINGS: Mapping[Fact, Callable[..., ThreeValued]] = {
    lrm_table.RESULTS_NEW: _may_also_hold,  # problems, health and outdated outcomes are published, too
    lrm_table.NOTHING_GUARDED: _may_also_fail,  # for the same reason
    lrm_table.JOB_READY: _may_also_hold,  # before an outcome is published; CHOOSE_JOB keeps its own condition
    lrm_table.RESUME_DUE: _may_also_hold,  # only the attempt shows whether a deadline was left
    lrm_table.ALL_STOPPED: _may_also_fail,  # an arriving service is stopped, too
    lrm_table.RELEASE_PUBLISHED: _may_also_fail,  # an exception clears it
    worker_table.MOVE_DONE: _may_fail_unless_arrived,  # the service may have ended instead
    worker_table.URGENT: _may_also_hold,  # during a shutdown, the master's requests are urgent, too
    worker_table.RECOVERED: lambda *_, **__: UNKNOWN,
    service_table.SUCCEEDED: _may_await_health,
    service_table.ANSWERED: _may_await_health,
    service_table.NODE_OFF: _may_also_fail,  # a master has only its own evidence, and may discard that
    disarm_table.ALL_RELEASED: _may_also_hold,  # nodes that are not online do not count
}


def widen_facts(semantics: TableSemantics) -> None:
    """Apply :data:`WIDENINGS` to the facts of one table."""
    plain = semantics.facts

    def widen(fact: Fact, c: Context, **over: Expr) -> Truth:
        return WIDENINGS[fact](ThreeValued.of(plain[fact](c, **over)), c, **over)

    semantics.facts = {**plain, **{fact: partial(widen, fact) for fact in WIDENINGS if fact in plain}}
