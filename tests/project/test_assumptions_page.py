"""docs/reference/assumptions.md explains exactly the assumptions of the proof, and names only tests that exist."""

import re

from model_check.proof.theorem import ASSUMPTIONS
from tests.support.repository import ROOT
from tools.pages.assumptions import PAGE_PATH, read_sections, render_page

SECTIONS = read_sections()
CASES = [case for section in SECTIONS.values() for case in section.cases]
SECTIONS_OF_OTHER_PROOFS = {"Old machines", "Replicated data"}
"""Pairs and replicas have models of their own, whose assumptions are not in ``ASSUMPTIONS``."""


def test_page_is_fresh() -> None:
    assert PAGE_PATH.read_text(encoding="utf8") == render_page(), "run make pages"


def test_page_has_a_section_for_each_assumption() -> None:
    assert SECTIONS.keys() == ASSUMPTIONS.keys() | SECTIONS_OF_OTHER_PROOFS, "edit tests/assumptions.toml"
    assert dict(re.findall(r"^## (.+)\n\n> (.+)", render_page(), re.MULTILINE)) == ASSUMPTIONS


def test_each_section_has_a_case() -> None:
    assert [heading for heading, section in SECTIONS.items() if not section.cases] == []


def test_page_names_only_tests_that_exist() -> None:
    named = {name for case in CASES for name in case.tests} | set(re.findall(r"`(test_\w+)`", render_page()))
    existing = {
        name
        for path in ROOT.glob("tests/**/test_*.py")
        for name in re.findall(r"^def (test_\w+)", path.read_text(), re.M)
    }
    assert named - existing == set(), "edit tests/assumptions.toml"


def test_each_failure_has_a_test_or_says_that_there_is_none() -> None:
    untested = [case for case in CASES if not case.tests and not case.mutants]
    assert [case.fault for case in untested if "no test" not in " ".join(case.response.split())] == []
