"""Checks with TLC: it counts the same states as the explorer, and the specification in spec/ holds."""

from __future__ import annotations

import re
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
from model_check.models.fields import ClusterModel
from model_check.models.properties import REACHABILITY_PROPERTIES
from model_check.models.single_failover import restrict_to_single_failover
from model_check.report.outcome import Check, Step, Verdict, Violation
from model_check.tla.cross_check import compare_with_spec, count_with_tlc
from model_check.tla.tlc import SPEC_DIR, TlcError, TlcResult, run_tlc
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
    ground = GroundModel(build_checked_model(config, tables()))
    exploration = explore(ground)
    check = Check(
        "tlc",
        f"{config.name} (small)" if config in TLC_CONFIGS else config.name,
        f"Explorer and TLC count the same states. {config.sentence}",
        figures={"explorer": exploration.distinct, "depth": exploration.depth},
    )
    if exploration.violated:
        return check.judge(Verdict.BROKEN, f"{exploration.violated[0]} does not hold, so there is nothing to compare")
    try:
        counts = count_with_tlc(ground)
    except TlcError as error:
        return check.judge(Verdict.BROKEN, str(error))
    check.figures["TLC"] = counts.distinct
    problem = "" if counts == exploration.counts else f"TLC counts {counts}, the explorer {exploration.counts}"
    return check.judge(Verdict.BROKEN, problem)


def check_refinement(config: ModelConfig, tables: TableSource) -> Check:
    """Check that every step of a configuration is a step of spec/HACluster.tla, and that it reaches what it names."""
    check = Check("refine", config.name, f"Every step of the tables is a step of spec/HACluster.tla. {config.sentence}")
    loaded = tables()
    model = build_cluster_model(config, loaded)
    restrict_to_compared_runs(model)
    try:
        result = compare_with_spec(model, loaded, list_features(config))
    except TlcError as error:
        return check.judge(Verdict.BROKEN, str(error))
    check.figures.update({"distinct states": result.distinct, "steps": result.generated - 1})
    if result.verdict is Tlc.OK:
        return check.judge(Verdict.NOT_PROVED, _explain_unreached(config, model, result.distinct))
    problem = "the specification does not allow the last step of this run; that alone does not make the step unsafe"
    return check.judge(Verdict.NOT_PROVED, problem, convert_trace(result))


def restrict_to_compared_runs(model: ClusterModel) -> None:
    """Keep only those runs of a model that TLC compares with the specification."""
    if model.config == SINGLE_FAILOVER_CONFIG:
        restrict_to_single_failover(model)


def list_features(config: ModelConfig) -> list[str]:
    """Return the features of the specification that a configuration of the model may use."""
    return sorted({feature for event, feature in FEATURE_BY_EVENT.items() if config.has(event)})


def _explain_unreached(config: ModelConfig, model: Model, compared_states: int) -> str:
    """Return why the states that TLC has compared may lack an event that the configuration must reach, or ""."""
    for name in config.reaches:
        ground = GroundModel(model)
        goal = REACHABILITY_PROPERTIES[name].formula(model)
        exploration = explore(ground, sometimes=[ground.encode_expr(goal)])
        if not all(exploration.seen):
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

    @property
    def module(self) -> str:
        """The module that has all definitions which the configuration or its variants may name."""
        return "WeakenedCore" if self.name.startswith("Core") else "MCHACluster"


def read_config(path: Path) -> SpecConfig:
    """Read a configuration. Its first comment may name a property that must fail; the next one describes it."""
    text = path.read_text()
    first, second, *_ = (line.removeprefix("\\* ") for line in text.splitlines())
    if first.startswith("Must fail: "):
        return SpecConfig(path.stem, second, text, first.removeprefix("Must fail: "))
    return SpecConfig(path.stem, first, text)


def read_configs() -> list[SpecConfig]:
    """Read all configurations in spec/."""
    return [read_config(path) for path in sorted(SPEC_DIR.rglob("*.cfg"))]


def list_variants(config: SpecConfig) -> Iterator[SpecConfig]:
    """Yield for each claimed property the same configuration, weakened as the comment after the property states."""
    unclaimed = re.sub(r"^(INVARIANT|PROPERT).*\n", "", config.text, flags=re.MULTILINE)
    for kind, name, override in CLAIM_PATTERN.findall(config.text):
        text = f"{unclaimed}CONSTANT {override}\n{kind} {name}\n"
        yield SpecConfig(f"{config.name} without {name}", f"{config.name} with {override}.", text, name)


def spec_configs(slow: bool = False) -> Iterator[SpecConfig]:
    """Yield the specification's configurations; with ``slow`` also those that take minutes, and all variants."""
    for config in read_configs():
        if slow or config.name not in SLOW_CONFIGS:
            yield config
        if slow:
            yield from list_variants(config)


def check_spec(config: SpecConfig) -> Check:
    """Check one configuration of the specification: its properties must hold, or the named one must fail."""
    must_fail = config.must_fail
    check = Check("spec", config.name, f"{config.sentence} Must break {must_fail}." if must_fail else config.sentence)
    try:
        result = run_tlc(config.module, config.text, deadlock=True, short_run=config.name not in SLOW_CONFIGS)
    except TlcError as error:
        return check.judge(Verdict.BROKEN, str(error))
    if result.distinct:
        check.figures["distinct states"] = result.distinct
    if must_fail:
        check.figures["breaks"] = must_fail
        problem = "" if result.violated_property == must_fail else f"{must_fail} should be broken, and is not"
        return check.judge(Verdict.BROKEN, problem, convert_trace(result))
    problem = "" if result.verdict is Tlc.OK else f"{result.violated_property or result.verdict} does not hold"
    verdict = Verdict.LIVENESS if result.verdict is Tlc.LIVENESS else Verdict.SAFETY
    return check.judge(verdict, problem, convert_trace(result))


def convert_trace(result: TlcResult) -> Violation:
    """Return the counterexample of TLC as steps with their changes."""
    steps, before = [], dict[str, str]()
    for number, step in enumerate(result.trace):
        changes = {name: (before.get(name, ""), text) for name, text in step.state.items() if before.get(name) != text}
        steps.append(Step(number, step.action, "", changes))
        before = dict(step.state)
    return Violation(result.violated_property, result.violated_property, tuple(steps))
