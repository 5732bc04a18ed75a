"""Describe rows and decisions of a trace in sentences.

The texts come from the tables: a row's ``why``, and the sentences of its states and of the facts in its guard.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from hacore.explain.observer import FiredRows
from hacore.explain.timeline import StateChange
from hacore.protocol.table import And, Fact, Guard, Not, Or, Row
from hacore.trace.reader import TimedLine

NEGATIONS = {
    "CHANGE_HELD_BACK": "no change of the service is held back",
    "LACKS_ROOM": "the service does not wait for memory",
    "NODE_LOST": "the service's node is not lost",
    "ONLINE": "the node's heartbeat has stopped, or announces its departure",
    "WANT_DISABLED": "the requested state is not disabled",
    "WANT_STARTED": "the requested state is not started, or the cluster is shut down",
}
"""By fact: its opposite, if operators often read that and the fact's sentence has several clauses."""


@dataclass(frozen=True, slots=True)
class Evidence:
    """One sentence of an explanation, its time, and the lines that show it."""

    at: float
    text: str
    lines: tuple[str, ...] = ()


def evidence(moment: TimedLine, text: str) -> Evidence:
    """Return a sentence with one line as its evidence."""
    return Evidence(moment.at, text, (moment.line.place,) if moment.line.place else ())


def join_names(names: Sequence[str]) -> str:
    """Format names as ``a``, ``a and b``, or ``a, b and c``."""
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)


def lower_first(sentence: str) -> str:
    """Format a sentence as a part of another one."""
    return (sentence[0] if sentence[1:2].isupper() else sentence[0].lower()) + sentence[1:].rstrip(".")


def explain_row(row: Row, facts: Iterable[str]) -> str:
    """Explain why a row fired: the facts that held, the row's ``why``, and its id."""
    held = set(facts)
    reasons = [_describe_fact(fact, holds) for fact, holds in _literals(row.guard) if (fact.name in held) is holds]
    reasons += [row.why] if row.why else []
    return f"{'; '.join(dict.fromkeys(reasons)) or 'nothing else to do'} [{row.id}]"


def _literals(guard: Guard, holds: bool = True) -> Iterator[tuple[Fact, bool]]:
    """Yield the facts of a guard, and whether it requires that they hold."""
    match guard:
        case Fact():
            yield guard, holds
        case Not():
            yield from _literals(guard.inner, not holds)
        case And() | Or():
            yield from _literals(guard.left, holds)
            yield from _literals(guard.right, holds)


def _describe_fact(fact: Fact, holds: bool) -> str:
    text = lower_first(fact.sentence)
    return text if holds else NEGATIONS.get(fact.name) or _negate(text)


def _negate(text: str) -> str:
    """Negate a sentence, in plain language where that is simple."""
    if text.startswith("a "):
        return f"no {text[2:]}"
    plain = re.match(r"(?:the|this) (?:(?!that )[\w' ])+? (?:is|was|has)\b(?!.*(?:, and|, or|, so|[.;]) )", text)
    return f"{plain[0]} not{text[plain.end() :].partition(':')[0]}" if plain else f"it is not so that {text}"


def describe_decisions(steps: Iterable[StateChange]) -> Iterator[Evidence]:
    """Describe a master's decisions and their reasons, with one sentence for equal changes written at the same time."""
    grouped: dict[tuple[str, str], list[StateChange]] = {}
    for step in steps:
        grouped.setdefault((step.moment.line.place, _describe_change(step)), []).append(step)
    for (_, what), same in grouped.items():
        step, names = same[0], ", ".join(step.subject for step in same)
        text = f"the master on {step.moment.line.node} changed {names} {what}"
        yield Evidence(step.moment.at, text, (step.decision_line.place, step.moment.line.place))


def _describe_change(step: StateChange) -> str:
    home = step.after.get("node", "")
    return describe_rows(step.rows, home if home != step.before.get("node") else "")


def describe_rows(fired: FiredRows, new_node: str) -> str:
    """Describe the states through which rows have led, and why they fired."""
    rows = [(row, facts) for row, facts in fired if row.state != row.target] or fired
    way = " to ".join([rows[0][0].state, *(row.target for row, _ in rows)])
    where = f" on {new_node}" if new_node else ""
    return f"from {way}{where}: {'; then: '.join(explain_row(row, facts) for row, facts in rows)}"
