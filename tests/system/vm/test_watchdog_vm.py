"""Watchdogs on a real kernel with real drivers: what resets the machine, and what does not. ``make test-vm``.

Times are the machine's own (see tests/system/vm/virtual_machine.py), which it reports every 0.1 or 0.2 s.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hacore.core.protocol.durations import Timing, guarded_round_s
from hacore.node.watchdogs.watchdog_info import DRIVERS, MAX_LATENESS, IdentitySource
from tests.system.vm.guest import MODULES, TIMING
from tests.system.vm.image import needs_qemu, write_initramfs
from tests.system.vm.virtual_machine import VirtualMachine, run_machine

T = Timing(**TIMING)
SLACK_S = 1.0
each_node_driver = pytest.mark.parametrize("driver", ["i6300esb", "softdog"])
"""Whole nodes run with these; the multiplexer alone runs with all drivers."""
IDENTITIES = {driver.module: identity for identity, driver in DRIVERS.items()}
USABLE_DRIVERS = [driver.module for driver in DRIVERS.values() if driver.shows_facts_in != IdentitySource.NONE]

pytestmark = [pytest.mark.vm, pytest.mark.timeout(3600), needs_qemu, pytest.mark.once]


class SavedMachines:
    """Machines saved at a point from which several tests continue."""

    def __init__(self, directory: Path) -> None:
        self._directory, self._image = directory, directory / "initramfs"
        self.saved_runs: dict[str, VirtualMachine] = {}

    def ensure_booted(self) -> VirtualMachine:
        """Boot a machine without a watchdog driver and save it, unless that was done, and return its events."""
        if "booted" not in self.saved_runs:
            write_initramfs(self._image)
            with run_machine(self._image, self._directory / "booted") as vm:
                print(f"\nbooted after {vm.wait_for('booted').at_s} s")
                vm.save()
            self.saved_runs["booted"] = vm
        return self.saved_runs["booted"]

    def ensure_serving(self, driver: str) -> VirtualMachine:
        """Save a machine whose service runs and whose watchdog is fed, unless that was done, and return its events."""
        if driver not in self.saved_runs:
            with self.resume("booted", f"load-driver {driver}", "hacore node watchdog", "start-node") as vm:
                vm.expect("ready", "active")
                vm.save()
                shutil.copy(self._directory / "running", self._directory / driver)
            self.saved_runs[driver] = vm
        return self.saved_runs[driver]

    @contextmanager
    def resume(self, name: str, *actions: str, reboots: bool = False, tco: bool = True) -> Iterator[VirtualMachine]:
        """Resume a copy of a saved machine, and send it actions of tests/system/vm/guest.py."""
        _ = self.ensure_booted() if name == "booted" else self.ensure_serving(name)
        disk = self._directory / "running"
        shutil.copy(self._directory / name, disk)
        with run_machine(self._image, disk, from_snapshot=True, reboots=reboots, tco=tco) as vm:
            vm.send(*actions)
            yield vm


@pytest.fixture(scope="session")
def machines(tmp_path_factory: pytest.TempPathFactory) -> SavedMachines:
    return SavedMachines(tmp_path_factory.mktemp("machines"))


def await_shutdown(vm: VirtualMachine) -> object:
    """Return QEMU's reason for the end of the machine."""
    return json.loads(vm.read("SHUTDOWN"))["reason"]


def reset_after_s(vm: VirtualMachine) -> float:
    """Return how long after the fault the machine was reset."""
    fault, reset = vm.wait_for("signalled"), vm.wait_for("SHUTDOWN")
    assert json.loads(reset.detail)["reason"] == "guest-reset", vm.format_events()
    print(f"reset after {reset.at_s - fault.at_s:.1f} s")
    return reset.at_s - fault.at_s


def waited_s(vm: VirtualMachine) -> float:
    """Return how long the machine has waited until it was reset, as it reported last."""
    assert await_shutdown(vm) == "guest-reset", vm.format_events()
    vm.wait_for("GONE")  # the guest's last lines may arrive after QEMU's event
    return float([event.detail for event in vm.events if event.name == "waited"][-1])


# -------------------------------------------------------------------------------------------------- drivers as such


