"""Checks what is particular to etcd and to pmxcfs. For other stores, each check yields nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from hacore.admin.api.machine_checks import unless_accepted
from hacore.admin.api.store_access import connect_store
from hacore.admin.explain.conditions import (
    CLOCK_OR_RENEWAL_ADVICE,
    EXPIRY_WARNING_DAYS,
    RENEWAL_ADVICE,
    Condition,
    find_etcd_conditions,
)
from hacore.admin.explain.findings import Finding, fail, ok, warn
from hacore.admin.explain.findings import FindingCode as Code
from hacore.admin.machine.etcd_health import (
    EtcdMemberSpace,
    find_version_risk,
    probe_endpoints,
    read_expiry_s,
    read_member_health,
    read_space,
    read_version,
)
from hacore.core.documents.schema import Settings
from hacore.core.protocol.durations import TimingError
from hacore.core.protocol.requests import Snapshot, Unavailable
from hacore.linux.clock import time_of_day_s
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.directory import OPERATOR_TIMEOUT_S, read_settings, timing_of
from hacore.node.config.machine import load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import StoreError
from hacore.node.stores.etcd import EtcdStore
from hacore.proxmox.backend import MAKE_TIMEOUT_S, NETWORK_OUTAGE_S, CorosyncError, PmxcfsBackend, read_timeouts
from hacore.proxmox.pmxcfs import PmxcfsStore

LARGE_DOCUMENT_MIB = 1.0
MAKE_ROOM_ADVICE = 'compact and defragment etcd, or raise its quota: see "Quota and compaction" in docs/etcd.md'


def is_witness(directory: Path) -> bool:
    """Whether a member of the configured etcd runs on this machine, which is no node."""
    config = load_config(directory)
    endpoints = config.store.endpoints if isinstance(config.store, EtcdBackend) else ()
    return not config.node and any(urlsplit(url).hostname in find_addresses() for url in endpoints)


def check_encryption(directory: Path) -> Iterator[Finding]:
    """Check how hacore connects to etcd, where every writer is root on all nodes."""
    config = load_config(directory)
    store = config.store
    if not isinstance(store, EtcdBackend):
        return
    advice = "docs/etcd.md shows how; or accept the risk at the top of hacore.toml: accepted_risks"
    if not store.ca:
        text = "etcd is used without TLS, so passwords and commands cross the network in plain text"
        found = fail(Code.ETCD_PLAIN_HTTP, text, f'set up TLS: {advice} = ["plain-http"]')
        yield unless_accepted("plain-http", config, found)
    if not store.user:
        text = "etcd is used without a user, so every program that reaches it can run commands as root on all nodes"
        found = fail(Code.ETCD_NO_AUTHENTICATION, text, f'set up users: {advice} = ["no-authentication"]')
        yield unless_accepted("no-authentication", config, found)
    if store.cert:
        try:
            expiry_s = read_expiry_s(*(directory / name for name in (store.ca, store.cert, store.key)))
        except StoreError as problem:
            yield fail(Code.CERTIFICATE_INVALID, str(problem), CLOCK_OR_RENEWAL_ADVICE)
            return
        left_days = (expiry_s - time_of_day_s()) / 86400
        text = f"{directory / store.cert} expires in {left_days:.0f} days"
        few = left_days < EXPIRY_WARNING_DAYS
        yield warn(Code.CERTIFICATE_EXPIRING, text, RENEWAL_ADVICE) if few else ok("certificate", text)


def report_etcd_conditions(conditions: Iterable[Condition]) -> Iterator[Finding]:
    """Yield a finding with the same code for each result of ``find_etcd_conditions``."""
    for condition in conditions:
        yield warn(Code(condition.code.value), condition.problem, condition.remedy)


def check_endpoints(directory: Path, nodes: Collection[str] = ()) -> Iterator[Finding]:
    """Check each etcd member separately: the store answers as long as a majority does."""
    engine = load_config(directory).store
    if not isinstance(engine, EtcdBackend):
        return
    with connect_store(directory) as store:
        assert isinstance(store, EtcdStore)
        health = read_member_health(store.gateway)
        if not health.members:
            health = probe_endpoints(store.gateway)
    yield from report_etcd_conditions(find_etcd_conditions(health, is_pair=engine.pair, nodes=nodes))
    reported = {member.url for member in health.members if member.problem}
    fix = "see `systemctl status etcd` there; if that machine has no member, let it join, or correct hacore.toml"
    for url in engine.endpoints:
        if url in reported:
            continue
        with closing(replace(engine, endpoints=(url,)).open(directory, OPERATOR_TIMEOUT_S)) as store:
            if isinstance(answer := store.read(("members",)), Unavailable):
                yield warn(Code.ETCD_MEMBER_DOWN, answer.reason, fix)
            elif isinstance(store, EtcdStore) and (risk := find_version_risk(read_version(store.gateway))):
                yield fail(
                    Code.ETCD_UNSAFE_VERSION, f"{url}: {risk}", "upgrade this member: docs/etcd.md has the versions"
                )


def check_document_sizes(directory: Path, snapshot: Snapshot) -> Iterator[Finding]:
    """Warn before a document outgrows a request to etcd. Members do not report their limit, so the default counts."""
    if not isinstance(load_config(directory).store, EtcdBackend):
        return
    for key, document in snapshot.documents.items():
        size_mib = len(msgspec.json.encode(document.value)) / 2**20
        if size_mib > LARGE_DOCUMENT_MIB:
            text = f"the document {key} has {size_mib:.1f} MiB; by default etcd rejects requests of more than 1.5 MiB"
            yield warn(Code.DOCUMENT_LARGE, text, "raise --max-request-bytes on all members, unless you have done so")


def check_etcd_space(directory: Path) -> Iterator[Finding]:
    """Check etcd's quota and compaction, also if the store has failed its check: the quota may be the reason."""
    try:
        with connect_store(directory) as store:
            if not isinstance(store, EtcdStore):
                return
            space = read_space(store.gateway)
    except StoreError:  # reported by the check of the store
        return
    if space.has_alarm:
        text = "etcd has raised the alarm NOSPACE, and rejects writes"
        yield fail(Code.QUOTA_EXCEEDED, text, f"{MAKE_ROOM_ADVICE}; then run: etcdctl --user root alarm disarm")
    for problem in space.problems.values():
        yield warn(
            Code.QUOTA_UNCHECKED, f"not checked: {problem}", "compare size and quota yourself: etcdctl endpoint status"
        )
    for url, member in space.members.items():
        quota = f"its quota of {member.quota_bytes / 2**20:.0f} MiB" if member.quota_bytes else "unlimited space"
        text = f"{url} uses {member.size_bytes / 2**20:.1f} MiB of {quota}"
        yield warn(Code.QUOTA_NEAR, text, MAKE_ROOM_ADVICE) if member.is_near_quota() else ok("quota", text)
    if space.members:
        yield _check_compaction(max(space.members.values(), key=lambda member: member.kept_revisions))


