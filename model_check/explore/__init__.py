"""Explicit-state model checker: visits every reachable state of a ground model.

:func:`explore` searches breadth-first, so violations are found at minimal depth. It uses C if a compiler is installed,
else numpy. Liveness is checked in :mod:`model_check.explore.fair_cycles`, which needs scipy.
"""

from model_check.explore.explorer import explore

__all__ = ["explore"]
