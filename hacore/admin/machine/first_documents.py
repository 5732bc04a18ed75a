"""Creates a cluster: checks its first settings, and writes them to an empty store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, SETTINGS
from hacore.core.documents.names import check_node
from hacore.core.documents.settings_document import NEW_CLUSTER_SETTINGS, Settings
from hacore.core.protocol.durations import SETTING_NAMES, TimingError
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.node.config.directory import OPERATOR_TIMEOUT_S, timing_of
from hacore.node.config.machine import load_config
from hacore.node.history.history_store import record_change
from hacore.node.stores import StoreError
from hacore.services.execution import wait_until

POLL_INTERVAL_S = 0.2


def check_timing_names(names: Iterable[str]) -> None:
    """Raise TimingError if an operator gives a timing setting that does not exist."""
    for name in names:
        if name not in SETTING_NAMES:
            raise TimingError(f"unknown timing setting '{name}'; known settings: {', '.join(SETTING_NAMES)}")


def create(directory: Path, nodes: Sequence[str], timing: Mapping[str, Any], store_timeout_s: float = 0.0) -> bool:
    """Create a cluster in the store that ``directory`` configures; False if there is one already.

    The first documents are written in one transaction. A store on this machine is created if it does not exist. If the
    store does not answer, this retries for ``store_timeout_s``, because etcd may still be starting.

    Raises TimingError, InvalidNameError, ConfigError or StoreError.
    """
    backend = load_config(directory).store
    settings = Settings(timing={**backend.timing, **timing}, **NEW_CLUSTER_SETTINGS)
    check_timing_names(timing)
    timing_of(settings)
    for node in nodes:
        check_node(node)
    backend.make(directory)
    with closing(backend.open(directory, OPERATOR_TIMEOUT_S)) as store:
        if store_timeout_s:
            wait_until(lambda: not isinstance(store.read((MEMBERS,)), Unavailable), store_timeout_s, POLL_INTERVAL_S)
        answer = store.transact({MEMBERS: 0}, first := {MEMBERS: list(nodes), SETTINGS: dump(settings)})
        if isinstance(answer, Committed):
            record_change(store, Snapshot({}, 0), first, answer.revision)
    if isinstance(answer, Unavailable):
        raise StoreError(f"cannot create a cluster in the store of {directory}: {answer.reason}", "try again")
    return isinstance(answer, Committed)
