"""The settings of a cluster, in `hacore cluster set` and in the cluster file."""

import tomllib
from types import SimpleNamespace

import pytest

from hacore.admin.api import store_checks
from hacore.node.config.store_backends import EtcdBackend, StoreBackend
from hacore.proxmox.backend import CorosyncTimeouts, PmxcfsBackend
from tests.unit.admin.cli.fake_cluster import SETTINGS, FakeCluster
from tests.unit.admin.cli.transcript import compare_with_golden

INTERNAL = {"light_types": "none", "timing": {**EtcdBackend.timing, "election_s": 80}}
MISTAKES = (
    "outage=30",
    "timing.outage_s=30",
    "policy=freeze",
    "colour=red",
    "timing.election_s=80",
    "light_types=none",
    "timing.preset=slow",
    "timing.outage=soon",
    "timing.watchdog_timeout=0",
    "scheduler=fair",
    "rebalance=yes",
    "max_workers=1.5",
    "max_workers=0",
    "exempt_mounts=backup",
    "rebalance",
    "timing={}",
    "rebalance=1",
    "memory_ratio=NaN",
    "timing.pause=-1",
    "timing.pause=99d",
    "shutdown_policy=freeze outage=30",
    "shutdown_policy=freeze timing.pause=99d",
)


@pytest.fixture(autouse=True)
def defaults_of_etcd(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StoreBackend, "timing", EtcdBackend.timing)
    cluster.put(SETTINGS, INTERNAL)


def test_output(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": dict(EtcdBackend.timing)})
    with compare_with_golden("cluster set", cluster.directory) as transcript:
        transcript.run_each(
            "cluster set",
            "shutdown_policy=migrate hang_limit=5min",
            "hang_limit=",
            "timing.preset=switch-reboot --dry-run",
            "timing.outage=20s",
        )
        transcript.run_refused("cluster set", *MISTAKES)


@pytest.mark.parametrize(
    ("changes", "stored", "exported"),
    [
        ("timing.preset=fast", {"outage_s": 0, "pause_s": 0}, {"preset": "fast"}),
        ("timing.outage=1min", {"outage_s": 60}, {"preset": "switch-reboot"}),
        ("timing.outage=20 timing.preset=fast", {"outage_s": 20, "pause_s": 0}, {"outage": "20s", "pause": "0s"}),
        ("timing.store_timeout=700ms", {"call_timeout_s": 0.7}, {"store_timeout": "0.7s"}),
        ("timing.reboot_timeout=300", {"reboot_s": 300}, {"reboot_timeout": "5min"}),
    ],
)
def test_settings_survive_an_export_and_keep_internal_values(
    cluster: FakeCluster, changes: str, stored: dict[str, float], exported: dict[str, str]
) -> None:
    cluster.run_ok(f"cluster set hang_limit=2min {changes}")
    expected = {**INTERNAL, "hang_limit_s": 120, "timing": {**EtcdBackend.timing, "election_s": 80, **stored}}
    assert cluster.value(SETTINGS) == expected
    text = cluster.run_ok("export")
    assert tomllib.loads(text)["settings"] == {"hang_limit": "2min", "timing": exported}
    cluster.apply(text, "--prune")
    assert cluster.value(SETTINGS) == expected
    cluster.apply("[settings]", "--prune")
    assert cluster.value(SETTINGS) == INTERNAL


def test_empty_value_restores_the_default_of_the_store(cluster: FakeCluster) -> None:
    cluster.run_ok("cluster set rebalance=true timing.preset=fast timing.watchdog_timeout=10s")
    cluster.run_ok("cluster set rebalance= timing.preset= timing.watchdog_timeout=")
    assert cluster.value(SETTINGS) == INTERNAL


@pytest.mark.parametrize("overrides", [{}, {"watchdog_s": 34}])
def test_advice_works_when_the_timeouts_of_corosync_have_grown(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, overrides: dict[str, float]
) -> None:
    monkeypatch.setattr(store_checks, "load_config", lambda _: SimpleNamespace(store=PmxcfsBackend()))
    monkeypatch.setattr(store_checks, "read_timeouts", lambda: CorosyncTimeouts(token_s=14.7, consensus_s=17.64))
    cluster.put(SETTINGS, {"timing": {**PmxcfsBackend.timing, **overrides}})
    [warning] = store_checks.check_corosync(cluster.directory)
    cluster.run_ok(warning.remedy.split("`")[1].removeprefix("hacore"))
    assert cluster.value(SETTINGS)["timing"] == {**PmxcfsBackend.timing, "election_s": 80}
    assert not list(store_checks.check_corosync(cluster.directory))


def test_internal_value_can_be_overridden_if_that_is_safe(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {})
    assert "unsafe" in cluster.run_refused("cluster document settings timing lock_ttl_s --set 1")
    assert "unknown" in cluster.run_refused("cluster document settings timing watchdog --set 20")
    cluster.run_ok("cluster document settings timing watchdog_s --set 20")
    cluster.run_ok("cluster document settings max_light_workers --set 8")
    assert cluster.value(SETTINGS) == {"timing": {"watchdog_s": 20}, "max_light_workers": 8}
