"""Stops that outlast the default timeout, and moves during a timer's job, on two machines with systemd."""

import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from hacore.core.findings.codes import WarningCode
from hacore.services.unit import SystemdDriver
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, pytest.mark.slow, pytest.mark.timeout(600)]

SERVER = """
save() {
    until test -e /run/$1-may-end; do head -c 65536 /dev/zero > /run/$1-data; sleep 1; done
    touch /run/$1-saved
    exit
}
trap "save $1" TERM
sleep 1000 & wait
"""
WAITS = WarningCode.WAITS_FOR_OPERATION


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[TwoNodeCluster[HostMachine]]:
    with ExitStack() as cleanup:
        yield TwoNodeCluster(tmp_path, cleanup, HostMachine)


def list_kills(cluster: TwoNodeCluster[HostMachine], sid: str) -> list[str]:
    return [entry.text for entry in cluster.b.operator.history(sid, event="stop_forced")]


def test_drain_waits_for_saves_until_the_advice_ends_them(cluster: TwoNodeCluster[HostMachine]) -> None:
    for machine in cluster.both:
        machine.write("/etc/server", SERVER)
        for name in ("db", "cache", "queue"):
            machine.write_unit(name, f"ExecStart=/bin/sh /etc/server {name}", "TimeoutStopSec=infinity")
    cluster.a.operator.set_settings({"hang_limit": "20s"})
    cluster.a.run_ok("hacore add unit:db --node a --fence-if-stuck; hacore add unit:cache --node a")
    cluster.a.run_ok("hacore add group:shop --node a --members unit:queue")
    cluster.b.run_ok("systemd-run --unit=drain -p StandardOutput=file:/run/drain -r hacore node drain a")
    for sid in ("unit:db", "unit:cache", "group:shop"):
        cluster.wait_for_warning(cluster.b, WAITS, sid, f"{SystemdDriver.stop_timeout_s:g}s")

    for sid in ("unit:cache", "group:shop"):
        (advice,) = cluster.b.operator.warnings(WAITS)[sid].commands
        cluster.b.run_ok(f"hacore {advice}")
        cluster.wait_for("the kill", partial(list_kills, cluster, sid))
    cluster.a.run_ok("touch /run/db-may-end")
    cluster.wait_for_success(cluster.b, "grep -q 'is drained' /run/drain")

    output = " ".join(cluster.b.run_ok("cat /run/drain").split())
    assert "unit:cache was killed on a" in output
    assert "unit:queue of group:shop was killed on a" in output
    assert "unit:db was killed" not in output
    assert cluster.a.has("test -e /run/db-saved")
    assert not list_kills(cluster, "unit:db")
    assert not cluster.b.operator.warnings(WAITS)
    assert not cluster.reset_machines()


@pytest.mark.search
def test_each_command_reports_its_own_kill(cluster: TwoNodeCluster[HostMachine]) -> None:
    sid = "proc:slow"
    command = shlex.quote("trap '' TERM; exec sleep 1000")
    cluster.a.run_ok(f"hacore add {sid} --node a --command {command} --stop-timeout 1")
    steps = {f"move {sid} b": 1, f"restart {sid}": 1, f"stop {sid}": 1, f"start {sid}": 0, f"remove {sid} --stop": 1}
    for step, kills in steps.items():
        assert cluster.a.run_ok(f"hacore {step} 2>&1").count(f"{sid} was killed on") == kills, step
    cluster.wait_for("the entries", lambda: len(list_kills(cluster, sid)) == sum(steps.values()))
    assert list_kills(cluster, sid)[0] == f"{sid} was killed on a, because it had not ended 1 s after SIGTERM"


@pytest.mark.search
def test_drain_waits_for_the_job_of_a_timer(cluster: TwoNodeCluster[HostMachine]) -> None:
    sid = "unit:dump.timer"
    for machine in cluster.both:
        job = "until test -e /run/may-end; do sleep 0.2; done; touch /run/dumped"
        machine.write("/etc/systemd/system/dump.timer", "[Timer]\nPersistent=yes\nOnCalendar=2096-01-01")
        machine.write_unit("dump", "Type=oneshot", f"ExecStart=sh -c '{job}'")
    cluster.a.run_ok(f"hacore add {sid} --node a; systemctl start --no-block dump.service")
    cluster.wait_for_status(cluster.b, "the job", lambda status: any(timer.running_since_s for timer in status.timers))
    assert not cluster.b.operator.drain("a", no_wait=True).warnings
    cluster.wait_for_warning(cluster.b, WAITS, sid, "dump.service")
    cluster.a.run_ok("touch /run/may-end")
    cluster.wait_for_success(cluster.b, "systemctl is-active dump.timer")
    assert cluster.a.has("test -e /run/dumped")
