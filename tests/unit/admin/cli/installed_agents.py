"""A fixture that installs fence agents for each test of the modules that import it."""

import os
from pathlib import Path

import pytest

from tests.support.fence_agent import write_fence_agent


@pytest.fixture(autouse=True)
def agents(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of the agents fence_bmc and fence_pdu, which answer nothing but their metadata."""
    directory = tmp_path_factory.mktemp("agents")
    for name in ("fence_bmc", "fence_pdu"):
        write_fence_agent(directory / name, "exit 1", ("ip", "lanplus", "port", "password", "passwd"))
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    names = ["fence_bmc", "fence_pdu", "fence_port"]  # tests/system/test_fence_agents.py lists the real ones
    monkeypatch.setattr("hacore.admin.machine.fence_devices.list_installed_agents", lambda: names)
    write_fence_agent(directory / "fence_port", "", actions=("on", "off", "status"))
    return directory
