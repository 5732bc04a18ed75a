"""A simulator that records its faults and all harm, and continues after a violation."""

from __future__ import annotations

from typing import Any

from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.simulator_core import MAX_LOG_LINES
from tests.replay.harm_checker import RecordingChecker
from tests.replay.replays import RunHistory

SEED = 1


class RecordingSimulator(Simulator):
    checker: RecordingChecker

    def __init__(self, **options: Any) -> None:
        super().__init__(SEED, **options)
        self.checker = RecordingChecker(self)
        self.faults: list[str] = []
        """The faults and commands that have taken effect."""

    def get_history(self) -> RunHistory:
        return RunHistory(self.faults, self.checker.harms, self.format_log(MAX_LOG_LINES))
