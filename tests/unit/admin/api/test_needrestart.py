"""An installation with pip keeps needrestart from restarting hacore.service, as the Debian package does."""

import shutil
import sys
import tomllib
from pathlib import Path

import pytest

from hacore.admin.machine import unit_files
from tests.support.repository import ROOT


def test_setup_links_the_exception_of_the_wheel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    for source, target in project["tool"]["hatch"]["build"]["targets"]["wheel"]["shared-data"].items():
        if target.startswith("lib/"):
            shutil.copytree(ROOT / source, tmp_path / "venv" / target)
    settings = tmp_path / "needrestart"
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "venv"))
    monkeypatch.setattr(unit_files, "LOCAL_PREFIX", tmp_path / "local")
    monkeypatch.setattr(unit_files, "NEEDRESTART_DIRECTORY", settings)
    monkeypatch.setattr(unit_files, "try_program", lambda *_: True)
    assert not unit_files.lacks_needrestart_exception(), "needrestart is not installed"

    settings.mkdir()
    (settings / "needrestart.conf").write_text("# nothing about hacore\n")
    assert unit_files.lacks_needrestart_exception()
    unit_files.install_own_units()
    assert r"{qr(^hacore\.service$)} = 0;" in (settings / "conf.d/hacore.conf").read_text()
    assert not unit_files.lacks_needrestart_exception()
