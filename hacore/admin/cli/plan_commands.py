"""``hacore plan`` and ``--dry-run``: preview the effect of a change or failure on a copy of the documents.

``hacore drill`` checks what a plan assumes: that the starts succeed.
"""

from __future__ import annotations

import json
import signal
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import click

from hacore.admin.api.arguments import get_managed
from hacore.admin.api.configuration import Difference
from hacore.admin.api.drill import MOVE_TIMEOUT_S, DrillReport
from hacore.admin.api.redundancy import Redundancy, check_redundancy
from hacore.admin.api.store_access import read
from hacore.admin.api.write_path import Applied
from hacore.admin.cli.api_calls import open_cluster, report
from hacore.admin.cli.completion import Node, OptionalService
from hacore.admin.cli.json_output import is_json
from hacore.admin.cli.options import (
    ClusterFile,
    Yes,
    seconds,
)
from hacore.admin.cli.output import format_paragraph, print_answer, progress_bar, wrap
from hacore.admin.cli.parameters import command, from_signature, option
from hacore.admin.cli.results import Change
from hacore.admin.machine.processes import handle_signals
from hacore.core.documents.document_codec import dump
from hacore.core.manager.dry_run import Plan
from hacore.core.manager.round_state import Event
from hacore.core.protocol.requests import JSON

HELP = """Preview what happens if nodes fail. Nothing is changed.

\b
Examples:
  hacore plan node-down node1
  hacore plan failures cluster.toml --nodes 2

The preview assumes that every stop succeeds, and every start on a node that is ready; `hacore drill` tries that. To
preview a command, such as `hacore move`, `hacore node drain` or `hacore apply`, give it --dry-run.

Exit codes: 0 all services survive; 1 one does not; 2 usage error.
"""

EFFECTS = {
    "started": "{sid} {would} run on {node}",
    "migrate": "{sid} {would} move live from {node} to {target}",
    "relocate": "{sid} {would} move from {node} to {target}",
    "request_stop": "{sid} {would} stop on {node}",
    "restart": "{sid} {would} restart on {node}",
    "freeze": "{sid} {would} be left alone on {node}",
    "error": "{sid} {would} be FAILED on {node}",
    "service_recovered": "{sid} {would} fail over from {node} to {target}",
    "fence_done": "{node} {would} be fenced",
    "command_refused": "The request {would} be refused: {reason}",
}
"""By the new state of a service, or else by the event."""
_ENDING_SIGNALS = signal.SIGTERM, signal.SIGHUP
STARTED_FROM = {"new", "request_start", "request_start_balance", "stopped"}


plan = click.Group("plan", help=HELP)


class Preview(Change, frozen=True, kw_only=True):
    """The answer of ``move`` and ``node drain`` with --dry-run."""

    plan: dict[str, Any]
    """As in ``hacore plan node-down --json``."""


class ConfigurationChange(Preview, frozen=True, kw_only=True):
    """The answer of a command that changes services, rules, settings or fence devices."""

    differences: Sequence[Difference]
    restarts: Sequence[str]


def report_plan(expected: Plan, *, is_changed: bool | None = None) -> None:
    """Print a plan, and end the command; with exit code 1 unless the plan is possible.

    The dry run of a command passes whether that command would change anything.
    """
    answer = dump_plan(expected) if is_changed is None else Preview(changed=is_changed, plan=dump_plan(expected))
    print_answer(answer, format_plan(expected) or ["No service would be affected."])
    sys.exit(0 if expected.is_possible else 1)


@plan.command(short_help="Preview the failure of a node.")
@from_signature
def node_down(node: Node) -> None:
    """Preview what happens if NODE fails now and is fenced.

    \b
    Example:
      hacore plan node-down node1
    """
    report_plan(open_cluster().plan().node_down(node))


@plan.command(short_help="Check that the services in a file survive failures of nodes; needs no cluster.")
@from_signature
def failures(
    path: ClusterFile,
    *,
    count: int = option("How many nodes fail at once.", "--nodes", type=click.IntRange(1), default=1),
) -> None:
    """Check that every started service in FILE survives the failure of any node. FILE is as for `hacore apply`.

    \b
    Example:
      hacore plan failures cluster.toml --nodes 2

    Each failure begins with the services where `hacore apply` would put them in an empty cluster. The store needs a
    majority of the file's store_members, which are its nodes by default. Without store_members, two nodes that both
    have fence devices count as a pair, of which either takes over.

    Exit codes: 0 all started services are protected; 1 one is not, FILE protects none, a rule cannot be followed, or
    FILE has a mistake; 2 usage error.
    """
    with progress_bar() as advance:
        result = check_redundancy(path, count, advance)
    print_answer(dump_redundancy(result), format_redundancy(result, count))
    sys.exit(0 if result.is_met else 1)


