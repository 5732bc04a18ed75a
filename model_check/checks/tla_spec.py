"""Checks with TLC: it counts the same states as the explorer, and the specification in spec/ holds."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from model_check.checks.proof import TableSource
from model_check.checks.safety import build_checked_model
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import build_cluster_model
from model_check.models.configs import SINGLE_FAILOVER_CONFIG, TLC_CONFIGS, ModelConfig
from model_check.models.fields import Dimensions
from model_check.models.properties import REACHABILITY_PROPERTIES
from model_check.models.single_failover import restrict_to_single_failover
from model_check.report.outcome import Check, Step, Verdict, Violation
from model_check.tla.cross_check import compare_with_spec, compare_with_tlc
from model_check.tla.spec import SPEC_DIR
from model_check.tla.tlc import TlcError, TlcResult, run_tlc
from model_check.tla.tlc import TlcVerdict as Tlc

SLOW_CONFIGS = frozenset(
    {"MCAll", "MCCoreTwoServices", "MCFailover", "MCJoining", "MCOperators", "MCOutage", "MCSimulation"}
    | {"MCLiveFailover", "MCLiveTwoServices", "MCLiveUpdate"}
)
"""Configurations of the specification that only ``--long`` checks. TLC takes up to minutes for each."""
CLAIM_PATTERN = re.compile(r"^(INVARIANT|PROPERTY) (\w+) +\\\* violated with (\w+ <- \w+)$", re.MULTILINE)
"""A property in a configuration, and the weakened definition that must violate it."""
FEATURE_BY_EVENT = {
    "lease_extension": "extend",
    "lrm_dies": "resume",
    "time_passes": "kill",
    "suspect": "kill",
    "pending_writes": "writes",
    "live_migration": "migrate",
    "power_fencing": "power",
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
    """Check that every step of a configuration is a step of spec/HACluster.tla, and that it reaches what it names."""
    begin = time.perf_counter()
    sentence = f"Every step of the tables is a step of spec/HACluster.tla. {config.sentence}"
    loaded = tables()
    model = build_cluster_model(config, loaded)
    if config == SINGLE_FAILOVER_CONFIG:
        restrict_to_single_failover(model)
    features = sorted({feature for event, feature in FEATURE_BY_EVENT.items() if config.has(event)})
    try:
        result = compare_with_spec(model, GroundModel(model), loaded, features)
    except TlcError as error:
        seconds = time.perf_counter() - begin
        return Check("refine", config.name, sentence, Verdict.BROKEN, seconds, problem=str(error))
    if result.verdict is Tlc.OK:
        problem = _explain_unreached(config, model, result.distinct)
    else:
        problem = "the specification does not allow the last step of this run; that alone does not make the step unsafe"
    return Check(
        group="refine",
        name=config.name,
        sentence=sentence,
        verdict=Verdict.NOT_PROVED if problem else Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures={"distinct states": result.distinct, "steps": result.generated - 1},
        problem=problem,
        violations=() if result.verdict is Tlc.OK else (_counterexample(result),),
    )


def _explain_unreached(config: ModelConfig, model: Model, compared_states: int) -> str:
    """Return why the states that TLC has compared may lack an event that the configuration must reach, or ""."""
    for name in config.reaches:
        ground = GroundModel(model)
        goal = REACHABILITY_PROPERTIES[name].formula(model.state(), Dimensions.of(config))
        exploration = explore(ground, keep=False, sometimes={name: ground.encode_expr(goal)})
        if not exploration.seen[name]:
            return f"no compared run reaches the event {name}"
        if exploration.distinct != compared_states:
            return f"TLC has compared {compared_states} states, but the model has {exploration.distinct}"
    return ""


@dataclass(frozen=True)
class SpecConfig:
    """A configuration of the specification: a file in spec/, or a variant of one."""

    name: str
    sentence: str
    text: str
    must_fail: str = ""
    """The property that TLC must find violated; "" if all must hold."""


def read_config(path: Path) -> SpecConfig:
    """Read a configuration. Its first comment may name a property that must fail; the next one describes it."""
    text = path.read_text()
    first, second, *_ = (line.removeprefix("\\* ") for line in text.splitlines())
    if first.startswith("Must fail: "):
        return SpecConfig(path.stem, second, text, first.removeprefix("Must fail: "))
    return SpecConfig(path.stem, first, text)


def list_variants(config: SpecConfig) -> Iterator[SpecConfig]:
    """Yield for each claimed property the same configuration, weakened as the comment after the property states."""
    unclaimed = re.sub(r"^(INVARIANT|PROPERT).*\n", "", config.text, flags=re.MULTILINE)
    for kind, name, override in CLAIM_PATTERN.findall(config.text):
        text = f"{unclaimed}CONSTANT {override}\n{kind} {name}\n"
        yield SpecConfig(f"{config.name} without {name}", f"{config.name} with {override}.", text, name)


def spec_configs(slow: bool = False) -> Iterator[SpecConfig]:
    """Yield the specification's configurations; with ``slow`` also those that take minutes, and all variants."""
    for config in map(read_config, sorted(SPEC_DIR.glob("*/*.cfg"))):
        if slow or config.name not in SLOW_CONFIGS:
            yield config
        if slow:
            yield from list_variants(config)


def check_spec(config: SpecConfig) -> Check:
    """Check one configuration of the specification: its properties must hold, or the named one must fail."""
    begin, must_fail = time.perf_counter(), config.must_fail
    module = "WeakenedCore.tla" if config.name.startswith("Core") else "MC.tla"
    try:
        result = run_tlc(SPEC_DIR / module, config.text, short_run=config.name not in SLOW_CONFIGS)
    except TlcError as error:
        seconds = time.perf_counter() - begin
        return Check("spec", config.name, config.sentence, Verdict.BROKEN, seconds, problem=str(error))
    verdict, problem = _judge(result, must_fail)
    count = {"distinct states": result.distinct} if result.distinct else {}
    return Check(
        group="spec",
        name=config.name,
        sentence=f"{config.sentence} Must break {must_fail}." if must_fail else config.sentence,
        verdict=verdict,
        seconds=time.perf_counter() - begin,
        figures={**count, **({"breaks": must_fail} if must_fail else {})},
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
