"""The ``hacore`` command and its subcommands.

The module of a subcommand is imported only when the subcommand is used, so that `hacore` starts fast.
"""

from __future__ import annotations

from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

import click
from click.core import ParameterSource

from hacore import __version__
from hacore.admin import import_without_gc
from hacore.core.errors import ArgumentError, HacoreError, UpdateIncompleteError


class LazyCommand(NamedTuple):
    """A command whose module need not be imported to list it."""

    location: str
    """As ``module:name``. A module without a package is in this one."""
    summary: str = ""
    """Its line in `hacore --help`, which neighbours may share. It is also the default of its ``short_help``."""


_MOVE = "Move a service: live if possible; by stop and start."
_RUN = "Start or stop a service."
_ARM = "Release all watchdogs for work on the network; undo that."
_BACKUP = "Save the cluster in a file; rebuild it from that file."

SECTIONS = {
    "Services": {
        "add": LazyCommand("service_commands:add", "Put a service under management."),
        "set": LazyCommand("service_commands:change", "Change a service's configuration or requested state."),
        "migrate": LazyCommand("control_commands:migrate", _MOVE),
        "relocate": LazyCommand("control_commands:relocate", _MOVE),
        "start": LazyCommand("service_commands:start", _RUN),
        "stop": LazyCommand("service_commands:stop", _RUN),
        "restart": LazyCommand("service_commands:restart", "Restart a service on its node."),
        "dismiss": LazyCommand("service_commands:dismiss", "Declare that a mount or container belongs to no service."),
        "remove": LazyCommand("service_commands:remove", "Take a service out of management."),
        "logs": LazyCommand("service_commands:logs", "Show the output of a service."),
        "config": LazyCommand("service_commands:config", "Show the configuration of all services."),
        "rules": LazyCommand("configuration_commands:rules", "Show or change rules for placement and start order."),
        "replica": LazyCommand("node_commands:replica", "Continue with an outdated replica of replicated data."),
        "edit": LazyCommand("configuration_commands:edit", "Change the configuration in an editor."),
        "export": LazyCommand("configuration_commands:export", "Print the configuration as a file."),
        "apply": LazyCommand("configuration_commands:apply", "Make the configuration agree with a file."),
        "import": LazyCommand("configuration_commands:import_files", "Translate from Pacemaker or Proxmox VE HA."),
    },
    "Cluster": {
        "status": LazyCommand("status_commands:status", "Show master, nodes, services and warnings."),
        "web": LazyCommand("status_commands:web", "Serve a live status page."),
        "why": LazyCommand("history_commands:why", "Explain why a node was fenced or a service moved."),
        "history": LazyCommand("history_commands:history", "List decisions, and who changed what."),
        "plan": LazyCommand("plan_commands:plan", "Preview the effect of a change or failure (dry run)."),
        "drill": LazyCommand("plan_commands:drill", "Rehearse a failover: run services on each standby."),
        "settings": LazyCommand("cluster_commands:settings", "Show or change the cluster's settings."),
        "timing": LazyCommand("cluster_commands:timing", "Show timeouts and how long a failover takes."),
        "fencing": LazyCommand("cluster_commands:fencing", "Show or change fence devices; fence a node."),
        "disarm": LazyCommand("control_commands:disarm", _ARM),
        "arm": LazyCommand("control_commands:arm", _ARM),
        "shutdown": LazyCommand("cluster_commands:shutdown", "Stop all services until the next boot, as for a UPS."),
        "metrics": LazyCommand("status_commands:metrics", "Print or serve metrics for Prometheus."),
        "notify": LazyCommand("node_commands:notify", "Send notifications by mail, chat or webhook."),
        "document": LazyCommand(
            "configuration_commands:document", "Show documents as they are, and repair invalid parts."
        ),
    },
    "Nodes": {
        "create": LazyCommand("setup_commands:create", "Create a cluster, with this machine as its first node."),
        "join": LazyCommand("setup_commands:join", "Make this machine a node or a witness of a cluster."),
        "init": LazyCommand("setup_commands:init", "Write hacore.toml; make or renew certificates."),
        "member": LazyCommand("setup_commands:member", "Add nodes to the cluster, or remove them."),
        "node-maintenance": LazyCommand(
            "control_commands:node_maintenance", "Drain a node for maintenance, and return it to service."
        ),
        "update": LazyCommand("setup_commands:update", "Run a package update while services keep running."),
        "watchdog": LazyCommand("setup_commands:watchdog", "Show and test this machine's watchdogs."),
        "doctor": LazyCommand("status_commands:doctor", "Check whether this machine is ready to be a node."),
        "recover": LazyCommand("recovery_commands:recover", "Continue on this machine after most others are lost."),
        "backup": LazyCommand("recovery_commands:backup", _BACKUP),
        "restore": LazyCommand("recovery_commands:restore", _BACKUP),
    },
    "Try, test and verify": {
        "local": LazyCommand("hacore_lab.cli.local_commands:local", "Run a demo or a whole cluster on this machine."),
        "sim": LazyCommand("hacore_lab.cli.sim_commands:sim", "Simulate clusters: scenarios and random faults."),
        "trace": LazyCommand("hacore_lab.cli.sim_commands:trace", "Verify recorded traces against the protocol."),
        "protocol": LazyCommand(
            "hacore_lab.cli.protocol_commands:protocol", "Draw, model-check and prove the protocol's tables."
        ),
    },
}
"""The commands as `hacore --help` lists them."""

