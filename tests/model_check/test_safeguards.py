"""Each fact and action is declared, and tables that lose a safeguard are not proved."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import device_action, local_action, phase_row, read_fact, state_row
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import (
    GRANTED,
    disarm_table,
    lrm_table,
    service_table,
    takeover_table,
    watchdog_table,
)
from model_check import declarations
from model_check.checks.reviewed_rows import REVIEWED_PATH, format_rows
from model_check.checks.safeguards import check_safeguards
from model_check.checks.table_models import FENCING_MODEL, WORKER_MODEL
from model_check.declarations import DECLARATIONS, Irrelevant, Modelled, Safeguard, list_declared
from model_check.language.expr import FALSE, TRUE
from model_check.models import MODELLED_TABLES, build_semantics, chosen_fencing, declare_cluster, single_job
from model_check.models.configs import PROOF_CONFIG
from model_check.models.fields import PLANNED_TABLES
from model_check.models.master_plans import WRITING_ACTIONS
from model_check.models.rows import UNKNOWN, TableSemantics
from model_check.report.formats import format_check
from model_check.report.outcome import Verdict
from model_check.variant import Variant
from tests.model_check.changed_tables import add_waiting_state, change_row, remove_rows, replace_rows
from tests.support.repository import ROOT

DISARM = disarm_table.DISARM
DEFER, DONE = DISARM.by_id["disarm.disarming.defer"], DISARM.by_id["disarm.disarming.done"]
PENDING = disarm_table.MOVE_OR_RECOVERY_PENDING
SAFEGUARDS = [(name, group) for name in TABLES for group in DECLARATIONS[name] if isinstance(group, Safeguard)]


@pytest.mark.parametrize("name", TABLES)
def test_each_fact_and_action_is_declared_once(name: str) -> None:
    declared = Counter(word for group in DECLARATIONS[name] for word in group.names.split())
    assert declared == Counter(map(str, (*TABLES[name].facts, *TABLES[name].actions)))
    assert all(group.reason.endswith(".") for group in DECLARATIONS[name])


def test_safeguards_name_assumptions_of_the_docs() -> None:
    headings = re.findall(r"^#+ (.+)", (ROOT / "docs/reference/assumptions.md").read_text(), re.MULTILINE)
    assert {safeguard.assumption for _, safeguard in SAFEGUARDS} <= set(headings)


def test_reviewed_rows_are_the_current_ones() -> None:
    assert REVIEWED_PATH.read_text() == format_rows(TABLES), "run `python -m model_check.checks.reviewed_rows`"


SEPARATE_SEMANTICS = {
    "service": (FENCING_MODEL, chosen_fencing.build_service_semantics),
    "node": (FENCING_MODEL, chosen_fencing.build_node_semantics),
    "worker": (WORKER_MODEL, single_job.build_semantics),
}
"""By table of the cluster's model: another model of it."""


def list_tracked_facts(semantics: TableSemantics) -> set[str]:
    return {str(fact) for fact in semantics.facts if set(semantics.truth_of(fact)) - {TRUE, FALSE}}


@pytest.mark.parametrize("name", MODELLED_TABLES)
def test_declarations_agree_with_the_proof(name: str) -> None:
    """The proof must cover both values of an irrelevant fact, and some model must track a modelled one."""
    semantics = build_semantics(declare_cluster(replace(PROOF_CONFIG, policy="freeze")).state())[name]
    truths = {str(fact): semantics.truth_of(fact) for fact in semantics.facts}
    tracked = list_tracked_facts(semantics)
    if name in SEPARATE_SEMANTICS:
        model, build = SEPARATE_SEMANTICS[name]
        tracked |= list_tracked_facts(build(model.build(TABLES).state()))
    for fact in list_declared(name, Modelled) & set(map(str, TABLES[name].facts)) - {"POLICY_FREEZE", "POLICY_MIGRATE"}:
        assert fact in tracked
    for fact in list_declared(name, Irrelevant) & set(truths) - {"REPAIRABLE"}:  # open while the service runs
        assert truths[fact].may is UNKNOWN.may, fact
        assert truths[fact].must is UNKNOWN.must, fact
    assert list_declared(name, Irrelevant).isdisjoint(map(str, (*semantics.effects, *WRITING_ACTIONS)))


