"""The commands that check the protocol work from the installed wheel: outside a checkout, and without root."""

from __future__ import annotations

import json
import os
import sys
import sysconfig
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hacore.admin.cli import main
from tests.project.doc_pages import find_named_pages
from tests.support.processes import run_command, try_command
from tests.support.repository import ROOT
from tests.support.variant_tutorial import follow_commands, save_files

Run = Callable[..., str]

WITHOUT_RIGHTS = ("setpriv", "--bounding-set=-all", "--inh-caps=-all")
"""Root without its capabilities. Another user may not be able to run this Python."""
COMMANDS = {
    "check": ("protocol check --quick --only lint --junit report.xml --html report.html", "1 checks, 0 failed"),
    "diagram": ("protocol diagram", "stories/failover.svg"),
    "mutants": ("protocol mutants short_lock", "killed"),
    "prove": ("protocol prove --quiet lrm.wait.take_lock", "0 refuted, 0 unknown"),
    "tables": ("protocol tables lrm", "lrm.wait.take_lock"),
}
"""By subcommand of `protocol`: a cheap use, and a part of its output."""

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """The user's directory, in which the commands run."""
    with TemporaryDirectory() as name:
        yield Path(name)


@pytest.fixture(scope="module")
def installed() -> Iterator[Path]:
    """A new virtual environment with the wheel, which borrows the dependencies, but not the checkout."""
    with TemporaryDirectory() as name:
        top = Path(name)
        venv = top / "venv"
        pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
        run_command(*pip, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", top, ROOT)
        run_command(sys.executable, "-m", "venv", "--without-pip", venv)
        run_command(*pip, "--python", venv, "install", "--no-deps", *top.glob("*.whl"))
        (packages,) = venv.glob("lib/*/site-packages")
        (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
        run_command("chmod", "-R", "a-w", venv)
        yield venv


@pytest.fixture(scope="module")
def run_installed(home: Path, installed: Path) -> Run:
    """Run hacore from the wheel."""

    def run(words: str, exit_code: int = 0) -> str:
        command = [*(WITHOUT_RIGHTS if os.geteuid() == 0 else ()), installed / "bin/hacore", *words.split()]
        environment = {"PATH": f"{os.environ['PATH']}:{sysconfig.get_path('scripts')}", "HOME": str(home)}
        done = try_command(*command, cwd=home, env=environment)
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert str(ROOT / "hacore") not in done.stdout
        return done.stdout if "--json" in words else done.stdout + done.stderr

    return run


def test_pages_that_the_code_names_are_installed(installed: Path) -> None:
    named = find_named_pages(installed)
    assert "model_check/README.md" in named
    assert [page for page in named if not (installed / "share/hacore" / page).exists()] == []


def test_every_command_has_a_test() -> None:
    context = main.make_context("hacore", ["protocol"])
    tested = {*COMMANDS, "trace"}
    assert set(main.get_command(context, "protocol").list_commands(context)) == tested  # type: ignore[union-attr]


@pytest.mark.parametrize("name", COMMANDS)
def test_command(run_installed: Run, name: str) -> None:
    words, part = COMMANDS[name]
    assert part in run_installed(words)


def test_example_that_breaks_a_rule(run_installed: Run) -> None:
    """The command of docs/protocol.md."""
    output = run_installed("protocol check --quick --tables docs/examples/no_fencing.py --svg run.svg", exit_code=12)
    assert "so it runs twice" in " ".join(output.split())
    assert "drawn in run.svg" in output


@pytest.mark.parametrize("path", ["docs/examples/early_active.py", "spec/releases/0.4.0.json"])
def test_other_tables_of_the_docs_are_installed(run_installed: Run, path: str) -> None:
    assert "1 checks, 0 failed" in run_installed(f"protocol check --quick --only lint --tables {path}")


def test_export_as_tla(run_installed: Run) -> None:
    assert "start with tla/README.md" in run_installed("protocol tables --tla tla --tables docs/examples/no_fencing.py")


def test_tutorial_for_variants(run_installed: Run, home: Path) -> None:
    save_files(home)
    follow_commands(run_installed, home)
    assert "LEASE_OVER has no meaning" in (home / "early.svg").read_text()


def test_checks_that_need_the_specification(run_installed: Run) -> None:
    checks = json.loads(run_installed("protocol check --json --only refine"))["checks"]
    assert {check["group"] for check in checks} == {"refine"}


def test_traces_are_checked_against_the_specification(run_installed: Run) -> None:
    run_installed("sim faults --seeds 1 --minutes 0.05 --trace traces")
    assert "no problems" in run_installed("protocol trace --tla traces/seed-0")
