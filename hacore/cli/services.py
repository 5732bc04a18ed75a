"""The commands that manage services: ``hacore add``, ``set``, ``remove``, ``config``, ``migrate``, ``relocate``,
``start``, ``restart`` and ``stop``."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any

import click
import msgspec

from hacore.api.store_access import connect_store, describe_service, read, update
from hacore.cli import config_proposal, wait
from hacore.cli.completion import complete_node, complete_service
from hacore.cli.output import format_columns, format_value, print_json
from hacore.cli.service_options import apply_options, changed_start_settings, count_change, service_options
from hacore.documents.presence_reports import describe_obstacle, reports_on_new_service
from hacore.documents.redaction import mask_secrets
from hacore.documents.reset_forecast import containment_of, describe_reset, forecast_reset
from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    COMMANDS,
    MEMBERS,
    RESOURCES,
    STATUS,
    Commands,
    DocumentError,
    Resource,
    commands_of,
    dump,
    members_of,
    resources_of,
    status_of,
)
from hacore.drivers.stores import Store
from hacore.linux.clock import time_of_day_s
from hacore.manager import commands
from hacore.manager.change_rules import (
    UNSTABLE_STATES,
    check_absent_elsewhere,
    check_resources,
    check_stable,
    is_search_needed,
)
from hacore.manager.dry_run import plan, with_documents
from hacore.protocol.names import check_node, check_sid
from hacore.protocol.requests import Snapshot

REMOVE_MARGIN_S = 30.0
"""How long `hacore remove --stop` waits in addition to the service's stop timeout: master and LRM act in rounds."""
MAX_EXAMINATION_WAIT_S = 5.0
"""How long `add` waits for the start of a service, after which its node can examine it."""
RESTARTABLE_STATES = frozenset({"started", "freeze"})
"""States in which a service runs, and in which a requested restart is carried out."""

STATES_HELP = """
\b
  started    runs; started on another node if its node fails
  stopped    does not run; assigned to another node if its node fails
  disabled   does not run, and stays assigned to its node; also resets the state error
  ignored    not managed: neither monitored, started, stopped nor recovered
"""

TYPES_HELP = """
\b
  proc:NAME   a shell command that stays in the foreground. Start it with `exec`, so that the
              program itself receives SIGTERM. It runs in / unless `directory` is set.
                --command TEXT; directory, environment.NAME
  unit:NAME   the systemd unit NAME.service; disable it, so that only hacore starts it
                unit
  ocf:NAME    a resource managed by an OCF resource agent (Debian: resource-agents)
                agent=PROVIDER:AGENT, parameters.NAME; start_timeout_s, monitor_timeout_s,
                check_level, require_link=INTERFACE, validate
  vm:NUMBER   a virtual machine of Proxmox VE    start_timeout_s, migrate_timeout_s
  ct:NUMBER   a container of Proxmox VE          start_timeout_s, migrate_timeout_s
  group:NAME  services of the other types, which start in order and move together
                --members TYPE:MEMBER,...; MEMBER.KEY for each setting of a member
"""

ADD_HELP = f"""Put a service under management.

NODE is where the service runs now, or where hacore starts it. If the service already runs on another node, it is not
added, because it would run twice. If it already runs on NODE, it keeps running as it is until `hacore restart`.
The command also reports whether NODE is reset if it is isolated.

SERVICE is TYPE:NAME. The types and their settings (--set KEY=VALUE); only --command, --members and agent are required:
{TYPES_HELP}
A VALUE that is valid JSON is parsed as JSON; to store a number as text, quote it twice. Other users of this machine can
read command lines, so pass passwords as --secret KEY=FILE: FILE contains only the password, and must exist on every
node. KEY is environment.NAME or parameters.NAME.

The requested states:
{STATES_HELP}
\b
Examples:
  hacore add proc:web --node node1 --set directory=/srv/web \\
      --command "exec python3 -m http.server 8000 --bind 127.0.0.1"
  hacore add proc:db --node node2 --command "cd /srv/db && exec ./db" --stop-timeout 60 --max-restart 3
  hacore add proc:old --node node1 --command "exec ./old" --state stopped --comment "see ticket 17"
  hacore add unit:nginx --node node1
  hacore add ocf:ip --node node1 --set agent=heartbeat:IPaddr2 --set parameters.ip=192.0.2.7 \\
      --set parameters.nic=eth0 --set require_link=eth0
  hacore add group:shop --node node1 --members unit:redis,proc:app --set app.command="exec ./app"
  hacore add vm:100 --node pve1 --stop-timeout 300
"""

