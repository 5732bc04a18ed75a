"""The application of postgresql.toml. POST stores the number of an order, and GET lists all orders."""

import subprocess
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class OrderHandler(BaseHTTPRequestHandler):
    """Answers each request with one SQL statement. The variables PGHOST and PGUSER name the database."""

    def do_GET(self) -> None:
        """List the orders. /alive needs no database, because a restart of this application would not repair that."""
        if self.path == "/alive":
            self.send_response(HTTPStatus.NO_CONTENT)
            self.end_headers()
        else:
            self._answer("SELECT id FROM orders")

    def do_POST(self) -> None:
        """Store an order, and answer with its number once the database has committed it."""
        order = int(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer(f"INSERT INTO orders VALUES ({order}) RETURNING id")  # noqa: S608 - an integer

    def _answer(self, statement: str) -> None:
        done = subprocess.run(["psql", "-XAtq", "-c", statement], stdout=subprocess.PIPE, check=False)
        self.send_response(HTTPStatus.SERVICE_UNAVAILABLE if done.returncode else HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(done.stdout)


if __name__ == "__main__":
    ThreadingHTTPServer(("", 80), OrderHandler).serve_forever()
