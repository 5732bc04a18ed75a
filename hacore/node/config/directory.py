"""A cluster's directory on one machine: its layout, and reading its documents.

    DIR/hacore.toml                   configuration of this machine, absent in a local cluster: see machine.py
    DIR/nodes/NODE/mux.sock           the node's watchdog multiplexer
    DIR/nodes/NODE/trace/DAEMON.jsonl each daemon's requests, their answers, and its decisions
    DIR/nodes/NODE/services/          locks and output of the services

The additional files of a local cluster (store, emulated hardware, log, control socket) are described in
hacore_lab.local.emulated_cluster.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from hacore.core.documents.document_keys import MEMBERS, SETTINGS, STATUS
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.settings_document import Settings, settings_of
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.errors import OUTAGE_ADVICE
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.node.config.machine import open_store
from hacore.node.stores import StoreError

OPERATOR_TIMEOUT_S = 2.0


def timing_of(settings: Settings) -> Timing:
    """Return the configured timing. Raises TimingError for invalid and unsafe values."""
    return Timing.from_settings(settings.timing)


def read_settings(directory: Path) -> Settings:
    """Read the settings of an existing cluster, without invalid ones. Raises StoreError, ConfigError or TimingError."""
    return settings_of(require_readable_timing(read_documents(directory, SETTINGS)))


def require_readable_timing(snapshot: Snapshot) -> Snapshot:
    """Return the valid documents. Raises TimingError if the timing is lost: defaults may not suit the other nodes."""
    documents = SnapshotFilter()
    valid = documents.apply(snapshot)
    for part in documents.invalid_parts:
        if part.key == SETTINGS and part.path[:1] in {(), ("timing",)}:
            raise TimingError(str(part))
    return valid


def read_node_names(directory: Path) -> list[str]:
    """Read the nodes of an existing cluster. Raises StoreError or ConfigError."""
    return node_names_of(SnapshotFilter().apply(read_documents(directory, MEMBERS, STATUS)))


def read_documents(directory: Path, *keys: str) -> Snapshot:
    """Read the documents with these prefixes, unchecked. Raises StoreError or ConfigError."""
    with closing(open_store(directory, OPERATOR_TIMEOUT_S)) as store:
        answer = store.read(keys)
    if isinstance(answer, Unavailable):
        raise StoreError(f"the store of {directory} does not answer: {answer.reason}", OUTAGE_ADVICE)
    return answer
