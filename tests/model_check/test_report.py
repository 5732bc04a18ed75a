"""Reports of checks: text, JSON, JUnit XML, GitHub annotations and HTML."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, Row, State, Table
from model_check.report.formats import (
    as_json,
    as_junit,
    format_check,
    format_figure,
    format_problem,
    format_summary,
)
from model_check.report.github import as_github, find_row_source
from model_check.report.html_page import as_html
from model_check.report.outcome import Check, Step, Verdict, Violation, worst_verdict

ROOT = Path(__file__).parents[2]

STEPS = (
    Step(1, "world.restart_requested(n=0)", "", {"requested_exit[0]": ("none", "<restart>")}),
    Step(2, "world.crash(n=1)", "", {"lrm[1]": ("active", "wait_for_agent_lock"), "armed[1]": ("True", "False")}),
    Step(
        3,
        "crm.master.write service.started.lost(m=0)",
        "crm.master.write",
        {"state[0]": ("started", "fence"), "crm[0]": ("master.writing", "master.write_answered")},
    ),
    Step(
        4,
        "lrm.active.exit_frozen(n=0)",
        "lrm.active.exit_frozen",
        {"lrm[0]": ("active.working", "active.closing_to_exit")},
    ),
    Step(5, "lrm.wait.quit(n=1)", "lrm.wait.quit", {"lrm[1]": ("wait_for_agent_lock", "exited")}),
)
CYCLE = (Step(6, "stutter", "service.fence.wait", {}), Step(7, "tick", "", {"lock_expiry[0]": ("2", "1")}))

GOOD = Check(
    "explore",
    "failover",
    "A <node> fails.",
    Verdict.PASSED,
    2.1,
    {"distinct states": 1234567, "depth": 61, "rows": "172 of 180"},
    fired={"lrm.wait.take_lock": 3, "lrm.wait.quit": 1200, "crm.wait.eligible": 1, "lrm.wait.forgotten": 1},
)
BAD = Check(
    "explore",
    "update",
    "An LRM restarts.",
    Verdict.SAFETY,
    1.0,
    {"distinct states": 5, "nodes": 1},
    "NodeGuarded does not hold",
    (Violation("NodeGuarded", "No watchdog, no work & no % surprises.", STEPS),),
    {"lrm.wait.take_lock": 4},
)
LASSO = Check("liveness", "fence", "", Verdict.LIVENESS, 0, violations=(Violation("Recovers", "", STEPS[:1], CYCLE),))
BROKEN = Check("tlc", "new (50 %)", "Counted twice.", Verdict.BROKEN, 0.5, problem="no Java\n\x1b[31mat all")
NAMED = Check("lint", "tables", "", Verdict.SAFETY, 0, problem="lrm: lrm.wait.quit: shadowed: it never fires")
ALL = (GOOD, BAD, LASSO, BROKEN, NAMED)


@pytest.fixture(scope="module")
def page() -> Page:
    return Page(as_html(ALL, {"this run": {"level": "quick", "lock_ttl_s": 120}}))


class Page(HTMLParser):
    """A parsed page: elements with their attributes, and text."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.source, self.elements, self.text = text, list[tuple[str, dict[str, str]]](), ""
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, {name: value or "" for name, value in attrs}))

    def handle_data(self, data: str) -> None:
        self.text += data

    def having(self, attribute: str) -> list[str]:
        return [attrs[attribute] for _, attrs in self.elements if attribute in attrs]


# ------------------------------------------------------------------------------------------------------------ text


def test_worst_verdict_decides() -> None:
    assert worst_verdict([]) is worst_verdict([GOOD]) is Verdict.PASSED
    assert worst_verdict([GOOD, BROKEN]) is Verdict.BROKEN
    assert worst_verdict([BROKEN, BAD, GOOD]) is Verdict.SAFETY


def test_checks_are_shown_in_columns() -> None:
    assert [format_check(check) for check in (GOOD, BAD, BROKEN)] == [
        "ok      explore      failover        1,234,567 distinct states, depth 61, 172 of 180 rows    2.1 s",
        "FAILED  explore      update          5 distinct states, 1 node                               1.0 s",
        "BROKEN  tlc          new (50 %)                                                              0.5 s",
    ]


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [
        ("nodes", 2, "2 nodes"),
        ("properties", 1, "1 property"),
        ("lock_ttl_s", 1, "lock_ttl_s 1"),
        ("ratio", 0.25, "ratio 0.25"),
        ("states/s", 1234567.0, "1,234,567 states/s"),
        ("engine", "c", "engine c"),
    ],
)
def test_plurals_are_shown_as_counts(name: str, value: int | float | str, shown: str) -> None:
    assert format_figure(name, value) == shown


