"""The commands that add, change, stop and remove services, and show their output."""

from __future__ import annotations

import re
import shlex
import sys
from contextlib import suppress
from typing import Any, Literal

import click
from msgspec.structs import asdict

from hacore.admin.api.file_words import NEEDS, NEEDS_HELP, NODE_RULES, OWN_RULES, STATE_MEANINGS, STORED_STATES
from hacore.admin.api.setting_text import SettingText
from hacore.admin.api.write_path import Applied
from hacore.admin.cli.api_calls import Wait, open_cluster
from hacore.admin.cli.completion import Service, complete_node, complete_service
from hacore.admin.cli.corrected_command import advise_corrected_command
from hacore.admin.cli.json_output import is_json, without_json
from hacore.admin.cli.options import (
    AllowDiskRemoval,
    Directory,
    DryRun,
    Restart,
    as_type,
    flag,
    health_options,
    seconds,
    seconds_option,
)
from hacore.admin.cli.output import format_paragraph, print_answer, print_lines, print_warning
from hacore.admin.cli.parameters import Decorator, Function, argument, command, from_signature, option
from hacore.admin.cli.plan_commands import (
    ConfigurationChange,
    describe_change,
    format_differences,
    format_plan,
    report_change,
)
from hacore.admin.cli.results import Change
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.setting_fields import SettingField


