"""The scripts of the Debian package, as far as they need no machine."""

import subprocess

import pytest

from tests.support.needs import needs
from tests.support.repository import ROOT


@needs("dpkg")
@pytest.mark.parametrize(("installed", "exit_code"), [("0.2.0", 1), ("0.3.0", 1), ("0.4.0", 0), ("0.5.0~dev0", 0)])
def test_package_replaces_only_the_previous_release_or_a_later_one(installed: str, exit_code: int) -> None:
    command = ["sh", ROOT / "packaging/debian/preinst", "upgrade", installed]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "to 0.4.0 first" in done.stderr) == (exit_code, bool(exit_code))
