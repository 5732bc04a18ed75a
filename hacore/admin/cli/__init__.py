"""The ``hacore`` command and its subcommands.

The module of a subcommand is imported only when the subcommand is used, so that `hacore` starts fast.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeAlias

import click
from click.core import ParameterSource

from hacore import __version__
from hacore.admin import import_without_gc
from hacore.admin.cli.terminal import filter_output
from hacore.core.errors import ArgumentError, HacoreError

Sections: TypeAlias = Mapping[str, Mapping[str, tuple[str, str]]]
"""Commands by the heading under which the help lists them. Those under "" are not listed.

Each has its location, as ``module:name``, and its line in the help. A module without a package is in this one.
"""

SECTIONS: Sections = {
    "Services": {
        "add": ("service_commands:add", "Put a service under management."),
        "set": ("service_commands:change", "Change the configuration of a service."),
        "remove": ("service_commands:remove", "Take a service out of management."),
        "start": ("service_commands:start", "Start a service."),
        "stop": ("service_commands:stop", "Stop a service."),
        "restart": ("service_commands:restart", "Restart a service on its node."),
        "move": ("control_commands:move", "Move a service to another node, live if possible."),
        "logs": ("service_commands:logs", "Show the output of a service."),
    },
    "Looking": {
        "status": ("status_commands:status", "Show what runs where, and what is wrong."),
        "why": ("history_commands:why", "Explain the state of a service or a node."),
        "history": ("history_commands:history", "List what has happened, and who changed what."),
        "plan": ("plan_commands:plan", "Preview what happens if nodes fail."),
        "drill": ("plan_commands:drill", "Rehearse a failover: run services on each standby."),
        "doctor": ("status_commands:doctor", "Check whether this machine is ready to be a node."),
        "web": ("status_commands:web", "Serve a live status page."),
    },
    "The configuration as a file": {
        "apply": ("configuration_commands:apply", "Make the configuration agree with a file."),
        "edit": ("configuration_commands:edit", "Change the configuration in an editor."),
        "export": ("configuration_commands:export", "Print services, rules and settings."),
        "import": ("configuration_commands:import_files", "Translate from Pacemaker or Proxmox VE HA."),
    },
    "Machines": {
        "node": (f"{__name__}:node", "Join, drain, update, fence or remove a node."),
        "cluster": (f"{__name__}:cluster", "Create, configure, pause, back up or restore the cluster."),
    },
    "Trying and verifying": {
        "local": ("hacore_lab.cli.local_commands:local", "Run a demo or a whole cluster on this machine."),
        "sim": ("hacore_lab.cli.sim_commands:sim", "Simulate clusters: scenarios and random faults."),
        "protocol": ("hacore_lab.cli.protocol_commands:protocol", "Draw, model-check and prove the protocol's tables."),
    },
    "": {"daemon": ("node_commands:daemon", "")},
}
NODE_SECTIONS: Sections = {
    "Maintenance": {
        "drain": ("control_commands:drain", "Move all services away from a node."),
        "update": ("update_commands:update", "Run a package update while services keep running."),
        "resume": ("control_commands:resume_node", "Let services return to a drained node."),
    },
    "Membership": {
        "join": ("setup_commands:join", "Make this machine a node or a witness of a cluster."),
        "invite": ("setup_commands:invite", "Print what a machine needs to join, without ssh."),
        "add": ("setup_commands:add", "Add or replace a node whose machine is set up already."),
        "remove": ("setup_commands:remove", "Remove a node or a witness, or shut out a stolen one."),
    },
    "Fencing": {
        "fence": ("cluster_commands:fence", "Switch a node off, or confirm that it is off."),
        "device": ("cluster_commands:device", "Add, test or remove a node's fence devices."),
        "watchdog": ("watchdog_commands:watchdog", "Show or test this machine's watchdogs."),
    },
    "Data": {
        "dismiss": ("service_commands:dismiss", "End a warning about a past event or a foreign mount."),
        "accept-loss": ("node_commands:accept_loss", "Continue with an outdated replica, and lose data."),
        "claim": ("node_commands:claim", "Record this node's replica as the only current one."),
    },
}
CLUSTER_SECTIONS: Sections = {
    "Setting up": {
        "create": ("setup_commands:create", "Create a cluster, with this machine as its first node."),
        "set": ("cluster_commands:set_settings", "Change the cluster's settings."),
        "rule": ("configuration_commands:rule", "Add or remove a rule for placement or start order."),
        "timing": ("timing_commands:timing", "Show what services survive, and the failover time."),
        "metrics": ("status_commands:metrics", "Print or serve metrics for Prometheus."),
        "notify": ("node_commands:notify", "Test notifications by mail, chat or webhook."),
    },
    "Maintenance": {
        "pause": ("control_commands:pause", "Leave all services alone, for work on the network."),
        "resume": ("control_commands:resume_cluster", "Manage the services again after a pause."),
        "certificates": ("certificate_commands:certificates", "Renew the certificates of all nodes."),
        "shutdown": ("cluster_commands:shutdown", "Stop all services until the next boot, as for a UPS."),
    },
    "Disasters": {
        "backup": ("recovery_commands:backup", "Save what is needed to rebuild the cluster."),
        "restore": ("recovery_commands:restore", "Rebuild the cluster from a backup, on empty machines."),
        "recover": ("recovery_commands:recover", "Continue on this machine after most others are lost."),
        "document": ("configuration_commands:document", "Show the store's contents, or repair a part."),
        "repair": ("configuration_commands:repair_store", "Make room in a full etcd, or repair pmxcfs."),
    },
}

SYNTHESISE = "hacore_lab.cli.shortest_timeouts:describe_minimum"
"""The function behind `cluster timing --synthesise`. It needs the model checker, so it is loaded like a command."""

LOCAL_DIRECTORY = Path("hacore-cluster")

HELP = """\b
Keeps services running when nodes fail. DIR: $HACORE_DIR, or /etc/hacore.
Tab key: eval "$(hacore --completion bash)", or with zsh or fish.
Exit codes: 0 done; 1 failed; 2 usage error.
"""


class CliUsageError(click.UsageError):
    """A usage error whose message fits the terminal. Examples and other indented lines are left as they are."""

    def format_message(self) -> str:
        from hacore.admin.cli.output import format_paragraph

        lines = f"Error: {self.message}".splitlines()  # click prints that word before the message
        return "\n".join(it if it.startswith(" ") else format_paragraph(it) for it in lines).removeprefix("Error: ")


class LazyGroup(click.Group):
    """Lists its commands by section, and imports them on demand."""

    def __init__(self, name: str, sections: Sections, **options: Any) -> None:
        super().__init__(name, **options)
        self.sections = sections
        self._known = {name: command for section in sections.values() for name, command in section.items()}

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._known)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._known:
            return None
        location, summary = self._known[cmd_name]
        module, _, name = location.partition(":")
        command = getattr(import_without_gc(module if "." in module else f"{__name__}.{module}"), name)
        assert isinstance(command, click.Command)
        command.name, command.short_help, command.hidden = cmd_name, summary, not summary
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        words = ctx.meta.setdefault("words", args)  # the whole command line, which the outermost group has set
        if args[0] not in self._known and not ctx.resilient_parsing:
            from hacore.admin.cli.suggestions import suggest_command

            raise CliUsageError(f"No such command '{args[0]}'; {suggest_command(ctx, words)}", ctx)
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands. The options are left out, because the usage line and the text already explain them."""
        width = max(map(len, self._known))
        for title in filter(None, self.sections):
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name, (_, text) in self.sections[title].items()])


