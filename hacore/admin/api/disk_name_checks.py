"""Refuses mistyped directories and unstable names of new disks, and verifies the correction of stored names."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from hacore.admin.api.configuration import Draft
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.reported_findings import STABLE_NAMES
from hacore.core.documents.disk_names import (
    UnstableName,
    apply_corrections,
    explain_bad_directory,
    list_corrections,
    list_directories,
    list_unstable_names,
)
from hacore.core.documents.findings_report import DISK_NAMES, are_disk_names_missing, read_stable_names
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.protocol.requests import JSON
from hacore.node.config.machine import load_config


def refuse_bad_directories(sid: str, new: Mapping[str, JSON], old: Mapping[str, JSON]) -> None:
    """Raise InvalidInputError if a disk gets a mistyped directory. One that the service has already blocks nothing."""
    stored = list_directories(sid, old)
    for directory in list_directories(sid, new):
        if directory not in stored and (mistake := explain_bad_directory(directory)):
            raise InvalidInputError(f"the directory {directory!r} of a disk of {sid} {mistake}")


def refuse_unstable_names(directory: Path, draft: Draft, sid: str) -> None:
    """Raise RefusedError if the service gets an unstable name. One that it has already blocks no change."""
    old = draft.old.services.get(sid)
    stored = {found.name for found in list_unstable_names(sid, old.config)} if old else set()
    for found in list_unstable_names(sid, draft.services[sid].config):
        if found.name not in stored:
            raise RefusedError(f"{sid} is refused, because {found.describe()}; {_advise(directory, draft, sid, found)}")


def _advise(directory: Path, draft: Draft, sid: str, found: UnstableName) -> str:
    """Return which name to use. This machine's disks count only if the service is not known to use another's."""
    config, node = load_config(directory), draft.services[sid].node
    record = draft.before.manager.services.get(sid)
    if record and record.running:
        current = found.find_replacement(draft.old.services[sid].config)
        for name in read_stable_names(draft.snapshot, record, current):
            return f"the disk that it uses on {record.node} is {name}"
    is_pinned = bool(record and record.running) or (sid not in draft.old.services and sid not in draft.placed)
    if is_pinned and node != config.node and not config.is_local:
        return f"use {STABLE_NAMES}; `lsblk -o +UUID` on {node} shows the disks there"
    return advise_by_this_machine(found)


def advise_by_this_machine(found: UnstableName) -> str:
    """Return which name to use: by the mount of the service's directory, or else by the disk that has the name now."""
    from hacore.services.stable_names import list_names_in_use, list_names_of_device

    if found.directory and (mounted := list_names_in_use(found)):
        return f"use {mounted[0]}, which is mounted on {found.directory} on this machine"
    if present := list_names_of_device(found):
        return f"if you mean the disk that has this name on this machine now, use {present[0]}"
    return f"use {STABLE_NAMES}"


def adopt_corrections(
    view: ClusterView, sid: str, old: Mapping[str, JSON], new: Mapping[str, JSON], *, restart: bool
) -> dict[str, JSON]:
    """Return the old configuration with those new names that the service's node has reported for its disks.

    Raises RefusedError if a new name is not among them, unless the service is to ``restart`` with another disk.
    """
    record, verified = view.manager.services.get(sid), {}
    for found, name in list_corrections(sid, old, new).items():
        from hacore.services.stable_names import is_among

        names = read_stable_names(view.snapshot, record, found.name)
        if is_among(name, names):
            verified[found] = name
        elif record and names and not restart:
            # The name may have been read on another node, where it belongs to the disk of another service.
            raise RefusedError(
                f"{sid} uses {names[0]} on {record.node}, and {name} is no known name of that disk; use the former, "
                "or add --restart now to change the disk, and then accept it as `hacore status` shows"
            )
        elif record and not restart and are_disk_names_missing(view.snapshot, record):
            alternative = "to use the new name without that check, add --restart now"
            raise RefusedError(f"{DISK_NAMES.explain_refusal(record.node, sid)}; {alternative}")
    return apply_corrections(old, verified)
