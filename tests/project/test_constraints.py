"""constraints.txt pins what pyproject.toml requires. After a change of the dependencies, run `make constraints`."""

import tomllib
from importlib.metadata import distributions

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from tests.support.repository import ROOT

DEBIAN_12_PYTHON = "3.11.2"


def read_pins(python: str) -> dict[str, str]:
    lines = (line for line in (ROOT / "constraints.txt").read_text().splitlines() if not line.startswith("#"))
    return {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in map(Requirement, lines)
        if not pin.marker or pin.marker.evaluate({"python_full_version": python})
    }


@pytest.mark.parametrize("python", [DEBIAN_12_PYTHON, "3.12.0", "3.13.0", "3.14.0", "3.15.0"])
def test_every_dependency_is_pinned_to_an_allowed_version(python: str) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    pins = read_pins(python)
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for required in map(Requirement, group):
            assert required.name == "hacore" or pins[canonicalize_name(required.name)] in required.specifier


def test_every_dependency_supports_the_python_of_debian_12_or_has_another_pin_for_it() -> None:
    pins = read_pins(DEBIAN_12_PYTHON)
    shared = [package for package in distributions() if pins.get(canonicalize_name(package.name)) == package.version]
    assert "msgspec" in {package.name for package in shared}
    for package in shared:
        assert DEBIAN_12_PYTHON in SpecifierSet(*package.metadata.get_all("Requires-Python", [])), package.name
