"""One run of a check, against real commands and servers."""

import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from hacore.core.documents.checks import Check
from hacore.linux import procfs
from hacore.services.check_runner import run_check
from hacore.services.execution import wait_until


class StatusHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(int(self.path.removeprefix("/?status=")))
        self.end_headers()


@pytest.fixture
def address() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), StatusHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_command_passes_fails_or_cannot_be_run() -> None:
    assert run_check(Check(command='test "$A" = b'), {"A": "b"}) == ("passed", "")
    assert run_check(Check(command="echo no answer; exit 2")) == ("failed", "no answer (exit code 2)")
    assert run_check(Check(command="sleep 60 # secret", timeout_s=0.05)) == ("failed", "timed out after 0.05 s")
    assert run_check(Check(command="/no/such/program")).outcome == "unknown"


def test_command_leaves_no_process(tmp_path: Path) -> None:
    assert run_check(Check(command=f"sleep 600 & echo $! > {tmp_path}/pid")).outcome == "passed"
    child = procfs.read_process(int((tmp_path / "pid").read_text()))
    assert wait_until(lambda: child is None or not procfs.is_alive(child), 30, 0.01)


def test_command_is_not_run_again_while_a_killed_process_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """A signal that is held back stands for a process in an uninterruptible sleep."""
    check, signals = Check(command="timeout 60 sleep 60; true", timeout_s=0.5), list[Any]()
    with monkeypatch.context() as patch:
        patch.setattr(procfs, "send_signal", lambda *arguments: signals.append(arguments))
        assert wait_until(lambda: run_check(check) == ("failed", "an earlier run still hangs"), 30, 0.01)
    for arguments in signals:
        procfs.send_signal(*arguments)
    assert wait_until(lambda: run_check(check) == ("failed", "timed out after 0.5 s"), 30, 0.01)


def test_http_status_decides_and_no_proxy_is_used(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    assert run_check(Check(http=f"http://{address}?status=302")) == ("passed", "")
    assert run_check(Check(http=f"http://{address}/?status=503")) == ("failed", "HTTP status 503")


def test_server_that_never_answers_passes_only_tcp() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        assert run_check(Check(tcp=address)) == ("passed", "")
        assert run_check(Check(http=f"http://{address}", timeout_s=0.05)) == ("failed", "timed out after 0.05 s")
    assert run_check(Check(tcp=address)) == ("failed", "Connection refused")
