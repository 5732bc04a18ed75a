"""Each case belongs to `make test-all` or to `make search`, whatever its marks are, and a workflow runs each job."""

import argparse
import os
import re
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.processes import try_command
from tests.support.repository import ROOT
from tools import checked_inputs
from tools.checked_inputs import CHECKS
from tools.search import SEARCHES

JOBS = {
    job: stages.split()
    for job, stages in re.findall(r'^(change|all)="(.*)"$', (ROOT / ".ci/run").read_text(), re.MULTILINE)
}
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
MARKS = (*(line.partition(":")[0] for line in SETTINGS["markers"]), "hypothesis")
TEST_FILES = sorted(path.relative_to(ROOT) for path in (ROOT / "tests").rglob("test_*.py"))


class Selection(NamedTuple):
    """The tests that one call of pytest runs."""

    paths: list[Path]
    ignored: list[Path]
    expression: str

    def has_file(self, file: Path) -> bool:
        return any(map(file.is_relative_to, self.paths)) and not any(map(file.is_relative_to, self.ignored))

    def has_marks(self, marks: tuple[str, ...]) -> bool:
        return bool(eval(self.expression, {name: name in marks for name in MARKS}))


def parse_selection(arguments: list[str]) -> Selection:
    """Parse the arguments of pytest. An unknown option is an error, because it may deselect tests."""
    parser = argparse.ArgumentParser()
    parser.add_argument("paths", nargs="*", type=Path)
    parser.add_argument("--ignore", action="append", type=Path, default=[])
    for option in ("-m", "-n", "--dist", "--timeout", "--hypothesis-profile", "--import-mode"):
        parser.add_argument(option)
    for option in ("--search-log", "--search-minutes"):
        parser.add_argument(option)
    for flag in ("-q", "-v", "--no-loadscope-reorder", "--no-trace-check", "--strict-markers", "--strict-config"):
        parser.add_argument(flag, action="store_true")
    parsed = parser.parse_intermixed_args([*SETTINGS["addopts"], *arguments])
    return Selection(parsed.paths or [*map(Path, SETTINGS["testpaths"])], parsed.ignore, parsed.m)


def list_selections(*stages: str) -> list[Selection]:
    """Return what the calls of pytest in these targets of the Makefile select."""
    # Even with -n, make runs a line that calls make. The stages that may be skipped have such a line.
    targets = [stage for stage in stages if not stage.endswith("-changed")]
    recipes = subprocess.check_output(["make", "-n", "-o", ".venv/stamp", *targets], cwd=ROOT, text=True)
    calls = re.findall(r"bin/pytest (.*?)(?:;|&&|\|\||$)", recipes, re.MULTILINE)
    return [parse_selection(shlex.split(call)) for call in calls]


def find_lost_tests(selections: list[Selection]) -> Iterator[tuple[Path, tuple[str, ...]]]:
    """Yield each file and combination of marks with which a test would be in none of the selections."""
    with_file = {file: {each for each, it in enumerate(selections) if it.has_file(file)} for file in TEST_FILES}
    for count in range(len(MARKS) + 1):
        for marks in combinations(MARKS, count):
            with_marks = {each for each, it in enumerate(selections) if it.has_marks(marks)}
            yield from ((file, marks) for file in TEST_FILES if with_marks.isdisjoint(with_file[file]))


def list_lost_tests(*parts: str) -> Iterator[tuple[Path, tuple[str, ...]]]:
    return ((file, marks) for file, marks in find_lost_tests(list_selections(*parts)) if "search" not in marks)


def test_each_test_belongs_to_a_part_of_test_all() -> None:
    assert list(list_lost_tests(*JOBS["all"])) == []


def test_no_part_has_a_search() -> None:
    cases = [("search", *marks) for count in range(len(MARKS)) for marks in combinations(MARKS, count)]
    assert [selection for selection in list_selections(*JOBS["all"]) if any(map(selection.has_marks, cases))] == []


def test_each_search_has_turns() -> None:
    commands = [shlex.split(command) for command in SEARCHES.values()]
    lost = find_lost_tests([parse_selection(arguments) for module, *arguments in commands if module == "pytest"])
    assert [(file, marks) for file, marks in lost if "search" in marks] == []


def test_each_change_runs_all_quick_tests() -> None:
    lost = find_lost_tests(list_selections(*JOBS["change"]))
    assert [file for file, marks in lost if not (marks or file.is_relative_to("tests/system"))] == []


def test_each_change_runs_the_drivers_and_checks_the_core_with_tlc() -> None:
    selections = [selection for selection in list_selections(*JOBS["change"]) if selection.has_marks(("needs",))]
    files = ["services/test_disks.py", "services/test_ip_addresses.py", "services/test_new.py"]
    for file in (*files, "model_check/test_core_spec.py"):
        assert any(selection.has_file(Path("tests/system", file)) for selection in selections), file


def test_each_change_runs_the_tests_that_catch_the_mutants() -> None:
    selections = [selection for selection in list_selections(*JOBS["change"]) if selection.has_marks(())]
    for entry in tomllib.loads((ROOT / "tests/code_mutants.toml").read_text()).values():
        for test in entry["tests"]:
            assert any(selection.has_file(Path(test.partition("::")[0])) for selection in selections), test


def test_each_test_with_the_mark_safety_is_traced() -> None:
    traced, _ = list_selections("test-safety")
    marked = [file for file in TEST_FILES if re.search(r"\bmark\.safety\b", (ROOT / file).read_text())]
    assert traced.has_marks(("safety", "thorough"))
    assert [file for file in marked if not traced.has_file(file)] == []


