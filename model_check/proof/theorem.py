"""The theorem: hacore's safety properties, and the assumptions under which they are proved."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.language.expr import Expr
from model_check.models import build_cluster_model, extra_actions
from model_check.models.configs import PROOF_CONFIG
from model_check.models.fields import ClusterModel
from model_check.models.properties import SAFETY_PROPERTIES, list_formulas
from model_check.proof.induction import Prover
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.leftovers import LEFTOVER_INVARIANTS
from model_check.proof.invariants.new_states import view_as_own_states
from model_check.variant import as_variant

ASSUMPTIONS = {
    "Clocks": "Each node's clock never stops, and runs fast or slow by at most drift.",
    "Timing": "The durations are safe: lock_ttl_s * (1 - drift) >= (watchdog_s + reset_s) * (1 + drift).",
    "Watchdog": (
        "Everything on a node has ended reset_s after a deadline of its LRM has passed. A separate model checks the "
        "watchdog multiplexer's table for this."
    ),
    "Power fencing": (
        "If a fence device reports after a power-off that its node is off, everything on the node has ended at that "
        "moment."
    ),
    "Confirmations": "If an operator confirms that a node is off, everything on the node has ended at that moment.",
    "Store": "Transactions are atomic and linearizable, and check their conditions.",
    "Peers": "Agreements to extend a lease are authentic, and every CRM respects the peers of a lock.",
    "Stopped services": "If an LRM finds a service stopped or killed, nothing of the service is left.",
    "Pending writes": (
        "A kill leaves writes to shared storage pending only if the node has recorded a reason for a reset. A reset "
        "discards them, and a flush that succeeds waits for those of services that have exited or were stopped. An "
        "instance leaves none if it is moved live, or if it ends before the LRM of its node has taken it over."
    ),
    "Other starters": (
        "Only hacore starts services, except that a newly configured service may already be running on one node, "
        "and for outside moves and moves by hand. If that node is not its record's, the search there finds the "
        "service and its writes, and the master does not excuse that node as lost."
    ),
    "Outside moves": (
        "A registered service, such as a guest, runs only on the node that has its registration, and a move leaves "
        "nothing behind. Without hacore, it may be moved to and started on any node but two: one from which it was "
        "recovered and whose release still counts, and its record's node, unless hacore has just chosen that and has "
        "not found it off since. Until its record follows, it is exempt from FenceBeforeRecover, NodeGuarded and "
        "OnePlace."
    ),
    "Moves by hand": (
        "Once the cluster is disarmed in mode ignore, an operator starts a frozen service only after it has ended "
        "everywhere and its LRM has left it alone, and configures that node before arming. Until its record follows, "
        "it is exempt from NodeGuarded and OnePlace."
    ),
    "Locks and data": (
        "hacore neither stops nor moves a service that an operation outside hacore has locked, except for a shutdown, "
        "and moves a service only together with its local data."
    ),
    "Daemons": (
        "Each daemon runs at most once per node: machines that run at the same time have different hardware ids."
    ),
    "Facts and actions": (
        "Facts and actions have the meaning that model_check/models gives them. The rows are read from the tables."
    ),
    "Release requests": "No LRM requests its release more than a billion times.",
    "Transactions in steps": (
        "A master's transaction is modelled as several transactions, one per record and step, so that more may happen "
        "in between. In a chain of steps of one record, each step is decided on documents that are read again."
    ),
}
"""What the proof assumes; docs/reference/assumptions.md explains how each condition fails, and what guards it.
Everything else may happen: any number of pauses, lost calls and crashes."""


def build_model(tables: Mapping[str, Table] = TABLES, versions: Sequence[Mapping[str, Table]] = ()) -> ClusterModel:
    """Build the cluster model with all events. For ``versions`` see :func:`model_check.models.build_cluster_model`."""
    return build_cluster_model(PROOF_CONFIG, tables, versions)


def make_prover(
    prefixes: Sequence[str] = (),
    timeout_s: float = 60,
    tables: Callable[[], Mapping[str, Table]] | None = None,
    old: Callable[[], Mapping[str, Table]] | None = None,
) -> Prover:
    """Return a prover for the theorem that every action preserves every invariant.

    ``prefixes`` restricts it to actions whose names begin with one of them. ``tables`` returns other tables than
    hacore's own. With ``old``, the prover covers only actions that a cluster of both versions has in addition to a
    cluster of ``tables`` alone, because an action that preserves the invariants does so in any cluster.
    """
    new = tables() if tables else TABLES
    proved = ours = build_model(new)
    if old:
        versions = (new, old())
        alone, ours, proved = proved, *(build_model(version, versions) for version in versions)
        proved.actions = extra_actions(proved.actions + extra_actions(ours.actions, proved.actions), alone.actions)
    if prefixes:
        proved.actions = [action for action in proved.actions if action.name.startswith(tuple(prefixes))]
    return Prover(proved, list_invariants(ours), timeout_s)


def list_invariants(model: ClusterModel) -> dict[str, Expr]:
    """Return all that is proved of the model's tables: the properties, and the invariants that make them inductive."""
    variant = as_variant(model.tables)
    formulas = list_formulas(model, variant.claims)
    view = view_as_own_states(model, model.tables)
    for prop in SAFETY_PROPERTIES:
        if prop.name not in variant.replaces and (formula := prop.formula_in(view)) is not formulas[prop.name]:
            formulas[f"{prop.name} in new states"] = formula
    for invariant in (*INVARIANTS, *LEFTOVER_INVARIANTS) if model.leftovers else INVARIANTS:
        if replacement := variant.replaces.get(invariant.name):
            formulas[replacement.name] = replacement.formula(model)
        else:
            formulas[invariant.name] = invariant.formula_in(view)
    return formulas
