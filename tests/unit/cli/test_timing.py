"""hacore cluster timing."""

import re

import pytest

from hacore.admin.cli.output import field_docs
from hacore.admin.machine.first_documents import TIMING_NAMES
from hacore.core.protocol.durations import Timing
from tests.unit.cli.fake_cluster import SETTINGS, FakeCluster


def test_reports_the_timing_of_the_cluster(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": {"hardware_s": 10, "round_s": 2}})
    timing, text = Timing(hardware_s=10, round_s=2), cluster.run_ok("cluster", "timing")
    assert text.startswith(f"Settings of the cluster in {cluster.directory}\n")
    rows = [line.split()[:2] for line in text.splitlines()]
    assert all([name, f"{getattr(timing, name):g}"] in rows for name in (*TIMING_NAMES, "reset_s"))
    assert f"At most {timing.failover_s:.2f} s until its services start elsewhere; " in text
    assert f"{timing.failover_with_master_s:.2f} s if the master was on that node" in text
    [(left_s, right_s)] = re.findall(r"that is ([\d.]+) >= ([\d.]+):", text)
    assert float(left_s) >= float(right_s)


def test_uses_the_defaults_without_a_cluster(cluster: FakeCluster) -> None:
    (cluster.directory / "store.db").unlink()
    assert cluster.run("cluster", "timing").stdout.startswith(
        "Settings of the defaults for etcd: there is no cluster in "
    )


def test_preset_without_a_cluster_has_the_times_of_the_documentation(cluster: FakeCluster) -> None:
    (cluster.directory / "store.db").unlink()
    assert "At most 9.94 s until" in cluster.run_ok("cluster", "timing", "--preset", "fast")
    (cluster.directory / "hacore.toml").write_text('[store]\nengine = "sqlite"\n')
    assert f"At most {Timing().failover_s:.2f} s until" in cluster.run_ok("cluster", "timing")
    assert cluster.run_ok("cluster", "timing").startswith("Settings of the defaults for its store")


def test_set_previews_without_changing_the_cluster(cluster: FakeCluster) -> None:
    before = cluster.snapshot()
    text = cluster.run_ok("cluster", "timing", "--set", "hardware_s=10", "--set", "lock_ttl_s=60")
    assert f"At most {Timing(hardware_s=10, lock_ttl_s=60).failover_s:.2f} s until" in text
    derived = re.findall(r"^ +(\w+) +[\d.]+ +derived", text, re.MULTILINE)
    assert "lock_ttl_s" not in derived
    assert "watchdog_s" in derived
    text = cluster.run_ok("cluster", "timing", "--set", "hardware_s=10")
    assert ", with hardware_s=10\n" in text
    assert "`hacore cluster set timing.hardware_s=10`" in text
    assert cluster.snapshot() == before


def test_text_shows_each_setting_and_the_timeline(cluster: FakeCluster) -> None:
    text = cluster.run_ok("cluster", "timing")
    timing = Timing()
    for name, sentence in field_docs(Timing).items():
        assert name in text
        assert sentence in text
    for at_s, what in timing.timeline():
        assert f"  {at_s:7.2f}  {what}" in text
    assert f"At most {timing.failover_s:.2f} s until" in text
    assert "lock_ttl_s * (1 - drift) >= (watchdog_s + reset_s) * (1 + drift)" in text


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ("lock_ttl_s=1", "1 * 0.9995 < (5.6 + 3.5) * 1.0005"),
        ("lock_ttl=1", "unknown timing setting 'lock_ttl'; known settings: outage_s,"),
        ("drift=0.5", "a clock that runs wrong by a tenth"),
        ('round_s="1"', "must be a number"),
        ("round_s=0", "must be more than 0"),
    ],
)
def test_invalid_setting_is_refused(cluster: FakeCluster, setting: str, reason: str) -> None:
    assert reason in cluster.run_refused("cluster", "timing", "--set", setting)


def test_invalid_settings_document_is_refused(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": {"round_s": "x"}})
    assert "round_s is 'x'" in cluster.run_refused("cluster", "timing")
    cluster.put(SETTINGS, {"timing": 1})
    assert cluster.run_refused("cluster", "timing") == "settings timing: Expected `object`, got `int`"


def test_usage_errors(cluster: FakeCluster) -> None:
    cluster.run_usage_error("cluster", "timing", "--set", "round_s")
    cluster.run_usage_error("cluster", "timing", "--set", "round_s=soon")


# ------------------------------------------------------------------------------------------------------ --synthesise


def test_synthesised_minimum(cluster: FakeCluster) -> None:
    lines, timing = (
        [line.split() for line in cluster.run_ok("cluster", "timing", "--synthesise").splitlines()],
        Timing(),
    )
    assert ["watchdog_s", f"{timing.watchdog_s:g}", f"{timing.watchdog_s:g}"] in lines
    assert ["lock_ttl_s", f"{182091 / 19990:.6g}", f"{timing.lock_ttl_s:g}"] in lines


def test_synthesised_minimum_as_text(cluster: FakeCluster) -> None:
    text = cluster.run_ok("cluster", "timing", "--synthesise", "--set", "watchdog_s=20")
    lines = [line.split() for line in text.splitlines()]
    assert ["watchdog_s", "20", "20"] in lines
    assert ["lock_ttl_s", "23.5235", "23.53"] in lines
    assert "for up to 17.2 s does not cause a reset" in text
    assert text.splitlines()[-1].endswith("after its lock was taken")


def test_synthesis_refuses_invalid_settings(cluster: FakeCluster) -> None:
    assert "unsafe: " in cluster.run_refused("cluster", "timing", "--synthesise", "--set", "lock_ttl_s=1")
    assert "unknown timing setting" in cluster.run_refused("cluster", "timing", "--synthesise", "--set", "lock=1")


def test_power_fencing_shortens_the_failover(cluster: FakeCluster) -> None:
    timing = Timing(hardware_s=10)
    words = ("cluster", "timing", "--set", "hardware_s=10", "--power", "4")
    failover_s = timing.failover_with_power_fencing_s(4.0)
    bound = f"At most {failover_s:.2f} s if fence devices report within 4 s that the node is off.\n"
    assert cluster.run_ok(*words).endswith(bound)
    assert "fence devices" not in cluster.run_ok("cluster", "timing")
