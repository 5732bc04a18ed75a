"""hacore's contract for drivers, with the real server."""

import subprocess
from functools import partial
from pathlib import Path

import pytest

from hacore_lab.testing.driver_contract import DriverContract, ExampleService


class TestSite(DriverContract):
    @pytest.fixture
    def service(self, tmp_path: Path) -> ExampleService:
        server = f"'http[.]server .* {tmp_path} 0$'"
        observe = partial(subprocess.getoutput, f"pgrep -f {server}")
        crash = partial(subprocess.getoutput, f"while pkill -KILL -f {server}; do :; done")
        return ExampleService("site:test", {"root": str(tmp_path), "port": 0}, observe, crash)
