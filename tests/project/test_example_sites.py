"""The cluster files of the guides pass the check that the docs recommend for CI."""

from pathlib import Path

import pytest

from hacore.admin.api.redundancy import check_redundancy
from tests.support.repository import ROOT


@pytest.mark.parametrize("path", sorted(ROOT.glob("docs/examples/sites/*.toml")), ids=lambda path: path.stem)
def test_site_is_protected_against_the_failure_of_any_machine(path: Path) -> None:
    assert check_redundancy(path).is_met