SET_HELP = f"""Change the configuration of a service. Options that are not given keep their values.

Timeouts, limits and the comment take effect at once. All other settings of a type, such as --command, take effect when
the service starts: with --restart now, or whenever it is started next. Until then it is monitored and stopped with the
configuration with which it was started. `hacore status` shows changes that wait for a restart.

A change of an ocf, unit or group service is refused if the new configuration, such as an address, already runs on
another node.

To change the node of a service, use `hacore migrate` or `hacore relocate`.

The requested states:
{STATES_HELP}
\b
Examples:
  hacore set proc:web --state stopped     stop it; if its node fails, another one takes it over
  hacore set proc:web --state disabled    stop it, or reset the state error
  hacore set proc:web --state started --max-restart 3
  hacore set proc:web --command "exec ./web --port 8000" --restart now
  hacore set ocf:ip --set parameters.cidr_netmask=24 --set monitor_timeout_s=
"""


@click.command("add", help=ADD_HELP, short_help="Put a service under management.")
@click.argument("sid", metavar="SERVICE")
@click.option(
    "--node",
    required=True,
    metavar="NODE",
    shell_complete=complete_node,
    help="The node that runs the service now, or on which to start it.",
)
@service_options
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0),
    default=10,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait until all nodes have checked that the service does not run there already.",
)
@click.pass_obj
def add(directory: Path, /, sid: str, node: str, wait_s: float, **options: Any) -> None:
    from hacore.drivers.services import validate

    check_sid(sid)
    resource = apply_options(Resource(check_node(node)), options)
    validate(sid, resource.config)
    if resource.state != "ignored":
        _refuse_starters(directory, sid, resource)

    def change(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        if sid in configured:
            raise click.ClickException(f"{sid} already exists; change it with `hacore set {sid}`")
        require_member(snapshot, node)
        return check_resources(snapshot, {**configured, sid: resource}, describe_service)

    def mark_outdated(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        return {**configured, sid: count_change(get_configured(configured, sid), restart=False)}

    with connect_store(directory) as store:
        update(store, RESOURCES, change, depends_on=(MEMBERS,))
        if resource.state != "ignored" and wait.follow(store, wait.presence_progress(sid), wait_s).done is not True:
            _withdraw_if_running(store, sid)
        if obstacles := list(_describe_old_instance(directory, sid, resource)):
            update(store, RESOURCES, mark_outdated)  # only now, because the LRM adopts a service at its current version
        wait.follow(store, wait.examination_progress(sid), min(wait_s, MAX_EXAMINATION_WAIT_S))
        seen = read(store)
    obstacles += _find_start_obstacles(seen, sid)
    click.echo(f"added {sid} on {node}, requested state {resource.state}")
    for obstacle in obstacles:
        click.echo(f"warning: {obstacle}", err=True)
    forecast = forecast_reset(seen, node)
    if sid in forecast.reasons:
        click.echo(f"warning: {node} {describe_reset(forecast.reasons[sid])}; see `hacore doctor` there", err=True)
    elif containment_of(seen, node):
        click.echo(f"note: {node} {forecast.describe()[0]}", err=True)


def _refuse_starters(directory: Path, sid: str, resource: Resource) -> None:
    """Raise ClickException if this machine is a node that would refuse the service because of another starter."""
    from hacore.config.machine import load_config, state_path
    from hacore.drivers.services import ServiceError, create_driver

    if node := load_config(directory).node:
        with suppress(ServiceError):  # the service may not be installed here, and each start checks again
            search = create_driver(sid, state_path(directory, node), node).check_starters(sid, resource.config)
            if search.found:
                raise click.ClickException(search.explain(sid))


def _describe_old_instance(directory: Path, sid: str, resource: Resource) -> Iterator[str]:
    """Yield a warning if the service was left running with other settings. Only its own node has that record."""
    from hacore.config.machine import load_config, state_path
    from hacore.drivers.services import ServiceError
    from hacore.drivers.services.started_configs import StartedConfigs

    if load_config(directory).node not in {"", resource.node}:
        return
    with suppress(ServiceError):
        started = StartedConfigs(state_path(directory, resource.node)).read(sid)
        if started and (changed := changed_start_settings(Resource(resource.node, config=dict(started)), resource)):
            yield (
                f"{sid} was left running on {resource.node}; for the change of {', '.join(changed)} to take effect, "
                f"run `hacore restart {sid}`"
            )


def _withdraw_if_running(store: Store, sid: str) -> None:
    """Remove a service that was just added and runs on another node, and raise ClickException."""
    running: list[str] = []

    def withdraw(snapshot: Snapshot) -> dict[str, Resource]:
        reports = reports_on_new_service(snapshot, status_of(snapshot), sid)
        running[:] = [node for node, report in reports.items() if report == "running"]
        return {other: it for other, it in resources_of(snapshot).items() if other != sid or not running}

    update(store, RESOURCES, withdraw, depends_on=(STATUS,))
    if running:
        raise click.ClickException(
            f"{sid} already runs on {', '.join(running)}, so it was not added; stop it there, or add it with "
            f"--node {running[0]} if no other service manages it"
        )


def _find_start_obstacles(snapshot: Snapshot, sid: str) -> Iterator[str]:
    """Yield why a service that was just added does not start yet, and which nodes could not be checked for it."""
    status = status_of(snapshot)
    record = status.services.get(sid)
    if record is None:
        return
    if obstacle := describe_obstacle(sid, record.node, reports_on_new_service(snapshot, status, sid)):
        yield obstacle
    yield from _describe_unchecked_nodes(snapshot, sid)


def _describe_unchecked_nodes(snapshot: Snapshot, sid: str) -> Iterator[str]:
    status = status_of(snapshot)
    away = [node for node in members_of(snapshot) if status.nodes.get(node) not in {"online", "maintenance"}]
    if away:
        yield f"not checked: {', '.join(away)}, not online; make sure that {sid} does not run there"


@click.command("set", help=SET_HELP, short_help="Change a service's configuration or requested state.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@service_options
@click.option(
    "--restart",
    type=click.Choice(("now", "later")),
    default="later",
    show_default=True,
    help="When to restart the service, if a change needs that: now, or at its next start anyway.",
)
@click.option("--no-check", is_flag=True, help="Do not check whether the new configuration runs on other nodes.")
@click.pass_obj
def change(directory: Path, /, sid: str, restart: str, no_check: bool, **options: Any) -> None:
    from hacore.drivers.services import validate

    if all(value is None for value in options.values()):
        raise click.UsageError(
            f"nothing to change; give an option, such as --state stopped, or run `hacore restart {sid}`"
        )

    effect = ""
    warnings: list[str] = []

    def make_change(snapshot: Snapshot) -> Resource:
        nonlocal effect
        configured = resources_of(snapshot)
        old = get_configured(configured, sid)
        new = apply_options(old, options)
        validate(sid, new.config)
        check_resources(snapshot, {**configured, sid: new}, describe_service)
        changed = changed_start_settings(old, new)
        if changed:
            effect = _explain_effect(snapshot, sid, changed, restart)
        elif any(value is not None for name, value in options.items() if name != "state"):
            effect = "; the change takes effect at once"
        return count_change(new, restart=restart == "now") if changed else new

    def change_service(snapshot: Snapshot) -> dict[str, Resource]:
        new = make_change(snapshot)
        obstacle = _find_obstacle_to_request(snapshot, sid)
        warnings[:] = [obstacle] if obstacle and new.state == "started" else []
        if is_search_needed(snapshot, sid, new, describe_service):
            new = msgspec.structs.replace(new, searched_version=new.version)
            if not no_check:
                check_absent_elsewhere(snapshot, sid, new)
                warnings.extend(_describe_unchecked_nodes(snapshot, sid))
        return {**resources_of(snapshot), sid: config_proposal.without_proposal(new)}

    with (
        connect_store(directory) as store,
        nullcontext() if no_check else config_proposal.propose(store, sid, make_change),
    ):
        resource = update(store, RESOURCES, change_service, depends_on=(STATUS,))[sid]
    click.echo(f"{sid}: requested state {resource.state}{effect}")
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)


def _explain_effect(snapshot: Snapshot, sid: str, changed: list[str], restart: str) -> str:
    """Return when settings take effect that need a start."""
    record = status_of(snapshot).services.get(sid)
    names = ", ".join(changed)
    if record is None or record.state not in RESTARTABLE_STATES:
        return f"; the change of {names} takes effect when it starts"
    if restart == "now":
        return f"; it is restarted, so that the change of {names} takes effect"
    return f"; the change of {names} takes effect at its next start; to restart it now, run `hacore restart {sid}`"


@click.command(short_help="Take a service out of management.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.option("--stop", "stop_first", is_flag=True, help="Stop the service, wait until it is stopped, then remove it.")
@click.option("--leave-running", is_flag=True, help="Remove the service without stopping it.")
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0),
    metavar="SECONDS",
    help=f"How long --stop waits. Default: the service's stop timeout plus {REMOVE_MARGIN_S:g} s.",
)
@click.pass_obj
def remove(directory: Path, sid: str, wait_s: float | None, *, stop_first: bool, leave_running: bool) -> None:
    """Take a service out of management.

    A stopped service needs no option. With --leave-running a service keeps running, but is no longer monitored, stopped
    or recovered. Stop it yourself before you add it again on another node; otherwise it runs twice. Services of
    the types proc and ocf end when hacore.service is stopped on their node.

    The command is refused while the service is being moved or recovered, and while it is frozen. While the service is
    being stopped, only --stop is accepted.

    \b
    Examples:
      hacore remove proc:web --stop
      hacore remove unit:nginx --leave-running
    """
    if stop_first and leave_running:
        raise click.UsageError("--stop and --leave-running exclude each other")
    if wait_s is not None and not stop_first:
        raise click.UsageError("--wait requires --stop")
    left: list[str] = []

    def drop_service(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        resource = get_configured(configured, sid)
        record = status_of(snapshot).services.get(sid)
        check_stable(snapshot, sid)
        if record and record.state != "stopped" and not leave_running:
            raise click.ClickException(
                f"{sid} may be running on {record.node} (state {record.state}); run `hacore remove {sid} --stop`, or "
                f"with --leave-running to leave it as it is"
            )
        left[:] = [record.node, record.state] if record else [resource.node, "not managed"]
        return {other: it for other, it in configured.items() if other != sid}

    with connect_store(directory) as store:
        if stop_first:
            _disable_and_wait(store, sid, wait_s)
        update(store, RESOURCES, drop_service, depends_on=(STATUS,))
    node, state = left
    result = f"stopped on {node}" if stop_first else f"left unchanged on {node} ({state})"
    click.echo(f"{sid} is no longer managed; it was {result}")
    if state == "started":
        click.echo(f"if you add it again with other settings, they take effect with `hacore restart {sid}`")


def _disable_and_wait(store: Store, sid: str, wait_s: float | None) -> None:
    """Return when the service is stopped. Raises ClickException."""
    from hacore.drivers.services import stop_timeout_s

    def disable(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        resource = get_configured(configured, sid)
        if resource.state == "ignored":
            raise click.ClickException(f"{sid} is not managed, so hacore does not stop it; remove it without --stop")
        check_stable(snapshot, sid, UNSTABLE_STATES - {"request_stop"})
        return {**configured, sid: msgspec.structs.replace(resource, state="disabled")}

    resource = update(store, RESOURCES, disable, depends_on=(STATUS,))[sid]
    wait.wait_until_done(
        store,
        wait.removal_progress(sid),
        stop_timeout_s(sid, resource.config) + REMOVE_MARGIN_S if wait_s is None else wait_s,
        f"it was not removed, and its requested state is disabled; run `hacore remove {sid}` when it is stopped",
    )


@click.command(short_help="Show the configuration of all services.")
@click.argument("only", metavar="[SERVICE]", default="", shell_complete=complete_service)
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def config(directory: Path, only: str, as_json: bool) -> None:
    """Show the configuration of all services, or of one; `hacore status` shows their current states.

    Environment variables and passwords are hidden; `hacore document show resources --secrets` shows them.
    """
    with connect_store(directory) as store:
        configured = resources_of(read(store))
    shown = {only: get_configured(configured, only)} if only else configured
    resources = {sid: msgspec.structs.asdict(it) for sid, it in sorted(shown.items())}
    for fields in resources.values():
        del fields["version"], fields["restart_version"]  # counters, which `hacore status` evaluates
        del fields["proposed_config"], fields["proposal_id"], fields["searched_version"]
        fields["config"] = mask_secrets(fields["config"])
    if as_json:
        print_json(resources)
        return
    for sid, fields in resources.items():
        settings = fields.pop("config")
        click.echo(sid)
        rows = [("", name, format_value(value)) for name, value in {**fields, **settings}.items() if value != ""]
        click.echo("\n".join(format_columns(rows)))
    if not resources:
        click.echo("no services are configured; see `hacore add --help`")


# -------------------------------------------------------------------------------------------- commands to the master


@click.command(short_help="Move a service to another node, live if possible.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("node", shell_complete=complete_node)
@wait.wait_option
@click.pass_obj
def migrate(directory: Path, sid: str, node: str, wait_s: float | None) -> None:
    """Move a service to NODE without stopping it, if its type supports live migration.

    Services of other types (such as proc) are stopped and then started on NODE, as with `hacore relocate`. If the move
    fails, the service stays on its node. The command is queued; the master refuses it if NODE is not online.

    \b
    Example:
      hacore migrate proc:web node2 --wait 30
    """
    _queue_move(directory, "migrate", sid, node, wait_s)


@click.command(short_help="Stop a service and start it on another node.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("node", shell_complete=complete_node)
@wait.wait_option
@click.pass_obj
def relocate(directory: Path, sid: str, node: str, wait_s: float | None) -> None:
    """Stop a service and start it on NODE.

    A stopped service is assigned to NODE and stays stopped. The command is queued; the master refuses it if NODE is not
    online.

    \b
    Example:
      hacore relocate proc:web node2
    """
    _queue_move(directory, "relocate", sid, node, wait_s)


def _queue_move(directory: Path, verb: str, sid: str, node: str, wait_s: float | None) -> None:
    def make_command(snapshot: Snapshot) -> str:
        resource = _get_managed(snapshot, sid)
        require_member(snapshot, node)
        record = status_of(snapshot).services.get(sid)
        if node == (record.node if record else resource.node):
            raise click.ClickException(f"{sid} is already on {node}; to restart it there, run `hacore restart {sid}`")
        if not compile_rules(rules_of(snapshot), members_of(snapshot)).allows(sid, node):
            raise click.ClickException(f"a strict rule does not allow {sid} on {node}; see `hacore rules`")
        return f"{verb} {sid} {node}"

    with connect_store(directory) as store:
        _warn_of_return(read(store), make_command, sid, node)
        queue_command(store, make_command, wait.move_progress(sid, node), wait_s)


def _warn_of_return(snapshot: Snapshot, make_command: Callable[[Snapshot], str], sid: str, node: str) -> None:
    """Print a warning if the service would move to the node, but not stay there."""
    text = make_command(snapshot)
    found = plan(
        snapshot,
        lambda seen: with_documents(seen, {COMMANDS: dump(commands.append(commands_of(seen), text))}),
        describe=describe_service,
    )
    is_moved = any(event.fields.get("sid") == sid and event.fields.get("target") == node for event in found.events)
    if not is_moved or found.nodes.get(sid) == node:
        return
    if any(event.kind == "service_recovered" and event.fields["sid"] == sid for event in found.events):
        click.echo(
            f"warning: the node of {sid} is not online, so {sid} is recovered on {found.nodes[sid]} instead", err=True
        )
    else:
        click.echo(
            f"warning: {sid} will not stay on {node}, but move to {found.nodes[sid]}, which is preferred; to change "
            f"that, see `hacore rules`, or run `hacore set {sid} --no-failback`",
            err=True,
        )


@click.command(short_help="Start a stopped service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@wait.wait_option
@click.pass_context
def start(ctx: click.Context, sid: str, wait_s: float | None) -> None:
    """Start a service; its requested state becomes started. An ignored service is managed again.

    \b
    Example:
      hacore start proc:web --wait 30
    """
    with connect_store(ctx.obj) as store:
        if obstacle := _find_obstacle_to_request(read(store), sid):
            raise click.ClickException(obstacle)
        assert change.callback is not None
        change.callback(sid=sid, restart="later", no_check=False, state="started")
        if wait_s is not None:
            advice = f"hacore keeps trying; see `hacore why waiting {sid}`"
            wait.wait_until_done(store, wait.start_progress(sid), wait_s, advice)


def _find_obstacle_to_request(snapshot: Snapshot, sid: str) -> str:
    """Return why the requested state started would not start the service; "" if it would."""
    record = status_of(snapshot).services.get(sid)
    if record and record.state == "error":
        return (
            f"{sid} is in error; run `hacore set {sid} --state disabled`, and `hacore start {sid}` when it is stopped"
        )
    if any(it.text.split()[:2] == ["stop", sid] for it in commands_of(snapshot).queue):
        return f"a stop of {sid} is still queued; run `hacore start {sid}` when `hacore status` no longer lists it"
    return ""


@click.command(short_help="Restart a service on its node.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@wait.wait_option
@click.pass_obj
def restart(directory: Path, sid: str, wait_s: float | None) -> None:
    """Stop a running service and start it again on its node, with its current configuration.

    A frozen service is restarted when it is no longer frozen. If the new start fails, it is retried as always: up to
    --max-restart times on its node, then on others. The master requests the new start, so the service stays down while
    no master is elected.

    \b
    Example:
      hacore restart proc:web --wait 30
    """

    def request_restart(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        resource = _get_managed(snapshot, sid)
        if resource.state != "started":
            raise click.ClickException(
                f"{sid} is not running: its requested state is {resource.state}; start it with `hacore start {sid}`"
            )
        record = status_of(snapshot).services.get(sid)
        if record is None or record.state not in RESTARTABLE_STATES:
            state = record.state if record else "not managed yet"
            raise click.ClickException(f"{sid} cannot be restarted now ({state}); see `hacore status`")
        return {**configured, sid: count_change(resource, restart=True)}

    with connect_store(directory) as store:
        resource = update(store, RESOURCES, request_restart, depends_on=(STATUS,))[sid]
        click.echo(f"{sid}: restart requested")
        if wait_s is not None:
            goal = wait.restart_progress(sid, resource.restart_version)
            wait.wait_until_done(store, goal, wait_s, "the restart is still requested")


@click.command(short_help="Stop a service within a given time.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(0),
    metavar="SECONDS",
    help="Time to stop before the service is killed; 0 kills it immediately. Default: its configured stop timeout.",
)
@wait.wait_option
@click.pass_obj
def stop(directory: Path, sid: str, timeout_s: int | None, wait_s: float | None) -> None:
    """Stop a service; its requested state becomes stopped.

    If its node fails, the service is assigned to another node, but not started. Start it again with
    `hacore start SERVICE`.

    \b
    Examples:
      hacore stop proc:web
      hacore stop proc:web --timeout 120 --wait 130
    """
    from hacore.drivers.services import stop_timeout_s

    def make_command(snapshot: Snapshot) -> str:
        resource = _get_managed(snapshot, sid)
        if resource.state != "started":
            raise click.ClickException(f"nothing to stop: the requested state of {sid} is already {resource.state}")
        configured_s = stop_timeout_s(sid, resource.config)
        return f"stop {sid} {math.ceil(configured_s) if timeout_s is None else timeout_s}"

    with connect_store(directory) as store:
        queue_command(store, make_command, wait.stop_progress(sid), wait_s)


def queue_command(store: Store, make_command: Callable[[Snapshot], str], goal: wait.Goal, wait_s: float | None) -> None:
    """Queue the command that ``make_command`` builds from the documents; then wait for it if ``wait_s`` is given."""

    def change(snapshot: Snapshot) -> Commands:
        return commands.append(commands_of(snapshot), make_command(snapshot), time_of_day_s())

    queued = update(store, COMMANDS, change).queue[-1]
    click.echo(f"queued as command {queued.id}: {queued.text}")
    if wait_s is not None:
        progress = wait.command_progress(queued.id, goal)
        wait.wait_until_done(store, progress, wait_s, "the command remains in effect; see `hacore status`")


def require_member(snapshot: Snapshot, node: str) -> None:
    """Raise ClickException unless the node belongs to the cluster."""
    members = members_of(snapshot)
    if check_node(node) not in members:
        raise click.ClickException(f"{node} is not a node of this cluster; its nodes: {', '.join(members) or 'none'}")


def refuse_group_member(configured: dict[str, Resource], sid: str) -> None:
    """Raise ClickException if ``sid`` is no service, but the member of a group."""
    for group, resource in configured.items():
        if sid not in configured and sid in resource.member_ids():
            raise click.ClickException(
                f"{sid} is a member of {group}; name the group instead, or change the member with "
                f"`hacore set {group} --set {sid.partition(':')[2]}.KEY=VALUE`"
            )


def get_configured(configured: dict[str, Resource], sid: str) -> Resource:
    """Return the configuration of a service. Raises InvalidNameError and DocumentError."""
    if meant := [it for it in sorted(configured) if it.partition(":")[2] == sid]:
        raise DocumentError(f"the id of a service includes its type: write {' or '.join(meant)}")
    check_sid(sid)
    if sid not in configured:
        refuse_group_member(configured, sid)
        known = ", ".join(sorted(configured)) or "none"
        raise DocumentError(f"there is no service {sid}; configured services: {known}")
    return configured[sid]


def _get_managed(snapshot: Snapshot, sid: str) -> Resource:
    resource = get_configured(resources_of(snapshot), sid)
    if resource.state == "ignored":
        raise click.ClickException(f"{sid} is not managed: its requested state is ignored; see `hacore start --help`")
    return resource
