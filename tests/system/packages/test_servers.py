"""Debian's server packages as ``unit`` services, prepared only with the advice that ``hacore add`` prints."""

import re
from concurrent.futures import ThreadPoolExecutor
from typing import Unpack

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.documents.checks import HEALTHY
from hacore.core.findings.codes import WarningCode
from hacore.services.unit.start_condition import PERMISSIONS
from tests.support.cluster_operator import CommandError, ServiceOptions, expect_error, quote, select_subjects
from tests.system.packages.servers import (
    SERVER_MARKS,
    Cluster,
    Programs,
    ServerMachine,
    cluster,
    forbid_double_runs,
    wait_until_running,
)

__all__ = ["cluster"]

pytestmark = [*SERVER_MARKS, pytest.mark.once]


POSTFIX = ("master", "pickup", "qmgr")
SERVERS: Programs = {
    "unit:postgresql": ("postgres",),
    "unit:postfix": POSTFIX,
    "unit:mariadb": ("mariadbd",),
    "unit:nginx": ("nginx",),
    "unit:redis": ("redis-server",),
    "unit:smbd": ("smbd", "smbd-notifyd", "cleanupd"),
    "unit:nmbd": ("nmbd",),
    "unit:bind9": ("named",),
    "unit:cups": ("cupsd",),
    "unit:isc-dhcp-server": ("dhcpd",),
    "unit:tftpd-hpa": ("in.tftpd",),
    "unit:dovecot": ("dovecot", "anvil"),
    "unit:slapd": ("slapd",),
    "unit:ssh": ("sshd",),
}
INSTANCES: Programs = {"unit:postgresql@15-main": ("postgres",), "unit:postfix@-": POSTFIX}

SLOW_STOP = """
pid=$(pgrep --oldest --exact {daemon})
group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/$pid/cgroup)/frozen
mkdir $group
echo $pid > $group/cgroup.procs
echo 1 > $group/cgroup.freeze
hacore move {sid} a --no-wait > /dev/null &
until systemctl list-jobs | grep -q " {unit}.service " || ! systemctl --quiet is-active {unit}; do sleep 0.5; done
sleep 4
echo 0 > $group/cgroup.freeze || true
wait
"""
"""Moves a service whose daemon is frozen for the first seconds of its stop. systemd would undo SIGSTOP."""
POSTGRESQL_STARTERS = (
    "pg_ctlcluster 15 main start",
    "systemctl restart postgresql",
    "systemctl start postgresql@15-main",
    "/etc/init.d/postgresql start",
)
FREQUENT_BACKUPS = "[Timer]\nOnCalendar=\nOnCalendar=*:*:0/5\nRandomizedDelaySec=0\nAccuracySec=1s"
SLOW_BACKUP = "[Service]\nExecStartPost=env --ignore-signal=TERM /usr/local/bin/slow-dump 1000\nTimeoutStopSec=3"


def add_as_advised(cluster: Cluster, sid: str, **options: Unpack[ServiceOptions]) -> str:
    """Add a service on b, after doing once what its refusal says; return the id with which it was added."""
    options["no_wait"] = True
    options.setdefault("local_data", True)  # these machines share no disk
    with pytest.raises(CommandError) as error:
        cluster.b.operator.add(sid, node="b", **options)
    refusal = error.value.message
    advice = re.search(r"on ([a-z, ]+), run `([^`]+)`", refusal)
    assert advice, refusal
    for machine in cluster.both:  # the stop on b, too, so that hacore starts the server, and does not adopt it
        machine.run_ok(advice[2])
    if renamed := re.search(r"so use (unit:[\w@-]+)", refusal):
        sid = renamed[1]
    cluster.b.operator.add(sid, node="b", **options)
    return sid


def move_slowly(cluster: Cluster, programs: Programs) -> None:
    scripts = [SLOW_STOP.format(sid=sid, unit=sid[5:], daemon=names[0]) for sid, names in programs.items()]
    with ThreadPoolExecutor(len(scripts)) as threads:
        list(threads.map(cluster.b.run_ok, scripts))


def check_postgresql_is_skipped(cluster: Cluster, standby: ServerMachine) -> None:
    cluster.wait_for_success(standby, "systemctl show -P DropInPaths postgresql@15-main | grep -q hacore")
    for command in POSTGRESQL_STARTERS:
        standby.run_ok(command)
        assert "postgres" not in standby.list_programs(), command


def start_second_postgresql(standby: ServerMachine) -> None:
    """Start a copy with a permission that is made by hand. hacore may revoke that before systemd has checked it."""
    start = f"touch {PERMISSIONS}/postgresql.service; pg_ctlcluster 15 main start"
    standby.run_ok(f"{start}; until systemctl is-active postgresql@15-main; do {start}; done")


@pytest.mark.parametrize("servers", [SERVERS, INSTANCES], ids=["servers", "instances"])
def test_crash_is_noticed_and_no_server_runs_twice(cluster: Cluster, servers: Programs) -> None:
    a, b = cluster.both
    programs = {add_as_advised(cluster, sid): names for sid, names in servers.items()}
    with forbid_double_runs(cluster.both, programs):
        wait_until_running(cluster, programs, b)

        for daemon, *_ in programs.values():
            b.run_ok(f"pkill --signal KILL --oldest --exact {daemon}")
        wait_until_running(cluster, programs, b, exits=1)

        move_slowly(cluster, programs)
        wait_until_running(cluster, programs, a, exits=1)

        cluster.net.unplug(0)
        wait_until_running(cluster, programs, b, exits=1)
        assert not a.is_on()

        a.boot()  # still isolated, so hacore cannot hide a starter that the advice has missed
        assert not a.list_running(programs)


