"""Queries to systemd: to a real one with injected faults, and to a stand-in that answers as it should not."""

import os
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import repeat
from pathlib import Path
from socketserver import BaseRequestHandler, UnixStreamServer

import msgspec
import pytest
from jeepney import DBusAddress, Message, Parser, new_error, new_method_return, new_signal

from hacore.linux import procfs
from hacore.linux.procfs import read_file
from hacore.services import systemd, systemd_bus
from hacore.services.execution import OperationThread
from tests.support.needs import needs
from tests.support.service_handle import ServiceHandle, fails, open_local
from tests.support.systemd_machine import MAX_WAIT_S, PYTHON, UNITS
from tests.system.services.unit_machine import SLEEP, UnitMachine

# ------------------------------------------------------------------------------------------------ with a real systemd

READ_STATE = """
import os, sys
from hacore.core.operations.driver import ServiceError
from hacore.services import systemd, systemd_bus
systemd.CALL_TIMEOUT_S = float(sys.argv[2])
os.setuid(int(sys.argv[1]))
try:
    print(systemd.read_units("unit:it", ["it.service"])[0].active_state)
except ServiceError as problem:
    print(problem)
"""
PROBE_DURING = """
import subprocess, sys
from pathlib import Path
from hacore_lab.testing import ServiceCalls
command = subprocess.Popen(sys.argv[1], shell=True)
while command.poll() is None:
    assert ServiceCalls(Path("/run/hacore"), "node1").probe("unit:it", {})
sys.exit(command.returncode)
"""
PRINT_UNITS = """
import sys, msgspec
from hacore.services import systemd
sys.stdout.buffer.write(msgspec.json.encode(systemd.read_units("unit:it", sys.argv[1:])))
"""
BUS_CONFIGURATION = """<busconfig>
<type>system</type> <listen>systemd:</listen> <auth>EXTERNAL</auth>
<policy context="default"><allow user="*"/><allow own="*"/><allow send_type="*"/><allow receive_type="*"/></policy>
</busconfig>"""
ROOT_ID, NOBODY_ID = 0, 65534


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    yield shared_machine
    shared_machine.remove_units()


def read_state(machine: UnitMachine, user_id: int = ROOT_ID, timeout_s: float = systemd.CALL_TIMEOUT_S) -> str:
    return machine.run(*PYTHON, "-c", READ_STATE, str(user_id), str(timeout_s)).stdout.strip()


def read_units(machine: UnitMachine, *names: str) -> list[systemd.UnitProperties]:
    output = machine.run(*PYTHON, "-c", PRINT_UNITS, *names).stdout
    return msgspec.json.decode(output, type=list[systemd.UnitProperties])


def test_systemd_has_each_property(machine: UnitMachine) -> None:
    """A wrong name would go unnoticed, because its property would just have the default."""
    script = """
from hacore.services import systemd, systemd_bus
with systemd_bus.open_bus("unit:it", 10) as bus:
    for kind in ("service", "socket", "timer", "mount"):
        print(*bus.read_unit(f"it.{kind}", systemd.UnitProperties.__struct_encode_fields__))
"""
    reported = machine.run(*PYTHON, "-c", script).stdout.split()
    assert {*reported} == {*systemd.UnitProperties.__struct_encode_fields__}


def test_each_property_is_found_when_all_others_are_skipped(machine: UnitMachine) -> None:
    machine.start_unit("Environment=A=größe B=\nExecStart=/bin/sh -c 'exec sleep 1000' Id ''")
    script = """
import jeepney
from hacore.services import systemd_bus
unit = jeepney.DBusAddress("/org/freedesktop/systemd1/unit/it_2eservice", "a.b", "org.freedesktop.DBus.Properties")
with systemd_bus.open_bus("unit:it", 10) as bus:
    answer = bus._ask(jeepney.new_method_call(unit, "GetAll", "s", ("",)))
for key, (_, value) in jeepney.Message.from_buffer(answer).body[0].items():
    print(key, systemd_bus._decode_properties(answer, [key]) == {key: value})
"""
    results = dict(map(str.split, machine.run(*PYTHON, "-c", script).stdout.splitlines()))
    assert "MainPID" in results
    assert {*results.values()} == {"True"}


def test_threads_get_their_own_answers_and_leave_no_connection(machine: UnitMachine) -> None:
    script = """
import os
from concurrent.futures import ThreadPoolExecutor
from hacore.services import systemd
names, files = [f"it{number}.service" for number in range(200)], os.listdir("/proc/self/fd")
with ThreadPoolExecutor(20) as threads:
    assert [*threads.map(lambda name: systemd.read_units(name, [name])[0].id, names)] == names
assert os.listdir("/proc/self/fd") == files
"""
    done = machine.run(*PYTHON, "-c", script, check=False)
    assert done.returncode == 0, done.stderr


