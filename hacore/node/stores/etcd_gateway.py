"""Calls to an etcd cluster, over the JSON gateway of its members (``/v3/...``, HTTP/1.1).

If one etcd member fails, the next one is used. Within one call that happens only if it is safe: a request that may have
been received is sent again only if the caller has marked it as idempotent.
"""

from __future__ import annotations

import http.client
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any

from hacore.core.protocol.durations import CallTimeout
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_connection import (
    ConnectionPool,
    EtcdConnection,
    EtcdEndpoint,
    Message,
    NoAnswerError,
    TlsFiles,
    as_no_answer,
)
from hacore.node.stores.etcd_ranking import EndpointRanking

TRANSACTION_PATH = "/v3/kv/txn"
UNAUTHENTICATED = 401
LOGIN_TIMEOUT_S = 10.0
"""How long a login may take, in the background."""

_TRANSIENT_CODES = {1, 2, 4, 10, 13, 14}
"""The gRPC codes of transient errors, after which the request may have been carried out: cancelled, unknown, deadline
exceeded, aborted, internal, unavailable. With any other code it was rejected, and nothing has changed, except
for ``_NO_SPACE``."""

_NO_SPACE = "space exceeded"
"""A part of the error at etcd's quota. The write may have been carried out nevertheless:
findings/etcd-applies-writes-that-it-rejects-for-quota.sh."""

_LEARNER = "not supported for learner"
"""A part of the error with which an etcd member that does not vote yet refuses a request, before it is carried out."""

_OLD_LOGIN = "revision of auth store is old"
"""The error for a JSON web token from before the last change of any user or role. The request was not carried out."""

_ADVICE = {
    "too large": "raise --max-request-bytes on all members",
    "larger than max": "raise --max-request-bytes on all members",
    "too many operations": "raise --max-txn-ops on all members",
    _NO_SPACE: "run `hacore cluster repair`",
    "user name is empty": "it requires authentication: set user and password_file",
    "authentication is not enabled": "remove user and password_file, or run `etcdctl auth enable`",
    "authentication failed": "check user and password_file",
    "permission denied": "set user and password_file, and let that user read and write below the prefix: "
    "`etcdctl role grant-permission ROLE --prefix=true readwrite PREFIX`",
}
"""How an operator can fix an error, by a part of etcd's message."""


