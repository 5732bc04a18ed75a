"""``hacore plan``: preview the effect of a change or failure on a copy of the documents."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import IO, Any

import click

from hacore.api.store_access import connect_store, describe_service, read, read_unchecked
from hacore.cli.completion import complete_node, complete_service
from hacore.cli.output import format_columns, print_json
from hacore.documents.redaction import hide_document
from hacore.documents.rules import parse_rules, rules_of
from hacore.documents.schema import (
    COMMANDS,
    REQUESTED_STATES,
    RESOURCES,
    RULES,
    DocumentError,
    Resource,
    commands_of,
    dump,
    members_of,
    resources_of,
)
from hacore.documents.validation import leave_out_invalid
from hacore.manager import commands
from hacore.manager.dry_run import Plan, plan, with_documents
from hacore.protocol.names import check_sid
from hacore.protocol.requests import JSON, Document, Snapshot

HELP = """Preview the effect of a change or failure (dry run).

Simulates the master on a copy of the cluster's documents, assuming that every start, stop and move succeeds. Lists the
services that would be moved, started, stopped or recovered, refused commands, services without a node to run on, and
services that would not leave a node in maintenance or not be recovered.
Only consequences of the change are listed. For a node that fails or gets a service, the plan also states whether the
node is reset if it is isolated.

\b
Examples:
  hacore plan node-down node1
  hacore plan migrate proc:web node2
  hacore plan rule new-rules.json --json
  hacore plan documents > now.json; hacore plan node-down node1 --status now.json

\b
Exit codes: 0 possible; 1 a command would be refused, or a service would have no node or be left behind;
  2 usage error.
"""

Change = Callable[[Snapshot], Snapshot]
STATE_PHRASES = {
    "migrate": "migrates from {node} to {target}",
    "relocate": "is relocated from {node} to {target}",
    "request_start_balance": "will start on {target} instead of {node}",
    "request_stop": "is stopped on {node}",
    "freeze": "is frozen on {node}",
    "error": "is in error on {node}",
}
STARTED_FROM = {"new", "request_start", "stopped", "recovery"}


@click.group("plan", help=HELP, short_help="Preview the effect of a change or failure (dry run).")
def group() -> None:
    pass


def _plan_options(command: Callable[..., Any]) -> Callable[..., Any]:
    command = click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")(command)
    option = click.option(
        "--status",
        "source",
        type=click.File(),
        metavar="FILE",
        help="Use the documents in FILE instead of the cluster's.",
    )
    return option(click.pass_context(command))


@group.command(short_help="Preview the failure of a node.")
@click.argument("node", shell_complete=complete_node)
@_plan_options
def node_down(ctx: click.Context, node: str, **options: Any) -> None:
    """Preview what happens if NODE fails now and is fenced."""
    _print_plan(ctx, lambda seen: _require_member(seen, node), down=(node,), **options)


@group.command(short_help="Preview the maintenance of a node.")
@click.argument("node", shell_complete=complete_node)
@_plan_options
def node_maintenance(ctx: click.Context, node: str, **options: Any) -> None:
    """Preview what happens if NODE is put into maintenance."""
    _print_plan(
        ctx, lambda seen: _with_command(_require_member(seen, node), f"enable-node-maintenance {node}"), **options
    )


@group.command(short_help="Preview the migration of a service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("node", shell_complete=complete_node)
@_plan_options
def migrate(ctx: click.Context, sid: str, node: str, **options: Any) -> None:
    """Preview what happens if a service is migrated to NODE."""
    _print_plan(ctx, lambda seen: _with_command(seen, f"migrate {sid} {node}"), **options)


@group.command(short_help="Preview the relocation of a service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("node", shell_complete=complete_node)
@_plan_options
def relocate(ctx: click.Context, sid: str, node: str, **options: Any) -> None:
    """Preview what happens if a service is relocated to NODE."""
    _print_plan(ctx, lambda seen: _with_command(seen, f"relocate {sid} {node}"), **options)


@group.command(short_help="Preview a new requested state of a service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("state", type=click.Choice(REQUESTED_STATES))
@_plan_options
def service(ctx: click.Context, sid: str, state: str, **options: Any) -> None:
    """Preview what happens if the requested state of a service becomes STATE."""

    def change(snapshot: Snapshot) -> Snapshot:
        resources = resources_of(snapshot)
        if sid not in resources:
            raise click.ClickException(f"there is no service {sid}")
        resources[sid].state = state
        return with_documents(snapshot, {RESOURCES: dump(resources)})

    _print_plan(ctx, change, **options)


@group.command(short_help="Preview a new service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.argument("node", shell_complete=complete_node)
@_plan_options
def add(ctx: click.Context, sid: str, node: str, **options: Any) -> None:
    """Preview what happens if a service is added on NODE with the requested state started."""
    check_sid(sid)

    def change(snapshot: Snapshot) -> Snapshot:
        resources = resources_of(_require_member(snapshot, node))
        if sid in resources:
            raise click.ClickException(f"{sid} already exists")
        return with_documents(snapshot, {RESOURCES: dump({**resources, sid: Resource(node)})})

    _print_plan(ctx, change, **options)


@group.command(short_help="Preview new placement rules.")
@click.argument("rules", type=click.File(), metavar="FILE")
@_plan_options
def rule(ctx: click.Context, rules: IO[str], **options: Any) -> None:
    """Preview what happens if the rules in FILE are added (JSON: rules by id, or a list of rules with ids)."""
    added = parse_rules(_parse_json(rules), rules.name)
    _print_plan(ctx, lambda seen: with_documents(seen, {RULES: dump({**rules_of(seen), **added})}), **options)


@group.command(short_help="Print the cluster's documents, for --status.")
@click.pass_obj
def documents(directory: Path) -> None:
    """Print the cluster's documents as JSON, for --status. Values that may be secret are hidden."""
    with connect_store(directory) as store:
        seen = read_unchecked(store)
    print_json({key: hide_document(key, document.value) for key, document in sorted(seen.documents.items())})


