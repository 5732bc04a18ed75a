"""Checks with TLC: it counts the same states as the explorer, and the specification in spec/ holds."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

from model_check.checks.proof import TableSource
from model_check.checks.safety import build_checked_model
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.models import build_cluster_model
from model_check.models.configs import TLC_CONFIGS, ModelConfig
from model_check.report.outcome import Check, Step, Verdict, Violation
from model_check.tla.cross_check import compare_with_spec, compare_with_tlc
from model_check.tla.spec import SPEC_DIR
from model_check.tla.tlc import TlcError, TlcResult, run_tlc
from model_check.tla.tlc import TlcVerdict as Tlc

SLOW_CONFIGS = frozenset({"MCAll", "MCJoining", "MCLiveFailover", "MCLiveUpdate", "MCOperators", "MCOutage"})
"""Configurations of the specification for which TLC takes minutes."""
FEATURE_BY_EVENT = {
    "lease_extension": "extend",
    "lrm_dies": "resume",
    "time_passes": "kill",
    "suspect": "kill",
    "pending_writes": "writes",
}
"""The feature of the specification that an event of the model needs."""


def check_state_count(config: ModelConfig, tables: TableSource) -> Check:
    """Check that the explorer and TLC find the same number of states in a configuration, at the same depth."""
    begin = time.perf_counter()
    model = build_checked_model(config, tables())
    ground = GroundModel(model)
    exploration = explore(ground, keep=False)
    problem, figures = "", {"explorer": exploration.distinct, "depth": exploration.depth}
    if exploration.violated is None:
        try:
            counts = compare_with_tlc(model, ground, exploration)
            figures |= {"TLC": counts.tlc.distinct}
            problem = "" if counts.is_equal else f"TLC counts {counts.tlc}, the explorer {counts.explorer}"
        except TlcError as error:
            problem = str(error)
    else:
        problem = f"{exploration.violated[0]} does not hold, so there is nothing to compare"
    return Check(
        group="tlc",
        name=f"{config.name} (small)" if config in TLC_CONFIGS else config.name,
        sentence=f"Explorer and TLC count the same states. {config.sentence}",
        verdict=Verdict.BROKEN if problem else Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures=dict(figures),
        problem=problem,
    )


def check_refinement(config: ModelConfig, tables: TableSource) -> Check:
    """Check that every step of a configuration is a step of spec/HACluster.tla."""
    begin = time.perf_counter()
    sentence = f"Every step of the tables is a step of spec/HACluster.tla. {config.sentence}"
    loaded = tables()
    model = build_cluster_model(config, loaded)
    features = sorted({feature for event, feature in FEATURE_BY_EVENT.items() if config.has(event)})
    try:
        result = compare_with_spec(model, GroundModel(model), loaded.values(), features)
    except TlcError as error:
        seconds = time.perf_counter() - begin
        return Check("refine", config.name, sentence, Verdict.BROKEN, seconds, problem=str(error))
    verdict, problem = _judge(result, "")
    return Check(
        group="refine",
        name=config.name,
        sentence=sentence,
        verdict=verdict,
        seconds=time.perf_counter() - begin,
        figures={"distinct states": result.distinct, "steps": result.generated - 1},
        problem=problem,
        violations=() if verdict is Verdict.PASSED else (_counterexample(result),),
    )


def spec_configs(slow: bool = False) -> Iterator[Path]:
    """Return the specification's configurations, with ``slow`` also those that take minutes."""
    yield from (path for path in sorted(SPEC_DIR.glob("*/*.cfg")) if slow or path.stem not in SLOW_CONFIGS)


def check_spec(config: Path) -> Check:
    """Check one configuration of the specification: it must hold, or fail if its first line requires that."""
    begin = time.perf_counter()
    first, second, *_ = config.read_text().splitlines()
    must_fail = first.removeprefix("\\* Must fail: ") if "Must fail: " in first else ""
    sentence = (second if must_fail else first).removeprefix("\\* ")
    try:
        result = run_tlc(SPEC_DIR / "MC.tla", config, short_run=config.stem not in SLOW_CONFIGS)
    except TlcError as error:
        return Check("spec", config.stem, sentence, Verdict.BROKEN, time.perf_counter() - begin, problem=str(error))
    verdict, problem = _judge(result, must_fail)
    return Check(
        group="spec",
        name=config.stem,
        sentence=f"{sentence} Must break {must_fail}." if must_fail else sentence,
        verdict=verdict,
        seconds=time.perf_counter() - begin,
        figures={"distinct states": result.distinct, **({"breaks": must_fail} if must_fail else {})},
        problem=problem,
        violations=() if verdict is Verdict.PASSED else (_counterexample(result),),
    )


def _judge(result: TlcResult, must_fail: str) -> tuple[Verdict, str]:
    if must_fail:
        broken = result.violated_property == must_fail
        return (Verdict.PASSED, "") if broken else (Verdict.BROKEN, f"{must_fail} should be broken, and is not")
    verdict = {Tlc.OK: Verdict.PASSED, Tlc.LIVENESS: Verdict.LIVENESS}.get(result.verdict, Verdict.SAFETY)
    return verdict, "" if verdict is Verdict.PASSED else f"{result.violated_property or result.verdict} does not hold"


def _counterexample(result: TlcResult) -> Violation:
    steps, before = [], dict[str, str]()
    for number, step in enumerate(result.trace):
        changes = {name: (before.get(name, ""), text) for name, text in step.state.items() if before.get(name) != text}
        steps.append(Step(number, step.action, "", changes))
        before = dict(step.state)
    return Violation(result.violated_property, result.violated_property, tuple(steps))
