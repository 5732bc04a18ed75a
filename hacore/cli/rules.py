"""``hacore rules``: rules for placement and start order, and which of them are infeasible."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any

import click

from hacore.api.lookup import refuse_group_member, require_member
from hacore.api.store_access import connect_store, describe_service, read, update
from hacore.cli.completion import complete_node, complete_service
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_json
from hacore.cli.plan import describe_moves
from hacore.documents.rules import (
    CompiledRules,
    NodeAffinity,
    ResourceAffinity,
    Rule,
    Rules,
    StartOrder,
    compile_rules,
    describe_rule,
    find_cycles,
    parse_rules,
    rules_of,
)
from hacore.documents.schema import MEMBERS, RULES, DocumentError, dump, members_of, resources_of
from hacore.manager.dry_run import plan, with_documents
from hacore.protocol.requests import Snapshot

ADD_HELP = """Add the rule ID for one or more services.

\b
  --on NODE=PRIORITY   run on the node with the highest priority that can take the service (repeat --on for each
                       node); without --strict, on any other node if none of them can
  --together           run all of them on the same node
  --apart              run each of them on a different node
  --after SERVICE      start them when SERVICE runs, on whichever node (may be repeated); after --timeout they start
                       anyway, with --strict never. Running services are not restarted, and stops are not ordered

Running services are moved at once if the rule requires it; the command lists them. With --dry-run it only shows what
would happen. The services may be added later. Rules that contradict each other are ignored, with a message; see `hacore
rules check`.

\b
Examples:
  hacore rules add near proc:web proc:db --together
  hacore rules add spread proc:web1 proc:web2 --apart
  hacore rules add spread proc:web1 proc:web2 --apart --dry-run
  hacore rules add big proc:db --on node1=2 --on node2=1 --strict
  hacore rules add boot vm:101 --after vm:100 --timeout 120
