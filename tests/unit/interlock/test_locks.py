"""A lock's token never decreases, and only a watcher that has seen the lock unchanged for long enough may take it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.core.protocol.heartbeats import has_departed, heartbeat_key, is_switched_off
from hacore.core.protocol.store_requests import ABSENT, Document, Snapshot
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key

KEY = agent_lock_key("n1")
LIFETIME_S = 9.0

owners = st.sampled_from(["n1", "n2", FENCING_OWNER])
changes = st.lists(st.tuples(st.sampled_from(["taken", "renewed", "released"]), owners), max_size=20)


def change_lock(lock: Lock, how: str, owner: str) -> Lock:
    if how == "taken":
        return lock.acquire(owner, LIFETIME_S)
    return lock.renew() if how == "renewed" else lock.release()


def read_back(lock: Lock) -> Lock:
    return Lock.from_document(Document(lock.to_document(), 1))


def snapshot(revision: int) -> Snapshot:
    """The lock's document with this revision; 0: there is none."""
    return Snapshot({KEY: Document({}, revision)} if revision else {}, revision)


def tracker_after(*reads: tuple[int, float]) -> ChangeTracker:
    """A tracker that has seen the lock's revisions at these times."""
    tracker = ChangeTracker()
    for revision, now_s in reads:
        tracker.observe(snapshot(revision), [KEY], now_s)
    return tracker


# -------------------------------------------------------------------------------------------------------- the lock


def test_lock_that_was_never_taken_is_free() -> None:
    assert Lock.from_document(ABSENT) == Lock("", 0, 0, 0.0)


def test_acquiring_raises_the_token_and_sets_the_owner() -> None:
    assert Lock("n1", 4, 17, 5.0).acquire("n2", LIFETIME_S) == Lock("n2", 5, 0, LIFETIME_S)


def test_renewing_changes_the_document_and_keeps_owner_and_token() -> None:
    lock = Lock("n1", 4, 17, 5.0)
    assert lock.renew() == replace(lock, renewals=18)


def test_releasing_keeps_the_token() -> None:
    assert Lock("n1", 4, 17, 5.0).release() == Lock("", 4, 17, 5.0)


@given(changes)
def test_each_owner_raises_the_token_and_the_lock_reads_back(steps: list[tuple[str, str]]) -> None:
    lock, owner_of = Lock(), dict[int, str]()
    for how, owner in steps:
        before, lock = lock, change_lock(lock, how, owner)
        assert lock.token == before.token + (how == "taken")
        assert read_back(lock) == lock
        if lock.owner:
            assert owner_of.setdefault(lock.token, lock.owner) == lock.owner, "two owners share a token"


@given(st.text(), st.text())
def test_keys_are_distinct(one: str, other: str) -> None:
    assert len({MANAGER_LOCK_KEY, agent_lock_key(one), heartbeat_key(other)}) == 3
    assert (agent_lock_key(one) == agent_lock_key(other)) == (one == other)


# ------------------------------------------------------------------------------------------------------- the tracker


def test_removal_of_a_document_is_not_a_change() -> None:
    removed = tracker_after((3, 100.0), (4, 103.0), (0, 107.0))
    assert removed.unchanged_s(KEY, 110.0) == 7.0
    assert not removed.has_changed_within(KEY, 60.0, 107.0)
    assert tracker_after((3, 100.0), (0, 107.0), (3, 108.0)).has_changed_within(KEY, 60.0, 110.0)


def test_unobserved_document_has_not_been_unchanged() -> None:
    assert ChangeTracker().unchanged_s(KEY, 1e9) == 0.0
    assert tracker_after((3, 100.0)).unchanged_s(agent_lock_key("n2"), 1e9) == 0.0


@pytest.mark.parametrize(
    ("revisions", "unchanged_s"),
    [
        ((3, 3, 3), 10.0),
        ((3, 3, 4), 3.0),
        ((3, 3, 99), 3.0),
        ((3, 3, 2), 3.0),
        ((0, 0, 1), 3.0),
        ((0,), 10.0),  # a node whose heartbeat was never written is lost after the delay
    ],
)
def test_time_is_counted_from_the_first_read_of_a_revision(revisions: tuple[int, ...], unchanged_s: float) -> None:
    tracker = tracker_after(*zip(revisions, (100.0, 104.0, 107.0), strict=False))
    assert tracker.unchanged_s(KEY, 110.0) == unchanged_s


@given(st.lists(st.tuples(st.integers(0, 3), st.floats(0.0, 5.0)), min_size=1, max_size=20))
def test_document_is_unchanged_since_its_revision_was_first_seen(reads: list[tuple[int, float]]) -> None:
    tracker, now_s, since_s, last = ChangeTracker(), 0.0, 0.0, -1
    for revision, later_s in reads:
        now_s += later_s
        if revision != last:
            since_s = now_s if revision or last == -1 else since_s
            last = revision
        tracker.observe(snapshot(revision), [KEY], now_s)
        assert tracker.unchanged_s(KEY, now_s) == now_s - since_s