def test_model_writes_each_row_with_a_modelled_action() -> None:
    """Otherwise it drops such a row if the state stays the same, such as one that redirects a live move."""
    for name in PLANNED_TABLES:
        modelled = {action for action in TABLES[name].actions if str(action) in list_declared(name, Modelled)}
        assert modelled - WRITING_ACTIONS <= {service_table.KEEP_TARGET}


def test_undeclared_name_of_hacore_is_not_proved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(declarations.DECLARATIONS, "copy", DECLARATIONS["copy"][:-1])
    assert "copy.found.stop uses REPORT_COPY, which is not declared" in check_safeguards(TABLES).problem


@pytest.mark.thorough
@pytest.mark.parametrize(("name", "safeguard"), SAFEGUARDS, ids=lambda value: getattr(value, "assumption", value))
def test_each_row_that_drops_an_action_of_a_safeguard_is_named(name: str, safeguard: Safeguard) -> None:
    for row in TABLES[name].rows:
        for action in row.do:
            if str(action) in safeguard.actions.split():
                kept = tuple(other for other in row.do if other != action)
                check = check_safeguards(change_row(row.id, do=kept, given=()))
                assert f"'{safeguard.assumption}' is not upheld: {row.id} drops {action}" in check.problem


APPROVED = read_fact("APPROVED", "An operator has agreed.")
LOST_SAFEGUARDS = {
    "a removed row": (remove_rows(DEFER.id), "Moves by hand", f"drops or weakens {PENDING}"),
    "a hazard with an exception": (
        change_row(DEFER.id, guard=PENDING & ~disarm_table.ALL_RELEASED),
        "Moves by hand",
        f"drops or weakens {PENDING}",
    ),
    "a permission with an alternative": (
        change_row("service.started.lost", guard=service_table.NODE_LOST | service_table.MOVE_PAUSED),
        "Stopped services",
        "service.started.lost drops or weakens NODE_LOST",
    ),
    "an unchanged row further up": (
        replace_rows({DONE.id: (), DEFER.id: (DONE, DEFER)}),
        "Moves by hand",
        f"{DONE.id} drops or weakens {PENDING}",
    ),
    "a condition of the store": (
        change_row("crm.wait.campaign", given=()),
        "Store",
        "crm.wait.campaign drops or weakens MANAGER_LOCK_SEEN",
    ),
    "a target behind a fact": (
        change_row("takeover.watching.wait", target="forgotten"),
        "Store",
        "takeover.watching.wait bypasses VOTE_SPARE",
    ),
    "a step after a failed one": (
        change_row("takeover.stopped.continue", guard=~takeover_table.STEP_DONE),
        "Facts and actions",
        "takeover.stopped.continue drops or weakens STEP_DONE",
    ),
    "a target behind an action": (
        change_row("takeover.following.continue", target="departed"),
        "Store",
        "takeover.following.continue bypasses END_CLAIM",
    ),
    "an action in another row": (
        change_row("service.started.stay", do=(service_table.RECORD_RELEASE,)),
        "Outside moves",
        "service.started.stay adds RECORD_RELEASE",
    ),
    "an action in a new state": (
        add_waiting_state("service.error.stay", do=(service_table.RECORD_RELEASE,)),
        "Outside moves",
        "service.error.stay adds RECORD_RELEASE",
    ),
    "an answer without its request": (
        change_row("lrm.maintenance.renew_lock", do=(), given=()),
        "Facts and actions",
        "lrm.maintenance.confirmed can use GRANTED after HEARTBEAT",
    ),
    "an answer in another state": (
        change_row("lrm.active.guarded", guard=lrm_table.ACCEPTED | GRANTED),
        "Facts and actions",
        "lrm.active.guarded can use GRANTED after KEEP_ALIVE",
    ),
    "another order of actions": (
        change_row("watchdog.armed.move_deadline", do=(watchdog_table.ACCEPT, watchdog_table.MOVE_DEADLINE)),
        "Facts and actions",
        "watchdog.armed.move_deadline does ACCEPT before MOVE_DEADLINE",
    ),
    "an end of a round elsewhere": (
        change_row("gate.due.crashed", ends_round=True),
        "Facts and actions",
        "gate.due.crashed ends the round in a state in which no round begins",
    ),
    "a condition of the store that the model equates": (
        change_row("crm.master.write", given=TABLES["crm"].by_id["crm.master.take_agent_lock"].given),
        "Store",
        "crm.master.write does WRITE_CHANGES without the store's check of BASIS_CURRENT",
    ),
    "a fact that ends the reads of a state": (
        change_row("lrm.active.round_late", guard=lrm_table.ROUND_LATE | lrm_table.KILL_DUE),
        "Facts and actions",
        "lrm.active.round_late adds KILL_DUE to a state",
    ),
    "a fact that a state does not read": (
        change_row("lrm.lost.give_up", guard=lrm_table.KILL_DUE & ~lrm_table.RELEASABLE),
        "Facts and actions",
        "lrm.lost.give_up adds RELEASABLE to a state",
    ),
    "a wait after a permission": (
        add_waiting_state("disarm.disarming.done", until=APPROVED),
        "Moves by hand",
        "disarm.disarming.done puts a new state before disarmed, during which ALL_RELEASED may change",
    ),
    "a new effect": (
        change_row("worker.begin.running", do=(device_action("SNAPSHOT", "Take a snapshot."),)),
        "Facts and actions",
        "worker.begin.running does SNAPSHOT, whose effect the model lacks",
    ),
}


