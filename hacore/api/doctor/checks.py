"""Runs all checks, in the order in which an operator would fix the problems."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from hacore.api.doctor import cluster, machine, stores
from hacore.api.doctor.findings import Finding, fail, ok
from hacore.api.doctor.findings import FindingCode as Code
from hacore.config.machine import CONFIG_NAME, ConfigError, find_exposure, load_config
from hacore.trace.reader import HARDWARE_EVENTS_FILE


def run_checks(directory: Path) -> Iterator[Finding]:
    """Check whether this machine is ready to be a node, or whether the local cluster in ``directory`` is healthy.

    Problems are findings, not exceptions. Nothing is changed, except for a temporary document that measures latency.
    """
    try:
        yield from _run_checks(directory)
    except PermissionError as problem:
        text = f"{problem.filename}: {problem.strerror}, so not everything was checked"
        yield fail(Code.ACCESS_DENIED, text, "run this as root")


def _run_checks(directory: Path) -> Iterator[Finding]:
    if exposure := find_exposure(directory):
        yield fail(Code.CONFIG_EXPOSED, *exposure)
        return
    try:
        node = load_config(directory).node
    except ConfigError as problem:
        yield fail(Code.CONFIG_INVALID, str(problem), "fix it, or write a new one: hacore init --print")
        return
    yield from machine.check_service_types()
    if not node and (directory / HARDWARE_EVENTS_FILE).exists():
        yield from cluster.check_local_cluster(directory)
        return
    path = directory / CONFIG_NAME
    if not node and stores.is_witness(directory):
        yield ok("config", f"{path}: this is a witness")
        yield from stores.check_encryption(directory)
        yield from stores.check_endpoints(directory)
        yield from stores.check_etcd_space(directory)
        return
    if not node:
        text = f"{path} {'names no node' if path.exists() else 'does not exist'}"
        fix = "if it is in another directory: hacore -C DIR doctor; otherwise run `hacore create` or `hacore join`"
        yield fail(Code.CONFIG_NO_NODE, text, fix)
        return
    yield ok("config", f"{path}: this is {node}")
    yield from machine.check_files(directory, node)
    yield from machine.check_free_space(directory, node)
    yield from stores.check_encryption(directory)
    yield from cluster.check_store(directory, node)
    yield from stores.check_etcd_space(directory)
    yield from machine.check_watchdog(directory)
    yield from machine.check_clock()
    yield machine.check_control_groups(directory, node)
    yield from machine.check_unit(directory, node)
