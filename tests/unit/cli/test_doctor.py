"""``hacore doctor`` on a healthy machine, and on machines with one problem each."""

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from hacore.api import machine_checks
from hacore.config.credentials import CertificateAuthority
from hacore.config.machine import CONFIG_NAME
from hacore.documents.schema import MEMBERS, RESOURCES, SETTINGS
from hacore.drivers.stores import etcd
from tests.unit.api.test_disk_conflicts import RBD, write_guest
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.cli.healthy_host import HealthyHost, findings_at


def test_healthy_machine_passes(host: HealthyHost) -> None:
    result = host.run_doctor("--json")
    assert result.exit_code == 0, result.output
    assert findings_at(result, "fail") == set()
    assert findings_at(result, "warn") == {"node_stopped"}
    passed = {
        "config",
        "state",
        "store",
        "timing",
        "latency",
        "service",
        "fencing",
        "watchdog",
        "clock",
        "unit",
        "groups",
        "isolation",
    }
    assert findings_at(result, "ok") == passed
    assert not host.cluster.value("doctor/node1"), "the latency measurement must remove its key"
    assert host.run_doctor().stdout.count("->") == 1


def add_guests_with_one_disk(host: HealthyHost) -> None:
    files = {name: write_guest(host.path, name, RBD) for name in ("one", "two")}
    guests = {f"libvirt:{name}": {"node": "node1", "config": {"file": file}} for name, file in files.items()}
    host.cluster.put(RESOURCES, guests)


ERROR_CASES: dict[str, tuple[str, Callable[[HealthyHost], object]]] = {
    "invalid config": ("config_invalid", lambda host: host.write("nod = 1\n")),
    "two guests with one disk": ("service_disk_conflict", add_guests_with_one_disk),
    "no node name": ("config_no_node", lambda host: host.write("")),
    "world-writable state": ("state_writable", lambda host: (host.path / "state").chmod(0o777)),
    "readable state": ("state_readable", lambda host: (host.path / "state").chmod(0o755)),
    "not a member": ("store_not_member", lambda host: host.cluster.put(MEMBERS, ["node2"])),
    "no cluster": ("store_no_cluster", lambda host: host.cluster.put(MEMBERS, None)),
    "unsafe timing": ("timing_invalid", lambda host: host.cluster.put(SETTINGS, {"timing": {"lock_ttl_s": 1}})),
    "slow store": ("latency_too_high", lambda host: host.set_write_latency(0.31)),
    "no watchdog": ("watchdog_unusable", lambda host: host.change_watchdog(problem="there is no watchdog")),
    "emulated watchdog": ("watchdog_emulated", lambda host: host.change_watchdog(uses=None)),
    "coarse clock": ("clock_coarse", lambda host: (host.path / "clock").write_text("jiffies\n")),
    "service enabled in systemd": ("service_other_starter", lambda host: host.enable_service()),
    "group without members": (
        "service_unchecked",
        lambda host: host.cluster.put("resources", {"group:a": {"node": "node1"}}),
    ),
    "world-writable config": ("config_exposed", lambda host: (host.directory / CONFIG_NAME).chmod(0o666)),
    "fence device without status": ("fencing_device_failed", lambda host: host.program_outputs.update(power="?")),
}


@pytest.mark.parametrize("case", ERROR_CASES)
def test_each_problem_is_an_error(host: HealthyHost, case: str) -> None:
    code, apply = ERROR_CASES[case]
    host.set_write_latency(0.0)  # independent of the load on this machine
    apply(host)
    result = host.run_doctor("--json")
    assert (result.exit_code, findings_at(result, "fail")) == (1, {code})
    assert all(finding["fix"] for finding in json.loads(result.stdout) if finding["level"] != "ok")


INSECURE_ETCD = """
node = "node1"
accepted_risks = [{accepted}]
[store]
engine = "etcd"
endpoints = ["http://127.0.0.1:9"]
{login}
"""
LOGIN = 'user = "hacore"\npassword_file = "password"'


@pytest.mark.parametrize(
    ("login", "risk", "code"),
    [
        (LOGIN, "plain-http", "etcd_plain_http"),
        ("", "no-authentication", "etcd_no_authentication"),
        (LOGIN, "readable-files", "secret_readable"),
    ],
)
def test_insecure_settings_fail_unless_accepted(host: HealthyHost, login: str, risk: str, code: str) -> None:
    (host.directory / "password").write_text("secret")
    (host.directory / "password").chmod(0o644)
    risks = {"plain-http", "no-authentication", "readable-files"}
    for accepted, failures in ((risks - {risk}, {code, "store_unavailable"}), (risks, {"store_unavailable"})):
        host.write(INSECURE_ETCD.format(accepted=", ".join(f'"{name}"' for name in accepted), login=login))
        result = host.run_doctor("--json")
        assert findings_at(result, "fail") == failures, "and no store answers"
    assert "accepted in hacore.toml" in result.stdout


