"""Find the outages of services for which no daemon emits an event, in the documents from which `status` shows them.

hacore neither stops nor starts a service that a package upgrade or a backup has locked, and a worker or an LRM that
hangs emits nothing. This does no input or output.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from hacore.core.documents.checks import is_ready
from hacore.core.documents.document_codec import DocumentError
from hacore.core.documents.document_keys import STATUS, lrm_key
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import NOT_RUNNING_STATES
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT, describe_hang, hangs_of
from hacore.core.documents.progress import name_stall
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from hacore.core.protocol.job_requests import HangingJob, HangSubject
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.history.cluster_history import MAX_SERVICES, PAUSE_EVENT, UNOBSERVED_EVENT, Entry, shorten


def list_active_services(snapshot: Snapshot, node: str) -> list[str]:
    """Return the services that the master expects to run on the node; none if its document is invalid."""
    # To decode the whole status would be too slow for the thread of a daemon.
    with suppress(AttributeError, LookupError, TypeError):
        records = snapshot[STATUS].value["services"].items()
        return [sid for sid, record in records if record["node"] == node and record["state"] not in NOT_RUNNING_STATES]
    return []


def list_needing_services(snapshot: Snapshot, node: str, check: str) -> list[str]:
    """Return those of :func:`list_active_services` that need the node check."""
    with suppress(DocumentError):
        rules = compile_rules(rules_of(snapshot), node_names_of(snapshot))
        return [sid for sid in list_active_services(snapshot, node) if check in rules.checks_of(sid)]
    return []


class SilentOutages:
    """Follows the reports of one node, as its LRM reads them back."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._revisions: tuple[int, int] | None = None
        """Those of the two reports at the last read; None before the first one."""
        self._paused: set[str] = set()
        """The services that are down since a lock, and whose next start has no entry yet."""
        self._locked: set[str] = set()
        """The services that the last report has shown as down under a lock."""
        self._hangs: set[HangSubject] = set()

    def observe_start(self, sid: str) -> None:
        """Note that hacore has started the service, which has an entry of its own."""
        self._paused.discard(sid)

    def observe_read(self, snapshot: Snapshot, base: Entry) -> list[Entry]:
        """Return an entry like ``base`` for each outage that has begun, and for each start by another program."""
        revisions = snapshot[lrm_key(self._node)].revision, snapshot[HANGS_REPORT.key(self._node)].revision
        earlier = self._revisions
        if revisions == earlier:
            return []
        self._revisions = revisions
        with suppress(DocumentError):  # the daemon reports that
            entries = [*self._follow_locks(snapshot, base), *self._follow_hangs(snapshot, base)]
            return entries if earlier else []  # an earlier LRM has recorded what its reports show
        return []

    def _follow_locks(self, snapshot: Snapshot, base: Entry) -> Iterator[Entry]:
        lrm = lrm_of(snapshot, self._node)
        locks = {sid: report.busy for sid, report in lrm.services.items() if report.busy and report.busy.is_paused}
        if not (locks or self._paused or self._locked):
            return
        active = list_active_services(snapshot, self._node)
        locked = locks.keys() & active
        for sid in sorted(locked - self._locked):
            self._paused.add(sid)
            yield replace(base, event=PAUSE_EVENT, services=[sid], about={"lock": shorten(locks[sid].operation)})
        self._locked = locked
        self._paused.intersection_update(active)
        for sid in sorted(self._paused - locked):
            record = snapshot[STATUS].value["services"][sid]
            answer = lrm.get_answer(record.get("request_id", ""))
            runs = answer.result == "success" and is_ready(answer.health)
            # A shutdown ends a lock without a new result.
            if runs and record["state"] == "started" and lrm.mode != "shutdown":
                self._paused.remove(sid)
                yield replace(base, event="service_started", services=[sid])

    def _follow_hangs(self, snapshot: Snapshot, base: Entry) -> Iterator[Entry]:
        hangs = set(hangs_of(snapshot, self._node))
        for hang in sorted(hangs - self._hangs, key=str):
            sids = [hang.sid] if isinstance(hang, HangingJob) else list_active_services(snapshot, self._node)
            if sids:
                about = {"problem": shorten(describe_hang(hang))}
                yield replace(base, event=UNOBSERVED_EVENT, services=sids[:MAX_SERVICES], about=about)
        self._hangs = hangs


class LrmStalls:
    """Follows the defects of one node, as its CRM reads them."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._problem: str | None = None
        """The LRM's stall at the last read, or ""; None before the first one."""

    def observe_read(self, snapshot: Snapshot, base: Entry) -> list[Entry]:
        """Return an entry like ``base`` if a stall of the LRM has begun to hide services."""
        earlier = self._problem
        with suppress(DocumentError):  # the daemon reports that
            self._problem = DEFECTS_REPORT.read(snapshot, self._node).get(name_stall("lrm"), "")
        if earlier == "" and self._problem and (sids := list_active_services(snapshot, self._node)):
            about = {"problem": shorten(self._problem)}
            return [replace(base, event=UNOBSERVED_EVENT, services=sids[:MAX_SERVICES], about=about)]
        return []
