"""The steps of the takeover on files that the simulator's machines cannot have."""

from pathlib import Path

import pytest

from hacore.core.daemons.takeover import Takeover
from hacore.core.errors import RefusedError
from hacore.core.membership import etcd_member
from hacore.core.membership.generations import DEVICES_FILE
from hacore.core.membership.machine_requests import (
    FindListening,
    HasPath,
    LoadConfig,
    MachineConfig,
    PingNodes,
    QueryDevices,
    ReadFile,
    Systemctl,
)
from hacore.core.membership.recovery import change_address
from hacore.core.membership.takeover_steps import MESSAGES, TakeoverSteps
from hacore.core.protocol.requests import Handlers
from hacore.node.runtime.member_host import run_steps


def test_round_ends_if_the_peer_has_no_address(tmp_path: Path) -> None:
    """That is so after `hacore cluster recover --address` has taken the peer's old address."""
    files = {
        etcd_member.SETTINGS_FILE: etcd_member.HEADING + etcd_member.format_settings("a", "192.0.2.2", {}),
        etcd_member.OUTDATED_FILE: "",
    }
    handlers: Handlers = {
        ReadFile: lambda it: files.get(it.path, ""),
        HasPath: lambda it: it.path in files,
        LoadConfig: lambda _: MachineConfig("a", ["https://192.0.2.2:2379"], is_pair=True),
    }
    reported: list[str] = []
    run_steps(tmp_path, TakeoverSteps("a", Takeover()).run_round(), reported.append, handlers)
    assert reported == [MESSAGES["takeover.watching.outdated"]]


def test_address_is_not_changed_while_a_device_reports_on(tmp_path: Path) -> None:
    files = {DEVICES_FILE: '{"b": [[{"agent": "fence_ipmilan"}]]}'}
    handlers: Handlers = {
        ReadFile: lambda it: files.get(it.path, ""),
        LoadConfig: lambda _: MachineConfig("a", [], is_pair=True),
        FindListening: lambda _: [],
        PingNodes: lambda _: {},
        QueryDevices: lambda it: ["on"] * len(it.devices),
        Systemctl: lambda it: pytest.fail(f"systemctl {it.words} was run"),
    }
    with pytest.raises(RefusedError, match="device of b reports on"):
        run_steps(tmp_path, change_address("192.0.2.2"), handlers=handlers)
