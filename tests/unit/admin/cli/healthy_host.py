"""A machine for tests of ``hacore doctor``."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import Result
from msgspec.structs import replace

from hacore.admin.api import machine_checks
from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import read_unchecked
from hacore.admin.api.watchdog_checks import WatchdogStatus
from hacore.core.documents.document_keys import RESOURCES, SETTINGS
from hacore.node.config.machine import CONFIG_NAME
from hacore.services import systemd
from hacore.services.unit import unit_reader
from tests.support.fence_agent import write_fence_agent
from tests.unit.admin.cli.fake_cluster import ONLINE, FakeCluster, make_record, make_report, make_success

SYSTEMCTL = """#!/bin/sh
case "$*" in *StatusText*) cat {state}/hacore; exit;; esac
case "$*" in "is-active hacore-takeover") exec grep -x active {state}/takeover;; esac
case "$*" in is-*" pacemaker") exec grep -sx "${{1#is-}}" {state}/pacemaker;; esac
"""
WEB_UNIT = systemd.UnitProperties(id="web.service", load_state="loaded", active_state="inactive", job=(0, "/"))
FENCE_AGENT = 'echo "Status: $(cat {state}/power)"; test "$(cat {state}/power)" = ON'


class HealthyHost:
    """A machine that passes all checks as node1."""

    def __init__(self, cluster: FakeCluster, path: Path, patch: pytest.MonkeyPatch) -> None:
        self.cluster, self.path, self.patch = cluster, path, patch
        self.directory = cluster.directory
        self.program_outputs: dict[str, str] = {"hacore": "UnitFileState=enabled", "power": "ON"}
        tested = "reset after 10.1 s on 2026-12-18"
        self.watchdog = WatchdogStatus([], {}, ["i6300esb"], "/dev/watchdog0", tested, "the first", None, "")
        self.write(f'node = "node1"\nstate = "{path / "state"}"\n')
        (path / "state").mkdir(mode=0o700)
        (path / "clock").write_text("tsc\n")
        (path / "systemctl").write_text(SYSTEMCTL.format(state=path))
        (path / "systemctl").chmod(0o755)
        (path / "systemd-detect-virt").symlink_to("/bin/false")
        write_fence_agent(path / "fence_stand_in", FENCE_AGENT.format(state=path))
        patch.setenv("PATH", f"{path}:/usr/bin:/bin")
        patch.setattr(machine_checks, "CLOCKSOURCE_FILE", path / "clock")
        patch.setattr(machine_checks, "SYSTEMD_DIR", path)
        patch.setattr(systemd, "read_units", lambda _, names: [WEB_UNIT for _ in names])
        patch.setattr(unit_reader, "ENABLED_LINKS", path)
        patch.setattr(machine_checks, "read_watchdog_status", lambda _: self.watchdog)
        patch.setattr(machine_checks, "unavailable_reason", lambda _: "")
        patch.setattr(machine_checks, "lacks_needrestart_exception", lambda: False)
        patch.setattr(machine_checks, "can_abort_connections", lambda: True)
        cluster.put(SETTINGS, {"fencing": {"node2": [[{"agent": "fence_stand_in", "parameters": {}}]]}})
        cluster.put(RESOURCES, {"unit:web": {"node": "node2"}})
        cluster.write(**make_report("node2", {"unit:web": make_success()}))
        cluster.put_record("unit:web", make_record("started", "node2", running=True), nodes=ONLINE)
        patch.setattr(StatusReader, "_watch_master", lambda reader: (read_unchecked(reader.store), True))

    def answer(self, owner: object, name: str, answer: object) -> None:
        """Let a function always return this answer, or raise it if it is an exception."""
        function = Mock(side_effect=answer) if isinstance(answer, Exception) else Mock(return_value=answer)
        self.patch.setattr(owner, name, function)

    def write(self, config: str) -> None:
        (self.directory / CONFIG_NAME).write_text(config)

    def run_doctor(self, *words: str) -> Result:
        for name, text in self.program_outputs.items():
            (self.path / name).write_text(text + "\n")
        return self.cluster.run("doctor", *words)

    def list_codes(self, level: str) -> set[str]:
        """Run the doctor, and return the codes of the conditions that it prints with this level."""
        result = self.run_doctor("--json")
        conditions = json.loads(result.stdout)
        assert result.exit_code == any(condition["level"] == "fail" for condition in conditions)
        return {condition["code"] for condition in conditions if condition["level"] == level}

    def enable_service(self) -> None:
        (self.path / "multi-user.target.wants").mkdir()
        (self.path / "multi-user.target.wants/web.service").symlink_to("../web.service")

    def become_virtual(self) -> None:
        (self.path / "systemd-detect-virt").unlink()
        (self.path / "systemd-detect-virt").symlink_to("/bin/true")

    def change_watchdog(self, **changes: Any) -> None:
        self.watchdog = replace(self.watchdog, **changes)