def test_only_observed_changes_count_as_recent() -> None:
    found = tracker_after((3, 100.0), (3, 101.0))
    assert not found.has_changed_within(KEY, 5.0, 101.0)
    changed_since = tracker_after((3, 100.0), (4, 101.0))
    assert changed_since.has_changed_within(KEY, 5.0, 105.9)
    assert not changed_since.has_changed_within(KEY, 5.0, 106.0)
    assert tracker_after((0, 100.0), (1, 101.0)).has_changed_within(KEY, 5.0, 101.0)
    assert not ChangeTracker().has_changed_within(KEY, 5.0, 0.0)


@pytest.mark.parametrize(("theirs_s", "mine_s", "expiry_s"), [(9, 9, 109), (20, 9, 120), (9, 20, 120)])
def test_lock_expires_after_the_longer_lifetime(theirs_s: float, mine_s: float, expiry_s: float) -> None:
    lock, tracker = Lock("n1", 1, 0, theirs_s), tracker_after((3, 100.0))
    assert not tracker.is_expired(KEY, lock, mine_s, expiry_s - 0.1)
    assert tracker.is_expired(KEY, lock, mine_s, expiry_s)


def test_free_lock_counts_as_expired() -> None:
    assert ChangeTracker().is_expired(KEY, Lock(), LIFETIME_S, 0.0)
    assert ChangeTracker().is_expired(KEY, Lock("n1", 7, 3, LIFETIME_S).release(), LIFETIME_S, 0.0)


def test_unobserved_lock_is_not_expired() -> None:
    assert not ChangeTracker().is_expired(KEY, Lock("n1", 1, 0, 0.1), 0.1, 1e9)


def test_lock_with_a_lease_keeps_it_until_it_is_released_or_taken() -> None:
    lock = Lock("n1", 3, 4, 0.5, ("n1", "n2"), 0.25)
    assert read_back(lock.renew()) == replace(lock, renewals=5)
    assert lock.release().to_document() == {"owner": "", "token": 3, "renewals": 4, "lifetime_s": 0.5}
    assert [it.is_timed_by("n3") for it in (lock, lock.acquire("n1", 1))] == [False, True]
    assert lock.is_timed_by("n2")
    assert [lock.acquisition_event(node) for node in ("n1", "n2")] == ["lock_kept", "lock_acquired"]


@pytest.mark.parametrize(
    "value",
    [
        "damaged",
        {},
        {"owner": 0, "token": "1", "renewals": "1", "lifetime_s": "1", "peers": "n1", "grace_s": "1"},
        {"lifetime_s": -1, "grace_s": -1},
        {"lifetime_s": 1e6, "grace_s": 1e6},
    ],
)
def test_invalid_lock_is_not_free_but_expires(value: object) -> None:
    assert Lock.from_document(Document(value, 1)) == Lock("unknown")


@pytest.mark.parametrize("value", [None, "departed", {}, {"departed": "no"}, {"departed": True}])
def test_only_an_explicit_departure_counts(value: object) -> None:
    heartbeats = Snapshot({heartbeat_key("n1"): Document(value, 1)}, 1)
    assert has_departed(heartbeats, "n1") == (value == {"departed": True})


def test_count_begins_at_the_later_of_renewal_and_extension() -> None:
    tracker = tracker_after((1, 100))
    tracker.extend(KEY, 104)
    assert tracker.remaining_s(KEY, Lock("n1"), 9, 105) == 8
    tracker.observe(snapshot(2), [KEY], 106)
    assert tracker.remaining_s(KEY, Lock("n1"), 9, 108) == 7


def test_silence_leaves_out_the_outages_since_the_last_change() -> None:
    tracker = tracker_after((1, 100))
    for begin_s, end_s in ((90, 95), (98, 102), (104, 107)):
        tracker.record_outage(begin_s, end_s)
    assert (tracker.silent_s(KEY, 111), tracker.unchanged_s(KEY, 111)) == (6, 11)
    tracker.observe(snapshot(2), [KEY], 111)
    assert tracker.silent_s(KEY, 112) == 1


def test_whole_seconds_are_valid() -> None:
    lock = Lock("n1", lifetime_s=30, grace_s=180)
    assert read_back(lock) == lock


def test_absent_document_does_not_hide_the_renewal_of_another() -> None:
    tracker = ChangeTracker()
    for revision in range(3):
        tracker.observe(snapshot(revision), ["absent", KEY], 100 + revision)
    assert tracker.unchanged_s(KEY, 102) == tracker_after((0, 1), (0, 2), (1, 3)).unchanged_s(KEY, 3) == 0


def test_only_the_mark_of_a_takeover_counts_as_switched_off() -> None:
    heartbeats = {"a": {"switched_off": True}, "b": {"switched_off": 1}, "c": {"departed": True}, "d": "damaged"}
    snapshot = Snapshot({heartbeat_key(node): Document(value, 1) for node, value in heartbeats.items()}, 1)
    assert [node for node in "abcde" if is_switched_off(snapshot, node)] == ["a"]
