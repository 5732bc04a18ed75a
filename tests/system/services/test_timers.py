"""Timers as services of type ``unit``, with a real systemd."""

from collections.abc import Iterator

import msgspec
import pytest

from hacore.core.documents.timer_records import TimerObservation
from tests.support.needs import needs
from tests.support.service_handle import fails
from tests.support.systemd_machine import PYTHON, UNITS
from tests.system.services.unit_machine import UnitMachine

SID = "unit:it.timer"
STAMP = "/var/lib/systemd/timers/stamp-it.timer"
AT_ONCE, LATER = (f"OnCalendar={year}-01-01\nPersistent=yes\nAccuracySec=1ms" for year in (2001, 2101))
"""With the stamp of :func:`write_timer`, the first schedule has a run to catch up on."""
LONG_JOB = "ExecStart=sleep 1000"
STUBBORN_JOB = "ExecStart=env --ignore-signal=TERM sleep 1000"
DEBIAN_UNITS = ("/lib/systemd/system/dpkg-db-backup.timer", "/lib/systemd/system/dpkg-db-backup.service")


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    shared_machine.sid = SID
    yield shared_machine
    shared_machine.remove_units()


def write_timer(machine: UnitMachine, timer: str, job: str, job_name: str = "it.service") -> None:
    machine.write_unit(job_name, f"Type=oneshot\n{job}")
    machine.write_file(f"{UNITS}/it.timer", f"[Timer]\n{timer}\n")
    machine.run_shell(f"mkdir -p $(dirname {STAMP}); touch -d 2000-01-01 {STAMP}")


def start_timer(machine: UnitMachine, timer: str, job: str) -> None:
    write_timer(machine, timer, job)
    machine.start_service()


def start_job(machine: UnitMachine, job: str) -> None:
    start_timer(machine, AT_ONCE, job)
    machine.wait_until("pgrep -xf 'sleep 1000'")


@pytest.mark.parametrize(
    ("job", "action"), [(LONG_JOB, ("stop", 1000)), (STUBBORN_JOB, ("stop", 0.1)), (STUBBORN_JOB, ("kill",))]
)
def test_running_job_ends_with_its_timer(machine: UnitMachine, job: str, action: tuple[str]) -> None:
    start_job(machine, job)
    assert machine.is_running()
    assert machine.call("check_containment").is_contained
    assert machine.call("read_details").output == "it.timer it.service"
    machine.call(*action)
    assert not machine.has_process("sleep 1000")
    assert not machine.is_running()


@pytest.mark.slow
def test_job_with_a_harmless_kill_signal_finishes_and_is_not_repeated(machine: UnitMachine) -> None:
    work = f"until systemctl is-active it | grep deactivating; do sleep 0.1; done; sleep 0.5; echo >> {UNITS}/it-runs"
    start_timer(machine, f"{AT_ONCE}\nOnCalendar=*:*:*", f"KillSignal=SIGCONT\nExecStart=sh -c '{work}'")
    machine.wait_for_state("it", "activating")
    machine.stop_service()
    assert machine.run_shell(f"cat {UNITS}/it-runs") == "\n"


def test_failed_job_is_no_failure_of_the_timer(machine: UnitMachine) -> None:
    start_timer(machine, AT_ONCE, "ExecStart=false")
    machine.wait_for_state("it", "failed")
    assert machine.is_running()
    machine.stop_service()


@pytest.mark.parametrize("order", ["", "[Unit]\nAfter=it-before.service"], ids=["running", "queued"])
def test_job_that_was_started_by_hand_is_a_second_copy(machine: UnitMachine, order: str) -> None:
    machine.write_unit("it-before.service", "Type=oneshot\nExecStart=sleep 1001")
    write_timer(machine, LATER, f"{LONG_JOB}\n{order}")
    assert not machine.call("probe_copy")
    machine.run_shell("systemctl start --no-block it-before it")
    assert machine.call("probe_copy")
    machine.stop_service()
    assert "it.service" not in machine.run_shell("systemctl list-jobs")
    assert not machine.has_process("sleep 1000")


