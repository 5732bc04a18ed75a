"""With a real systemd: a stop that works gets the unit's own limit, an idle one does not, and each kill is reported."""

from collections.abc import Iterator

import pytest

from hacore.services.stop_activity import FIRST_WORK_S
from tests.support.systemd_machine import needs_systemd
from tests.system.services.unit_machine import INIT_SCRIPT, ONESHOT, SLEEP, UnitMachine

pytestmark = [needs_systemd, pytest.mark.slow]

TIMEOUT_S = 2.0
SAVE_S = FIRST_WORK_S + 4
WRITE = f"for step in $(seq {SAVE_S:.0f}); do head -c 65536 /dev/zero >> /run/data; sleep 1; done"
COMPUTE = f"timeout {SAVE_S:.0f} sh -c 'while :; do :; done'"
WRITE_AND_PAUSE = f"sleep 3; head -c 65536 /dev/zero > /run/data; sleep {SAVE_S:.0f}"
POLL = "while :; do echo waiting; sleep 1; done"
WRITE_FOREVER = "while :; do head -c 65536 /dev/zero > /run/data; sleep 1; done"
SERVER = "ExecStart=/bin/sh /run/server"


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    yield shared_machine
    shared_machine.run_shell("pkill -KILL -f '^/bin/sh /run/server'; rm -f /run/saved /run/ready /run/data")
    shared_machine.remove_units()


def write_server(machine: UnitMachine, save: str) -> None:
    """Write a server that runs this command after SIGTERM, and then creates /run/saved."""
    # systemd also signals processes that appear meanwhile, which would cut the first command of the save short.
    save = f"trap '' TERM; {save}"
    script = f"save() {{ {save}; touch /run/saved; exit; }}\ntrap save TERM\ntouch /run/ready\nsleep 1000 & wait\n"
    machine.run("sh", "-c", "cat > /run/server", text=script)


def stop(machine: UnitMachine, **config: object) -> list[str]:
    """Stop the service once its server is ready, and return the causes of the kills."""
    machine.wait_until("test -e /run/ready")
    kills: list[str] = machine.open(machine.sid, config)("stop_with_extension", TIMEOUT_S)
    assert not machine.is_running()
    return kills


def has_saved(machine: UnitMachine) -> bool:
    return machine.run("test", "-e", "/run/saved", check=False).returncode == 0


@pytest.mark.parametrize(
    ("save", "limit"),
    [(WRITE, "10min"), (COMPUTE, "infinity"), (WRITE_AND_PAUSE, "10min")],
    ids=["writes", "computes", "pauses"],
)
def test_working_stop_gets_the_limit_of_its_unit(machine: UnitMachine, save: str, limit: str) -> None:
    write_server(machine, save)
    machine.start_unit(f"{SERVER}\nTimeoutStopSec={limit}")
    assert stop(machine) == []
    assert has_saved(machine)


def test_instance_behind_a_wrapper_gets_its_own_limit(machine: UnitMachine) -> None:
    write_server(machine, WRITE)
    machine.write_unit(
        "it-main.service", f"{SERVER}\nTimeoutStopSec=1h", "[Unit]\nPartOf=it.service\nBefore=it.service"
    )
    machine.start_unit(f"{ONESHOT}\nExecStart=/bin/true\nTimeoutStopSec=1", "[Unit]\nWants=it-main.service")
    assert stop(machine) == []
    assert has_saved(machine)


def test_helper_runs_until_the_save_has_ended(machine: UnitMachine) -> None:
    write_server(machine, f"{WRITE}; systemctl is-active it-store.service || exit")
    machine.write_unit("it-store.service", SLEEP, "[Unit]\nPartOf=it.service\nBefore=it.service")
    machine.start_unit(f"{SERVER}\nTimeoutStopSec=1h", "[Unit]\nWants=it-store.service")
    assert stop(machine) == []
    assert has_saved(machine)


def test_daemon_of_an_init_script_may_save_after_its_stop_command(machine: UnitMachine) -> None:
    write_server(machine, f"kill $!; {WRITE}")
    start = "ExecStart=/bin/sh -c 'setsid /bin/sh /run/server & echo $$! > /run/server.pid; sleep 0.2'"
    machine.start_unit(f"{INIT_SCRIPT}\n{start}\nExecStop=/usr/bin/pkill -F /run/server.pid\nTimeoutStopSec=5min")
    assert stop(machine) == []
    assert has_saved(machine)


def test_work_in_a_declared_unit_counts(machine: UnitMachine) -> None:
    write_server(machine, WRITE)
    machine.write_unit("it-other.service", f"{SERVER}\nTimeoutStopSec=1h")
    commands = "ExecStart=systemctl start it-other\nExecStop=systemctl stop it-other"
    machine.start_unit(f"{ONESHOT}\n{commands}\nTimeoutStopSec=1h")
    assert stop(machine, holds=["unit:it-other.service"]) == []
    assert has_saved(machine)


def test_idle_stop_is_killed_despite_its_own_limit(machine: UnitMachine) -> None:
    write_server(machine, POLL)
    machine.start_unit(f"{SERVER}\nTimeoutStopSec=infinity")
    (cause,) = stop(machine)
    assert cause.endswith("and was idle")


def test_kill_by_systemd_is_reported(machine: UnitMachine) -> None:
    write_server(machine, WRITE_FOREVER)
    machine.start_unit(f"{SERVER}\nTimeoutStopSec=1")
    assert stop(machine) == ["it.service had reached its TimeoutStopSec="]


def test_kill_by_a_stop_command_is_reported(machine: UnitMachine) -> None:
    write_server(machine, POLL)
    machine.start_unit(f"{SERVER}\nExecStop=/bin/kill -KILL $MAINPID")
    assert stop(machine) == ["its stop had sent SIGKILL to the main process of it.service"]


def test_kill_of_what_the_unit_leaves_is_reported(machine: UnitMachine) -> None:
    write_server(machine, "true")
    machine.start_unit(f"{SERVER}\nKillMode=process")
    assert stop(machine) == ["its stop had left processes"]


def test_cleanup_after_a_crash_is_no_kill(machine: UnitMachine) -> None:
    write_server(machine, "true")
    machine.start_unit(SERVER)
    machine.wait_until("test -e /run/ready")
    machine.run_shell("systemctl kill --signal=KILL --kill-whom=main it.service")
    machine.wait_for_state("it.service", "failed")
    assert stop(machine) == []
