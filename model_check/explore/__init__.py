"""Explicit-state model checker: visits every reachable state of a ground model.

:func:`explore` searches breadth-first, so violations are found at minimal depth. It uses C if a compiler is installed,
else numpy. :func:`shortest_run` returns the steps that lead to a state. Liveness is checked in
:mod:`model_check.explore.fair_cycles`, which needs scipy.
"""

from model_check.explore.explorer import explore, prepare_engine
from model_check.explore.result import Exploration, Progress, RunStep
from model_check.explore.shortest_path import shortest_run

__all__ = ["Exploration", "Progress", "RunStep", "explore", "prepare_engine", "shortest_run"]
