"""Clusters during a rolling upgrade: some daemons run the old tables, some the new ones, in any order.

The models of both versions are built over the same fields and merged. An action that both have in common stays as it
is. Any other action is available only to daemons of its version: an LRM and its workers have the version of their node;
a master, with the records that it decides, has the version of its CRM.

A daemon changes its version only when it restarts. Every restart of an LRM or a CRM (an orderly one with services
frozen, its death, its node's crash) may bring it back as either version, so rollbacks are covered too. A worker that
outlives its killed LRM may be of either version.

Both versions read and write the same documents, and facts and actions mean the same to both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from hacore.core.protocol.table import Table
from model_check.language.expr import Enum, Expr, lift
from model_check.language.model import Action, Context, Model, Update, variable
from model_check.models import build_cluster_model, extra_actions
from model_check.models.configs import DEFAULT_CONFIGS as ORDINARY
from model_check.models.configs import ModelConfig
from model_check.models.fields import ClusterModel

OLD, NEW = "old", "new"
VERSION = Enum("version", (OLD, NEW))
VERSION_FIELDS = {"lrm": ("version", "n"), "worker": ("version", "n"), "crm": ("crm_version", "m")}
"""By table: the field that holds its daemon's version, and the parameter that identifies the daemon."""


def mixed_version_model(config: ModelConfig, old: Mapping[str, Table], new: Mapping[str, Table]) -> ClusterModel:
    """Build the model of one configuration, in which every daemon initially has the old version.

    A version is not tracked for daemons that behave the same in both versions.
    """
    model, old_model = (build_cluster_model(config, tables, (new, old)) for tables in (new, old))
    for name, by in VERSION_FIELDS.values():
        model.fields[name] = variable(
            name, VERSION, "The version of the tables that the daemon runs.", model.domains[by]
        )
    new_only, old_only = (
        extra_actions(model.actions, old_model.actions),
        extra_actions(old_model.actions, model.actions),
    )
    model.actions = [
        *extra_actions(model.actions, new_only),
        *(_restrict_to_version(model, action, NEW) for action in new_only),
        *(_restrict_to_version(model, action, OLD) for action in old_only),
    ]
    tracked = {VERSION_FIELDS[_table_name(action)] for action in (*new_only, *old_only)}
    for daemon in ("lrm", "crm"):
        if VERSION_FIELDS[daemon] in tracked:
            model.actions += [copy for action in model.actions for copy in _restart_as_version(model, action, daemon)]
    if VERSION_FIELDS["lrm"] in tracked:
        model.event(lrm_is_new)
    return model


def _restrict_to_version(model: Model, action: Action, version: str) -> Action:
    """Return the action, available only to daemons of this version."""
    c = model.state()
    field, by = VERSION_FIELDS[_table_name(action)]
    runs = getattr(c, field)[c.symbol(by)] == version
    if _table_name(action) == "worker":
        runs = runs | c.orphaned[c.symbol(by)]
    return action.restrict(runs)


def _restart_as_version(model: Model, action: Action, daemon: str) -> Iterator[Action]:
    """If the action restarts a daemon, yield copies of it that also change the daemon's version."""
    if action.row or all(update.field.name != daemon for update in action.updates):
        return
    field, by = VERSION_FIELDS[daemon]
    which = model.state().symbol(by)
    for version in (OLD, NEW):
        other = getattr(model.state(), field)[which] != version
        becomes = Update(model.fields[field], (which,), (), lift(version, VERSION))
        guards, updates = (*action.guards, other), (*action.updates, becomes)
        yield replace(action, name=f"{action.name} as {version}", guards=guards, updates=updates)


def lrm_is_new(c: Context, n: Expr) -> None:
    """Let a node that has not taken part so far join with the new version."""
    c.when(c.version[n] == OLD, c.lrm[n] == "wait_for_agent_lock", c.mode[n] == "none")
    c.when(c.lock[n] == "free", ~c.armed[n])
    c.version[n] = NEW


def _table_name(action: Action) -> str:
    return action.row.partition(".")[0]


def acting_version(action: Action, binding: Mapping[str, int], state: Mapping[str, object]) -> str:
    """Return the version of the daemon that takes this step in a decoded state, "" if it has none."""
    field, by = VERSION_FIELDS.get(_table_name(action), ("", ""))
    number = binding.get(by)
    version = str(state.get(f"{field}[{number}]", ""))
    left_behind = _table_name(action) == "worker" and state.get(f"orphaned[{number}]") is True
    return "left behind" if version and left_behind else version


# ----------------------------------------------------------------------------------------------------- configurations


def _config(name: str, sentence: str, events: str, managers: int = 1) -> ModelConfig:
    return ModelConfig(name, sentence, f"{events} crm_dies", faulty_nodes=1, generations=1, managers=managers)


QUICK_UPGRADES = (
    _config(
        "update",
        "The LRM of one node is restarted with services frozen, and returns as either version; so does the master, at "
        "any moment. The node may be presumed lost. The other node has either version. No timeouts, no crashes.",
        "suspect restart",
    ),
    _config(
        "failover",
        "A node crashes, is cut off or presumed lost, and returns as either version; so does the master, at any "
        "moment. The other node has either version.",
        "crash time_passes suspect",
    ),
)
DEFAULT_UPGRADES = (
    *QUICK_UPGRADES,
    _config(
        "disarm",
        "The cluster is disarmed and armed again while nodes and master have either version. No timeouts, no crashes.",
        "suspect disarm",
    ),
    _config(
        "masters",
        "Two CRMs of either version, each of which may take the manager lock at any moment, decide and write.",
        "suspect",
        managers=2,
    ),
)
LONG_UPGRADES = (
    *DEFAULT_UPGRADES,
    *(
        config.adding(
            "crm_dies",
            name=f"mixed {config.name}",
            sentence=f"{config.sentence} Nodes and master have either version.",
        )
        for config in ORDINARY
        if config.name in {"update", "updates", "moves", "maintenance", "emptied", "shutdown", "new"}
    ),
)
