"""Which watchdogs are trusted to reset the machine, and which one is chosen."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from hacore.node.watchdogs.watchdog_device import choose_default, distrust_reason, open_trusted
from hacore.node.watchdogs.watchdog_info import LOG_PATH, describe, find_watchdogs, read_reset_tests
from tests.support.machine_files import sysfs_files, write_machine_files

ITCO, I6300ESB, SOFTDOG = "iTCO_wdt", "i6300ESB timer", "Software Watchdog"
VIRTUAL = {"proc__cpuinfo": "flags\t\t: fpu hypervisor lahf_lm\n"}


def log_test(root: Path, identity: str, *waited_s: float, timeout_s: float = 10, **last: Any) -> None:
    """Append a test of an earlier boot to the log."""
    begin: dict[str, Any] = {"identity": identity, "boot_id": "an earlier one", "date": "2026-12-18"}
    begin |= {"timeout_s": timeout_s, "driver_timeout_s": timeout_s}
    entries = [begin, *({"waited_s": seconds} for seconds in waited_s), *([last] if last else [])]
    path = root / LOG_PATH
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as log:
        log.write("\n" + "".join(f"{json.dumps(entry)}\n" for entry in entries))


def machine_with(root: Path, *identities: str, **files: str) -> Path:
    for number, identity in enumerate(identities):
        write_machine_files(root, **sysfs_files(number, identity))
    return write_machine_files(root, **files)


def chosen_identity(root: Path) -> str | None:
    chosen = choose_default(find_watchdogs(root))
    return chosen.identity if chosen else None


def test_hardware_is_chosen_before_softdog(tmp_path: Path) -> None:
    assert chosen_identity(tmp_path) is None
    assert chosen_identity(machine_with(tmp_path, SOFTDOG)) == SOFTDOG
    assert chosen_identity(machine_with(tmp_path, SOFTDOG, ITCO, I6300ESB)) == ITCO


def test_watchdog_that_has_reset_the_machine_is_preferred(tmp_path: Path) -> None:
    machine = machine_with(tmp_path, ITCO, I6300ESB)
    log_test(machine, I6300ESB, 9.9, 10.1)
    assert chosen_identity(machine) == I6300ESB
    assert str(read_reset_tests(machine)[I6300ESB]) == "reset after 10.1 s on 2026-12-18"


def test_watchdog_that_has_failed_is_chosen_last_and_refused(tmp_path: Path) -> None:
    machine = machine_with(tmp_path, ITCO, SOFTDOG)
    log_test(machine, ITCO, 10.1)
    log_test(machine, ITCO, 30.0, end="not reset")
    assert chosen_identity(machine) == SOFTDOG
    with pytest.raises(OSError, match="no reset within 30 s on 2026-12-18; use another watchdog"):
        open_trusted(machine / "dev" / "watchdog0", 10.0)


def test_late_reset_is_a_failure(tmp_path: Path) -> None:
    machine = machine_with(tmp_path, I6300ESB)
    log_test(machine, I6300ESB, 11.2)
    assert not distrust_reason(describe(machine / "dev" / "watchdog0"))
    log_test(machine, I6300ESB, 19.2)
    assert "reset after 19.2 s on 2026-12-18, too late for a timeout of 10 s" in distrust_reason(
        describe(machine / "dev" / "watchdog0")
    )


def test_tests_without_a_result_change_nothing(tmp_path: Path) -> None:
    """They were interrupted, or the machine lost its power long before the timeout."""
    machine = machine_with(tmp_path, I6300ESB)
    log_test(machine, I6300ESB, 10.1)
    log_test(machine, I6300ESB, 3.0, end="interrupted")
    log_test(machine, I6300ESB, 3.0)
    assert read_reset_tests(machine)[I6300ESB].waited_s == 10.1


@pytest.mark.parametrize("damage", [b'{"waited_s": 99', b"\0\0\0\0", b"\xff[]\n3\nnull\n", b'{"identity": 7}\n'])
def test_damaged_log_lines_are_skipped(tmp_path: Path, damage: bytes) -> None:
    log_test(tmp_path, I6300ESB, 10.1)
    with (tmp_path / LOG_PATH).open("ab") as log:
        log.write(damage)
    log_test(tmp_path, ITCO, 9.6)
    assert {identity: test.waited_s for identity, test in read_reset_tests(tmp_path).items()} == {
        I6300ESB: 10.1,
        ITCO: 9.6,
    }


def test_itco_of_a_virtual_machine_must_be_tested(tmp_path: Path) -> None:
    machine = machine_with(tmp_path, ITCO, SOFTDOG, **VIRTUAL)
    assert chosen_identity(machine) == SOFTDOG
    assert "never resets them; add an i6300esb" in distrust_reason(describe(machine / "dev" / "watchdog0"))
    log_test(machine, ITCO, 9.6)
    assert chosen_identity(machine) == ITCO


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("soft_noboot=1 soft_margin=60 sec\n soft_reboot_cmd=<not set>", "soft_noboot=1"),
        ("soft_noboot=0 soft_margin=60 sec\n soft_reboot_cmd=reboot", "soft_reboot_cmd=reboot"),
        ("soft_noboot=0 soft_margin=60 sec\n soft_reboot_cmd=<not set>", ""),
    ],
)
def test_softdog_that_does_not_reset_is_refused(tmp_path: Path, options: str, message: str) -> None:
    earlier = "4,1,2,-;softdog: initialized. soft_noboot=1\n"
    machine = machine_with(tmp_path, SOFTDOG, dev__kmsg=f"{earlier}4,1,2,-;softdog: initialized. {options}\n")
    reason = distrust_reason(describe(machine / "dev" / "watchdog0"))
    assert message in reason
    assert bool(message) == bool(reason)


def test_ipmi_watchdog_without_an_action_is_refused(tmp_path: Path) -> None:
    parameters = "sys__module__ipmi_watchdog__parameters__"
    machine = write_machine_files(tmp_path, dev__watchdog="", **{f"{parameters}nowayout": "N\n"})
    for action, is_refused in {"reset": False, "power_cycle": False, "none": True}.items():
        write_machine_files(machine, **{f"{parameters}action": f"{action}\n"})
        assert ("action=none" in distrust_reason(describe(machine / "dev" / "watchdog"))) == is_refused
