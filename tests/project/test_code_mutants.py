"""`make code-mutants` mutates facts and actions, and fails unless its list has exactly the survivors."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.processes import try_command

FILES = {
    "door.py": """
from __future__ import annotations

OPEN = 1
FACTS = {OPEN: lambda door: door.is_open and door.is_wide}

class Door:
    is_wide = True

    @property
    def is_open(self):
        return self.angle > 0
""",
    "tests/test_door.py": """
from door import FACTS, Door

def test_door():
    door = Door()
    for door.angle in (0, 90):
        assert FACTS[1](door) == bool(door.angle)
""",
    "tests/code_mutants.toml": """
["door.py"]
tests = ["tests/test_door.py"]
equivalent = {"Door.is_open: return self.angle > «0 → 1»" = "no such angle"}
missed = {"Door.is_open: return self.angle «> → >=» 0" = "is caught by now"}
""",
}


@pytest.mark.thorough
def test_survivors_and_stale_entries_are_reported(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "tools.mutation"]
    result = try_command(*command, cwd=tmp_path, env=environment)
    assert result.stdout.splitlines()[:3] == [
        "door.py:5: survived: OPEN: lambda door: door.is_open and «door.is_wide → True»",
        "door.py: stale entry: Door.is_open: return self.angle «> → >=» 0",
        " 87.5%  door.py: 7 caught, 1 missed, 1 equivalent",
    ]
    assert result.returncode == 1
    assert "add a test for each survivor" in result.stderr
