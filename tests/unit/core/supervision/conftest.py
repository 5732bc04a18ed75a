"""Services that run already."""

import pytest

from tests.unit.core.supervision.scripted_node import ScriptedNode


@pytest.fixture
def shop() -> ScriptedNode:
    return ScriptedNode("disk", "db", "app").launch()


@pytest.fixture
def node() -> ScriptedNode:
    return ScriptedNode().launch()