@pytest.mark.parametrize("driver", MODULES)
def test_driver_behaves_as_its_table_says(machines: SavedMachines, driver: str) -> None:
    expected, timeout_s = DRIVERS[IDENTITIES[driver]], 10
    with machines.resume("booted", f"load-driver {driver}", f"open-only {timeout_s}") as vm:
        if not expected.is_armed_by_opening:
            vm.wait_for("survived")
            return
        after_s = waited_s(vm)
        print(f"{driver}: reset {after_s} s after its timeout was set to {timeout_s} s")
        shortest_s = (expected.timeouts_to_reset - 1) * timeout_s
        assert shortest_s < after_s < expected.timeouts_to_reset * timeout_s * MAX_LATENESS


# ------------------------------------------------------------------------------------------------ the multiplexer


@pytest.mark.parametrize("driver", USABLE_DRIVERS)
@pytest.mark.parametrize("fault", ["kill", "stop", "pause", "pause-and-kill"])
def test_every_driver_resets_within_the_bound(machines: SavedMachines, driver: str, fault: str) -> None:
    """After a pause between reading the clock and feeding, the bound is ``reset_s`` after the deadline."""
    trust = f"log-passed-test {IDENTITIES[driver]}"
    with machines.resume("booted", trust, f"load-driver {driver}", f"run-multiplexer {fault}") as vm:
        vm.expect("opened", "Accepted(deadline_s=0.0)")
        if refusal := {"kill": "left it armed", "stop": "another hacore process has it open"}.get(fault):
            assert refusal in vm.read("test"), "it must not be disarmed under another name"
        after_s = waited_s(vm)
        if fault.startswith("pause"):  # the shortest timeout follows a late feeding
            least_s, bound_s = 0.0, T.reset_s
        else:
            least_s, bound_s = T.hardware_s - SLACK_S, T.hardware_s * MAX_LATENESS
        print(f"{driver}, {fault}: reset after {after_s} s, of at most {bound_s} s")
        assert least_s < after_s < bound_s


@pytest.mark.parametrize("driver", USABLE_DRIVERS)
def test_every_driver_changes_its_timeout_while_it_runs(machines: SavedMachines, driver: str) -> None:
    """The long timeout outlasts a pause, and the ordinary one resets the machine after a deadline."""
    trust = f"log-passed-test {IDENTITIES[driver]}"
    with machines.resume("booted", trust, f"load-driver {driver}", "outlast-pause") as vm:
        vm.expect("continued", "Accepted(deadline_s=0.0)")
        after_s = waited_s(vm)
        print(f"{driver}: reset {after_s} s after the deadline")
        assert 0 < after_s < T.hardware_s * MAX_LATENESS


@pytest.mark.parametrize(
    ("driver", "options", "says"),
    [
        ("ib700wdt", "nowayout=1", "the kernel does not show whether"),
        ("i6300esb", "nowayout=1", "it has nowayout set"),
        ("ipmi_watchdog", "nowayout=1", "it has nowayout set"),
        ("softdog", "soft_noboot=1", "soft_noboot=1"),
        ("iTCO_wdt", "", "of some virtual machines never resets them"),
    ],
)
@pytest.mark.search
def test_unreliable_watchdog_is_refused(machines: SavedMachines, driver: str, options: str, says: str) -> None:
    """Neither the multiplexer nor a test, under any name, arms a watchdog that could then not be disarmed."""
    status, test = "hacore node watchdog", "hacore node watchdog /dev/watchdog --test"
    with machines.resume("booted", f"load-driver {driver} {options}", status, test, "survive") as vm:
        assert says in vm.read()
        vm.wait_for("survived")


@pytest.mark.search
def test_watchdog_that_never_resets_is_found_by_its_test(machines: SavedMachines) -> None:
    """iTCO_wdt on QEMU 7.2: `auto` takes softdog instead."""
    drivers, test = ("load-driver iTCO_wdt", "load-driver softdog"), "hacore node watchdog /dev/watchdog0 --reset --yes"
    actions = (*drivers, test, "hacore node watchdog", "run-multiplexer kill")
    with machines.resume("booted", *actions, tco=False) as vm:
        assert "it has not reset this machine" in vm.read()
        status = vm.read()
        assert re.search(r"iTCO_wdt[ |]+last test +no reset within \d+ s on \d{4}-", status)
        assert "softdog, because there is no other that can be trusted" in status
        assert waited_s(vm) < T.hardware_s * MAX_LATENESS


