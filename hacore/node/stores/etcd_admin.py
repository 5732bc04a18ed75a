"""Administration of an etcd cluster: changes its users and members, and reads its redundancy and its space.

Each change reads the state and does what is missing, so it can be repeated after an interruption or a lost answer.

The figures come from each etcd member's ``/metrics``, because etcd's API has the quota only since 3.6, and the revision
of the last compaction not at all.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import time
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from email.utils import parsedate_to_datetime
from itertools import cycle
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar

from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.linux.clock import now_s, time_of_day_s
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_connection import (
    EtcdConnection,
    EtcdEndpoint,
    Message,
    NoAnswerError,
    TlsFiles,
    connect_socket,
)
from hacore.node.stores.etcd_gateway import Gateway

CALL_TIMEOUT_S = 3.0
RETRY_INTERVAL_S = 0.2
GIVE_UP_S = 60.0
"""etcd refuses a change of its members until they have been connected for 5 s, and while another learner exists."""
ABANDONED_S = 30.0
"""A learner that is not promoted in this time was left by a join that has failed."""

Call: TypeAlias = Callable[[str, Message], dict[str, Any]]
A = TypeVar("A")


class EtcdUser(NamedTuple):
    """A user, with a role of the same name that has this access to the ranges of keys, each a start and an end."""

    password: str
    access: Literal["READ", "READWRITE"]
    ranges: Sequence[tuple[bytes, bytes]]


class EtcdMember(NamedTuple):
    """An etcd member. Until its first start, it has neither a name nor a client URL."""

    id: str
    name: str
    peer_url: str
    client_url: str
    is_learner: bool


class EtcdAdmin:
    """Calls etcd as its user root. The methods retry for ``GIVE_UP_S``, and then raise StoreError."""

    def __init__(self, endpoints: Sequence[str], tls: TlsFiles | None, root_password: str) -> None:
        self._endpoints, self._tls, self._root_password = endpoints, tls, root_password

    def set_up_users(self, users: Mapping[str, EtcdUser]) -> None:
        """Create root and these users, and enable authentication. Nothing is changed if it is enabled already."""

        def set_up(call: Call) -> None:
            try:
                call("auth/authenticate", {"name": "root", "password": self._root_password})
                return
            except StoreError as problem:
                if "authentication is not enabled" not in str(problem):
                    raise
            for name, user in {"root": EtcdUser(self._root_password, "READWRITE", ()), **users}.items():
                _add_user(call, name, user)
            call("auth/enable", {})

        self._retry("create etcd's users", set_up, logs_in=False)

    def list_members(self) -> list[EtcdMember]:
        return self._retry("list etcd's members", _list_etcd_members)

    def add_learner(self, peer_url: str) -> list[EtcdMember]:
        """Add a learner, which does not vote yet, so that its failure cannot cost the quorum. Returns the new list.

        etcd allows only one learner, so an abandoned one is removed.
        """
        began_s = now_s()

        def add(call: Call) -> list[EtcdMember]:
            members = _list_etcd_members(call)
            if peer_url in {etcd_member.peer_url for etcd_member in members}:
                return members
            for etcd_member in members:
                if etcd_member.is_learner and now_s() - began_s > ABANDONED_S:
                    call("cluster/member/remove", {"ID": etcd_member.id})
            return parse_etcd_members(call("cluster/member/add", {"peerURLs": [peer_url], "isLearner": True}))

        return self._retry("add the etcd member", add)

    def promote(self, peer_url: str) -> None:
        """Let a learner vote, once it has all data."""

        def promote(call: Call) -> None:
            etcd_member = next(
                (etcd_member for etcd_member in _list_etcd_members(call) if etcd_member.peer_url == peer_url), None
            )
            if etcd_member is None:
                raise StoreError(f"etcd has no member at {peer_url}")
            if etcd_member.is_learner:
                call("cluster/member/promote", {"ID": etcd_member.id})

        # Only the leader can do that: findings/etcd-follower-cannot-promote-with-authentication.sh.
        voters = [
            etcd_member.client_url
            for etcd_member in self.list_members()
            if etcd_member.client_url and not etcd_member.is_learner
        ]
        self._retry("promote the etcd member", promote, voters)

    def remove(self, etcd_member_id: str) -> None:
        def remove(call: Call) -> None:
            if etcd_member_id in {etcd_member.id for etcd_member in _list_etcd_members(call)}:
                call("cluster/member/remove", {"ID": etcd_member_id})

        self._retry("remove the etcd member", remove)

    def _retry(self, what: str, work: Callable[[Call], A], urls: Sequence[str] = (), *, logs_in: bool = True) -> A:
        """Try ``work`` on one endpoint after the other. The error prefers a refusal to a timeout."""
        give_up_s, refusal = now_s() + GIVE_UP_S, ""
        endpoints = cycle(urls or self._endpoints)
        login = ("root", self._root_password) if logs_in else None
        while True:
            try:
                return self._call_endpoint(next(endpoints), login, work)
            except (NoAnswerError, StoreError) as problem:
                if isinstance(problem, StoreError) or "etcdserver" in str(problem):
                    refusal = str(problem)
                if now_s() >= give_up_s:
                    reason = refusal or problem
                    raise StoreError(f"cannot {what}: {reason}") from None
            time.sleep(RETRY_INTERVAL_S)

    def _call_endpoint(self, url: str, login: tuple[str, str] | None, work: Callable[[Call], A]) -> A:
        with closing(Gateway((url,), CALL_TIMEOUT_S, tls=self._tls, login=login, probe={}, adaptive=None)) as gateway:
            return work(lambda path, message: gateway.call(f"/v3/{path}", message, idempotent=False))


def _add_user(call: Call, name: str, user: EtcdUser) -> None:
    if name not in call("auth/user/list", {}).get("users", ()):
        call("auth/user/add", {"name": name, "password": user.password, "options": {}})
    if name not in call("auth/role/list", {}).get("roles", ()):
        call("auth/role/add", {"name": name})
    for start, end in user.ranges:
        keys = {"key": b64encode(start).decode(), "range_end": b64encode(end).decode()}
        call("auth/role/grant", {"name": name, "perm": {"permType": user.access, **keys}})
    call("auth/user/grant", {"user": name, "role": name})


def _list_etcd_members(call: Call) -> list[EtcdMember]:
    return parse_etcd_members(call("cluster/member/list", {}))


def read_known_members(peer_url: str, tls: TlsFiles | None, timeout_s: float) -> list[EtcdMember]:
    """Return the list that an etcd member shows to its peers, also without a quorum; empty if it does not answer."""
    gateway = Gateway((peer_url,), timeout_s, tls=tls, login=None, probe={}, adaptive=None)
    with closing(gateway), suppress(NoAnswerError, StoreError, ValueError):
        listed = json.loads(gateway.fetch(gateway.endpoints[0], "/members"))
        return parse_etcd_members({"members": [{**entry, "ID": str(entry["id"])} for entry in listed]})
    return []


def parse_etcd_members(answer: Message) -> list[EtcdMember]:
    """Return the etcd members in an answer of etcd."""
    return [
        EtcdMember(
            etcd_member["ID"],
            etcd_member.get("name", ""),
            etcd_member["peerURLs"][0],
            next(iter(etcd_member.get("clientURLs", ())), ""),
            etcd_member.get("isLearner", False),
        )
        for etcd_member in answer["members"]
    ]


QUOTA_WARNING_RATIO = 0.8
FIRST_COMPACTION_REVISIONS = 100_000
"""The revision by which the first compaction is due. At ten revisions per second, it is reached after three hours."""
MAX_KEPT_REVISIONS = 1_000_000
"""The most revisions that a retention period explains: more than a day at ten revisions per second."""


@dataclass(frozen=True, slots=True)
class EtcdMemberSpace:
    """The database of one etcd member."""

    size_bytes: int
    """The size of its file, which is what counts against the quota; only defragmentation reduces it."""
    quota_bytes: int
    """0 if the etcd member has no quota."""
    revision: int
    compacted_revision: int
    """0 if there was no compaction yet."""

    @property
    def kept_revisions(self) -> int:
        """The number of revisions that the etcd member keeps."""
        return self.revision - self.compacted_revision

    def is_near_quota(self) -> bool:
        """Whether the operator should make room now."""
        return 0 < QUOTA_WARNING_RATIO * self.quota_bytes <= self.size_bytes

    def is_compaction_overdue(self) -> bool:
        """Whether compaction seems to be off, judged by the revisions, because etcd does not report the setting."""
        limit = MAX_KEPT_REVISIONS if self.compacted_revision else FIRST_COMPACTION_REVISIONS
        return self.kept_revisions > limit


@dataclass(frozen=True, slots=True)
class SpaceReport:
    """The space of the etcd members that answer. When one reaches its quota, the whole cluster rejects writes."""

    members: Mapping[str, EtcdMemberSpace]
    """By URL."""
    problems: Mapping[str, str]
    """By URL, why the answer of an etcd member has no figures."""
    has_alarm: bool | None
    """Whether the alarm NOSPACE is raised, which lasts until an operator disarms it; None if unknown."""


def read_space(gateway: Gateway) -> SpaceReport:
    """Return the space of all etcd members. They are asked at once, so that takes at most the gateway's timeout."""
    with ThreadPoolExecutor(len(gateway.endpoints)) as pool:
        answers = {endpoint.url: pool.submit(_read_space_of, gateway, endpoint) for endpoint in gateway.endpoints}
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


