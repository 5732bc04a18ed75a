"""The ``hacore`` command and its subcommands.

The module of a subcommand is imported when the subcommand is used or listed, so that `hacore` starts fast.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from hacore import __version__
from hacore.cli.suggestions import find_equivalent, suggest_command, suggest_usage
from hacore.errors import ArgumentError, HacoreError, UpdateIncompleteError

SECTIONS = {
    "Services": {
        "add": "service_commands:add",
        "set": "service_commands:change",
        "migrate": "service_commands:migrate",
        "relocate": "service_commands:relocate",
        "start": "service_commands:start",
        "restart": "service_commands:restart",
        "stop": "service_commands:stop",
        "remove": "service_commands:remove",
        "logs": "service_commands:logs",
        "config": "service_commands:config",
        "rules": "configuration_commands:rules",
        "replica": "node_commands:replica",
        "export": "configuration_commands:export",
        "apply": "configuration_commands:apply",
    },
    "Cluster": {
        "status": "status_commands:status",
        "web": "status_commands:web",
        "why": "history_commands:why",
        "history": "history_commands:history",
        "plan": "plan_commands:plan",
        "settings": "cluster_commands:settings",
        "timing": "cluster_commands:timing",
        "fencing": "cluster_commands:fencing",
        "disarm": "cluster_commands:disarm",
        "arm": "cluster_commands:arm",
        "shutdown": "cluster_commands:shutdown",
        "metrics": "status_commands:metrics",
        "notify": "node_commands:notify",
        "document": "configuration_commands:document",
    },
    "Nodes": {
        "create": "setup_commands:create",
        "join": "setup_commands:join",
        "init": "setup_commands:init",
        "member": "setup_commands:member",
        "node-maintenance": "cluster_commands:node_maintenance",
        "update": "setup_commands:update",
        "watchdog": "setup_commands:watchdog",
        "doctor": "status_commands:doctor",
    },
    "Try, test and verify": {
        "local": "local_commands:local",
        "sim": "sim_commands:sim",
        "trace": "sim_commands:trace",
        "protocol": "protocol_commands:protocol",
    },
}
"""The commands as `hacore --help` lists them, each with its location in this package, as ``module:name``."""

HIDDEN = {
    "completion": "completion:completion",
    "node": "node_commands:node",
    "relay": "node_commands:relay",
    "tables": "protocol_commands:tables",
}
"""Commands that are not listed. A shell runs `completion`, which the text above the list names. systemd runs `node` and
`relay`. `hacore protocol --help` names `tables`."""

COMMANDS = {name: place for section in (*SECTIONS.values(), HIDDEN) for name, place in section.items()}

LOCAL_DIRECTORY = Path("hacore-cluster")

HELP = """\b
Keeps services running when nodes of a Linux cluster fail.
DIR is the cluster's directory (default: $HACORE_DIR or /etc/hacore).
`hacore COMMAND --help` has examples. For the Tab key: `hacore completion -h`.
Exit codes: 0 done; 1 failed, for the reason printed; 2 usage error.
"""


class CliError(click.ClickException):
    """An error, shown in one line."""

    def show(self, file: Any = None) -> None:
        click.echo(f"hacore: {' '.join(self.message.split())}", file=file, err=file is None)


class UpdateCliError(CliError):
    """An update has started, but did not finish cleanly."""

    exit_code = 3


class LazyGroup(click.Group):
    """Imports the commands in :data:`COMMANDS` on demand, and shows an error for operators in one line."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module, _, name = COMMANDS[cmd_name].partition(":")
        command = getattr(import_module(f"hacore.cli.{module}"), name)
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        ctx.meta["words"] = args
        if args[0] not in COMMANDS and not ctx.resilient_parsing:
            ctx.fail(f"No such command '{args[0]}'; {suggest_command(ctx, args)}")
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands only: the usage line and the text above it already explain the options."""
        self.format_commands(ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, without blank lines, so that they fit on one screen."""
        for title, names in SECTIONS.items():
            commands = {name: self.get_command(ctx, name) for name in names}
            formatter.write_heading(title)
            with formatter.indentation():
                formatter.write_dl(
                    [(name, command.get_short_help_str(80)) for name, command in commands.items() if command]
                )

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except (click.UsageError, ArgumentError) as error:
            problem = error if isinstance(error, click.UsageError) else _to_usage_error(error, ctx.meta.get("command"))
            if isinstance(problem, click.BadOptionUsage) and problem.option_name == "--wait":
                raise click.UsageError("--wait requires a number of seconds, such as --wait 60") from None
            failed = problem.ctx
            if failed is None or failed is ctx or problem.message.startswith("Usage:"):  # advice or help is included
                raise problem from None
            advice = suggest_usage(problem, failed, ctx.meta["words"])
            raise click.UsageError(f"{problem.format_message()}\n\n{advice}".strip(), failed) from None
        except UpdateIncompleteError as error:
            raise UpdateCliError(str(error)) from None
        except (click.ClickException, HacoreError, OSError) as error:  # any other is a bug, and keeps its traceback
            text = error.format_message() if isinstance(error, click.ClickException) else str(error)
            if isinstance(error, OSError):
                if error.filename is None or isinstance(error, BrokenPipeError):
                    raise
                text = f"{error.filename}: {error.strerror}"
            advice = find_equivalent(ctx.meta["words"])
            raise CliError(f"{text}. Hint: {advice}" if advice else text) from error


def _to_usage_error(problem: ArgumentError, ctx: click.Context | None) -> click.UsageError:
    """Name the option or argument of the command, if the problem is a text that cannot be stored."""
    from hacore.drivers.stores.encoding import UnstorableValueError

    if ctx and isinstance(problem, UnstorableValueError) and problem.text:
        for parameter in ctx.command.params:
            if ascii(problem.text)[1:-1] in ascii(ctx.params.get(parameter.name or "")):
                return click.BadParameter(str(problem), ctx, parameter)
    return click.UsageError(str(problem), ctx)


def _find_default_directory() -> Path:
    """Return the directory of this machine's node; on other machines, that of `hacore local` if it exists."""
    from hacore.config.machine import SYSTEM_DIRECTORY

    return LOCAL_DIRECTORY if LOCAL_DIRECTORY.exists() and not SYSTEM_DIRECTORY.exists() else SYSTEM_DIRECTORY


@click.group(
    cls=LazyGroup,
    help=HELP,
    options_metavar="[--version] [--help] [-C DIR]",
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
)
@click.option(
    "-C",
    "--directory",
    type=click.Path(path_type=Path),
    default=_find_default_directory,
    envvar="HACORE_DIR",
    show_envvar=True,
    metavar="DIR",
    help="The cluster's directory.",
)
@click.version_option(__version__, message="hacore %(version)s", help="Show the version.")
@click.pass_context
def main(ctx: click.Context, directory: Path) -> None:
    is_default = ctx.get_parameter_source("directory") is ParameterSource.DEFAULT
    ctx.obj = LOCAL_DIRECTORY if is_default and ctx.invoked_subcommand == "local" else directory
