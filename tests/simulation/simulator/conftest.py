"""``pytest tests/simulation/simulator --regenerate`` rewrites the expected events of the scenarios; review them before
committing."""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--regenerate", action="store_true", help="rewrite the expected events in tests/scenarios/*.json")
