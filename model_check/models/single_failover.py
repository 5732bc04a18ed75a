"""Restrict a model of two nodes to one failover, from node 0 to node 1.

TLC would need half an hour to compare all runs of two nodes with the specification. Most of them differ only in steps
of daemons that have nothing to do. The restriction only adds guards, so each remaining run is one of the full model.
"""

from collections.abc import Iterator

from model_check.language.expr import Expr
from model_check.language.model import Action, Context, Model

MASTER_DETOURS = ("(refused)", "crm.master.no_quorum", "crm.master.done", "crm.wait.follow", "node.online.lost")
"""Ends of the names of those actions of a CRM that a failover does not need."""


def restrict_to_single_failover(model: Model) -> None:
    """Remove the master's detours, the steps of an LRM without the service, and all but one recovery.

    Time, crashes, pauses and the failed calls of the LRM are not restricted.
    """
    model.actions = [
        action.restrict(*_list_guards(model.state(), action))
        for action in model.actions
        if not (action.row.startswith("crm.") and action.name.endswith(MASTER_DETOURS))
    ]


def _list_guards(c: Context, action: Action) -> Iterator[Expr]:
    if action.row.startswith("lrm."):
        yield c.node_of[0] == action.params[0]
    if action.name == "crm.master.write service.recovery.start":
        yield c.plan_destination[0] == 1
        yield c.lrm[0] == "wait_for_agent_lock"  # otherwise each of its phases would multiply the later states
