"""What the observations of etcd's members mean. Only advice for operators depends on these verdicts.

All observations are made from one machine. So no verdict states that a member is dead, or which of two clocks is wrong.
"""

from __future__ import annotations

from enum import Enum, auto

from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth

MAX_CLOCK_OFFSET_S = 60.0
"""Far above the error of the measurement, which is a second plus the timeout."""


class EtcdMemberVerdict(Enum):
    """Why this machine cannot use an etcd member."""

    WORKING = auto()
    UNREACHABLE = auto()
    """Its machine is off, or cut off from this one."""
    NOT_RUNNING = auto()
    NOT_SERVING = auto()
    """Its process exists, but hangs, or has had no quorum since its start."""
    NO_LEADER = auto()
    LARGE_PACKETS_LOST = auto()
    CLOCKS_DIFFER = auto()
    """A certificate is out of its period of validity on one machine, and the other machine has a different time."""
    OUT_OF_DATE_HERE = auto()
    """Its certificate is not valid by this machine's clock. No difference between the clocks was observed."""
    OUT_OF_DATE_THERE = auto()
    """This machine's certificate is valid by neither clock."""
    CERTIFICATE_REJECTED = auto()
    """One side rejects the other's certificate. Older releases of etcd report a wrong date in this way, too."""
    UNKNOWN = auto()


_VERDICTS = {
    EtcdContact.HAS_LEADER: EtcdMemberVerdict.WORKING,
    EtcdContact.NO_LEADER: EtcdMemberVerdict.NO_LEADER,
    EtcdContact.NO_CONNECTION: EtcdMemberVerdict.UNREACHABLE,
    EtcdContact.REFUSED: EtcdMemberVerdict.NOT_RUNNING,
    EtcdContact.NEVER_STARTED: EtcdMemberVerdict.NOT_RUNNING,
    EtcdContact.STALLED: EtcdMemberVerdict.NOT_SERVING,
    EtcdContact.DATE_REJECTED_HERE: EtcdMemberVerdict.OUT_OF_DATE_HERE,
    EtcdContact.DATE_REJECTED_THERE: EtcdMemberVerdict.OUT_OF_DATE_THERE,
    EtcdContact.CERTIFICATE_REJECTED: EtcdMemberVerdict.CERTIFICATE_REJECTED,
    EtcdContact.OTHER_ERROR: EtcdMemberVerdict.UNKNOWN,
}
"""The verdicts without further evidence."""
_ABSENT = frozenset({EtcdMemberVerdict.UNREACHABLE, EtcdMemberVerdict.NOT_RUNNING})
_WAITING = frozenset({EtcdMemberVerdict.NO_LEADER, EtcdMemberVerdict.NOT_SERVING})


def has_other_time(member: EtcdMemberHealth) -> bool:
    """Whether the member's clock was read, and differs from this machine's."""
    return member.clock_offset_s is not None and abs(member.clock_offset_s) > MAX_CLOCK_OFFSET_S


def judge_etcd_member(health: EtcdHealth, member: EtcdMemberHealth) -> EtcdMemberVerdict:
    """Return the verdict about one of the members of ``health``."""
    if member.contact is EtcdContact.STALLED and member.answers_in_small_packets:
        return EtcdMemberVerdict.LARGE_PACKETS_LOST
    if member.contact is EtcdContact.DATE_REJECTED_HERE and has_other_time(member):
        return EtcdMemberVerdict.CLOCKS_DIFFER
    if member.contact is EtcdContact.DATE_REJECTED_THERE and health.is_own_certificate_valid:
        return EtcdMemberVerdict.CLOCKS_DIFFER
    return _VERDICTS[member.contact]


def has_leader(health: EtcdHealth) -> bool:
    """Whether any member reports a leader, which shows that a majority works."""
    return any(member.contact is EtcdContact.HAS_LEADER for member in health.members)


def is_majority_absent(health: EtcdHealth) -> bool:
    """Whether too few members run for a quorum, and nothing else was observed that could explain an outage."""
    verdicts = [judge_etcd_member(health, member) for member in health.members]
    if health.is_listed_by_etcd or not health.is_own_certificate_valid or not {*verdicts} <= _ABSENT | _WAITING:
        return False
    absent = [verdict for verdict in verdicts if verdict in _ABSENT]
    return 2 * len(absent) >= len(verdicts)