def test_line_breaks_in_names_and_figures_are_removed() -> None:
    assert "\n" not in format_check(replace(BROKEN, name="a\nb", figures={"engine": "c\r\nc"}))


def test_counterexample_is_shown_as_numbered_steps() -> None:
    assert format_problem(BAD) == (
        "FAILED explore update: safety\n"
        "  NodeGuarded does not hold\n"
        "\n"
        "  NodeGuarded is broken: No watchdog, no work & no % surprises.\n"
        "      1  world.restart_requested(n=0)                requested_exit[0]: none -> <restart>\n"
        "      2  world.crash(n=1)                            lrm[1]: active -> wait_for_agent_lock\n"
        "                                                     armed[1]: True -> False\n"
        "      3  crm.master.write service.started.lost(m=0)  state[0]: started -> fence\n"
        "                                                     crm[0]: master.writing -> master.write_answered\n"
        "      4  lrm.active.exit_frozen(n=0)                 lrm[0]: active.working -> active.closing_to_exit\n"
        "      5  lrm.wait.quit(n=1)                          lrm[1]: wait_for_agent_lock -> exited"
    )


def test_cycle_is_marked() -> None:
    assert format_problem(LASSO) == (
        "FAILED liveness fence: liveness\n"
        "\n"
        "  Recovers is broken\n"
        "      1  world.restart_requested(n=0)  requested_exit[0]: none -> <restart>\n"
        "  then these steps repeat for ever:\n"
        "  |   6  service.fence.wait stutter    nothing changes\n"
        "  |   7  tick                          lock_expiry[0]: 2 -> 1"
    )


def test_passed_check_has_no_problem() -> None:
    assert format_problem(GOOD) == ""


# ------------------------------------------------------------------------------------------------- JSON and JUnit


def test_report_survives_json() -> None:
    written = json.loads(json.dumps(as_json(ALL, {"this run": {"level": "quick"}})))
    assert list(written) == ["schema", "verdict", "exit", "seconds", "about", "checks", "unchecked_rows"]
    assert (written["schema"], written["verdict"], written["exit"]) == (2, "safety", 12)
    assert written["about"] == {"this run": {"level": "quick"}}


def test_json_format_is_stable() -> None:
    """Any change here but a new key needs a new SCHEMA_VERSION."""
    violation = Violation("P", "S.", (Step(1, "world.x", "", {"f[0]": ("a", "b")}),), (Step(2, "t.r(n=0)", "t.r", {}),))
    check = Check("g", "n", "s", Verdict.LIVENESS, 1.5, {"depth": 2}, "p", (violation,), {"t.r": 3})
    plain = {"sentence": "", "is_routine": False, "is_ordinary": False, "fired": [], "marks": {}}
    plain |= {"lane": "model", "messages": {}}
    assert json.loads(json.dumps(as_json([check], {})))["checks"] == [
        {
            "group": "g",
            "name": "n",
            "sentence": "s",
            "verdict": "liveness",
            "seconds": 1.5,
            "figures": {"depth": 2},
            "problem": "p",
            "violations": [
                {
                    "property": "P",
                    "sentence": "S.",
                    "steps": [{"number": 1, "name": "world.x", "row": "", "changes": {"f[0]": ["a", "b"]}, **plain}],
                    "cycle": [{"number": 2, "name": "t.r(n=0)", "row": "t.r", "changes": {}, **plain}],
                    "legend": {},
                    "consequence": "",
                    "start": "",
                    "folded": 0,
                }
            ],
            "fired": {"t.r": 3},
            "reached": {},
            "is_cached": False,
            "model_digest": "",
        }
    ]


def test_junit_has_one_suite_per_group() -> None:
    root = fromstring(as_junit(ALL))
    assert [root.get(key) for key in ("tests", "failures", "errors")] == ["5", "3", "1"]
    suites = {suite.get("name"): [case.get("name") for case in suite.iter("testcase")] for suite in root}
    assert list(suites.items())[:2] == [("explore", ["failover", "update"]), ("liveness", ["fence"])]
    assert list(suites.items())[2:] == [("tlc", ["new (50 %)"]), ("lint", ["tables"])]
    messages = [failure.get("message") for failure in root.iter("failure")]
    assert messages == ["NodeGuarded does not hold", "Recovers is broken", NAMED.problem]
    assert next(root.iter("failure")).text == format_problem(BAD)
    assert next(root.iter("error")).get("type") == "broken"


def test_characters_not_allowed_in_xml_are_replaced() -> None:
    (error,) = fromstring(as_junit([BROKEN])).iter("error")
    assert "no Java\n  \ufffd[31mat all" in (error.text or "")


