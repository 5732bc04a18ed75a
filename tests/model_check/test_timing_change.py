"""A change of the timing is safe only because of the closed watchdog and the lifetime in the lock."""

from dataclasses import replace

import pytest

from model_check.explore import explore
from model_check.language.expr import TRUE
from model_check.language.ground import GroundModel
from model_check.models import build_cluster_model
from model_check.models.configs import ModelConfig
from model_check.models.fields import Cluster, ClusterModel
from model_check.models.properties import add_safety

pytestmark = pytest.mark.slow
CONFIG = ModelConfig("timing", "", "time_passes suspect timing_change", nodes=1, watchdog=2, lock=3)


def find_violation(model: ClusterModel) -> str | None:
    violated = explore(GroundModel(add_safety(model))).violated
    return violated[0] if violated else None


def test_change_between_process_runs_is_safe() -> None:
    assert find_violation(build_cluster_model(CONFIG)) is None


def test_change_with_an_open_watchdog_is_unsafe() -> None:
    model = build_cluster_model(CONFIG)
    model.actions = [
        replace(action, guards=(TRUE,)) if action.name == "world.timing_changes" else action for action in model.actions
    ]
    assert find_violation(model) == "FenceBeforeRecover"


def test_master_that_waits_for_its_own_shorter_lifetime_is_unsafe(monkeypatch: pytest.MonkeyPatch) -> None:
    new_expiry = Cluster.new_expiry
    monkeypatch.setattr(Cluster, "new_expiry", lambda c, _: new_expiry(c, TRUE))
    assert find_violation(build_cluster_model(CONFIG)) == "FenceBeforeRecover"
