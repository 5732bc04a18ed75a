"""Connections to the members of an etcd cluster, with a deadline for every call.

Every call ends at its deadline, whatever a member, the network or the system's resolver does: a stopped member accepts
connections and answers nothing, a partitioned one drops packets, an overloaded one sends its answer byte by byte. HTTP
libraries do not guarantee that (they limit each step, or nothing, but not the whole call), so this is the standard
library's ``http.client`` on a socket that enforces the deadline. Nothing else has to be installed.
"""

from __future__ import annotations

import http.client
import io
import json
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from hacore.drivers.stores.tls_files import TlsFiles
from hacore.errors import HacoreError
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask

Message: TypeAlias = Mapping[str, Any]

DEFAULT_PORT = 2379


class NoAnswerError(HacoreError):
    """No member has answered in time. ``sent``: a member may have received the request."""

    def __init__(self, reason: str, *, sent: bool) -> None:
        super().__init__(reason)
        self.sent = sent


class Member:
    """A member's address. Raises ValueError for an invalid one.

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
        """Whether the member is known to run on this machine."""
        self._addresses: list[Any] = []
        self._lookup = BackgroundTask(partial(self._resolve, 0))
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
    """A connection to a member. Raises OSError, or HTTPException for invalid HTTP, at ``until_s`` at the latest."""

    def __init__(self, member: Member, tls: TlsFiles | None, until_s: float) -> None:
        self.member, self.reusable = member, True
        self._sock = _DeadlineSocket(_connect(member, tls if member.secure else None, until_s))
        self._http = http.client.HTTPConnection(member.host, member.port)
        self._http.auto_open = 0
        self._http.sock = self._sock

    def ask(self, path: str, message: Message, token: str, until_s: float) -> http.client.HTTPResponse:
        """Send a request and return the response, of which only the headers have been read."""
        self._sock.until_s = until_s
        headers = {"Content-Type": "application/json", **({"Authorization": token} if token else {})}
        self._http.request("POST", path, json.dumps(message).encode(), headers)
        answer = self._http.getresponse()
        self.reusable = not answer.will_close
        return answer

    def get(self, path: str, until_s: float) -> http.client.HTTPResponse:
        """Request a page, such as ``/metrics``, and return the response. The connection is not reused."""
        self._sock.until_s, self.reusable = until_s, False
        self._http.request("GET", path)
        return self._http.getresponse()

    def certificate_expiry_s(self) -> float | None:
        """Return when the member's certificate expires, in seconds since 1970; None without TLS."""
        certificate = self._sock.sock.getpeercert() if isinstance(self._sock.sock, ssl.SSLSocket) else None
        return ssl.cert_time_to_seconds(str(certificate["notAfter"])) if certificate else None

    def extend_deadline(self, until_s: float) -> None:
        """Set a later deadline for the response that is being read."""
        self._sock.until_s = until_s

    def is_disconnected(self) -> bool:
        """Whether the member has closed the connection: an idle one has no data to read.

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


def _connect(member: Member, tls: TlsFiles | None, until_s: float) -> socket.socket:
    """Connect to one of the member's addresses; each gets an equal share of the remaining time."""
    problem: OSError = OSError("no address")
    addresses = member.addresses(until_s)
    for number, (family, kind, protocol, _, address) in enumerate(addresses):
        sock = socket.socket(family, kind, protocol)
        try:
            sock.settimeout(max((until_s - now_s()) / (len(addresses) - number), 0.001))
            sock.connect(address)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                sock.settimeout(max(until_s - now_s(), 0.001))
                sock = tls.wrap_socket(sock, member.host)
        except OSError as error:
            problem = error
            sock.close()
        except BaseException:
            sock.close()
            raise
        else:
            return sock
    raise problem


@contextmanager
def as_no_answer(member: Member, *, sent: bool) -> Iterator[None]:
    """Turn any connection or protocol error into a :class:`NoAnswerError`."""
    try:
        yield
    except (OSError, http.client.HTTPException, ValueError, KeyError) as problem:
        raise NoAnswerError(f"{member.url}: {str(problem) or type(problem).__name__}", sent=sent) from problem
