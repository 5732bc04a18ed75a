"""`make test-safety` sees the calls of all processes, and finds a module that its tests hardly run."""

import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT
from tools.safety_check.__main__ import find_problems, list_functions, main, run_traced

MODULE = '''
class Driver:
    @staticmethod
    def validate(): return 1
    def start(self): return 2
    def stop(self): return 3
    def abstract(self): """It has no code."""
'''
CALL_AND_DIE = """
import os, threading
from hacore.core.protocol.heartbeats import heartbeat_key
thread = threading.Thread(target=heartbeat_key, args=("a",))
thread.start()
thread.join()
os.kill(os.getpid(), 9)
"""


def judge(tmp_path: Path, called: set[str], excepted: tuple[str, ...] = ()) -> list[str]:
    source = tmp_path / "new.py"
    source.write_text(MODULE)
    calls = [place for place, name in list_functions(source).items() if name in called]
    return list(find_problems({"new": source}, excepted, calls))


def test_module_needs_calls_of_most_of_its_functions(tmp_path: Path) -> None:
    assert judge(tmp_path, {"validate"}) == ["new: no test has called 2 of its 3 functions: start, stop"]
    assert judge(tmp_path, {"start", "stop"}) == []


def test_exception_must_be_needed(tmp_path: Path) -> None:
    assert judge(tmp_path, {"validate"}, ("new",)) == []
    assert len(judge(tmp_path, {"validate", "start", "stop"}, ("new",))) == 1


def test_call_is_seen_in_a_thread_of_a_child_that_is_killed() -> None:
    code, calls = run_traced(["sh", "-c", '"$0" -c "$1"; exit 3', sys.executable, CALL_AND_DIE])
    functions = list_functions(ROOT / "hacore/core/protocol/heartbeats.py")
    assert (code, [name for place, name in functions.items() if place in calls]) == (3, ["heartbeat_key"])


def test_command_that_runs_no_driver_fails_in_ci(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("HACORE_TEST_STRICT", "1")
    assert main([sys.executable, "-c", "import hacore.services.ip"]) == 1
    assert "hacore.services.ip: no test has called" in capsys.readouterr().out
