"""etcd sends a process only what is new to it, and the process still sees every change."""

from base64 import b64encode
from urllib.request import urlopen

import pytest

from hacore.core.daemons.crm import Crm
from hacore.core.protocol.store_requests import HISTORY, Conflict, Unavailable
from hacore.node.stores import etcd
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import call_member, commit
from tests.support.etcd.member import MAX_WAIT_S, EtcdMember, needs_etcd, wait_for_answer
from tests.support.waiting import wait_for
from tests.system.etcd.lost_writes import lose_writes

pytestmark = needs_etcd

LARGE = "x" * 100_000


@pytest.fixture(autouse=True)
def keep_the_basis(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd, "MAX_BASIS_AGE_S", MAX_WAIT_S)


def count_sent_bytes(member: EtcdMember) -> float:
    with urlopen(f"{member.url}/metrics") as page:
        return next(float(line.split()[1]) for line in page if line.startswith(b"etcd_network_client_grpc_sent_bytes"))


def read_values(store: EtcdStore) -> dict[str, object]:
    return {key: document.value for key, document in wait_for_answer(store).documents.items()}


def test_unchanged_document_is_sent_once(member: EtcdMember, store: EtcdStore) -> None:
    store.transact({}, {"large": LARGE, "old": 1})
    read_values(store)
    before = count_sent_bytes(member)
    store.transact({}, {"new": 2})
    assert read_values(store) == {"large": LARGE, "new": 2, "old": 1}
    assert count_sent_bytes(member) - before < len(LARGE)
    store.transact({}, {"old": None, "newer": 3})
    assert read_values(store) == {"large": LARGE, "new": 2, "newer": 3}


@pytest.mark.slow
def test_heartbeats_and_locks_are_not_sent_to_a_sleeping_daemon(member: EtcdMember, store: EtcdStore) -> None:
    since, before = wait_for_answer(store).revision, count_sent_bytes(member)
    assert not store.has_changed(since, Crm.wake_on)
    store.transact({}, {"heartbeat/node1": LARGE, "lock/agent/node1": LARGE, "commands": 1, "lrm/node1": 1})
    for prefix in ("commands", "lrm/"):
        wait_for("the change to be reported", lambda prefix=prefix: store.has_changed(since, (prefix,)))  # type: ignore[misc]
    assert count_sent_bytes(member) - before < len(LARGE)
    wait_for("the change to be reported on request", lambda: store.has_changed(since, ("lock/",)))


@pytest.mark.slow
def test_history_is_neither_read_nor_watched_by_a_daemon(member: EtcdMember, store: EtcdStore) -> None:
    since, before = wait_for_answer(store).revision, count_sent_bytes(member)
    assert not store.has_changed(since, ("",))
    store.transact({}, {f"{HISTORY}changes": LARGE})
    store.transact({}, {"commands": 1})
    wait_for("the change to be reported", lambda: store.has_changed(since, ("",)))
    assert read_values(store) == {"commands": 1}
    assert count_sent_bytes(member) - before < len(LARGE)


@pytest.mark.parametrize("sign", ["outage", "conflict", "time"])
def test_restored_document_is_seen_although_the_revision_has_grown(
    member: EtcdMember, store: EtcdStore, sign: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.transact({}, {"lock": "old"})
    with lose_writes(member, store):
        written = commit(store, {"lock": "new"})
        assert read_values(store) == {"lock": "new"}
        if sign == "outage":
            member.kill()
            assert isinstance(store.read(("other",)), Unavailable)
    with member.connect():
        call_member(member.url, "kv/put", {"key": b64encode(b"outside the prefix").decode()})
    if sign == "conflict":
        assert store.transact({"lock": written.revision}, {}) == Conflict("lock")
    if sign == "time":
        monkeypatch.setattr(etcd, "MAX_BASIS_AGE_S", 0.0)
    assert read_values(store) == {"lock": "old"}