def dump_redundancy(result: Redundancy) -> JSON:
    """Return the result as --json prints it."""
    return {"is_met": result.is_met, "protected": result.protected, **dump(result)}


def format_redundancy(result: Redundancy, count: int = 1) -> Iterator[str]:
    """Yield what was assumed, the services that are not protected and why, and last the number of the others."""
    if agents := ", ".join(result.unchecked_agents):
        yield format_paragraph(f"the parameters of {agents}; to check them, install each agent here.", "Not checked: ")
    advice = "Otherwise, set store_members in the file."
    if result.is_pair_assumed:
        yield format_paragraph(f"the nodes are a pair, of which either takes over. {advice}", "Assumed: ")
    elif result.is_store_assumed:
        has_guests = any(sid.startswith(("vm:", "ct:")) for sid in result.services + result.stopped + result.unmanaged)
        store = "pmxcfs" if has_guests else "etcd"
        yield format_paragraph(f"{store} runs on {', '.join(result.store_members)}. {advice}", "Assumed: ")
    for id_, reasons in sorted(result.infeasible.items()):
        yield from (format_paragraph(f"Rule {id_} cannot be followed: {reason}.") for reason in reasons)
    reasons_by_services = defaultdict(list)
    for loss in result.losses:
        when = f"Without {' and '.join(loss.nodes)}" if loss.nodes else "Even without a failure"
        reasons_by_services[loss.services].append(f"{when}, {loss.reason}.")
    for sids, reasons in reasons_by_services.items():
        yield format_paragraph(", ".join(sids), "Not protected: ")
        yield from (wrap(reason, "  ") for reason in reasons)
    others = {
        "Not protected, because unmanaged: ": result.unmanaged,
        "Not protected, because stopped: ": result.stopped,
        "Protected: ": result.protected,
    }
    yield from (format_paragraph(", ".join(sids), label) for label, sids in others.items() if sids)
    total = len(result.services) + len(result.stopped) + len(result.unmanaged)
    services = "service" if total == 1 else "services"
    failed = f"any {count} nodes" if count > 1 else "any node"
    answer = f"{len(result.protected)} of {total} {services} will be protected against the failure of {failed}."
    yield wrap(f"{answer} But correct the rules first." if result.infeasible else answer)


def describe_change(applied: Applied) -> ConfigurationChange:
    """Return a change as --json prints it."""
    return ConfigurationChange(
        changed=applied.is_changed,
        warnings=applied.warnings,
        plan=dump_plan(applied.plan),
        differences=applied.differences,
        restarts=applied.restarts,
    )


def report_change(
    applied: Applied,
    summary: str = "",
    wait_s: float | None = None,
    *,
    dry_run: bool = False,
    answer: Change | None = None,
) -> None:
    """Report a change like any operation. After a dry run, print its differences and effects instead of the summary."""
    if is_json():  # the text needs no plan, which takes long in a large cluster
        answer = answer or describe_change(applied)
    if dry_run:
        report(applied, summary="\n".join(format_change(applied, dry_run=True)), answer=answer)
    else:
        report(applied, wait_s, summary, answer=answer)


def format_differences(applied: Applied) -> Iterator[str]:
    """Yield a line for each entry that differs, and below it one for each of its values. Secrets are masked."""
    for difference in applied.differences:
        yield f"{difference.action} {difference.section} {difference.name}"
        for key, values in difference.values.items():
            old, new = ("default" if value is None else json.dumps(value) for value in values)
            text = {"add": new, "change": f"{old} -> {new}", "remove": old}[difference.action]
            yield f"    {key}: {text}" if key else f"    {text}"


def format_change(applied: Applied, *, dry_run: bool, is_asking: bool = False) -> Iterator[str]:
    """Yield the lines that describe the differences of a change, and its effects."""
    yield from format_differences(applied)
    if effects := format_plan(applied.plan, applied.restarts, is_preview=dry_run):
        yield from ("", *effects, "") if applied.differences else effects
    if dry_run and any(event.kind == "service_added" for event in applied.plan.events):
        yield format_paragraph("not checked: whether each node has what the new services need")
    count = len(applied.differences) or len(applied.restarts)
    changes = "1 change" if count == 1 else f"{count} changes"
    if not count:
        yield "no changes"
    elif dry_run:
        yield changes if is_asking else f"{changes}; nothing was written"
    else:
        yield f"{changes} applied"


def dump_plan(result: Plan) -> JSON:
    """Return a plan as --json prints it."""
    return {**dump(result), "events": [{"event": event.kind, **event.fields} for event in result.events]}


