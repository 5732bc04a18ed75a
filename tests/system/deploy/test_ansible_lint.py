"""The Ansible role follows the strictest profile of ansible-lint."""

import os
import shutil
from pathlib import Path

from tests.support.needs import needs
from tests.support.processes import try_command
from tests.support.repository import ROOT


@needs("ansible-lint")
def test_role_passes_ansible_lint(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "packaging/ansible/roles", tmp_path / "roles")  # the linter writes next to its input
    environment = {**os.environ, "HOME": str(tmp_path), "LC_ALL": "C.UTF-8"}
    options = "--offline", "--strict", "--profile", "production"
    done = try_command("ansible-lint", *options, "roles/hacore", cwd=tmp_path, env=environment, input="")
    assert done.returncode == 0, done.stdout + done.stderr
