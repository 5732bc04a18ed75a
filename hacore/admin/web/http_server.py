"""The HTTP server of the status page and of the metrics."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import ClassVar

import uvicorn
from starlette.applications import Starlette
from uvicorn.protocols.http.h11_impl import H11Protocol

from hacore.core.errors import HacoreError

MAX_CONNECTIONS = 200


class _LimitedProtocol(H11Protocol):
    """Closes the oldest connection at the limit. With uvicorn's own limit, idle clients would keep all others out."""

    _transports: ClassVar[list[asyncio.Transport]] = []
    """The open connections, the oldest first."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override] # as in uvicorn
        super().connection_made(transport)
        self._transports.append(transport)
        if len(self._transports) > MAX_CONNECTIONS:
            self._transports.pop(0).abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.transport in self._transports:
            self._transports.remove(self.transport)
        super().connection_lost(exc)


def create_http_server(app: Starlette, cert: Path | None = None, key: Path | None = None) -> uvicorn.Server:
    """Return the server, with TLS if there is a certificate. Raises HacoreError if the certificate cannot be used."""
    # Without a free file descriptor, asyncio logs a traceback for each place of the backlog, every second.
    logging.getLogger("asyncio").addFilter(lambda record: "out of system resource" not in record.getMessage())
    settings = uvicorn.Config(
        app,
        ssl_certfile=cert,
        ssl_keyfile=key,
        proxy_headers=False,  # --proxy is compared with the address of the connection
        http=_LimitedProtocol,
        backlog=MAX_CONNECTIONS,  # asyncio accepts that many clients at once, before any of them counts
        timeout_graceful_shutdown=1,
        ws="none",
        log_level="warning",
    )
    try:
        settings.load()
    except OSError as problem:
        raise HacoreError(f"cannot use {cert} for TLS: {problem}; check --cert and --key") from None
    return uvicorn.Server(settings)
