"""The processes of a node load neither the simulator nor the model checker, which has the rows of Proxmox VE HA."""

from pathlib import Path

from tests.support.processes import python_words, run_captured

LIST_MODULES = """
import sys
from contextlib import suppress
from hacore.admin.cli import main
from hacore.node.config.store_backends import STORE_ENGINES
from hacore.services.registry import SERVICE_TYPES

for words in (["daemon", "node", "n1", "--check"], *map(str.split, sys.argv[1:])):
    with suppress(SystemExit):  # each ends after its imports: there is no cluster
        main(words)
assert not SERVICE_TYPES.load_all()[1] + STORE_ENGINES.load_all()[1]
print(*sys.modules)
"""


def list_loaded_modules(directory: Path, *more_commands: str) -> set[str]:
    """Return the modules that the commands of a node, all drivers and ``more_commands`` load."""
    command = python_words(LIST_MODULES, *more_commands)
    result = run_captured(command, cwd=directory, input="", check=True)
    return set(result.stdout.splitlines()[-1].split())


def test_node_loads_no_tools(tmp_path: Path) -> None:
    modules = list_loaded_modules(tmp_path)
    assert {
        "hacore.node.runtime.supervisor",
        "hacore.core.daemons.crm",
        "hacore.core.daemons.lrm",
        "hacore.core.manager.round",
    } <= modules
    assert [name for name in modules if name.startswith(("hacore_lab.sim", "hacore_lab.cli", "model_check"))] == []


def test_command_of_the_lab_loads_it(tmp_path: Path) -> None:
    assert "hacore_lab.cli.protocol_commands" in list_loaded_modules(tmp_path, "protocol")
