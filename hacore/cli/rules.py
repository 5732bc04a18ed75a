"""``hacore rules``: rules for placement and start order, and which of them are infeasible."""

from __future__ import annotations

from collections.abc import Mapping
from typing import IO, Any

import click

from hacore.api.rules import check_rules_file
from hacore.cli.check_options import check_options
from hacore.cli.completion import complete_node, complete_service
from hacore.cli.operations import open_cluster
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_answer
from hacore.cli.plan import describe_moves
from hacore.documents.redaction import MASK, is_secret, mask_document
from hacore.documents.rules import (
    CheckOfNode,
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rule,
    StartOrder,
    describe_rule,
)
from hacore.documents.schema import RULES, dump

ADD_HELP = """Add the rule ID for one or more services.

\b
  --on NODE=PRIORITY   run on the node with the highest priority that can take the service (repeat --on for each
                       node); without --strict, on any other node if none of them can
  --avoid NODE         run on this node only if no other one can take the service; with --strict never
  --together           run all of them on the same node
  --apart              run each of them on a different node
  --after SERVICE      start them when SERVICE runs, on whichever node (may be repeated); after --timeout they start
                       anyway, with --strict never. Running services are not restarted, and stops are not ordered
  --check-cmd TEXT     run them only on nodes where this check passes (or --check-http, --check-tcp); every node
                       runs it, as root. If it fails everywhere, nothing is stopped

Running services are moved at once if the rule requires it; the command lists them. With --dry-run it only shows what
would happen. The services may be added later. Rules that contradict each other are ignored, with a message; see `hacore
rules check`.

\b
Examples:
  hacore rules add near proc:web proc:db --together
  hacore rules add spread proc:web1 proc:web2 --apart
  hacore rules add spread proc:web1 proc:web2 --apart --dry-run
  hacore rules add big proc:db --on node1=2 --on node2=1 --strict
  hacore rules add spare proc:batch --avoid node1
  hacore rules add boot vm:101 --after vm:100 --timeout 120
  hacore rules add gateway ocf:vip --check-cmd 'ping -c 1 -W 2 192.0.2.1'
"""


@click.group(invoke_without_command=True, short_help="Show or change rules for placement and start order.")
@json_option
@click.pass_context
def rules(ctx: click.Context, as_json: bool) -> None:
    """Show the rules; `hacore rules add --help` explains them."""
    if ctx.invoked_subcommand is None:
        report = open_cluster().rules()
        rows = [(id_, report.status_of(id_), _describe(rule), rule.comment) for id_, rule in report.rules.items()]
        print_answer(mask_document(RULES, dump(report.rules)), format_columns(sorted(rows)) or ["no rules"], as_json)


def _describe(rule: Rule) -> str:
    text = describe_rule(rule)
    return f"{' '.join(rule.resources)} where {MASK} passes" if is_secret("", text) else text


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
@click.option("--avoid", multiple=True, metavar="NODE", shell_complete=complete_node, help="Prefer other nodes.")
@click.option(
    "--strict", is_flag=True, help="With --on or --avoid: make no exception. With --after: wait without a time limit."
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
@check_options("check", "check-", CheckOfNode)
@click.option("--disable", is_flag=True, help="Add the rule without applying it.")
@click.option("--dry-run", is_flag=True, help="Only show which services would be moved.")
@click.option("--comment", default="", metavar="TEXT", help="A note, shown by `hacore rules`.")
def add(id_: str, sids: tuple[str, ...], dry_run: bool, **options: Any) -> None:
    if ":" in id_ and id_ not in sids:
        raise click.UsageError(f"the rule's ID comes before the services: `hacore rules add ID {id_} {' '.join(sids)}`")
    rule = _make_rule(list(sids), **options)
    expected = open_cluster().add_rule(id_, rule, dry_run=dry_run)
    click.echo(f"{'would add' if dry_run else 'added'} {id_}: {describe_rule(rule)}")
    for line in describe_moves(expected):
        click.echo(line)
    for line in _format_infeasible(expected.infeasible):
        click.echo(f"not followed: {line}")


def _make_rule(sids: list[str], *, strict: bool, timeout_s: float | None, **options: Any) -> Rule:
    kinds = [options.pop(name) for name in ("nodes", "avoid", "affinity", "after", "check")]
    nodes, avoid, affinity, after, check = kinds
    if sum(map(bool, kinds)) != 1:
        raise click.UsageError("give one of --on NODE, --avoid NODE, --together, --apart, --after SERVICE and a check")
    if strict and (affinity or check):
        raise click.UsageError("--strict requires --on, --avoid or --after")
    if timeout_s is not None:
        if strict or not after:
            raise click.UsageError("--timeout requires --after, and excludes --strict")
        options["timeout_s"] = timeout_s
    if check:
        return NodeCheck(sids, CheckOfNode(**check), **options)
    if after:
        return StartOrder(sids, list(after), strict=strict, **options)
    if avoid:
        return NodeAvoidance(sids, list(avoid), strict, **options)
    return ResourceAffinity(sids, affinity, **options) if affinity else NodeAffinity(sids, nodes, strict, **options)


@rules.command(short_help="Remove a rule.")
@click.argument("id_", metavar="ID")
def remove(id_: str) -> None:
    """Remove the rule ID."""
    open_cluster().remove_rule(id_)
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
    report = check_rules_file(source) if source else open_cluster().rules()
    lines = _format_infeasible(report.infeasible) or [f"all {len(report.rules)} rules can be followed"]
    print_answer({"rules": len(report.rules), "infeasible": report.infeasible}, lines, as_json)
    ctx.exit(1 if report.infeasible else 0)


def _format_infeasible(infeasible: Mapping[str, list[str]]) -> list[str]:
    return format_columns((id_, reason) for id_, reasons in sorted(infeasible.items()) for reason in reasons)
