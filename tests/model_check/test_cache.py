"""Results come from the cache only while everything that they depend on is the same."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

import pytest

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.notation import local_fact
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import copy_table, lrm_table
from model_check.cache import INPUT_DIRS, RESULTS_VARIABLE, ResultCache, digest_program
from model_check.checks import known_checks, runner
from model_check.checks.known_checks import digest_without_rows, is_row_source, list_table_modules
from model_check.checks.known_explorations import explore_once
from model_check.checks.liveness import check_liveness
from model_check.checks.runner import CheckRun, Job, Level, TableSource, lint_tables
from model_check.explore import explore
from model_check.language.expr import BOOL, TRUE, Domain, Ref
from model_check.language.ground import GroundModel
from model_check.language.model import Context, Field, Model, choice, flag
from model_check.models.liveness import STARTABLE_RUNS, LivenessProperty
from model_check.mutants.operators import builtin_mutants, mutate_table
from model_check.proof import lint as lint_module
from model_check.proof.induction import Obligation, ProofVerdict, Prover
from model_check.proof.known_proofs import KnownProofs
from model_check.proof.lint import lint
from model_check.proof.theorem import make_prover
from model_check.report.outcome import Check, Verdict
from tests.model_check.changed_tables import add_waiting_state, change_row, remove_rows
from tests.support.protocol_command import run_protocol
from tests.support.repository import ROOT

ROW = "lrm.wait.take_lock"
COPY_ROW = copy_table.COPY.rows[0].id


@pytest.fixture
def small_lint(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lint only the table ``copy``, because these tests lint six times."""
    monkeypatch.setattr(runner, "lint", lambda tables, *_: lint([table for table in tables if table.name == "copy"]))


def run_lint(*options: object) -> tuple[int, bool]:
    """Return the exit code, and whether the result was from the cache."""
    answer = run_protocol("check", "--json", "--only", "lint", *options)
    (check,) = json.loads(answer.stdout)["checks"]
    return answer.exit_code, check["is_cached"]


@pytest.mark.thorough
@pytest.mark.usefixtures("small_lint")
def test_second_run_is_cached_and_says_so() -> None:
    assert [run_lint("--no-cache"), run_lint(), run_lint(), run_lint("--no-cache")] == [
        (0, is_cached) for is_cached in (False, False, True, False)
    ]
    line, summary = run_protocol("check", "--only", "lint").stdout.splitlines()
    assert line.endswith(" cached")
    assert "1 from the cache" in summary
    for path in Path(os.environ[RESULTS_VARIABLE]).iterdir():
        path.write_text("{")
    assert run_lint() == (0, False)


@pytest.mark.thorough
@pytest.mark.usefixtures("small_lint")
def test_changed_file_of_tables_is_checked_again_and_its_failure_is_not_cached(tmp_path: Path) -> None:
    file, exported = tmp_path / "mine.json", json.loads(json.dumps(export(copy_table.COPY)))
    file.write_text(json.dumps({"copy": exported}))
    assert [run_lint("--tables", file) for _ in range(2)] == [(0, False), (0, True)]
    exported["rows"].insert(1, {**exported["rows"][0], "id": "copy.shadowed"})
    file.write_text(json.dumps({"copy": exported}))
    assert [run_lint("--tables", file) for _ in range(2)] == [(3, False), (3, False)]


def test_nothing_is_stored_if_an_input_was_replaced_during_the_run(tmp_path: Path) -> None:
    file = tmp_path / "mine.json"
    file.touch()
    results = ResultCache(tables=[file])
    results.store("before", 1)
    before_ns = file.stat().st_ctime_ns
    while file.stat().st_ctime_ns == before_ns:  # its content is the same again
        file.write_text("")
    results.store("after", 1)
    assert [results.load(key, int) for key in ("before", "after")] == [1, None]