def _read_space_of(gateway: Gateway, endpoint: EtcdEndpoint) -> EtcdMemberSpace:
    values = dict(line.partition(" ")[::2] for line in gateway.fetch(endpoint, "/metrics").splitlines())

    def parse(name: str) -> int:
        try:
            return max(int(float(values[name])), 0)
        except (KeyError, ValueError):
            raise StoreError(f"{endpoint.url}/metrics has no value for {name}") from None

    return EtcdMemberSpace(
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


SMALL_PACKETS = ((socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536), (socket.SOL_SOCKET, socket.SO_RCVBUF, 1024))
"""Socket options for segments that every path must carry (RFC 9293, section 3.7.1), in both directions. The small
window keeps virtual links from merging the segments of the answer."""
SAMPLE_BYTES = 10_000
"""More than a jumbo frame holds, but little for a slow link."""
_DATE_ERRORS = frozenset({9, 10})
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""
_ALERTS = {
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": EtcdContact.DATE_REJECTED_THERE,
    "SSLV3_ALERT_BAD_CERTIFICATE": EtcdContact.CERTIFICATE_REJECTED,
    "TLSV1_ALERT_UNKNOWN_CA": EtcdContact.CERTIFICATE_REJECTED,
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": EtcdContact.CERTIFICATE_REJECTED,
}
"""By OpenSSL's name of the TLS alert that an etcd member has sent."""


def read_health(gateway: Gateway, tls: TlsFiles | None) -> EtcdHealth:
    """Return the health of all voters that etcd lists, because hacore.toml need not name all of them."""
    listed = []
    with suppress(NoAnswerError, StoreError):
        listed = parse_etcd_members(gateway.call("/v3/cluster/member/list", {}, idempotent=True))
    voters = sorted((voter.name or voter.peer_url, voter.client_url) for voter in listed if not voter.is_learner)
    return _probe_all(gateway, tls, voters)


def probe_endpoints(gateway: Gateway, tls: TlsFiles | None) -> EtcdHealth:
    """Return the health of the endpoints. The list of members needs a login, and a login needs a quorum."""
    health = _probe_all(gateway, tls, [(endpoint.url, endpoint.url) for endpoint in gateway.endpoints])
    return replace(health, is_listed_by_etcd=False)


def _probe_all(gateway: Gateway, tls: TlsFiles | None, targets: Sequence[tuple[str, str]]) -> EtcdHealth:
    """Probe the etcd members with these names and URLs at once, so that their timeouts do not add up."""
    try:
        expiry_s, is_valid = tls.read_expiry_s() if tls else {}, True
    except StoreError:
        expiry_s, is_valid = {}, False
    probes = [_MemberProbe(name, url, tls) for name, url in targets]
    with ThreadPoolExecutor(max(1, len(probes))) as pool:
        members = list(pool.map(lambda probe: probe.observe(gateway.timeout_s), probes))
    expiry_s.update({probe.name: probe.expiry_s for probe in probes if probe.expiry_s})
    return EtcdHealth(members, expiry_s, endpoint_count=len(gateway.endpoints), is_own_certificate_valid=is_valid)


@dataclass
class _MemberProbe:
    """Requests ``/metrics`` of one etcd member. That page fills many packets, and unlike ``/health`` ignores alarms."""

    name: str
    url: str
    tls: TlsFiles | None
    expiry_s: float | None = None
    """When the etcd member's certificate expires, once that was accepted."""

    def observe(self, timeout_s: float) -> EtcdMemberHealth:
        """Send one request. If it fails, repeat it with one thing changed, which shows whether that is the cause."""
        if not self.url:
            return self._report(EtcdContact.NEVER_STARTED, "it has never started")
        first = self._request(timeout_s)
        if first.contact is EtcdContact.DATE_REJECTED_HERE:
            return replace(first, clock_offset_s=self._request(timeout_s, checks_dates=False).clock_offset_s)
        if first.contact is EtcdContact.STALLED:
            return replace(first, answers_in_small_packets=self._needs_small_packets(timeout_s / 2))
        return first

    def _needs_small_packets(self, timeout_s: float) -> bool:
        small = self._request(timeout_s, SAMPLE_BYTES, SMALL_PACKETS)
        if small.contact not in {EtcdContact.HAS_LEADER, EtcdContact.NO_LEADER}:
            return False
        return self._request(timeout_s, SAMPLE_BYTES).contact is EtcdContact.STALLED  # the stall may just have ended

    def _request(
        self,
        timeout_s: float,
        max_bytes: int | None = None,
        options: Sequence[tuple[int, int, int]] = (),
        *,
        checks_dates: bool = True,
    ) -> EtcdMemberHealth:
        until_s, sock = now_s() + timeout_s, None
        try:
            endpoint = EtcdEndpoint(self.url)
            with connect_socket(endpoint, None, until_s, options) as sock:
                sock.settimeout(max(until_s - now_s(), 0.001))
                secured = self._start_tls(sock, endpoint, checks_dates=checks_dates)
                with closing(EtcdConnection(endpoint, None, until_s, secured)) as connection:
                    if checks_dates:
                        self.expiry_s = connection.certificate_expiry_s()
                    return self._read_page(connection.get("/metrics", until_s), max_bytes)
        except (OSError, http.client.HTTPException, ValueError, StoreError) as problem:
            return self._report(*_classify_failure(problem, is_connected=sock is not None))

    def _start_tls(self, sock: socket.socket, endpoint: EtcdEndpoint, *, checks_dates: bool) -> socket.socket:
        if not (self.tls and endpoint.secure):
            return sock
        if checks_dates:
            return self.tls.wrap_socket(sock, endpoint.host)
        return self.tls.make_undated_context().wrap_socket(sock, server_hostname=endpoint.host)

    def _read_page(self, response: http.client.HTTPResponse, max_bytes: int | None) -> EtcdMemberHealth:
        if response.status != http.client.OK:
            return self._report(EtcdContact.OTHER_ERROR, f"/metrics answers with HTTP {response.status}")
        offset_s = None
        with suppress(ValueError):
            offset_s = parsedate_to_datetime(response.getheader("Date", "")).timestamp() - time_of_day_s()
        if b"etcd_server_has_leader 0" in response.read(max_bytes).splitlines():
            return self._report(EtcdContact.NO_LEADER, "it reaches no leader", offset_s)
        return self._report(EtcdContact.HAS_LEADER, "", offset_s)

    def _report(self, contact: EtcdContact, problem: str, offset_s: float | None = None) -> EtcdMemberHealth:
        return EtcdMemberHealth(self.name, self.url, problem, contact, clock_offset_s=offset_s)


def _classify_failure(problem: Exception, *, is_connected: bool) -> tuple[EtcdContact, str]:
    """Return how a request has failed, and the system's message. ``is_connected``: whether TCP had connected."""
    match problem:
        case ssl.SSLCertVerificationError(verify_code=code):
            contact = EtcdContact.DATE_REJECTED_HERE if code in _DATE_ERRORS else EtcdContact.CERTIFICATE_REJECTED
            return contact, problem.verify_message
        case ssl.SSLError(reason=reason) if reason in _ALERTS:
            return _ALERTS[reason], reason
        case ConnectionRefusedError():
            return EtcdContact.REFUSED, "connection refused"
        case OSError() if not is_connected:
            return EtcdContact.NO_CONNECTION, problem.strerror or str(problem)
        case TimeoutError():
            return EtcdContact.STALLED, "timed out"
    return EtcdContact.OTHER_ERROR, str(problem) or type(problem).__name__