class MainGroup(LazyGroup):
    """Suggests what to type instead of a wrong command line, and shows an error for operators in one line."""

    def main(self, *arguments: Any, **options: Any) -> Any:
        with filter_output():
            return super().main(*arguments, **options)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta["all words"] = list(args)
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            from hacore.admin.cli.json_output import JsonOutput, describe_error

            JsonOutput(ctx.meta["all words"]).finish(describe_error(error))
            raise

    def _invoke_and_answer(self, ctx: click.Context) -> None:
        """Run the command, and print the document of --json however it ends."""
        from hacore.admin.cli.json_output import JsonOutput, describe_error

        output = ctx.meta["json"] = JsonOutput(ctx.meta["all words"])
        try:
            super().invoke(ctx)
        except BaseException as problem:
            output.finish(describe_error(problem))
            raise
        output.finish(None)

    def invoke(self, ctx: click.Context) -> None:
        try:
            self._invoke_and_answer(ctx)
        except (click.UsageError, ArgumentError) as error:
            from hacore.admin.cli.suggestions import suggest_usage

            problem = (
                error if isinstance(error, click.UsageError) else click.UsageError(str(error), ctx.meta.get("command"))
            )
            failed = problem.ctx
            has_advice = isinstance(problem, CliUsageError) or problem.message.startswith("Usage:")
            if failed is None or failed is ctx or has_advice:
                raise problem from None
            advice = suggest_usage(problem, failed, ctx.meta["words"])
            raise CliUsageError(f"{problem.format_message()}\n\n{advice}".strip(), failed) from None
        except (click.ClickException, HacoreError, OSError) as error:  # any other is a bug, and keeps its traceback
            from hacore.admin.cli.json_output import describe_error
            from hacore.admin.cli.output import print_error
            from hacore.admin.cli.suggestions import find_equivalent

            if isinstance(error, BrokenPipeError):  # click ends silently, as after `| head`
                raise
            described = describe_error(error)
            assert described
            advice = find_equivalent(ctx.meta["words"])
            print_error(error, f"{described.message}. Hint: {advice}" if advice else described.message)
            sys.exit(described.exit_code)