def test_selection_without_checks_is_an_error() -> None:
    answer = run_protocol("check", "--quick", "--only", "refine")
    assert answer.exit_code == 2
    assert "no check 'refine', only lint, prove, explore" in answer.stderr


@pytest.mark.parametrize("old", [None, TableSource()])
def test_no_two_jobs_of_a_run_share_a_result(old: TableSource | None) -> None:
    jobs = CheckRun(Level.LONG, TableSource(), old, ResultCache()).list_jobs()
    assert len({(job.group, job.name, job.config) for job in jobs}) == len(jobs)


def test_programs_and_specification_are_inputs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert {path.name for path in INPUT_DIRS} == {"hacore", "model_check", "spec"}
    monkeypatch.setattr(known_checks, "INPUT_DIRS", (tmp_path,))
    digests = [digest_without_rows()]
    (tmp_path / "HACluster.tla").touch()
    digests.append(digest_without_rows())
    monkeypatch.setattr(lrm_table, "GRANTED", local_fact("GRANTED", "Another meaning."))
    assert len({*digests, digest_without_rows()}) == 3


def test_tlc_is_an_input_of_its_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_cached(group: str) -> bool:
        job = Job(group, "any", partial(Check, group, "any", ""))
        [check] = CheckRun(Level.QUICK, TableSource(), None, ResultCache()).run([job])
        return check.is_cached

    assert [is_cached("spec"), is_cached("spec")] == [False, True]
    monkeypatch.setenv("TLA2TOOLS_JAR", __file__)
    assert not is_cached("spec")


def test_hash_of_a_program_follows_its_content_and_not_its_place(tmp_path: Path) -> None:
    (tmp_path / "one/part").mkdir(parents=True)
    (tmp_path / "one/part/search.c.in").write_text("1")
    shutil.copytree(tmp_path / "one", tmp_path / "other")
    assert digest_program([tmp_path / "one"]) == digest_program([tmp_path / "other"])
    (tmp_path / "other/part/search.c.in").write_text("2")
    assert digest_program([tmp_path / "one"]) != digest_program([tmp_path / "other"])


# ------------------------------------------------------------------------------------------------ tables that are read


def run_jobs(path: Path | None, *names: str) -> list[str]:
    """Run some jobs of the quick check. Return those that have done any work, such as building a model."""
    started: list[str] = []
    run = CheckRun(Level.QUICK, TableSource(path), None, ResultCache(), started.append)
    list(run.run([job for job in run.list_jobs() if job.name in names]))
    return [name for name in names if any(line.endswith(f": {name}") for line in started)]


def write_table(table: Table, directory: Path) -> Path:
    path = directory / f"{table.name}.json"
    path.write_text(json.dumps({table.name: export(table)}))
    return path


@pytest.mark.thorough
def test_job_runs_again_only_if_it_has_read_the_changed_table(tmp_path: Path) -> None:
    names = ("second copy", "gate", "StartableRuns")
    assert run_jobs(None, *names) == list(names)
    for table, expected in (("copy", ["second copy"]), ("gate", ["gate"]), ("node", ["StartableRuns"]), ("hold", [])):
        assert run_jobs(write_table(next(mutate_table(TABLES[table])).table, tmp_path), *names) == expected


