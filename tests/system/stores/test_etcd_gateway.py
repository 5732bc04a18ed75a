"""Faulty etcd members: every call ends in time, and only idempotent requests are sent twice."""

import json
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from typing import Any
from unittest.mock import Mock

import pytest

from hacore.admin.machine.etcd_health import read_space
from hacore.core.protocol.durations import CallTimeout, Timing
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.node.stores import StoreError
from hacore.node.stores.etcd import EtcdStore
from tests.support.waiting import ends_within, wait_for

pytestmark = pytest.mark.timed

TIMEOUT_S = 0.4
SLACK_S = 0.3

Behaviour = Callable[[socket.socket], None]
READ, WRITTEN = Snapshot({}, 7), Committed(7)
HEADER = {"header": {"revision": "7"}, "succeeded": True, "responses": [{"response_range": {}}]}


def http_response(status: str, content: object) -> bytes:
    body = json.dumps(content).encode()
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def answer_well(link: socket.socket) -> None:
    link.sendall(http_response("200 OK", HEADER))


def make_answer(status: str, content: object) -> Behaviour:
    return lambda link: link.sendall(http_response(status, content))


def stay_silent(link: socket.socket) -> None:
    link.settimeout(3 * TIMEOUT_S)
    link.recv(1)


def answer_once(link: socket.socket) -> None:
    """Answer, and close the connection afterwards."""
    answer_well(link)


def hang_up(link: socket.socket) -> None:
    """Close the connection after the whole request was received."""


def drip_answer(link: socket.socket) -> None:
    for byte in http_response("200 OK", HEADER):
        link.sendall(bytes([byte]))
        time.sleep(TIMEOUT_S / 20)


def send_endless_headers(link: socket.socket) -> None:
    link.sendall(b"HTTP/1.1 200 OK\r\n")
    while True:
        link.sendall(b"X-More: and more\r\n")
        time.sleep(TIMEOUT_S / 20)


def send_garbage(link: socket.socket) -> None:
    link.sendall(b"220 mail.example ESMTP\r\n")


def report_no_leader(link: socket.socket) -> None:
    link.sendall(http_response("503 Service Unavailable", {"code": 14, "message": "etcdserver: leader changed"}))


