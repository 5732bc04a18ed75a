"""The pages that are written for reading stay short enough to be read."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
MAX_WORDS = 55_000
GENERATED_FOR_LOOKUP = (DOCS / "reference", DOCS / "generated", DOCS / "codes.md")


def test_pages_stay_within_their_budget_of_words() -> None:
    """Words are counted as by ``wc -w``. To make room, tell a thing once and link to it."""
    pages = [page for page in DOCS.rglob("*.md") if not any(map(page.is_relative_to, GENERATED_FOR_LOOKUP))]
    words = sum(len(page.read_text().split()) for page in [ROOT / "README.md", *pages])
    assert words <= MAX_WORDS
