"""The cluster model: the tables of all daemons, the store and devices they act on, and the faults that hit them.

Every step of a daemon is a row of its table, which supplies the guard, the target, the actions and the conditions that
the store checks (:mod:`model_check.models.rows`). This package adds what the tables leave open: the meaning of facts
and actions, and the behaviour of the environment.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.language.model import Field, Model, Premise
from model_check.models import worker
from model_check.models.configs import ANY_POLICY, SHUTDOWN_POLICIES, ModelConfig
from model_check.models.crm import CrmSemantics
from model_check.models.environment import Environment
from model_check.models.fault_episodes import FaultEpisodes
from model_check.models.fields import Dimensions, build_fields
from model_check.models.leases import Leases
from model_check.models.lrm import LrmSemantics
from model_check.models.master_plans import MasterPlans
from model_check.models.rows import TableSemantics, add_rows
from model_check.models.untracked import widen_facts

MODELLED_TABLES = ("lrm", "crm", "service", "node", "disarm", "worker")
"""The tables from which the model is built."""


def build_cluster_model(
    config: ModelConfig,
    tables: Mapping[str, Table] = TABLES,
    versions: Sequence[Mapping[str, Table]] = (),
    model_type: Callable[[str, list[Field]], Model] = Model,
    *,
    semantics_types: tuple[type[LrmSemantics], type[MasterPlans]] = (LrmSemantics, MasterPlans),
) -> Model:
    """Build the model of one configuration from the given tables.

    With ``versions``, the types of its fields cover the states of all these versions of the tables. ``model_type``
    creates the model, without actions, from its name and fields. ``semantics_types`` give the facts and actions of
    the tables their meaning.
    """
    if config.policy != ANY_POLICY:
        return _build_cluster_model(config, tables, versions, model_type, semantics_types)
    combined, *others = (
        _build_cluster_model(replace(config, policy=policy), tables, versions, model_type, semantics_types)
        for policy in SHUTDOWN_POLICIES
    )
    known = {action.identity for action in combined.actions}
    for policy, other in zip(SHUTDOWN_POLICIES[1:], others, strict=True):
        for action in other.actions:
            if action.identity not in known:
                known.add(action.identity)
                combined.actions.append(replace(action, name=f"{action.name} (policy {policy})"))
    return combined


def _build_cluster_model(
    config: ModelConfig,
    tables: Mapping[str, Table],
    versions: Sequence[Mapping[str, Table]],
    model_type: Callable[[str, list[Field]], Model],
    semantics_types: tuple[type[LrmSemantics], type[MasterPlans]],
) -> Model:
    model, environment, semantics = declare_cluster(config, tables, versions, model_type, semantics_types)
    for name in ("lrm", "worker", "crm"):
        add_rows(model, semantics[name], tables[name])
    environment.add_all()
    return model


def declare_cluster(
    config: ModelConfig,
    tables: Mapping[str, Table] = TABLES,
    versions: Sequence[Mapping[str, Table]] = (),
    model_type: Callable[[str, list[Field]], Model] = Model,
    semantics_types: tuple[type[LrmSemantics], type[MasterPlans]] = (LrmSemantics, MasterPlans),
) -> tuple[Model, Environment, dict[str, TableSemantics]]:
    """Return a model without actions, its environment, and the meaning of each table."""
    dims, (lrm_type, plans_type) = Dimensions.of(config), semantics_types
    episodes = FaultEpisodes(dims, config, tuple(row.id for row in tables["service"].rows if row.target == "fence"))
    fields = build_fields(dims, config, *(versions or (tables,)))
    model = model_type(config.name, [*fields, *Leases(dims, config).fields(), *episodes.fields()])
    model.premises += [
        Premise((timing.lock,), (timing.watchdog, timing.reset)) for timing in (dims, dims.other) if timing
    ]
    plans = plans_type(dims, config, episodes, tables)
    daemons = {
        "lrm": lrm_type(dims, config, episodes).build(),
        "worker": worker.build_semantics(dims, config),
        "crm": CrmSemantics(dims, config, episodes, plans).build(),
    }
    semantics = daemons | plans.semantics
    if config.has("untracked"):
        for each in semantics.values():
            widen_facts(each)
    return model, Environment(model, dims, config, episodes), semantics
