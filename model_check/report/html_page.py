"""Results of checks as one self-contained HTML page: verdicts, figures, coverage, and counterexamples beside diagrams.

The page is built from elements, never from strings, so all text is escaped. It works without JavaScript: each step
links to its place in the diagrams at the end. With JavaScript, the diagram is shown beside the steps and follows the
step selected by mouse or arrow keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from importlib.resources import files
from typing import TypeAlias
from xml.etree.ElementTree import Element, SubElement, tostring

from hacore.protocol.table import ALWAYS, Table
from hacore.protocol.tables import TABLES
from model_check.report.diagrams import Diagrams, StepHighlight, SvgSources, step_highlights
from model_check.report.formats import (
    CYCLE_HEADING,
    ROW_ID_PATTERN,
    VERDICT_KINDS,
    VERDICT_LABELS,
    Metadata,
    clean_xml,
    format_figures,
    format_number,
    group_checks,
    step_title,
    summarise_violation,
)
from model_check.report.outcome import Check, Step, Verdict, Violation, worst_verdict

Content: TypeAlias = Element | str


def as_html(
    checks: Iterable[Check],
    metadata: Metadata | None = None,
    svg_sources: SvgSources | None = None,
    tables: Mapping[str, Table] = TABLES,
    simulated: Mapping[str, int] | None = None,
) -> str:
    """Return the page. It includes those of the ``svg_sources`` that counterexamples refer to.

    ``simulated``: how often each row fired in simulated runs.
    """
    checks = tuple(checks)
    diagrams = Diagrams(tables, svg_sources or {})
    style, script = (files("model_check.report").joinpath(name).read_text() for name in ("report.css", "report.js"))
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("title", f"hacore protocol check: {_summary_text(checks)}"),
        tag("style", style),
    )
    main = tag("main", *_summary(checks, metadata or {}), *_checks_table(checks))
    main.extend(_problem_sections(checks, diagrams))
    main.extend(_coverage_section(checks, tables))
    if simulated is not None:
        main.extend(_simulation_coverage(checks, tables, simulated))
    main.extend(_diagram_section(diagrams))
    page = tag("html", head, tag("body", main, tag("script", script)), lang="en")
    return f"<!doctype html>\n{tostring(page, 'unicode', method='html')}\n"


def tag(name: str, /, *content: Content, **attributes: str) -> Element:
    """Make an element. ``class_`` becomes the attribute class, ``data_x`` data-x. Block elements end with a newline."""
    element = Element(name, {key.rstrip("_").replace("_", "-"): clean_xml(value) for key, value in attributes.items()})
    last: Element | None = None
    for part in content:
        if isinstance(part, Element):
            element.append(part)
            last = part
        elif last is None:
            element.text = (element.text or "") + clean_xml(part)
        else:
            last.tail = (last.tail or "") + clean_xml(part)
    if name in {"tr", "li", "p", "section", "table", "tbody", "figure"}:
        element.tail = "\n"
    return element


def code(*content: Content) -> Element:
    return tag("code", *content)


def _anchor(*parts: object) -> str:
    """Return an element id of characters that have no other meaning in a URL."""
    return re.sub(r"[^\w./()=,-]+", "_", "/".join(map(str, parts)))


def _css_class(verdict: Verdict) -> str:
    return f"verdict {verdict.name.lower()}"


# ---------------------------------------------------------------------------------------------------------- checks


def _summary_text(checks: Sequence[Check]) -> str:
    failed = [check for check in checks if check.verdict is not Verdict.PASSED]
    if not failed:
        return f"all of {len(checks)} checks passed"
    return f"{len(failed)} of {len(checks)} checks failed: {VERDICT_KINDS[worst_verdict(checks)]}"


def _summary(checks: Sequence[Check], metadata: Metadata) -> Iterator[Element]:
    yield tag("h1", "hacore protocol check")
    yield tag("p", _summary_text(checks), class_=f"summary {_css_class(worst_verdict(checks))}")
    entries = {
        name: ", ".join(f"{key} {format_number(value)}" for key, value in section.items())
        for name, section in metadata.items()
    }
    entries["time"] = f"{sum(check.seconds for check in checks):,.1f} s"
    terms = (element for name, text in entries.items() for element in (tag("dt", name), tag("dd", text)))
    yield tag("dl", *terms, class_="about")


def _checks_table(checks: Sequence[Check]) -> Iterator[Element]:
    heads = (tag("th", text, scope="col") for text in ("", "check", "figures", "time"))
    bodies = (
        tag(
            "tbody",
            tag("tr", tag("th", group, colspan="4", scope="rowgroup")),
            *(_check_row(check) for check in members),
        )
        for group, members in group_checks(checks).items()
    )
    yield tag("h2", "Checks")
    yield tag("table", tag("thead", tag("tr", *heads)), *bodies, class_="checks")


def _check_row(check: Check) -> Element:
    word: Content = VERDICT_LABELS[check.verdict]
    if check.verdict is not Verdict.PASSED:
        word = tag("a", word, href=f"#{_anchor('problem', check.group, check.name)}")
    return tag(
        "tr",
        tag("td", word, class_=_css_class(check.verdict)),
        tag("td", tag("b", check.name), tag("p", check.sentence)),
        tag("td", tag("ul", *(tag("li", text) for text in format_figures(check)), class_="figures")),
        tag("td", f"{check.seconds:,.1f} s", class_="number"),
        id=_anchor("check", check.group, check.name),
    )


# ------------------------------------------------------------------------------------------------------------ problems


def _problem_sections(checks: Sequence[Check], diagrams: Diagrams) -> Iterator[Element]:
    failed = [check for check in checks if check.verdict is not Verdict.PASSED]
    if failed:
        yield tag("h2", "Problems")
    for check in failed:
        anchor = _anchor("problem", check.group, check.name)
        section = tag("section", tag("h3", f"{check.group} {check.name}"), tag("p", check.sentence), id=anchor)
        if check.problem:
            section.append(tag("pre", check.problem))
        for number, violation in enumerate(check.violations, 1):
            section.extend(_violation_section(violation, _anchor(anchor, number), diagrams))
        yield section


def _violation_section(violation: Violation, anchor: str, diagrams: Diagrams) -> Iterator[Element]:
    steps = zip((*violation.steps, *violation.cycle), step_highlights(violation, diagrams), strict=True)
    items = [_step_item(step, highlight, anchor, diagrams) for step, highlight in steps]
    cycle_start = len(violation.steps)
    run = tag("div", tag("ol", *items[:cycle_start]), class_="run")
    if violation.cycle:
        run.extend((tag("p", CYCLE_HEADING), tag("ol", *items[cycle_start:], class_="cycle")))
    pane = tag("aside", tag("p", class_="caption", aria_live="polite"), tag("ul", class_="machines"), class_="pane")
    SubElement(pane, "div", {"class": "scroll"})
    pane.set("aria-label", "The diagram at this step")
    yield tag("h4", summarise_violation(violation))
    yield tag("div", run, pane, class_="violation", id=anchor, data_loop=str(cycle_start if violation.cycle else ""))
    if violation.consequence:
        yield tag("p", tag("b", "Consequence: "), violation.consequence)
    if violation.legend:
        yield tag("ul", *(tag("li", code(name), f": {sentence}") for name, sentence in violation.legend.items()))


def _step_item(step: Step, highlight: StepHighlight, anchor: str, diagrams: Diagrams) -> Element:
    """Make the list item of a step: its name with links into the diagrams, its guard, and its changes."""
    row = diagrams.find_row(step.row)
    changes = [
        tag("li", code(field), ": ", tag("span", old, class_="was"), " → ", tag("b", new))
        for field, (old, new) in step.changes.items()
    ]
    return tag(
        "li",
        code(*_link_rows(step, highlight, diagrams)),
        *([tag("div", step.sentence)] if step.sentence else []),
        *([tag("p", str(row.guard))] if row and row.guard is not ALWAYS else []),
        tag("ul", *(changes or [tag("li", "nothing changes")])),
        class_="step",
        id=_anchor(anchor, step.number),
        value=str(step.number),
        data_step=json.dumps(asdict(highlight)),
    )


def _link_rows(step: Step, highlight: StepHighlight, diagrams: Diagrams) -> Iterator[Content]:
    """Link each row in a step's name to its edge; a name without rows links to the state that was entered."""
    links = {row: link for row in highlight.rows if (link := diagrams.diagram_of_row(row)[1])}
    if not links:
        yield tag("a", step_title(step), href=f"#{highlight.link}") if highlight.link else step_title(step)
        return
    for word in re.split(f"({ROW_ID_PATTERN})", step_title(step)):
        yield tag("a", word, href=f"#{links[word]}") if word in links else word


