"""Checks what is particular to etcd and to pmxcfs. For other stores, each check yields nothing."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from hacore.admin.api.store_access import connect_store
from hacore.admin.explain.etcd_findings import CLOCK_OR_RENEWAL_ADVICE, MAKE_ROOM_ADVICE
from hacore.admin.machine.etcd_health import find_version_risk, read_expiry_s, read_space, read_version
from hacore.core.documents.settings_document import Settings
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.membership.etcd_member import find_member, read_own_address
from hacore.core.membership.machine_requests import AskEtcdMembers
from hacore.core.protocol.durations import TimingError
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.directory import OPERATOR_TIMEOUT_S, read_settings, timing_of
from hacore.node.config.machine import load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import run_steps
from hacore.node.stores import StoreError
from hacore.node.stores.etcd import EtcdStore
from hacore.proxmox.backend import MAKE_TIMEOUT_S, NETWORK_OUTAGE_S, CorosyncError, PmxcfsBackend, read_timeouts
from hacore.proxmox.pmxcfs import PmxcfsStore

LARGE_DOCUMENT_MIB = 1.0


def is_witness(directory: Path) -> bool:
    """Whether a member of the configured etcd runs on this machine, which is no node."""
    config = load_config(directory)
    endpoints = config.store.endpoints if isinstance(config.store, EtcdBackend) else ()
    return not config.node and any(urlsplit(url).hostname in find_addresses() for url in endpoints)


def check_own_etcd_member(directory: Path) -> Iterator[Finding]:
    """Check what a witness can without a password: that its etcd member answers, and lists itself as a voter."""
    address = run_steps(directory, read_own_address())
    if not (own := find_member(run_steps(directory, iter(AskEtcdMembers(address))), address)):
        fix = "see `systemctl status etcd` here, and `hacore status` on a node"
        yield WarningCode.STORE_UNAVAILABLE("", "this witness's etcd member does not answer", fix)
    elif own.is_learner:
        fix = "repeat `hacore node invite --witness` on a node"
        yield WarningCode.NODE_WITHOUT_VOTE(own.name, "this witness has no vote yet", fix)


def check_encryption(directory: Path) -> Iterator[Finding]:
    """Check how hacore connects to etcd, where every writer is root on all nodes."""
    config = load_config(directory)
    store = config.store
    if not isinstance(store, EtcdBackend):
        return
    advice = "docs/install.md#an-existing-etcd shows how; or accept the risk at the top of hacore.toml: accepted_risks"
    if not store.ca and "plain-http" not in config.accepted_risks:
        text = "etcd is used without TLS, so passwords and commands cross the network in plain text"
        yield WarningCode.ETCD_UNPROTECTED("plain-http", text, f'set up TLS: {advice} = ["plain-http"]')
    if not store.user and "no-authentication" not in config.accepted_risks:
        text = "etcd is used without a user, so every program that reaches it can run commands as root on all nodes"
        fix = f'set up users: {advice} = ["no-authentication"]'
        yield WarningCode.ETCD_UNPROTECTED("no-authentication", text, fix)
    if store.cert:
        try:
            read_expiry_s(directory / store.ca, directory / store.cert, directory / store.key)
        except StoreError as problem:
            yield WarningCode.CERTIFICATE_INVALID("", str(problem), CLOCK_OR_RENEWAL_ADVICE)


def check_endpoints(directory: Path, health: EtcdHealth | None) -> Iterator[Finding]:
    """Check the version of each endpoint in hacore.toml, unless ``health`` shows that its member is down."""
    engine = load_config(directory).store
    if not (health and isinstance(engine, EtcdBackend)):
        return
    for url in sorted({*engine.endpoints} - {member.url for member in health.members if member.problem}):
        with closing(replace(engine, endpoints=(url,)).open(directory, OPERATOR_TIMEOUT_S)) as store:
            if isinstance(answer := store.read(("members",)), Unavailable):
                fix = "see `systemctl status etcd` there; if it has no member, let it join, or correct hacore.toml"
                yield WarningCode.ETCD_MEMBER_DOWN(url, answer.reason, fix)
            elif isinstance(store, EtcdStore) and (risk := find_version_risk(read_version(store.gateway))):
                fix = "upgrade this member: see docs/install.md#versions"
                yield WarningCode.ETCD_UNSAFE_VERSION(url, f"{url}: {risk}", fix)


def check_document_sizes(directory: Path, snapshot: Snapshot) -> Iterator[Finding]:
    """Warn before a document outgrows a request to etcd. Members do not report their limit, so the default counts."""
    if not isinstance(load_config(directory).store, EtcdBackend):
        return
    for key, document in snapshot.documents.items():
        size_mib = len(msgspec.json.encode(document.value)) / 2**20
        if size_mib > LARGE_DOCUMENT_MIB:
            text = f"the document {key} has {size_mib:.1f} MiB; by default etcd rejects requests of more than 1.5 MiB"
            fix = "raise --max-request-bytes on all members, unless you have done so"
            yield WarningCode.STORE_FILLING(key, text, fix)


def check_etcd_space(directory: Path) -> Iterator[Finding]:
    """Check etcd's quota and compaction, also if the store has failed its check: the quota may be the reason."""
    try:
        with connect_store(directory) as store:
            if not isinstance(store, EtcdStore):
                return
            space = read_space(store.gateway)
    except StoreError:  # reported by the check of the store
        return
    for url, problem in space.problems.items():
        fix = "compare size and quota yourself: etcdctl endpoint status"
        yield WarningCode.STORE_UNCHECKED(url, f"not checked: {problem}", fix)
    for url, member in space.members.items():
        if member.is_near_quota():
            text = (
                f"{url} uses {member.size_bytes / 2**20:.1f} MiB of its quota of {member.quota_bytes / 2**20:.0f} MiB"
            )
            yield WarningCode.STORE_FILLING(url, text, MAKE_ROOM_ADVICE)
    if any(member.is_compaction_overdue() for member in space.members.values()):
        text = "etcd keeps so many revisions that its compaction seems to be off"
        settings = "ETCD_AUTO_COMPACTION_MODE=periodic and ETCD_AUTO_COMPACTION_RETENTION=10m"
        yield WarningCode.STORE_FILLING("", text, f"set {settings}; restart one member at a time")