@pytest.mark.search
def test_reset_is_on_record_after_the_next_boot(machines: SavedMachines) -> None:
    drivers, test = ("load-driver softdog", "load-driver iTCO_wdt"), "hacore node watchdog /dev/watchdog1 --reset --yes"
    with machines.resume("booted", *drivers, test, reboots=True) as vm:
        vm.wait_for("booted")
        vm.send(*drivers, "hacore node watchdog")
        status = vm.read()
        print(status)
        assert re.search(r"iTCO_wdt[ |]+last test +reset after [56]\.\d s on \d{4}-", status)
        assert "hacore uses /dev/watchdog1: the first that was seen to reset this machine" in status


# --------------------------------------------------------------------------------------------------- whole nodes


@each_node_driver
@pytest.mark.parametrize("fault", ["send-signal SIGKILL node alpha", "send-signal SIGSTOP daemon watchdog"])
@pytest.mark.search
def test_reset_without_a_running_multiplexer(machines: SavedMachines, driver: str, fault: str) -> None:
    """With the node's main process, the kernel kills all daemons."""
    with machines.resume(driver, fault) as vm:
        after_s = reset_after_s(vm)
        assert T.hardware_s - T.feed_s - SLACK_S < after_s < T.hardware_s + SLACK_S
        assert vm.has_event("WATCHDOG") == (driver == "i6300esb")


@each_node_driver
def test_killed_multiplexer_is_replaced_on_a_real_driver(machines: SavedMachines, driver: str) -> None:
    """The service keeps running, and the new multiplexer can disarm the watchdog."""
    with machines.resume(driver, "kill-multiplexer", "end-in-order") as vm:
        vm.deaths.expect()
        vm.expect("replaced", "active, started 1 times")
        vm.expect("ended", "0")
        vm.expect("after", "inactive")
        vm.expect("survived", "inactive")


@each_node_driver
def test_reset_after_an_expired_deadline(machines: SavedMachines, driver: str) -> None:
    """The deadline of the stopped LRM passes, and the multiplexer stops feeding the watchdog."""
    with machines.resume(driver, "send-signal SIGSTOP daemon lrm") as vm:
        after_s = reset_after_s(vm)
        least_s = T.watchdog_s - guarded_round_s(T) + T.hardware_s - T.feed_s
        assert least_s - SLACK_S < after_s < T.watchdog_s + T.reset_s + SLACK_S


@each_node_driver
def test_orderly_shutdown_does_not_reset(machines: SavedMachines, driver: str) -> None:
    with machines.resume(driver, "end-in-order") as vm:
        vm.expect("ended", "0")
        vm.expect("after", "inactive")
        tested = json.loads(vm.read("test").replace(" | ", ""))
        print(tested)
        assert (tested["timeout_s"], tested["disarmed"]) == (T.hardware_s, True)
        vm.expect("survived", "inactive")
        assert await_shutdown(vm) == "guest-shutdown"


@pytest.mark.search
def test_setting_the_clock_changes_nothing(machines: SavedMachines) -> None:
    with machines.resume("softdog", "set-clock") as vm:
        assert [vm.read("set") for _ in range(2)] == ["active, started 1 times"] * 2
        assert await_shutdown(vm) == "guest-shutdown"


@each_node_driver
@pytest.mark.search
def test_watchdog_status(machines: SavedMachines, driver: str) -> None:
    story = {moment.name: moment.detail for moment in machines.ensure_serving(driver).events}
    assert "hacore uses /dev/watchdog0" in story["output"]
    assert ("WARNING: softdog" in story["output"]) == (driver == "softdog")


@pytest.mark.search
def test_machine_without_a_watchdog_names_the_modules(machines: SavedMachines) -> None:
    (booted,) = [event.detail for event in machines.ensure_booted().events if event.name == "booted"]
    assert "modprobe i6300esb or iTCO_wdt or ipmi_watchdog or softdog" in booted


@pytest.mark.search
def test_hardware_watchdog_resets_after_a_kernel_panic(machines: SavedMachines) -> None:
    with machines.resume("i6300esb", "panic") as vm:
        vm.wait_for("panicking")
        assert await_shutdown(vm) == "guest-reset"
        assert vm.has_event("WATCHDOG")


def test_kernel_with_softdog_reboots_after_a_panic(machines: SavedMachines) -> None:
    """Otherwise a second watchdog, with twice the timeout, resets the machine."""
    with machines.resume("softdog", "panic") as vm:
        vm.wait_for("panicking")
        vm.wait_for("SHUTDOWN")
        assert not vm.has_event("WATCHDOG"), vm.format_events()
