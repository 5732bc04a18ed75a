"""``hacore doctor`` on a healthy machine, and on machines with one problem each."""

import json
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from hacore.cli import doctor, main, watchdog
from hacore.config.certificates import CertificateAuthority
from hacore.config.machine import CONFIG_NAME
from hacore.documents.schema import MEMBERS, RESOURCES, SETTINGS
from hacore.drivers.stores import etcd
from hacore.drivers.stores.etcd import EtcdStore
from hacore.linux import control_group
from tests.support.etcd.member import MAX_WAIT_S, needs_etcd, one_member, wait_for_answer
from tests.support.fence_agent import write_fence_agent
from tests.unit.cli.fake_cluster import FakeCluster

SYSTEMCTL = """#!/bin/sh
case "$*" in *StatusText*) cat {state}/hacore; exit;; esac
printf 'Id=web.service\\nLoadState=loaded\\nActiveState=inactive\\nUnitFileState=%s\\n' "$(cat {state}/web)"
"""
FENCE_AGENT = 'echo "Status: $(cat {state}/power)"; test "$(cat {state}/power)" = ON'


class HealthyHost:
    """A machine that passes all checks as node1."""

    def __init__(self, cluster: FakeCluster, path: Path, patch: pytest.MonkeyPatch) -> None:
        self.cluster, self.path, self.patch = cluster, path, patch
        self.directory = cluster.directory
        self.program_outputs: dict[str, str] = {"hacore": "UnitFileState=enabled", "web": "disabled", "power": "ON"}
        self.watchdog: dict[str, Any] = {"problem": "", "uses": "/dev/watchdog0", "why": "the first", "warning": None}
        self.watchdog |= {"modules": ["i6300esb", "softdog"], "tested": "reset after 10.1 s on 2026-12-18"}
        self.write(f'node = "node1"\nstate = "{path / "state"}"\n')
        (path / "state").mkdir(mode=0o700)
        (path / "clock").write_text("tsc\n")
        (path / "systemctl").write_text(SYSTEMCTL.format(state=path))
        (path / "systemctl").chmod(0o755)
        write_fence_agent(path / "fence_stand_in", FENCE_AGENT.format(state=path))
        patch.setenv("PATH", f"{path}:/usr/bin:/bin")
        patch.setattr(doctor, "CLOCKSOURCE_FILE", path / "clock")
        patch.setattr(doctor, "SYSTEMD_DIR", path)
        patch.setattr(doctor, "CHRONY_FILES", (path / "chrony.conf",))
        patch.setattr(doctor, "NEEDRESTART_DIR", path / "needrestart")
        patch.setattr(watchdog, "watchdog_report", lambda _: self.watchdog)
        patch.setattr(control_group, "unavailable_reason", lambda _: "")
        cluster.put(SETTINGS, {"fencing": {"node2": [[{"agent": "fence_stand_in", "parameters": {}}]]}})
        cluster.put(RESOURCES, {"unit:web": {"node": "node2"}})

    def write(self, config: str) -> None:
        (self.directory / CONFIG_NAME).write_text(config)

    def run_doctor(self, *words: str) -> Result:
        for name, text in self.program_outputs.items():
            (self.path / name).write_text(text + "\n")
        return CliRunner().invoke(main, ["-C", str(self.directory), "doctor", *words])

    def set_write_latency(self, latency_s: float) -> None:
        self.patch.setattr(doctor, "_measure_write_s", lambda *_: latency_s)


