"""hacore timing."""

import pytest

from hacore.admin.cli.output import field_docs
from hacore.admin.machine.first_documents import TIMING_NAMES
from hacore.core.protocol.durations import Timing
from tests.unit.cli.fake_cluster import SETTINGS, FakeCluster


def test_reports_the_timing_of_the_cluster(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": {"hardware_s": 10, "round_s": 2}})
    report = cluster.run_json("timing")
    timing = Timing(hardware_s=10, round_s=2)
    assert report["source"] == "cluster"
    assert report["settings"] == {name: getattr(timing, name) for name in TIMING_NAMES}
    assert report["reset_s"] == timing.reset_s
    assert report["failover_s"] == timing.failover_s
    assert report["failover_with_master_s"] == timing.failover_with_master_s
    assert [(moment["at_s"], moment["what"]) for moment in report["timeline"]] == [
        (round(at_s, 6), what) for at_s, what in timing.timeline()
    ]
    assert report["inequality"]["holds"]
    assert report["inequality"]["left_s"] >= report["inequality"]["right_s"]
    assert cluster.run_ok("timing").startswith(f"Settings of the cluster in {cluster.directory}\n")


def test_uses_the_defaults_without_a_cluster(cluster: FakeCluster) -> None:
    (cluster.directory / "store.db").unlink()
    assert cluster.run("timing").stdout.startswith("Settings of the defaults for etcd: there is no cluster in ")
    assert '"source": "defaults"' in cluster.run("timing", "--json").stdout


def test_preset_without_a_cluster_has_the_times_of_the_documentation(cluster: FakeCluster) -> None:
    (cluster.directory / "store.db").unlink()
    assert cluster.run_json("timing", "--preset", "fast")["failover_s"] == pytest.approx(9.94, abs=0.01)
    (cluster.directory / "hacore.toml").write_text('[store]\nengine = "sqlite"\n')
    assert cluster.run_json("timing")["failover_s"] == Timing().failover_s
    assert cluster.run_ok("timing").startswith("Settings of the defaults for its store")


def test_set_previews_without_changing_the_cluster(cluster: FakeCluster) -> None:
    before = cluster.snapshot()
    report = cluster.run_json("timing", "--set", "hardware_s=10", "--set", "lock_ttl_s=60")
    assert report["overrides"] == {"hardware_s": 10, "lock_ttl_s": 60}
    assert report["failover_s"] == Timing(hardware_s=10, lock_ttl_s=60).failover_s
    assert "lock_ttl_s" not in report["derived"]
    assert "watchdog_s" in report["derived"]
    text = cluster.run_ok("timing", "--set", "hardware_s=10")
    assert ", with hardware_s=10\n" in text
    assert "`hacore settings set timing.hardware_s=10`" in text
    assert cluster.snapshot() == before


def test_text_shows_each_setting_and_the_timeline(cluster: FakeCluster) -> None:
    text = cluster.run_ok("timing")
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
    assert reason in cluster.run_refused("timing", "--set", setting)
    assert reason in cluster.run_refused("timing", "--json", "--set", setting)


def test_invalid_settings_document_is_refused(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"timing": {"round_s": "x"}})
    assert "round_s is 'x'" in cluster.run_refused("timing")
    cluster.put(SETTINGS, {"timing": 1})
    assert cluster.run_refused("timing") == "settings timing: Expected `object`, got `int`"


def test_usage_errors(cluster: FakeCluster) -> None:
    cluster.run_usage_error("timing", "--set", "round_s")
    cluster.run_usage_error("timing", "--set", "round_s=soon")


# ------------------------------------------------------------------------------------------------------ --synthesise


def test_synthesised_minimum(cluster: FakeCluster) -> None:
    report = cluster.run_json("timing", "--synthesise")
    timing = Timing()
    assert report["source"] == "cluster"
    assert report["given"] == {name: getattr(timing, name) for name in report["given"]}
    assert report["used"] == {name: getattr(timing, name) for name in report["minimum"]}
    assert report["minimum"]["watchdog_s"] == timing.watchdog_s
    assert timing.lock_ttl_s - 0.01 <= report["minimum"]["lock_ttl_s"] < timing.lock_ttl_s
    assert report["minimum_exact"]["lock_ttl_s"] == "182091/19990"
    moments = [moment["at_s"] for moment in report["early_takeover"]["timeline"]]
    assert moments == sorted(moments)
    assert report["early_takeover"]["lock_ttl_s"] < report["minimum"]["lock_ttl_s"]


def test_synthesised_minimum_as_text(cluster: FakeCluster) -> None:
    text = cluster.run_ok("timing", "--synthesise", "--set", "watchdog_s=20")
    lines = [line.split() for line in text.splitlines()]
    assert ["watchdog_s", "20", "20"] in lines
    assert ["lock_ttl_s", "23.5235", "23.53"] in lines
    assert "for up to 17.2 s does not cause a reset" in text
    assert text.splitlines()[-1].endswith("after its lock was taken")


def test_synthesis_refuses_invalid_settings(cluster: FakeCluster) -> None:
    assert "unsafe: " in cluster.run_refused("timing", "--synthesise", "--set", "lock_ttl_s=1")
    assert "unknown timing setting" in cluster.run_refused("timing", "--synthesise", "--set", "lock=1")


def test_power_fencing_shortens_the_failover(cluster: FakeCluster) -> None:
    timing = Timing(hardware_s=10)
    words = ("timing", "--set", "hardware_s=10", "--power", "4")
    assert cluster.run_json(*words)["failover_with_power_fencing_s"] == timing.failover_with_power_fencing_s(4.0)
    failover_s = timing.failover_with_power_fencing_s(4.0)
    bound = f"At most {failover_s:.2f} s if fence devices report within 4 s that the node is off.\n"
    assert cluster.run_ok(*words).endswith(bound)
    assert "fence devices" not in cluster.run_ok("timing")