def format_plan(result: Plan, restarts: Sequence[str] = (), *, is_preview: bool = True) -> list[str]:
    """Return one sentence per effect. Without ``is_preview``, the change has been made, and its effects will follow."""
    would = "would" if is_preview else "will"
    events = [it for it in result.events if it.kind != "service_recovered" or it.fields["sid"] not in result.waiting]
    effects = [
        *(f"{sid} {would} restart" for sid in restarts),
        *_describe_events(events, restarts, would),
        *(f"{sid} {would} have no node: {result.reasons[sid]}" for sid in result.unplaced),
    ]
    if not result.converged:
        effects.append(f"Services {would} keep moving, because no placement is stable")
    effects += (f"{sid} {reason}" for sid, reason in {**result.waiting, **result.stranded}.items())
    effects += (f"{sid} has no ready standby" for sid in result.without_standby if sid not in result.stranded)
    warnings = [
        *result.warnings,
        *(f"{sid}: {text}" for sid, text in result.doubtful_starts.items() if sid not in result.stranded),
        *(f"{sid} {text}" for sid, text in result.not_apart.items()),
        *(f"rule {id_} is not followed: {it}" for id_, reasons in sorted(result.infeasible.items()) for it in reasons),
    ]
    return [
        *(format_paragraph(f"{text}.") for text in effects),
        *(format_paragraph(text, "warning: ") for text in warnings),
    ]


def _describe_events(events: Iterable[Event], restarts: Sequence[str], would: str) -> list[str]:
    """Return what the events mean. A stop and the next start on the same node are one restart."""
    sentences: list[str] = []
    for event in events:
        effect = _find_effect(event)
        if effect not in EFFECTS:
            continue
        fields = {**event.fields, "would": would}
        if effect == "started" and (stop := EFFECTS["request_stop"].format(**fields)) in sentences:
            sentences.remove(stop)
            if fields["sid"] in restarts:
                continue
            effect = "restart"
        sentences.append(EFFECTS[effect].format(**fields))
    return sentences


def _find_effect(event: Event) -> str:
    """Return the key of an event in EFFECTS. That table lacks the events that are only a step towards another one."""
    if event.kind != "service_state":
        return event.kind
    if event.fields["to"] == "started" and event.fields["from"] not in STARTED_FROM:
        return ""
    return str(event.fields["to"])


@command
def drill(
    sid: OptionalService,
    *,
    timeout_s: float = seconds(
        "How long a move to a standby may take, including the health check.", default=MOVE_TIMEOUT_S
    ),
    yes: Yes,
) -> None:
    """Run a service on each of its standbys in turn, and return it to its node. Each move is an outage.

    \b
    Examples:
      hacore drill group:shop
      hacore drill --yes

    Without SERVICE, all started services are drilled, one after the other. Services that must stay together move
    together. Guests are shut down, too, because a failover boots them. On each node, the drill waits for the service's
    health check, and for the services that require it.

    After a failure or Ctrl-C, the service returns at once; a second Ctrl-C leaves it where it is. Its failback and
    rebalancing are off meanwhile. Nodes are left out if they are drained, or a rule or a lack of memory excludes them.

    Exit codes: 0 each standby has run the services; 1 otherwise; 2 usage error.
    """
    cluster = open_cluster()
    if sid:
        get_managed(read(cluster.store), sid)  # a misspelt name must not be confirmed first
    if not yes:
        subject = sid or "Every started service"
        click.confirm(f"{subject} will be restarted on each standby. Continue?", abort=True, err=True)
    # A move of its address may end the operator's session. Under nohup, the drill continues then.
    with handle_signals((it for it in _ENDING_SIGNALS if signal.getsignal(it) is signal.SIG_DFL), _interrupt_once):
        reports = cluster.drill(sid, timeout_s=timeout_s)
    has_passed = all(report.passed for report in reports)
    lines = [line for report in reports for line in _describe_drill(report)]
    if any(report.moves for report in reports):
        lines.append(wrap("If a node fails, add the failover time that `hacore cluster timing` shows."))
    verdict = "The drill has passed." if has_passed else "The drill has not passed."
    print_answer(dump(reports), [*lines, verdict if reports else "No service is started."])
    sys.exit(0 if has_passed else 1)


def _interrupt_once(_: int) -> None:
    """Act like Ctrl-C. The end of a session sends several signals, which must not interrupt the return."""
    for number in _ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def _describe_drill(report: DrillReport) -> Iterator[str]:
    yield format_paragraph(f"{', '.join(report.services)} on {report.node}")
    details = [
        *(f"{node} is no standby: {reason}" for node, reason in report.excluded.items()),
        *(f"{node} cannot be tried: {reason}" for node, reason in report.unavailable.items()),
        *(f"nothing was moved: {obstacle}" for obstacle in report.obstacles),
    ]
    for step in report.moves:
        outcome = f"FAILED: {step.problem}" if step.problem else f"running after a downtime of {step.downtime_s} s"
        details.append(f"move to {step.node}: {outcome}")
    if report.moves and not report.has_health_check:
        details.append("It has no health check, so clients may have waited longer.")
    yield from (wrap(text, "  ", "    ") for text in details)
