"""The scope of hacore, in numbers. A commit that raises one says which issue needs it; a lower one is always welcome.

Limits on files or words only change how things are written. These numbers are what users must learn.
"""

from collections.abc import Iterator
from inspect import isroutine

import click

from hacore.admin.api.cluster_settings import SETTINGS
from hacore.admin.cli import SECTIONS, main
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.findings.codes import WarningCode
from hacore.core.operations import driver
from hacore.core.operations.driver import ServiceDriver

SCOPE = {
    "commands": 60,
    "options": 334,
    "settings of a service": 14,
    "settings of the cluster, with its timing": 20,
    "codes": 130,
    "methods that a driver must have": 6,
    "methods of all drivers": 26,
}


def list_commands(command: click.Command) -> Iterator[click.Command]:
    """Yield a command and all below it, including groups and hidden commands."""
    yield command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand
            yield from list_commands(subcommand)


def list_driver_methods() -> set[str]:
    """Return the methods of the drivers' interface and of all its capabilities."""
    capabilities = [it for it in ServiceDriver.__subclasses__() if it.__module__ == driver.__name__]
    members = (member for interface in (ServiceDriver, *capabilities) for member in vars(interface).items())
    return {name for name, value in members if isroutine(value) and not name.startswith("_")}


def test_scope_changes_only_on_purpose() -> None:
    commands = list(list_commands(main))
    assert {
        "commands": len([command for command in commands if not isinstance(command, click.Group)]),
        "options": len([it for command in commands for it in command.params if isinstance(it, click.Option)]),
        "settings of a service": len(SERVICE_SETTINGS),
        "settings of the cluster, with its timing": len(SETTINGS),
        "codes": len(WarningCode),
        "methods that a driver must have": len(ServiceDriver.__abstractmethods__),
        "methods of all drivers": len(list_driver_methods()),
    } == SCOPE


def test_commands_stay_few() -> None:
    assert len([name for title, section in SECTIONS.items() if title for name in section]) <= 24
    assert len([command for command in list_commands(main) if not isinstance(command, click.Group)]) <= 60


def test_settings_stay_few() -> None:
    assert len(SERVICE_SETTINGS) + len(SETTINGS) <= 35
