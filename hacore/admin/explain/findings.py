"""The results of the checks of ``hacore doctor``, and their codes."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum, auto
from typing import Literal

from hacore.core.errors import RefusedError


class FindingCode(StrEnum):
    """The stable name of a problem. Its first word is the subject. docs/codes.md is generated from this class."""

    ACCESS_DENIED = auto()
    """A file cannot be read, so not everything was checked."""
    AUTHORITY_SINGLE_COPY = auto()
    """Only one node reports a copy of the certificate authority."""
    AUTOSTART_FOUND = auto()
    """Something starts by itself, and may belong to a service."""
    CERTIFICATE_EXPIRING = auto()
    """The client certificate expires soon."""
    CERTIFICATE_INVALID = auto()
    """The client certificate has expired, or cannot be used."""
    CLOCK_COARSE = auto()
    """The clock source stops while interrupts are disabled."""
    CLOCK_RATE = auto()
    """chronyd may change the clock's rate by more than the timing allows."""
    CLUSTER_STOPPED = auto()
    """The local cluster is not running, or does not answer."""
    CLUSTER_WARNING = auto()
    """`hacore status` has a [warning](#warnings) for which there is no other code of a finding."""
    COMPACTION_OFF = auto()
    """etcd's compaction seems to be off."""
    CONFIG_EXPOSED = auto()
    """Other users can change the configuration."""
    CONFIG_INVALID = auto()
    """`hacore.toml` cannot be used."""
    CONFIG_NO_NODE = auto()
    """`hacore.toml` is missing, or names no node."""
    CONFLICT_NOT_ADMITTED = auto()
    """The master does not admit a service, or its change."""
    COROSYNC_LITTLE_HEADROOM = auto()
    """Services survive only a short network outage."""
    COROSYNC_TOO_SLOW = auto()
    """The loss of one node may kill the services of all others."""
    COROSYNC_UNCHECKED = auto()
    """The timing cannot be compared with corosync's timeouts."""
    DISK_LOW = auto()
    """Little disk space is free."""
    DOCUMENT_INVALID = auto()
    """A part of a document cannot be used."""
    DOCUMENT_LARGE = auto()
    """A document approaches etcd's default limit for a request."""
    ETCD_CERTIFICATE_REJECTED = auto()
    """An etcd member rejects this machine's certificate, or the reverse."""
    ETCD_CLOCK_DIFFERS = auto()
    """The clocks of an etcd member and of this machine differ."""
    ETCD_MEMBER_DOWN = auto()
    """An etcd member does not answer."""
    ETCD_NO_AUTHENTICATION = auto()
    """etcd is used without a user."""
    ETCD_NO_MAJORITY = auto()
    """At least half of etcd's endpoints accept no connection from this machine, and none has a leader."""
    ETCD_PACKETS_LOST = auto()
    """An etcd member answers this machine only in small packets."""
    ETCD_PLAIN_HTTP = auto()
    """etcd is used without TLS."""
    ETCD_SINGLE_MEMBER = auto()
    """etcd has only one voting member, although there are several nodes and endpoints."""
    ETCD_UNSAFE_VERSION = auto()
    """Members of this etcd version can disagree about the data."""
    FENCING_DEVICE_FAILED = auto()
    """A fence device does not report its state."""
    GROUPS_UNAVAILABLE = auto()
    """Services cannot get control groups."""
    KERNEL_NO_TCP_ABORT = auto()
    """The kernel cannot abort TCP connections, which [a stop may need](outages.md#ordinary-stops)."""
    LATENCY_LITTLE_HEADROOM = auto()
    """A write may exceed its timeout under load."""
    LATENCY_TOO_HIGH = auto()
    """A write takes longer than `call_timeout_s`, and on etcd than half of `max_call_s`."""
    MACHINE_REFUSED = auto()
    """Another machine is registered as this node."""
    MASTER_INACTIVE = auto()
    """The local cluster has no active master."""
    NODE_OFF = auto()
    """A node of the local cluster is powered off."""
    NODE_SILENT = auto()
    """A node of the local cluster writes no heartbeat."""
    NODE_STOPPED = auto()
    """`hacore node` is not running."""
    PACEMAKER_FOUND = auto()
    """Pacemaker runs on this machine, or starts at boot."""
    PEERS_NO_ADDRESS = auto()
    """A node has published no address."""
    PEERS_UNREACHABLE = auto()
    """A node does not answer on its UDP port."""
    PLUGIN_BROKEN = auto()
    """An installed service type cannot be loaded, or two packages define it."""
    PMXCFS_MEMBER_DOWN = auto()
    """pmxcfs does not run on all nodes."""
    PMXCFS_NO_REDUNDANCY = auto()
    """The loss of one node would stop the store."""
    PMXCFS_UNCHECKED = auto()
    """The members of pmxcfs cannot be read."""
    QUOTA_EXCEEDED = auto()
    """etcd has raised the alarm NOSPACE."""
    QUOTA_NEAR = auto()
    """An etcd member uses most of its quota."""
    QUOTA_UNCHECKED = auto()
    """The size of an etcd member cannot be read."""
    SECRET_MISSING = auto()
    """A file with a password or key cannot be found."""
    SECRET_READABLE = auto()
    """All users have access to a password or key."""
    SERVICE_DISK_CONFLICT = auto()
    """Two guests write to the same disk."""
    SERVICE_LOCAL_DATA = auto()
    """A service has data that other nodes cannot use, so its recovery fails or loses data."""
    SERVICE_NOT_STARTABLE = auto()
    """A node lacks something that a service needs, such as its image. Other nodes report that within 5 minutes."""
    SERVICE_OTHER_STARTER = auto()
    """Something else would start a service, too."""
    SERVICE_UNCHECKED = auto()
    """A service cannot be checked on this node."""
    STATE_READABLE = auto()
    """Other users can read the state directory."""
    STATE_WRITABLE = auto()
    """Other users can write to the state directory."""
    STORE_NO_CLUSTER = auto()
    """The store has no cluster."""
    STORE_NOT_MEMBER = auto()
    """This node is not a member of the cluster."""
    STORE_UNAVAILABLE = auto()
    """The store does not answer, or refuses a write."""
    TAKEOVER_INACTIVE = auto()
    """`hacore-takeover.service` is not active on this machine of a pair."""
    TIMING_INVALID = auto()
    """No node can start with this timing."""
    UNIT_CHANGED = auto()
    """systemd has not read the current unit file."""
    UNIT_DISABLED = auto()
    """`hacore.service` is missing, or not enabled."""
    UNIT_NEEDRESTART = auto()
    """needrestart may restart hacore."""
    UNIT_NO_DELEGATION = auto()
    """`hacore.service` lacks `Delegate=yes`."""
    UNIT_NO_SYSTEMD = auto()
    """systemd is not running."""
    VERSION_DIFFERS = auto()
    """The running version is not the installed one."""
    WATCHDOG_EMULATED = auto()
    """`hacore.toml` names no watchdog."""
    WATCHDOG_SOFTDOG = auto()
    """The watchdog is a timer in the kernel."""
    WATCHDOG_UNTESTED = auto()
    """The watchdog was never seen to reset this machine."""
    WATCHDOG_UNUSABLE = auto()
    """The watchdog is missing, or cannot be used."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check. Only the levels ``warn`` and ``fail`` have a ``fix`` and a ``code``."""

    level: Literal["ok", "warn", "fail"]
    subject: str
    text: str
    fix: str = ""
    code: FindingCode | None = None


def ok(subject: str, text: str) -> Finding:
    return Finding("ok", subject, text)


def warn(code: FindingCode, text: str, fix: str) -> Finding:
    return Finding("warn", code.partition("_")[0], text, fix, code)


def fail(code: FindingCode, text: str, fix: str) -> Finding:
    return Finding("fail", code.partition("_")[0], text, fix, code)


def refuse_failures(findings: Iterable[Finding]) -> list[Finding]:
    """Return the warnings. Raises RefusedError for the first failure."""
    problems = [finding for finding in findings if finding.level != "ok"]
    for finding in problems:
        if finding.level == "fail":
            raise RefusedError(f"{finding.text}; {finding.fix}")
    return problems
