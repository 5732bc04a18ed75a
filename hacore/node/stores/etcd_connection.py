"""Connections to the members of an etcd cluster: their certificates, their pools, and a deadline for every call.

Every call ends at its deadline, whatever an etcd member, the network or the system's resolver does: a stopped etcd
member accepts connections and answers nothing, a partitioned one drops packets, an overloaded one sends its answer byte
by byte. HTTP libraries do not guarantee that (they limit each step, or nothing, but not the whole call), so this is the
standard library's ``http.client`` on a socket that enforces the deadline. Nothing else has to be installed.
"""

from __future__ import annotations

import http.client
import io
import json
import socket
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from hacore.core.errors import HacoreError
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.linux.tcp import connect_to_any
from hacore.node.stores import StoreError


class TlsFiles:
    """Trusts only the authorities in ``ca``, and presents ``cert`` if requested. Raises StoreError.

    Each new connection has the files read again for later connections, so that renewed certificates need no restart.
    This happens in a thread, because the disk may hang. Files that do not match, because they are just being replaced,
    are logged, and not used.
    """

    def __init__(self, ca: Path, cert: Path | None = None, key: Path | None = None) -> None:
        self.paths = ca, cert, key
        self._contents, self._context = _read_files(self.paths), make_tls_context(ca, cert, key)
        self._reading = BackgroundTask(self._read_again, "read certificates")

    def wrap_socket(self, sock: socket.socket, host: str) -> ssl.SSLSocket:
        """Return an encrypted connection to the etcd member at ``host``. Raises OSError."""
        self._reading.start()
        return self._context.wrap_socket(sock, server_hostname=host)

    def _read_again(self) -> None:
        # Loading a key takes half as long as a handshake, and a busy node that misses its timeouts reconnects often.
        if (contents := _read_files(self.paths)) != self._contents:
            self._contents, self._context = contents, make_tls_context(*self.paths)


def _read_files(paths: Sequence[Path | None]) -> list[bytes]:
    try:
        return [path.read_bytes() for path in filter(None, paths)]
    except OSError as error:
        raise StoreError(
            f"{error.filename}: {error.strerror}", "fix the file, or set another one in hacore.toml"
        ) from None


def make_tls_context(ca: Path, cert: Path | None, key: Path | None) -> ssl.SSLContext:
    _read_files((ca, cert, key))  # the errors of ssl do not name the file
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except ssl.SSLError as problem:
        raise StoreError(f"{ca}, {cert} and {key} are not matching certificates and key: {problem}") from None
    return context


Message: TypeAlias = Mapping[str, Any]

DEFAULT_PORT = 2379


class NoAnswerError(HacoreError):
    """No etcd member has answered in time. ``sent``: an etcd member may have received the request."""

    def __init__(self, reason: str, *, sent: bool) -> None:
        super().__init__(reason)
        self.sent = sent


class EtcdEndpoint:
    """An etcd member's address. Raises ValueError for an invalid one.

    Names are resolved in a separate thread, because the system's resolver has no deadline. Meanwhile the addresses
    found last are used, so that a cluster does not depend on its name servers.
    """

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path.strip("/") or parts.query:
            raise ValueError(
                f"'{url}' is not an endpoint; write http://HOST:{DEFAULT_PORT} or https://HOST:{DEFAULT_PORT}"
            )
        self.url, self.secure = url, parts.scheme == "https"
        self.host, self.port = parts.hostname, parts.port or DEFAULT_PORT
        self.is_local = False
        """Whether the etcd member is known to run on this machine."""
        self._addresses: list[Any] = []
        self._lookup = BackgroundTask(partial(self._resolve, 0), "look up etcd", expected=(OSError,))
        with suppress(OSError):  # an IP address needs no lookup
            self._resolve(socket.AI_NUMERICHOST)
        self._is_name = not self._addresses

    def addresses(self, until_s: float) -> list[Any]:
        """Return the addresses from ``getaddrinfo``. Raises OSError."""
        if not self._addresses:
            if not self._lookup.finish(until_s):
                raise TimeoutError(f"resolving the name {self.host} timed out")
        elif self._is_name:
            self._lookup.start()
        return self._addresses

    def _resolve(self, flags: int) -> None:
        self._addresses = socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM, flags=flags)
        self.is_local = any(_is_own_address(family, address) for family, *_, address in self._addresses)


