"""The meaning, in the cluster model, of the facts and actions that only the tables of Proxmox VE HA use."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import SERVICES_MAY_HAVE_MOVED, lrm_table
from hacore.core.protocol.tables.service_table import NEW_REQUEST_ID
from model_check.models import build_cluster_model, build_semantics, master_plans
from model_check.models.fields import Cluster
from model_check.models.lrm import involves_node, job_ready, list_job_choices
from model_check.models.rows import UNKNOWN, TableSemantics, unknown_if
from model_check.pve_rows import substitution


def build_pve_semantics(c: Cluster) -> dict[str, TableSemantics]:
    """Return the meaning of each table, with these further facts and actions."""
    n, s = map(c.symbol, "ns")
    may_move, plans = unknown_if(c.has("move")), master_plans.build_semantics(c)
    plans["service"].facts |= {
        substitution.RELOCATIONS_EXHAUSTED: UNKNOWN,
        substitution.MIGRATE_ANYWHERE_REQUESTED: may_move,
        substitution.RELOCATE_ANYWHERE_REQUESTED: may_move,
        substitution.BETTER_PREFERRED_NODE_FOUND: may_move,
        substitution.PREFERRED_NODE_FOUND: UNKNOWN,
        substitution.JUST_FENCED: unknown_if(c.lock[c.node_of[s]] == "fencing"),
        substitution.DEFERRED: c.disarm == "deferred",
        substitution.IGNORING: c.disarm.isin("disarming", "disarmed"),  # the model has only this mode
    }
    plans["node"].facts[substitution.NODES_ALREADY_STEPPED] = UNKNOWN
    plans["disarm"].facts |= {
        substitution.NODES_ALREADY_STEPPED: UNKNOWN,
        SERVICES_MAY_HAVE_MOVED: False,  # no configuration of these tables has moves by hand
        substitution.ALL_IN_MODE_DISARM: c.every(lambda n: c.mode[n] == "disarm"),
    }
    by_table = build_semantics(c, plans)
    lrm, uncounted = by_table["lrm"], substitution.UNCOUNTED_STATES
    lrm.facts |= {
        substitution.RECORDS_ACTIVE: c.some(lambda s: involves_node(c, n, s) & ~c.state[s].isin(*uncounted)),
        substitution.DISARM_WANTED: c.disarm != "armed",
        substitution.ANY_JOB_READY: unknown_if(c.some(partial(job_ready, c, n, any_target=True))),
        substitution.STOP_UNTRIED: lrm.facts[lrm_table.STOP_READY],
    }
    lrm.effects[substitution.CHOOSE_ANY_JOB] = list_job_choices(any_target=True)
    return by_table


build_pve_model = partial(build_cluster_model, meaning=build_pve_semantics)


def with_modelled_actions(table: Table) -> Table:
    """Return the table with NEW_REQUEST_ID for RENEW_REQUEST_ID: they differ only in a field that the model lacks."""
    renamed = {substitution.RENEW_REQUEST_ID: NEW_REQUEST_ID}
    rows = (replace(row, do=tuple(renamed.get(action, action) for action in row.do)) for row in table.rows)
    return replace(table, rows=tuple(rows))
