"""``hacore protocol prove``: obligations and exit codes."""

import json
from pathlib import Path

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables import HEARTBEAT
from model_check.checks import interlock, reviewed_rows
from model_check.language.expr import BOOL, TRUE, Count, Domain, every, some
from model_check.language.model import Context, Field, Model
from model_check.models.properties import SAFETY_PROPERTIES
from model_check.proof import theorem
from model_check.proof.induction import Prover
from tests.model_check.changed_tables import change_row
from tests.unit.admin.cli.fake_cluster import run_without_cluster


def prove(*words: str, exit_code: int = 0) -> str:
    return run_without_cluster(exit_code, "protocol", "prove", *words)


def use_model(monkeypatch: pytest.MonkeyPatch, model: Model) -> None:
    """Replace the models to be proved."""
    monkeypatch.setattr(theorem, "make_prover", lambda *_: Prover(model, timeout_s=0.1))
    monkeypatch.setattr(interlock, "make_interlock_prover", lambda *_: Prover(Model("idle", [])))
    monkeypatch.setattr(interlock, "make_hold_prover", lambda *_: Prover(Model("idle", [])))


# ------------------------------------------------------------------------------------------------------------- proof


@pytest.mark.thorough
def test_each_obligation_has_a_line() -> None:
    lines = prove("lrm.wait.arm").splitlines()
    assert lines[-2].startswith("100%  ")
    assert all(" preserves " in line and ": proved (" in line for line in lines[:-1])
    assert lines[-1].startswith(f"{len(lines) - 1} obligations in ")
    assert lines[-1].endswith(f": {len(lines) - 1} proved, 0 refuted, 0 unknown")
    assert prove("lrm.wait.arm", "--quiet").count("\n") == 1


@pytest.mark.thorough
def test_json_from_several_processes_lists_all_obligations() -> None:
    answer = json.loads(prove("world.lrm_starts", "--json"))
    assert answer["rows"] == ["world.lrm_starts"]
    assert (answer["refuted"], answer["unknown"]) == (0, 0)
    assert answer["proved"] == len(answer["obligations"])
    assert {obligation["action"] for obligation in answer["obligations"]} == {"start", "world.lrm_starts"}
    assert answer["safety"] == {prop.name: prop.sentence for prop in SAFETY_PROPERTIES}
    assert answer["assumptions"] == theorem.ASSUMPTIONS
    outcomes = {(it["action"], it["invariant"], it["verdict"], it["counterexample"]) for it in answer["obligations"]}
    assert ("world.lrm_starts", "Shield", "proved", "") in outcomes


def test_changed_row_outside_the_model_is_not_proved(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    model = switch_model()
    model.invariants["off"] = TRUE
    use_model(monkeypatch, model)
    assert "always holds" in prove()
    (tmp_path / "reviewed").write_text(reviewed_rows.format_rows(change_row("lrm.wait.idle", do=(HEARTBEAT,))))
    monkeypatch.setattr(reviewed_rows, "REVIEWED_PATH", tmp_path / "reviewed")
    output = prove(exit_code=4)
    assert "lrm.wait.idle drops HEARTBEAT" in output
    assert "always holds" not in output


def switch_model() -> Model:
    model = Model("switch", [Field("on", BOOL)])

    @model.action
    def turn(c: Context) -> None:
        c.on = ~c.on

    model.invariants["off"] = ~model.state().on
    return model


def infinite_model() -> Model:
    """Return a model without a finite counterexample: each node has one above it only if there are infinitely many."""
    node = Domain("Node", 2)
    model = Model("endless", [Field("rank", Count(3), (node,)), Field("over", BOOL)])

    @model.action
    def end(c: Context) -> None:
        c.over = True

    c = model.state()
    model.invariants["endless"] = every(node, lambda n: some(node, lambda k: c.rank[n] < c.rank[k]))
    model.invariants["some_node"] = some(node, lambda n: c.rank[n] == c.rank[n])
    model.invariants["going"] = ~c.over
    return model


def test_refuted_obligation_is_shown_with_its_counterexample(monkeypatch: pytest.MonkeyPatch) -> None:
    use_model(monkeypatch, switch_model())
    output = prove("--quiet", exit_code=4)
    assert "turn preserves off: refuted (" in output
    assert "\n  after  on: False -> True\n" in output
    assert "So the following always holds" not in output
    answer = json.loads(prove("--json", exit_code=4))
    assert "on: False -> True" in next(
        obligation["counterexample"] for obligation in answer["obligations"] if obligation["verdict"] == "refuted"
    )


def test_undecided_obligation_exits_with_3(monkeypatch: pytest.MonkeyPatch) -> None:
    use_model(monkeypatch, infinite_model())
    monkeypatch.setattr(Prover, "affected_invariants", lambda _, number: ["going"] if number else [])
    output = prove(exit_code=3)
    assert "end preserves going: unknown (" in output


def test_summary_of_a_whole_proof_lists_properties_and_assumptions(monkeypatch: pytest.MonkeyPatch) -> None:
    model = switch_model()
    model.actions.clear()
    model.add_action("idle", lambda c: setattr(c, "on", False))
    use_model(monkeypatch, model)
    text = prove()
    assert "2 proved, 0 refuted, 0 unknown" in text
    assert [prop.sentence for prop in SAFETY_PROPERTIES if prop.sentence not in text] == []
    assert [sentence for sentence in theorem.ASSUMPTIONS.values() if sentence not in text] == []


def test_every_row_of_a_daemon_is_in_the_proof() -> None:
    actions = {name for action in theorem.build_model().actions for name in (action.row, *action.tags)}
    rows = {row.id for name in ("lrm", "crm") for row in TABLES[name].rows}
    assert rows - actions == set()
