"""Results of checks as text, JSON and JUnit XML."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import chain
from shutil import get_terminal_size
from textwrap import wrap
from typing import TypeAlias
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.report.claims import describe_proved
from model_check.report.outcome import Check, Figure, Step, Verdict, Violation, worst_verdict
from model_check.variant import as_variant

Metadata: TypeAlias = Mapping[str, Mapping[str, Figure]]
"""Facts about the whole run, by section title: versions, constants ..."""

SCHEMA_VERSION = 2
"""Version of the JSON format, whose keys are the fields of the records. Only new keys and values keep the number."""

VERDICT_LABELS = {
    Verdict.PASSED: "ok",
    Verdict.SAFETY: "FAILED",
    Verdict.LIVENESS: "FAILED",
    Verdict.NOT_PROVED: "FAILED",
    Verdict.BROKEN: "BROKEN",
}
VERDICT_KINDS = {
    Verdict.SAFETY: "safety",
    Verdict.LIVENESS: "liveness",
    Verdict.NOT_PROVED: "not proved",
    Verdict.BROKEN: "could not be carried out",
}
INTERLOCK_PROVED = (
    "Proved of the interlock alone, whatever masters and LRMs ask of it: no service runs or writes twice."
)
INTERLOCK_WITHOUT_MEANINGS = "The interlock was proved without your meanings, and permits no start on their evidence."
CYCLE_HEADING = "then these steps repeat for ever:"
"""Line above the steps of a cycle."""
MAX_NAME_WIDTH = 52
"""Width of the column of step names; a longer name pushes its changes to the right."""
TEXT_WIDTH = 110

# ------------------------------------------------------------------------------------------------------------ text


def format_check(check: Check) -> str:
    """Format a check as one line, in columns."""
    seconds = "cached" if check.is_cached else f"{check.seconds:,.1f} s"
    figures = ", ".join(format_figures(check))
    text = f"{VERDICT_LABELS[check.verdict]:<7} {check.group:<12} {check.name:<15} {figures:<52} {seconds:>8}"
    return re.sub(r"[\r\n]+", " ", text)


def format_summary(checks: Sequence[Check], tables: Mapping[str, Table] = TABLES) -> str:
    """State in sentences what the proof and the explorations among these checks have shown; "" if one has failed."""
    if worst_verdict(checks):
        return ""
    lines: list[str] = []
    if any((check.group, check.name) == ("prove", "invariants") for check in checks):
        lines += describe_proved(tables)
        lines += ["The proof rests on assumptions, which `hacore protocol prove --quiet` lists."]
    if any((check.group, check.name) == ("prove", "interlock") for check in checks):
        lines += [INTERLOCK_WITHOUT_MEANINGS if as_variant(tables).meanings else INTERLOCK_PROVED]
    if counts := [int(check.figures["distinct states"]) for check in checks if check.group == "explore"]:
        lines += [f"No property is violated in the {sum(counts):,} states of {len(counts)} small configurations."]
    if idle := sum(int(check.figures.get("unexplored new rows", 0)) for check in checks):
        lines += [f"New rows that fire in none of them: {idle}. Without --quick, each new row must fire."]
    if properties := [check.name for check in checks if check.group == "liveness"]:
        lines += [f"In small configurations, every fair run makes progress: {', '.join(properties)}."]
    return "".join(f"{line}\n" for line in lines)


def describe_unchecked_row(row: str) -> str:
    """Return the notice about a changed row that changes nothing that is explored or proved."""
    return (
        f"The change of {row} is not checked: it changes no obligation and no model. "
        "Test it with `hacore sim faults --tables FILE`."
    )


def describe_early_end(check: Check) -> str:
    """Return why no further checks follow this one, as the end of the summary line; "" if they do."""
    if check.verdict is Verdict.SAFETY or (check.verdict and check.violations):
        return "; stopped at the first counterexample (--html and --json have all its steps)"
    # After a lost safeguard, the explorations may still find a run that shows the harm.
    is_final = check.verdict is Verdict.NOT_PROVED and check.name != "safeguards"
    return "; stopped at the first failed proof" if is_final else ""


def format_figures(check: Check) -> list[str]:
    """Format each figure with its name."""
    return [format_figure(name, value) for name, value in check.figures.items()]


def format_figure(name: str, value: Figure) -> str:
    """Format a figure: plurals as counts (``3 nodes``), other names first (``depth 61``, ``lock_ttl_s 120``)."""
    if not name.endswith("s") or name.endswith("_s"):
        return f"{name} {format_number(value)}"
    if value == 1:
        name = f"{name[:-3]}y" if name.endswith("ies") else name[:-1]
    return f"{format_number(value)} {name}"


def format_number(value: Figure) -> str:
    """Format a number with thousands separators and at most three decimals."""
    if isinstance(value, float):
        return f"{value:,.3f}".rstrip("0").rstrip(".")
    return f"{value:,}" if isinstance(value, int) else value


def format_problem(check: Check) -> str:
    """Describe what failed, with its counterexample; empty if the check passed."""
    if check.verdict is Verdict.PASSED:
        return ""
    head = f"{VERDICT_LABELS[check.verdict]} {check.group} {check.name}: {VERDICT_KINDS[check.verdict]}"
    problem = [f"  {line}".rstrip() for line in check.problem.splitlines()]
    return "\n".join((head, *problem, *format_violations(check)))


def format_violations(check: Check) -> Iterator[str]:
    """Format the counterexamples of a check, line by line."""
    return chain.from_iterable(map(format_violation, check.violations))


def step_title(step: Step) -> str:
    """Return the row's id, or the name of the environment's step, with parameters if known."""
    return step.name if step.row in step.name else f"{step.row} {step.name}".strip()


def format_violation(violation: Violation) -> Iterator[str]:
    """Format one counterexample, line by line."""
    yield from ("", f"  {summarise_violation(violation)}")
    width = min(
        MAX_NAME_WIDTH, max((len(step_title(step)) for step in (*violation.steps, *violation.cycle)), default=0)
    )
    if violation.folded:
        numbers = f"1-{violation.folded}"
        yield from _wrap(f"{numbers:>7}  ", violation.start)
    for step in violation.steps:
        yield from _format_step(step, " ", width)
    if violation.cycle:
        yield f"  {CYCLE_HEADING}"
    for step in violation.cycle:
        yield from _format_step(step, "|", width)
    if violation.consequence:
        yield from ("", *_wrap("  Consequence: ", violation.consequence))
    if violation.legend:
        yield from ("", "  Fields of the model; times are ticks from now:")
        width = max(map(len, violation.legend))
        for name, sentence in violation.legend.items():
            yield from _wrap(f"    {name:<{width}}  ", sentence)


def _wrap(head: str, text: str) -> list[str]:
    width = min(TEXT_WIDTH, get_terminal_size((TEXT_WIDTH, 0)).columns)  # otherwise each line is broken twice
    return wrap(text, width, initial_indent=head, subsequent_indent=" " * len(head))


def summarise_violation(violation: Violation) -> str:
    """Return the property and its sentence."""
    return f"{violation.property} is broken: {violation.sentence}".removesuffix(": ")


def _format_step(step: Step, bar: str, width: int) -> Iterator[str]:
    """Format the sentence, and one line per change. ``bar`` marks the steps of a cycle."""
    changes = [f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items()] or ["nothing changes"]
    yield from _wrap(f"  {bar} {step.number:>3}  ", step.sentence)
    yield f"  {bar} {'' if step.sentence else step.number:>3}  {step_title(step):<{width}}  {changes[0]}"
    yield from (f"  {bar} {'':>3}  {'':<{width}}  {change}" for change in changes[1:])


# ------------------------------------------------------------------------------------------------------------ JSON


def as_json(checks: Sequence[Check], metadata: Metadata, unchecked_rows: Sequence[str] = ()) -> dict[str, object]:
    """Return all results as data for ``json``."""
    verdict = worst_verdict(checks)
    return {
        "schema": SCHEMA_VERSION,
        "verdict": verdict.name.lower(),
        "exit": int(verdict),
        "seconds": sum(check.seconds for check in checks),
        "about": metadata,
        "checks": [asdict(check) | {"verdict": check.verdict.name.lower()} for check in checks],
        "unchecked_rows": list(unchecked_rows),
    }


# ----------------------------------------------------------------------------------------------------------- JUnit

_INVALID_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def as_junit(checks: Sequence[Check], unchecked_rows: Sequence[str] = ()) -> str:
    """Write JUnit XML: one test suite per group, one test case per check, and a skipped one per unchecked row."""
    root = Element("testsuites", {"name": "hacore protocol check", **_counts(checks, len(unchecked_rows))})
    for group in dict.fromkeys(check.group for check in checks):
        members = [check for check in checks if check.group == group]
        suite = SubElement(root, "testsuite", {"name": clean_xml(group), **_counts(members)})
        for check in members:
            _add_test_case(suite, check)
    if unchecked_rows:
        suite = SubElement(root, "testsuite", {"name": "unchecked rows", **_counts((), len(unchecked_rows))})
        for row in map(clean_xml, unchecked_rows):
            case = SubElement(suite, "testcase", classname="unchecked rows", name=row, time="0.000")
            SubElement(case, "skipped", message=describe_unchecked_row(row))
    indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{tostring(root, "unicode")}\n'


def clean_xml(text: str) -> str:
    """Replace characters that XML does not allow, such as terminal control characters."""
    return _INVALID_XML.sub("\ufffd", text)


def headline(check: Check) -> str:
    """Return the problem in one line."""
    lines = (
        *check.problem.strip().splitlines(),
        *map(summarise_violation, check.violations),
        VERDICT_KINDS[check.verdict],
    )
    return lines[0]


def _counts(checks: Sequence[Check], skipped: int = 0) -> dict[str, str]:
    verdicts = [check.verdict for check in checks]
    return {
        "tests": str(len(checks) + skipped),
        "failures": str(sum(verdict not in (Verdict.PASSED, Verdict.BROKEN) for verdict in verdicts)),
        "errors": str(verdicts.count(Verdict.BROKEN)),
        "skipped": str(skipped),
        "time": f"{sum(check.seconds for check in checks):.3f}",
    }


def _add_test_case(suite: Element, check: Check) -> None:
    names = {"classname": clean_xml(check.group), "name": clean_xml(check.name)}
    case = SubElement(suite, "testcase", {**names, "time": f"{check.seconds:.3f}"})
    if check.verdict is not Verdict.PASSED:
        kind = "error" if check.verdict is Verdict.BROKEN else "failure"
        problem = SubElement(case, kind, type=check.verdict.name.lower(), message=clean_xml(headline(check)))
        problem.text = clean_xml(format_problem(check))
    if check.sentence or check.figures:
        SubElement(case, "system-out").text = clean_xml(
            "\n".join((check.sentence, ", ".join(format_figures(check)))).strip()
        )
