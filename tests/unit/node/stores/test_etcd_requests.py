"""What the etcd store sends, and what it concludes from answers and their absence. tests/system has the real etcd."""

import json
import os
from base64 import b64decode, b64encode
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.protocol.durations import CallTimeout, Timing
from hacore.core.protocol.heartbeats import SWITCHED_OFF, heartbeat_key
from hacore.core.protocol.store_requests import Committed, Conflict, Document, Snapshot, Transact, Unavailable
from hacore.node.stores import StoreError, call_store, etcd, etcd_gateway, etcd_ranking
from hacore.node.stores.etcd import MAX_BASIS_AGE_S, EtcdStore
from hacore.node.stores.etcd_connection import EtcdEndpoint, NoAnswerError
from hacore.node.stores.etcd_watch import EtcdWatch

MEMBERS = ("http://192.0.2.1", "http://192.0.2.2")
LOST = OSError("connection reset")
Fault = OSError | tuple[int, str]


class FakeEtcd:
    """Takes the place of the connections to all etcd members."""

    def __init__(self) -> None:
        self.revision, self.now_s, self.delay_s = 1, 100.0, 0.0
        self.term = 1
        self.keys: dict[bytes, dict[str, Any]] = {}
        self.faults: list[Fault] = []
        """What the next transactions get instead of their answers."""
        self.unreachable: set[str] = set()
        self.sent: list[tuple[str, float]] = []
        """The etcd member and the deadline of each transaction."""
        self.logins = self.fetched = 0

    def connect(self, endpoint: EtcdEndpoint) -> Any:
        def ask(path: str, message: Any, token: str, until_s: float) -> Any:
            if path.endswith("authenticate"):
                self.logins += 1
                status, body = 200, json.dumps({"token": str(self.logins)})
            else:
                assert token == str(self.logins or "")
                self.sent.append((endpoint.url, until_s))
                status, body = self._answer(message)
            return SimpleNamespace(status=status, read=body.encode)

        if endpoint.url in self.unreachable:
            raise NoAnswerError("refused", sent=False)
        return nullcontext(SimpleNamespace(endpoint=endpoint, ask=ask))

    def _answer(self, message: Any) -> tuple[int, str]:
        self.now_s += self.delay_s
        if self.faults:
            if isinstance(fault := self.faults.pop(0), OSError):
                raise fault
            return fault
        holds = all(map(self._compare, message.get("compare", ())))
        operations = message["success" if holds else "failure"]
        assert operations, "an empty transaction is not linearizable"
        if any("request_range" not in operation for operation in operations):
            self.revision += 1
        responses = [getattr(self, kind)(**fields) for operation in operations for kind, fields in operation.items()]
        header = {"revision": str(self.revision), "raft_term": str(self.term)}
        answer = {"header": header, "succeeded": holds, "responses": responses}
        return 200, json.dumps({name: value for name, value in answer.items() if value})

    def _compare(self, check: Any) -> bool:
        assert (check["target"], check["result"]) == ("MOD", "EQUAL")
        return bool(self.keys.get(b64decode(check["key"]), {}).get("mod_revision", "0") == check["mod_revision"])

    def request_put(self, key: str, value: str) -> object:
        self.keys[b64decode(key)] = {"key": key, "value": value, "mod_revision": str(self.revision)}
        return {}

    def request_delete_range(self, key: str) -> object:
        self.keys.pop(b64decode(key), None)
        return {}

    def request_range(self, key: str, range_end: str = "", min_mod_revision: int = 0, **options: bool) -> object:
        assert "serializable" not in options
        end = b64decode(range_end) or b64decode(key) + b"\0"
        found = [entry for name, entry in self.keys.items() if b64decode(key) <= name < end]
        newer = [it for it in found if int(it["mod_revision"]) >= min_mod_revision and not options.get("count_only")]
        if not options.get("keys_only"):
            self.fetched += len(newer)
        return {"response_range": {"count": str(len(found)), "kvs": newer} if found else {}}


