"""The results of checks."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum, auto
from typing import Literal

from hacore.errors import RefusedError


class FindingCode(StrEnum):
    """The stable name of a problem. Its first word is the subject. docs/codes.md has the meanings."""

    ACCESS_DENIED = auto()
    AUTOSTART_FOUND = auto()
    CERTIFICATE_EXPIRING = auto()
    CERTIFICATE_INVALID = auto()
    CLOCK_COARSE = auto()
    CLOCK_RATE = auto()
    CLUSTER_STOPPED = auto()
    COMPACTION_OFF = auto()
    CONFIG_EXPOSED = auto()
    CONFIG_INVALID = auto()
    CONFIG_NO_NODE = auto()
    CONFLICT_NOT_ADMITTED = auto()
    COROSYNC_LITTLE_HEADROOM = auto()
    COROSYNC_TOO_SLOW = auto()
    COROSYNC_UNCHECKED = auto()
    DISK_LOW = auto()
    DOCUMENT_INVALID = auto()
    DOCUMENT_LARGE = auto()
    ETCD_MEMBER_DOWN = auto()
    ETCD_NO_AUTHENTICATION = auto()
    ETCD_PLAIN_HTTP = auto()
    ETCD_UNSAFE_VERSION = auto()
    FENCING_DEVICE_FAILED = auto()
    GROUPS_UNAVAILABLE = auto()
    ISOLATION_RESETS = auto()
    LATENCY_LITTLE_HEADROOM = auto()
    LATENCY_TOO_HIGH = auto()
    MACHINE_REFUSED = auto()
    MASTER_INACTIVE = auto()
    NODE_OFF = auto()
    NODE_SILENT = auto()
    NODE_STOPPED = auto()
    PEERS_NO_ADDRESS = auto()
    PEERS_UNREACHABLE = auto()
    PLUGIN_BROKEN = auto()
    PMXCFS_MEMBER_DOWN = auto()
    PMXCFS_NO_REDUNDANCY = auto()
    PMXCFS_UNCHECKED = auto()
    QUOTA_EXCEEDED = auto()
    QUOTA_NEAR = auto()
    QUOTA_UNCHECKED = auto()
    SECRET_MISSING = auto()
    SECRET_READABLE = auto()
    SERVICE_DISK_CONFLICT = auto()
    SERVICE_LOCAL_DATA = auto()
    SERVICE_NOT_STARTABLE = auto()
    SERVICE_OTHER_STARTER = auto()
    SERVICE_UNCHECKED = auto()
    STATE_READABLE = auto()
    STATE_WRITABLE = auto()
    STORE_NO_CLUSTER = auto()
    STORE_NOT_MEMBER = auto()
    STORE_UNAVAILABLE = auto()
    TIMING_INVALID = auto()
    UNIT_CHANGED = auto()
    UNIT_DISABLED = auto()
    UNIT_NEEDRESTART = auto()
    UNIT_NO_DELEGATION = auto()
    UNIT_NO_SYSTEMD = auto()
    VERSION_DIFFERS = auto()
    WATCHDOG_EMULATED = auto()
    WATCHDOG_SOFTDOG = auto()
    WATCHDOG_UNTESTED = auto()
    WATCHDOG_UNUSABLE = auto()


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
