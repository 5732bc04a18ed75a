"""The space that etcd's members use. When one member reaches its quota, the whole cluster rejects writes.

The figures come from each member's ``/metrics``, because etcd's API has the quota only since 3.6, and the revision of
the last compaction not at all.
"""

from __future__ import annotations

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd_connection import Member, NoAnswerError
from hacore.drivers.stores.etcd_gateway import Gateway

QUOTA_WARNING_RATIO = 0.8
FIRST_COMPACTION_REVISIONS = 100_000
"""The revision by which the first compaction is due. At ten revisions per second, it is reached after three hours."""
MAX_HISTORY_REVISIONS = 1_000_000
"""The longest history that a retention period explains: more than a day at ten revisions per second."""


@dataclass(frozen=True, slots=True)
class MemberSpace:
    """The database of one member."""

    size_bytes: int
    """The size of its file, which is what counts against the quota; only defragmentation reduces it."""
    quota_bytes: int
    """0 if the member has no quota."""
    revision: int
    compacted_revision: int
    """0 if there was no compaction yet."""

    @property
    def history_revisions(self) -> int:
        """The number of revisions that the member keeps."""
        return self.revision - self.compacted_revision

    def is_near_quota(self) -> bool:
        """Whether the operator should make room now."""
        return 0 < QUOTA_WARNING_RATIO * self.quota_bytes <= self.size_bytes

    def is_compaction_overdue(self) -> bool:
        """Whether compaction seems to be off, judged by the history, because etcd does not report the setting."""
        limit = MAX_HISTORY_REVISIONS if self.compacted_revision else FIRST_COMPACTION_REVISIONS
        return self.history_revisions > limit


@dataclass(frozen=True, slots=True)
class SpaceReport:
    """The space of an etcd cluster. Members that do not answer are left out."""

    members: Mapping[str, MemberSpace]
    """By URL."""
    problems: Mapping[str, str]
    """By URL, why the answer of a member has no figures."""
    has_alarm: bool | None
    """Whether the alarm NOSPACE is raised, which lasts until an operator disarms it; None if unknown."""


def read_space(gateway: Gateway) -> SpaceReport:
    """Ask all members at once, so that the report takes at most the gateway's timeout."""
    with ThreadPoolExecutor(len(gateway.members)) as pool:
        answers = {member.url: pool.submit(_read_member, gateway, member) for member in gateway.members}
        has_alarm = _read_alarm(gateway)
    members, problems = {}, {}
    for url, answer in answers.items():
        try:
            members[url] = answer.result()
        except NoAnswerError:
            continue
        except StoreError as problem:
            problems[url] = str(problem)
    return SpaceReport(members, problems, has_alarm)


def _read_member(gateway: Gateway, member: Member) -> MemberSpace:
    values = dict(line.partition(" ")[::2] for line in gateway.fetch(member, "/metrics").text.splitlines())

    def parse(name: str) -> int:
        try:
            return max(int(float(values[name])), 0)
        except (KeyError, ValueError):
            raise StoreError(f"{member.url}/metrics has no value for {name}") from None

    return MemberSpace(
        size_bytes=parse("etcd_mvcc_db_total_size_in_bytes"),
        quota_bytes=parse("etcd_server_quota_backend_bytes"),
        revision=parse("etcd_debugging_mvcc_current_revision"),
        compacted_revision=parse("etcd_debugging_mvcc_compact_revision"),
    )


def _read_alarm(gateway: Gateway) -> bool | None:
    try:
        answer = gateway.call("/v3/maintenance/alarm", {"action": "GET"}, idempotent=True)
    except (NoAnswerError, StoreError):
        return None
    return any(alarm.get("alarm") == "NOSPACE" for alarm in answer.get("alarms", ()))
