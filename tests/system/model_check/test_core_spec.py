"""TLC checks spec/Core.tla and its induction on each change, even if the full model check is skipped."""

import re

import pytest

from model_check.checks.tla_spec import SpecConfig, check_spec, list_variants, read_configs
from model_check.report.outcome import Verdict
from model_check.tla.tlc import SPEC_DIR

pytestmark = pytest.mark.timeout(600)

CORE_CONFIGS = [config for config in read_configs() if config.module == "WeakenedCore"]
OMISSIONS = [variant for config in CORE_CONFIGS for variant in list_variants(config) if "<- Omitted" in variant.text]
"""Each lacks one conjunct of the inductive invariant."""


def test_default_configuration_and_induction_are_among_the_checked_ones() -> None:
    passing = {config.name for config in CORE_CONFIGS if not config.must_fail}
    assert passing >= {"Core", "CoreInductive", "CoreInductiveTwoNodes"}


def test_each_auxiliary_conjunct_is_omitted_once() -> None:
    definition = (SPEC_DIR / "Core.tla").read_text().partition("\nInductive ==")[2].partition("\n\n")[0]
    auxiliary = set(re.findall(r"\w+", definition)) - {"TypeOK", "ResetBeforeTakeover", "FenceBeforeRecover"}
    omitted = [name for variant in OMISSIONS for name in re.findall(r"(\w+) <- Omitted", variant.text)]
    assert sorted(omitted) == sorted(auxiliary) != []


@pytest.mark.parametrize("config", [*CORE_CONFIGS, *OMISSIONS], ids=lambda config: config.name)
def test_core_is_safe_and_needs_its_safeguards(config: SpecConfig) -> None:
    check = check_spec(config)
    assert check.verdict is Verdict.PASSED, check