# -------------------------------------------------------------------------------------------------- rows, diagrams


def _coverage_section(checks: Sequence[Check], tables: Mapping[str, Table]) -> Iterator[Element]:
    """Show how often each row fired in all checks together, and which never did."""
    counting = [check for check in checks if check.fired]
    if not counting:
        return
    known = {row.id for table in tables.values() for row in table.rows}
    unknown = sorted({row for check in counting for row in check.fired if row not in known})
    names = ", ".join(f"{check.group} {check.name}" for check in counting)
    yield tag("h2", "Rows")
    yield tag("p", f"How often each row fired, summed over the checks that count rows: {names}.")
    yield tag("p", "Rows whose changes the model does not track are not counted.")
    for table in tables.values():
        yield _table_coverage(table, counting)
    if unknown:
        yield tag("p", "Counted, but in none of these tables: ", *_join_codes(unknown), class_="never")


def _table_coverage(table: Table, counting: Sequence[Check]) -> Element:
    times = {row.id: [check.fired[row.id] for check in counting if check.fired.get(row.id)] for row in table.rows}
    never = [row for row, counts in times.items() if not counts]
    section = tag("section", tag("h3", table.name), id=_anchor("rows", table.name))
    if len(never) == len(table.rows):
        section.append(tag("p", "None of these rows fired in any check."))
        return section
    fired, every = len(table.rows) - len(never), len(table.rows)
    section.append(tag("p", tag("progress", value=str(fired), max=str(every)), f" {fired} of {every} rows fired"))
    if never:
        section.append(tag("p", "Never fired: ", *_join_codes(never), class_="never"))
    heads = (tag("th", text, scope="col") for text in ("row", "from", "to"))
    counts = (tag("th", text, scope="col", class_="number") for text in ("fired", "in checks"))
    lines = (
        tag(
            "tr",
            *(tag("td", code(text)) for text in (row.id, row.state, row.target)),
            *(tag("td", f"{count:,}", class_="number") for count in (sum(times[row.id]), len(times[row.id]))),
            class_="" if times[row.id] else "never",
        )
        for row in table.rows
    )
    body = tag("table", tag("thead", tag("tr", *heads, *counts)), tag("tbody", *lines))
    section.append(tag("details", tag("summary", f"all rows of {table.name}"), body))
    return section


