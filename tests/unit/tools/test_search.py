"""Searches take turns, end in time, and continue where they have ended. These tests run pytest on small files."""

import sys
from pathlib import Path

import pytest

from tests.support.processes import run_captured
from tests.support.repository import ROOT
from tools import search

pytestmark = pytest.mark.thorough

OK, FAILED = pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED
OPTIONS = "--disable-plugin-autoload -p xdist -p timeout -p tests.support.searches -W ignore"
LAPS = """
@pytest.mark.parametrize("name", "abc")
def test_case(name, lap):
    with open(__file__ + ".seen", "a") as file:
        print(f"{name}{lap}", file=file)
"""


@pytest.fixture(autouse=True)
def _own_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "DIRECTORY", tmp_path)


def write_cases(path: Path, text: str) -> Path:
    file = path / "test_cases.py"
    path.mkdir(exist_ok=True)
    (path / "pytest.ini").touch()
    file.write_text(f"import signal, pytest\n{text}")
    return file


def run_pytest(file: Path, *arguments: str) -> tuple[int, str]:
    done = run_captured([sys.executable, "-m", "pytest", "-q", *OPTIONS.split(), *arguments, file], cwd=ROOT)
    return done.returncode, done.stdout + done.stderr


def read_seen(file: Path) -> list[str]:
    return Path(f"{file}.seen").read_text().split()


def test_each_run_continues_with_the_next_case_and_then_with_a_new_lap(tmp_path: Path) -> None:
    file = write_cases(tmp_path, LAPS)
    for _ in range(4):
        assert run_pytest(file, f"--search-log={tmp_path}/log", "--search-minutes=0")[0] == OK
    assert read_seen(file) == ["a0", "b0", "c0", "a1"]


def test_parallel_workers_log_each_case_once(tmp_path: Path) -> None:
    file = write_cases(tmp_path, LAPS)
    for _ in range(2):
        assert run_pytest(file, "-n2", f"--search-log={tmp_path}/log")[0] == OK
    assert sorted(read_seen(file)) == ["a0", "a1", "b0", "b1", "c0", "c1"]


@pytest.mark.parametrize(("mark", "tests"), [("once", "a"), ("once('b', 'c')", "bc")])
def test_further_cases_are_searches(tmp_path: Path, mark: str, tests: str) -> None:
    file = write_cases(tmp_path, f"@pytest.mark.{mark}{LAPS}")
    assert run_pytest(file, "-m", "not search")[0] == OK
    assert read_seen(file) == [f"{name}0" for name in tests]


def test_misspelt_case_is_an_error(tmp_path: Path) -> None:
    code, output = run_pytest(write_cases(tmp_path, f"@pytest.mark.once('d'){LAPS}"))
    assert code != OK
    assert "test_case has no case d" in output


def test_search_that_fails_or_cannot_run_gets_no_further_turn(tmp_path: Path) -> None:
    bodies = {"fails": "assert False", "skips": "pytest.skip()", "broken": "("}
    files = {name: write_cases(tmp_path / name, f"def test_it(): {body}") for name, body in bodies.items()}
    searches = {name: f"{search.PYTEST} {OPTIONS} {file}" for name, file in files.items()}
    codes = search.take_turns(searches, 10)
    assert codes == {
        "fails": FAILED,
        "skips": pytest.ExitCode.NO_TESTS_COLLECTED,
        "broken": pytest.ExitCode.INTERRUPTED,
    }
    assert (tmp_path / "fails.log").read_text().split()[0] == "failed"


def test_next_run_begins_with_the_search_that_has_waited_longest(tmp_path: Path) -> None:
    file = write_cases(tmp_path, "def test_it(): signal.pause()")
    searches = dict.fromkeys("abc", f"{search.PYTEST} {OPTIONS} {file}")
    assert [name for _ in range(4) for name in search.take_turns(searches, 0.005)] == [*"abca"]


def test_interrupt_hides_no_failure_and_leaves_its_case_to_the_next_run(tmp_path: Path) -> None:
    file = write_cases(tmp_path, "def test_a(): assert False\ndef test_b(): signal.raise_signal(signal.SIGINT)")
    assert run_pytest(file, f"--search-log={tmp_path}/log")[0] == FAILED
    assert [line.rpartition("::")[2] for line in (tmp_path / "log").read_text().splitlines()] == ["test_a"]


def test_case_that_fails_by_the_interrupt_is_no_find(tmp_path: Path) -> None:
    catch = "try: signal.raise_signal(signal.SIGINT)\n except KeyboardInterrupt: assert False"
    file = write_cases(tmp_path, f"def test_a():\n {catch}\ndef test_b(): pass")
    assert run_pytest(file, f"--search-log={tmp_path}/log")[0] == pytest.ExitCode.INTERRUPTED
    assert (tmp_path / "log").read_text() == ""


def test_run_without_a_finished_case_does_not_pass(tmp_path, monkeypatch, capsys) -> None:
    file = write_cases(tmp_path, "def test_it(): pytest.skip()")
    monkeypatch.setattr(search, "SEARCHES", {"skips": f"{search.PYTEST} {OPTIONS} {file}"})
    assert search.main(["--minutes", "10"]) == 1
    assert "no case has ended" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", ["--minutes 0", "--minutes nan", "--minutes 1h", "--minutes 1 mutants"])
def test_wrong_arguments_are_refused(arguments: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        search.main(arguments.split())
