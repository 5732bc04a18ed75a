"""The catalogue of the store's documents: key, type, writer and lifetime. docs/reference/documents.md shows it.

The checks of documents, the removal of a node and `hacore cluster document` follow these entries. Only the reports of
nodes expire. Safety rests on the other documents, so they outlast a boot, and the removal of their node or service.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from hacore.core.documents import document_types, node_reports
from hacore.core.documents.document_keys import (
    ADMITTED,
    DISMISSED,
    DYNAMIC_STATS,
    HOLDS,
    LISTENERS,
    NEEDED_MOUNTS,
    OWNERS,
    PAIR_KEY,
    RULES,
    SECRET_KEY,
    STATIC_STATS,
    UPDATE,
    machine_key,
)
from hacore.core.documents.document_types import (
    EACH_ENTRY,
    DocumentType,
    Lifetime,
    Repair,
)
from hacore.core.documents.generation import GENERATION_KEY, Generation
from hacore.core.documents.load_figures import DynamicStats, StaticStats
from hacore.core.documents.needed_mounts import NeededMounts
from hacore.core.documents.node_reports import NodeReport
from hacore.core.documents.notices import NOTICES, Notices
from hacore.core.documents.operator_documents import Update
from hacore.core.documents.power_cuts import PowerCut, power_cut_key
from hacore.core.documents.progress import LastRound, mark_key, progress_key
from hacore.core.documents.replica_records import ReplicaRecord, record_key
from hacore.core.documents.resources import Admitted
from hacore.core.documents.rules import Rule
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.documents.timer_records import TimerRecord, timer_key
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import HISTORY
from hacore.interlock.hold_records import HoldRecord
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key, expiry_key
from hacore.interlock.owners import Owners

_NODES_AND_SERVICES = ("nodes/*", "services/*", "*")
_MAIN_PROCESS = "the node's main process"
_REPORTER = "the node's reporter"
_SHAPE_COMMANDS = "`cluster create`, `node join`, `node remove`"


class _ReportType(DocumentType, frozen=True, kw_only=True):
    """A kind of document of which each node writes its own."""

    report: NodeReport[Any]


def _describe_report(report: NodeReport[Any], content: str, writer: str = "the node's LRM") -> DocumentType:
    parts = EACH_ENTRY if report.has_entries else ()
    key = report.key("NODE")
    return _ReportType(key, report.content, writer, content, lifetime=report.lifetime, parts=parts, report=report)


DOCUMENT_TYPES = (
    document_types.FORMAT_TYPE,
    document_types.RESOURCES_TYPE,
    DocumentType(RULES, dict[str, Rule], "operators", "The rules of placement and start order.", parts=EACH_ENTRY),
    document_types.SETTINGS_TYPE,
    document_types.MEMBERS_TYPE,
    document_types.COMMANDS_TYPE,
    DocumentType(DISMISSED, list[str], "`node dismiss`", "The past events that are no longer shown.", Repair.DELETE),
    DocumentType(NOTICES, Notices, "`daemon notify`", "Which problems were reported, and by whom.", Repair.DELETE),
    DocumentType(UPDATE, Update, "`node update`", "The update that is in progress."),
    DocumentType(
        STATIC_STATS, StaticStats, "operators", "Sizes that replace the reported ones.", parts=_NODES_AND_SERVICES
    ),
    DocumentType(
        DYNAMIC_STATS,
        DynamicStats,
        "monitoring tools",
        "Usage that replaces the reported one.",
        parts=_NODES_AND_SERVICES,
    ),
    document_types.STATUS_TYPE,
    DocumentType(
        ADMITTED,
        dict[str, Admitted],
        "the master; a command for a first address or disk",
        "The configurations in effect.",
        parts=EACH_ENTRY,
    ),
    document_types.LRM_TYPE,
    DocumentType(MANAGER_LOCK_KEY, Lock, "the CRMs", "The master's lock, with its token.", Repair.NONE),
    DocumentType(
        agent_lock_key("NODE"), Lock, "the node's LRM; the master", "The node's lock, with its token.", Repair.NONE
    ),
    DocumentType(OWNERS, Owners, "the interlocks", "The node on which each service may run.", Repair.NONE),
    DocumentType(
        HOLDS, dict[str, HoldRecord], "the interlocks", "The service that may use each address or disk.", Repair.NONE
    ),
    DocumentType(
        expiry_key("NODE"),
        dict[str, int],
        "the node's CRM",
        "Expired locks that do not list the master.",
        parts=EACH_ENTRY,
    ),
    DocumentType(progress_key("NODE", "crm"), LastRound, "the node's CRM", "Its last complete round.", Repair.NONE),
    DocumentType(progress_key("NODE", "lrm"), LastRound, "the node's LRM", "Its last complete round.", Repair.NONE),
    DocumentType(
        mark_key("NODE"),
        bool,
        "the node's CRM; the master",
        "Keeps a stalled LRM from renewing its lock while its node is marked for fencing.",
        Repair.NONE,
    ),
    DocumentType(
        heartbeat_key("NODE"),
        dict,
        "the node's daemons; a takeover",
        "A sign of life. The last one announces an orderly shutdown.",
        Repair.NONE,
    ),
    DocumentType(machine_key("NODE"), dict, _MAIN_PROCESS, "The machine that is this node.", Repair.NONE),
    DocumentType("upgraded/NODE", str, _MAIN_PROCESS, "Lets nodes with 0.4.0 start, until format 3.", Repair.NONE),
    DocumentType("refused/NODE", list, "refused machines", "The machines that tried to be this node.", Repair.DELETE),
    DocumentType("timing/NODE", dict, _MAIN_PROCESS, "The timing that the node's daemons use.", Repair.DELETE),
    DocumentType(SECRET_KEY, dict, "the CRMs", "The key for messages between nodes.", Repair.DELETE),
    DocumentType(f"{LISTENERS}NODE", dict, "the node's CRM", "Where it listens for these messages.", Repair.DELETE),
    DocumentType(ETCD_KEY, dict, _SHAPE_COMMANDS, "The machines that vote in etcd.", Repair.NONE),
    DocumentType(
        PAIR_KEY, bool | dict, f"{_SHAPE_COMMANDS}; a pair's nodes", "Exists while the cluster is a pair.", Repair.NONE
    ),
    DocumentType("peers/departure", str, "a pair's nodes", "The node that is giving up its vote.", Repair.DELETE),
    DocumentType(
        GENERATION_KEY,
        Generation,
        "`cluster recover`, `cluster restore`",
        "Which of two stores with a common past counts.",
        Repair.DELETE,
    ),
    DocumentType(
        power_cut_key("NODE"),
        PowerCut,
        "the CRM or the takeover that has used the fence devices",
        "Who has last cut the power of the node's machine.",
        lifetime=Lifetime.MEMBERSHIP,
    ),
    document_types.IDENTITIES_TYPE,
    DocumentType(record_key("NAME"), ReplicaRecord, "nodes with replicated data", "Which replicas are current."),
    DocumentType(
        NEEDED_MOUNTS,
        dict[str, NeededMounts],
        "commands; the LRM that has the service",
        "The shares and encrypted datasets without which each service does not start.",
        parts=EACH_ENTRY,
    ),
    DocumentType(timer_key("ID"), TimerRecord, "the LRM that has the timer", "Its runs, so that none is repeated."),
    DocumentType(
        f"{HISTORY}NAME", Any, "daemons and commands", "The history. It is read only on request.", Repair.DELETE
    ),
    _describe_report(
        node_reports.PRESENCE_REPORT, "Whether new services of other nodes, or changed configurations, run there."
    ),
    _describe_report(node_reports.COPIES_REPORT, "The second copies of services that the node has found or stopped."),
    _describe_report(node_reports.CHECKS_REPORT, "The state of each node check."),
    _describe_report(
        node_reports.DEFECTS_REPORT, "Why the node cannot run services.", "the node's daemons; the master"
    ),
    _describe_report(node_reports.HANGS_REPORT, "What hangs on the node."),
    _describe_report(node_reports.FINDINGS_REPORT, "Its findings, and the facts that commands compare.", _REPORTER),
    _describe_report(node_reports.LOCAL_DATA_REPORT, "The data that services keep on the node's own disks."),
    _describe_report(node_reports.LATE_MOUNTS_REPORT, "The disks that were mounted after the start of a service."),
    _describe_report(node_reports.SEEN_DISKS_REPORT, "Whether the node sees the disks of the others' late mounts."),
    _describe_report(node_reports.REACH_REPORT, "The nodes that it reaches in each network, and those cut off there."),
    _describe_report(node_reports.DEVICES_REPORT, "The other nodes' fence devices that fail there."),
    _describe_report(node_reports.PREREQUISITES_REPORT, "The services that it has checked, and what it lacks."),
    _describe_report(
        node_reports.BOOT_STARTERS_REPORT, "What activates the disks of services when the node boots.", _REPORTER
    ),
    _describe_report(
        node_reports.AUTOSTART_REPORT, "The containers and guests that start when the node boots.", _REPORTER
    ),
    _describe_report(node_reports.LOAD_REPORT, "The size and the usage of the node and its services.", _REPORTER),
    _describe_report(node_reports.TASK_REPORTS["crm"], "Its failing tasks that safety needs.", "the node's CRM"),
    _describe_report(node_reports.TASK_REPORTS["lrm"], "Its failing tasks that safety needs."),
    _describe_report(node_reports.REPLICAS_REPORT, "The node's view of replicated data."),
    _describe_report(
        node_reports.LOST_MACHINES_REPORT, "The old machines that have returned after a recovery.", "the node's CRM"
    ),
)
NODE_REPORTS = tuple(kind.report for kind in DOCUMENT_TYPES if isinstance(kind, _ReportType))


def find_entry(key: str) -> DocumentType | None:
    """Return the catalogue's entry for the document with this key; None if the key is unknown."""
    return next((kind for kind in DOCUMENT_TYPES if kind.has_key(key)), None)


@lru_cache(maxsize=4096)  # called for each key of each read
def type_of(key: str) -> DocumentType | None:
    """Return the entry by which the filter checks this document; None if the filter does not check it."""
    kind = find_entry(key)
    return kind if kind and kind.repair is Repair.EDIT else None


def list_report_keys(node: str) -> list[str]:
    """Return the keys of the documents that end with the node's membership, at the latest."""
    return [kind.key.replace("NODE", node) for kind in DOCUMENT_TYPES if kind.lifetime is not Lifetime.PERMANENT]
