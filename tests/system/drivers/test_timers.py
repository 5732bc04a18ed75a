"""Timers as services of type ``unit``, with a real systemd."""

from collections.abc import Iterator

import msgspec
import pytest

from hacore.core.documents.timer_records import TimerObservation
from hacore.core.operations.driver import ServiceError
from tests.support.needs import needs
from tests.support.systemd_machine import PYTHON, UNITS, SystemdMachine, needs_systemd
from tests.system.drivers.test_systemd_resource import has_process, is_running, shared_machine, wait_for_state

__all__ = ["shared_machine"]

pytestmark = needs_systemd

SID = "unit:it.timer"
STAMP = "/var/lib/systemd/timers/stamp-it.timer"
AT_ONCE, LATER = (f"OnCalendar={year}-01-01\nPersistent=yes\nAccuracySec=1ms" for year in (2001, 2101))
"""With the stamp of :func:`write_timer`, the first schedule has a run to catch up on."""
LONG_JOB = "ExecStart=sleep 1000"
STUBBORN_JOB = "ExecStart=env --ignore-signal=TERM sleep 1000"
DEBIAN_UNITS = ("/lib/systemd/system/dpkg-db-backup.timer", "/lib/systemd/system/dpkg-db-backup.service")


@pytest.fixture
def machine(shared_machine: SystemdMachine) -> Iterator[SystemdMachine]:
    yield shared_machine
    stop = "pkill -KILL -x sleep; systemctl stop 'it*' 'hacore-hold-*'; systemctl reset-failed"
    shared_machine.run("sh", "-c", f"{stop}; rm -rf {UNITS}/it* /run/hacore")


def write_timer(machine: SystemdMachine, timer: str, job: str, job_name: str = "it.service") -> None:
    machine.write_unit(job_name, f"Type=oneshot\n{job}")
    machine.write_file(f"{UNITS}/it.timer", f"[Timer]\n{timer}\n")
    machine.run("sh", "-c", f"mkdir -p $(dirname {STAMP}); touch -d 2000-01-01 {STAMP}")


def wait_until(machine: SystemdMachine, condition: str) -> None:
    machine.run("sh", "-c", f"until {condition}; do sleep 0.02; done")


def start_job(machine: SystemdMachine, job: str) -> None:
    write_timer(machine, AT_ONCE, job)
    machine.call_resource("start", SID, {})
    wait_until(machine, "pgrep -xf 'sleep 1000'")


@pytest.mark.parametrize(
    ("job", "action"), [(LONG_JOB, ("stop", 1000)), (STUBBORN_JOB, ("stop", 0.1)), (STUBBORN_JOB, ("kill",))]
)
def test_running_job_ends_with_its_timer(machine: SystemdMachine, job: str, action: tuple[str]) -> None:
    start_job(machine, job)
    assert is_running(machine, SID)
    assert machine.call_resource("check_containment", SID, {})["is_contained"]
    assert machine.call_resource("read_details", SID, {})["output"] == "it.timer it.service"
    machine.call_resource(action[0], SID, {}, *action[1:])
    assert not has_process(machine, "sleep 1000")
    assert not is_running(machine, SID)


@pytest.mark.slow
def test_job_with_a_harmless_kill_signal_finishes_and_is_not_repeated(machine: SystemdMachine) -> None:
    work = f"until systemctl is-active it | grep deactivating; do sleep 0.1; done; sleep 0.5; echo >> {UNITS}/it-runs"
    write_timer(machine, f"{AT_ONCE}\nOnCalendar=*:*:*", f"KillSignal=SIGCONT\nExecStart=sh -c '{work}'")
    machine.call_resource("start", SID, {})
    wait_for_state(machine, "it", "activating")
    machine.call_resource("stop", SID, {}, None)
    assert machine.run("cat", f"{UNITS}/it-runs").stdout == "\n"


def test_failed_job_is_no_failure_of_the_timer(machine: SystemdMachine) -> None:
    write_timer(machine, AT_ONCE, "ExecStart=false")
    machine.call_resource("start", SID, {})
    wait_for_state(machine, "it", "failed")
    assert is_running(machine, SID)
    machine.call_resource("stop", SID, {}, None)
    assert not is_running(machine, SID)


@pytest.mark.parametrize("order", ["", "[Unit]\nAfter=it-before.service"], ids=["running", "queued"])
def test_job_that_was_started_by_hand_is_a_second_copy(machine: SystemdMachine, order: str) -> None:
    machine.write_unit("it-before.service", "Type=oneshot\nExecStart=sleep 1001")
    write_timer(machine, LATER, f"{LONG_JOB}\n{order}")
    assert not machine.call_resource("probe_copy", SID, {})
    machine.run("systemctl", "start", "--no-block", "it-before", "it")
    assert machine.call_resource("probe_copy", SID, {})
    machine.call_resource("stop", SID, {}, None)
    assert "it.service" not in machine.run("systemctl", "list-jobs").stdout
    assert not has_process(machine, "sleep 1000")