def test_names_are_those_of_systemctl(machine: UnitMachine) -> None:
    machine.write_unit("it@.service", SLEEP)
    machine.write_unit("it.service", SLEEP)
    machine.run_shell(f"ln -s it.service {UNITS}/it-alias.service; systemctl daemon-reload")
    names = ("it-alias.service", r"it@a\x2db_c:d.service", "it@größe 1.service", "1-missing.service", "-.slice")
    for name, unit in zip(names, read_units(machine, *names), strict=True):
        shown = machine.run("systemctl", "show", "--property=Id,LoadState", "--", name).stdout
        assert shown == f"Id={unit.id}\nLoadState={unit.load_state}\n"


def test_template_is_an_error(machine: UnitMachine) -> None:
    machine.write_unit("it@.service", SLEEP)
    assert "systemd has rejected a query" in machine.run(*PYTHON, "-c", PRINT_UNITS, "it@.service", check=False).stderr


@pytest.mark.parametrize("command", ["daemon-reload", "daemon-reexec"])
def test_probes_succeed_while_systemd_reloads(machine: UnitMachine, command: str) -> None:
    machine.start_unit()
    repeated = f"for _ in $(seq 10); do systemctl {command}; sleep 0.1; done"
    done = machine.run(*PYTHON, "-c", PROBE_DURING, repeated, check=False)
    assert done.returncode == 0, done.stderr


def test_stopped_systemd_gives_an_error(machine: UnitMachine) -> None:
    machine.start_unit()
    pid = int(machine.init_pids()[0])
    os.kill(pid, signal.SIGSTOP)
    try:
        assert read_state(machine, timeout_s=0.5) == "unit:it: systemd has not answered within 0.5 s"
    finally:
        os.kill(pid, signal.SIGCONT)
    assert read_state(machine) == "active"


@needs("dbus-daemon")
def test_only_other_users_than_root_need_the_bus_daemon(machine: UnitMachine) -> None:
    service = machine.start_unit()
    assert read_state(machine, NOBODY_ID).startswith("unit:it: cannot ask systemd at /run/dbus/system_bus_socket")

    machine.write_file("/run/bus.conf", BUS_CONFIGURATION)
    machine.write_file(f"{UNITS}/dbus.socket", f"[Socket]\nListenStream={systemd_bus.SYSTEM_BUS_SOCKET}")
    machine.write_unit("dbus.service", "ExecStart=dbus-daemon --config-file=/run/bus.conf --nofork")
    machine.run_shell("systemctl start dbus.socket dbus.service")
    try:
        machine.wait_until("busctl status org.freedesktop.systemd1 > /dev/null")
        assert read_state(machine, NOBODY_ID) == "active"

        machine.run_shell("systemctl kill --signal STOP dbus.service")
        assert read_state(machine, NOBODY_ID, timeout_s=0.5) == "unit:it: systemd has not answered within 0.5 s"
        assert service.probe()
    finally:
        machine.run_shell("systemctl stop dbus.socket dbus.service")
    assert service.probe()
    service.stop()


# ---------------------------------------------------------------------------------------------------- with a stand-in

Answer = Callable[[Message], Iterator[bytes]]
"""Yields what the stand-in sends after a call. Then it closes the connection."""
SIGNAL = new_signal(DBusAddress("/", interface="org.freedesktop.systemd1.Manager"), "Reloading").serialise(1)


def describe_unit(call: Message, state: str = "inactive", without: str = "") -> bytes:
    properties = {
        "Id": ("s", "it.service"),
        "LoadState": ("s", "loaded"),
        "ActiveState": ("s", state),
        "Job": ("(uo)", (0, "/")),
    }
    properties.pop(without, None)
    return bytes(new_method_return(call, "a{sv}", (properties,)).serialise(1))


def answer_other_call(call: Message) -> Iterator[bytes]:
    call.header.serial += 1
    yield describe_unit(call)


@pytest.fixture
def unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServiceHandle:
    """A service on a machine whose systemd is :func:`serve`."""
    monkeypatch.setattr(os, "geteuid", lambda: ROOT_ID)
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    monkeypatch.setattr(systemd_bus, "PRIVATE_SOCKET", "private")
    monkeypatch.setattr(systemd, "RUNTIME_UNITS", tmp_path)
    return open_local(tmp_path, "unit:it")


