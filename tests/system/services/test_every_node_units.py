"""How a node judges a unit of ``every_node``, with a real systemd."""

from collections.abc import Iterator

import pytest

from hacore.services.systemd import name_mount_unit
from tests.support.systemd_machine import PYTHON
from tests.system.services.unit_machine import SLEEP, UnitMachine

CHECK = """
import sys
from hacore.core.documents.rules import CheckOfNode
from hacore.services.unit.every_node import run_node_check
result = run_node_check(CheckOfNode(sys.argv[1], unit="it.service"), {})
print(result.outcome, result.reason)
"""


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    yield shared_machine
    shared_machine.remove_units()


def check(machine: UnitMachine, command: str = "") -> str:
    return machine.run(*PYTHON, "-c", CHECK, command).stdout.strip()


def test_unit_passes_only_while_it_is_active(machine: UnitMachine) -> None:
    assert check(machine) == "stopped it.service is not installed"
    machine.write_unit("it.service", SLEEP)
    assert check(machine, "true") == "stopped it.service is stopped"
    machine.run_shell("systemctl start it")
    assert check(machine) == "passed"
    assert check(machine, "false").startswith("failed")
    machine.run_shell("systemctl kill --signal KILL it")
    machine.wait_for_state("it", "failed")
    assert check(machine).startswith("stopped it.service has failed: ")
    assert not machine.has_process("/bin/sleep 1000"), "hacore only watches"


@pytest.mark.parametrize("directory", ["/", "/srv/my-data", "/.hidden/a b", "/srv/größe", "/srv//a@b\\c/"])
def test_mount_has_the_name_that_systemd_requires(machine: UnitMachine, directory: str) -> None:
    escaped = machine.run("systemd-escape", "--path", "--suffix=mount", directory).stdout.strip()
    assert name_mount_unit(directory) == escaped