def check_corosync(directory: Path, planned: Settings | None = None, *, is_new: bool = False) -> Iterator[Finding]:
    """On pmxcfs, check the timing against corosync's timeouts: that in the store, or that of ``planned`` settings."""
    if not isinstance(load_config(directory).store, PmxcfsBackend):
        return
    try:
        timeouts, settings = read_timeouts(), planned or read_settings(directory)
        timing = timing_of(settings)
    except (CorosyncError, StoreError, TimingError) as problem:
        fix = "run `pvecm status`, then `hacore doctor`"
        yield WarningCode.STORE_UNCHECKED("", f"the timing is unchecked: {problem}", fix)
        return
    overrides = [name for name in ("watchdog_s", "lock_ttl_s") if settings.timing.get(name)]
    election_s = timeouts.election_s(timing.round_s)
    if is_new:
        fix = f"run `hacore cluster create` without setting {' or '.join(['election_s', *overrides])}"
    elif overrides:  # one write, because either change alone may be refused
        kept = {name: value for name, value in settings.timing.items() if name not in overrides}
        value = shlex.quote(json.dumps({**kept, "election_s": election_s}))
        fix = f"run `hacore cluster document settings timing --set {value}`"
    else:
        fix = f"run `hacore cluster document settings timing election_s --set {election_s:g}`"
    text = f"with corosync's timeouts (token {timeouts.token_s:g} s, consensus {timeouts.consensus_s:g} s)"
    outage_s = round(timeouts.tolerated_outage_s(timing), 1)  # watchdog_s is rounded, too
    if outage_s < 0:
        text += ", the loss of one node may kill the services of all others"
        yield WarningCode.STORE_TOO_SLOW("", text, fix)
    elif outage_s < NETWORK_OUTAGE_S:
        text += f", services survive a network outage of only {int(outage_s)} s"
        yield WarningCode.STORE_FRAGILE("", text, fix)


def check_pmxcfs_group(directory: Path) -> Iterator[Finding]:
    """On pmxcfs, check that the store keeps its majority if any one node is lost."""
    backend = load_config(directory).store
    if not isinstance(backend, PmxcfsBackend):
        return
    try:
        group = PmxcfsStore.read_process_group(Path(backend.path), MAKE_TIMEOUT_S)
    except StoreError as problem:
        yield WarningCode.STORE_UNCHECKED("", str(problem), "run `hacore doctor` again")
        return
    text = f"pmxcfs runs on {len(group.pids)} of {len(group.votes)} nodes"
    if needed := [node for node in group.pids if not group.is_majority(group.pids.keys() - {node})]:
        text += f"; the loss of {' or '.join(needed)} would stop the store and all services"
    if group.absent:
        fix = f"run `systemctl status pve-cluster corosync` on {', '.join(group.absent)}"
        yield WarningCode.STORE_FRAGILE("", text, fix)
    elif needed:
        fix = "add a node with `pvecm add`, or use etcd; a QDevice and two_node do not count"
        yield WarningCode.STORE_FRAGILE("", text, fix)
