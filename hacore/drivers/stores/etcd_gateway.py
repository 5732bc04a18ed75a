"""Calls to an etcd cluster, over the JSON gateway of its members (``/v3/...``, HTTP/1.1).

If a member fails, the next one is used, and preferred from then on. Within one call that happens only if it is safe: a
request that may have been received is sent again only if the caller has marked it as idempotent.
"""

from __future__ import annotations

import http.client
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd_connection import EtcdConnection, Member, Message, NoAnswerError, as_no_answer
from hacore.drivers.stores.tls_files import TlsFiles
from hacore.linux.clock import now_s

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

_ADVICE = {
    "too large": "raise --max-request-bytes on all members",
    "larger than max": "raise --max-request-bytes on all members",
    "too many operations": "raise --max-txn-ops on all members",
    _NO_SPACE: "compact and defragment it, raise --quota-backend-bytes, then `etcdctl alarm disarm`",
    "user name is empty": "it requires authentication: set user and password_file",
    "authentication is not enabled": "remove user and password_file, or run `etcdctl auth enable`",
    "authentication failed": "check user and password_file",
    "permission denied": "set user and password_file, and let that user read and write below the prefix: "
    "`etcdctl role grant-permission ROLE --prefix=true readwrite PREFIX`",
}
"""How an operator can fix an error, by a part of etcd's message."""


class Gateway:
    """Sends requests to whichever member of an etcd cluster answers.

    Its methods may be called from any thread. ``login`` is a user and a password, or None.
    """

    def __init__(
        self, endpoints: tuple[str, ...], tls: TlsFiles | None, login: tuple[str, str] | None, timeout_s: float
    ) -> None:
        """Raises ValueError for an invalid endpoint."""
        self.members = [Member(url) for url in endpoints]
        self.timeout_s = timeout_s
        self._tls, self._login = tls, login
        self._preferred_member = 0
        self._token = ""
        self._logins: dict[Member, threading.Thread] = {}
        self._login_error: NoAnswerError | StoreError | None = None
        self._idle_connections: list[EtcdConnection] = []
        self._closed = threading.Event()

    def call(self, path: str, message: Message, *, idempotent: bool) -> dict[str, Any]:
        """Return the answer to ``message``. An ``idempotent`` request may be sent to several members.

        Raises NoAnswerError, at the latest ``timeout_s`` after the call, or StoreError if the request was rejected.
        """
        until_s = now_s() + self.timeout_s
        first, count = self._preferred_member, len(self.members)
        problem = NoAnswerError("timed out", sent=False)
        for index in range(first, first + count):
            began_s = now_s()
            if began_s >= until_s:
                break
            share_s = (began_s + until_s) / 2 if index == first and count > 1 else until_s
            try:
                return self._ask(
                    self.members[index % count], path, message, share_s, share_s if idempotent else until_s
                )
            except NoAnswerError as error:
                problem = error
                self._preferred_member = (index + 1) % count
                if error.sent and not idempotent:
                    break
        raise problem

    def fetch(self, member: Member, path: str) -> str:
        """Return a page of one member that needs no login. Raises NoAnswerError or StoreError, like :meth:`call`."""
        until_s = now_s() + self.timeout_s
        with as_no_answer(member, sent=True), closing(EtcdConnection(member, self._tls, until_s)) as connection:
            response = connection.get(path, until_s)
            if response.status != http.client.OK:
                raise StoreError(f"{member.url}{path} answers with HTTP {response.status}")
            return response.read().decode()

    @contextmanager
    def stream(
        self, index: int, path: str, message: Message, silence_limit_s: float
    ) -> Iterator[tuple[EtcdConnection, Any]]:
        """Yield a new connection and an iterator over the messages of its response.

        Raises StoreError, and NoAnswerError: the iterator does after ``silence_limit_s`` without a message.
        """
        member = self.members[index % len(self.members)]
        until_s = now_s() + self.timeout_s
        with as_no_answer(member, sent=True), closing(EtcdConnection(member, self._tls, until_s)) as connection:
            response = connection.ask(path, message, self._token, until_s)
            if response.status != http.client.OK:
                raise _refusal_error(member, response.status, response.read())
            yield connection, _read_messages(connection, response, silence_limit_s)

    def close(self) -> None:
        """Close idle connections. Calls in progress finish first; later ones raise NoAnswerError."""
        self._closed.set()
        while self._idle_connections:
            with suppress(IndexError):
                self._idle_connections.pop().close()

    def _ask(self, member: Member, path: str, message: Message, connect_s: float, until_s: float) -> dict[str, Any]:
        with self._connection(member, connect_s) as connection:
            token = self._get_token(member, "", until_s)
            status, body = self._exchange(connection, path, message, token, until_s)
            if status == UNAUTHENTICATED and self._login:  # the token has expired, and the request was not carried out
                token = self._get_token(member, token, until_s)
                status, body = self._exchange(connection, path, message, token, until_s)
            if status != http.client.OK:
                raise _refusal_error(member, status, body)
            with as_no_answer(member, sent=True):
                answer: dict[str, Any] = json.loads(body)
                return answer

    def _exchange(
        self, connection: EtcdConnection, path: str, message: Message, token: str, until_s: float
    ) -> tuple[int, bytes]:
        with as_no_answer(connection.member, sent=True):
            response = connection.ask(path, message, token, until_s)
            return response.status, response.read()

    def _get_token(self, member: Member, old_token: str, until_s: float) -> str:
        """Return a token other than ``old_token``; log in at ``member`` if there is none.

        etcd checks passwords slowly on purpose, and on a busy machine that can exceed the timeout of a call. So the
        login continues in the background after the timeout, for later calls.
        """
        if not self._login:
            return ""
        if self._token == old_token:
            login = self._logins.get(member)
            if login is None or not login.is_alive():
                self._login_error = None
                login = self._logins[member] = threading.Thread(
                    target=self._log_in, args=(member, *self._login), daemon=True
                )
                login.start()
            login.join(max(until_s - now_s(), 0.0))
        if self._token == old_token:
            raise self._login_error or NoAnswerError(f"{member.url}: the login is still in progress", sent=False)
        return self._token

    def _log_in(self, member: Member, user: str, password: str) -> None:
        until_s = now_s() + LOGIN_TIMEOUT_S
        try:
            with self._connection(member, until_s) as connection, as_no_answer(member, sent=False):
                credentials = {"name": user, "password": password}
                status, body = self._exchange(connection, "/v3/auth/authenticate", credentials, "", until_s)
                if status != http.client.OK:
                    raise _refusal_error(member, status, body)
                self._token = json.loads(body)["token"]
        except NoAnswerError as problem:
            self._login_error = NoAnswerError(str(problem), sent=False)
        except StoreError as problem:
            self._login_error = problem

    @contextmanager
    def _connection(self, member: Member, until_s: float) -> Iterator[EtcdConnection]:
        """Yield a connection for one request, and keep it for the next one unless it failed."""
        if self._closed.is_set():
            raise NoAnswerError("this process has closed the store", sent=False)
        with as_no_answer(member, sent=False):
            connection = self._take_idle(member) or EtcdConnection(member, self._tls, until_s)
        try:
            yield connection
        except StoreError:  # the member has answered: the connection is fine
            self._keep_idle(connection)
            raise
        except BaseException:
            connection.close()
            raise
        self._keep_idle(connection)

    def _take_idle(self, member: Member) -> EtcdConnection | None:
        while self._idle_connections:
            with suppress(IndexError):  # another thread was faster
                connection = self._idle_connections.pop()
                if connection.member is member and not connection.is_disconnected():
                    return connection
                connection.close()
        return None

    def _keep_idle(self, connection: EtcdConnection) -> None:
        if connection.reusable and not self._closed.is_set():
            self._idle_connections.append(connection)
        else:
            connection.close()


