"""A plug-in of pytest for the mark ``once``, which makes searches of a function's further cases."""

from collections.abc import Generator
from typing import Any

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, Any, Any]:
    """This hook sees all cases of one function, also if the command selects only some."""
    collected = yield
    if isinstance(collected, list) and collected and (mark := collected[0].get_closest_marker("once")):
        cases = {case.callspec.id if hasattr(case, "callspec") else "": case for case in collected}
        tests = set(mark.args or list(cases)[:1])
        if unknown := tests - cases.keys():
            raise pytest.UsageError(f"{collected[0].originalname} has no case {', '.join(sorted(unknown))}")
        for name in cases.keys() - tests:
            cases[name].add_marker(pytest.mark.search)
    return collected