def _find_default_directory() -> Path:
    """Return the directory of this machine's node; on other machines, that of `hacore local` if it exists."""
    from hacore.node.config.machine import SYSTEM_DIRECTORY

    with suppress(OSError):  # after `su`, the current directory may be closed to the user
        if not SYSTEM_DIRECTORY.exists() and LOCAL_DIRECTORY.exists():
            return LOCAL_DIRECTORY
    return SYSTEM_DIRECTORY


def _print_completion(ctx: click.Context, _: click.Parameter, shell: str | None) -> None:
    if shell and not ctx.resilient_parsing:
        from hacore.admin.cli.completion import format_script

        click.echo(format_script(ctx.command, shell))
        ctx.exit()


node = LazyGroup(
    "node",
    NODE_SECTIONS,
    help="Change one machine. `hacore status` lists the nodes; systemd runs `hacore daemon node` on each.",
)
cluster = LazyGroup("cluster", CLUSTER_SECTIONS, help="Act on the whole cluster. `hacore export` shows its settings.")


@click.group(
    cls=MainGroup,
    sections=SECTIONS,
    help=HELP,
    options_metavar="[--version] [--help] [-C DIR]",
    context_settings={"help_option_names": ["--help", "-h"], "max_content_width": 120},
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
@click.option(
    "--completion",
    "shell",
    type=click.Choice(("bash", "zsh", "fish")),
    is_eager=True,
    expose_value=False,
    callback=_print_completion,
    help="Print the script for the Tab key.",
)
@click.version_option(__version__, message="hacore %(version)s", help="Show the version.")
@click.pass_context
def main(ctx: click.Context, directory: Path) -> None:
    is_default = ctx.get_parameter_source("directory") is ParameterSource.DEFAULT
    ctx.obj = LOCAL_DIRECTORY if is_default and ctx.invoked_subcommand == "local" else directory
