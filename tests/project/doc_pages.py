"""The pages of the documentation, as parameters of tests."""

import pytest

from tests.support.repository import ROOT

CODE_READMES = [ROOT / directory / "README.md" for directory in ("hacore", "hacore_lab", "model_check", "tests")]
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    *CODE_READMES,
    *sorted(ROOT.glob("docs/**/*.md")),
]
for_each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
