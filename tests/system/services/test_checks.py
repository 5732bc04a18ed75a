"""One run of a check, against real commands and servers."""

import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from hacore.core.documents.checks import Check, CheckResult
from hacore.linux import procfs
from hacore.services.check_runner import run_check
from hacore.services.execution import wait_until
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell

PASSED, failed = CheckResult("passed"), partial(CheckResult, "failed")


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


def run_once(**settings: Any) -> CheckResult:
    return run_check(Check(**settings))


def test_command_passes_fails_or_cannot_be_run() -> None:
    assert run_check(Check(command='test "$A" = b'), {"A": "b"}) == PASSED
    assert run_once(command="echo no answer; exit 2") == failed("no answer (exit code 2)")
    assert run_once(command="sleep 60 # secret", timeout_s=0.05) == failed("timed out after 0.05 s")
    assert run_once(command="/no/such/program").outcome == "unknown"


def test_unexpected_error_is_no_failure_and_ends_no_thread() -> None:
    assert run_once(tcp="[1::2::3]:80").outcome == "unknown"


def test_command_leaves_no_process(tmp_path: Path) -> None:
    assert run_once(command=f"sleep 600 & echo $! > {tmp_path}/pid").outcome == "passed"
    child = procfs.read_process(int((tmp_path / "pid").read_text()))
    assert wait_until(lambda: child is None or not procfs.is_alive(child), 30, 0.01)


def test_command_is_not_run_again_while_a_killed_process_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """A signal that is held back stands for a process in an uninterruptible sleep."""
    check, signals = Check(command="timeout 60 sleep 60; true", timeout_s=0.5), list[Any]()
    with monkeypatch.context() as patch:
        patch.setattr(procfs, "send_signal", lambda *arguments: signals.append(arguments))
        assert wait_until(lambda: run_check(check) == failed("an earlier run still hangs"), 30, 0.01)
    for arguments in signals:
        procfs.send_signal(*arguments)
    assert wait_until(lambda: run_check(check) == failed("timed out after 0.5 s"), 30, 0.01)


def test_http_status_decides_and_no_proxy_is_used(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    assert run_once(http=f"http://{address}?status=302") == PASSED
    assert run_once(http=f"http://{address}/?status=503") == failed(f"HTTP status 503 at {address}")


@pytest.mark.thorough
@pytest.mark.parametrize("resolver_s", [1, 30], ids=["the resolver gives up", "the check gives up"])
@in_own_namespaces
def test_silent_name_server_is_no_failure(tmp_path: Path, resolver_s: int) -> None:
    (tmp_path / "resolv.conf").write_text(f"nameserver 127.0.0.1\noptions timeout:{resolver_s} attempts:1\n")
    run_shell(f"mount --bind {tmp_path}/resolv.conf /etc/resolv.conf; mount -t tmpfs tmpfs /run")
    checks = Check(http="http://shop.example.org:8000/", timeout_s=0.2), Check(tcp="shop.example.org:80", timeout_s=0.2)
    with socket.socket(type=socket.SOCK_DGRAM) as name_server, ThreadPoolExecutor() as pool:
        name_server.bind(("127.0.0.1", 53))
        for result in pool.map(run_check, checks):
            assert result.outcome == "unknown"
            assert "lookup of its host name" in result.reason
        assert b"shop" in name_server.recv(512, socket.MSG_DONTWAIT)


@needs("setpriv", "prlimit", namespaces=True)
def test_shell_that_cannot_fork_is_no_failure() -> None:
    limited = "exec setpriv --reuid=65534 prlimit --nproc=1 /bin/dash -c '/bin/true | /bin/true'"
    assert run_once(command=limited).outcome == "unknown"


@needs("openssl")
def test_https_needs_no_valid_certificate(tmp_path: Path) -> None:
    key = tmp_path / "key.pem"
    options = "-x509 -nodes -newkey ed25519 -subj /CN=other"
    run_shell(f"openssl req {options} -keyout {key} -out {tmp_path}/cert.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.pem", key)
    with HTTPServer(("127.0.0.1", 0), StatusHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.handle_request, daemon=True).start()
        assert run_once(http=f"https://localhost:{server.server_port}/?status=200") == PASSED


def test_each_address_of_a_name_is_tried(address: str) -> None:
    assert run_once(tcp=address.replace("127.0.0.1", "localhost")) == PASSED


def test_server_that_never_answers_passes_only_tcp() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        assert run_once(tcp=address) == PASSED
        assert run_once(http=f"http://{address}", timeout_s=0.05) == failed(f"timed out after 0.05 s at {address}")
    assert run_once(tcp=address) == failed(f"Connection refused at {address}")


def test_second_address_is_tried_if_the_first_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve = socket.getaddrinfo

    def resolve_to_both(host: str, *arguments: Any, **options: Any) -> list[Any]:
        addresses = ["127.0.0.2", "127.0.0.1"] if host == "web.example" else [host]
        return [found for address in addresses for found in resolve(address, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_both)
    with socket.create_server(("127.0.0.1", 0)) as working:
        port = working.getsockname()[1]
        silent = ("127.0.0.2", port)
        with socket.create_server(silent, backlog=0), socket.create_connection(silent):  # fills the backlog
            assert run_check(Check(tcp=f"web.example:{port}", timeout_s=6)) == PASSED
