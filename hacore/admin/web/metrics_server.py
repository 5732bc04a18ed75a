"""The HTTP server of ``hacore cluster metrics --listen``. Clients cannot make it, or the store behind it, busy.

- The metrics are read by one thread, and kept for CACHE_S. So the store is read at most that often, by one connection.
- At most MAX_CONNECTIONS are open. A further one replaces the oldest, so idle clients do not keep others out.
- If the process has no file descriptor left, it accepts no client for ACCEPT_RETRY_S, instead of trying again at once.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from http import HTTPStatus

from prometheus_client import generate_latest
from prometheus_client.registry import Collector

from hacore.admin.web import Cached

ACCEPT_RETRY_S = 1.0
CACHE_S = 5.0
MAX_CONNECTIONS = 50
MAX_REQUEST_BYTES = 16 * 1024
REQUEST_TIMEOUT_S = 10.0
"""How long a client may take to send its request, and to read the answer."""


class MetricsServer:
    """Serves the metrics at ``/metrics``. ``report`` gets the reason if they cannot be read."""

    def __init__(self, collector: Collector, report: Callable[[str], None]) -> None:
        self._collector, self._report = collector, report
        self._response = Cached(self._read_response, CACHE_S)
        self._connections: dict[asyncio.Task[None], None] = {}
        """The tasks that serve the open connections, the oldest first."""

    async def run(self, listener: socket.socket) -> None:
        """Serve the clients of a listening socket until cancelled."""
        listener.setblocking(False)
        while True:
            try:
                client, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError:  # no file descriptors or no memory
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            if len(self._connections) >= MAX_CONNECTIONS:
                next(iter(self._connections)).cancel()
            task = asyncio.create_task(self._serve_client(client))
            self._connections[task] = None
            task.add_done_callback(self._connections.pop)

    async def _serve_client(self, client: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=client, limit=MAX_REQUEST_BYTES)
        writer.transport.set_write_buffer_limits(0)  # drain() then waits until everything is sent
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                request = await reader.readuntil(b"\r\n\r\n")
                if request.startswith(b"GET /metrics "):
                    writer.write(await self._response.get())
                else:
                    writer.write(_format_response(HTTPStatus.NOT_FOUND, b"see /metrics\n"))
                await writer.drain()
        except (OSError, EOFError, asyncio.LimitOverrunError):
            pass  # the client is gone, too slow, or does not speak HTTP
        finally:
            writer.transport.abort()

    def _read_response(self) -> bytes:
        try:
            return _format_response(HTTPStatus.OK, generate_latest(self._collector))
        except Exception as problem:  # such as an invalid hacore.toml, which the operator may be editing
            self._report(str(problem))
            return _format_response(HTTPStatus.INTERNAL_SERVER_ERROR, b"cannot read the metrics; see the log\n")


def _format_response(status: HTTPStatus, body: bytes) -> bytes:
    head = (
        f"HTTP/1.1 {status.value} {status.phrase}\r\n"
        "Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
        f"Content-Length: {len(body)}\r\n"
        "Connection: close\r\n\r\n"
    )
    return head.encode() + body