@pytest.fixture(autouse=True)
def server(monkeypatch: pytest.MonkeyPatch) -> FakeEtcd:
    fake = FakeEtcd()
    monkeypatch.setattr(etcd_gateway, "ConnectionPool", lambda it, _: SimpleNamespace(lend=lambda _: fake.connect(it)))
    for module in (etcd_gateway, etcd_ranking):  # with threads, the order of the requests would vary
        monkeypatch.setattr(
            module, "BackgroundTask", lambda run, *_, **__: SimpleNamespace(finish=lambda _: run(), start=run)
        )
    monkeypatch.setattr(etcd_ranking, "PROBE_INTERVAL_S", 1000)
    monkeypatch.setattr(EtcdEndpoint, "_resolve", lambda *_: None)
    for module in (etcd, etcd_gateway, etcd_ranking):
        monkeypatch.setattr(module, "now_s", lambda: fake.now_s)
    return fake


@pytest.fixture
def store(server: FakeEtcd) -> EtcdStore:
    """A store with two documents of revision 2."""
    store = EtcdStore(MEMBERS, 4)
    assert store.transact({"a": 0}, {"a": 1, "b": 1}) == Committed(2)
    server.sent.clear()
    return store


def read_values(store: EtcdStore, *prefixes: str) -> dict[str, object]:
    snapshot = store.read(prefixes or ("",))
    assert isinstance(snapshot, Snapshot)
    return {key: document.value for key, document in snapshot.documents.items()}


def make_error(code: int, message: str = "failed", status: int = 400) -> Fault:
    return status, json.dumps({"code": code, "message": message})


def test_transaction_takes_effect_only_if_all_checks_hold(store: EtcdStore, server: FakeEtcd) -> None:
    assert store.transact({"a": 2, "c": 0, "b": 1}, {"a": 2}) == Conflict("b")
    assert store.transact({"a": 2}, {}) == Committed(2)
    assert store.transact({"a": 2}, {"b": None}) == Committed(3)
    assert (server.fetched, [*server.keys]) == (0, [b"/hacore/a"])
    assert store.read(("",)) == Snapshot({"a": Document(1, 2)}, 3)
    assert store.read(()) == Snapshot({}, 3)


def test_document_that_must_be_absent_is_not_replaced(store: EtcdStore) -> None:
    """Otherwise two nodes could both take a lock that has no document yet."""
    assert store.transact({"a": 0}, {"a": 2}) == Conflict("a")
    assert read_values(store)["a"] == 1


@pytest.mark.parametrize("writes", [{}, {"b": 2}])
def test_request_of_a_daemon_keeps_its_checks(store: EtcdStore, writes: dict[str, Any]) -> None:
    assert call_store(store, Transact({"a": 1}, writes)) == Conflict("a")


def test_read_fetches_only_changes_but_notices_removals(store: EtcdStore, server: FakeEtcd) -> None:
    server.request_put(b64encode(b"/hacore/").decode(), "")
    read_values(store, "a", "b", "c")
    store.transact({}, {"b": 2})
    assert (read_values(store, "a", "b", "c"), server.fetched) == ({"a": 1, "b": 2}, 3)
    store.transact({}, {"a": None, "a2": 3})
    assert read_values(store, "a", "b", "c") == {"a2": 3, "b": 2}


@pytest.mark.usefixtures("store")
def test_forbidden_key_is_not_read() -> None:
    assert read_values(EtcdStore(MEMBERS, 4, forbidden_key="a")) == {"b": 1}


@pytest.mark.parametrize("sign", ["outage", "conflict", "age"])
def test_earlier_read_is_not_trusted_after_a_possible_restore(store: EtcdStore, server: FakeEtcd, sign: str) -> None:
    backup = dict(server.keys)
    store.transact({}, {"a": 2})
    server.delay_s = MAX_BASIS_AGE_S if sign == "age" else 0
    read_values(store)
    server.keys, server.revision = backup, 1000
    if sign == "outage":
        server.faults = [LOST, LOST]
        assert isinstance(store.read(("",)), Unavailable)
    elif sign == "conflict":
        store.transact({"a": 3}, {})
    assert read_values(store)["a"] == 1


def test_store_that_has_lost_writes_is_never_used_again(store: EtcdStore, server: FakeEtcd) -> None:
    for server.revision in (1, 50):
        assert "lost writes" in str(store.read(("",)))
        assert isinstance(store.transact({}, {"a": 2}), Unavailable)
    assert len(server.sent) == 1


