"""The meaning of the CRM table's facts and actions in the cluster model.

The manager lock needs no timing: any CRM may take it at any moment, because the fencing token alone makes the store
reject the writes of a deposed master. A decision that a master has not written yet is its plan
(:mod:`model_check.models.master_plans`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from hacore.core.protocol.tables import GRANTED, RESTART_REQUESTED, SHUTDOWN_REQUESTED
from hacore.core.protocol.tables import crm_table as protocol
from model_check.language.model import FALSE, TIMER_OFF, TRUE, Context, Domain, Expr, some
from model_check.models.configs import ModelConfig
from model_check.models.fault_episodes import FaultEpisodes
from model_check.models.fields import Dimensions
from model_check.models.leases import Leases
from model_check.models.master_plans import MasterPlans
from model_check.models.rows import UNKNOWN, ActionOutcome, CallOutcome, Choice, Effect, TableSemantics

EXIT_FACTS = (protocol.DEPARTURE_PENDING, RESTART_REQUESTED, SHUTDOWN_REQUESTED)


class CrmSemantics:
    """Builds the :class:`TableSemantics` of the CRMs."""

    def __init__(self, dims: Dimensions, config: ModelConfig, episodes: FaultEpisodes, plans: MasterPlans) -> None:
        self.dims, self.config, self.episodes, self.plans = dims, config, episodes, plans
        self.leases = Leases(dims, config)

    def build(self) -> TableSemantics:
        refused = ActionOutcome(" (refused)", _refuse, CallOutcome.REFUSED)
        exits = UNKNOWN if self.config.has("crm_exits") else FALSE
        return TableSemantics(
            table="crm",
            state_field="crm",
            params={"m": self.dims.manager},
            facts={
                protocol.ELIGIBLE: lambda c, m: UNKNOWN,
                protocol.RETIRE_DUE: lambda c, m: UNKNOWN if self.config.has("master_idle") else FALSE,
                protocol.CHANGES_NEEDED: lambda c, m: UNKNOWN,
                protocol.FENCE_LOCK_DUE: lambda c, m: UNKNOWN,
                protocol.POWERED_OFF: lambda c, m: UNKNOWN if self.config.has("power_fencing") else FALSE,
                protocol.POWER_OFF_DUE: lambda c, m: UNKNOWN if self.config.has("power_fencing") else FALSE,
                protocol.LOCK_EXPIRED: self.episodes.manager_lock_available,
                protocol.LEASE_REQUESTED: lambda c, m: ~c.requester[m].is_none(),
                protocol.REQUESTER_MARKED: lambda c, m: UNKNOWN,
                protocol.REQUESTER_ISOLATED: lambda c, m: UNKNOWN,
                GRANTED: lambda c, m: c.granted[m],
                **dict.fromkeys(EXIT_FACTS, lambda c, m: exits),
            },
            local_effects={
                protocol.CHOOSE_CHANGES: Choice(self.plans.iter_plans),
                protocol.CHOOSE_NODE_TO_FENCE: Choice(self._nodes_to_fence),
                protocol.CHOOSE_NODE_POWERED_OFF: Choice(self._nodes_powered_off),
                protocol.CHOOSE_NODE_TO_POWER_OFF: Choice(self._nodes_to_power_off),
                protocol.FORGET_MASTER_STATE: _forget_plan,
                protocol.RESTART_LOCK_COUNT: self.leases.restart_count,
                protocol.DROP_LEASE_REQUEST: self.leases.drop_request,
            },
            effects={
                protocol.TAKE_MANAGER_LOCK: [ActionOutcome("", self._take), refused],
                protocol.RENEW_MANAGER_LOCK: [ActionOutcome("", _grant), refused],
                protocol.RELEASE_MANAGER_LOCK: [ActionOutcome("", self._release), refused],
                protocol.WRITE_CHANGES: [
                    *self._write_outcomes(),
                    ActionOutcome(" (refused)", _refuse_write, CallOutcome.REFUSED),
                ],
                protocol.AGREE: [ActionOutcome("", self.leases.agree)],
                protocol.POWER_OFF: [ActionOutcome("", _power_off)],
                protocol.TAKE_AGENT_LOCK: [
                    *self._take_outcomes(),
                    ActionOutcome(" (refused)", _refuse_agent_lock, CallOutcome.REFUSED),
                ],
            },
            store_checks={
                protocol.MANAGER_LOCK_SEEN: lambda c, m: TRUE,
                protocol.TOKEN_CURRENT: lambda c, m: c.token_current[m],
                protocol.BASIS_CURRENT: lambda c, m: c.documents_unchanged[m] & c.seen_lock_unchanged[m],
                protocol.MARK_WRITTEN: lambda c, m: c.documents_unchanged[m],
                protocol.AGENT_LOCK_SEEN: lambda c, m: c.seen_lock_unchanged[m],
                protocol.LOCK_UNTOUCHED: lambda c, m: some(
                    self.dims.node, lambda n: (c.plan_node[m] == n) & c.lock_untouched[m, n]
                ),
            },
            call_conditions=self.episodes.master_call_conditions,
            answer_resets={GRANTED: _forget_grant},
            false_facts=self.config.false_facts,
        )

    def _nodes_to_fence(self, _: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
        def choose(c: Context, m: Expr, n: Expr) -> None:
            c.when(c.node_state[n] == "fence", ~(c.lock[n] == "fencing"))
            c.when((c.lock[n] == "free") | self.leases.has_expired(c, m, n))
            c.plan_node[m] = n
            c.documents_unchanged[m] = True
            c.seen_lock_unchanged[m] = True

        yield "", {"n": self.dims.node}, choose

    def _nodes_powered_off(self, _: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
        def choose(c: Context, m: Expr, n: Expr) -> None:
            c.when(c.node_state[n] == "fence", ~(c.lock[n] == "fencing"), c.power_off[m, n] == "verified")
            c.plan_node[m] = n
            c.documents_unchanged[m] = True

        yield "", {"n": self.dims.node}, choose

    def _nodes_to_power_off(self, _: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
        def choose(c: Context, m: Expr, n: Expr) -> None:
            is_marked = (c.node_state[n] == "fence") & (c.lock[n] == "lrm")
            has_unguarded = some(
                self.dims.service, lambda s: (c.node_of[s] == n) & ((c.state[s] == "freeze") | c.followed[s])
            )
            c.when(is_marked | has_unguarded)
            c.when((c.power_off[m, n] == "none") | ~c.lock_untouched[m, n])
            c.plan_node[m] = n
            c.power_off[m, n] = "none"
            c.lock_untouched[m, n] = True

        yield "", {"n": self.dims.node}, choose

    def _take(self, c: Context, m: Expr) -> None:
        c.token_current[:] = lambda k: k == m
        c.manager_lock_owner = m
        _grant(c, m)

    def _release(self, c: Context, m: Expr) -> None:
        c.token_current[:] = lambda k: FALSE
        c.manager_lock_owner = None
        _end_plan(c, m)

    def _write_outcomes(self) -> Iterator[ActionOutcome]:
        for name, write in self.plans.iter_writes():

            def answered(c: Context, m: Expr, write: Effect = write) -> None:
                write(c, m=m)
                self._invalidate_reads(c, m)
                _grant(c, m)

            def unanswered(c: Context, m: Expr, write: Effect = write) -> None:
                write(c, m=m)
                self._invalidate_reads(c, m)
                _refuse(c, m)

            yield ActionOutcome(f" {name}", answered)
            if self.config.has("unanswered"):
                yield ActionOutcome(f" {name} (unanswered)", unanswered, CallOutcome.UNANSWERED)

    def _invalidate_reads(self, c: Context, m: Expr) -> None:
        """Invalidate what all CRMs have read of the manager status, so their writes will be rejected."""
        c.documents_unchanged[:] = lambda k: FALSE
        c.stale_write = c.stale_write | ~c.token_current[m]
        _end_plan(c, m, forget_documents=False)

    def _take_outcomes(self) -> Iterator[ActionOutcome]:
        def take(c: Context, m: Expr) -> None:
            n = c.plan_node[m]
            c.lock[n] = "fencing"
            c.lock_expiry[n] = TIMER_OFF
            c.lock_unchanged[n] = False
            c.late_valid[n] = c.late_valid[n] & ~(c.late_request[n] == "release")
            c.seen_lock_unchanged[:] = lambda k: c.seen_lock_unchanged[k] & ~(c.plan_node[k] == n) & ~(k == m)
            c.lock_untouched[:, n] = False
            c.stale_write = c.stale_write | ~c.token_current[m]
            c.documents_unchanged[m] = False
            c.plan_node[m] = None

        def answered(c: Context, m: Expr) -> None:
            take(c, m)
            _grant(c, m)

        yield ActionOutcome("", answered)
        if self.config.has("unanswered"):
            yield ActionOutcome(" (unanswered)", take, CallOutcome.UNANSWERED)


def _grant(c: Context, m: Expr) -> None:
    c.granted[m] = True


def _refuse(c: Context, m: Expr) -> None:
    c.granted[m] = False


def _forget_grant(c: Context, m: Expr) -> None:
    c.granted[m] = False


def _power_off(c: Context, m: Expr) -> None:
    c.power_off[m, c.plan_node[m]] = "requested"
    c.plan_node[m] = None


def _forget_plan(c: Context, m: Expr) -> None:
    _end_plan(c, m)
    c.token_current[m] = False


def _refuse_write(c: Context, m: Expr) -> None:
    _end_plan(c, m)
    _refuse(c, m)


def _refuse_agent_lock(c: Context, m: Expr) -> None:
    c.documents_unchanged[m] = False
    c.seen_lock_unchanged[m] = False
    c.plan_node[m] = None
    _refuse(c, m)


def _end_plan(c: Context, m: Expr, forget_documents: bool = True) -> None:
    c.plan[m] = "none"
    c.plan_node[m] = None
    c.plan_service[m] = None
    c.plan_destination[m] = None
    c.read_generation[m] = 0
    c.seen_lock_unchanged[m] = False
    if forget_documents:
        c.documents_unchanged[m] = False
