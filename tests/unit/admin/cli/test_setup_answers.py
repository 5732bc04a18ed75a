"""The commands that set up, repair and test a machine report what does not hold, and their errors name a way out."""

import json
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from hacore.admin.api import setup
from hacore.admin.api.setup import join, recover
from hacore.admin.api.watchdog_checks import FeedTest
from hacore.admin.cli import watchdog_commands
from hacore.admin.machine import watchdog_tools
from hacore.admin.machine.template import format_config, write_config
from hacore.core.documents.document_keys import RESOURCES, STATUS
from hacore.core.errors import RefusedError
from hacore.core.findings.codes import WarningCode
from hacore.core.membership import etcd_member
from hacore.node.watchdogs.watchdog_info import LOG_PATH
from tests.support.watchdog_machine import format_passed_test
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore

IDENTITY = "i6300ESB timer"
ENDPOINTS = ["https://127.0.0.1:1", "https://127.0.0.1:2", "https://127.0.0.1:3"]


@pytest.fixture
def watchdog(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The device of a watchdog that accepts every call, and has passed its reset test."""
    device, sysfs, log = tmp_path / "dev/watchdog0", tmp_path / "sys/class/watchdog/watchdog0", tmp_path / LOG_PATH
    for path in (device.parent, sysfs, log.parent):
        path.mkdir(parents=True)
    device.touch()
    for name, value in {"identity": IDENTITY, "state": "inactive", "nowayout": 0}.items():
        (sysfs / name).write_text(f"{value}\n")
    log.write_text(format_passed_test(IDENTITY))
    fed = FeedTest(str(device), IDENTITY, 6, 6, None, [], [], disarmed=True)
    monkeypatch.setattr(watchdog_commands, "run_feed_test", lambda *_: fed)
    opened = Mock(identity=IDENTITY, description=str(device), timeout_s=6, driver_timeout_s=6)
    monkeypatch.setattr(watchdog_tools, "LinuxWatchdog", Mock(**{"open.return_value": opened}))
    monkeypatch.setattr(watchdog_tools, "GIVE_UP_AFTER_TIMEOUTS", 0)
    monkeypatch.setattr("os.sync", lambda: None)
    return device


def test_feeding_is_no_success_for_a_watchdog_that_has_failed_to_reset(watchdog: Path, tmp_path: Path) -> None:
    command = f"node watchdog {watchdog} --timeout 6s"
    assert run_hacore(tmp_path, f"{command} --test").exit_code == 0
    assert run_hacore(tmp_path, f"{command} --reset --yes").exit_code == 1
    result = run_hacore(tmp_path, f"{command} --test --json")
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer["identity"]) == (1, IDENTITY)
    assert "its last test ended with no reset" in answer["error"]["message"]


def test_missing_reset_names_a_way_out(watchdog: Path, tmp_path: Path) -> None:
    error = run_hacore(tmp_path, f"node watchdog {watchdog} --timeout 6s --reset --yes").stderr
    assert "it has not reset this machine" in error
    assert "`hacore node watchdog`" in error


@pytest.mark.parametrize(("members", "is_shown"), [([], True), (["a"], False), (["a", "b", "c"], True)])
def test_member_that_is_down_is_hidden_only_while_machines_are_joining(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, members: list[str], is_shown: bool
) -> None:
    """A set-up in an existing store lists no members."""
    write_config(tmp_path, format_config(tmp_path, node="a", endpoints=ENDPOINTS))
    down = WarningCode.ETCD_MEMBER_DOWN("b", "etcd's member b fails its check from this machine")
    monkeypatch.setattr(setup, "run_checks", lambda _: [down])
    assert (down in setup.summarise(tmp_path, members).warnings) == is_shown


@pytest.fixture
def etcd_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The settings of etcd, on a node without the authority. Its join only records that it has begun."""
    write_config(tmp_path, format_config(tmp_path, node="a", endpoints=ENDPOINTS))
    monkeypatch.setattr(etcd_member, "SETTINGS_FILE", str(tmp_path / "etcd"))
    monkeypatch.setattr(join, "prepare_system", lambda _: None)
    monkeypatch.setattr(join, "_add_node", lambda *_: (tmp_path / "joined").touch())
    monkeypatch.setattr(join, "start_node", lambda *_: setup.Setup("a", [], []))
    return tmp_path / "etcd"


def test_repair_of_a_member_is_refused_without_the_authority(etcd_settings: Path, tmp_path: Path) -> None:
    etcd_settings.write_text(etcd_member.HEADING)
    with pytest.raises(RefusedError, match="`hacore node join root@NODE --replace`"):
        join.join_cluster(tmp_path, None, replaces=True)
    assert not (tmp_path / "joined").exists()


def test_machine_with_an_etcd_of_its_operator_is_replaced_without_the_authority(
    etcd_settings: Path, tmp_path: Path
) -> None:
    etcd_settings.write_text("ETCD_NAME=a\n")
    join.join_cluster(tmp_path, None, replaces=True)
    assert (tmp_path / "joined").exists()


@pytest.mark.parametrize("is_paused", [True, False])
def test_recovery_of_a_paused_cluster_names_the_remaining_steps(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, is_paused: bool
) -> None:
    """The master of a paused cluster refuses the confirmations that the other nodes are off."""
    for step in ("prepare_system", "run_steps", "_announce_address", "settle_shape", "start_daemons", "summarise"):
        monkeypatch.setattr(recover, step, Mock(return_value=""))
    monkeypatch.setattr(recover, "lock_etcd_member", MagicMock())
    monkeypatch.setattr(recover, "load_config", lambda _: Mock(node="node1", is_pair=False))
    if is_paused:
        cluster.put(STATUS, {"disarm": {"mode": "freeze", "state": "disarmed"}})
    lines: list[str] = []
    recover.recover_store(cluster.directory, lines.append)
    assert any("`hacore node fence NODE --already-off`" in line for line in lines) == is_paused


def test_backup_does_not_advise_moving_a_secret_that_this_node_lacks(cluster: FakeCluster) -> None:
    variables = {"TOKEN": {"file": str(cluster.directory / "token")}}
    cluster.put(RESOURCES, {"proc:web": {"node": "node1", "config": {"command": "web", "environment": variables}}})
    warning = cluster.run_expecting(0, f"cluster backup {cluster.directory}/saved").stderr
    assert "make the backup on a node that has it" in warning
    assert "keep it below" not in warning


def test_restore_of_another_file_names_a_way_out(tmp_path: Path) -> None:
    (tmp_path / "cluster.toml").write_text('[services."proc:web"]\n')
    assert "`hacore apply`" in run_hacore(tmp_path, f"cluster restore {tmp_path}/cluster.toml --yes").stderr


def test_restore_at_a_new_address_names_the_option(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.setup.create.find_addresses", lambda: ["192.0.2.1"])
    monkeypatch.setattr(setup, "read_setup_state", lambda _: [])
    saved = cluster.directory / "saved"
    cluster.run_ok(f"cluster backup {saved}")
    error = run_hacore(cluster.directory / "new", f"cluster restore {saved} --yes").stderr
    assert "no node has an address of this machine" in error
    assert "--node NAME=ADDRESS" in error