@pytest.mark.slow
def test_job_is_found_after_the_file_of_its_timer_is_gone(machine: UnitMachine) -> None:
    start_job(machine, LONG_JOB)
    machine.run_shell(f"systemctl stop it.timer; rm {UNITS}/it.timer; systemctl daemon-reload")
    with fails(r"it\.timer is not active, but it\.service has processes"):
        machine.is_running()
    machine.stop_service()
    assert not machine.has_process("sleep 1000")


@pytest.mark.slow
def test_job_of_another_name_must_be_configured(machine: UnitMachine) -> None:
    write_timer(machine, f"{AT_ONCE}\nUnit=it-other.service", LONG_JOB, "it-other.service")
    with fails(r"give it the setting job=it-other\.service"):
        machine.start_service()
    machine.call_resource("start", SID, {"job": "it-other.service"})
    machine.wait_until("pgrep -xf 'sleep 1000'")
    machine.stop_service()  # as if Unit= had changed since the start
    assert not machine.has_process("sleep 1000")


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("", "it.service does not exist on this node"),
        ("Unit=it.target", "activates it.target, whose end hacore cannot verify"),
        ("RemainAfterElapse=no", "would be restarted after its last run"),
    ],
)
def test_unsuitable_timer_is_refused(machine: UnitMachine, setting: str, message: str) -> None:
    machine.write_file(f"{UNITS}/it.timer", f"[Timer]\n{LATER}\n{setting}\n")
    with fails(message):
        machine.start_service()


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
    machine: UnitMachine, schedule: str, problem: str
) -> None:
    write_timer(machine, schedule, "ExecStart=true")
    with fails(f"{problem}, so a move would repeat or skip runs") as refusal:
        machine.start_service()
    machine.run("sh", "-ec", str(refusal.value).split("`")[1].replace("/etc/systemd/system", UNITS))
    machine.start_service()
    assert ("OnCalendar=2101" in machine.run_shell("systemctl show it.timer")) == ("2101" in schedule)


def observe(machine: UnitMachine) -> TimerObservation:
    call = "msgspec.json.encode(it.observe_timer('', 'it.timer', 'it.service')).decode()"
    printed = machine.run(*PYTHON, "-c", f"import msgspec, hacore.services.unit.timer_runs as it; print({call})")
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
    machine: UnitMachine, job: str, result: str, is_elapsed: bool
) -> None:
    start_timer(machine, f"{AT_ONCE}\n{LATER}", job)
    machine.wait_until(f"test $(date -r {STAMP} +%Y) != 2000 && ! systemctl list-jobs | grep it.service")
    seen = observe(machine)
    assert (seen.result, seen.is_elapsed, seen.is_running) == (result, is_elapsed, False)
    assert 0 < seen.booted_at_s <= int(seen.stamp_s) <= seen.began_at_s
    assert bool(seen.next_run_at_s) != is_elapsed


@pytest.mark.parametrize(("kind", "result"), [("oneshot", "signal"), ("simple", "unknown")])
def test_run_that_a_stop_cuts_off_is_no_success(machine: UnitMachine, kind: str, result: str) -> None:
    start_job(machine, f"Type={kind}\n{LONG_JOB}")
    assert observe(machine).is_running
    machine.stop_service()
    assert observe(machine).result == result


def test_timer_is_elapsed_after_its_last_date(machine: UnitMachine) -> None:
    start_timer(machine, AT_ONCE, "ExecStart=true")
    machine.wait_until("systemctl show it.timer | grep SubState=elapsed")
    assert observe(machine).is_elapsed


def test_systemd_ignores_a_stamp_from_the_future(machine: UnitMachine) -> None:
    """That is why a node whose clock is behind must wait before it starts a timer."""
    write_timer(machine, "OnCalendar=*:*:*\nPersistent=yes\nAccuracySec=1ms", LONG_JOB)
    machine.run("touch", "-d", "1 hour", STAMP)
    machine.start_service()
    machine.wait_until("pgrep -xf 'sleep 1000'")


def test_stamp_silences_a_timer_that_counts_from_the_boot(machine: UnitMachine) -> None:
    """That is why Persistent=yes is not enough for such a timer."""
    write_timer(machine, "OnBootSec=1ms\nOnUnitActiveSec=1s\nPersistent=yes", LONG_JOB)
    machine.run_shell("systemctl start it.timer")
    assert observe(machine).is_elapsed


