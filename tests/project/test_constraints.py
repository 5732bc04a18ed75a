"""constraints.txt pins what pyproject.toml requires. After a change of the dependencies, run `make constraints`."""

import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.repository import ROOT

DEBIAN_12_PYTHON = "3.11.2"


@pytest.mark.parametrize("python", [DEBIAN_12_PYTHON, "3.12.0", "3.13.0", "3.14.0", "3.15.0"])
def test_every_dependency_is_pinned_to_an_allowed_version(python: str) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = (line for line in (ROOT / "constraints.txt").read_text().splitlines() if not line.startswith("#"))
    pins = {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in map(Requirement, lines)
        if not pin.marker or pin.marker.evaluate({"python_full_version": python})
    }
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for required in map(Requirement, group):
            assert required.name == "hacore" or pins[canonicalize_name(required.name)] in required.specifier


def test_pins_are_resolved_for_the_python_of_debian_12() -> None:
    """Some libraries exclude it, although they support later releases of Python 3.11."""
    assert f"--universal --python-version {DEBIAN_12_PYTHON} " in (ROOT / "Makefile").read_text()
