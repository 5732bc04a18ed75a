"""Three real members under faults: which calls are answered, which are not, and how fast."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import TypeVar

import pytest

from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import EtcdCluster, call_member, list_others, read_snapshot
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.waiting import MAX_WAIT_S, ends_within, wait_for

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed]

TIMEOUT_S = 0.6
SLACK_S = 0.4
"""How long after a call's deadline a busy machine may wake up the caller."""
ELECTION_S = 8.0
"""Longer than the election of a new leader takes on a busy machine."""

A = TypeVar("A")
OpenStore = Callable[..., EtcdStore]


@pytest.fixture
def open_store(cluster: EtcdCluster) -> Iterator[OpenStore]:
    """A function that opens a store that uses some of the members."""
    with ExitStack() as stack:
        yield lambda *numbers: stack.enter_context(closing(cluster.store(*numbers, timeout_s=TIMEOUT_S)))


def call_in_time(call: Callable[..., A], *arguments: object) -> A:
    """Return the answer, which must arrive by the call's deadline."""
    with ends_within(TIMEOUT_S + SLACK_S):
        return call(*arguments)


def write(store: EtcdStore, value: object, within_s: float = MAX_WAIT_S) -> None:
    """Repeat a transaction until it is committed. Until then it must be Unavailable, in time."""

    def is_committed() -> bool:
        answer = call_in_time(store.transact, {}, {"a": value})
        assert isinstance(answer, Committed | Unavailable)
        return isinstance(answer, Committed)

    wait_for("a commit", is_committed, within_s)


def test_every_member_answers(open_store: OpenStore) -> None:
    stores = [open_store(number) for number in range(3)]
    for value, store in enumerate(stores):
        write(store, value)
        assert [read_snapshot(other)["a"].value for other in stores] == [value] * 3


def drop_incoming(cluster: EtcdCluster, leader: int) -> None:
    cluster.net.drop(leader, list_others(leader))


def drop_outgoing(cluster: EtcdCluster, leader: int) -> None:
    for other in list_others(leader):
        cluster.net.drop(other, [leader])


def isolate(cluster: EtcdCluster, leader: int) -> None:
    cluster.net.isolate(leader)


@pytest.mark.parametrize("parting", [isolate, drop_incoming, pytest.param(drop_outgoing, marks=pytest.mark.slow)])
def test_partitioned_leader_answers_nothing_and_the_others_continue(
    cluster: EtcdCluster, open_store: OpenStore, parting: Callable[[EtcdCluster, int], None]
) -> None:
    leader = cluster.find_leader()
    minority, majority = open_store(leader), open_store(*list_others(leader))
    write(minority, "before")
    parting(cluster, leader)
    with ends_within(ELECTION_S + 4 * (TIMEOUT_S + SLACK_S)):
        write(majority, "after", ELECTION_S)
        if parting is isolate:
            assert isinstance(call_in_time(minority.read, ("",)), Unavailable)
            assert isinstance(call_in_time(minority.transact, {}, {"a": "lost"}), Unavailable)
            assert isinstance(call_in_time(minority.transact, {"a": 1}, {}), Unavailable)
        else:  # it may learn of the new leader, and forward requests to it
            answer = call_in_time(minority.read, ("",))
            assert isinstance(answer, Unavailable) or answer["a"].value == "after"
    assert read_snapshot(majority)["a"].value == "after"
    cluster.net.heal()
    wait_for("the leader of old to be back", lambda: isinstance(minority.read(("",)), Snapshot))
    assert read_snapshot(minority)["a"].value == "after"


@pytest.mark.parametrize("nothing", [(), ("",)])
def test_partitioned_follower_answers_no_read_and_no_check(
    cluster: EtcdCluster, open_store: OpenStore, nothing: tuple[str, ...]
) -> None:
    """Even requests without a document: etcd would treat those as serializable, as is shown first."""
    follower = list_others(cluster.find_leader())[0]
    minority = open_store(follower)
    read_snapshot(minority)
    cluster.net.isolate(follower)
    assert call_member(cluster.urls[follower], "kv/txn", {"success": []})["succeeded"]
    assert isinstance(call_in_time(minority.read, nothing), Unavailable)
    assert isinstance(call_in_time(minority.transact, {}, {}), Unavailable)


def test_paused_leader_is_replaced_by_another_member(cluster: EtcdCluster, open_store: OpenStore) -> None:
    leader = cluster.find_leader()
    store = open_store(leader, *list_others(leader))
    write(store, "before")
    cluster.members[leader].pause()
    assert isinstance(call_in_time(store.transact, {}, {"a": "lost"}), Unavailable), "it was sent: never again"
    write(store, "after", ELECTION_S)
    assert call_in_time(read_snapshot, store)["a"].value == "after"


def test_read_skips_a_paused_follower_within_its_timeout(cluster: EtcdCluster, open_store: OpenStore) -> None:
    follower = list_others(cluster.find_leader())[0]
    store = open_store(follower, *list_others(follower))
    read_snapshot(store)
    cluster.members[follower].pause()
    assert isinstance(call_in_time(store.read, ("",)), Snapshot)


def test_killed_member_is_skipped_at_once_even_by_a_transaction(cluster: EtcdCluster, open_store: OpenStore) -> None:
    follower = list_others(cluster.find_leader())[0]
    store = open_store(follower, *list_others(follower))
    write(store, "before")
    cluster.members[follower].kill()
    assert isinstance(call_in_time(store.transact, {}, {"a": "after"}), Committed), "it was not sent to the dead"


def test_changes_are_reported_by_another_member_when_one_is_silent(cluster: EtcdCluster, open_store: OpenStore) -> None:
    watcher, writer = open_store(0, 1, 2), open_store(1, 2)
    since = read_snapshot(watcher).revision
    assert not watcher.has_changed(since, ("a",))
    write(writer, "one")
    wait_for("the change to be reported", lambda: watcher.has_changed(since, ("a",)), within_s=1.0)
    since = read_snapshot(watcher).revision
    assert not watcher.has_changed(since, ("a",))
    cluster.members[0].pause()
    write(writer, "two", ELECTION_S)
    watcher.read(("b",))  # as a daemon does in each round
    wait_for("another member to report the change", lambda: watcher.has_changed(since, ("a",)), ELECTION_S)


def test_confirmed_writes_survive_the_death_of_all_members(cluster: EtcdCluster, open_store: OpenStore) -> None:
    """With the guide's batch interval, recent writes are only in the members' logs, not in their database files."""
    store = open_store(0, 1, 2)
    for value in range(20):
        write(store, value)
    for member in cluster.members:
        member.kill()
    cluster.settle()
    assert [read_snapshot(open_store(number))["a"].value for number in range(3)] == [19] * 3
