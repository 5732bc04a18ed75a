"""Runs all checks, in the order in which an operator would fix the problems."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from hacore.api.doctor.cluster import check_local_cluster, check_store
from hacore.api.doctor.findings import Finding, fail, ok
from hacore.api.doctor.findings import FindingCode as Code
from hacore.api.doctor.machine import (
    check_clock,
    check_control_groups,
    check_files,
    check_free_space,
    check_unit,
    check_watchdog,
)
from hacore.api.doctor.stores import (
    check_encryption,
    check_etcd_space,
)
from hacore.config.machine import CONFIG_NAME, ConfigError, find_exposure, load_config
from hacore.trace.reader import HARDWARE_EVENTS_FILE


def run_checks(directory: Path) -> Iterator[Finding]:
    """Check whether this machine is ready to be a node, or whether the local cluster in ``directory`` is healthy.

    Problems are findings, not exceptions. Nothing is changed, except for a temporary document that measures latency.
    """
    try:
        yield from _run_checks(directory)
    except PermissionError as problem:
        yield fail(
            Code.ACCESS_DENIED,
            f"{problem.filename}: {problem.strerror}, so not everything was checked",
            "run this as root",
        )


def _run_checks(directory: Path) -> Iterator[Finding]:
    if exposure := find_exposure(directory):
        yield fail(Code.CONFIG_EXPOSED, *exposure)
        return
    try:
        node = load_config(directory).node
    except ConfigError as problem:
        yield fail(Code.CONFIG_INVALID, str(problem), "fix it, or write a new one: hacore init --print")
        return
    if not node and (directory / HARDWARE_EVENTS_FILE).exists():
        yield from check_local_cluster(directory)
        return
    if not node:
        text = (
            f"{directory / CONFIG_NAME} {'names no node' if (directory / CONFIG_NAME).exists() else 'does not exist'}"
        )
        fix = "if it is in another directory: hacore -C DIR doctor; otherwise create it: hacore -C /etc/hacore init"
        yield fail(Code.CONFIG_NO_NODE, text, fix)
        return
    yield ok("config", f"{directory / CONFIG_NAME}: this is {node}")
    yield from check_files(directory, node)
    yield from check_free_space(directory, node)
    yield from check_encryption(directory)
    yield from check_store(directory, node)
    yield from check_etcd_space(directory)
    yield from check_watchdog(directory)
    yield from check_clock()
    yield check_control_groups(directory, node)
    yield from check_unit(directory, node)