# ------------------------------------------------------------------------------------------------------ the change


def _with_command(snapshot: Snapshot, text: str) -> Snapshot:
    return with_documents(snapshot, {COMMANDS: dump(commands.append(commands_of(snapshot), text))})


def _require_member(snapshot: Snapshot, node: str) -> Snapshot:
    """Return the same documents. Raises ClickException if the node is not a member."""
    members = members_of(snapshot)
    if node not in members:
        raise click.ClickException(f"{node} is not a node of this cluster; its nodes: {', '.join(members)}")
    return snapshot


def _parse_json(source: IO[str]) -> JSON:
    try:
        return json.load(source)
    except (ValueError, RecursionError) as problem:
        raise DocumentError(f"{source.name} is not valid JSON: {problem}") from None


def _load_documents(directory: Path, source: IO[str] | None) -> Snapshot:
    if source is None:
        with connect_store(directory) as store:
            return read(store)
    values = _parse_json(source)
    if not isinstance(values, dict):
        raise DocumentError(f"{source.name} is not an object of documents by key, as `hacore plan documents` prints it")
    return leave_out_invalid(Snapshot({key: Document(value, 1) for key, value in values.items()}, 1))


# ------------------------------------------------------------------------------------------------------ the answer


def _print_plan(
    ctx: click.Context, change: Change, source: IO[str] | None, as_json: bool, down: Collection[str] = ()
) -> None:
    try:
        found = plan(_load_documents(ctx.obj, source), change, down, describe=describe_service)
    except commands.CommandError as problem:
        raise click.ClickException(str(problem)) from None
    if as_json:
        print_json({**dump(found), "events": [{"event": it.kind, **it.fields} for it in found.events]})
    else:
        click.echo("\n".join(format_columns(_format_plan(found))) or "nothing would change")
    ctx.exit(1 if found.refused_commands or found.unplaced or found.stranded else 0)


def _format_plan(result: Plan) -> Iterator[tuple[str, ...]]:
    for event in result.events:
        yield from _format_event(event.kind, event.fields)
    for sid, node in result.unplaced.items():
        yield "no node", sid, f"was on {node}; no remaining node is allowed"
    for sid, reason in result.stranded.items():
        yield "stays", sid, reason
    for id_, reasons in sorted(result.infeasible.items()):
        for reason in reasons:
            yield "rule", id_, f"not followed: {reason}"
    for node, forecast in result.resets.items():
        for clause in forecast.describe():
            yield "node", node, clause
    if not result.converged:
        yield "unstable", "", "no stable placement: services would keep moving"


def describe_moves(result: Plan) -> list[str]:
    """Describe the services that would be moved, one per line."""
    events = [event.fields for event in result.events if event.kind == "service_state"]
    moves = [fields for fields in events if fields["to"] in {"migrate", "relocate"}]
    return [f"{fields['sid']} {STATE_PHRASES[str(fields['to'])].format(**fields)}" for fields in moves]


def _format_event(kind: str, fields: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    if kind == "service_state" and fields["to"] in STATE_PHRASES:
        yield "service", fields["sid"], STATE_PHRASES[fields["to"]].format(**{"target": "", **fields})
    elif kind == "service_state" and fields["to"] == "started" and fields["from"] in STARTED_FROM:
        yield "service", fields["sid"], f"runs on {fields['node']}"
    elif kind == "service_recovered":
        yield "service", fields["sid"], f"is recovered from {fields['node']} on {fields['target']}"
    elif kind in {"service_added", "service_removed"}:
        yield "service", fields["sid"], f"is {kind.rpartition('_')[2]}"
    elif kind == "fence_done":
        yield "node", fields["node"], "is fenced"
    elif kind == "node_state" and fields["to"] == "maintenance":
        yield "node", fields["node"], "is in maintenance"
    elif kind == "command_refused":
        yield "refused", fields["command"], fields["reason"]
