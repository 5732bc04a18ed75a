"""Prints the manual page hacore(1), which has the help of every command."""

from collections.abc import Iterator

import click

from hacore import __version__
from hacore.admin.cli import main

WIDTH = 78
"""That of the help in a terminal of 80 columns."""

BEGINNING = rf""".TH HACORE 1 "" "hacore {__version__}"
.SH NAME
hacore \- keep services running when nodes of a cluster fail
.SH DESCRIPTION"""

END = """.SH FILES
.TP
.I /etc/hacore
This machine's configuration, certificates and passwords.
.TP
.I /var/lib/hacore
The state of the daemons, their traces, and the logs of services.
.SH SEE ALSO
.I /usr/share/doc/hacore/README.md"""


def format_commands(command: click.Command, name: str, parent: click.Context | None = None) -> Iterator[str]:
    """Yield the help of a command and of those below it, in roff."""
    ctx = click.Context(command, parent, name, terminal_width=WIDTH)
    if parent:
        yield f".SS {ctx.command_path}"
    escaped = ctx.get_help().replace("\\", r"\e").replace("-", r"\-").replace("'", r"\(aq").replace("`", r"\(ga")
    yield from (".nf", *(rf"\&{line}" for line in escaped.splitlines()), ".fi")
    if not parent:
        yield ".SH COMMANDS"
    if isinstance(command, click.Group):
        for inner_name in command.list_commands(ctx):
            if (inner := command.get_command(ctx, inner_name)) and not inner.hidden:
                yield from format_commands(inner, inner_name, ctx)


if __name__ == "__main__":
    print(BEGINNING, *format_commands(main, "hacore"), END, sep="\n")
