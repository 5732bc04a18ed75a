"""The last steps of ``hacore create`` and ``hacore join``: the watchdog, the doctor, and the start of the node."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeAlias

from hacore.api.doctor import run_checks
from hacore.api.setup.system import is_active, load_watchdog_module, start_unit
from hacore.api.status_reader import get_node_state
from hacore.api.store_access import connect_store, read
from hacore.config.directory import POLL_INTERVAL_S
from hacore.config.machine import load_config
from hacore.config.store_backends import EtcdBackend
from hacore.documents.schema import status_of
from hacore.drivers.services.execution import wait_until
from hacore.drivers.stores.etcd_admin import EtcdAdmin
from hacore.drivers.stores.tls_files import TlsFiles
from hacore.errors import OperationFailedError, RefusedError, StoreError
from hacore.explain.codes import Finding, FindingCode
from hacore.manager.node_lifecycle import HEALTHY_NODE_STATES

Report: TypeAlias = Callable[[str], object]

START_TIMEOUT_S = 120.0
FAULT_TOLERANT_MEMBERS = 3
"""The fewest members of etcd that keep their quorum without one of them."""
ABOUT_OTHER_MACHINES = {FindingCode.ETCD_MEMBER_DOWN, FindingCode.PEERS_NO_ADDRESS}
"""Warnings that are expected until all machines have joined."""


class Setup(NamedTuple):
    """A machine that has been set up. A witness has no ``node``; an existing store has no ``etcd_members``."""

    node: str | None
    etcd_members: list[str]
    warnings: list[Finding]


def open_admin(directory: Path, endpoints: list[str], root_password: str) -> EtcdAdmin:
    """Return the administration of etcd, with the certificates that :mod:`hacore.config.credentials` installs."""
    return EtcdAdmin(
        endpoints, TlsFiles(*(directory / name for name in ("ca.pem", "client.pem", "client.key"))), root_password
    )


def start_node(directory: Path, etcd_members: list[str], report: Report) -> Setup:
    """Start this machine's node, and wait until it is online. Raises RefusedError if a check of the doctor fails."""
    config = load_config(directory)
    if config.watchdog.device == "auto" and not is_active("hacore") and (module := load_watchdog_module()):
        report(f"loaded the watchdog's kernel module {module}")
    report("running the doctor")
    if failures := [f"{found.text}; {found.fix}" for found in run_checks(directory) if found.level == "fail"]:
        raise RefusedError(f"{'. '.join(failures)}. Then repeat this command")
    report("starting hacore")
    start_unit("hacore")
    if not wait_until(lambda: _is_online(directory, config.node), START_TIMEOUT_S, POLL_INTERVAL_S):
        raise OperationFailedError(f"{config.node} is not online after {START_TIMEOUT_S:g} s; see journalctl -u hacore")
    return summarise(directory, etcd_members)


def summarise(directory: Path, etcd_members: list[str]) -> Setup:
    """Return the result for this machine, with the findings of the doctor."""
    config = load_config(directory)
    is_incomplete = isinstance(config.store, EtcdBackend) and len(etcd_members) < len(config.store.endpoints)
    expected = ABOUT_OTHER_MACHINES if is_incomplete else set()
    warnings = [found for found in run_checks(directory) if found.level != "ok" and found.code not in expected]
    return Setup(config.node or None, sorted(etcd_members), warnings)


def _is_online(directory: Path, node: str) -> bool:
    with suppress(StoreError), connect_store(directory) as store:
        snapshot = read(store)
        return get_node_state(snapshot, status_of(snapshot), node) in HEALTHY_NODE_STATES
    return False