@pytest.mark.parametrize(("age_days", "level"), [(100, "ok"), (700, "warn"), (800, "fail")])
def test_certificate_expiry(host: HealthyHost, age_days: int, level: str) -> None:
    then = datetime.now(UTC) - timedelta(days=age_days)
    authority = CertificateAuthority.create(then)
    pair = authority.issue([], then)
    for name, content in {
        "ca.pem": authority.trusted(),
        "client.pem": pair.certificate,
        "client.key": pair.key,
    }.items():
        (host.directory / name).write_bytes(content)
        (host.directory / name).chmod(0o600)
    settings = 'ca = "ca.pem"\ncert = "client.pem"\nkey = "client.key"'
    host.write(f'node = "node1"\n[store]\nengine = "etcd"\nendpoints = ["https://127.0.0.1:9"]\n{settings}\n')
    result = host.run_doctor("--json")
    assert any(code.startswith("certificate") for code in findings_at(result, level))


WARNING_CASES: dict[str, tuple[str, Callable[[HealthyHost], object]]] = {
    "store near the limit": ("latency_little_headroom", lambda host: host.set_write_latency(0.15)),
    "untested watchdog": ("watchdog_untested", lambda host: host.change_watchdog(tested=None)),
    "softdog": ("watchdog_softdog", lambda host: host.change_watchdog(warning="softdog is not a hardware watchdog")),
    "unit disabled": ("unit_disabled", lambda host: host.program_outputs.update(hacore="UnitFileState=disabled")),
    "no unit": ("unit_disabled", lambda host: host.program_outputs.update(hacore="UnitFileState=")),
    "unit not reloaded": (
        "unit_changed",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nNeedDaemonReload=yes"),
    ),
    "unit without delegation": (
        "unit_no_delegation",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nDelegate=no"),
    ),
    "chronyd changes the clock's rate": (
        "clock_rate",
        lambda host: (host.path / "chrony.conf").write_text("makestep 1 3\n"),
    ),
    "no control groups": (
        "groups_unavailable",
        lambda host: host.patch.setattr(machine_checks, "unavailable_reason", lambda _: "not mounted"),
    ),
    "needrestart may restart it": ("unit_needrestart", lambda host: (host.path / "needrestart").mkdir()),
    "old version running": (
        "version_differs",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nStatusText=hacore 0.0 runs it."),
    ),
}


@pytest.mark.parametrize("case", WARNING_CASES)
def test_each_risk_is_a_warning(host: HealthyHost, case: str) -> None:
    code, apply = WARNING_CASES[case]
    host.set_write_latency(0.0)  # independent of the load on this machine
    apply(host)
    result = host.run_doctor("--json")
    assert (result.exit_code, findings_at(result, "warn")) == (0, {"node_stopped", code})


def test_missing_permission_is_an_error(host: HealthyHost, monkeypatch: pytest.MonkeyPatch) -> None:
    def deny(_: Path) -> None:
        raise PermissionError(13, "Permission denied", "/var/lib/hacore/node.lock")

    monkeypatch.setattr(machine_checks, "lock_holder_pid", deny)
    result = host.run_doctor("--json")
    assert findings_at(result, "fail") == {"access_denied"}


def test_limited_clock_rate_is_accepted(host: HealthyHost) -> None:
    (host.path / "chrony.conf").write_text("maxslewrate 1000\n")
    (host.path / "conf.d").mkdir()
    (host.path / "conf.d" / "hacore.conf").write_text("MaxSlewRate 400\n")
    assert "clock_rate" not in findings_at(host.run_doctor("--json"), "warn")


@pytest.mark.parametrize(
    ("version", "is_risky"),
    [("3.4.21", True), ("3.4.22", False), ("3.5.5", True), ("3.5.6-rc.0", False), ("3.6.0", False)],
)
def test_versions_of_etcd_with_known_bugs(version: str, is_risky: bool) -> None:
    assert bool(etcd.find_version_risk(version)) == is_risky


def test_little_free_space(host: HealthyHost) -> None:
    host.patch.setattr(machine_checks, "MIN_FREE_MIB", 2**60)
    assert "disk_low" in findings_at(host.run_doctor("--json"), "warn")


def test_local_cluster_is_checked(cluster: FakeCluster) -> None:
    (cluster.directory / "events.jsonl").touch()
    cluster.put(RESOURCES, "damaged")
    result = cluster.run("doctor", "--json")
    assert result.exit_code == 1
    assert findings_at(result, "fail") - {"latency_too_high"} == {"document_invalid", "cluster_stopped"}
