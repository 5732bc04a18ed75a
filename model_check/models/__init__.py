"""The cluster model: the tables of all daemons, the store and devices they act on, and the faults that hit them.

Every step of a daemon is a row of its table, which supplies the guard, the target, the actions and the conditions that
the store checks (:mod:`model_check.models.rows`). This package adds what the tables leave open: the meaning of facts
and actions, and the behaviour of the environment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.language.model import Action
from model_check.models import crm, late_calls, leases, lrm, master_plans, search, worker
from model_check.models.configs import ANY_POLICY, SHUTDOWN_POLICIES, ModelConfig
from model_check.models.environment import add_environment
from model_check.models.fields import Cluster, ClusterModel
from model_check.models.meaning import Meaning
from model_check.models.meaning_rows import add_meanings
from model_check.models.rows import TableSemantics, add_rows
from model_check.models.untracked import widen_facts

MODELLED_TABLES = ("lrm", "crm", "service", "node", "disarm", "worker")
"""The tables from which the model is built."""
OWN_MEANINGS = (search.SEARCH, leases.LEASES, late_calls.LATE_CALLS)


class TablesWithMeanings(Mapping[str, Table]):
    """Tables that bring further mechanisms into the model."""

    meanings: Sequence[Meaning]


def declare_cluster(
    config: ModelConfig,
    tables: Mapping[str, Table] = TABLES,
    versions: Sequence[Mapping[str, Table]] = (),
    only_rows: frozenset[str] = frozenset(),
) -> ClusterModel:
    """Return the model of a configuration with its fields, but without steps. See :class:`ClusterModel`."""
    added = tables.meanings if isinstance(tables, TablesWithMeanings) else ()
    return ClusterModel(config, tables, (*OWN_MEANINGS, *added), versions, only_rows)


def build_semantics(c: Cluster, plans: Mapping[str, TableSemantics] | None = None) -> dict[str, TableSemantics]:
    """Return the meaning of each table. ``plans``: that of the tables whose rows a master decides, if it differs."""
    plans = plans or master_plans.build_semantics(c)
    by_table = {"lrm": lrm.build_semantics(c), "worker": worker.build_semantics(c), **plans}
    for name, semantics in by_table.items():
        add_meanings(c, name, semantics)
    if c.has("untracked"):
        widen_facts(c, by_table.values())
    return by_table | {"crm": add_meanings(c, "crm", crm.build_semantics(c, plans))}


def build_cluster_model(
    config: ModelConfig,
    tables: Mapping[str, Table] = TABLES,
    versions: Sequence[Mapping[str, Table]] = (),
    only_rows: frozenset[str] = frozenset(),
    meaning: Callable[[Cluster], Mapping[str, TableSemantics]] = build_semantics,
) -> ClusterModel:
    """Build the model of one configuration from the given tables. For the arguments see :class:`ClusterModel`."""

    def build(policy: str) -> ClusterModel:
        model = declare_cluster(replace(config, policy=policy), tables, versions, only_rows)
        by_table = meaning(model.state())
        for name in ("lrm", "worker", "crm"):
            add_rows(model, by_table[name], tables[name])
        add_environment(model)
        return model

    combined, *others = map(build, SHUTDOWN_POLICIES if config.policy == ANY_POLICY else [config.policy])
    known = [*combined.actions]
    for other in others:
        added = extra_actions(other.actions, known)
        known += added
        combined.actions += [replace(action, name=f"{action.name} (policy {other.config.policy})") for action in added]
    return combined


def extra_actions(actions: Iterable[Action], others: Iterable[Action]) -> list[Action]:
    """Return those of some actions that are not among the others."""
    known = {action.identity for action in others}
    return [action for action in actions if action.identity not in known]
