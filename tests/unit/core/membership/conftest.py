"""Fixtures for tests of the steps that change which machines hold the store."""

import pytest

from tests.unit.core.membership.scripted_machine import ScriptedMachine


@pytest.fixture
def machine() -> ScriptedMachine:
    return ScriptedMachine()