@pytest.mark.thorough
def test_variant_with_code_gets_only_the_results_of_its_models(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(
        "from model_check.variant import Invariant, Variant\n"
        "never = lambda c, n: ~c.armed[n] | (c.config.name != 'killed')\n"
        "VARIANT = Variant(invariants=[Invariant('Unarmed', 'Only in one configuration.', never)])\n"
    )
    for source, expected in ((None, Verdict.PASSED), (path, Verdict.SAFETY)):
        run = CheckRun(Level.QUICK, TableSource(source), None, ResultCache())
        [check] = run.run([job for job in run.list_jobs() if job.name == "killed"])
        assert check.verdict is expected


def test_models_take_no_rows_from_the_modules_of_the_tables() -> None:
    """The hash of the programs leaves these out. Those that two modules name are in a configuration or the frame."""
    names = {name for module in list_table_modules() for name, value in vars(module).items() if is_row_source(value)}
    pattern = re.compile(rf"(?:_table|protocol)\.({'|'.join(names)})\.(?!name)|_table\.\w+_ROWS")
    sources = (ROOT / "model_check" / "models").rglob("*.py")
    imported = [module for name, module in sys.modules.items() if name.startswith("model_check.models")]
    assert {path.name for path in sources if pattern.search(path.read_text())} == {"configs.py", "leases.py"}
    assert not [value for module in imported for value in vars(module).values() if isinstance(value, Table)]


@pytest.mark.slow
def test_edit_in_the_module_of_a_table_keeps_the_results_of_other_tables(tmp_path: Path) -> None:
    for path in (*INPUT_DIRS, ROOT / "hacore_lab"):
        shutil.copytree(path, tmp_path / path.name, ignore=shutil.ignore_patterns("__pycache__"))
    script = """
from model_check.cache import ResultCache
from model_check.checks.runner import CheckRun, Level, TableSource
run = CheckRun(Level.QUICK, TableSource(), None, ResultCache(), print)
jobs = [job for job in run.list_jobs() if job.name in {"gate", "second copy"}]
print(*[check.verdict.name for check in run.run(jobs)])
"""
    check = partial(subprocess.check_output, [sys.executable, "-B", "-c", script], cwd=tmp_path, text=True)
    assert check().splitlines() == ["explore: gate", "explore: second copy", "PASSED PASSED"]
    with (tmp_path / "hacore/core/protocol/tables/copy_table.py").open("a") as module:
        module.write("COPY = COPY.replace_rows({'copy.found.belongs_here': ()})\n")
    assert check().splitlines() == ["explore: second copy", "PASSED SAFETY"]


@pytest.mark.thorough
def test_lint_asks_the_solver_only_about_changed_states(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []
    find_redundant = lint_module.redundant_facts

    def note_states(table: Table, without: set[str]) -> object:
        asked.extend(table.by_state.keys() - without)
        return find_redundant(table, without)

    monkeypatch.setattr(lint_module, "redundant_facts", note_states)
    assert (
        lint_tables({"node": TABLES["node"], "copy": add_waiting_state(COPY_ROW)["copy"]}, ResultCache()).problem == ""
    )
    for mutant in Random(1).sample([*mutate_table(TABLES["node"])], 12):
        expected = lint_tables({"node": mutant.table})
        asked.clear()
        assert lint_tables({"node": mutant.table}, ResultCache()) == expected
        assert set(asked) <= {mutant.table.by_id[mutant.row].state}


# ---------------------------------------------------------------------------------------------------- explorations


def explore_latch(*, is_set: bool = False, can_be_set: bool = False, is_checked: bool = True) -> tuple[Verdict, bool]:
    """Explore a model whose latch must never be set. Return the verdict, and whether it was from the cache."""
    model = Model("latch", [Field("latch", BOOL, (), is_set), Field("clock", BOOL)])

    @model.action
    def tick(c: Context) -> None:
        c.clock = ~c.clock
        c.latch = c.clock & (c.latch | can_be_set)

    model.invariants["Unset"] = ~model.state().latch if is_checked else TRUE
    ground = GroundModel(model)

    def run() -> Check:
        is_violated = explore(ground).violated is not None
        return Check("explore", "latch", "", Verdict.SAFETY if is_violated else Verdict.PASSED)

    check = explore_once(run, ResultCache(), ground, ())
    return check.verdict, check.is_cached


@pytest.mark.thorough
def test_exploration_is_reused_until_a_step_the_initial_state_or_an_invariant_changes() -> None:
    assert [explore_latch(), explore_latch()] == [(Verdict.PASSED, False), (Verdict.PASSED, True)]
    assert explore_latch(can_be_set=True, is_checked=False) == (Verdict.PASSED, False)
    assert explore_latch(can_be_set=True, is_checked=False, is_set=True) == (Verdict.PASSED, False)
    assert [explore_latch(can_be_set=True), explore_latch(can_be_set=True)] == [(Verdict.SAFETY, False)] * 2


@pytest.mark.thorough
def test_liveness_is_reused_unless_a_row_that_fires_or_the_fairness_changes() -> None:
    def check(prop: LivenessProperty = STARTABLE_RUNS, without: str = "") -> tuple[Verdict, bool]:
        found = check_liveness(prop, remove_rows(without) if without else TABLES, ResultCache())
        return found.verdict, found.is_cached

    assert check() == (Verdict.PASSED, False)
    assert check(without="service.new.balance") == (Verdict.PASSED, True)
    assert check(without="service.started.retry") == (Verdict.LIVENESS, False)
    empty = tuple(replace(assumption, groups=lambda *_: iter(())) for assumption in STARTABLE_RUNS.assumptions)
    assert check(replace(STARTABLE_RUNS, assumptions=empty)) == (Verdict.LIVENESS, False)


@pytest.mark.slow
def test_another_process_reuses_the_explorations_of_unchanged_models(tmp_path: Path) -> None:
    """The order of a set differs between processes, so it must not reach a formula."""
    file = tmp_path / "mine.json"
    file.write_text(json.dumps({"copy": export(copy_table.COPY)}))
    command = [sys.executable, "-m", "hacore", "protocol", "check", "--quick", "--json", "--only", "liveness"]
    subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": "1"})
    output = subprocess.check_output([*command, "--tables", file], env=os.environ | {"PYTHONHASHSEED": "2"})
    assert {check["is_cached"] for check in json.loads(output)["checks"]} == {True}


# ---------------------------------------------------------------------------------------------------------- proofs


def prove(prover: Prover) -> list[Obligation]:
    proved = KnownProofs(prover, ResultCache())
    return list(proved.complete(proved.prove_missing()))


def find_missing(prover: Prover) -> set[tuple[int, str]]:
    return {(number, name) for name, steps in KnownProofs(prover, ResultCache()).missing.items() for number in steps}


@pytest.mark.thorough
def test_proof_is_reused_until_its_step_its_invariants_or_the_premises_change() -> None:
    prover = make_prover([ROW])
    model, invariants, proof = prover.model, prover.invariants, prove(prover)
    assert all(found.verdict is ProofVerdict.PROVED and not found.is_cached for found in proof)
    assert {(found.step, found.invariant, found.is_cached) for found in prove(prover)} == {
        (found.step, found.invariant, True) for found in proof
    }

    weaker = make_prover([ROW], tables=lambda: change_row(ROW, guard=~lrm_table.ACCEPTED))
    same = {action.identity for action in model.actions}
    changed = {number for number, step in enumerate(weaker.steps) if step and step.identity not in same}
    missing = {number for number, _ in find_missing(weaker)}
    assert set() != missing <= changed

    needed = next(name for found in proof for name in found.used if name != found.invariant)
    without = {name: formula for name, formula in invariants.items() if name != needed}
    dependent = {(found.step, found.invariant) for found in proof if needed in found.used and found.invariant != needed}
    assert set() != find_missing(Prover(model, without)) <= dependent
    assert not any(needed in found.used for found in KnownProofs(Prover(model, without), ResultCache()).complete(()))
    assert (0, needed) in find_missing(Prover(model, {**invariants, needed: ~invariants[needed]}))

    model.premises.clear()
    assert len(find_missing(Prover(model, invariants))) == len(proof)


@pytest.mark.thorough
def test_obligation_that_is_not_proved_stays_missing() -> None:
    prover = make_prover([ROW])
    proof = [
        Obligation(number, "", "", name, ProofVerdict.PROVED, 0.0) for number, name in sorted(find_missing(prover))
    ]
    proof[0] = replace(proof[0], verdict=ProofVerdict.UNKNOWN)
    list(KnownProofs(prover, ResultCache()).complete(proof))
    assert find_missing(prover) == {(proof[0].step, proof[0].invariant)}


@pytest.mark.thorough
def test_new_field_row_or_state_keeps_the_proofs_that_do_not_depend_on_it() -> None:
    prover = make_prover([ROW])
    count = len(prove(prover))
    prover.model.fields["extra"] = flag("extra", "A variant's own.")
    assert not find_missing(Prover(prover.model, prover.invariants))
    narrower = TABLES["lrm"].by_id[ROW].guard & local_fact("NEW", "Any.")
    assert not find_missing(make_prover([ROW], tables=lambda: change_row(ROW, guard=narrower)))
    for row in ("service.started.move", "crm.master.write"):
        assert len(find_missing(make_prover([ROW], tables=partial(add_waiting_state, row)))) < count / 2


def make_light_prover(colours: str, *, initial: str = "red", is_guarded: bool = True, nodes: int = 1) -> Prover:
    """Return the prover of a model with invariants that hold only for some of these arguments."""
    lights = choice("light", colours.split(), "", initial=initial)
    owner = Field("owner", Ref(Domain("Node", 3)))
    model = Model(
        "light", [lights, owner, Field("seen", lights.type, (), "red"), flag("walks", ""), flag("stands", "")]
    )

    @model.action
    def walk(c: Context) -> None:
        c.when(c.light != "red", c.light != "green" if is_guarded else True)
        c.walks = True

    @model.action
    def stand(c: Context) -> None:
        c.when(c.light == "red", c.light == "green", c.owner == nodes - 1)
        c.stands = True

    c = model.state()
    model.invariants = {"NoWalk": ~c.walks, "NoStand": ~c.stands, "Seen": c.light == c.seen}
    return Prover(model)


@pytest.mark.parametrize(
    ("changed", "lost"),
    [
        (make_light_prover("red green"), set()),
        (
            make_light_prover("red green amber"),
            {"walk preserves NoWalk", "stand preserves NoStand", "initial state preserves Seen"},
        ),
        (make_light_prover("red green", is_guarded=False), {"walk preserves NoWalk"}),
        (make_light_prover("red green", initial="green"), {"initial state preserves Seen"}),
    ],
)
def test_proof_is_lost_with_a_hypothesis(changed: Prover, lost: set[str]) -> None:
    assert {found.verdict for found in prove(make_light_prover("red green"))} == {ProofVerdict.PROVED}
    assert {found.claim for found in prove(changed) if not found.is_cached} == lost


def test_proof_that_leaves_a_value_unnamed_holds_for_further_values() -> None:
    prove(make_light_prover("red green amber"))
    kept = {found.claim for found in prove(make_light_prover("blue amber green red")) if found.is_cached}
    assert "stand preserves NoStand" in kept
    assert "initial state preserves Seen" not in kept


def test_proof_that_may_rest_on_a_second_element_is_not_reused_without_it() -> None:
    prove(make_light_prover("red green", nodes=2))
    assert not any(found.is_cached for found in prove(make_light_prover("red green")))


@pytest.mark.slow
def test_each_proof_from_the_cache_holds_for_the_edit() -> None:
    kept = lost = 0
    for mutant in Random(1).sample([*builtin_mutants().values()], 8):
        rows = [mutant.row, *(f"{step} {mutant.row}" for step in ("crm.master.choose_changes", "crm.master.write"))]
        prove(make_prover(rows))
        prover = make_prover(rows, tables=partial(dict, TABLES, **{mutant.table.name: mutant.table}))
        known = KnownProofs(prover, ResultCache())
        for found in known.complete(()):
            assert prover.check(found.step, found.invariant).verdict is ProofVerdict.PROVED, mutant.name
            kept += 1
        lost += len(known.missing)
    assert kept > lost > 0
