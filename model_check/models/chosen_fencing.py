"""A model of the service and node tables that asks only why a node is fenced: one service, in a cluster of three.

The cluster's model lets a master give up any node, because that cannot run a service twice. Here the fencing of a node
that is not lost needs a reason, and a vote to spare. The model follows the service from node to node.

A record takes steps until its state stays the same, and the documents change only then. Each fact that is not listed
here may have any value, and an LRM may give any answer. Assumed is that the code computes FENCE_IF_STUCK and NODE_LOST
as their sentences say, and that a node whose fencing is under way counts as one without a vote.
"""

from __future__ import annotations

from functools import partial

from hacore.core.protocol.properties import FENCING_KEEPS_QUORUM, NO_NEEDLESS_FENCING
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import FENCED, node_table, service_table
from model_check.language.expr import FALSE, TRUE, Expr, implies, ite
from model_check.language.model import Context, Model, choice, flag
from model_check.models.master_plans import NODE_CHANGING_ACTIONS
from model_check.models.rows import TableSemantics, ThreeValued, add_rows, unknown_if

ANSWERS = {
    "success": "the_node_reports_success",
    "stuck": "the_node_cannot_stop_or_move_the_service",
    "unknown": "the_node_cannot_determine_whether_the_service_runs",
    "unclean": "the_node_cannot_stop_the_broken_service",
    "other": "the_node_gives_another_answer",
}
"""The values of the field ``answer``, and the events that set them."""

FIELDS = (
    choice("answer", ("none", *ANSWERS), "The LRM's answer to the record's request."),
    choice("condition", ("online", "late", "lost"), "The service's node. A late one has missed some heartbeats."),
    flag("others_vote", "The other two nodes are up, so the store can spare the service's node.", initial=True),
    flag("asks_for_fencing", "The service is configured with fence_if_stuck.", initial=True),
    flag("deciding", "The record has just changed its state, so it takes another step with the same documents."),
    flag("stop_has_failed", "History: a stop has failed on this node, and no success was reported since."),
)


def build_fencing_model(service: Table = service_table.SERVICE, node: Table = node_table.NODE) -> Model:
    """Build the model, with its properties as invariants."""
    states = (
        choice("service", service.by_state, "The state in the service table.", initial="started"),
        choice("node", node.by_state, "The state of the service's node in the node table.", initial="online"),
    )
    model = Model("chosen fencing", (*FIELDS, *states))
    c = model.state()
    add_rows(model, build_service_semantics(c), service)
    add_rows(model, build_node_semantics(c), node)
    _add_answers(model)
    _add_faults(model)
    model.invariants = {
        FENCING_KEEPS_QUORUM.name: implies(_is_live_node_fenced(c), c.others_vote),
        NO_NEEDLESS_FENCING.name: implies(_is_live_node_fenced(c), c.asks_for_fencing & c.stop_has_failed),
    }
    return model


def _is_being_fenced(c: Context) -> Expr:
    return (c.service == "fence") | (c.node == "fence")


def _is_live_node_fenced(c: Context) -> Expr:
    return _is_being_fenced(c) & (c.condition != "lost")


def _may_documents_change(c: Context) -> Expr:
    """Not within a decision, and not before a fencing has taken effect, so that the properties judge what was read."""
    return ~c.deciding & ~_is_live_node_fenced(c)


def build_service_semantics(c: Context) -> TableSemantics:
    def change_node(c: Context) -> None:
        c.overwrite("condition", [], "online")
        c.overwrite("node", [], "online")
        c.overwrite("stop_has_failed", [], value=False)

    def enter(c: Context, target: str) -> str:
        c.deciding = c.service != target
        c.answer = ite(c.service == target, c.answer, "none")
        return target

    only_if_lost = unknown_if(c.condition == "lost")
    return TableSemantics(
        state_field="service",
        params="",
        facts={
            service_table.ANSWERED: c.answer != "none",
            service_table.SUCCEEDED: c.answer == "success",
            service_table.STOP_FAILED: c.answer == "stuck",
            service_table.UNDETERMINED: c.answer.isin("unknown", "unclean"),
            service_table.CLEANUP_FAILED: ThreeValued(c.stop_has_failed, c.answer == "unclean"),
            service_table.START_FAILED: unknown_if(c.answer == "other"),
            service_table.WRONG_NODE: unknown_if(c.answer == "other"),
            service_table.FOUND_DOWN: unknown_if(c.answer == "other"),
            service_table.FENCE_IF_STUCK: unknown_if(c.asks_for_fencing & c.others_vote),
            service_table.NODE_LOST: only_if_lost,
            service_table.NODE_OVERDUE: only_if_lost,
            service_table.NODE_OFF: only_if_lost,
            FENCED: only_if_lost,
        },
        effects=dict.fromkeys((*NODE_CHANGING_ACTIONS, service_table.ASSIGN_HOLDER), change_node),
        call_conditions=(TRUE, FALSE),
        on_enter=enter,
    )


def build_node_semantics(c: Context) -> TableSemantics:
    only_if_lost = unknown_if(c.condition == "lost")
    return TableSemantics(
        state_field="node",
        params="",
        facts={
            node_table.ONLINE: ThreeValued(c.condition != "late", c.condition == "online"),
            node_table.SERVICES_IN_FENCE: c.service == "fence",
            node_table.BLOCKS_START: only_if_lost,
            node_table.ABSENCE_TIMEOUT: only_if_lost,
            FENCED: only_if_lost,
        },
        call_conditions=(TRUE, FALSE),
        on_enter=lambda _, target: "unknown" if target == "removed" else target,
    )


def _add_answers(model: Model) -> None:
    def report(answer: str, c: Context) -> None:
        c.when(_may_documents_change(c))
        c.answer = answer
        c.stop_has_failed = {
            "success": FALSE,
            "stuck": c.stop_has_failed | (c.service != "migrate"),  # after a failed live move, the service runs on
            "unknown": c.stop_has_failed | c.service.isin("request_stop", "relocate"),
            "unclean": TRUE,
            "other": c.stop_has_failed,
        }[answer]

    for answer, event in ANSWERS.items():
        model.add_action(f"world.{event}", partial(report, answer))


def _add_faults(model: Model) -> None:
    @model.event
    def another_node_fails_or_is_fenced(c: Context) -> None:
        c.when(_may_documents_change(c))
        c.others_vote = False

    @model.event
    def the_other_node_returns(c: Context) -> None:
        c.when(_may_documents_change(c))
        c.others_vote = True

    @model.event
    def an_operator_turns_off_fencing_for_failed_stops(c: Context) -> None:
        c.when(_may_documents_change(c))
        c.asks_for_fencing = False

    @model.event
    def the_heartbeat_of_the_node_is_late(c: Context) -> None:
        c.when(_may_documents_change(c), c.condition == "online")
        c.condition = "late"

    @model.event
    def the_node_is_lost(c: Context) -> None:
        c.when(~c.deciding)
        c.condition = "lost"

    @model.event
    def the_node_returns(c: Context) -> None:
        c.when(~c.deciding, ~_is_being_fenced(c))
        c.condition = "online"
