"""A cluster's directory on one machine: its layout, the creation of a cluster, and the settings that daemons read at
start.

    DIR/hacore.toml                   configuration of this machine, absent in a local cluster: see machine.py
    DIR/nodes/NODE/mux.sock           the node's watchdog multiplexer
    DIR/nodes/NODE/trace/DAEMON.jsonl each daemon's requests, their answers, and its decisions
    DIR/nodes/NODE/services/          locks and output of the services

The additional files of a local cluster (store, emulated hardware, log, control socket) are described in
hacore_lab.local.emulated_cluster.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import fields
from pathlib import Path
from typing import Any

from hacore.core.documents.schema import MEMBERS, SETTINGS, STATUS, Settings, check_node, dump, members_of, settings_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import OUTAGE_ADVICE
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.requests import Committed, Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.config.machine import load_config, open_store
from hacore.node.stores import StoreError

OPERATOR_TIMEOUT_S = 2.0
POLL_INTERVAL_S = 0.2
TIMING_VARIABLE = "HACORE_TIMING"
"""The timing that the node's main process has read. With it, a daemon restarts even while the store is unavailable."""


TIMING_NAMES = tuple(field.name for field in fields(Timing) if field.init)


def timing_of(settings: Settings) -> Timing:
    """Return the configured timing. Raises TimingError for invalid and unsafe values."""
    return Timing.from_settings(settings.timing)


def check_timing_names(names: Iterable[str]) -> None:
    """Raise TimingError if an operator gives a timing setting that does not exist."""
    for name in names:
        if name not in TIMING_NAMES:
            raise TimingError(f"unknown timing setting '{name}'; known settings: {', '.join(TIMING_NAMES)}")


def create(directory: Path, nodes: Sequence[str], timing: Mapping[str, Any], store_timeout_s: float = 0.0) -> bool:
    """Create a cluster in the store that ``directory`` configures; False if there is one already.

    The first documents are written in one transaction. A store on this machine is created if it does not exist. If the
    store does not answer, this retries for ``store_timeout_s``, because etcd may still be starting.

    Raises TimingError, InvalidNameError, ConfigError or StoreError.
    """
    from hacore.node.history.history_store import record_change  # noqa: PLC0415 - the multiplexer would lock it in memory

    backend = load_config(directory).store
    settings = Settings(timing={**backend.timing, **timing})
    check_timing_names(timing)
    timing_of(settings)
    for node in nodes:
        check_node(node)
    backend.make(directory)
    with closing(backend.open(directory, OPERATOR_TIMEOUT_S)) as store:
        give_up_s = now_s() + store_timeout_s
        while now_s() < give_up_s and isinstance(store.read((MEMBERS,)), Unavailable):
            time.sleep(POLL_INTERVAL_S)
        answer = store.transact({MEMBERS: 0}, first := {MEMBERS: list(nodes), SETTINGS: dump(settings)})
        if isinstance(answer, Committed):
            record_change(store, Snapshot({}, 0), first, answer.revision)
    if isinstance(answer, Unavailable):
        raise StoreError(f"cannot create a cluster in the store of {directory}: {answer.reason}; try again")
    return isinstance(answer, Committed)


def read_settings(directory: Path) -> Settings:
    """Read the settings of an existing cluster, without invalid ones. Raises StoreError, ConfigError or TimingError."""
    return settings_of(require_readable_timing(read_documents(directory, SETTINGS)))


def read_timing(directory: Path) -> Timing:
    """Return the timing of this node's daemons; the configured one for a daemon that was started by hand."""
    inherited = os.environ.pop(TIMING_VARIABLE, "")
    return Timing.from_settings(json.loads(inherited) if inherited else read_settings(directory).timing)


def require_readable_timing(snapshot: Snapshot) -> Snapshot:
    """Return the valid documents. Raises TimingError if the timing is lost: defaults may not suit the other nodes."""
    documents = DocumentFilter()
    valid = documents.apply(snapshot)
    for part in documents.invalid_parts:
        if part.key == SETTINGS and part.path[:1] in {(), ("timing",)}:
            raise TimingError(str(part))
    return valid


def read_members(directory: Path) -> list[str]:
    """Read the nodes of an existing cluster. Raises StoreError or ConfigError."""
    return members_of(DocumentFilter().apply(read_documents(directory, MEMBERS, STATUS)))


def read_documents(directory: Path, *keys: str) -> Snapshot:
    """Read the documents with these prefixes, unchecked. Raises StoreError or ConfigError."""
    with closing(open_store(directory, OPERATOR_TIMEOUT_S)) as store:
        answer = store.read(keys)
    if isinstance(answer, Unavailable):
        raise StoreError(f"the store of {directory} does not answer: {answer.reason}; {OUTAGE_ADVICE}")
    return answer
