"""The result of a whole proof, as text and JSON."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from model_check.models.properties import SAFETY_PROPERTIES
from model_check.proof.counterexample import render
from model_check.proof.induction import Obligation, ProofVerdict
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.leftovers import LEFTOVER_INVARIANTS
from model_check.proof.theorem import ASSUMPTIONS
from model_check.report.outcome import Verdict

CLAIMED = {prop.name: prop.sentence for prop in SAFETY_PROPERTIES}
SENTENCES = CLAIMED | {invariant.name: invariant.sentence for invariant in (*INVARIANTS, *LEFTOVER_INVARIANTS)}


def describe_obligation(obligation: Obligation) -> str:
    """Return the result of an obligation; unless it is proved, with the meaning of its invariant."""
    if obligation.verdict is ProofVerdict.PROVED or obligation.invariant not in SENTENCES:
        return str(obligation)
    return f"{obligation.invariant} is not proved: {SENTENCES[obligation.invariant]}\n{obligation}"


@dataclass(frozen=True)
class ProofSummary:
    """The obligations of the actions whose names begin with one of ``rows``; without any, of all actions."""

    rows: Sequence[str]
    obligations: Sequence[Obligation]
    seconds: float
    uncovered: str = ""
    """The changes of the tables that no obligation covers."""

    @property
    def counts(self) -> dict[str, int]:
        verdicts = [obligation.verdict.value for obligation in self.obligations]
        return {verdict: verdicts.count(verdict) for verdict in ("proved", "refuted", "unknown")}

    @property
    def verdict(self) -> Verdict:
        if self.counts["refuted"] or self.uncovered:
            return Verdict.NOT_PROVED
        return Verdict.BROKEN if self.counts["unknown"] else Verdict.PASSED

    def __str__(self) -> str:
        counts = ", ".join(f"{number} {verdict}" for verdict, number in self.counts.items())
        line = f"{len(self.obligations)} obligations in {self.seconds:.1f} s: {counts}"
        if cached := sum(obligation.is_cached for obligation in self.obligations):
            line += f"; {cached} of the proofs are from the cache"
        if self.uncovered:
            return f"{line}\nNot proved: {self.uncovered}"
        if self.rows or self.verdict is not Verdict.PASSED:
            return line
        return (
            f"\n{line}\n\nSo the following always holds, with any number of nodes, services and masters:\n"
            f"{_format_list(CLAIMED)}\n\nThe proof assumes:\n{_format_list(ASSUMPTIONS)}"
        )

    def as_json(self) -> dict[str, object]:
        return {
            "rows": list(self.rows),
            "seconds": round(self.seconds, 3),
            **self.counts,
            "uncovered": self.uncovered,
            "safety": CLAIMED,
            "assumptions": ASSUMPTIONS,
            "obligations": list(map(_obligation_as_json, self.obligations)),
        }


def _format_list(sentences: Mapping[str, str]) -> str:
    width = max(map(len, sentences))
    return "\n".join(f"  {name:<{width}}  {sentence}" for name, sentence in sentences.items())


def _obligation_as_json(obligation: Obligation) -> dict[str, object]:
    return {
        "action": obligation.action or "start",
        **{name: getattr(obligation, name) for name in ("row", "invariant", "verdict", "used", "reason", "is_cached")},
        "seconds": round(obligation.seconds, 4),
        "counterexample": render(obligation.counterexample) if obligation.counterexample else "",
    }