def _simulation_coverage(
    checks: Sequence[Check], tables: Mapping[str, Table], simulated: Mapping[str, int]
) -> Iterator[Element]:
    """Show which rows fired in simulated runs of the daemons, and which only in the models."""
    fired = {row for check in checks for row, count in check.fired.items() if count}
    yield tag("h2", "Rows in simulated runs")
    yield tag(
        "p", "Which rows fired in a few simulated runs of the daemons; docs/generated/coverage.md covers many more."
    )
    for table in tables.values():
        rows = [row.id for row in table.rows]
        covered = [row for row in rows if row in simulated]
        only_in_models = [row for row in rows if row in fired and row not in simulated]
        section = tag("section", tag("h3", table.name), id=_anchor("runs", table.name))
        bar = tag("progress", value=str(len(covered)), max=str(len(rows)))
        section.append(tag("p", bar, f" {len(covered)} of {len(rows)} rows fired"))
        if only_in_models:
            section.append(tag("p", "In models only: ", *_join_codes(only_in_models), class_="never"))
        yield section


def _join_codes(words: Iterable[str]) -> Iterator[Content]:
    for number, word in enumerate(words):
        yield from (", ", code(word)) if number else (code(word),)


def _diagram_section(diagrams: Diagrams) -> Iterator[Element]:
    """Show each diagram that steps link to. Whole tables come last, because report.js takes the first that fits."""
    if diagrams.included:
        yield tag("h2", "Diagrams")
    for name in sorted(diagrams.included, key=lambda name: (name in diagrams.tables, name)):
        yield tag("figure", tag("figcaption", name), tag("div", diagrams.included[name], class_="scroll"), id=name)
