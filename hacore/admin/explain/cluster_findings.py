"""The findings of the cluster as a whole, and of its documents."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import InvalidDocument
from hacore.core.documents.document_keys import FORMAT_KEY
from hacore.core.documents.stored_format import format_of, list_unsupported_nodes
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import advise_command
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol import previous_release

MIGRATION_WRITES_PER_NODE = 100
"""A migration counts as stuck after this many writes to the store per node, which the heartbeats make within minutes.
The store has no time of its beginning, and it normally takes a few rounds."""


def check_cluster(view: ClusterView) -> Findings:
    """Yield the findings that concern all services, beginning with the reason why the states are outdated."""
    if view.outdated_machine:
        yield WarningCode.MACHINE_OUTDATED("", *view.outdated_machine)
    elif view.local_cluster is None:
        yield WarningCode.LOCAL_CLUSTER_STOPPED("", "the local cluster is not running", "run `hacore local up`")
    elif view.needs_master and not view.has_master:
        yield WarningCode.NO_ACTIVE_MASTER(
            "",
            "no node manages the cluster",
            "if that lasts, run `hacore doctor` on the nodes",
            f"{view.master.node} was in charge, and has stopped responding" if view.master.node else "",
            "no service is recovered and no command is carried out until a node takes over",
        )
    for part in view.invalid:
        if part.blocks:
            yield WarningCode.DECISIONS_BLOCKED(
                "", f"the document {part.document} is invalid", f"run `{part.repair}`", cause=part.reason
            )
    if disarm := view.manager.disarm:
        problem = "the cluster is paused" if disarm.state == "disarmed" else "the cluster is being paused"
        yield WarningCode.DISARMED(
            "",
            problem,
            advise_command("when done, run", "cluster resume"),
            outlook="no service is monitored, started, stopped or recovered",
        )
    for node in list_unsupported_nodes(view.snapshot):
        yield WarningCode.NODE_MAINTENANCE(
            node,
            f"{node} has last run a version of hacore before {previous_release.VERSION}",
            f"update all nodes to {previous_release.VERSION} first",
            outlook="no node starts the daemons of this version until then",
        )
    if view.is_shut_down:
        yield WarningCode.SHUT_DOWN(
            "",
            "the cluster is shut down",
            advise_command("to start them now, run", "cluster shutdown --cancel"),
            outlook="services stay stopped until the next boot",
        )
    if not view.invalid_timing and (progress := TimingChange(view.snapshot).describe()):
        yield WarningCode.TIMING_CHANGE("", progress)
    yield from _check_migration(view)


def _check_migration(view: ClusterView) -> Findings:
    stored = format_of(view.snapshot)
    writes = view.snapshot.revision - view.snapshot[FORMAT_KEY].revision
    is_late = writes > MIGRATION_WRITES_PER_NODE * len(view.nodes)
    if stored.complete < stored.number and is_late and view.has_master and view.master.node:
        yield WarningCode.MIGRATION_UNFINISHED(
            "",
            f"{view.master.node} has not finished converting the store to format {stored.number}",
            "run `journalctl -u hacore -p warning` and `hacore doctor` there",
            outlook="it keeps trying",
        )


def describe_invalid_document(part: InvalidDocument) -> Finding:
    """Return the finding for a part of a document that cannot be used."""
    place = f"the entry {part.entry} of the document" if part.entry else "the document"
    problem = f"{place} {part.document} is invalid"
    finding = WarningCode.INVALID_DOCUMENT(part.document, problem, f"run `{part.repair}`", part.reason, item=part.entry)
    if part.blocks:
        return replace(
            finding, outlook="until it is repaired, nothing is started, stopped or recovered", is_outage=True
        )
    return finding