def test_redis_is_refused_for_its_data_and_nginx_is_not(cluster: Cluster) -> None:
    with expect_error(ErrorKind.REFUSED, "/var/lib/redis", "--local-data"):
        add_as_advised(cluster, "unit:redis", local_data=False)
    add_as_advised(cluster, "unit:nginx", local_data=False)
    wait_until_running(cluster, {"unit:nginx": ("nginx",)}, cluster.b)
    cluster.b.operator.move("unit:nginx", "a")
    assert not select_subjects(cluster.a.operator.list_warnings(), WarningCode.LOCAL_DATA)


@pytest.mark.search
def test_units_around_a_service(cluster: Cluster) -> None:
    a, b = cluster.both
    add_as_advised(cluster, "unit:postgresql")
    wait_until_running(cluster, {"unit:postgresql": ("postgres",)}, b)

    with expect_error(ErrorKind.REFUSED, "unit:postgresql " + quote("manages")):
        b.operator.add("unit:postgresql@15-main")
    with expect_error(ErrorKind.REFUSED, "systemctl list-unit-files"):
        b.operator.add("unit:nosuch")

    check_postgresql_is_skipped(cluster, a)
    start_second_postgresql(a)
    cluster.wait_for_warning(b, WarningCode.SECOND_COPY_ENDED, "unit:postgresql")
    cluster.wait_for("the end of the second copy", lambda: "postgres" not in a.list_programs())

    add_as_advised(cluster, "unit:nfs-server", state="stopped")  # the kernel's server cannot run in a namespace

    for machine in cluster.both:
        machine.write_unit("rules", "Type=oneshot", "RemainAfterExit=yes", "ExecStart=true")
    added = b.operator.add("unit:rules", node="b")
    assert select_subjects(added.warnings, WarningCode.NOT_MONITORED) == ["unit:rules"]
    cluster.wait_for("its start", lambda: cluster.is_started("unit:rules"))
    assert not cluster.is_running("unit:rules")
    cluster.wait_for_status(b, "the note", lambda status: status.services["unit:rules"].unmonitored == "no process")
    b.operator.set("unit:rules", health_command="true")
    cluster.wait_for_status(b, "its health", lambda status: status.services["unit:rules"].health == HEALTHY)


@pytest.mark.parametrize("is_enabled_first", [False, True], ids=["enabled-after-add", "enabled-before-add"])
def test_backup_timer_of_postgresql_moves_with_the_server(cluster: Cluster, is_enabled_first: bool) -> None:
    a, b = cluster.both
    timer, programs = "pg_dump@15-main.timer", {"unit:postgresql": ("postgres", "slow-dump")}
    for machine in cluster.both:
        machine.write("/etc/systemd/system/pg_dump@.timer.d/soon.conf", FREQUENT_BACKUPS)
        machine.write("/etc/systemd/system/pg_dump@.service.d/slow.conf", SLOW_BACKUP)
        machine.run_ok("cp /bin/sleep /usr/local/bin/slow-dump; systemctl daemon-reload")
        if is_enabled_first:
            machine.run_ok(f"systemctl enable --now {timer}")
    add_as_advised(cluster, "unit:postgresql")
    with forbid_double_runs(cluster.both, programs):
        wait_until_running(cluster, programs, b)
        if not is_enabled_first:
            b.run_ok(f"systemctl enable --now {timer}")
        cluster.wait_for("a running backup", lambda: "slow-dump" in b.list_programs())
        b.operator.move("unit:postgresql", "a", no_wait=True)
        wait_until_running(cluster, programs, a)
        assert not b.has(f"systemctl is-active {timer}")
        assert a.has(f"systemctl is-active {timer}") == is_enabled_first

    check_postgresql_is_skipped(cluster, b)
    start_second_postgresql(b)
    cluster.wait_for("the end of the second copy", lambda: not b.list_running(programs))
    assert not b.has(f"systemctl is-active {timer}")


@pytest.mark.search
def test_events_of_a_service_without_output_are_in_order(cluster: Cluster) -> None:
    # journald finds the unit of a line only while its writer lives, so the shell itself writes.
    wait = "until journalctl --unit=hacore --grep=r0.third > /dev/null; do sleep 0.2; done"
    script = f"systemd-cat timeout 60 sh -c 'for word in first second third; do echo drbd:r0 $word; done; {wait}'"
    cluster.a.run_ok(f"echo $$ > /sys/fs/cgroup/system.slice/hacore.service/cgroup.procs; {script}; journalctl --sync")
    assert re.findall(r"drbd:r0 (\w+)", cluster.a.operator.logs("drbd:r0", lines=2)) == ["second", "third"]


@pytest.mark.search
def test_job_of_a_timer_never_runs_twice(cluster: Cluster) -> None:
    a, b = cluster.both
    slow_job = "[Service]\nExecStartPost=env --ignore-signal=TERM /usr/local/bin/slow-job 1000\nTimeoutStopSec=10"
    for machine in cluster.both:
        machine.write(
            "/etc/systemd/system/dpkg-db-backup.timer.d/soon.conf",
            "[Timer]\nOnCalendar=*:*:*\nPersistent=yes\nAccuracySec=1ms",
        )
        machine.write("/etc/systemd/system/dpkg-db-backup.service.d/slow.conf", slow_job)
        machine.run_ok("cp /bin/sleep /usr/local/bin/slow-job; systemctl daemon-reload")
    sid = add_as_advised(cluster, "unit:dpkg-db-backup.timer", stop_timeout=5)
    programs = {sid: ("slow-job",)}
    with forbid_double_runs(cluster.both, programs):
        wait_until_running(cluster, programs, b)
        b.operator.move(sid, "a", no_wait=True)
        wait_until_running(cluster, programs, a)
        cluster.net.unplug(0)
        wait_until_running(cluster, programs, b)
