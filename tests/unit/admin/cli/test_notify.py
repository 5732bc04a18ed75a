"""``hacore cluster notify``: mail to a real SMTP server, a webhook to a real HTTP server."""

import json
import re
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

from hacore.admin.api.notifications import send_notification
from hacore.core.documents.notices import Notification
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


@pytest.mark.parametrize("bad", ["jsno://{}", "'json://{}'", "ops:CANARY@example.org", "CANARY", "json://"])
def test_recipient_that_cannot_be_loaded_is_named(tmp_path: Path, hook: tuple[int, list[Any]], bad: str) -> None:
    address = f"127.0.0.1:{hook[0]}"
    lines = ["\ufeff# recipients", bad.format(f"ha:CANARY@{address}"), "", f"chat = json://{address}/", "; the end"]
    (tmp_path / URLS_FILE).write_text("\r\n".join(lines))
    result = run_notify(tmp_path, "--test")
    assert (result.exit_code, len(hook[1])) == (1, 1)
    assert re.findall(r"line \d", result.output) == ["line 2"]
    assert "CANARY" not in result.output
    assert "sent to all" not in result.output


@pytest.mark.parametrize("more", ["&cc=anna", "&bcc=anna"])
def test_line_with_a_dropped_address_is_named(tmp_path: Path, mails: tuple[int, list[Any]], more: str) -> None:
    url = f"mailto://127.0.0.1:{mails[0]}?from=ha@example.org&mode=insecure&to=ops@example.org{more}"
    (tmp_path / URLS_FILE).write_text(url)
    failures = send_notification(tmp_path, Notification("info", "a", "b"))  # after an error, it would be sent again
    assert failures.startswith("line 1 of ")
    assert "anna" not in failures
    assert [message["To"] for message in mails[1]] == ["ops@example.org"]


@pytest.mark.parametrize("separator", [" ", ",", ", ", ";"])
def test_line_with_two_urls_is_named(tmp_path: Path, hook: tuple[int, list[Any]], separator: str) -> None:
    url = f"json://127.0.0.1:{hook[0]}/"
    (tmp_path / URLS_FILE).write_text(f"{url}a{separator}{url}b\nops, chat = {url}?-Link=https://localhost/")
    assert re.fullmatch("line 1 of .*one URL per line", send_notification(tmp_path, Notification("info", "a", "b")))
    assert len(hook[1]) == 1


@pytest.mark.parametrize("option", ["", "&format=html"])
def test_mail_has_no_markup_and_keeps_its_lines(tmp_path: Path, mails: tuple[int, list[Any]], option: str) -> None:
    url = f"mailto://127.0.0.1:{mails[0]}?from=ha@example.org&to=ops@example.org&mode=insecure{option}"
    (tmp_path / URLS_FILE).write_text(url)
    assert not send_notification(tmp_path, Notification("info", "title", "<b>B</b>\n@home"))
    parts = {part.get_content_type(): part.get_payload(decode=True) for part in mails[1][0].walk()}
    assert parts["text/plain"].split() == [b"<b>B</b>", b"@home"]
    assert parts.get("text/html") == (b"&lt;b&gt;B&lt;/b&gt;<br/>@home" if option else None)


def test_chat_gets_no_mention_and_no_link(tmp_path: Path, hook: tuple[int, list[Any]]) -> None:
    (tmp_path / URLS_FILE).write_text(f"json://127.0.0.1:{hook[0]}/")
    markup = ["@channel", "@everyone", "@anna", "<!here>", "<@U1>", "<http://a|b>", "[a](http://b)"]
    text = f"{' '.join(markup)} unit:a@everyone `hacore node join root@alpha`"
    send_notification(tmp_path, Notification("info", text, text))
    for field in ("title", "message"):
        posted = hook[1][0][field]
        assert not [word for word in markup if word in posted]
        assert "root@alpha" in posted
        assert posted.replace("\N{ZERO WIDTH SPACE}", "") == text


def test_event_is_sent_without_the_output(tmp_path: Path, hook: tuple[int, list[Any]]) -> None:
    (tmp_path / URLS_FILE).write_text(f"json://127.0.0.1:{hook[0]}/")
    about = {"sid": "proc:web", "problem": "exited right after its start: 'CANARY'"}
    event = {"node": "alpha", "event": "operation_failed", "about": about}
    run_hacore(tmp_path, "cluster notify --all", input=json.dumps(event))
    assert hook[1][0]["message"] == "proc:web had a problem on alpha: exited right after its start"
