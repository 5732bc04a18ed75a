"""From a wrong protocol's counterexample to the replays of its model."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from hacore.core.protocol import properties
from hacore.core.protocol.table import Table
from model_check.checks.table_models import SeparateModel
from model_check.models.liveness import LivenessProperty
from model_check.models.multiplexer import MultiplexerModel
from model_check.wrong_protocols.wrong_protocol import RowCheck, WrongProtocol
from tests.replay.cluster_replay import list_cluster_replays
from tests.replay.copy_replay import list_copy_replays
from tests.replay.fencing_replay import FencingReplay
from tests.replay.gate_replay import GateReplay
from tests.replay.harm_checker import is_observed
from tests.replay.hold_replay import HoldReplay
from tests.replay.interlock_replay import list_interlock_replays
from tests.replay.job_replay import JobReplay
from tests.replay.model_steps import ModelStep, parse_step
from tests.replay.multiplexer_replay import MultiplexerReplay
from tests.replay.pair_replay import PairReplay, TurnReplay
from tests.replay.part_replay import PartReplay
from tests.replay.power_replay import PowerReplay
from tests.replay.replays import Replay, RunHistory
from tests.replay.replica_replay import ReplicaReplay

CLUSTER = "cluster"
Tables = Mapping[str, Table]


def _replay_cluster(wrong: WrongProtocol, tables: Tables, steps: Sequence[ModelStep]) -> Iterable[Replay]:
    assert not isinstance(wrong.config, SeparateModel | RowCheck)
    config = wrong.config.config if isinstance(wrong.config, LivenessProperty) else wrong.config
    return list_cluster_replays(config, tables, wrong.violates, steps)


def _replay_interlock(wrong: WrongProtocol, tables: Tables, steps: Sequence[ModelStep]) -> Iterable[Replay]:
    assert isinstance(wrong.config, SeparateModel)
    assert isinstance(wrong.config.build, partial)
    [config] = wrong.config.build.args
    return list_interlock_replays(config, tables, steps)


def _replay_multiplexer(wrong: WrongProtocol, tables: Tables, steps: Sequence[ModelStep]) -> Iterable[Replay]:
    assert isinstance(wrong.config, SeparateModel)
    model = wrong.config.build(tables)
    assert isinstance(model, MultiplexerModel)
    return [MultiplexerReplay(tables, steps, model)]


REPLAYS_BY_MODEL: Mapping[str, Callable[[WrongProtocol, Tables, Sequence[ModelStep]], Iterable[Replay]]] = {
    CLUSTER: _replay_cluster,
    "interlock": _replay_interlock,
    "watchdog": _replay_multiplexer,
    "chosen fencing": lambda _, tables, steps: [FencingReplay(tables, steps)],
    "gate": lambda _, tables, steps: [GateReplay(tables, steps)],
    "power": lambda _, tables, steps: [PowerReplay(tables, steps)],
    "worker": lambda _, tables, steps: [JobReplay(tables, steps)],
    "holds": lambda _, tables, steps: [HoldReplay(tables, steps)],
    "parts": lambda _, tables, steps: [PartReplay(tables, steps)],
    "takeover": lambda _, tables, steps: [PairReplay(tables, steps)],
    "turns": lambda _, tables, steps: [TurnReplay(tables, steps)],
    "replica": lambda _, tables, steps: [ReplicaReplay(tables, steps)],
    "second copy": lambda _, tables, steps: list_copy_replays(tables, steps),
}


def name_model(wrong: WrongProtocol) -> str:
    return wrong.config.name if isinstance(wrong.config, SeparateModel | RowCheck) else CLUSTER


def list_replays(wrong: WrongProtocol) -> Iterable[Replay]:
    """Search the protocol's counterexample, and return its replays, the most faithful one first."""
    violation = wrong.find_violation()
    assert violation, f"the model finds no run of {wrong.name}"
    return REPLAYS_BY_MODEL[name_model(wrong)](wrong, wrong.build_tables(), [*map(parse_step, violation.steps)])


def shows_harm(wrong: WrongProtocol, history: RunHistory) -> bool:
    """Whether the simulator has observed the violation of the protocol's property."""
    if (name_model(wrong), wrong.violates) == ("interlock", properties.FENCE_BEFORE_RECOVER.name):
        return properties.SINGLE_OWNER.name in history.harms  # a further node has recovered the running service
    return is_observed(wrong.violates, history.harms)
