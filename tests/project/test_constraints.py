"""constraints.txt pins what pyproject.toml requires. After a change of the dependencies, run `make constraints`."""

import tomllib
from importlib.metadata import distributions

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from tests.support.repository import ROOT


def test_every_dependency_is_pinned_to_an_allowed_version() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = (line.split("==") for line in (ROOT / "constraints.txt").read_text().splitlines()[1:])
    pins = {canonicalize_name(name): version for name, version in lines}
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for required in map(Requirement, group):
            assert required.name == "hacore" or pins[canonicalize_name(required.name)] in required.specifier


def test_every_dependency_supports_the_python_of_debian_12() -> None:
    for package in distributions():
        assert "3.11.2" in SpecifierSet(*package.metadata.get_all("Requires-Python", [])), package.name