HIDDEN = {
    "completion": LazyCommand("completion:completion"),
    "node": LazyCommand("node_commands:node"),
    "relay": LazyCommand("node_commands:relay"),
    "takeover": LazyCommand("node_commands:takeover"),
    "tables": LazyCommand("hacore_lab.cli.protocol_commands:tables"),
}
"""Commands that are not listed. A shell runs `completion`, which the text above the list names. systemd runs `node`,
`relay` and `takeover`. `hacore protocol --help` names `tables`."""

SYNTHESISE = "hacore_lab.cli.shortest_timeouts:describe_minimum"
"""The function behind `hacore timing --synthesise`. It needs the model checker, so it is loaded like a command."""

COMMANDS = {name: command for section in (*SECTIONS.values(), HIDDEN) for name, command in section.items()}

LOCAL_DIRECTORY = Path("hacore-cluster")

HELP = """\b
Keeps services running when nodes fail. DIR: $HACORE_DIR, or /etc/hacore.
Tab key: `hacore completion -h`. Exit codes: 0 done; 1 failed; 2 usage error.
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
        module, _, name = COMMANDS[cmd_name].location.partition(":")
        command = getattr(import_without_gc(module if "." in module else f"{__name__}.{module}"), name)
        assert isinstance(command, click.Command)
        command.short_help = command.short_help or COMMANDS[cmd_name].summary
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        ctx.meta["words"] = args
        if args[0] not in COMMANDS and not ctx.resilient_parsing:
            from hacore.admin.cli.suggestions import suggest_command

            ctx.fail(f"No such command '{args[0]}'; {suggest_command(ctx, args)}")
        return super().resolve_command(ctx, args)

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the text without a blank line before it."""
        formatter.write_text(HELP)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, without blank lines, so that they fit on one screen.

        The options are left out, because the usage line and the text above it already explain them.
        """
        for title, commands in SECTIONS.items():
            formatter.write_heading(title)
            with formatter.indentation():
                lines = groupby(commands, lambda name: COMMANDS[name].summary)
                formatter.write_dl([(", ".join(names), summary) for summary, names in lines])

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except (click.UsageError, ArgumentError) as error:
            from hacore.admin.cli.suggestions import suggest_usage

            problem = (
                error if isinstance(error, click.UsageError) else click.UsageError(str(error), ctx.meta.get("command"))
            )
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
            from hacore.admin.cli.suggestions import find_equivalent

            text = error.format_message() if isinstance(error, click.ClickException) else str(error)
            if isinstance(error, OSError):
                if error.filename is None or isinstance(error, BrokenPipeError):
                    raise
                text = f"{error.filename}: {error.strerror}"
            advice = find_equivalent(ctx.meta["words"])
            raise CliError(f"{text}. Hint: {advice}" if advice else text) from error


def _find_default_directory() -> Path:
    """Return the directory of this machine's node; on other machines, that of `hacore local` if it exists."""
    from hacore.node.config.machine import SYSTEM_DIRECTORY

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