# Python's clients for etcd did not fit: aetcd 1.0.0 has no TLS, and etcd3gw 2.7.0 has only one endpoint and no login.
class Gateway:
    """Sends requests to whichever member of an etcd cluster answers. Its methods may be called from any thread.

    ``login`` is a user and a password, or None. ``probe`` is a transaction that writes nothing, and that only an etcd
    member of the quorum answers. With ``adaptive``, calls have its timeout instead of ``timeout_s``.
    """

    def __init__(
        self,
        urls: tuple[str, ...],
        timeout_s: float,
        *,
        tls: TlsFiles | None,
        login: tuple[str, str] | None = None,
        probe: Mapping[str, Any] = {},
        adaptive: CallTimeout | None = None,
    ) -> None:
        """Raises ValueError for an invalid endpoint."""
        self.timeout_s = timeout_s
        self.tls, self._login, self._probe, self._adaptive = tls, login, probe, adaptive
        self.token = ""
        self.reread_password: Callable[[], str] | None = None
        """Is called only after etcd has refused the password, because the disk may hang."""
        self._pools: dict[EtcdEndpoint, ConnectionPool] = {}
        self._logins: dict[EtcdEndpoint, BackgroundTask] = {}
        self._use_endpoints(urls)

    def replace_endpoints(self, urls: Sequence[str]) -> None:
        """Send later calls to these etcd members. An empty or invalid list is ignored."""
        if urls and {*urls} != {endpoint.url for endpoint in self.endpoints}:
            with suppress(ValueError):
                self._use_endpoints(urls)

    def _use_endpoints(self, urls: Sequence[str]) -> None:
        """Keep the pools of all earlier endpoints, because calls in progress may still use them."""
        known = {endpoint.url: endpoint for endpoint in self._pools}
        self.endpoints = [known.get(url) or EtcdEndpoint(url) for url in urls]
        self._pools = {it: ConnectionPool(it, self.tls) for it in self.endpoints} | self._pools
        for endpoint in self.endpoints:
            login = BackgroundTask(
                partial(self._log_in, endpoint), "log in to etcd", expected=(NoAnswerError, StoreError, OSError)
            )
            self._logins.setdefault(endpoint, login)
        self.ranking = EndpointRanking(self.endpoints, self._send_probe, self.timeout_s, self._adaptive)

    def call(self, path: str, message: Message, *, idempotent: bool) -> dict[str, Any]:
        """Return the answer to ``message``. An ``idempotent`` request may be sent to several etcd members.

        Raises NoAnswerError, at the latest when the timeout has passed, or StoreError if the request was rejected.
        """
        self.ranking.start_probes()
        began_s, is_answered = now_s(), False
        # etcd's own timeout is too long: after the loss of its leader, etcd 3.4.23 left writes unanswered for 7 s,
        # although it had a new leader after 1.5 s.
        timeout_s = self._adaptive.choose_s(began_s) if self._adaptive else self.timeout_s
        try:
            answer = self._ask_in_turn(path, message, began_s + timeout_s, idempotent=idempotent)
            is_answered = True
        finally:
            if self._adaptive:
                self._adaptive.record(began_s, now_s(), is_answered=is_answered)
        return answer

    def _ask_in_turn(self, path: str, message: Message, until_s: float, *, idempotent: bool) -> dict[str, Any]:
        """Return the first answer. Each endpoint but the last gets half of the time left, so that all are tried."""
        ranking = self.ranking  # another thread may replace it
        endpoints, problem = ranking.list_endpoints(), NoAnswerError("timed out", sent=False)
        for endpoint in endpoints:
            began_s = now_s()
            if began_s >= until_s:
                break
            share_s = until_s if endpoint is endpoints[-1] else (began_s + until_s) / 2
            try:
                answer = self._ask(endpoint, path, message, share_s, share_s if idempotent else until_s)
            except NoAnswerError as error:
                problem = error
                ranking.mark_failed(endpoint)
                if error.sent and not idempotent:
                    break
            else:
                ranking.mark_working(endpoint)
                return answer
        raise problem

    def fetch(self, endpoint: EtcdEndpoint, path: str, body: str | None = None) -> str:
        """Return a page of one endpoint that needs no login. Raises NoAnswerError or StoreError, like :meth:`call`."""
        until_s = now_s() + self.timeout_s
        with as_no_answer(endpoint, sent=True), closing(EtcdConnection(endpoint, self.tls, until_s)) as connection:
            response = connection.get(path, until_s, body)
            if response.status != http.client.OK:
                raise StoreError(f"{endpoint.url}{path} answers with HTTP {response.status}")
            return response.read().decode()

    def close(self) -> None:
        """Close idle connections. Calls in progress finish first; later ones raise NoAnswerError."""
        for pool in self._pools.values():
            pool.close()

    def _send_probe(self, endpoint: EtcdEndpoint, until_s: float) -> None:
        self._ask(endpoint, TRANSACTION_PATH, self._probe, until_s, until_s)

    def _ask(
        self, endpoint: EtcdEndpoint, path: str, message: Message, connect_s: float, until_s: float
    ) -> dict[str, Any]:
        with self._pools[endpoint].lend(connect_s) as connection:
            token = self._get_token(endpoint, "", until_s)
            status, body = self._exchange(connection, path, message, token, until_s)
            if self._login and _is_token_refused(status, body):
                token = self._get_token(endpoint, token, until_s)
                status, body = self._exchange(connection, path, message, token, until_s)
            if status != http.client.OK:
                raise refusal_error(endpoint, status, body)
            with as_no_answer(endpoint, sent=True):
                answer: dict[str, Any] = json.loads(body)
                return answer

    def _exchange(
        self, connection: EtcdConnection, path: str, message: Message, token: str, until_s: float
    ) -> tuple[int, bytes]:
        with as_no_answer(connection.endpoint, sent=True):
            response = connection.ask(path, message, token, until_s)
            return response.status, response.read()

    def _get_token(self, endpoint: EtcdEndpoint, old_token: str, until_s: float) -> str:
        """Return a token other than ``old_token``; log in at ``endpoint`` if there is none.

        etcd checks passwords slowly on purpose, and on a busy machine that can exceed the timeout of a call. So the
        login continues in the background after the timeout, for later calls.
        """
        if not self._login:
            return ""
        if self.token == old_token:
            with as_no_answer(endpoint, sent=False):
                self._logins[endpoint].finish(until_s)
        if self.token == old_token:
            raise NoAnswerError(f"{endpoint.url}: the login is still in progress", sent=False)
        return self.token

    def _log_in(self, endpoint: EtcdEndpoint) -> None:
        assert self._login
        until_s, credentials = now_s() + LOGIN_TIMEOUT_S, dict(zip(("name", "password"), self._login, strict=True))
        try:
            with self._pools[endpoint].lend(until_s) as connection, as_no_answer(endpoint, sent=False):
                status, body = self._exchange(connection, "/v3/auth/authenticate", credentials, "", until_s)
                if b"authentication failed" in body and self.reread_password:
                    credentials["password"] = self.reread_password()
                    self._login = credentials["name"], credentials["password"]
                    status, body = self._exchange(connection, "/v3/auth/authenticate", credentials, "", until_s)
                if status != http.client.OK:
                    raise refusal_error(endpoint, status, body)
                self.token = json.loads(body)["token"]
        except NoAnswerError as problem:  # the caller's own request was not sent
            raise NoAnswerError(str(problem), sent=False) from problem


def _is_token_refused(status: int, body: bytes) -> bool:
    """Whether the token has expired or is outdated, so that the request was not carried out."""
    return status == UNAUTHENTICATED or (status != http.client.OK and _OLD_LOGIN.encode() in body)


def refusal_error(endpoint: EtcdEndpoint, status: int, body: bytes) -> NoAnswerError | StoreError:
    """Return the exception for a response that reports a failure."""
    try:
        error = json.loads(body)
        message, code = str(error["message"]), int(error["code"])
    except (ValueError, KeyError, AttributeError, TypeError):
        if status >= http.client.INTERNAL_SERVER_ERROR:  # from a proxy in between
            return NoAnswerError(f"{endpoint.url}: HTTP {status}", sent=True)
        return StoreError(
            f"{endpoint.url} does not answer like etcd's gateway (HTTP {status})",
            "check that this is the client port, and that etcd runs with --enable-grpc-gateway",
        )
    if _LEARNER in message or _OLD_LOGIN in message:  # the users may have changed again since the last login
        return NoAnswerError(f"{endpoint.url}: {message}", sent=False)
    if code in _TRANSIENT_CODES or "too many requests" in message:
        return NoAnswerError(f"{endpoint.url}: {message}", sent=True)
    advice = next((advice for part, advice in _ADVICE.items() if part in message), "see etcd's log")
    text = f"etcd at {endpoint.url} reports '{message}'; {advice}"
    return NoAnswerError(text, sent=True) if _NO_SPACE in message else StoreError(text)