def test_overtaken_call_neither_shows_nor_hides_a_loss(
    store: EtcdStore, server: FakeEtcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = server._answer

    def overtake(message: Any) -> tuple[int, str]:
        monkeypatch.setattr(server, "_answer", answer)
        late = answer(message)
        store.transact({}, {"a": 2})
        return late

    monkeypatch.setattr(server, "_answer", overtake)
    assert read_values(store)["a"] == 1
    server.revision = 2
    assert isinstance(store.read(("",)), Unavailable)


@pytest.mark.parametrize(
    "fault",
    [
        *(LOST, (200, "{"), (500, "from a proxy")),
        *(make_error(8, "too many requests"), make_error(8, "database space exceeded")),
        *map(make_error, (1, 2, 4, 10, 13, 14)),
    ],
    ids=str,
)
def test_write_that_may_have_arrived_is_not_sent_again(store: EtcdStore, server: FakeEtcd, fault: Fault) -> None:
    server.faults = [fault] * 2
    assert MEMBERS[0] in str(store.transact({}, {"a": 2}))
    assert store.transact({"a": 2}, {}) == Committed(2)
    assert server.sent == [(MEMBERS[0], 104), (MEMBERS[1], 102), (MEMBERS[0], 104)]
    server.faults = [fault]
    assert read_values(store) == {"a": 1, "b": 1}


@pytest.mark.parametrize("is_learner", [False, True])
def test_write_that_has_not_arrived_goes_to_the_next_member(
    store: EtcdStore, server: FakeEtcd, is_learner: bool
) -> None:
    if is_learner:
        server.faults = [make_error(14, "rpc not supported for learner")]
    else:
        server.unreachable.add(MEMBERS[0])
    assert store.transact({}, {"a": 2}) == Committed(3)


def test_nothing_is_sent_after_the_timeout(store: EtcdStore, server: FakeEtcd) -> None:
    server.faults, server.delay_s = [LOST], 4
    assert isinstance(store.read(("",)), Unavailable)
    assert len(server.sent) == 1


def test_member_that_has_answered_is_asked_before_those_that_have_failed(store: EtcdStore, server: FakeEtcd) -> None:
    server.faults, server.delay_s = [LOST] * 3, 1
    for _ in range(3):
        store.read(("",))
    assert [MEMBERS.index(url) for url, _ in server.sent] == [0, 1, 0, 1, 1]
    server.sent.clear()
    server.now_s += 1000  # a probe is due
    store.read(("",))
    assert [url for url, _ in server.sent] == [MEMBERS[0], MEMBERS[0]]  # the probe, and then the read


@pytest.mark.parametrize(
    ("fault", "advice"),
    [
        ((404, "?"), "client port"),
        (make_error(3, "too many operations"), "max-txn-ops"),
        (make_error(16, status=401), "log"),
    ],
)
def test_rejection_is_an_error_with_advice(store: EtcdStore, server: FakeEtcd, fault: Fault, advice: str) -> None:
    server.faults = [fault]
    with pytest.raises(StoreError, match=advice):
        store.transact({}, {"a": 2})


def test_write_is_repeated_only_if_its_token_has_expired(server: FakeEtcd) -> None:
    store = EtcdStore(MEMBERS, 4, login=("user", "password"))
    server.faults = [make_error(16, status=401)]
    assert [store.transact({}, {"a": 1}) for _ in range(2)] == [Committed(2), Committed(3)]
    assert server.logins == 2


def test_timeout_grows_with_slow_answers_only(server: FakeEtcd) -> None:
    store = EtcdStore(MEMBERS, 4, adaptive=CallTimeout(Timing(outage_s=30, call_timeout_s=0.5)))
    server.faults, server.delay_s = [LOST], 0.5
    for _ in range(3):
        store.transact({}, {"a": 1})
    assert [until_s for _, until_s in server.sent] == [100.5, 101, 103]


def test_store_is_not_used_across_a_fork(store: EtcdStore, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: -1)
        with pytest.raises(RuntimeError, match="fork"):
            store.read(("",))


def test_no_change_is_reported_while_reads_are_futile(
    store: EtcdStore, server: FakeEtcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    answered = []
    monkeypatch.setattr(EtcdWatch, "has_changed", lambda *_: True)
    monkeypatch.setattr(EtcdWatch, "follow_call", lambda _, is_answered: answered.append(is_answered))
    assert store.has_changed(0, ("",))
    server.faults = [LOST]
    store.transact({}, {"a": 2})
    for server.now_s in (103.5, 104):
        assert store.has_changed(0, ("",)) == (server.now_s == 104)
    server.revision = 1
    store.read(("",))
    assert (store.has_changed(0, ("",)), answered) == (False, [False, True])


def test_each_member_but_the_last_gets_half_of_the_time_left(server: FakeEtcd) -> None:
    server.faults = [LOST] * 2
    assert read_values(EtcdStore((*MEMBERS, "http://192.0.2.3"), 4)) == {}
    assert [until_s for _, until_s in server.sent] == [102, 102, 104]


@pytest.mark.parametrize(
    ("faults", "term", "result"),
    [([], 1, Committed), ([LOST], 1, Committed), ([LOST, LOST], 1, Unavailable), ([], 2, Unavailable)],
)
def test_write_in_a_pair_counts_only_after_a_barrier_of_the_same_leader(
    server: FakeEtcd, monkeypatch: pytest.MonkeyPatch, faults: list[Fault], term: int, result: type
) -> None:
    store = EtcdStore(MEMBERS, 4)
    store.transact({}, {PAIR_KEY: True})
    assert len(server.sent) == 1, "no barrier follows the calls of another cluster"
    answer = server._answer

    def answer_write(message: Any) -> tuple[int, str]:
        monkeypatch.setattr(server, "_answer", answer)
        written = answer(message)
        server.faults, server.term = [*faults], term
        return written

    monkeypatch.setattr(server, "_answer", answer_write)
    assert isinstance(store.transact({}, {"a": 1}), result)
    assert [*server.keys] == [b"/hacore/peers/pair", b"/hacore/a"]


@pytest.mark.parametrize("follows_members", [False, True])
def test_only_a_daemon_follows_a_change_of_the_members(server: FakeEtcd, follows_members: bool) -> None:
    store, new = EtcdStore(MEMBERS, 4, follows_members=follows_members), "http://192.0.2.3"
    for urls in ({"c": new, "witness": ""}, {"c": "no URL"}, {}, ["damaged"]):
        store.transact({}, {ETCD_KEY: urls})
        store.read(("",))
    server.unreachable = {*MEMBERS}
    assert isinstance(store.read(("",)), Snapshot) == follows_members


@pytest.mark.parametrize(("is_pair", "is_own"), [(True, False), (True, True), (None, False)])
def test_daemon_of_a_pair_calls_no_lost_peer(server: FakeEtcd, is_pair: bool | None, is_own: bool) -> None:
    store, urls = EtcdStore(MEMBERS, 4, follows_members=True), dict(zip("ab", MEMBERS, strict=True))
    store.gateway.endpoints[1].is_local = is_own
    for is_lost in (True, False):
        server.unreachable = set()
        store.transact({}, {PAIR_KEY: is_pair, ETCD_KEY: urls, heartbeat_key("b"): {SWITCHED_OFF: is_lost}})
        store.read(("",))
        server.unreachable = {urls["a"]}
        assert isinstance(store.read(("",)), Unavailable) == bool(is_pair and is_lost and not is_own)


def test_restricted_user_of_a_pair_writes_no_barrier(store: EtcdStore, server: FakeEtcd) -> None:
    store.transact({}, {PAIR_KEY: True})
    server.sent.clear()
    assert read_values(EtcdStore(MEMBERS, 4, forbidden_key="a"), "b") == {"b": 1}
    assert len(server.sent) == 1


def test_check_for_a_pair_fetches_no_document(store: EtcdStore, server: FakeEtcd) -> None:
    store.transact({}, {PAIR_KEY: True})
    assert (read_values(store, "b"), server.fetched) == ({"b": 1}, 1)


def test_failed_member_regains_its_rank_when_it_answers(store: EtcdStore, server: FakeEtcd) -> None:
    ranking, (first, second) = store.gateway.ranking, store.gateway.endpoints
    server.faults = [LOST, LOST]
    assert isinstance(store.read(("",)), Unavailable)
    server.unreachable = {first.url}
    read_values(store)
    assert ranking.list_endpoints() == [second, first]
