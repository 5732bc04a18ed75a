"""TLC checks spec/Core.tla on each change, even if the full model check is skipped because its inputs are the same."""

import pytest

from model_check.checks.tla_spec import SpecConfig, check_spec, read_configs
from model_check.report.outcome import Verdict

pytestmark = pytest.mark.timeout(600)

CORE_CONFIGS = [config for config in read_configs() if config.module == "WeakenedCore"]


def test_default_configuration_is_among_the_checked_ones() -> None:
    assert "Core" in [config.name for config in CORE_CONFIGS if not config.must_fail]


@pytest.mark.parametrize("config", CORE_CONFIGS, ids=lambda config: config.name)
def test_core_is_safe_and_needs_its_safeguards(config: SpecConfig) -> None:
    check = check_spec(config)
    assert check.verdict is Verdict.PASSED, check
