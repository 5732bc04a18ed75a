"""The scripts of the Debian package, as far as they need no machine."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.needs import needs
from tests.support.repository import ROOT


@needs("dpkg")
@pytest.mark.parametrize(("installed", "exit_code"), [("0.2.0", 1), ("0.3.0", 1), ("0.4.0", 0), ("0.5.0~dev0", 0)])
def test_package_replaces_only_the_previous_release_or_a_later_one(installed: str, exit_code: int) -> None:
    command = ["sh", ROOT / "packaging/debian/preinst", "upgrade", installed]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "to 0.4.0 first" in done.stderr) == (exit_code, bool(exit_code))


@needs("dpkg")
@pytest.mark.parametrize(
    ("name", "version", "is_migrated", "exit_code"),
    [
        ("hacore", "0.4.0", True, 1),
        ("hacore", "0.4.0", False, 0),
        ("hacore", "0.5.0~dev0", True, 0),
        ("other", "0.4.0", True, 0),
    ],
)
def test_apt_refuses_the_previous_release_after_the_migration(
    tmp_path: Path, name: str, version: str, is_migrated: bool, exit_code: int
) -> None:
    control = tmp_path / "content/DEBIAN/control"
    control.parent.mkdir(parents=True)
    control.parent.chmod(0o755)
    control.write_text(f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: a\nDescription: a\n")
    package = tmp_path / "any name.deb"
    subprocess.run(["dpkg-deb", "--build", tmp_path / "content", package], capture_output=True, check=True)
    (tmp_path / "hacore").symlink_to("/bin/true" if is_migrated else "/bin/false")
    done = subprocess.run(
        [ROOT / "packaging/debian/refuse-downgrade"],
        input=f"{package}\n",
        env=os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, "nothing was changed" in done.stderr) == (exit_code, bool(exit_code))
