"""``cluster backup`` and ``cluster restore``: the configuration of a cluster in one file, and a new cluster from that.

A backup has no locks, records of services or certificates. So a restored cluster relies on no old state, searches for
each service before it starts it, and has a new authority, which shuts the old machines out.

The file is a line with ``MAGIC``, the number of the format and the SHA-256 of the rest, followed by JSON. A backup
always has the format of the version that has made it, except that 0.4.0 has written a 1.
"""

from __future__ import annotations

import json
import re
from codecs import BOM_UTF8
from collections.abc import Mapping
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.arguments import check_node_names
from hacore.admin.api.machine_checks import list_secret_files
from hacore.admin.api.setup import (
    CommonSettings,
    Setup,
    finish_patiently,
    read_origin,
    start_node,
)
from hacore.admin.api.setup.create import start_first_etcd_member
from hacore.admin.api.store_access import Report, connect_store, read_unchecked, record_in_history, report_nothing
from hacore.admin.machine.relay import read_health
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RULES
from hacore.core.documents.generation import GENERATION_KEY, Generation, choose_generation, generation_of
from hacore.core.documents.migrations import FORMAT, migrate
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.shape import etcd_urls_of, find_host
from hacore.core.documents.stored_format import convert_snapshot, explain_newer_format, make_format_documents
from hacore.core.documents.validation import DocumentFilter, find_invalid_parts
from hacore.core.errors import HacoreError, InvalidInputError, NotFoundError, RefusedError
from hacore.core.membership.machine_requests import PingNodes
from hacore.core.membership.recovery import SAVED_KEYS, CreateStore, restore_store, select_documents
from hacore.core.protocol.requests import Handlers
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import replace_private, sync_directory
from hacore.linux.user_files import MAX_GENERATED_BYTES, read_user_text
from hacore.node.config.directory import read_settings
from hacore.node.config.machine import CONFIG_NAME, has_authority
from hacore.node.runtime.generation_watch import list_lost_machines
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.runtime.member_host import find_answering, run_steps
from hacore.node.runtime.shape_keeper import settle_shape

MAGIC = b"hacore-backup"
_NUMBER = re.compile(rb"[1-9]\d{0,8}")


class Backup(Struct, frozen=True):
    """The content of a backup. It has passwords."""

    made_at: datetime
    nodes: list[str]
    addresses: dict[str, str]
    """Of the etcd members, by node or witness."""
    peers: PeerDirectory
    """For checking that the old nodes are silent, and for telling those that return about the new cluster."""
    common: CommonSettings
    documents: dict[str, Any]
    generation: int = 0
    """Absent in the backups of 0.2.0."""
    lost: list[PeerDirectory] = []
    """The machines that an earlier recovery or restore has left behind."""

    def check(self) -> None:
        """Raise ValueError or HacoreError unless a cluster can be restored from it."""
        check_node_names(self.nodes)
        # Other documents can name programs, too, which `hacore cluster restore --check` would not show.
        if any(key not in SAVED_KEYS and not key.startswith(record_key("")) for key in self.documents):
            raise ValueError("it has a document that belongs in no backup")
        if problem := _find_invalid(self._to_snapshot()):
            raise ValueError(problem)

    def _to_snapshot(self) -> Snapshot:
        return Snapshot({key: Document(value, 1) for key, value in {**self.documents, MEMBERS: self.nodes}.items()}, 1)

    def list_commands(self) -> list[str]:
        """Return a line for each thing that root would run or write. A mask could hide a command, so none is used."""
        snapshot = DocumentFilter().apply(self._to_snapshot())
        found: dict[str, object] = {}
        for sid, resource in resources_of(snapshot).items():
            found[sid] = resource.config or "what its name refers to, without settings"
            found |= {f"{sid} health": resource.health, f"{sid} health of members": resource.member_health}
        found |= {f"rule {name}": rule.get("check") for name, rule in (snapshot[RULES].value or {}).items()}
        found |= {f"fence devices of {node}": dump(levels) for node, levels in settings_of(snapshot).fencing.items()}
        found |= {"notify": self.common.notify, "files": sorted(self.common.secrets)}
        return [json.dumps({name: value})[1:-1] for name, value in found.items() if value]  # without control characters


class SavedBackup(Struct, frozen=True):
    """What a backup has, and the files of secrets that it lacks because they are not in the cluster's directory."""

    nodes: list[str]
    services: list[str]
    missing_files: list[str]


def save_backup(directory: Path, path: Path) -> SavedBackup:
    """Write a backup that only this user may read. Raises StoreError and OSError.

    Raises RefusedError if the configuration is invalid, or if ``path`` is another file than a backup.
    """
    if path.exists() and not _is_backup(path):
        raise RefusedError(f"{path} is no backup, and was not replaced; choose another name")
    with connect_store(directory) as store:
        snapshot, health = read_unchecked(store), read_health(store)
    if problem := _find_invalid(snapshot):  # such a backup must not replace a good one
        raise RefusedError(f"no backup was written: {problem}; see `hacore status`")
    if not node_names_of(valid := DocumentFilter().apply(snapshot)):
        raise RefusedError("no backup was written, because the store has no cluster; see `hacore doctor`")
    peers, common = PeerDirectory.of(snapshot), CommonSettings.read(directory, valid)
    addresses = {name: find_host(url) for name, url in etcd_urls_of(snapshot).items()}
    if health:
        addresses |= {member.name: find_host(member.url) for member in health.members if member.url}
    documents = select_documents(convert_snapshot(snapshot))
    made_at = datetime.fromtimestamp(time_of_day_s(), UTC)
    number, lost = generation_of(snapshot).number, [it.for_successor() for it in list_lost_machines(snapshot)]
    backup = Backup(made_at, node_names_of(valid), addresses, peers.for_successor(), common, documents, number, lost)
    content = msgspec.json.encode(backup)
    replace_private(path, _format_heading(content, FORMAT) + b"\n" + content)
    sync_directory(path.parent)
    record_in_history(directory, f"cluster backup {path.absolute()}")
    saved = {directory.absolute() / name for name in common.secrets}
    missing = [str(file) for file in list_secret_files(valid) if file not in saved]
    return SavedBackup(backup.nodes, sorted(resources_of(valid)), missing)


