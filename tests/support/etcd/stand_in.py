"""A stand-in for an etcd member, which serves only its metrics, and certificates from other times."""

import json
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from email.utils import formatdate
from pathlib import Path

from hacore.admin.machine.credentials import CertificateAuthority
from hacore.node.config.machine import CONFIG_NAME

RISKS = 'accepted_risks = ["plain-http", "no-authentication"]'
TLS_FILES = 'ca = "ca.pem"\ncert = "client.pem"\nkey = "client.key"'


def write_store_config(directory: Path, urls: Sequence[str], more: str = "") -> None:
    store = f'engine = "etcd"\nendpoints = {json.dumps(urls)}\n{more}'
    (directory / CONFIG_NAME).write_text(f"{RISKS}\n[store]\n{store}\n")


def write_certificates(directory: Path, *, member: int = 0, client: int = 0, address: str = "127.0.0.1") -> None:
    """Write an authority and two certificates, which are issued this many days from now."""
    now = datetime.now(UTC)
    authority = CertificateAuthority.create(now - timedelta(days=1000))
    (directory / "ca.pem").write_bytes(authority.trusted())
    for name, days in {"member": member, "client": client}.items():
        pair = authority.issue([address], now + timedelta(days=days))
        (directory / f"{name}.pem").write_bytes(pair.certificate)
        (directory / f"{name}.key").write_bytes(pair.key)


@contextmanager
def serve_metrics(
    certificates: Path | None = None,
    *,
    address: str = "127.0.0.1",
    leaders: int = 1,
    ahead_s: float = 0.0,
    stalls: int = 0,
    accepted: list[socket.socket] | None = None,
) -> Iterator[str]:
    """Yield the URL. The first ``stalls`` connections get no answer. All are appended to ``accepted``."""
    connections = [] if accepted is None else accepted
    body = f"etcd_server_has_leader {leaders}\n" + "other 0\n" * 20_000

    def answer(sock: socket.socket) -> None:
        if certificates:
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificates / "ca.pem")
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_cert_chain(certificates / "member.pem", certificates / "member.key")
            sock = context.wrap_socket(sock, server_side=True)
        with sock:
            status = 200 if sock.recv(4096).startswith(b"GET") else 503
            date = formatdate(time.time() + ahead_s, usegmt=True)
            sock.sendall(f"HTTP/1.0 {status} -\r\nDate: {date}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def accept() -> None:
        while True:
            connections.append(listener.accept()[0])
            if len(connections) > stalls:  # the original stays open, so that no reset overtakes an alert
                threading.Thread(target=_run_until_error, args=(answer, connections[-1].dup()), daemon=True).start()

    with socket.create_server((address, 0)) as listener:
        threading.Thread(target=_run_until_error, args=(accept,), daemon=True).start()
        scheme = "https" if certificates else "http"
        try:
            yield f"{scheme}://{address}:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            for connection in connections:
                connection.close()


def _run_until_error(function: Callable[..., None], *arguments: object) -> None:
    with suppress(OSError):
        function(*arguments)


if __name__ == "__main__":
    with serve_metrics(Path(sys.argv[1]), address=sys.argv[2]) as url:
        print(url, flush=True)
        sys.stdin.read()