@pytest.mark.parametrize(("tables", "assumption", "change"), LOST_SAFEGUARDS.values(), ids=LOST_SAFEGUARDS)
def test_lost_safeguard_is_not_proved(tables: Mapping[str, Table], assumption: str, change: str) -> None:
    check = check_safeguards(tables)
    assert check.verdict is Verdict.NOT_PROVED
    assert assumption in format_check(check)
    assert re.search(f"'{assumption}' is not upheld: .*{change}", check.problem), check.problem


LOG = device_action("LOG", "Write a line to the log.")
KEPT_SAFEGUARDS = {
    "a stricter guard": change_row(
        "service.new.start", guard=TABLES["service"].by_id["service.new.start"].guard & APPROVED
    ),
    "a wider hazard": change_row(DEFER.id, guard=PENDING | ~APPROVED),
    "an equivalent guard": change_row(DEFER.id, guard=~~PENDING),
    "a renamed row": replace_rows({DEFER.id: state_row("disarm.disarming.other", DEFER.guard, DEFER.target)}),
    "no report": change_row("service.recovery.blocked", do=(service_table.RECORD_BLOCKED,)),
    "a new local action": change_row("service.new.start", do=(local_action("PAGE", "Page an operator."),)),
    "a new state": add_waiting_state("service.new.node_off"),
    "a wait before a recovery": add_waiting_state("service.new.node_off", until=APPROVED),
    "a new state before an answer": add_waiting_state("lrm.active.renew_lock"),
    "a new row that waits": replace_rows(
        {
            "crm.master.done": (
                phase_row("crm.master.pause", "master.deciding", APPROVED, "master.round_done"),
                TABLES["crm"].by_id["crm.master.done"],
            )
        }
    ),
    "a declared effect": Variant(
        change_row("worker.begin.running", do=(LOG,))["worker"], irrelevant={LOG: "It only informs operators."}
    ),
}


@pytest.mark.parametrize("tables", KEPT_SAFEGUARDS.values(), ids=KEPT_SAFEGUARDS)
def test_change_that_keeps_the_safeguards_is_left_to_the_proof(tables: Mapping[str, Table]) -> None:
    assert check_safeguards(tables).problem == ""
