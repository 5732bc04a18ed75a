"""The pages of the documentation, as parameters of tests, and as the code names them."""

import re
from pathlib import Path

import pytest

from tests.support.repository import ROOT

PACKAGES = ("hacore", "hacore_lab", "model_check")
CODE_READMES = [ROOT / directory / "README.md" for directory in (*PACKAGES, "tests")]
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    *CODE_READMES,
    *sorted(ROOT.glob("docs/**/*.md")),
]
for_each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))

PAGE_NAME = r"(?<![\w-])\w[\w/.-]*\.md\b(?!\.in)"


def find_named_pages(installation: Path) -> set[str]:
    """Return the pages that an installation's code names, with their paths in the checkout."""
    packages = [path for name in PACKAGES for path in installation.glob(f"lib/*/site-packages/{name}")]
    sources = [file for package in packages for file in package.rglob("*") if file.suffix in {".py", ".toml"}]
    names = {name for file in sources for name in re.findall(PAGE_NAME, file.read_text())}
    return {name for name in names if name.partition("/")[0] in {"docs", *PACKAGES}}
