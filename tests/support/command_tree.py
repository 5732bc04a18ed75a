"""The commands that the command line has."""

import click


def list_commands(group: click.Group, *parents: str) -> list[tuple[str, ...]]:
    """Return all commands, including those of groups."""
    context = click.Context(group)
    found: list[tuple[str, ...]] = []
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        found.append((*parents, name))
        if isinstance(command, click.Group):
            found += list_commands(command, *parents, name)
    return found
