"""The steps of the takeover on files that the simulator's machines cannot have."""

from pathlib import Path

from hacore.core.daemons.takeover import Takeover
from hacore.core.membership import etcd_member
from hacore.core.membership.machine_requests import HasPath, LoadConfig, MachineConfig, ReadFile
from hacore.core.membership.takeover_steps import MESSAGES, TakeoverSteps
from hacore.core.protocol.requests import Handlers
from hacore.node.runtime.member_host import run_steps


def test_round_ends_if_the_peer_has_no_address(tmp_path: Path) -> None:
    """That is so after `hacore recover --address` has taken the peer's old address."""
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