def _check_compaction(member: EtcdMemberSpace) -> Finding:
    text = f"etcd keeps {member.kept_revisions} revisions"
    if member.is_compaction_overdue():
        fix = "set ETCD_AUTO_COMPACTION_MODE=periodic and ETCD_AUTO_COMPACTION_RETENTION=10m on all members"
        return warn(
            Code.COMPACTION_OFF, f"{text}, so compaction seems to be off", f"{fix}; restart one member at a time"
        )
    return ok("compaction", text if member.compacted_revision else f"{text}, too few to show whether compaction is on")


def check_corosync(directory: Path, planned: Settings | None = None, *, is_new: bool = False) -> Iterator[Finding]:
    """On pmxcfs, check the timing against corosync's timeouts: that in the store, or that of ``planned`` settings."""
    if not isinstance(load_config(directory).store, PmxcfsBackend):
        return
    try:
        timeouts, settings = read_timeouts(), planned or read_settings(directory)
        timing = timing_of(settings)
    except (CorosyncError, StoreError, TimingError) as problem:
        yield warn(
            Code.COROSYNC_UNCHECKED, f"the timing is unchecked: {problem}", "run `pvecm status`, then `hacore doctor`"
        )
        return
    overrides = [name for name in ("watchdog_s", "lock_ttl_s") if settings.timing.get(name)]
    if is_new:
        fix = f"run `hacore create` without setting {' or '.join(['election_s', *overrides])}"
    else:
        defaults = "".join(f" timing.{name}=" for name in overrides)
        fix = f"run `hacore settings set timing.election_s={timeouts.election_s(timing.round_s):g}{defaults}`"
    text = f"with corosync's timeouts (token {timeouts.token_s:g} s, consensus {timeouts.consensus_s:g} s)"
    outage_s = round(timeouts.tolerated_outage_s(timing), 1)  # watchdog_s is rounded, too
    if outage_s < 0:
        yield fail(Code.COROSYNC_TOO_SLOW, f"{text}, the loss of one node may kill the services of all others", fix)
    elif outage_s < NETWORK_OUTAGE_S:
        yield warn(
            Code.COROSYNC_LITTLE_HEADROOM, f"{text}, services survive a network outage of only {int(outage_s)} s", fix
        )
    else:
        yield ok("corosync", f"{text}, services survive a network outage of {int(outage_s)} s")


def check_pmxcfs_group(directory: Path) -> Iterator[Finding]:
    """On pmxcfs, check that the store keeps its majority if any one node is lost."""
    backend = load_config(directory).store
    if not isinstance(backend, PmxcfsBackend):
        return
    try:
        group = PmxcfsStore.read_process_group(Path(backend.path), MAKE_TIMEOUT_S)
    except StoreError as problem:
        yield fail(Code.PMXCFS_UNCHECKED, str(problem), "run `hacore doctor` again")
        return
    text = f"pmxcfs runs on {len(group.pids)} of {len(group.votes)} nodes"
    if needed := [node for node in group.pids if not group.is_majority(group.pids.keys() - {node})]:
        text += f"; the loss of {' or '.join(needed)} would stop the store and all services"
    if group.absent:
        yield warn(
            Code.PMXCFS_MEMBER_DOWN, text, f"run `systemctl status pve-cluster corosync` on {', '.join(group.absent)}"
        )
    elif needed:
        yield warn(
            Code.PMXCFS_NO_REDUNDANCY,
            text,
            "add a node with `pvecm add`, or use etcd; a QDevice and two_node do not count",
        )
    else:
        yield ok("pmxcfs", f"{text}, and keeps its majority without any one of them")