@pytest.mark.slow
def test_job_is_found_after_the_file_of_its_timer_is_gone(machine: SystemdMachine) -> None:
    start_job(machine, LONG_JOB)
    machine.run("sh", "-c", f"systemctl stop it.timer; rm {UNITS}/it.timer; systemctl daemon-reload")
    with pytest.raises(ServiceError, match=r"it\.timer is not active, but it\.service has processes"):
        is_running(machine, SID)
    machine.call_resource("stop", SID, {}, None)
    assert not has_process(machine, "sleep 1000")


@pytest.mark.slow
def test_job_of_another_name_must_be_configured(machine: SystemdMachine) -> None:
    write_timer(machine, f"{AT_ONCE}\nUnit=it-other.service", LONG_JOB, "it-other.service")
    with pytest.raises(ServiceError, match=r"give it the setting job=it-other\.service"):
        machine.call_resource("start", SID, {})
    machine.call_resource("start", SID, {"job": "it-other.service"})
    wait_until(machine, "pgrep -xf 'sleep 1000'")
    machine.call_resource("stop", SID, {}, None)  # as if Unit= had changed since the start
    assert not has_process(machine, "sleep 1000")


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("", "it.service does not exist on this node"),
        ("Unit=it.target", "activates it.target, whose end hacore cannot verify"),
        ("RemainAfterElapse=no", "would be restarted after its last run"),
    ],
)
def test_unsuitable_timer_is_refused(machine: SystemdMachine, setting: str, message: str) -> None:
    machine.write_file(f"{UNITS}/it.timer", f"[Timer]\n{LATER}\n{setting}\n")
    with pytest.raises(ServiceError, match=message):
        machine.call_resource("start", SID, {})


@pytest.mark.parametrize(
    ("schedule", "problem"),
    [
        ("OnUnitActiveSec=1d", "does not run by OnCalendar= alone"),
        ("OnBootSec=1min\nOnUnitActiveSec=1d\nPersistent=yes", "does not run by OnCalendar= alone"),
        (f"{LATER}\nOnBootSec=1min", "does not run by OnCalendar= alone"),
        ("OnCalendar=2101-01-01", "does not record its last run"),
    ],
)
def test_timer_whose_runs_cannot_move_starts_only_after_the_printed_command(
    machine: SystemdMachine, schedule: str, problem: str
) -> None:
    write_timer(machine, schedule, "ExecStart=true")
    with pytest.raises(ServiceError, match=f"{problem}, so a move would repeat or skip runs") as refusal:
        machine.call_resource("start", SID, {})
    machine.run("sh", "-ec", str(refusal.value).split("`")[1].replace("/etc/systemd/system", UNITS))
    machine.call_resource("start", SID, {})
    assert ("OnCalendar=2101" in machine.run("systemctl", "show", "it.timer").stdout) == ("2101" in schedule)


def observe(machine: SystemdMachine) -> TimerObservation:
    call = "msgspec.json.encode(it.observe_timer('', 'it.timer', 'it.service')).decode()"
    printed = machine.run(*PYTHON, "-c", f"import msgspec, hacore.services.unit.timer_unit as it; print({call})")
    return msgspec.json.decode(printed.stdout, type=TimerObservation)


@pytest.mark.parametrize(
    ("job", "result", "is_elapsed"),
    [
        ("ExecStart=true", "success", False),
        ("ExecStart=false", "exit-code", False),
        ("ExecStart=true\nRemainAfterExit=yes", "success", True),
        ("ExecStart=true\n[Unit]\nConditionPathExists=/none", "skipped", False),
        ("ExecStart=true\n[Unit]\nAssertPathExists=/none", "assert", False),
    ],
)
def test_run_that_is_caught_up_on_shows_its_result(
    machine: SystemdMachine, job: str, result: str, is_elapsed: bool
) -> None:
    write_timer(machine, f"{AT_ONCE}\n{LATER}", job)
    machine.call_resource("start", SID, {})
    wait_until(machine, f"test $(date -r {STAMP} +%Y) != 2000 && ! systemctl list-jobs | grep it.service")
    seen = observe(machine)
    assert (seen.result, seen.is_elapsed, seen.is_running) == (result, is_elapsed, False)
    assert 0 < seen.booted_at_s <= int(seen.stamp_s) <= seen.began_at_s
    assert bool(seen.next_run_at_s) != is_elapsed


@pytest.mark.parametrize(("kind", "result"), [("oneshot", "signal"), ("simple", "unknown")])
def test_run_that_a_stop_cuts_off_is_no_success(machine: SystemdMachine, kind: str, result: str) -> None:
    start_job(machine, f"Type={kind}\n{LONG_JOB}")
    assert observe(machine).is_running
    machine.call_resource("stop", SID, {}, None)
    assert observe(machine).result == result


def test_timer_is_elapsed_after_its_last_date(machine: SystemdMachine) -> None:
    write_timer(machine, AT_ONCE, "ExecStart=true")
    machine.call_resource("start", SID, {})
    wait_until(machine, "systemctl show it.timer | grep SubState=elapsed")
    assert observe(machine).is_elapsed


