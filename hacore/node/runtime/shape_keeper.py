"""Keeps a machine's hacore.toml and its units in line with the cluster's shape: see :mod:`hacore.core.documents.shape`.

The file has a copy of the endpoints and of ``pair``, because a machine needs both before it reaches the store. An old
copy can delay a failover, but permits no takeover: only the documents do that.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Collection
from pathlib import Path

from hacore.core.documents.document_keys import PAIR_KEY, PEERS
from hacore.core.documents.shape import endpoints_of
from hacore.core.membership.etcd_member import refresh_unit_settings
from hacore.core.membership.machine_requests import SaveShape
from hacore.core.membership.shape_changes import adopt_shape, settle_pair
from hacore.core.protocol.requests import Handlers
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.file_access import open_lock_file, replace_file, sync_directory
from hacore.linux.tasks import BackgroundTask
from hacore.linux.user_files import decode_text, read_user_bytes
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import CONFIG_NAME, load_config, parse_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import load_backend, run_steps

RETRY_INTERVAL_S = 5.0


class ShapeKeeper:
    """Calls :func:`follow_shape` in the background after each change."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._wanted = self._followed = (list[str](), False)
        self._task = BackgroundTask(self._follow, f"update the machines in {CONFIG_NAME}")

    def observe(self, snapshot: Snapshot) -> None:
        """Process all documents. Does not wait."""
        self._wanted = endpoints_of(snapshot), bool(snapshot[PAIR_KEY].value)
        if self._wanted != self._followed:
            self._task.start_if_due(RETRY_INTERVAL_S)

    def _follow(self) -> None:
        endpoints, is_pair = wanted = self._wanted
        follow_shape(self._directory, endpoints, is_pair=is_pair)
        self._followed = wanted


def settle_shape(directory: Path, report: Callable[[str], object]) -> None:
    """Begin or end the pair, and update this machine at once, as the last step of a command that changes the shape."""
    run_steps(directory, settle_pair(load_backend(directory).endpoints), report)
    snapshot = read_documents(directory, PEERS)
    follow_shape(directory, endpoints_of(snapshot), is_pair=bool(snapshot[PAIR_KEY].value))


def follow_shape(directory: Path, endpoints: Collection[str], *, is_pair: bool) -> None:
    """Write both into hacore.toml, and run the takeover daemon if this machine is a node of a pair.

    Also brings the drop-in of etcd's unit up to date, because a CRM calls this after each update of hacore.
    Does nothing without endpoints, as on an etcd that hacore has not set up. Raises HacoreError and OSError.
    """
    if not endpoints:
        return
    with os.fdopen(open_lock_file(directory / f"{CONFIG_NAME}.lock")) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # a command and the CRM may follow the same change
        if isinstance(load_config(directory).store, EtcdBackend):
            path = directory / CONFIG_NAME
            handlers: Handlers = {SaveShape: lambda it: _rewrite_config(path, it.endpoints, is_pair=it.is_pair)}
            run_steps(directory, adopt_shape([*endpoints], is_pair=is_pair), handlers=handlers)
            run_steps(directory, refresh_unit_settings())


def _rewrite_config(path: Path, endpoints: Collection[str], *, is_pair: bool) -> None:
    """Replace both settings, and keep the rest of the file. Raises ConfigError and OSError."""
    from hacore.node.config.store_section import replace_shape  # noqa: PLC0415 - most CRMs never need tomlkit

    current = decode_text(read_user_bytes(path), str(path))  # with the line ends that it has
    text = replace_shape(current, endpoints, is_pair=is_pair)
    parse_config(text, path)
    old = path.stat()
    replace_file(path, text.encode(), old.st_mode & 0o777, (old.st_uid, old.st_gid))
    sync_directory(path.parent)