def _find_invalid(snapshot: Snapshot) -> str:
    """Return the first invalid part of the documents that belong in a backup; "" if there is none."""
    return next((str(part) for part in find_invalid_parts(snapshot) if part.key in {MEMBERS, *SAVED_KEYS}), "")


def _format_heading(content: bytes, number: int) -> bytes:
    return b" ".join([MAGIC, b"%d" % number, sha256(content).hexdigest().encode()])


def _is_backup(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return MAGIC in file.read(len(BOM_UTF8 + MAGIC))


def read_backup(path: Path) -> Backup:
    """Return the content of a backup. Raises InvalidInputError for a damaged or foreign file, and OSError."""
    try:
        text = read_user_text(path, MAX_GENERATED_BYTES)
    except InvalidInputError as problem:
        raise InvalidInputError(f"{problem} (if no editor has saved it, it is damaged; use another backup)") from None
    heading, _, rest = text.encode().strip().partition(b"\n")
    words = heading.split()
    content = rest.replace(b"\n", b"").strip()  # it was written as one line, so any line end is an editor's
    if words[:1] != [MAGIC]:
        raise InvalidInputError(
            f"{path} is no file of `hacore cluster backup`; nothing was changed; "
            "name a backup, or for a cluster file, run `hacore cluster create` and `hacore apply`"
        )
    number = _NUMBER.fullmatch(b"".join(words[1:2]))
    if not number:
        raise InvalidInputError(f"{path} has an unknown format; install the version of hacore that has made it")
    if newer := explain_newer_format(int(number[0]), str(path)):
        raise InvalidInputError(f"{newer}; nothing was changed")
    if words != _format_heading(content, int(number[0])).split():
        raise InvalidInputError(f"{path} is damaged: its checksum is wrong; use another backup")
    try:
        return _decode(content, int(number[0]))
    except (msgspec.DecodeError, ValueError, RecursionError, HacoreError) as problem:
        raise InvalidInputError(f"{path} is damaged: {problem}; use another backup") from None


def _decode(content: bytes, number: int) -> Backup:
    """Return a backup of the format ``number`` in the present format. Raises the errors of a damaged one."""
    stored = msgspec.json.decode(content, type=Backup)
    documents = migrate({**stored.documents, MEMBERS: stored.nodes}, number)
    if MEMBERS not in stored.documents:  # otherwise the check refuses it
        del documents[MEMBERS]
    backup = replace(stored, documents=documents)
    backup.check()
    return backup


def make_documents(backup: Backup) -> dict[str, Any]:
    """Return the documents of the store that is restored from a backup."""
    peers = msgspec.json.decode(msgspec.json.encode([backup.peers, *backup.lost]))  # a store takes no tuples
    generation = Generation(choose_generation(backup.generation, time_of_day_s()), old_clusters=peers)
    return {**make_format_documents(), **backup.documents, GENERATION_KEY: dump(generation), MEMBERS: backup.nodes}


def restore_backup(
    directory: Path, backup: Backup, addresses: Mapping[str, str] = {}, report: Report = report_nothing
) -> Setup:
    """Set this empty machine up as the first node of a new cluster, with the configuration of the backup. Needs root.

    The call confirms that all old machines are off; otherwise services run twice. ``addresses`` has those that differ
    now, by node. Raises the errors of ``create_first_node``, and can be repeated like that.
    """
    if unknown := sorted(addresses.keys() - {*backup.nodes}):
        raise NotFoundError(f"the backup has no node {unknown[0]}; its nodes: {', '.join(backup.nodes)}")
    origin = f"restore {backup.made_at.isoformat()}"
    is_repeated = read_origin(directory) == origin
    if not is_repeated and (has_authority(directory) or (directory / CONFIG_NAME).exists()):
        raise RefusedError(
            f"{directory} belongs to a cluster; to empty this machine, see docs/disasters.md#an-old-machine"
        )
    witnesses = dict.fromkeys(backup.addresses.keys() - {*backup.nodes}, "")
    planned = {**backup.addresses, **addresses, **witnesses}
    handlers: Handlers = {
        PingNodes: lambda _: find_answering(backup.peers),
        CreateStore: lambda _: start_first_etcd_member(directory, planned, backup.common, origin, report),
    }
    command = f"restored the backup of {backup.made_at:%Y-%m-%d %H:%M} UTC"
    steps = restore_store({*backup.addresses.values()} - {""}, make_documents(backup), command, is_repeated=is_repeated)
    voters = run_steps(directory, steps, report, handlers)
    settle_shape(directory, report)
    report("if a node will not return, run `hacore node fence NODE --already-off` and `hacore node remove NODE`")
    if read_settings(directory).fencing:
        report(
            "warning: the fence devices are the old machines'; for other hardware, change them: `hacore node device`"
        )
    return finish_patiently(lambda: start_node(directory, voters, report))
