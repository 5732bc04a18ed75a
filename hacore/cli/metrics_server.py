"""The HTTP server of ``hacore metrics --listen``. Clients cannot make it, or the store behind it, busy.

- The metrics are read by one thread, and kept for CACHE_S. So the store is read at most that often, by one connection.
- At most MAX_CONNECTIONS are open. A further one replaces the oldest, so idle clients do not keep others out.
- If the process has no file descriptor left, it accepts no client for ACCEPT_RETRY_S, instead of trying again at once.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

import click

from hacore.linux.clock import now_s

ACCEPT_RETRY_S = 1.0
CACHE_S = 5.0
MAX_CONNECTIONS = 50
MAX_REQUEST_BYTES = 16 * 1024
REQUEST_TIMEOUT_S = 10.0
"""How long a client may take to send its request, and to read the answer."""


class MetricsServer:
    """Serves the text that ``read_metrics`` returns at ``/metrics``."""

    def __init__(self, read_metrics: Callable[[], str]) -> None:
        self._read_metrics = read_metrics
        self._reader = ThreadPoolExecutor(1)
        self._text: str | None = None
        self._expires_s = 0.0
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
                writer.write(await self._answer(await reader.readuntil(b"\r\n\r\n")))
                await writer.drain()
        except (OSError, EOFError, asyncio.LimitOverrunError):
            pass  # the client is gone, too slow, or does not speak HTTP
        finally:
            writer.transport.abort()

    async def _answer(self, request: bytes) -> bytes:
        if request.split(b" ")[:2] != [b"GET", b"/metrics"]:
            return _format_response(HTTPStatus.NOT_FOUND, "see /metrics\n")
        text = await asyncio.get_running_loop().run_in_executor(self._reader, self._current_metrics)
        if text is None:
            return _format_response(HTTPStatus.INTERNAL_SERVER_ERROR, "cannot read the metrics; see the log\n")
        return _format_response(HTTPStatus.OK, text)

    def _current_metrics(self) -> str | None:
        """Return the metrics; None if they cannot be read. A failure is kept as long as metrics are."""
        if now_s() >= self._expires_s:
            try:
                self._text = self._read_metrics()
            except Exception as problem:  # such as an invalid hacore.toml, which the operator may be editing
                click.echo(f"hacore: {problem}", err=True)
                self._text = None
            self._expires_s = now_s() + CACHE_S
        return self._text


def _format_response(status: HTTPStatus, text: str) -> bytes:
    body = text.encode()
    head = (
        f"HTTP/1.1 {status.value} {status.phrase}",
        "Content-Type: text/plain; version=0.0.4; charset=utf-8",
        f"Content-Length: {len(body)}",
        "Connection: close",
    )
    return "\r\n".join((*head, "", "")).encode() + body