def test_systemd_ignores_a_stamp_from_the_future(machine: SystemdMachine) -> None:
    """That is why a node whose clock is behind must wait before it starts a timer."""
    write_timer(machine, "OnCalendar=*:*:*\nPersistent=yes\nAccuracySec=1ms", LONG_JOB)
    machine.run("touch", "-d", "1 hour", STAMP)
    machine.call_resource("start", SID, {})
    wait_until(machine, "pgrep -xf 'sleep 1000'")


def test_stamp_silences_a_timer_that_counts_from_the_boot(machine: SystemdMachine) -> None:
    """That is why Persistent=yes is not enough for such a timer."""
    write_timer(machine, "OnBootSec=1ms\nOnUnitActiveSec=1s\nPersistent=yes", LONG_JOB)
    machine.run("systemctl", "start", "it.timer")
    assert observe(machine).is_elapsed


@pytest.mark.slow
def test_other_timer_of_the_job_is_a_starter(machine: SystemdMachine) -> None:
    write_timer(machine, LATER, LONG_JOB)
    machine.write_file(f"{UNITS}/it-too.timer", f"[Timer]\n{LATER}\nUnit=it.service\n")
    machine.run("systemctl", "start", "it-too.timer")
    with pytest.raises(ServiceError, match=r"systemd starts it\.service with it-too\.timer"):
        machine.call_resource("start", SID, {})


@pytest.mark.slow
def test_idle_job_that_would_pull_in_a_unit_is_coupled_and_not_contained(machine: SystemdMachine) -> None:
    machine.write_unit("it-db.service", "ExecStart=sleep 1001")
    write_timer(machine, LATER, f"{LONG_JOB}\n[Unit]\nWants=it-db.service")
    assert "it-db.service" in machine.call_resource("observe_software", SID, {})["coupled_uses"]
    assert "pulls in it-db.service" in machine.call_resource("check_containment", SID, {})["reason"]


def test_job_may_require_an_earlier_member_of_its_group(machine: SystemdMachine) -> None:
    machine.write_unit("it-db.service", "ExecStart=sleep 1001")
    write_timer(machine, AT_ONCE, f"{LONG_JOB}\n[Unit]\nRequires=it-db.service")
    group = {"members": ["unit:it-db", SID]}
    machine.call_resource("start", "group:it", group)
    wait_until(machine, "pgrep -xf 'sleep 1000'")
    assert machine.call_resource("probe", "group:it", group)
    assert machine.call_resource("check_starters", "group:it", group)["found"] == []
    machine.call_resource("stop", "group:it", group, None)
    assert not has_process(machine, "sleep 100.")
    wait_until(machine, "! systemctl list-units | grep hacore-hold")


@pytest.mark.slow
def test_mount_that_an_interrupted_job_leaves_prevents_the_move(machine: SystemdMachine) -> None:
    write_timer(machine, LATER, f"ExecStartPre=mount --mkdir -t tmpfs none /run/it-mount\n{LONG_JOB}")
    machine.call_resource("start", SID, {})
    machine.run("systemctl", "start", "--no-block", "it")
    wait_until(machine, "pgrep -xf 'sleep 1000'")
    with pytest.raises(ServiceError, match="it still holds mount:/run/it-mount"):
        machine.call_resource("stop", SID, {"holds": ["mount:/run/it-mount"]}, 0.2)
    machine.run("umount", "/run/it-mount")
    assert not is_running(machine, SID)


@needs(*DEBIAN_UNITS)
@pytest.mark.slow
def test_timer_of_debian_runs_after_the_printed_commands_and_catches_up(machine: SystemdMachine) -> None:
    sid, stamps = "unit:dpkg-db-backup.timer", "/var/lib/systemd/timers"
    prepare = f"""
        mount -t tmpfs tmpfs /etc/systemd/system
        mkdir -p /var/backups /var/lib/dpkg/alternatives {stamps} /etc/systemd/system/timers.target.wants
        echo > /var/lib/dpkg/status
        cp {" ".join(DEBIAN_UNITS)} {UNITS}
        printf '[Timer]\\nPersistent=yes\\nAccuracySec=1ms\\n' >> {UNITS}/dpkg-db-backup.timer
        touch -d '3 days ago' {stamps}/stamp-dpkg-db-backup.timer
        systemctl enable dpkg-db-backup.timer
    """
    machine.run("sh", "-ec", prepare)
    with pytest.raises(ServiceError, match=r"systemd starts dpkg-db-backup\.timer with timers\.target") as refusal:
        machine.call_resource("start", sid, {})
    machine.run("sh", "-ec", str(refusal.value).split("`")[1])
    machine.call_resource("start", sid, {})
    wait_until(machine, "test -e /var/backups/dpkg.status.0")
    wait_for_state(machine, "dpkg-db-backup", "inactive")
    assert is_running(machine, sid)
    machine.call_resource("stop", sid, {}, None)
    assert not is_running(machine, sid)