def _is_own_address(family: int, address: Any) -> bool:
    """Whether the kernel would send to an address from the same one. Connecting a UDP socket sends nothing."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.connect(address)
        return bool(sock.getsockname()[0] == address[0])
    return False


class _DeadlineSocket(io.RawIOBase):
    """A socket for ``http.client`` on which every operation ends at ``until_s``."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock, self.until_s = sock, 0.0

    def sendall(self, data: bytes) -> None:
        unsent = memoryview(data)
        while unsent:
            unsent = unsent[self._with_timeout().send(unsent) :]

    def makefile(self, _: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._with_timeout().recv_into(buffer)

    def close(self) -> None:
        """Do nothing: ``http.client`` calls this after each answer, but the connection is reused."""

    def _with_timeout(self) -> socket.socket:
        left_s = self.until_s - now_s()
        if left_s <= 0:
            raise TimeoutError("timed out waiting for an answer")
        self.sock.settimeout(left_s)
        return self.sock


class EtcdConnection:
    """A connection to an endpoint. Raises OSError, or HTTPException for invalid HTTP, at ``until_s`` at the latest.

    It takes ``sock`` over if that is given, instead of connecting.
    """

    def __init__(
        self, endpoint: EtcdEndpoint, tls: TlsFiles | None, until_s: float, sock: socket.socket | None = None
    ) -> None:
        self.endpoint, self.reusable = endpoint, True
        self._sock = _DeadlineSocket(sock or connect_socket(endpoint, tls if endpoint.secure else None, until_s))
        self._http = http.client.HTTPConnection(endpoint.host, endpoint.port)
        self._http.auto_open = 0
        self._http.sock = self._sock

    def ask(self, path: str, message: Message, token: str, until_s: float) -> http.client.HTTPResponse:
        """Send a request and return the response, of which only the headers have been read."""
        self._sock.until_s = until_s
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = token
        self._http.request("POST", path, json.dumps(message).encode(), headers)
        answer = self._http.getresponse()
        self.reusable = not answer.will_close
        return answer

    def get(self, path: str, until_s: float, body: str | None = None) -> http.client.HTTPResponse:
        """Request a page, such as ``/metrics``, and return the response. The connection is not reused."""
        self._sock.until_s, self.reusable = until_s, False
        self._http.request("GET", path, body)
        return self._http.getresponse()

    def extend_deadline(self, until_s: float) -> None:
        """Set a later deadline for the response that is being read."""
        self._sock.until_s = until_s

    def is_disconnected(self) -> bool:
        """Whether the etcd member has closed the connection: an idle one has no data to read.

        Polling would not show that, because with TLS 1.3 session tickets arrive after the handshake.
        """
        try:
            self._sock.sock.setblocking(False)
            self._sock.sock.recv(1)
        except OSError as problem:
            return not isinstance(problem, BlockingIOError | ssl.SSLWantReadError)
        return True

    def abort(self) -> None:
        """Interrupt another thread that is waiting on this connection."""
        with suppress(OSError):
            socket.socket.shutdown(self._sock.sock, socket.SHUT_RDWR)  # not that of SSLSocket, which is not thread-safe

    def close(self) -> None:
        self._sock.sock.close()


def connect_socket(
    endpoint: EtcdEndpoint, tls: TlsFiles | None, until_s: float, options: Sequence[tuple[int, int, int]] = ()
) -> socket.socket:
    """Connect to the etcd member. ``options`` are arguments of ``setsockopt``. Raises OSError."""
    handshake = partial(tls.wrap_socket, host=endpoint.host) if tls else None
    return connect_to_any(endpoint.addresses(until_s), until_s, options, handshake)


@contextmanager
def as_no_answer(endpoint: EtcdEndpoint, *, sent: bool) -> Iterator[None]:
    """Turn any connection or protocol error into a :class:`NoAnswerError`."""
    try:
        yield
    except (OSError, http.client.HTTPException, ValueError, KeyError) as problem:
        reason = str(problem) or type(problem).__name__
        raise NoAnswerError(f"{endpoint.url}: {reason}", sent=sent) from problem


CONNECT_TIMEOUT_S = 2.0
"""A longer attempt would delay the first connection after an outage, because TCP repeats its request less often."""


class ConnectionPool:
    """Lends connections to one etcd member. Its methods may be called from any thread.

    Connections are opened in the background. A TLS handshake takes several round trips, so within the timeout of a call
    it might never complete.
    """

    def __init__(self, endpoint: EtcdEndpoint, tls: TlsFiles | None) -> None:
        self._endpoint, self._tls = endpoint, tls
        self._idle: list[EtcdConnection] = []
        self._is_closed = False
        self._connecting = BackgroundTask(self._connect, "connect to etcd", expected=(OSError,))

    @contextmanager
    def lend(self, until_s: float) -> Iterator[EtcdConnection]:
        """Yield a connection for one request, and keep it unless the request fails. Raises NoAnswerError."""
        connection = self._take(until_s)
        try:
            yield connection
        except StoreError:  # the etcd member has answered: the connection is fine
            self._keep(connection)
            raise
        except BaseException:
            connection.close()
            raise
        self._keep(connection)

    def close(self) -> None:
        """Close the idle connections, and the others when they are returned."""
        self._is_closed = True
        while connection := self._pop():
            connection.close()

    def _take(self, until_s: float) -> EtcdConnection:
        while not self._is_closed:
            while connection := self._pop():
                if not connection.is_disconnected():
                    return connection
                connection.close()
            with as_no_answer(self._endpoint, sent=False):
                if now_s() >= until_s or not self._connecting.finish(until_s):
                    raise TimeoutError("timed out while connecting")
            if connection := self._pop():  # unless another thread was faster
                return connection
        raise NoAnswerError("this process has closed the store", sent=False)

    def _connect(self) -> None:
        self._keep(EtcdConnection(self._endpoint, self._tls, now_s() + CONNECT_TIMEOUT_S))

    def _pop(self) -> EtcdConnection | None:
        with suppress(IndexError):
            return self._idle.pop()
        return None

    def _keep(self, connection: EtcdConnection) -> None:
        if not connection.reusable:
            connection.close()
            return
        self._idle.append(connection)
        if self._is_closed:
            self.close()
