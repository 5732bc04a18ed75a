"""A program on the client: it locks one file, and writes the numbers that are posted to it. Usage: FILE PORT.

Like a database, it opens and locks its file only once. If the lock is lost, NFS fails all further writes.
"""

import fcntl
import mmap
import os
import sys
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

RECORD_BYTES = 512
"""On a LUN, a direct write must be a whole sector, from aligned memory such as that of mmap."""
MAX_QUEUE_S = 1.0


class RecordServer(ThreadingHTTPServer):
    def __init__(self, path: str, port: int) -> None:
        # With these flags, only the file server can confirm a write or answer a read.
        self.file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_DIRECT | os.O_SYNC)
        fcntl.lockf(self.file, fcntl.LOCK_EX)
        self.turn = threading.Lock()
        super().__init__(("", port), RecordHandler)


class RecordHandler(BaseHTTPRequestHandler):
    server: RecordServer

    def do_POST(self) -> None:
        number = int(self.rfile.read(int(self.headers["Content-Length"])))
        record = mmap.mmap(-1, RECORD_BYTES)
        record.write(f"{number}\n".encode())
        if not self.server.turn.acquire(timeout=MAX_QUEUE_S):
            self.send_error(HTTPStatus.SERVICE_UNAVAILABLE, "an earlier write still waits for the file server")
            return
        try:
            os.pwrite(self.server.file, record, number * RECORD_BYTES)
        finally:
            self.server.turn.release()
        self._answer(record[:])

    def do_GET(self) -> None:
        records = mmap.mmap(-1, os.fstat(self.server.file).st_size)
        os.preadv(self.server.file, [records], 0)
        self._answer(records[:])

    def log_message(self, *_: object) -> None:
        """Log no requests, so that the journal shows the errors."""

    def _answer(self, body: bytes) -> None:
        self.send_response(HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(body.replace(b"\0", b""))


if __name__ == "__main__":
    RecordServer(sys.argv[1], int(sys.argv[2])).serve_forever()