def _parse_settings(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> dict[str, Any] | None:
    """Split each ``KEY=VALUE``. An empty value becomes None."""
    settings: dict[str, Any] = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or "" in key.split("."):
            raise click.BadParameter(f"'{text}' is not KEY=VALUE, such as agent=heartbeat:IPaddr2")
        if re.fullmatch(r"(?!environment\.|parameters\.)([^.]+\.)?\w+_timeout_s", key):
            raise click.BadParameter(f"write {key.removesuffix('_s')}, with a unit, such as 30s")
        settings.pop(key, None)  # settings are applied in order
        settings[key] = SettingText(value) or None
    return settings or None


def _make_option(declared: SettingField) -> Decorator:
    """Return the option for a setting of services. Its value is None unless it is given."""
    setting = declared.setting
    flag = declared.key.replace("_", "-")
    if declared.type is bool:
        default = "yes" if declared.default else "no"
        return click.option(f"--{flag}/--no-{flag}", default=None, help=f"{setting.help} Default: {default}.")
    text = f"{setting.help} Default: {declared.show(declared.default)}." if declared.default else setting.help
    if declared.is_duration:
        return seconds_option(f"--{flag}", declared.name, help=text)
    if choices := list(STORED_STATES if declared.name == "state" else setting.choices):
        return click.option(f"--{flag}", type=click.Choice(choices), help=text)
    kind: Any = declared.type
    if setting.minimum is not None:
        kind = click.IntRange(int(setting.minimum)) if declared.type is int else click.FloatRange(setting.minimum)
    return click.option(f"--{flag}", type=kind, metavar=setting.metavar, help=text)


def split_names(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> list[str] | None:
    """Return the names in the values of a repeatable option; None if it is not given."""
    return ",".join(texts).replace(",", " ").split() if texts else None


def _drop_empty(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> list[str] | None:
    """Return the values of a repeatable option, which "" clears; None if it is not given."""
    return [*filter(None, texts)] if texts else None


def rule_option(key: str, text: str = "", callback: Function = split_names) -> Decorator:
    """Return the option for one of OWN_RULES. ``text`` replaces its help."""
    return click.option(
        f"--{key.replace('_', '-')}",
        multiple=True,
        metavar="NODE,..." if key in NODE_RULES else "SERVICE,...",
        callback=callback,
        shell_complete=complete_node if key in NODE_RULES else complete_service,
        help=text or OWN_RULES[key],
    )


_OPTIONS: tuple[Decorator, ...] = (
    click.option("--command", metavar="TEXT", help="Shell command to run (proc services only)."),
    click.option("--user", metavar="NAME", help="The user who runs it (proc services only). Default: root."),
    click.option(
        "--ip",
        "ips",
        multiple=True,
        metavar="ADDRESS/PREFIX",
        callback=_drop_empty,
        help='An address that moves with it. Repeat the option for each; "" removes all.',
    ),
    click.option(
        "--disk",
        "disks",
        multiple=True,
        metavar="DEVICE:/DIR",
        callback=_drop_empty,
        help='A shared disk that moves with it. Repeat the option for each; "" removes all.',
    ),
    click.option(
        "--ip-last/--no-ip-last",
        default=None,
        help="Add its addresses only after its start, as a file server needs. Default: no.",
    ),
    click.option(f"--{NEEDS}", multiple=True, metavar="NAME,...", callback=split_names, help=NEEDS_HELP),
    *map(rule_option, OWN_RULES),
    click.option(
        "--members",
        metavar="SERVICE,...",
        callback=lambda _, __, text: text and [member.strip() for member in text.split(",")],
        help="All members, in start order (groups only).",
    ),
    click.option(
        "--holds",
        multiple=True,
        metavar="KIND:NAME",
        callback=_drop_empty,
        help="A container:NAME, guest:NAME, mount:/DIR, vg:NAME, pool:NAME or address:IP that its commands create, and "
        'whose end a stop awaits; or "nothing". Repeat the option for each, because it replaces the earlier ones; '
        '"" removes all.',
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="KEY=VALUE",
        callback=_parse_settings,
        help="Type-specific setting; may be repeated. KEY= restores the default.",
    ),
    click.option(
        "--secret",
        "secrets",
        multiple=True,
        metavar="KEY=FILE",
        callback=lambda _, __, texts: dict(text.partition("=")[::2] for text in texts) or None,
        help="Variable or parameter that each node reads from FILE.",
    ),
    *map(_make_option, SERVICE_SETTINGS.values()),
    seconds_option("--stop-timeout", "stop_timeout_s", help="Time to stop before the service is killed."),
    health_options,
    flag("--no-healthcheck", help="Remove the health check."),
    click.option("--health-member", metavar="NAME", help="Apply the health options to this member (groups only)."),
)


def service_options(function: Function) -> Function:
    """Add the options that configure a service. Options that are not given are None."""
    for declare in reversed(_OPTIONS):
        function = declare(function)
    return function


def given(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that were given, as keyword arguments for the API."""
    options["state"] = STORED_STATES.get(options["state"])
    health, member = options.pop("health"), options.pop("health_member")
    if options.pop("no_healthcheck"):
        if health:
            raise click.UsageError("--no-healthcheck excludes the options that set a health check")
        health = {}
    if member and health is None:
        raise click.UsageError("--health-member requires another health option, such as --health-tcp")
    options |= {"member_health": {member.rpartition(":")[2]: health}} if member else {"health": health}
    return {name: value for name, value in options.items() if value is not None}


STATES_HELP = "\n\b\n" + "".join(f"  {state:10} {meaning}\n" for state, meaning in STATE_MEANINGS.items())

ADD_HELP = f"""Put a service under management, start it, and wait until it runs.

\b
Examples:
  hacore add unit:nginx --health-http http://127.0.0.1/
  hacore add proc:app --command "exec /srv/app/run" --user app \\
      --requires unit:postgresql --stop-timeout 30s
  hacore add unit:mariadb --ip 192.0.2.8/24 \\
      --disk /dev/disk/by-label/db:/var/lib/mysql
  hacore add ip:web --ip 192.0.2.7/24
  hacore add ocf:ip --set agent=heartbeat:IPaddr2 \\
      --set parameters.ip=192.0.2.7
  hacore add group:shop --members unit:redis,proc:app \\
      --set app.command="exec ./app"
  hacore add vm:100 --node pve1 --stop-timeout 5min

NODE is where the service runs now, or where hacore starts it; without --node, hacore chooses one. If the service
already runs on another node, it is not added, because it would run twice. If it already runs on NODE, it keeps running
as it is until `hacore restart`.

SERVICE is TYPE:NAME. Below each type are its settings, for --set KEY=VALUE. A proc needs --command, a group needs
--members, and an ocf needs agent.

\b
{{types}}

A VALUE has the type of its KEY: text stays as you type it, and a list is given in JSON. Other users of this machine can
read command lines, so pass passwords as --secret KEY=FILE: FILE contains only the password, and must exist on every
node. KEY is environment.NAME or parameters.NAME.

The addresses of --ip start first, then the disks of --disk, then the service; only drbd precedes them. A service that
already runs without its disk is restarted.

The requested states:
{STATES_HELP}"""

SET_HELP = f"""Change the configuration of a service. Options that are not given keep their values.

\b
Examples:
  hacore set proc:web --prefer node1,node2 --requires unit:db
  hacore set proc:web --prefer ""         remove that rule
  hacore set proc:web --command "exec ./web --port 8000" --restart now
  hacore set unit:nginx --ip 192.0.2.7/24 --ip 2001:db8::7/64
  hacore set ocf:db --set parameters.pgport=5433 --set start_timeout=2min
  hacore set group:shop --health-member db --health-command pg_isready

Timeouts, limits, health checks and the comment take effect at once. All other settings of a type, such as --command,
take effect when the service starts: with --restart now, or whenever it is started next. Until then it is monitored and
stopped with the configuration with which it was started. `hacore status` shows changes that wait for a restart.

The command waits for a new state, for a restart, and until a new health check has passed. If one fails, it exits
with 1, and the change stays in effect.

The command prints each value that it changes. An option with a list, such as --disk, replaces the whole list.

A change is refused if the new address, disk, unit or container is already in use on another node. It is also refused
if the service would lose a disk, unless you add --allow-disk-removal.

To change the node of a service, use `hacore move`.

The requested states:
{STATES_HELP}"""


GROUP_USAGE = (
    "group:NAME      services that start in order and move together",
    "  --members TYPE:MEMBER,...; MEMBER.KEY for each setting of a member",
)


class TypeListingCommand(click.Command):
    """Its help lists the installed types of service, whose drivers are imported only when the help is shown."""

    @property
    def help(self) -> str | None:
        from hacore.services.registry import SERVICE_TYPES

        usages = sorted([GROUP_USAGE, *(driver.usage for driver in SERVICE_TYPES.load_all()[0].values())])
        lines = (f"  {line}" for usage in usages for line in usage)
        return self._help.replace("{types}", "\n".join(lines))

    @help.setter
    def help(self, text: str | None) -> None:
        self._help = text or ""


class ServiceAddition(ConfigurationChange, frozen=True, kw_only=True):
    """The answer of ``hacore add``."""

    service: str
    node: str
    members: tuple[str, ...]


@click.command(cls=TypeListingCommand, help=ADD_HELP)
@click.option(
    "--node",
    metavar="NODE",
    shell_complete=complete_node,
    help="The node that runs the service now, or on which to start it. Default: chosen by rules and load.",
)
@service_options
@from_signature
def add(
    sid: str = argument(metavar="SERVICE"), *, node: str | None, wait_s: Wait, dry_run: DryRun, **options: Any
) -> None:
    with advise_corrected_command(click.get_current_context().meta["all words"]):
        added = open_cluster().add(sid, node, dry_run=dry_run, **given(options))
    summary = f"Added {added.sid} on {added.node}."
    answer = None
    if is_json():
        change = asdict(describe_change(added))
        answer = ServiceAddition(**change, service=added.sid, node=added.node, members=added.members)
    report_change(added, summary, wait_s, dry_run=dry_run, answer=answer)


@click.command(help=SET_HELP)
@service_options
@from_signature
def change(
    sid: Service,
    *,
    restart: Restart,
    no_check: bool = option("Do not check whether the new configuration runs on other nodes."),
    allow_disk_removal: AllowDiskRemoval,
    wait_s: Wait,
    dry_run: DryRun,
    **options: Any,
) -> None:
    if not (options := given(options)):
        raise click.UsageError(
            f"nothing to change; give an option, such as --state stopped, or run `hacore restart {sid}`"
        )
    changed = open_cluster().change(
        sid,
        restart=restart == "now",
        skip_search=no_check,
        allow_disk_removal=allow_disk_removal,
        dry_run=dry_run,
        **options,
    )
    if changed.differences and not (dry_run or is_json()):  # before the wait, because the change stays if that fails
        print_lines(format_differences(changed))
        if options.keys() & {*OWN_RULES, NEEDS, "failback"}:  # these may move or stop services at once
            for effect in format_plan(changed.plan, is_preview=False):
                click.echo(effect)
    has_check = options.get("health") or any(options.get("member_health", {}).values())
    if not ("state" in options or restart == "now" or has_check):
        wait_s = None
    report_change(changed, f"changed {sid}", wait_s, dry_run=dry_run)


@command
def remove(
    sid: Service,
    *,
    stop: bool = option("Stop the service, wait until it is stopped, then remove it."),
    leave_running: bool = option("Remove the service without stopping it."),
    timeout_s: float | None = seconds("How long --stop waits. Default: as long as the stop may take."),
    allow_disk_removal: AllowDiskRemoval,
    dry_run: DryRun,
) -> None:
    """Take a service out of management, and out of all rules. Rules that lose their meaning are removed.

    \b
    Examples:
      hacore remove proc:web --stop
      hacore remove unit:nginx --leave-running

    A stopped service needs no option. With --leave-running a service keeps running, but is no longer monitored, stopped
    or recovered. Stop it yourself before you add it again on another node; otherwise it runs twice. Services of
    the types proc and ocf end when hacore.service is stopped on their node.

    The command is refused while the service is being moved or recovered, and while the cluster is paused. While it is
    being stopped, only --stop is accepted. A disk that another service needs is removed only with --allow-disk-removal.
    """
    if stop and leave_running:
        raise click.UsageError("--stop and --leave-running exclude each other")
    if timeout_s is not None and not stop:
        raise click.UsageError("--timeout requires --stop")
    if_running: Literal["stop", "leave", "refuse"] = "stop" if stop else "leave" if leave_running else "refuse"
    removal = open_cluster().remove(
        sid, if_running=if_running, timeout_s=timeout_s, allow_disk_removal=allow_disk_removal, dry_run=dry_run
    )
    verbs = {"remove": "Removed the rule", "change": f"Removed {sid} from the rule"}
    rules = [f"{verbs[it.action]} {it.name}." for it in removal.differences if it.section == "rules"]
    others = [it for it in removal.differences if (it.section, it.action) == ("services", "change")]
    rules += [f"Removed {sid} from {' and '.join(it.values)} of {it.name}." for it in others]
    remark = ", but was not stopped" if leave_running else ""
    lines = [*rules, f"{sid} is removed{remark}."]
    if leave_running and _ends_with_hacore(sid, removal):
        lines.append("Its processes end when hacore is stopped on its node.")
    report_change(removal, "\n".join(lines), dry_run=dry_run)


def _ends_with_hacore(sid: str, removal: Applied) -> bool:
    """Whether the removed service, or one of its members, runs within hacore's own unit."""
    part_ids = [sid]
    for difference in removal.differences:
        if difference.name == sid and "members" in difference.values:
            part_ids += difference.values["members"][0]
    return any(part_id.startswith(("proc:", "ocf:")) for part_id in part_ids)


@command
def start(
    sid: Service,
    *,
    wait_s: Wait,
    dry_run: DryRun,
    accept_disk: str | None = option(
        "Use the disk with the UUID or GUID NEW instead of OLD, as after a restore.", metavar="OLD=NEW"
    ),
) -> None:
    """Start a service, and wait until it runs and passes its health check. An unmanaged service is managed again.

    \b
    Example:
      hacore start proc:web

    If the start fails, the command prints the cause and exits with 1. hacore keeps trying, also on other nodes, until
    `hacore stop`.
    """
    if accept_disk is None:
        started = open_cluster().start(sid, dry_run=dry_run)
    else:
        old, _, new = accept_disk.partition("=")
        started = open_cluster().accept_disk(sid, old, new, dry_run=dry_run)
    report_change(started, f"Requested the start of {sid}.", wait_s, dry_run=dry_run)


@command
def restart(sid: Service, wait_s: Wait, dry_run: DryRun) -> None:
    """Stop a running service and start it again on its node, with its current configuration.

    \b
    Example:
      hacore restart proc:web

    If the new start fails, it is retried as always: up to --max-restart times on its node, then on others.

    The restart is refused if a strict start order, or something that the node lacks, would prevent the new start, or if
    `hacore status` warns that the stop would fail.
    """
    restarted = open_cluster().restart(sid, dry_run=dry_run)
    report_change(restarted, f"Requested the restart of {sid}.", wait_s, dry_run=dry_run)


@command
def stop(sid: Service, wait_s: Wait, dry_run: DryRun) -> None:
    """Stop a service, and wait until it has ended. It stays stopped until `hacore start`.

    \b
    Example:
      hacore stop proc:web

    It is killed after its stop timeout, which `hacore set SERVICE --stop-timeout` changes. Without that setting, a unit
    or a container that is still working gets its own limit.

    If a stop has failed, the service is FAILED, and may still run. Fix the cause, and run this command again.
    """
    stopped = open_cluster().stop(sid, dry_run=dry_run)
    report_change(stopped, f"Requested the stop of {sid}.", wait_s, dry_run=dry_run)


class Dismissal(Change, frozen=True, kw_only=True):
    """The answer of ``hacore node dismiss``."""

    services: list[str]


@command
def dismiss(names: tuple[str, ...] = argument(metavar="NAME...", required=True), *, dry_run: DryRun) -> None:
    """End the warning about a past event, or about something that belongs to no service.

    \b
    Examples:
      hacore node dismiss unit:shop
      hacore node dismiss mount:/mnt/backup

    With a service, this ends the warnings about its past: a second copy, a failed run of its timer, or a failed move.
    Its failed starts then no longer count against its standbys, so dismiss these only after the repair.
    With a network such as 10.0.1.0/24, it ends the warning that this network is lost. The next such event warns again.
    With a node, it ends the warning that the node's watchdog is untested.

    With a container, guest, unit, mount or address that appeared while services were starting, these services can move
    again. If it does belong to one of them, that service may run twice after a move, so declare it instead, with the
    command that `hacore status` shows. This also ends the warning about a container or guest that starts at boot.
    """
    released = open_cluster().dismiss(names, dry_run=dry_run)
    verb = "would be" if dry_run else "is"
    text = f"The warning about {' and '.join(names)} {verb} dismissed"
    others = [name for name in released if name not in names]
    text += f" for {', '.join(others)}." if others else "."
    print_answer(Dismissal(changed=bool(released), services=released), [format_paragraph(text)])


def _check_prefix(text: str) -> str:
    """Return the value of --via. Raises ValueError."""
    if not shlex.split(text):
        raise ValueError('write a command, such as "ssh root@{node}"')
    return text


@without_json
@command
def logs(
    directory: Directory,
    sid: Service,
    *,
    follow: bool = option("Print new lines as they are written, until Ctrl-C.", "-f", "--follow"),
    lines: int = option("Number of lines per log.", "-n", "--lines", default=20, type=click.IntRange(0)),
    node: str | None = option(
        "Show what this node has logged. Default: the service's node.", metavar="NODE", shell_complete=complete_node
    ),
    via: str = option(
        "The command prefix that reaches another node; {node} stands for its name.",
        default="ssh -o ConnectTimeout=10 root@{node}",
        metavar="PREFIX",
        type=as_type(_check_prefix),
    ),
) -> None:
    """Show the last output of a service, from the node that runs it; in a local cluster, from all nodes.

    \b
    Examples:
      hacore logs proc:web -n 100
      hacore logs unit:nginx -f
      hacore logs unit:nginx --node alpha --via "ssh admin@{node} sudo"

    \b
      proc           its standard output and standard error
      unit           its journal
      ocf            its agent's output, without successful or repeated monitors
      container      the output of its containers, from the journal
      libvirt        the log of its QEMU
      group          the output of all its members; name one to see only its own
      other types    hacore's journal entries about it, which include its errors

    Logs stay on the node that wrote them. The command reads those of another node with ssh, so you must be able to log
    in there. After a failover, --node shows why the service has failed on its old node. --follow stays with one node.
    """
    from hacore.admin.api.log_commands import ServiceLogs

    found = ServiceLogs(directory, sid, node, print_warning)
    with suppress(KeyboardInterrupt):  # the usual end of --follow
        # Without color=False, a log's colours would be shown as escapes.
        sys.exit(found.copy(via, lambda line: click.echo(line, nl=False, color=False), lines=lines, follow=follow))
