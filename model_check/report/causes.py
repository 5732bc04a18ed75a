"""Why a row fires in a run. A fact may have several causes, but a counterexample should name the one that applies."""

from __future__ import annotations

import re
from collections.abc import Mapping

from hacore.core.protocol.table import Fact, Guard, Row
from hacore.core.protocol.tables import lrm_table, node_table, service_table
from model_check.language.expr import FALSE
from model_check.language.state_encoding import Instance
from model_check.models.configs import ModelConfig
from model_check.models.rows import UNKNOWN, ThreeValued, evaluate_guard
from model_check.report.outcome import Step

SUSPICIONS = {
    service_table.NODE_LOST: True,
    service_table.NODE_OVERDUE: True,
    service_table.NODE_ONLINE: False,
    node_table.ONLINE: False,
}
"""The facts that depend on a node's heartbeat, each with its value while the master misses the heartbeat."""

OUTAGES = {
    "world.node_crashes": "node {n} has crashed",
    "world.watchdog_resets": "the watchdog has reset node {n}",
    "world.node_shuts_down": "node {n} has shut down",
    "world.node_is_verified_off": "node {n} was switched off",
    "world.operator_confirms_node_off": "an operator has confirmed that node {n} is off",
    "world.lrm_dies": "the LRM of node {n} was killed, which has stopped its heartbeat",
}
"""Events after which a node has no heartbeat until its LRM takes a step."""

MAX_LIST_LENGTH = 80
"""Up to this many characters, a meaning with an "or" reads as one cause."""


class Situation:
    """The state of a model during a run, and what has happened to its nodes.

    ``config``: that of the cluster's model; None for a separate model, whose fields have other meanings.
    """

    def __init__(self, initial: Mapping[str, object], config: ModelConfig | None) -> None:
        self.values = {place: str(value) for place, value in initial.items()}
        self.has_defects = config is not None and config.defects
        """Whether a fault episode is a defect of a node that still reaches the store."""
        self._is_cluster = config is not None
        self._outages: dict[str, str] = {}

    def advance(self, step: Step, instance: Instance) -> None:
        """Take the next step of the run."""
        self.values |= {place: new for place, (_, new) in step.changes.items()}
        node = str(instance.binding.get("n"))
        if outage := OUTAGES.get(instance.action.name):
            self._outages[node] = outage.format(n=node)
        elif step.row.startswith("lrm."):
            self._outages.pop(node, None)

    def find_cause(self, row: Row, binding: Mapping[str, int]) -> str:
        """Return a clause that says why the row has just fired; "" if its guard is easier to read in the table."""
        if self._is_cluster and any(_requires(row.guard, fact, value) for fact, value in SUSPICIONS.items()):
            return self._explain_suspicion(self._find_node(binding))
        if not isinstance(row.guard, Fact):
            return ""
        cause = self._choose_cause(row.guard, binding) if self._is_cluster else ""
        return cause or describe_fact(row.guard) or f"{row.guard} holds"

    def _find_node(self, binding: Mapping[str, int]) -> str:
        if "n" in binding:
            return str(binding["n"])
        return self.values.get(f"node_of[{binding.get('s')}]", "0")  # a field that never changes has no value here

    def _explain_suspicion(self, node: str) -> str:
        if node in self._outages:
            return self._outages[node]
        if self.values.get(f"fault[{node}]", "none") != "none":
            return f"node {node} reports a defect" if self.has_defects else f"node {node} is cut off from the store"
        if self.values.get(f"lrm[{node}]") == "exited":
            return f"the LRM of node {node} has exited, which has stopped its heartbeat"
        return f"the heartbeat of node {node} is late, although the node is alive"

    def _choose_cause(self, fact: Fact, binding: Mapping[str, int]) -> str:
        """Return the cause of a fact that has several; "" if the fields of the model do not tell them apart."""
        node = self._find_node(binding)
        mode, outcome = self.values.get(f"mode[{node}]"), self.values.get(f"published_outcome[{binding.get('s')}]")
        causes = {
            lrm_table.FENCE_REQUESTED: f"a service of node {node} is in state fence",
            node_table.ONLINE: f"the heartbeat of node {node} is recent",
            service_table.NEW_RELEASE_REQUESTED: f"the LRM of node {node} has published mode {mode}",
            service_table.START_FAILED: f"the start on node {node} has failed",
            service_table.WANT_DISABLED: "the requested state is disabled",
        }
        if self.values.get(f"node_state[{node}]") == "fence":
            causes[lrm_table.FENCE_REQUESTED] = f"the master has marked node {node} for fencing"
        if outcome == "wrong_node":
            causes[service_table.START_FAILED] = f"the service does not belong on node {node}"
        return causes.get(fact, "")


def _requires(guard: Guard, fact: Fact, value: bool) -> bool:
    """Return whether the guard can hold only if the fact has this value."""
    values = dict.fromkeys(guard.facts(), UNKNOWN) | {fact: ThreeValued.of(not value)}
    return evaluate_guard(guard, values).may is FALSE


def describe_fact(fact: Fact) -> str:
    """Return a fact's meaning as a clause; "" if it is a long list of causes."""
    is_list = len(fact.sentence) > MAX_LIST_LENGTH and re.search("[,;] or |Otherwise", fact.sentence)
    return "" if is_list else as_clause(fact.sentence)


def as_clause(sentence: str) -> str:
    return sentence[:1].lower() + sentence[1:].rstrip(".")
