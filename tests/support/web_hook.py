"""A web server outside the cluster: the recipient of notifications, or a server behind a load balancer."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextmanager
def collect_posts(address: str, port: int) -> Iterator[list[bytes]]:
    """Yield the growing list of posted bodies. A POST is answered with its body, and a GET with all bodies."""
    bodies: list[bytes] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._answer(b"\n".join(bodies))

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            bodies.append(body)
            self._answer(body)

        def log_message(self, *_: object) -> None:
            """Print no line per request."""

        def _answer(self, body: bytes) -> None:
            with suppress(ConnectionError):  # the client may have given up
                self.send_response(HTTPStatus.OK)
                self.end_headers()
                self.wfile.write(body)

    with ThreadingHTTPServer((address, port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield bodies
        finally:
            server.shutdown()
