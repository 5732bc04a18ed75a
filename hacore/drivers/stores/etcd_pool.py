"""The idle connections to one etcd member.

Connections are opened in the background. A TLS handshake takes several round trips, so within the timeout of a call it
might never complete.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd_connection import EtcdConnection, Member, NoAnswerError, as_no_answer
from hacore.drivers.stores.tls_files import TlsFiles
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask

CONNECT_TIMEOUT_S = 2.0
"""A longer attempt would delay the first connection after an outage, because TCP repeats its request less often."""


class ConnectionPool:
    """Lends connections to ``member``. Its methods may be called from any thread."""

    def __init__(self, member: Member, tls: TlsFiles | None) -> None:
        self._member, self._tls = member, tls
        self._idle: list[EtcdConnection] = []
        self._is_closed = False
        self._connecting = BackgroundTask(self._connect)

    @contextmanager
    def lend(self, until_s: float) -> Iterator[EtcdConnection]:
        """Yield a connection for one request, and keep it unless the request fails. Raises NoAnswerError."""
        connection = self._take(until_s)
        try:
            yield connection
        except StoreError:  # the member has answered: the connection is fine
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
            with as_no_answer(self._member, sent=False):
                if now_s() >= until_s or not self._connecting.finish(until_s):
                    raise TimeoutError("timed out while connecting")
            if connection := self._pop():  # unless another thread was faster
                return connection
        raise NoAnswerError("this process has closed the store", sent=False)

    def _connect(self) -> None:
        self._keep(EtcdConnection(self._member, self._tls, now_s() + CONNECT_TIMEOUT_S))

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
