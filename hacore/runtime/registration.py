"""Identify this machine, register it as a node, and bind the node's transactions to that registration.

The rules are in :mod:`hacore.manager.node_lifecycle`.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from hacore.config.directory import OPERATOR_TIMEOUT_S, read_documents, require_readable_timing, store_path
from hacore.config.machine import load_config, open_store, state_path
from hacore.config.store_backends import SqliteBackend
from hacore.drivers.stores import Store, StoreError
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.linux.hardware_ids import read_firmware_id, read_mac_addresses
from hacore.manager.node_lifecycle import MachineBoot, MachineRefusedError, Registration, machine_key, machine_of
from hacore.protocol.requests import JSON, Committed, Conflict, Snapshot, Transact, Unavailable

SYSFS = Path("/sys")


def identify_machine(directory: Path, node: str) -> MachineBoot:
    """Return this machine as it would run the node. Raises ConfigError or PermissionError."""
    # Containers share the boot id. They differ in their network, or in the file that excludes a second `hacore node`.
    places = (Path("/proc/self/ns/net"), state_path(directory, node) / "node.lock")
    instance = "/".join([boot_id(), *(str(path.stat().st_ino) for path in places if path.exists())])
    hostname, resolved = socket.gethostname(), directory.resolve()
    if isinstance(load_config(directory).store, SqliteBackend):  # one machine, whose nodes may move with their store
        relative = os.path.relpath(resolved, store_path(directory).resolve().parent)
        return MachineBoot(instance, hostname, "local", [], relative)
    return MachineBoot(instance, hostname, read_firmware_id(SYSFS), read_mac_addresses(SYSFS), str(resolved))


def try_to_register(directory: Path, registration: Registration) -> bool:
    """Return whether the machine is registered now; otherwise this must be called again.

    Raises MachineRefusedError, StoreError, ConfigError or TimingError.
    """
    try:
        snapshot = require_readable_timing(read_documents(directory, ""))
        request = registration.decide(snapshot, now_s())
        return request is not None and _commit(directory, request)
    except MachineRefusedError:
        _commit(directory, registration.report_refusal(snapshot, time_of_day_s()))
        raise
    except StoreError:
        registration.record_outage()
        raise


def _commit(directory: Path, request: Transact) -> bool:
    if not request.writes:
        return True
    with closing(open_store(directory, OPERATOR_TIMEOUT_S)) as store:
        answer = store.transact(request.checks, request.writes)
    if isinstance(answer, Unavailable):
        raise StoreError(f"cannot write {', '.join(request.writes)}: {answer.reason}")
    return isinstance(answer, Committed)


class NodeStore:
    """The store of a node's daemon: once another machine is registered, the daemon can neither write nor read."""

    def __init__(self, store: Store, node: str, instance: str) -> None:
        self._store, self._node, self.instance = store, node, instance
        self._revision = -1
        """The last revision of the registration that named no other machine; negative before the first read."""
        self.is_replaced = False
        """Whether the last read has shown another machine."""

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        key = machine_key(self._node)
        answer = self._store.read(prefixes if key.startswith(prefixes) else (*prefixes, key))
        if isinstance(answer, Snapshot):
            registered = machine_of(answer, self._node)
            self.is_replaced = registered is not None and registered.instance != self.instance
            if self.is_replaced:
                return Unavailable(f"{self._node} belongs to another machine: {registered}")
            self._revision = answer[key].revision
        return answer

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        if self._revision < 0 and isinstance(answer := self.read(()), Unavailable):
            return answer
        return self._store.transact({**checks, machine_key(self._node): self._revision}, writes)

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        return not self.is_replaced and self._store.has_changed(since, prefixes)

    def close(self) -> None:
        self._store.close()
