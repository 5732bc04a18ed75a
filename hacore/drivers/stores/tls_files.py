"""The certificates with which hacore connects to etcd, read again when they are renewed."""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress
from pathlib import Path

from hacore.drivers.stores import StoreError
from hacore.linux.tasks import BackgroundTask


class TlsFiles:
    """Trusts only the authorities in ``ca``, and presents ``cert`` if requested. Raises StoreError.

    Each new connection has the files read again for later connections, so that renewed certificates need no restart.
    This happens in a thread, because the disk may hang. Files that do not match, because they are just being replaced,
    are ignored.
    """

    def __init__(self, ca: Path, cert: Path | None = None, key: Path | None = None) -> None:
        self._paths = ca, cert, key
        self._context = _make_context(ca, cert, key)
        self._reading = BackgroundTask(self._read_again)

    def wrap_socket(self, sock: socket.socket, host: str) -> ssl.SSLSocket:
        """Return an encrypted connection to the member at ``host``. Raises OSError."""
        self._reading.start()
        return self._context.wrap_socket(sock, server_hostname=host)

    def read_expiry_s(self) -> dict[str, float]:
        """Return the result of :func:`read_expiry_s` by the certificate's path, if there is one. Raises StoreError."""
        ca, cert, key = self._paths
        return {str(cert.absolute()): read_expiry_s(ca, cert, key)} if cert and key else {}

    def _read_again(self) -> None:
        self._context = _make_context(*self._paths)


def _make_context(ca: Path, cert: Path | None, key: Path | None) -> ssl.SSLContext:
    for path in filter(None, (ca, cert, key)):
        try:
            path.read_bytes()
        except OSError as problem:
            raise StoreError(f"{path}: {problem.strerror}; fix the file, or set another one in hacore.toml") from None
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except ssl.SSLError as problem:
        raise StoreError(f"{ca}, {cert} and {key} are not matching certificates and key: {problem}") from None
    return context


def read_expiry_s(ca: Path, cert: Path, key: Path) -> float:
    """Return when a certificate expires, in seconds since 1970. Raises StoreError if it is not valid now, or ``ca`` did
    not sign it.

    Python can decode a certificate only for a connection, so one is made in memory, on which a client presents it.
    """
    client, server = _make_context(ca, cert, key), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    server.verify_mode = ssl.CERT_REQUIRED
    server.load_cert_chain(cert, key)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in ends * 2:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as problem:
        raise StoreError(f"{cert}: {problem.verify_message}") from None
    certificate = ends[1].getpeercert()
    assert certificate
    return ssl.cert_time_to_seconds(str(certificate["notAfter"]))
