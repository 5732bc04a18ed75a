"""Examines the members of etcd for operators: their space, their health, their certificates and their version.

The figures come from each etcd member's ``/metrics``, because etcd's API has the quota only since 3.6, and the revision
of the last compaction not at all.
"""

from __future__ import annotations

import http.client
import json
import operator
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from email.utils import parsedate_to_datetime
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.evidence.etcd_verdicts import has_leader
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.tasks import map_in_parallel
from hacore.node.stores import Store, StoreError
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_admin import read_etcd_members
from hacore.node.stores.etcd_connection import (
    EtcdConnection,
    EtcdEndpoint,
    NoAnswerError,
    TlsFiles,
    as_no_answer,
    connect_socket,
    make_tls_context,
)
from hacore.node.stores.etcd_gateway import Gateway

QUOTA_WARNING_RATIO = 0.8


FIRST_COMPACTION_REVISIONS = 100_000
"""The revision by which the first compaction is due. At ten revisions per second, it is reached after three hours."""


MAX_KEPT_REVISIONS = 1_000_000
"""The most revisions that a retention period explains: more than a day at ten revisions per second."""


class EtcdMemberSpace(Struct, frozen=True):
    """The database of one etcd member."""

    size_bytes: int
    """The size of its file, which is what counts against the quota; only defragmentation reduces it."""
    quota_bytes: int
    """0 if the etcd member has no quota."""
    revision: int
    compacted_revision: int
    """0 if there was no compaction yet."""

    def is_near_quota(self) -> bool:
        """Whether the operator should make room now."""
        return 0 < QUOTA_WARNING_RATIO * self.quota_bytes <= self.size_bytes

    def is_compaction_overdue(self) -> bool:
        """Whether compaction seems to be off, judged by the revisions, because etcd does not report the setting."""
        limit = MAX_KEPT_REVISIONS if self.compacted_revision else FIRST_COMPACTION_REVISIONS
        return self.revision - self.compacted_revision > limit


class SpaceReport(Struct, frozen=True):
    """The space of the etcd members that answer. When one reaches its quota, the whole cluster rejects writes."""

    members: Mapping[str, EtcdMemberSpace]
    """By URL."""
    problems: Mapping[str, str]
    """By URL, why the answer of an etcd member has no figures."""
    has_alarm: bool | None
    """Whether the alarm NOSPACE is raised, which lasts until an operator disarms it; None if unknown."""


def read_space(gateway: Gateway) -> SpaceReport:
    """Return the space of all etcd members. They are asked at once, so that takes at most the gateway's timeout."""

    def ask(endpoint: EtcdEndpoint) -> EtcdMemberSpace | str | None:
        try:
            return _read_space_of(gateway, endpoint)
        except NoAnswerError:
            return None
        except StoreError as problem:
            return str(problem)

    calls: list[Callable[[], Any]] = [partial(_read_alarm, gateway), *(partial(ask, it) for it in gateway.endpoints)]
    has_alarm, *answers = map_in_parallel(operator.call, calls)
    by_url = {endpoint.url: answer for endpoint, answer in zip(gateway.endpoints, answers, strict=True)}
    members = {url: it for url, it in by_url.items() if isinstance(it, EtcdMemberSpace)}
    return SpaceReport(members, {url: it for url, it in by_url.items() if isinstance(it, str)}, has_alarm)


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


# With a wrong MTU, a working member accepts connections but seems not to answer, and was once reported as down.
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


def read_store_health(store: Store) -> EtcdHealth | None:
    """Return None for other stores than etcd. A member that is down costs the store's timeout."""
    return read_etcd_member_health(store.gateway) if isinstance(store, EtcdStore) else None


def read_etcd_member_health(gateway: Gateway) -> EtcdHealth:
    """Return the health of all voters that etcd lists, because hacore.toml need not name all of them."""
    listed = []
    with suppress(StoreError):
        listed = read_etcd_members(gateway)
    voters = sorted((voter.name or voter.peer_url, voter.client_url) for voter in listed if not voter.is_learner)
    learners = {member.peer_url: member.name for member in listed if member.is_learner}
    return replace(_probe_all(gateway, voters), learners=learners)


