"""Lets an operator replace the stored identity of a service's disk: see :mod:`hacore.core.documents.disk_records`."""

from __future__ import annotations

import re

from msgspec.structs import replace

from hacore.admin.api import service_goals
from hacore.admin.api.arguments import get_configured
from hacore.admin.api.control import read_view
from hacore.admin.api.service_edits import ServiceEditor
from hacore.admin.api.store_access import read, update
from hacore.admin.api.write_path import Applied
from hacore.core.documents.disk_records import IDENTITIES, DiskRecords, identities_of, replace_identity
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.names import join_names
from hacore.core.documents.resources import resources_of
from hacore.core.errors import ArgumentError, RefusedError
from hacore.core.protocol.store_requests import Snapshot


class DiskAcceptor(ServiceEditor):
    """The method of ``Cluster`` for the identities of disks."""

    def accept_disk(self, sid: str, old: str, new: str, *, dry_run: bool = False) -> Applied:
        """Do the same as :meth:`start`, with the disk whose UUID or GUID is ``new`` in place of that with ``old``.

        A refused start names both. Raises RefusedError if the service has a disk with neither of them, or runs.
        """
        if not all(re.fullmatch(r"[\w:.+-]+", identity) for identity in (old, new)):
            raise ArgumentError(f"give the old and the new UUID or GUID as OLD=NEW; `hacore status {sid}` shows both")

        def change(snapshot: Snapshot) -> dict[str, DiskRecords]:
            get_configured(resources_of(snapshot), sid)
            identities = identities_of(snapshot)
            records = identities.get(sid, {})
            stored = sorted({record.identity for record in records.values()} - {""})
            if old not in stored and new not in stored:  # with the new one, the command is only repeated
                known = f"it has used {join_names(stored)}" if stored else "it has no stored identity yet"
                raise RefusedError(f"{sid} has no disk with the identity {old}; {known}")
            return identities | {sid: replace_identity(records, old, new)}

        seen = read(self.store)
        is_changed = change(seen) != identities_of(seen)
        record = status_of(seen).services.get(sid)
        if is_changed and record and record.running:
            raise RefusedError(
                f"{sid} still runs on {record.node} with its old disk, so another node probably sees a wrong one; "
                f"connect the right disk there, or to replace the disk, first run `hacore stop {sid}`"
            )
        self.start(sid, dry_run=True)  # a refusal must precede the write
        if not dry_run:
            update(self.store, IDENTITIES, change, (RESOURCES,))
        started = self.start(sid, dry_run=dry_run)
        goal = service_goals.recover_states(
            read_view(self), {sid: "started"}
        )  # an attempt may have begun before the write
        return replace(started, _goal=goal, is_changed=is_changed or started.is_changed)