def _refusal_error(member: Member, status: int, body: bytes) -> NoAnswerError | StoreError:
    """Return the exception for a response that reports a failure."""
    try:
        error = json.loads(body)
        message, code = str(error["message"]), int(error["code"])
    except (ValueError, KeyError, AttributeError, TypeError):
        if status >= http.client.INTERNAL_SERVER_ERROR:  # from a proxy in between
            return NoAnswerError(f"{member.url}: HTTP {status}", sent=True)
        return StoreError(
            f"{member.url} does not answer like etcd's gateway (HTTP {status}); "
            "check that this is the client port, and that etcd runs with --enable-grpc-gateway"
        )
    if code in _TRANSIENT_CODES or "too many requests" in message:
        return NoAnswerError(f"{member.url}: {message}", sent=True)
    advice = next((advice for part, advice in _ADVICE.items() if part in message), "see etcd's log")
    text = f"etcd at {member.url} reports '{message}'; {advice}"
    return NoAnswerError(text, sent=True) if _NO_SPACE in message else StoreError(text)


def _read_messages(
    connection: EtcdConnection, answer: http.client.HTTPResponse, silence_limit_s: float
) -> Iterator[dict[str, Any]]:
    while True:
        connection.extend_deadline(now_s() + silence_limit_s)
        with as_no_answer(connection.member, sent=True):
            line = answer.readline()
            if not line:
                return
            message = json.loads(line)
        yield message