def probe_endpoints(gateway: Gateway, name_url: Callable[[str], str] = str) -> EtcdHealth:
    """Return the health of the endpoints. The list of members needs a login, and a login needs a quorum."""
    health = _probe_all(gateway, [(name_url(endpoint.url), endpoint.url) for endpoint in gateway.endpoints])
    return replace(health, is_listed_by_etcd=False)


def _probe_all(gateway: Gateway, targets: Sequence[tuple[str, str]]) -> EtcdHealth:
    """Probe the etcd members with these names and URLs at once, so that their timeouts do not add up."""
    expiry_s, is_valid = {}, True
    ca, cert, key = gateway.tls.paths if gateway.tls else (None, None, None)
    if ca and cert and key:
        try:
            expiry_s[str(cert.absolute())] = read_expiry_s(ca, cert, key)
        except StoreError:
            is_valid = False
    probes = [_MemberProbe(name, url, gateway.tls) for name, url in targets]
    members = map_in_parallel(lambda probe: probe.observe(gateway.timeout_s), probes)
    expiry_s.update({probe.name: probe.expiry_s for probe in probes if probe.expiry_s})
    health = EtcdHealth(members, expiry_s, endpoint_count=len(gateway.endpoints), is_own_certificate_valid=is_valid)
    # Without a leader, the question would only cost another timeout.
    return replace(health, has_space_alarm=has_leader(health) and bool(_read_alarm(gateway)))


class _MemberProbe(Struct):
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
                    return self._read_page(connection.get("/metrics", until_s), max_bytes)
        except (OSError, http.client.HTTPException, ValueError, StoreError) as problem:
            return self._report(*_classify_failure(problem, is_connected=sock is not None))

    def _start_tls(self, sock: socket.socket, endpoint: EtcdEndpoint, *, checks_dates: bool) -> socket.socket:
        if not (self.tls and endpoint.secure):
            return sock
        if checks_dates:
            secured = self.tls.wrap_socket(sock, endpoint.host)
            self.expiry_s = _parse_expiry_s(secured)
            return secured
        context = make_tls_context(*self.tls.paths)
        context.verify_flags |= NO_CHECK_TIME  # the request contains no secret
        return context.wrap_socket(sock, server_hostname=endpoint.host)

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


NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""


def read_expiry_s(ca: Path, cert: Path, key: Path) -> float:
    """Return when a certificate expires, in seconds since 1970. Raises StoreError if it is not valid now, or ``ca`` did
    not sign it.

    Python can decode a certificate only for a connection, so one is made in memory, on which a client presents it.
    """
    client, server = make_tls_context(ca, cert, key), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    server.verify_mode = ssl.CERT_REQUIRED
    server.load_cert_chain(cert, key)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in ends * 2:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as problem:
        raise StoreError(f"{cert}: {problem.verify_message}") from None
    return _parse_expiry_s(ends[1])


def _parse_expiry_s(connection: ssl.SSLSocket | ssl.SSLObject) -> float:
    """Return when the verified certificate of the other end expires."""
    certificate = connection.getpeercert()
    assert certificate
    return ssl.cert_time_to_seconds(str(certificate["notAfter"]))


FIRST_CONSISTENT = {(3, 4): 22, (3, 5): 6}
"""The first release of each series in which etcd members do not come to disagree after crashes or when others
join. Source: https://github.com/kubernetes/website/pull/40816, by a maintainer of etcd."""


def find_version_risk(version: str) -> str:
    """Return why transactions may not be linearizable with this version of etcd; "" if no reason is known."""
    major, minor, release = (int(part.split("-")[0]) for part in version.split(".")[:3])
    if release >= FIRST_CONSISTENT.get((major, minor), 0):
        return ""
    return f"members of etcd {version} can disagree about the data, so that services run twice"


def read_version(gateway: Gateway) -> str:
    """Return the version of the first etcd member. Raises NoAnswerError or StoreError.

    The etcd member's status has the version, too, but some releases of 3.5 and 3.6 show the status to root only:
    https://github.com/etcd-io/etcd/issues/21663.
    """
    endpoint = gateway.endpoints[0]
    with as_no_answer(endpoint, sent=True):
        return str(json.loads(gateway.fetch(endpoint, "/version"))["etcdserver"])
