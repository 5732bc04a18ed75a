"""The meaning, in the cluster model, of the facts and actions that only the tables of Proxmox VE HA use."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import SERVICES_MAY_HAVE_MOVED, lrm_table
from hacore.core.protocol.tables.service_table import NEW_REQUEST_ID
from model_check.language.model import FALSE, TRUE, Context, Expr, every, some
from model_check.models import build_cluster_model
from model_check.models.lrm import LrmSemantics, involves_node
from model_check.models.master_plans import MasterPlans
from model_check.models.rows import UNKNOWN, Choice, Truth, unknown_if
from model_check.pve_rows import substitution


class _UnguardedTargets(LrmSemantics):
    """An LRM that begins a live move whether or not the target guards its node."""

    def guards(self, c: Context, m: Expr) -> Expr:
        return TRUE


class PveLrmSemantics(LrmSemantics):
    """Adds the facts and actions of the LRM."""

    def facts(self) -> dict[Fact, Callable[..., Truth]]:
        own = super().facts()
        return own | {
            substitution.RECORDS_ACTIVE: lambda c, n: some(
                self.dims.service, lambda s: involves_node(c, n, s) & ~c.state[s].isin(*substitution.UNCOUNTED_STATES)
            ),
            substitution.DISARM_WANTED: lambda c, n: c.disarm != "armed",
            substitution.ANY_JOB_READY: self._unguarded().facts()[lrm_table.JOB_READY],
            substitution.STOP_UNTRIED: own[lrm_table.STOP_READY],
        }

    def _choices(self) -> dict[Action, Choice]:
        return super()._choices() | {substitution.CHOOSE_ANY_JOB: self._unguarded()._choices()[lrm_table.CHOOSE_JOB]}

    def _unguarded(self) -> LrmSemantics:
        return _UnguardedTargets(self.dims, self.config, self.episodes)


class PveMasterPlans(MasterPlans):
    """Adds the facts of the service, node and disarm tables."""

    def _service_facts(self) -> dict[Fact, Callable[..., Truth]]:
        return super()._service_facts() | {
            substitution.RELOCATIONS_EXHAUSTED: lambda c, s: UNKNOWN,
            substitution.MIGRATE_ANYWHERE_REQUESTED: self._if_allowed("move"),
            substitution.RELOCATE_ANYWHERE_REQUESTED: self._if_allowed("move"),
            substitution.BETTER_PREFERRED_NODE_FOUND: self._if_allowed("move"),
            substitution.PREFERRED_NODE_FOUND: lambda c, s: UNKNOWN,
            substitution.JUST_FENCED: lambda c, s: unknown_if(c.lock[c.node_of[s]] == "fencing"),
            substitution.DEFERRED: lambda c, s: c.disarm == "deferred",
            substitution.IGNORING: lambda c, s: c.disarm.isin("disarming", "disarmed"),  # the model has only this mode
        }

    def _node_facts(self) -> dict[Fact, Callable[..., Truth]]:
        return super()._node_facts() | {substitution.NODES_ALREADY_STEPPED: lambda c, n: UNKNOWN}

    def _disarm_facts(self) -> dict[Fact, Callable[..., Truth]]:
        return super()._disarm_facts() | {
            substitution.NODES_ALREADY_STEPPED: lambda c: UNKNOWN,
            SERVICES_MAY_HAVE_MOVED: lambda c: FALSE,  # no configuration of these tables has moves by hand
            substitution.ALL_IN_MODE_DISARM: lambda c: every(self.dims.node, lambda n: c.mode[n] == "disarm"),
        }


build_pve_model = partial(build_cluster_model, semantics_types=(PveLrmSemantics, PveMasterPlans))


def with_modelled_actions(table: Table) -> Table:
    """Return the table with NEW_REQUEST_ID for RENEW_REQUEST_ID: they differ only in a field that the model lacks."""
    renamed = {substitution.RENEW_REQUEST_ID: NEW_REQUEST_ID}
    rows = (replace(row, do=tuple(renamed.get(action, action) for action in row.do)) for row in table.rows)
    return replace(table, rows=tuple(rows))
