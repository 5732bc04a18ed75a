"""hacore cluster timing."""

import pytest

from hacore.admin.api import timing as timing_api
from hacore.admin.api.timing import summarize_timing
from hacore.core.protocol.durations import Timing
from hacore.node.config.store_backends import EtcdBackend
from hacore.proxmox.backend import CorosyncTimeouts, PmxcfsBackend
from tests.unit.admin.cli.fake_cluster import SETTINGS, FakeCluster
from tests.unit.admin.cli.transcript import compare_with_golden


def test_output(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": dict(EtcdBackend.timing)})
    with compare_with_golden("cluster timing", cluster.directory) as transcript:
        with cluster.assert_unchanged():
            transcript.run_each(
                "cluster timing",
                "",
                "--preset switch-reboot --set timing.watchdog_timeout=10s --power 4s",
                "--set watchdog_s=20 --verbose",
            )
            for mistake in ("outage=20", "timing.outage", "scheduler=static", "round_s=soon", "lock_ttl_s=1"):
                transcript.run(f"cluster timing --set {mistake}")
        transcript.note("with the timing of a local cluster")
        cluster.put(SETTINGS, {})
        transcript.run_each("cluster timing --synthesise", "", "--set watchdog_s=20", "--set lock_ttl_s=1")
        transcript.note("without a cluster")
        transcript.run("-C /none cluster timing --preset fast")


def test_switch_that_reboots_on_pmxcfs_and_in_a_pair(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    config, timing = cluster.directory / "hacore.toml", Timing.from_settings(PmxcfsBackend.timing)
    config.write_text('[store]\nengine = "pmxcfs"\n')
    monkeypatch.setattr(timing_api, "read_timeouts", lambda: CorosyncTimeouts(3.65, 4.38))
    assert "for more than 40 s can kill all services" in summarize_timing(cluster.directory, timing)[-1]
    monkeypatch.setattr(timing_api, "read_timeouts", lambda: CorosyncTimeouts(14.7, 17.64))
    assert "for more than 16 s can kill all services" in summarize_timing(cluster.directory, timing)[-1]
    config.write_text('[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:2379"]\npair = true\n')
    assert "one node power the other off" in summarize_timing(cluster.directory, timing)[-1]


def test_invalid_settings_document_is_refused(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": {"round_s": "x"}})
    assert "round_s is 'x'" in cluster.run_refused("cluster timing")
    cluster.put(SETTINGS, {"timing": 1})
    assert cluster.run_refused("cluster timing") == "settings timing: Expected `object`, got `int`"
