"""The configuration file of a machine, hacore.toml."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from threading import Timer
from typing import Any

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.durations import PRESETS, Timing, guarded_round_s, min_offline_s
from hacore.node.config.directory import timing_of
from hacore.node.config.machine import (
    CONFIG_NAME,
    Config,
    ConfigError,
    WatchdogDevice,
    load_config,
    load_watchdog,
    open_store,
    state_path,
)
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reports.softdog_fallback import has_fallen_back, provide_watchdog
from hacore.node.stores import StoreError
from hacore.node.watchdogs import watchdog_info
from hacore.proxmox.backend import THREE_NODE_TIMEOUTS, PmxcfsBackend
from tests.support.described_watchdogs import HARDWARE, SOFTDOG, make_watchdogs
from tests.support.etcd.member import MAX_WAIT_S, needs_etcd, one_member


def test_without_a_file_it_is_a_local_cluster(tmp_path: Path) -> None:
    assert load_config(tmp_path) == Config()
    assert state_path(tmp_path, "node1") == tmp_path / "nodes" / "node1"


def test_state_directory_can_be_configured(tmp_path: Path) -> None:
    (tmp_path / CONFIG_NAME).write_text('node = "alpha"\nstate = "/var/lib/hacore"\n[store]\nengine = "sqlite"\n')
    assert state_path(tmp_path, "alpha") == Path("/var/lib/hacore")


def test_pmxcfs_store_has_a_default_path(tmp_path: Path) -> None:
    (tmp_path / CONFIG_NAME).write_text('[store]\nengine = "pmxcfs"\n')
    assert load_config(tmp_path).store == PmxcfsBackend("/etc/pve/priv/hacore")
    (tmp_path / CONFIG_NAME).write_text(f'[store]\nengine = "pmxcfs"\npath = "{tmp_path}/none"\n')
    with closing(open_store(tmp_path, 10.0)) as store, pytest.raises(StoreError, match=r"start pve-cluster"):
        store.read(("",))
    with pytest.raises(StoreError, match=r"is not on pmxcfs"):
        create(tmp_path, ["node1"], {})


def test_pmxcfs_timing_tolerates_its_longest_pause() -> None:
    """A healthy node that must renew its lock while pmxcfs does not answer is neither reset nor considered lost."""
    settings: dict[str, Any] = {**PmxcfsBackend.timing}
    timing = Timing(**settings)
    assert timing.watchdog_s > guarded_round_s(timing) + THREE_NODE_TIMEOUTS.pause_s
    assert min(timing.offline_s, timing.offline_delay_s) > min_offline_s(timing) + THREE_NODE_TIMEOUTS.pause_s
    assert timing.failover_with_master_s < 140
    hasty = Timing(**{**settings, "round_s": 1.0, "call_timeout_s": 0.5, "offline_s": 0.0, "election_s": 0.0})
    assert hasty.watchdog_s < guarded_round_s(hasty) + THREE_NODE_TIMEOUTS.pause_s


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("nodes = 3", "nodes"),
        ('[store]\nengine = "paper"', "paper"),
        ("node = ", "end of document"),
        ("node = 1", "node"),
        ("[watchdog]\nnotify = 'mail'", "move its line above the first section"),
        ("[store]\nengine = 'sqlite'\nnotify = 'mail'", "move its line above the first section"),
        ("[peers]\nprot = 1", "the keys are port, addresses"),
        ("[watchdog]\ndevice = 'watchdog0'", 'must be "auto" or an absolute path'),
    ],
)
def test_errors_name_the_file(tmp_path: Path, text: str, error: str) -> None:
    (tmp_path / CONFIG_NAME).write_text(text)
    with pytest.raises(ConfigError, match=error) as caught:
        open_store(tmp_path, 1.0)
    assert str(tmp_path / CONFIG_NAME) in str(caught.value)


# ------------------------------------------------------------------------------------------------------------- etcd

MEMBERS = 'endpoints = ["https://10.0.0.1:2379", "https://10.0.0.2"]'


def etcd_config(*lines: str) -> str:
    return "\n".join(["[store]", 'engine = "etcd"', *lines, ""])


def test_etcd_settings_are_read(tmp_path: Path) -> None:
    files = ['ca = "ca.pem"', 'cert = "node.pem"', 'key = "/etc/node.key"']
    (tmp_path / CONFIG_NAME).write_text(etcd_config(MEMBERS, *files, 'user = "hacore"', 'password_file = "password"'))
    store = load_config(tmp_path).store
    assert isinstance(store, EtcdBackend)
    assert store.endpoints == ("https://10.0.0.1:2379", "https://10.0.0.2")
    assert (store.prefix, store.key) == ("/hacore/", "/etc/node.key")
    assert store.exists(tmp_path)


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ([], "endpoints"),
        (["endpoints = []"], "endpoints: list the members"),
        (['endpoints = ["http://a", "https://b"]'], "all with https:// or all with http://"),
        ([MEMBERS], "ca: set the file"),
        (['endpoints = ["http://a"]', 'ca = "ca.pem"'], "and only then"),
        ([MEMBERS, 'ca = "ca.pem"', 'cert = "node.pem"'], "cert and key: set both"),
        (['endpoints = ["http://a"]', 'cert = "node.pem"', 'key = "node.key"'], "only with https"),
        (['endpoints = ["http://a"]', 'user = "hacore"'], "user and password_file"),
        (['endpoints = ["http://a"]', 'prefix = "/hacore"'], "end with a slash"),
        (['endpoints = ["http://a"]', 'lease = "x"'], "lease"),
    ],
)
def test_invalid_etcd_settings_are_refused(tmp_path: Path, lines: list[str], error: str) -> None:
    (tmp_path / CONFIG_NAME).write_text(etcd_config(*lines))
    with pytest.raises(ConfigError, match=error):
        load_config(tmp_path)


def test_error_names_an_invalid_endpoint(tmp_path: Path) -> None:
    (tmp_path / CONFIG_NAME).write_text(etcd_config('endpoints = ["http://"]'))
    with pytest.raises(StoreError, match="'http://' is not an endpoint"):
        open_store(tmp_path, 1.0)


@needs_etcd
def test_create_waits_for_a_starting_store(tmp_path: Path) -> None:
    with one_member(tmp_path) as member:
        (tmp_path / CONFIG_NAME).write_text(etcd_config(f'endpoints = ["{member.url}"]'))
        member.pause()
        with pytest.raises(StoreError, match="cannot create a cluster"):
            create(tmp_path, ["n1"], {})
        Timer(1.0, member.resume).start()
        assert create(tmp_path, ["n1"], {}, store_timeout_s=MAX_WAIT_S)


@pytest.mark.parametrize(("preset", "bound_s"), [("fast", 11.3), ("default", 25.3), ("switch-reboot", 77.4)])
def test_failover_on_etcd_is_bounded(preset: str, bound_s: float) -> None:
    timing = timing_of(Settings(timing={**EtcdBackend.timing, **PRESETS[preset]}))
    assert timing.failover_s < timing.failover_with_master_s <= bound_s


def test_etcd_election_kills_no_healthy_service() -> None:
    """The longest time between two renewals: an election without writes, then a round, a read and a renewal.

    With the election timeout of `hacore cluster create`, a split vote and its repetition take up to twice 1 s.
    """
    timing = timing_of(Settings(timing={**EtcdBackend.timing, **PRESETS["fast"]}))
    election_s = 2.0
    assert election_s + timing.round_s + 2 * timing.call_timeout_s + timing.kill_s < timing.watchdog_s


def test_watchdog_selection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", tmp_path)
    with pytest.raises(FileNotFoundError):
        load_watchdog(tmp_path).open(tmp_path, 5.0)  # the emulated one, which does not run here
    assert WatchdogDevice("/dev/watchdog7").find_path() == Path("/dev/watchdog7")
    with pytest.raises(OSError, match="no watchdog device; `hacore node watchdog`"):
        WatchdogDevice("auto").find_path()
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev" / "watchdog3").touch()
    assert WatchdogDevice("auto").find_path() == tmp_path / "dev" / "watchdog3"


@pytest.mark.parametrize(
    ("device", "at_start", "later", "modprobe", "warns"),
    [
        ("auto", [], [SOFTDOG], "softdog\n", True),
        ("auto", [], [SOFTDOG, HARDWARE], "softdog\n", True),
        ("auto", [], [HARDWARE, SOFTDOG], "softdog\n", False),
        ("auto", [HARDWARE, SOFTDOG], [SOFTDOG], "", True),
        ("auto", [SOFTDOG], [SOFTDOG], "", False),
        ("/dev/watchdog0", [], [SOFTDOG], "", False),
    ],
)
def test_fallback_to_softdog(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    *,
    device: str,
    at_start: list[str],
    later: list[str],
    modprobe: str,
    warns: bool,
) -> None:
    (tmp_path / "modprobe").symlink_to("/bin/echo")  # a test must not load a watchdog into this machine's kernel
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", make_watchdogs(tmp_path / "start", at_start))
    provide_watchdog(WatchdogDevice(device), tmp_path)
    assert capfd.readouterr().out == modprobe
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", make_watchdogs(tmp_path / "later", later))
    assert has_fallen_back(device, tmp_path) == warns