"""


@click.group(invoke_without_command=True, short_help="Show or change rules for placement and start order.")
@json_option
@click.pass_context
def rules(ctx: click.Context, as_json: bool) -> None:
    """Show the rules; `hacore rules add --help` explains them."""
    if ctx.invoked_subcommand is not None:
        return
    with connect_store(ctx.obj) as store:
        seen = read(store)
    current = rules_of(seen)
    if as_json:
        print_json(dump(current))
        return
    compiled = compile_rules(current, members_of(seen))
    rows = [
        (id_, _rule_status(id_, rule, compiled), describe_rule(rule), rule.comment)
        for id_, rule in sorted(current.items())
    ]
    click.echo("\n".join(format_columns(rows)) or "no rules")


def _rule_status(id_: str, rule: Rule, compiled: CompiledRules) -> str:
    return "disabled" if rule.disable else "infeasible" if id_ in compiled.infeasible else "followed"


def _parse_nodes(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, int]:
    nodes: dict[str, int] = {}
    for text in values:
        node, _equals, priority = text.partition("=")
        if ":" in node or (priority and not priority.isdecimal()):
            raise click.BadParameter(f"'{text}': write NODE or NODE=PRIORITY, such as node1=2")
        nodes[node] = int(priority or 0)
    return nodes


@rules.command("add", help=ADD_HELP, short_help="Add a rule.")
@click.argument("id_", metavar="ID")
@click.argument("sids", metavar="SERVICE...", nargs=-1, required=True, shell_complete=complete_service)
@click.option(
    "--on",
    "nodes",
    multiple=True,
    metavar="NODE[=PRIORITY]",
    callback=_parse_nodes,
    shell_complete=complete_node,
    help="Run the services on this node.",
)
@click.option(
    "--strict", is_flag=True, help="With --on: never use any other node. With --after: wait without a time limit."
)
@click.option(
    "--after",
    multiple=True,
    metavar="SERVICE",
    shell_complete=complete_service,
    help="Start the services when this one runs.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(0),
    metavar="SECONDS",
    help="With --after: the longest wait (default: 300).",
)
@click.option("--together", "affinity", flag_value="positive", help="Run all services on the same node.")
@click.option("--apart", "affinity", flag_value="negative", help="Run each service on a different node.")
@click.option("--disable", is_flag=True, help="Add the rule without applying it.")
@click.option("--dry-run", is_flag=True, help="Only show which services would be moved.")
@click.option("--comment", default="", metavar="TEXT", help="A note, shown by `hacore rules`.")
@click.pass_obj
def add(
    directory: Path,
    /,
    id_: str,
    sids: tuple[str, ...],
    affinity: Any,
    nodes: dict[str, int],
    *,
    dry_run: bool,
    **options: Any,
) -> None:
    if ":" in id_ and id_ not in sids:
        raise click.UsageError(f"the rule's ID comes before the services: `hacore rules add ID {id_} {' '.join(sids)}`")
    if sum(map(bool, (nodes, affinity, options["after"]))) != 1:
        raise click.UsageError("give one of --on NODE, --together, --apart and --after SERVICE")
    if options["strict"] and affinity:
        raise click.UsageError("--strict requires --on or --after")
    if options["timeout_s"] is not None and (options["strict"] or not options["after"]):
        raise click.UsageError("--timeout requires --after, and excludes --strict")
    rule = _make_rule(list(sids), affinity, nodes, **options)

    def change(snapshot: Snapshot) -> dict[str, Rule]:
        current = rules_of(snapshot)
        if id_ in current:
            raise click.ClickException(f"rule {id_} already exists; remove it with `hacore rules remove {id_}`")
        for node in nodes:
            require_member(snapshot, node)
        for sid in (*sids, *options["after"]):
            refuse_group_member(resources_of(snapshot), sid)
        if cycle := dict(find_cycles({**current, id_: rule})).get(id_):
            raise click.ClickException(f"rule {id_} was not added, because {cycle}; see `hacore rules`")
        return {**current, id_: rule}

    with connect_store(directory) as store:
        expected = plan(
            read(store), lambda seen: with_documents(seen, {RULES: dump(change(seen))}), describe=describe_service
        )
        if not dry_run:
            update(store, RULES, change, depends_on=(MEMBERS,))
    click.echo(f"{'would add' if dry_run else 'added'} {id_}: {describe_rule(rule)}")
    for line in (*describe_moves(expected), *(f"not followed: {it}" for it in _format_infeasible(expected.infeasible))):
        click.echo(line)


def _make_rule(sids: list[str], affinity: Any, nodes: dict[str, int], *, strict: bool, **options: Any) -> Rule:
    after, timeout_s = list(options.pop("after")), options.pop("timeout_s")
    if timeout_s is not None:
        options["timeout_s"] = timeout_s
    try:
        if after:
            return StartOrder(sids, after, strict=strict, **options)
        if affinity:
            return ResourceAffinity(sids, affinity, **options)
        return NodeAffinity(sids, nodes, strict, **options)
    except ValueError as problem:
        raise click.ClickException(str(problem)) from None


@rules.command(short_help="Remove a rule.")
@click.argument("id_", metavar="ID")
@click.pass_obj
def remove(directory: Path, id_: str) -> None:
    """Remove the rule ID."""

    def change(snapshot: Snapshot) -> dict[str, Rule]:
        current = rules_of(snapshot)
        if id_ not in current:
            raise click.ClickException(
                f"there is no rule {id_}; existing rules: {', '.join(sorted(current)) or 'none'}"
            )
        return {name: rule for name, rule in current.items() if name != id_}

    with connect_store(directory) as store:
        update(store, RULES, change)
    click.echo(f"removed {id_}")


@rules.command(short_help="Show contradictory or impossible rules.")
@click.option(
    "--file",
    "source",
    type=click.File(),
    metavar="FILE",
    help="Check rules and nodes in a JSON file instead of the cluster's.",
)
@json_option
@click.pass_context
def check(ctx: click.Context, source: IO[str] | None, as_json: bool) -> None:
    """Show which rules cannot be followed, and why. The master ignores them and follows the others.

    FILE (- for standard input) contains {"nodes": [...], "rules": ...}, with the rules by id, or as a list with ids.
    Other keys are ignored, so a scenario file works, too.

    \b
    Exit codes: 0 all rules can be followed; 1 some cannot; 2 usage error.
    """
    if source is None:
        with connect_store(ctx.obj) as store:
            seen = read(store)
        current: Rules = rules_of(seen)
        members = members_of(seen)
    else:
        current, members = _read_file(source)
    compiled = compile_rules(current, members)
    if as_json:
        print_json({"rules": len(current), "infeasible": compiled.infeasible})
    else:
        click.echo("\n".join(_format_infeasible(compiled.infeasible)) or f"all {len(current)} rules can be followed")
    ctx.exit(1 if compiled.infeasible else 0)


def _read_file(source: IO[str]) -> tuple[Rules, list[str]]:
    try:
        value = json.load(source)
    except (ValueError, RecursionError) as problem:
        raise DocumentError(f"{source.name}: this is not JSON: {problem}") from None
    if not isinstance(value, dict) or not isinstance(value.get("nodes"), dict | list):
        raise DocumentError(f'{source.name}: write {{"nodes": [...], "rules": [...]}}')
    return parse_rules(value.get("rules"), f"{source.name}: rules"), [str(node) for node in value["nodes"]]


def _format_infeasible(infeasible: Mapping[str, list[str]]) -> list[str]:
    return format_columns((id_, reason) for id_, reasons in sorted(infeasible.items()) for reason in reasons)