# ---------------------------------------------------------------------------------------------------------- GitHub


def test_annotations_are_escaped_single_lines() -> None:
    bad, lasso, broken, named = as_github(ALL, {})
    assert bad.startswith(
        "::error title=explore update%3A NodeGuarded,file=hacore/core/protocol/tables/lrm_table.py,line="
    )
    assert lasso.startswith(
        "::error title=liveness fence%3A Recovers,file=hacore/core/protocol/tables/service_table.py,line="
    )
    assert broken.startswith("::error title=tlc new (50 %25)%3A could not be carried out::BROKEN")
    assert named.startswith("::error title=lint tables%3A safety,file=hacore/core/protocol/tables/lrm_table.py,line=")
    text = bad.partition("::error ")[2].partition("::")[2]
    assert "\n" not in text
    assert "no %25 surprises" in text
    assert text.replace("%0A", "\n").replace("%25", "%") == format_problem(BAD)


@pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)
def test_source_line_of_every_row_is_found(table: Table) -> None:
    for row in table.rows:
        found = find_row_source(row.id)
        assert found, row.id
        written = (ROOT / found[0]).read_text().splitlines()[found[1] - 1]
        assert f'"{row.id}"' in written or f'f"{table.name}.{{' in written
    assert find_row_source("lrm.nothing.of_the_kind") is find_row_source("") is find_row_source("json.dumps") is None


def test_row_with_generated_id_is_found_by_the_most_specific_pattern() -> None:
    found = find_row_source("lrm.maintenance.deadline_passed")
    assert found
    assert '.deadline_passed"' in (ROOT / found[0]).read_text().splitlines()[found[1] - 1]


# ------------------------------------------------------------------------------------------------------------ HTML


def test_page_is_self_contained(page: Page) -> None:
    assert all(link.startswith("#") for link in page.having("href"))
    assert not page.having("src")
    assert not page.having("xlink:href")
    assert not re.search(r"url\(|@import|https?://", page.source)


def test_ids_are_unique_and_links_resolve(page: Page) -> None:
    ids = page.having("id")
    assert len(ids) == len(set(ids))
    assert {link.removeprefix("#") for link in page.having("href")} <= set(ids)


def test_every_check_step_and_change_is_on_the_page(page: Page) -> None:
    for check in ALL:
        assert check.name in page.text
        assert check.sentence in page.text
        assert format_problem(check).replace("\x1b", "\ufffd") in page.text
        for step in (step for violation in check.violations for step in (*violation.steps, *violation.cycle)):
            assert step.name in page.text
            for field, (old, new) in step.changes.items():
                assert f"{field}: {old} -> {new}" in page.text
    assert "then these steps repeat for ever:" in page.text
    assert "A <node> fails." not in page.source, "must be escaped"
    assert "<restart>" not in page.source


def test_summary_counts_failed_checks(page: Page) -> None:
    assert "4 of 5 checks failed: safety" in page.text
    assert "level quick, lock_ttl_s 120" in page.text
    assert "all of 1 checks passed" in as_html([GOOD], {})
    assert not Page(as_html([GOOD], {})).having("id")


def test_coverage_is_summed_over_all_checks(page: Page) -> None:
    assert f"2 of {len(TABLES['lrm'].rows)} rows fired" in page.text
    assert re.search(r"lrm\.wait\.take_lock \S+ \S+\s+7 2", page.text)
    assert re.search(r"lrm\.wait\.quit \S+ \S+\s+1,200 1", page.text)
    never = " ".join(re.findall("Never fired: (.*)", page.text)).split()
    assert set(never) == {row for table in TABLES.values() for row in table.by_id} - GOOD.fired.keys()
    assert "Counted, but in none of these tables: lrm.wait.forgotten" in page.text
    assert "<h2>Rows</h2>" not in as_html([BROKEN], {})


def test_custom_tables_are_shown() -> None:
    room = Table(
        "room",
        "A room.",
        (State("shut", "It is <shut>."), State("gone", "Gone.", final=True)),
        (Row("room.shut.go", "shut", ALWAYS, "gone"),),
    )
    page = Page(as_html([replace(GOOD, fired={"room.shut.go": 1})], {}, {"room": room}))
    assert "1 of 1 rows fired" in page.text


def test_summary_claims_only_what_has_run_and_passed() -> None:
    proof = Check("prove", "invariants", "")
    explored = Check("explore", "failover", "", Verdict.PASSED, 0.0, {"distinct states": 1200})
    assert "No service runs on two nodes." in format_summary([proof, explored])
    assert format_summary([explored, explored]).startswith("No property is violated in the 2,400 states")
    assert format_summary([replace(proof, verdict=Verdict.BROKEN), explored]) == ""
