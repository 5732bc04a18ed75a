"""Fault episodes: a node is either connected or hit by faults, so that properties can speak of healthy nodes.

In most configurations any call may fail at any moment, and any daemon may pause for ever. So nothing is guaranteed to
happen, and no watchdog reset is ever needless. With ``fault_episodes``, each node is in one of two conditions:

- During a fault episode, none of the node's calls is answered, its LRM may be arbitrarily slow, the node may lose
  power, and masters may presume it lost. Once they do, they presume so until the episode ends.
- Otherwise the node is *connected*: its calls are answered, masters see it, and its LRM is prompt. Time passes only if
  the LRM has ended a round since the last tick, so a round takes less than two ticks.

Episodes begin and end at any moment; a single lost answer is a short episode. A CRM dies only while some node has an
episode. No other CRM can take the lock from a live master, and calls of CRMs are always answered, but CRMs may pause.

With ``defects``, an episode is that of a node which is alive but cannot work: its calls are all answered, so its LRM
can still renew the lock.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from model_check.language.model import BOOL, FALSE, TRUE, Context, Enum, Expr, Field, Model, every, ite, some
from model_check.models.configs import ModelConfig
from model_check.models.fields import Dimensions, faults_allowed, service_in_fence
from model_check.models.rows import UNKNOWN, ThreeValued


@dataclass(frozen=True)
class FaultEpisodes:
    """Fields, conditions and actions of fault episodes. Without ``config.fault_episodes`` it adds nothing."""

    dims: Dimensions
    config: ModelConfig
    marking_rows: tuple[str, ...]
    """Rows by which a master marks a service for fencing: their target is ``fence``."""

    def fields(self) -> Iterator[Field]:
        node = (self.dims.node,)
        if self.config.fault_episodes:
            yield Field("fault", Enum("fault", ("none", "cut_off", "presumed_lost")), node, "none", FAULT_DESCRIPTION)
            yield Field("round_due", BOOL, node, False, "Time has passed since the LRM last ended a round.")
            values = Enum("reset justified", ("no", "until_deadline_moves", "yes"))
            yield Field("reset_justified", values, node, "no", JUSTIFIED_DESCRIPTION)

    def fault_possible(self, c: Context, n: Expr) -> Expr:
        """Whether a fault may hit this node now."""
        return (c.fault[n] != "none") if self.config.fault_episodes else faults_allowed(self.dims, self.config, n)

    def fault_possible_anywhere(self, c: Context) -> Expr:
        """Whether a fault may hit some part of the cluster now."""
        return some(self.dims.node, lambda n: c.fault[n] != "none") if self.config.fault_episodes else TRUE

    def lrm_call_conditions(self, c: Context, n: Expr) -> tuple[Expr, Expr]:
        """Return when the calls of this node's LRM may be answered, and when they may fail."""
        if self.config.defects:
            return TRUE, FALSE
        return (c.fault[n] == "none") if self.config.fault_episodes else TRUE, self.fault_possible(c, n)

    def presumed_lost(self, c: Context, n: Expr) -> ThreeValued:
        """Whether a master presumes the node lost. Where faults are possible, it may be wrong."""
        if not self.config.has("suspect"):
            return ThreeValued(FALSE, FALSE)
        return ThreeValued(
            self.fault_possible(c, n), c.fault[n] == "presumed_lost" if self.config.fault_episodes else FALSE
        )

    def seen_online(self, c: Context, n: Expr) -> ThreeValued:
        """Whether a master has seen the node recently."""
        return ThreeValued(
            c.fault[n] != "presumed_lost" if self.config.fault_episodes else TRUE, ~self.presumed_lost(c, n).may
        )

    def manager_lock_available(self, c: Context, m: Expr) -> ThreeValued:
        """Whether a CRM may take the manager lock."""
        if not self.config.fault_episodes:
            return UNKNOWN
        return ThreeValued.of(~some(self.dims.manager, lambda k: (k != m) & c.token_current[k]))

    def master_call_conditions(self, *_: object, **__: object) -> tuple[Expr, Expr]:
        """Return when a master's calls may be answered, and when they may fail."""
        return TRUE, FALSE if self.config.fault_episodes else TRUE

    def add_actions(self, model: Model) -> None:
        def begins(c: Context, n: Expr) -> None:
            c.when(c.fault[n] == "none", faults_allowed(self.dims, self.config, n))
            c.fault[n] = "cut_off"
            c.reset_justified[n] = "yes"

        def is_missed(c: Context, n: Expr) -> None:
            c.when(c.fault[n] == "cut_off")
            c.fault[n] = "presumed_lost"

        def ends(c: Context, n: Expr) -> None:
            c.when(c.fault[n] != "none")
            c.fault[n] = "none"

        if self.config.fault_episodes:
            model.add_action("world.node_is_cut_off", begins, {"n": self.dims.node})
            if self.config.has("suspect"):
                model.add_action("world.node_is_presumed_lost", is_missed, {"n": self.dims.node})
            model.add_action("world.node_is_back", ends, {"n": self.dims.node})

    # ---------------------------------------------------------------------------------------------- pace of LRMs

    def on_tick(self, c: Context) -> None:
        """Time may pass only if the LRM of every connected node has ended a round since the last tick."""
        if self.config.fault_episodes:
            c.when(every(self.dims.node, lambda n: (c.fault[n] != "none") | ~c.round_due[n] | (c.lrm[n] == "exited")))
            c.round_due[:] = True

    def on_round_end(self, c: Context, n: Expr) -> None:
        if self.config.fault_episodes:
            c.round_due[n] = False

    # ------------------------------------------------------------------------------------------- needless resets

    def on_renewal_granted(self, c: Context, n: Expr) -> None:
        """The next deadline rests on a renewal that was sent while connected; no master had marked the node by then."""
        if self.config.fault_episodes:
            c.reset_justified[n] = ite(
                (c.reset_justified[n] == "yes") & ~self._marked_or_planned(c, n),
                "until_deadline_moves",
                c.reset_justified[n],
            )

    def on_deadline_moved(self, c: Context, n: Expr) -> None:
        if self.config.fault_episodes:
            c.reset_justified[n] = ite(c.reset_justified[n] == "until_deadline_moves", "no", c.reset_justified[n])

    def _marked_or_planned(self, c: Context, n: Expr) -> Expr:
        """Whether the node is marked for fencing, or a master is about to mark it."""
        planned = some(self.dims.manager, lambda m: (c.plan_node[m] == n) & c.plan[m].isin(*self.marking_rows))
        return (c.node_state[n] == "fence") | service_in_fence(c, self.dims, n) | planned


FAULT_DESCRIPTION = "The node's fault episode: none; the node is cut off; or masters presume it lost as well."
JUSTIFIED_DESCRIPTION = (
    "Whether a watchdog reset would be justified. Yes: since the LRM sent the renewal on which its deadline rests, the "
    "node was cut off or a master marked it. Until_deadline_moves: a later renewal has been granted, but the "
    "watchdog's deadline does not reflect it yet."
)