@pytest.mark.slow
def test_other_timer_of_the_job_is_a_starter(machine: UnitMachine) -> None:
    write_timer(machine, LATER, LONG_JOB)
    machine.write_file(f"{UNITS}/it-too.timer", f"[Timer]\n{LATER}\nUnit=it.service\n")
    machine.run_shell("systemctl start it-too.timer")
    with fails(r"systemd starts it\.service with it-too\.timer"):
        machine.start_service()


@pytest.mark.slow
def test_idle_job_that_would_pull_in_a_unit_is_coupled_and_not_contained(machine: UnitMachine) -> None:
    machine.write_unit("it-db.service", "ExecStart=sleep 1001")
    write_timer(machine, LATER, f"{LONG_JOB}\n[Unit]\nWants=it-db.service")
    assert "it-db.service" in machine.call("observe_software").coupled_uses
    assert "pulls in it-db.service" in machine.call("check_containment").reason


def test_job_may_require_an_earlier_member_of_its_group(machine: UnitMachine) -> None:
    machine.write_unit("it-db.service", "ExecStart=sleep 1001")
    write_timer(machine, AT_ONCE, f"{LONG_JOB}\n[Unit]\nRequires=it-db.service")
    group = machine.open("group:it", {"members": ["unit:it-db", SID]}).start()
    machine.wait_until("pgrep -xf 'sleep 1000'")
    assert group.probe()
    assert group("check_starters").found == []
    group.stop()
    assert not machine.has_process("sleep 100.")
    machine.wait_until("! systemctl list-units | grep hacore-hold")


@pytest.mark.slow
def test_mount_that_an_interrupted_job_leaves_prevents_the_move(machine: UnitMachine) -> None:
    start_timer(machine, LATER, f"ExecStartPre=mount --mkdir -t tmpfs none /run/it-mount\n{LONG_JOB}")
    machine.run_shell("systemctl start --no-block it")
    machine.wait_until("pgrep -xf 'sleep 1000'")
    with fails("it still holds mount:/run/it-mount"):
        machine.call_resource("stop", SID, {"holds": ["mount:/run/it-mount"]}, 0.2)
    machine.run_shell("umount /run/it-mount")
    assert not machine.is_running()


@needs(*DEBIAN_UNITS)
@pytest.mark.slow
def test_timer_of_debian_runs_after_the_printed_commands_and_catches_up(machine: UnitMachine) -> None:
    backup, stamps = machine.open("unit:dpkg-db-backup.timer"), "/var/lib/systemd/timers"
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
    with fails(r"systemd starts dpkg-db-backup\.timer with timers\.target") as refusal:
        backup.start()
    machine.run("sh", "-ec", str(refusal.value).split("`")[1])
    backup.start()
    machine.wait_until("test -e /var/backups/dpkg.status.0")
    machine.wait_for_state("dpkg-db-backup", "inactive")
    assert backup.probe()
    backup.stop()


RUN_KEEPER = """
import sys
from pathlib import Path
from hacore.core.operations.driver import Part
from hacore.core.protocol.job_requests import Job
from hacore.node.runtime.timer_keeper import TimerKeeper
from hacore_lab.local.sqlite import SqliteStore
path, (node, step) = Path("/run/units/it-store"), sys.argv[1:]
if not path.exists():
    SqliteStore.create(path)
keeper = TimerKeeper(node, 1, lambda: SqliteStore(path, 60))
if step == "before start":
    keeper.require_current([Part("unit:it.timer", {})])
else:
    keeper.finish_job(Job("1", "unit:it.timer", "request_stop", {}))
"""


def test_next_node_gets_the_stamp_of_the_last_run(machine: UnitMachine) -> None:
    """One machine is both nodes. With its own, old stamp, the second would repeat the run."""
    write_timer(machine, LATER, LONG_JOB)
    machine.run(*PYTHON, "-c", RUN_KEEPER, "node1", "before start")
    machine.start_service()
    last_run_s = machine.run_shell(f"sleep 1; touch {STAMP}; stat -c %Y {STAMP}")
    machine.stop_service()
    machine.run(*PYTHON, "-c", RUN_KEEPER, "node1", "after stop")
    machine.run_shell(f"touch -d 2000-01-01 {STAMP}")
    machine.run(*PYTHON, "-c", RUN_KEEPER, "node2", "before start")
    assert machine.run_shell(f"stat -c %Y {STAMP}") == last_run_s