@contextmanager
def serve(answer: Answer, verdict: bytes = b"OK 0\r\n") -> Iterator[None]:
    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(ConnectionError):
                self.request.recv(1024)
                self.request.sendall(verdict)
                for call in Parser().feed(self.request.recv(1024)):
                    for data in answer(call):
                        self.request.sendall(data)

    with UnixStreamServer(systemd_bus.PRIVATE_SOCKET, Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield
        finally:
            server.shutdown()


UNCLEAR_ANSWERS: dict[str, tuple[Answer, str]] = {
    "no state": (lambda call: iter([describe_unit(call, without="ActiveState")]), "does not report whether it.service"),
    "no job": (lambda call: iter([describe_unit(call, without="Job")]), "does not report whether it.service"),
    "error": (lambda call: iter([new_error(call, "org.example.Sorry").serialise(1)]), "rejected a query: .*Sorry"),
    "nothing": (lambda _: iter([]), "was closed|has not answered"),
    "cut off": (lambda call: iter([describe_unit(call)[:-1]]), "was closed|has not answered"),
    "other call": (answer_other_call, "was closed|has not answered"),
    "endless signals": (lambda _: repeat(SIGNAL), "has not answered"),
}


@pytest.mark.parametrize("case", UNCLEAR_ANSWERS)
def test_unclear_state_is_an_error(unit: ServiceHandle, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    answer, message = UNCLEAR_ANSWERS[case]
    if "has not answered" in message:
        monkeypatch.setattr(systemd, "CALL_TIMEOUT_S", 0.2)
    with serve(answer):
        for unclear in (unit.probe, unit.start, partial(unit, "stop", 0)):
            with fails(f"^unit:it: .*({message})"):
                unclear()


def test_failed_authentication_is_an_error(unit: ServiceHandle) -> None:
    with serve(lambda call: iter([describe_unit(call)]), b"REJECTED\r\n"), fails("the authentication has failed"):
        unit.probe()


def test_missing_systemd_is_an_error(unit: ServiceHandle, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "CALL_TIMEOUT_S", 0.2)
    with fails(r"^unit:it: cannot ask systemd at private: .*No such file"):
        unit.probe()
    monkeypatch.setattr(systemd, "RUNTIME_UNITS", Path("none"))
    with fails(r"^unit:it: this machine was not booted with systemd"):
        unit.probe()


def test_query_is_repeated_after_a_closed_connection(unit: ServiceHandle) -> None:
    lengths = iter([0, 20])
    with serve(lambda call: iter([SIGNAL, describe_unit(call, "active")[: next(lengths, None)]])):
        assert unit.probe()


def test_query_that_waits_for_its_turn_has_its_own_deadline(unit: ServiceHandle, tmp_path: Path) -> None:
    def ask(timeout_s: float) -> None:
        with systemd_bus.open_bus(unit.sid, timeout_s) as bus:
            bus.list_jobs()

    with socket.create_server(systemd_bus.PRIVATE_SOCKET, family=socket.AF_UNIX) as server:
        first = OperationThread(tmp_path, unit.sid, partial(ask, 3 * MAX_WAIT_S))
        first.start()
        with server.accept()[0]:
            with fails("has not answered within 0.1 s"):
                ask(0.1)
            assert first.is_alive()
            first.cancelled.set()
            first.join()


def test_query_can_be_cancelled(unit: ServiceHandle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "CALL_TIMEOUT_S", 3 * MAX_WAIT_S)
    with socket.create_server(systemd_bus.PRIVATE_SOCKET, family=socket.AF_UNIX) as server:
        probe = OperationThread(tmp_path, unit.sid, unit.probe)
        probe.start()
        with server.accept()[0] as connection:
            assert connection.recv(1024)
            probe.cancelled.set()
            connection.settimeout(MAX_WAIT_S)
            assert not connection.recv(1024), "the connection is closed"


@pytest.mark.parametrize("state", ["refreshing", "maintenance", "somewhat-active"])
def test_unknown_unit_state_is_not_down(unit: ServiceHandle, state: str) -> None:
    with serve(lambda call: iter([describe_unit(call, state)])):
        assert unit.probe()


def test_unreadable_control_groups_are_an_error(unit: ServiceHandle, monkeypatch: pytest.MonkeyPatch) -> None:
    """For example because /proc is mounted with hidepid."""
    with serve(lambda call: iter([describe_unit(call)])):
        assert not unit.probe()
        monkeypatch.setattr(procfs, "read_file", lambda path: None if path == "/proc/1/cgroup" else read_file(path))
        with fails(r"^unit:it: cannot read the control groups of processes"):
            unit.probe()
