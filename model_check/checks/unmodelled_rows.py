"""Refuse changes of rows that the model leaves out, because a proof would pass whatever they do.

unmodelled_rows.txt lists these rows, which only tests cover. After a reviewed change, run this module to update it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Table
from model_check.cache import digest
from model_check.checks.reachability import UNREACHABLE_ROWS
from model_check.language.expr import FALSE, TRUE
from model_check.models import MODELLED_TABLES, build_semantics
from model_check.models.configs import SHUTDOWN_POLICIES
from model_check.models.fields import ClusterModel
from model_check.proof.theorem import PROOF_CONFIG
from model_check.report.outcome import Check, Verdict

REVIEWED_PATH = Path(__file__).with_suffix(".txt")
ADVICE = (
    "The model leaves out these rows, or a part of their guards, so no proof covers the change.\n"
    "In a checkout, test it in the simulator, then accept it with `python -m model_check.checks.unmodelled_rows`."
)


@cache
def find_constant_facts() -> dict[str, set[Fact]]:
    """Return by table the facts whose formula in the proof is a constant, so that it covers their rows only in part."""
    can_hold, can_fail = defaultdict[str, set[Fact]](set), defaultdict[str, set[Fact]](set)
    for policy in SHUTDOWN_POLICIES:
        model = ClusterModel(replace(PROOF_CONFIG, policy=policy))
        for name, semantics in build_semantics(model.state()).items():
            for fact in semantics.facts:
                truth = semantics.truth_of(fact)
                if truth.may is not FALSE:
                    can_hold[name].add(fact)
                if truth.must is not TRUE:
                    can_fail[name].add(fact)
    return {name: can_hold[name] ^ can_fail[name] for name in MODELLED_TABLES}


def describe_unmodelled_rows(tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield a line for each such row. It ends with a hash of the ids of the rows that take precedence."""
    for name, constant in find_constant_facts().items():
        for row in tables[name].rows:
            if row.id in UNREACHABLE_ROWS or not constant.isdisjoint(row.guard.facts()):
                rows = tables[name].by_state[row.state]
                earlier = digest(sorted(other.id for other in rows[: rows.index(row)]))[:8]
                effects = " ".join(map(str, (row.target, *row.do, *row.given)))
                end = ", ends the round" if row.ends_round else ""
                yield f"{row.id}: in {row.state}, {row.guard} -> {effects}{end} (earlier rows {earlier})"


def check_unmodelled_rows(tables: Mapping[str, Table]) -> Check:
    """Compare the rows outside the model with the reviewed ones."""
    reviewed, found = set(REVIEWED_PATH.read_text().splitlines()), set(describe_unmodelled_rows(tables))
    changes = [f"reviewed: {line}" for line in sorted(reviewed - found)]
    changes += [f"now:      {line}" for line in sorted(found - reviewed)]
    sentence = "The rows that the model leaves out, wholly or in part, are unchanged."
    check = Check("prove", "rows left out", sentence, figures={"rows": len(found)})
    return check.judge(Verdict.NOT_PROVED, "\n".join([ADVICE, *changes]) if changes else "")


if __name__ == "__main__":
    REVIEWED_PATH.write_text("".join(f"{line}\n" for line in describe_unmodelled_rows(TABLES)))