def test_ruff_checks_all_python_code() -> None:
    packages = [path for path in ROOT.iterdir() if not path.name.startswith(".") and path.name not in {"build", "dist"}]
    files = {file for package in packages for file in package.rglob("*.py")} | {ROOT / "packaging/debian/launcher"}
    checked = subprocess.check_output([sys.executable, "-m", "ruff", "check", "--show-files"], cwd=ROOT, text=True)
    assert files - set(map(Path, checked.splitlines())) == set()


@pytest.mark.parametrize("part", JOBS["all"])
def test_test_all_without_a_part_loses_tests(part: str) -> None:
    assert next(list_lost_tests(*(other for other in JOBS["all"] if other != part)), None)


@pytest.mark.parametrize("failing", ["", "part-code", "part-timed"])
def test_part_code_overlaps_with_parts_without_deadlines_and_each_failure_counts(tmp_path: Path, failing: str) -> None:
    """The stand-in for make ends the part `code` only when `sites` has begun. `id` prevents an installation."""
    programs = {
        "id": "echo 1000",
        "make": f"""
            touch {tmp_path}/$1
            [ $1 != part-code ] || timeout 60 sh -c 'until [ -e {tmp_path}/part-sites ]; do sleep 0.01; done' || exit
            [ $1 != part-code ] || {{ sleep 0.3; [ ! -e {tmp_path}/part-kernels ]; }} || exit
            echo "output of $1"
            [ $1 != "{failing}" ]
        """,
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}")
        (tmp_path / name).chmod(0o755)
    done = try_command("env", f"PATH={tmp_path}:{os.environ['PATH']}", ROOT / ".ci/run", "all")
    outcomes = dict(re.findall(r"^(part-\w+) +\d+ s  (\w+)$", done.stdout, re.MULTILINE))
    assert outcomes == {part: "FAILED" if part == failing else "passed" for part in JOBS["all"]}
    assert "output of part-code" in done.stdout
    assert done.returncode == (1 if failing else 0)


def test_workflows_run_the_jobs() -> None:
    workflows = {path.stem: path.read_text() for path in (ROOT / ".github/workflows").iterdir()}
    assert "run: .ci/run\n" in workflows["ci"]
    assert f"part: [{', '.join(JOBS['all'])}]\n" in workflows["nightly"]
    assert f"search: [{', '.join(SEARCHES)}]\n" in workflows["weekly"]


def test_inputs_of_the_model_are_the_tables_but_not_the_runtime() -> None:
    inputs = set(checked_inputs.list_inputs(CHECKS["model"]))
    assert {*ROOT.glob("hacore/core/protocol/tables/*.py"), *ROOT.glob("spec/**/*.cfg")} <= inputs
    assert inputs.isdisjoint(ROOT.glob("hacore/admin/**/*.py"))


def test_inputs_of_the_simulations_of_membership_are_all_code_that_they_run() -> None:
    inputs = {str(file.relative_to(ROOT)) for file in checked_inputs.list_inputs(CHECKS["membership"])}
    assert {
        "hacore/core/membership/departure.py",
        "hacore/core/protocol/tables/takeover_table.py",
        "hacore/core/daemons/shutdown.py",
        "hacore_lab/sim/members/fake_etcd.py",
        "tests/simulation/conftest.py",
        "tests/simulation/daemons/simulated_cluster.py",
        "tests/simulation/membership/test_pairs.py",
    } <= inputs
    assert not any(file.startswith(("hacore/admin/cli/", "tests/system/", "tests/unit/")) for file in inputs)


def test_simulations_of_membership_do_not_wait_for_the_nightly_job() -> None:
    [selection] = list_selections(CHECKS["membership"].target)
    assert selection.has_marks(("thorough", "retraced"))
    simulations = [file for file in TEST_FILES if file.is_relative_to("tests/simulation")]
    with_members = [file for file in simulations if "hacore_lab.sim.members" in (ROOT / file).read_text()]
    assert with_members
    assert [file for file in with_members if not selection.has_file(file)] == []


@pytest.mark.parametrize("name", CHECKS)
def test_each_change_runs_a_long_check_unless_it_is_recorded(name: str) -> None:
    makefile = (ROOT / "Makefile").read_text()
    recipes = dict(re.findall(r"^([a-z-]+):.*\n((?:\t.*\n)+)", makefile, re.MULTILINE))
    target = CHECKS[name].target
    assert any(f"tools.checked_inputs {name} || $(MAKE) {target}\n" in recipes[stage] for stage in JOBS["change"])
    assert recipes[target].endswith(f"tools.checked_inputs {name} --write\n")


@pytest.mark.parametrize(("name", "library"), [("model", "z3-solver"), ("membership", "msgspec")])
def test_changed_input_needs_the_long_check(
    name: str, library: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".ci").mkdir()
    (tmp_path / "constraints.txt").write_text(f"{library}==4.0\n")
    (tmp_path / "table.py").write_text("")
    monkeypatch.setattr(checked_inputs, "ROOT", tmp_path)
    monkeypatch.setattr(checked_inputs, "list_inputs", lambda _: [tmp_path / "table.py"])
    for changed, text in (("table.py", "ROWS = ()"), ("constraints.txt", f"{library}==5.0\n")):
        checked_inputs.main([name, "--write"])
        checked_inputs.main([name])
        (tmp_path / changed).write_text(text)
        with pytest.raises(SystemExit, match=f"make {CHECKS[name].target}`"):
            checked_inputs.main([name])
