"""``hacore cluster notify``: mail to a real SMTP server, a webhook to a real HTTP server."""

import json
import threading
from collections.abc import Iterator
from email.header import decode_header, make_header
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Message
from click.testing import Result

from hacore.node.config.machine import URLS_FILE
from tests.support.etcd.member import free_port
from tests.unit.admin.cli.fake_cluster import run_hacore

EVENTS = [
    ("service_state", {"sid": "proc:web", "from": "started", "to": "fence"}),
    ("node_state", {"node": "beta", "from": "unknown", "to": "fence"}),
    ("service_recovered", {"sid": "proc:web", "node": "beta", "target": "alpha"}),
]


def run_notify(directory: Path, *words: str) -> Result:
    lines = [{"t": 1.0, "node": "alpha", "daemon": "crm", "event": event, "about": about} for event, about in EVENTS]
    stdin = "".join(json.dumps(line) + "\n" for line in lines)
    return run_hacore(directory, "cluster notify", *words, input=stdin)


@pytest.fixture
def mails() -> Iterator[tuple[int, list[Any]]]:
    """The port of a mail server, and the messages that it has received."""
    received: list[Any] = []

    class Recorder(Message):
        def handle_message(self, message: Any) -> None:
            received.append(message)

    server = Controller(Recorder(), hostname="127.0.0.1", port=free_port())
    server.start()
    try:
        yield server.port, received
    finally:
        server.stop()


@pytest.fixture
def hook() -> Iterator[tuple[int, list[Any]]]:
    """The port of a web server, and the JSON posted to it. Posts to /no are answered with an error."""
    posted: list[Any] = []

    class Recorder(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posted.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(500 if self.path == "/no" else 200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Recorder) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port, posted
        server.shutdown()


@pytest.mark.thorough
def test_events_are_sent_by_mail_and_webhook_only_on_request(
    tmp_path: Path, mails: tuple[int, list[Any]], hook: tuple[int, list[Any]]
) -> None:
    mail = f"mailto://127.0.0.1:{mails[0]}?from=ha@example.org&to=ops@example.org&mode=insecure"
    (tmp_path / URLS_FILE).write_text(f"# recipients\n{mail}\njson://127.0.0.1:{hook[0]}/hook\n")
    assert (run_notify(tmp_path).exit_code, hook[1]) == (0, []), "the line of 0.3.0 must not repeat the problems"
    result = run_notify(tmp_path, "--all")
    assert result.exit_code == 0, result.output
    ((message,), (posted,)) = mails[1], hook[1]
    subject = str(make_header(decode_header(message["Subject"])))
    assert "(and 2 more)" in subject
    assert message["To"] == "ops@example.org"
    text = posted["message"]
    assert "proc:web moves from beta, which was lost, to alpha" in text


@pytest.mark.thorough
def test_failed_notification_is_an_error(tmp_path: Path, hook: tuple[int, list[Any]]) -> None:
    (tmp_path / URLS_FILE).write_text(f"json://127.0.0.1:{hook[0]}/no\n")
    result = run_notify(tmp_path, "--test")
    assert (result.exit_code, hook[1][0]["message"]) == (1, "this is a test")
    assert "no recipient could be notified" in result.stderr