@pytest.fixture
def host(
    cluster: FakeCluster, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> HealthyHost:
    return HealthyHost(cluster, tmp_path_factory.mktemp("machine"), monkeypatch)


def findings_at(result: Result, level: str) -> set[str]:
    return {finding["subject"] for finding in json.loads(result.stdout) if finding["level"] == level}


def test_healthy_machine_passes(host: HealthyHost) -> None:
    result = host.run_doctor("--json")
    assert result.exit_code == 0, result.output
    assert findings_at(result, "fail") == set()
    assert findings_at(result, "warn") == {"node"}, "hacore node is not running"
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


ERROR_CASES: dict[str, tuple[str, Callable[[HealthyHost], object]]] = {
    "invalid config": ("config", lambda host: host.write("nod = 1\n")),
    "no node name": ("config", lambda host: host.write("")),
    "world-writable state": ("state", lambda host: (host.path / "state").chmod(0o777)),
    "readable state": ("state", lambda host: (host.path / "state").chmod(0o755)),
    "not a member": ("store", lambda host: host.cluster.put(MEMBERS, ["node2"])),
    "no cluster": ("store", lambda host: host.cluster.put(MEMBERS, None)),
    "unsafe timing": ("timing", lambda host: host.cluster.put(SETTINGS, {"timing": {"lock_ttl_s": 1}})),
    "slow store": ("latency", lambda host: host.set_write_latency(0.31)),
    "no watchdog": ("watchdog", lambda host: host.watchdog.update(problem="there is no watchdog")),
    "emulated watchdog": ("watchdog", lambda host: host.watchdog.update(uses=None)),
    "coarse clock": ("clock", lambda host: (host.path / "clock").write_text("jiffies\n")),
    "service enabled in systemd": ("service", lambda host: host.program_outputs.update(web="enabled")),
    "group without members": ("service", lambda host: host.cluster.put("resources", {"group:a": {"node": "node1"}})),
    "world-writable config": ("config", lambda host: (host.directory / CONFIG_NAME).chmod(0o666)),
    "fence device without status": ("fencing", lambda host: host.program_outputs.update(power="?")),
}


@pytest.mark.parametrize("case", ERROR_CASES)
def test_each_problem_is_an_error(host: HealthyHost, case: str) -> None:
    subject, apply = ERROR_CASES[case]
    host.set_write_latency(0.0)  # independent of the load on this machine
    apply(host)
    result = host.run_doctor("--json")
    assert (result.exit_code, findings_at(result, "fail")) == (1, {subject})
    assert all(finding["fix"] for finding in json.loads(result.stdout) if finding["level"] != "ok")


INSECURE_ETCD = """
node = "node1"
accepted_risks = [{accepted}]
[store]
engine = "etcd"
endpoints = ["http://127.0.0.1:9"]
{login}
"""
TRIAL = 'accepted_risks = ["plain-http", "no-authentication"]\n'
LOGIN = 'user = "hacore"\npassword_file = "password"'


@pytest.mark.parametrize(
    ("login", "risk", "subject"),
    [(LOGIN, "plain-http", "etcd"), ("", "no-authentication", "etcd"), (LOGIN, "readable-files", "secret")],
)
def test_insecure_settings_fail_unless_accepted(host: HealthyHost, login: str, risk: str, subject: str) -> None:
    (host.directory / "password").write_text("secret")
    (host.directory / "password").chmod(0o644)
    risks = {"plain-http", "no-authentication", "readable-files"}
    for accepted, failures in ((risks - {risk}, {subject, "store"}), (risks, {"store"})):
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
    assert "certificate" in findings_at(result, level)


WARNING_CASES: dict[str, tuple[str, Callable[[HealthyHost], object]]] = {
    "store near the limit": ("latency", lambda host: host.set_write_latency(0.15)),
    "untested watchdog": ("watchdog", lambda host: host.watchdog.update(tested=None)),
    "softdog": ("watchdog", lambda host: host.watchdog.update(warning="softdog is not a hardware watchdog")),
    "unit disabled": ("unit", lambda host: host.program_outputs.update(hacore="UnitFileState=disabled")),
    "no unit": ("unit", lambda host: host.program_outputs.update(hacore="UnitFileState=")),
    "unit not reloaded": (
        "unit",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nNeedDaemonReload=yes"),
    ),
    "unit without delegation": (
        "unit",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nDelegate=no"),
    ),
    "chronyd changes the clock's rate": (
        "clock",
        lambda host: (host.path / "chrony.conf").write_text("makestep 1 3\n"),
    ),
    "no control groups": (
        "groups",
        lambda host: host.patch.setattr(control_group, "unavailable_reason", lambda _: "not mounted"),
    ),
    "needrestart may restart it": ("unit", lambda host: (host.path / "needrestart").mkdir()),
    "old version running": (
        "version",
        lambda host: host.program_outputs.update(hacore="UnitFileState=enabled\nStatusText=hacore 0.0 runs it."),
    ),
}


@pytest.mark.parametrize("case", WARNING_CASES)
def test_each_risk_is_a_warning(host: HealthyHost, case: str) -> None:
    subject, apply = WARNING_CASES[case]
    host.set_write_latency(0.0)  # independent of the load on this machine
    apply(host)
    result = host.run_doctor("--json")
    assert (result.exit_code, findings_at(result, "warn")) == (0, {"node", subject})


def test_missing_permission_is_an_error(host: HealthyHost, monkeypatch: pytest.MonkeyPatch) -> None:
    def deny(_: Path) -> None:
        raise PermissionError(13, "Permission denied", "/var/lib/hacore/node.lock")

    monkeypatch.setattr("hacore.linux.process_lock.lock_holder_pid", deny)
    result = host.run_doctor("--json")
    assert findings_at(result, "fail") == {"access"}


def test_limited_clock_rate_is_accepted(host: HealthyHost) -> None:
    (host.path / "chrony.conf").write_text("maxslewrate 1000\n")
    (host.path / "conf.d").mkdir()
    (host.path / "conf.d" / "hacore.conf").write_text("MaxSlewRate 400\n")
    assert "clock" not in findings_at(host.run_doctor("--json"), "warn")


@needs_etcd
def test_unreachable_etcd_member_is_a_warning(host: HealthyHost, tmp_path_factory: pytest.TempPathFactory) -> None:
    with one_member(tmp_path_factory.mktemp("etcd")) as member:
        urls = json.dumps([member.url, "http://127.0.0.1:9"])
        host.write(f'node = "node1"\n{TRIAL}[store]\nengine = "etcd"\nendpoints = {urls}\n')
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
        host.cluster.run_ok("create", "--node", "node1", "--set", "call_timeout_s=2")
        result = host.run_doctor("--json")
    assert findings_at(result, "warn") - {"latency"} == {"node", "etcd"}
    assert "http://127.0.0.1:9" in result.stdout


@needs_etcd
def test_etcd_that_can_become_inconsistent_is_refused(
    host: HealthyHost, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    with one_member(tmp_path_factory.mktemp("etcd")) as member:
        host.write(f'node = "node1"\n{TRIAL}[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n')
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
            major, minor, release = map(int, store.version().split("."))
        host.cluster.run_ok("create", "--node", "node1", "--set", "call_timeout_s=2")
        assert "can disagree" not in host.run_doctor().stdout
        monkeypatch.setitem(etcd.FIRST_CONSISTENT, (major, minor), release + 1)
        assert f"members of etcd {major}.{minor}.{release} can disagree about the data" in host.run_doctor().stdout


@pytest.mark.parametrize(
    ("version", "is_risky"),
    [("3.4.21", True), ("3.4.22", False), ("3.5.5", True), ("3.5.6-rc.0", False), ("3.6.0", False)],
)
def test_versions_of_etcd_with_known_bugs(version: str, is_risky: bool) -> None:
    assert bool(etcd.find_version_risk(version)) == is_risky


def test_little_free_space(host: HealthyHost) -> None:
    host.patch.setattr(doctor, "MIN_FREE_MIB", 2**60)
    assert "on a full disk, traces are dropped" in host.run_doctor().stdout


def test_local_cluster_is_checked(cluster: FakeCluster) -> None:
    (cluster.directory / "events.jsonl").touch()
    cluster.put(RESOURCES, "damaged")
    result = cluster.run("doctor", "--json")
    assert result.exit_code == 1
    assert findings_at(result, "fail") - {"latency"} == {"document", "cluster"}