def report_bad_gateway(link: socket.socket) -> None:
    link.sendall(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 3\r\n\r\nno!")


FAULTY_BEHAVIOURS = [
    stay_silent,
    hang_up,
    drip_answer,
    send_endless_headers,
    send_garbage,
    report_no_leader,
    report_bad_gateway,
]


class FakeMember:
    """A fake member: counts complete requests, and answers them with ``behave``."""

    def __init__(self, behave: Behaviour, host: str = "127.0.0.1") -> None:
        self.behave, self.request_count = behave, 0
        self.listener = socket.create_server((host, 0))
        self.url = f"http://{host}:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                link, _ = self.listener.accept()
                threading.Thread(target=self._serve_connection, args=(link,), daemon=True).start()

    def _serve_connection(self, link: socket.socket) -> None:
        with link, suppress(OSError):
            while self._receive_request(link):
                self.request_count += 1
                self.behave(link)
                if self.behave is not answer_well:
                    return

    def _receive_request(self, link: socket.socket) -> bool:
        data = b""
        while b"\r\n\r\n" not in data:
            piece = link.recv(65536)
            if not piece:
                return False
            data += piece
        head, _, body = data.partition(b"\r\n\r\n")
        length = 0 if head.startswith(b"GET") else int(head.lower().partition(b"content-length:")[2].split()[0])
        while len(body) < length:
            body += link.recv(65536)
        return True


class Client:
    """A store on fake members. It checks that each call ends in time."""

    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup

    def start_member(self, behave: Behaviour, host: str = "127.0.0.1") -> FakeMember:
        member = FakeMember(behave, host)
        self._cleanup.enter_context(member.listener)
        return member

    def connect(self, *urls: str, **options: Any) -> None:
        self.store = self._cleanup.enter_context(closing(EtcdStore(urls, TIMEOUT_S, **options)))

    def start(self, *behaviours: Behaviour, **options: Any) -> list[FakeMember]:
        members = list(map(self.start_member, behaviours))
        self.connect(*(member.url for member in members), **options)
        return members

    def read(self) -> Any:
        return call_in_time(lambda: self.store.read(("",)))

    def write(self) -> Any:
        return call_in_time(lambda: self.store.transact({}, {"a": 1}))


def call_in_time(call: Callable[[], Any]) -> Any:
    with ends_within(TIMEOUT_S + SLACK_S):
        return call()


@pytest.fixture
def client() -> Iterator[Client]:
    with ExitStack() as cleanup:
        yield Client(cleanup)


@pytest.mark.parametrize("behave", FAULTY_BEHAVIOURS)
def test_faulty_member_is_unavailable_in_time(client: Client, behave: Behaviour) -> None:
    client.start(behave)
    assert isinstance(client.read(), Unavailable)
    assert isinstance(client.write(), Unavailable)
    assert not call_in_time(lambda: client.store.has_changed(0, ("",)))


@pytest.mark.parametrize("behave", FAULTY_BEHAVIOURS)
def test_reads_are_retried_on_another_member_and_transactions_are_not(client: Client, behave: Behaviour) -> None:
    sick, other = client.start(behave, answer_well)
    assert client.read() == READ
    assert (sick.request_count, other.request_count) == (1, 1)
    client.connect(sick.url, other.url)
    assert isinstance(client.write(), Unavailable)
    assert (sick.request_count, other.request_count) == (2, 1), (
        "the answer was lost, so the transaction is not repeated"
    )
    assert client.write() == WRITTEN
    assert (sick.request_count, other.request_count) == (2, 2), "the faulty member is now used last"


def test_unsent_transaction_is_sent_to_another_member(client: Client) -> None:
    dead, other = client.start_member(answer_well), client.start_member(answer_well)
    dead.listener.close()
    client.connect(dead.url, other.url)
    assert client.write() == WRITTEN


def test_member_on_this_machine_is_asked_first(client: Client) -> None:
    """The kernel sends to 127.0.0.2 from 127.0.0.1, so that address counts as another machine's."""
    local = client.start_member(answer_well)
    remote = client.start_member(answer_well, "127.0.0.2")
    client.connect(remote.url, local.url)
    assert client.write() == WRITTEN
    assert (remote.request_count, local.request_count) == (0, 1)


def test_failed_member_is_used_again_after_it_has_answered_a_probe(client: Client) -> None:
    first, _ = client.start(stay_silent, answer_well)
    assert client.read() == READ
    while first.request_count < 3:  # probes
        assert client.write() == WRITTEN
        time.sleep(0.05)
    first.behave = make_answer("200 OK", {**HEADER, "header": {"revision": "8"}})
    wait_for("the first member", lambda: client.write() == Committed(8))


def test_slow_member_is_not_used_again_while_another_is_fast(client: Client) -> None:
    def answer_late(link: socket.socket) -> None:
        time.sleep(1.2 * TIMEOUT_S)
        answer_well(link)

    slow, _ = client.start(answer_late, answer_well)
    assert client.read() == READ
    while slow.request_count < 3:  # probes
        assert client.write() == WRITTEN
        time.sleep(0.05)


@pytest.mark.parametrize("is_adaptive", [True, False])
def test_timeout_grows_if_every_answer_is_late(client: Client, is_adaptive: bool) -> None:
    def answer_late(link: socket.socket) -> None:
        time.sleep(TIMEOUT_S / 2)
        answer_well(link)

    member, timing = client.start_member(answer_late), Timing(call_timeout_s=TIMEOUT_S / 4, outage_s=8)
    adaptive = CallTimeout(timing) if is_adaptive else None
    with closing(EtcdStore((member.url,), timing.call_timeout_s, adaptive=adaptive)) as store:
        answers = [store.transact({}, {"a": 1}) for _ in range(20)]
    assert isinstance(answers[0], Unavailable)
    assert (WRITTEN in answers) == is_adaptive


def test_closed_idle_connection_is_replaced(client: Client) -> None:
    [member] = client.start(answer_once)
    for _ in range(3):
        assert client.write() == WRITTEN
        time.sleep(0.05)
    assert member.request_count == 3


def test_hanging_resolver_is_limited_by_the_deadline(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    other, numeric = client.start_member(answer_well), socket.getaddrinfo

    def hang(host: str, port: int, **more: Any) -> Any:
        if host == "etcd.example" and not more.get("flags"):
            time.sleep(5 * TIMEOUT_S)
        return numeric(host, port, **more)

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    client.connect("http://etcd.example:2379")
    assert "timed out" in client.read().reason
    client.connect("http://etcd.example:2379", other.url)
    assert client.read() == READ


def test_resolved_addresses_are_kept(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    member = client.start_member(answer_once)
    client.connect(member.url.replace("127.0.0.1", "localhost"))
    assert client.read() == READ
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=socket.gaierror("no resolver")))
    for _ in range(3):
        time.sleep(0.05)  # until the member has closed the connection
        assert client.read() == READ


def test_slow_login_continues_after_the_call(client: Client) -> None:
    """Otherwise a login at a slow member would never succeed."""

    def slow_at_first(link: socket.socket) -> None:
        member.behave = answer_well
        time.sleep(1.5 * TIMEOUT_S)
        link.sendall(http_response("200 OK", {"token": "t"}))

    [member] = client.start(slow_at_first, login=("user", "password"))
    assert "login is still in progress" in client.read().reason
    assert client.read() == READ
    assert client.write() == WRITTEN
    assert member.request_count == 3


REFUSALS = {
    "etcdserver: request is too large": "max-request-bytes",
    "grpc: received message larger than max (2600010 vs. 2097152)": "max-request-bytes",
    "etcdserver: too many operations in txn request": "max-txn-ops",
    "etcdserver: user name is empty": "user and password_file",
    "etcdserver: permission denied": "role grant-permission",
    "etcdserver: a reason of its own": "etcd's log",
}


@pytest.mark.parametrize("more", [("error",), ()], ids=["as etcd 3.4", "as etcd 3.6"])
@pytest.mark.parametrize("message", REFUSALS)
def test_refusal_names_the_fix(client: Client, message: str, more: tuple[str, ...]) -> None:
    error = {**dict.fromkeys((*more, "message"), message), "code": 3}
    [member] = client.start(make_answer("400 Bad Request", error))
    with pytest.raises(StoreError, match=REFUSALS[message]) as caught:
        client.write()
    assert message in str(caught.value)
    assert member.url in str(caught.value)
    assert member.request_count == 1


def test_write_at_the_quota_is_unavailable_and_not_sent_again(client: Client) -> None:
    error = {"code": 8, "message": "etcdserver: mvcc: database space exceeded"}
    member = client.start_member(make_answer("429 Too Many Requests", error))
    client.connect(member.url, member.url)
    answer = client.write()
    assert isinstance(answer, Unavailable)
    assert "hacore cluster repair" in answer.reason
    assert member.request_count == 1


@pytest.mark.parametrize(("status", "problem"), [("404 Not Found", "HTTP 404"), ("200 OK", "has no value for etcd_")])
def test_member_without_metrics_is_reported(client: Client, status: str, problem: str) -> None:
    [member] = client.start(make_answer(status, {}))
    space = read_space(client.store.gateway)
    assert space.members == {}
    assert problem in space.problems[member.url]


@pytest.mark.parametrize("url", ["", "host:2379", "ftp://host", "http://", "http://host/path", "http://host:port"])
def test_invalid_endpoint_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match=r"endpoint|port"):
        EtcdStore((url,), TIMEOUT_S)
