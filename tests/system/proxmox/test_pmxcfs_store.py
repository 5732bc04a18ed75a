"""The store in pmxcfs under faults: delays, hangs, no quorum, not mounted, or together with Proxmox's HA manager."""

import ctypes
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import count, product, repeat
from pathlib import Path
from typing import TypeVar
from zipfile import ZipFile

import pytest

from hacore.core.protocol.store_requests import Committed, Conflict, Document, Snapshot, Unavailable
from hacore.node.stores import StoreError
from hacore.proxmox import pmxcfs, pmxcfs_worker
from hacore.proxmox.pmxcfs import REMOVALS_KEPT, PmxcfsStore
from tests.support.cluster_operator import CommandError
from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import LIBRARIES, NODES, PmxcfsCluster, pmxcfs_cluster
from tests.support.processes import python_words
from tests.support.store_locations import MAX_WAIT_S, becomes_true, commit, read_snapshot
from tests.support.waiting import ends_within
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = needs_fuse

SLACK_S = 3.0
"""Extra time on a busy machine, in addition to a call's timeout."""

ALL = ("",)
_numbers = count(1)
Opener = Callable[..., PmxcfsStore]


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PmxcfsCluster]:
    with pmxcfs_cluster(tmp_path_factory.mktemp("pmxcfs")) as cluster:
        for library in LIBRARIES:  # for tests that call the worker's functions in this process
            ctypes.CDLL(str(cluster.bin_dir / library))
        yield cluster


@pytest.fixture
def cluster(shared_cluster: PmxcfsCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[PmxcfsCluster]:
    """A cluster without faults, before and after each test."""
    shared_cluster.set_environment(monkeypatch.setenv)
    yield shared_cluster
    shared_cluster.start(*NODES - shared_cluster.servers.keys())
    for node in NODES:
        shared_cluster.control(heal=node)
    shared_cluster.set_unit_states("inactive", "inactive")
    (shared_cluster.mount / "pve1/ha/manager_status").unlink(missing_ok=True)


@pytest.fixture
def name(cluster: PmxcfsCluster) -> str:
    """A new store for each test."""
    name = f"store{next(_numbers)}"
    PmxcfsStore.create(cluster.path("pve1", name), MAX_WAIT_S)
    for node in NODES:
        os.utime(cluster.path(node).parent)  # the node applies all earlier writes first
    return name


@pytest.fixture
def path(cluster: PmxcfsCluster, name: str) -> Path:
    """The store's directory on pve1."""
    return cluster.path("pve1", name)


@pytest.fixture
def store(open_store: Opener) -> PmxcfsStore:
    return open_store("pve1")


@pytest.fixture
def open_store(cluster: PmxcfsCluster, name: str) -> Iterator[Opener]:
    """A function that opens the store on a node."""
    with ExitStack() as stores:

        def open_on(node: str, timeout_s: float = MAX_WAIT_S) -> PmxcfsStore:
            return stores.enter_context(closing(PmxcfsStore(cluster.path(node, name), timeout_s)))

        yield open_on


A = TypeVar("A")


def retry_until_answered(call: Callable[[], A | Unavailable]) -> A:
    """Return the first answer other than Unavailable: a very busy machine may need several tries."""
    while isinstance(answer := call(), Unavailable):  # limited by the test's timeout
        time.sleep(0.1)
    return answer


def unavailable_reason(answer: object) -> str:
    assert isinstance(answer, Unavailable), answer
    return answer.reason


# ----------------------------------------------------------------------------------------------- late, and too late


@pytest.mark.thorough
def test_late_transaction_after_another_commit_changes_nothing(cluster: PmxcfsCluster, open_store: Opener) -> None:
    """A transaction is delayed past its deadline, and arrives after another node has committed."""
    slow, other = open_store("pve1", 1.0), open_store("pve2")
    first = commit(other, {"a": 1})
    assert retry_until_answered(lambda: slow.read(("a",)))["a"] == Document(1, first)
    cluster.control(hold="pve1")
    assert "no answer from pmxcfs" in unavailable_reason(slow.transact({"a": first}, {"a": "slow"}))
    assert other.transact({"a": first}, {"a": "other"}) == Committed(first + 1)
    cluster.control(release="pve1")
    time.sleep(0.5)
    assert read_snapshot(other, "") == Snapshot({"a": Document("other", first + 1)}, first + 1)
    assert retry_until_answered(lambda: slow.transact({"a": first}, {"a": "slow"})) == Conflict("a")


@pytest.mark.thorough
def test_late_transaction_without_conflict_is_applied_completely(cluster: PmxcfsCluster, open_store: Opener) -> None:
    slow, other = open_store("pve1", 1.0), open_store("pve2")
    assert retry_until_answered(lambda: slow.read(ALL)) == Snapshot({}, 0)
    cluster.control(hold="pve1")
    unavailable_reason(slow.transact({}, {"a": 1, "b": 2}))
    cluster.control(release="pve1")
    assert becomes_true(lambda: read_snapshot(other, "").revision == 1)
    assert read_snapshot(other, "") == Snapshot({"a": Document(1, 1), "b": Document(2, 1)}, 1)


def test_lost_race_is_a_conflict_if_the_winner_removes_the_unfinished_file(
    cluster: PmxcfsCluster, open_store: Opener
) -> None:
    cluster.control(hold="pve1", call="write")
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(open_store("pve1").transact, {"a": 0}, {"a": os.urandom(1000).hex()})
        cluster.control(await_held="pve1")
        assert open_store("pve2").transact({"a": 0}, {"a": "other"}) == Committed(1)
        cluster.control(release="pve1")
    assert slow.result() == Conflict("a")


def test_checking_and_then_replacing_a_file_is_not_safe(cluster: PmxcfsCluster) -> None:
    """Why the store needs its heads: a delayed replacement overwrites a newer file despite an earlier check."""
    file = cluster.path("pve1", "file")
    replace = (
        f"import os; open({str(file) + '.new'!r}, 'w').write('slow'); os.rename({str(file) + '.new'!r}, {str(file)!r})"
    )
    cluster.control(hold="pve1")
    slow = subprocess.Popen(python_words(replace))
    assert becomes_true(cluster.path("pve2", "file.new").exists)
    cluster.path("pve2", "file").write_text("other")
    cluster.control(release="pve1")
    assert slow.wait() == 0
    assert file.read_text() == "slow"


def test_old_documents_are_removed_unless_a_transaction_may_use_them(path: Path, store: PmxcfsStore) -> None:
    commit(store, {"a": 1})
    for of in ("0.killed", "1.lost", "2.lost", "3.next", "30.later"):
        (path / f"documents.{of}").touch()
    commit(store, {"a": None})
    left = {file.name for file in path.glob("[dh]*.*")}
    (head,) = (file for file in left if file.startswith("head.2."))
    assert left == {head, head.replace("head", "documents"), "documents.3.next", "documents.30.later"}


def test_small_changes_write_no_file(open_store: Opener, path: Path) -> None:
    large = os.urandom(40_000).hex()
    writer, reader = open_store("pve1"), open_store("pve2")
    commit(writer, {"large": large})
    (base,) = path.glob("documents.1.*")
    for revision in range(2, 8):
        assert writer.transact({}, {"small": revision}) == Committed(revision)
        expected = Snapshot({"large": Document(large, 1), "small": Document(revision, revision)}, revision)
        assert read_snapshot(reader, "") == expected
    assert read_snapshot(open_store("pve3"), "") == expected
    assert list(path.glob("documents.*")) == [base]


def test_read_stores_nothing_and_a_small_transaction_one_change(cluster: PmxcfsCluster, store: PmxcfsStore) -> None:
    read_snapshot(store, "")
    version = cluster.read_version()
    read_snapshot(store, "")
    assert cluster.read_version() == version
    commit(store, {"a": 1})
    assert cluster.read_version() == version + 1


# ------------------------------------------------------------------------------------------------- quorum lost


@pytest.mark.thorough
def test_without_quorum_no_read_is_answered_from_memory(cluster: PmxcfsCluster, open_store: Opener, path: Path) -> None:
    store, rest = open_store("pve1", 1.0), open_store("pve2", 1.0)
    first = commit(open_store("pve3"), {"a": 1})
    for each in (store, rest):
        assert retry_until_answered(partial(each.read, ALL)).revision == first
    cluster.control(cut="pve1", wait_s=2.5)
    began_s = time.monotonic()
    for each in (store, rest):
        unavailable_reason(each.read(ALL))
        assert time.monotonic() - began_s < 2 * 1.0 + SLACK_S
    assert becomes_true(lambda: isinstance(rest.transact({"a": first}, {"a": 2}), Committed))
    assert [file.name for file in path.glob("head.1.*")], "pve1 still has the old files"
    for _ in range(2):
        assert "ermi" in unavailable_reason(store.read(ALL))
        unavailable_reason(store.transact({"a": first}, {"a": "wrong"}))
        unavailable_reason(store.transact({}, {}))
    cluster.control(heal="pve1", wait_s=0.5)
    assert becomes_true(lambda: not isinstance(store.read(()), Unavailable))
    assert retry_until_answered(lambda: store.read(ALL))["a"] == Document(2, first + 1)


def test_lost_write_is_not_reported_as_committed(cluster: PmxcfsCluster, open_store: Opener, path: Path) -> None:
    cluster.control(cut_at_rename="pve1")
    unavailable_reason(open_store("pve1").transact({}, {"a": "lost"}))
    assert any(path.glob("head.1.*"))
    assert read_snapshot(open_store("pve2"), "") == Snapshot({}, 0)


def test_lost_write_is_not_confirmed_by_rejoining(
    cluster: PmxcfsCluster, open_store: Opener, path: Path, store: PmxcfsStore
) -> None:
    """The barrier after the write succeeds, but only after the node's files were replaced."""
    cluster.control(cut_at_rename="pve1", wait_s=MAX_WAIT_S)
    with ThreadPoolExecutor() as pool:
        lost = pool.submit(store.transact, {"a": 0}, {"a": "lost"})
        assert becomes_true(lambda: any(path.glob("head.1.*")))
        assert open_store("pve2").transact({"a": 0}, {"a": "other"}) == Committed(1)
        time.sleep(pmxcfs_worker.MIN_REJOIN_S)
        cluster.control(heal="pve1")
    assert "may not have received the write" in unavailable_reason(lost.result())
    assert read_snapshot(store, "")["a"] == Document("other", 1)


def run_after(monkeypatch: pytest.MonkeyPatch, directory: object, step: str, event: Callable[[], object]) -> None:
    """Let an event happen while a worker pauses after its next call of the method ``step``."""
    method = getattr(directory, step)

    def call_and_pause(*args: object) -> object:
        monkeypatch.setattr(directory, step, method)
        result = method(*args)
        event()
        return result

    monkeypatch.setattr(directory, step, call_and_pause)


def test_lost_write_is_not_returned_by_a_read(
    cluster: PmxcfsCluster, open_store: Opener, monkeypatch: pytest.MonkeyPatch, path: Path
) -> None:
    """Another process makes the write after the reader's first barrier. The node rejoins just before the second."""

    def lose_write() -> None:
        cluster.control(cut_at_rename="pve1")
        unavailable_reason(open_store("pve1").transact({}, {"a": "lost"}))
        commit(open_store("pve2"), {"a": "other"})
        time.sleep(pmxcfs_worker.MIN_REJOIN_S)

    with pmxcfs_worker.open_directory(str(path)) as directory:
        run_after(monkeypatch, directory, "pass_barrier", lose_write)
        run_after(monkeypatch, directory, "read_local", lambda: cluster.control(heal="pve1"))
        assert directory.read_latest("0.new")["head"] == directory.read_head()


def test_head_never_refers_to_lost_content(monkeypatch: pytest.MonkeyPatch, path: Path) -> None:
    with pmxcfs_worker.open_directory(str(path)) as directory:
        run_after(monkeypatch, directory, "write", lambda: os.truncate(path / "documents.1.id", 0))
        assert directory.commit("0.new", "1.id", "content") == {"done": False}
        assert directory.read_head() == "0.new"


def test_unconfirmed_head_causes_no_removal(path: Path) -> None:
    (path / "head.0.new").rename(path / "head.1.unconfirmed")
    with pmxcfs_worker.open_directory(str(path)) as directory:
        assert directory.commit("0.new", "1.id", "content") == {"done": False}
    assert (path / "documents.0.new").exists()


# ------------------------------------------------------------------------------------------------ it restarts


@pytest.mark.parametrize("end", [PmxcfsCluster.kill, PmxcfsCluster.stop])
def test_pmxcfs_restarts_while_a_store_is_open(
    cluster: PmxcfsCluster, end: Callable[[PmxcfsCluster, str], None], store: PmxcfsStore
) -> None:
    assert store.transact({}, {"a": 1}) == Committed(1)
    assert becomes_true(lambda: store.has_changed(0, ("a",)))
    end(cluster, "pve1")
    assert cluster.start("pve1")
    assert store.transact({"a": 1}, {"a": 2}) == Committed(2)
    assert becomes_true(lambda: store.has_changed(1, ("a",)))


def skip_recovery(directory: Path) -> None:
    """Move the start of a recovery into the past."""
    os.utime(directory)
    for file in list(directory.glob("recovery.*")):
        file.rename(file.with_name(".".join([*file.name.split(".")[:3], "-1000"])))


def read_after_recovery(store: PmxcfsStore, directory: Path) -> Snapshot:
    store.read(ALL)
    skip_recovery(directory)
    return read_snapshot(store, "")


def test_stopping_and_starting_all_in_order_does_not_fork(
    cluster: PmxcfsCluster, open_store: Opener, name: str
) -> None:
    stores, revisions = {node: open_store(node) for node in NODES}, []
    for step, node in product((cluster.stop, cluster.start), NODES):
        step(node)
        for writer in cluster.servers:
            stores[writer].read(ALL)
            skip_recovery(cluster.path(writer, name))
            if isinstance(answer := stores[writer].transact({}, {"a": writer}), Committed):
                revisions.append(answer.revision)
    assert revisions == [1, 2, 3, 4, 5, 6, 7]


@pytest.mark.parametrize("is_cut_off", [False, True], ids=["stopped", "cut_off"])
def test_lone_process_neither_takes_nor_renews_a_lock(
    *, cluster: PmxcfsCluster, open_store: Opener, is_cut_off: bool, path: Path
) -> None:
    """The others start while the lone node is away, so they would not see the change."""
    lone = open_store("pve3")
    assert lone.transact({}, {"lock": "old"}) == Committed(1)
    cluster.stop("pve1", "pve2")
    version = cluster.read_version("pve3")
    for answer in (lone.transact({"lock": 1}, {"lock": "new"}), lone.read(ALL)):
        assert "pmxcfs is stopped or unreachable on pve1, pve2" in unavailable_reason(answer)
    with pytest.raises(StoreError, match="no majority"):
        PmxcfsStore.create(cluster.path("pve3", "lone"), MAX_WAIT_S)
    assert cluster.read_version("pve3") == version
    if is_cut_off:
        cluster.control(cut="pve3")
    else:
        cluster.stop("pve3")
    cluster.start("pve1", "pve2")
    assert read_after_recovery(open_store("pve1"), path)["lock"] == Document("old", 1)


def test_commit_does_not_count_if_the_others_stop_during_it(cluster: PmxcfsCluster, open_store: Opener) -> None:
    cluster.control(hold="pve3")
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(open_store("pve3").transact, {}, {"a": 1})
        cluster.control(await_held="pve3")
        cluster.stop("pve1", "pve2")
        cluster.control(release="pve3")
    assert "no majority" in unavailable_reason(answer.result())


@pytest.fixture
def witnesses(cluster: PmxcfsCluster, open_store: Opener, path: Path) -> list[PmxcfsStore]:
    """The stores that committed the revisions 1 and 2, before pve3 returned with a higher version and undid both."""
    cluster.stop("pve1", "pve2")
    for _ in range(100):
        os.utime(cluster.mount / "pve3/nodes")
    cluster.stop("pve3")
    cluster.start("pve1", "pve2")
    stores = [open_store("pve1"), open_store("pve2")]
    read_after_recovery(stores[0], path)
    for store, key in zip(stores, "ab", strict=True):
        commit(store, {key: "kept"})
    cluster.start("pve3")
    assert [head.name for head in path.glob("head.*")] == ["head.0.new"]
    return stores


@pytest.mark.parametrize("order", [1, -1])
def test_commits_that_a_returning_node_undoes_are_restored(
    cluster: PmxcfsCluster, open_store: Opener, name: str, witnesses: list[PmxcfsStore], order: int
) -> None:
    stores = [open_store("pve3"), *witnesses[::order]]
    for store in stores:
        assert "has restarted" in unavailable_reason(store.transact({}, {"a": "too early"}))
    skip_recovery(cluster.path("pve3", name))
    for store in stores:
        assert read_snapshot(store, "") == Snapshot({"a": Document("kept", 1), "b": Document("kept", 2)}, 2)
    assert not any(cluster.path("pve3", name).glob("recovery.*"))


def test_process_that_missed_the_recovery_stops_using_the_store(
    cluster: PmxcfsCluster, open_store: Opener, name: str, witnesses: list[PmxcfsStore]
) -> None:
    """The second witness finds a higher revision than its own."""
    other = open_store("pve3")
    read_after_recovery(other, cluster.path("pve3", name))
    for witness, keys in zip([*witnesses, witnesses[0]], ("", "xyz", "ab"), strict=True):
        for key in keys:
            commit(other, {key: "other"})
        with pytest.raises(StoreError, match="has lost confirmed writes"):
            witness.read(ALL)


def test_restarts_one_at_a_time_need_no_recovery(cluster: PmxcfsCluster, store: PmxcfsStore) -> None:
    for node in NODES:
        cluster.stop(node)
        cluster.start(node)
        commit(store, {"a": node})


# ----------------------------------------------------------------------------------------------- it hangs


@pytest.mark.thorough
def test_unanswered_write_is_ended(cluster: PmxcfsCluster, open_store: Opener) -> None:
    store = open_store("pve1", 1.0)
    retry_until_answered(lambda: store.read(ALL))
    cluster.control(hang="pve1")
    assert "no answer from pmxcfs" in unavailable_reason(store.transact({}, {"a": 1}))
    assert becomes_true(lambda: isinstance(store.transact({}, {"a": 2}), Committed))


@pytest.mark.thorough
def test_stopped_pmxcfs_is_unavailable_in_time(cluster: PmxcfsCluster, open_store: Opener) -> None:
    store = open_store("pve1", 1.0)
    commit(open_store("pve2"), {"a": 1})
    assert becomes_true(lambda: store.has_changed(0, ALL))
    cluster.control(stop="pve1")
    for call in (lambda: store.read(ALL), lambda: store.transact({}, {"a": 2}), lambda: store.transact({}, {})):
        with ends_within(1.0 + SLACK_S):
            unavailable_reason(call())
    began_s = time.monotonic()
    for _ in range(20):
        store.has_changed(0, ALL)
    assert time.monotonic() - began_s < SLACK_S, "has_changed must not wait"
    cluster.control(resume="pve1")
    assert becomes_true(lambda: isinstance(store.read(ALL), Snapshot))


@pytest.mark.thorough
def test_store_can_be_closed_while_pmxcfs_is_stopped(cluster: PmxcfsCluster, path: Path) -> None:
    store = PmxcfsStore(path, 0.5)
    store.has_changed(0, ALL)
    cluster.control(stop="pve1")
    unavailable_reason(store.read(ALL))
    with ends_within(5):
        store.close()
    cluster.control(resume="pve1")


@pytest.mark.thorough
def test_threads_wait_for_each_other_within_the_timeout(cluster: PmxcfsCluster, open_store: Opener) -> None:
    store = open_store("pve1", 1.0)
    cluster.control(stop="pve1")

    def time_call_s(_: int) -> float:
        began_s = time.monotonic()
        unavailable_reason(store.read(ALL))
        return time.monotonic() - began_s

    with ThreadPoolExecutor() as pool:
        assert max(pool.map(time_call_s, range(3))) < 1.0 + SLACK_S


# ----------------------------------------------------------------------------------------- what an operator must fix


def required_action(store: PmxcfsStore) -> str:
    with pytest.raises(StoreError) as error:
        retry_until_answered(lambda: store.read(ALL))
    with pytest.raises(StoreError):
        store.transact({}, {"a": 1})
    assert not store.has_changed(0, ALL)
    assert "\n" not in str(error.value)
    return str(error.value)


@pytest.mark.usefixtures("cluster")
def test_nothing_is_written_if_pmxcfs_is_not_mounted(tmp_path: Path) -> None:
    place = tmp_path / "hacore"
    with pytest.raises(StoreError, match="is not on pmxcfs"):
        PmxcfsStore.create(place, MAX_WAIT_S)
    with closing(PmxcfsStore(place, MAX_WAIT_S)) as store:
        assert "start pve-cluster.service if it is not running" in required_action(store)
        place.mkdir()
        assert "is not on pmxcfs, which is not running" in required_action(store)
    assert list(place.iterdir()) == []


@pytest.mark.parametrize("states", [("active", "inactive"), ("inactive", "activating"), ("unclear", "inactive"), ()])
def test_store_is_refused_while_proxmox_ha_runs_here(
    cluster: PmxcfsCluster, open_store: Opener, states: tuple[str, ...], path: Path
) -> None:
    cluster.set_unit_states(*states)
    assert "systemctl disable --now pve-ha-lrm.service pve-ha-crm.service" in required_action(open_store("pve1"))
    assert [file.name for file in path.glob("head.*")] == ["head.0.new"]


def test_store_is_refused_while_proxmox_ha_runs_elsewhere(cluster: PmxcfsCluster, open_store: Opener) -> None:
    (cluster.mount / "pve2" / "ha" / "manager_status").write_text("{}")
    assert "is active (" in required_action(open_store("pve1"))
    cluster.advance_clocks(pmxcfs_worker.MAX_STATUS_AGE_S + 1)
    assert read_snapshot(open_store("pve1"), "").revision == 0


def test_missing_systemctl_is_an_error(open_store: Opener, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    unavailable_reason(open_store("pve1").read(ALL))


def test_too_large_documents_are_refused(store: PmxcfsStore) -> None:
    commit(store, {"a": 1})
    with pytest.raises(StoreError, match="exceed the file size limit of pmxcfs"):
        store.transact({}, {"a": "x" * 1_100_000})
    assert read_snapshot(store, "") == Snapshot({"a": Document(1, 1)}, 1)
    commit(store, {"b": 1})


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (lambda folder: (folder / "head.0.new").rename(folder / "head.1.id.AAAA.0.new"), "are damaged"),
        (lambda folder: (folder / "head.7.other").touch(), "2 heads"),
        (lambda folder: (folder / "head.0.new").unlink(), "0 heads"),
        (lambda folder: (folder / "documents.0.new").unlink(), "documents.0.new is missing"),
        (lambda folder: (folder / "documents.0.new").write_text("{"), "the documents of 0.new in /"),
        (lambda folder: (folder / "documents.0.new").write_text("[]"), "the documents of 0.new in /"),
    ],
)
def test_damaged_store_is_refused_until_it_is_repaired(
    open_store: Opener, tmp_path: Path, spoil: Callable[[Path], object], message: str, path: Path
) -> None:
    spoil(path)
    action = required_action(open_store("pve1"))
    assert message in action
    assert "hacore cluster repair" in action
    assert PmxcfsStore.repair(path, tmp_path / "copy.zip", MAX_WAIT_S) == 0
    assert read_after_recovery(open_store("pve1"), path) == Snapshot({}, 0)


def test_repair_keeps_the_newest_head_and_a_copy_of_the_others(
    cluster: PmxcfsCluster, open_store: Opener, tmp_path: Path, path: Path, store: PmxcfsStore
) -> None:
    """A backup is copied over the directory. The command leaves an intact store alone, and needs all nodes."""
    (tmp_path / "hacore.toml").write_text(f'node = "pve1"\n[store]\nengine = "pmxcfs"\npath = "{path}"\n')
    operator = make_operator(tmp_path)
    backup = {file.name: file.read_text() for file in path.glob("*.0.new")}
    assert store.transact({}, {"lock": "taken"}) == Committed(1)
    assert not operator.repair_store().changed
    for file, text in backup.items():
        (path / file).write_text(text)
    cluster.stop("pve3")
    with pytest.raises(CommandError, match="--off pve3"):
        operator.repair_store()
    assert cluster.start("pve3")
    assert operator.repair_store().changed
    assert read_after_recovery(open_store("pve1"), path)["lock"] == Document("taken", 1)
    with ZipFile(next(tmp_path.rglob("damaged-*.zip"))) as copy:
        assert "head.0.new" in copy.namelist()


def test_running_process_restores_what_a_repair_cannot_find(open_store: Opener, tmp_path: Path, path: Path) -> None:
    """The lock was only in the name of the lost head. No other process may see it free."""
    owner, other = open_store("pve2"), open_store("pve1")
    assert owner.transact({}, {"lock": "taken"}) == Committed(1)
    os.utime(path)
    next(path.glob("head.*")).unlink()
    assert PmxcfsStore.repair(path, tmp_path / "copy.zip", MAX_WAIT_S) == 0
    assert "wait" in unavailable_reason(other.transact({"lock": 0}, {"lock": "stolen"}))
    owner.read(ALL)
    assert read_after_recovery(other, path)["lock"] == Document("taken", 1)


def test_concurrent_creates_make_one_store(cluster: PmxcfsCluster) -> None:
    paths = [cluster.path(node, "made") for node in ("pve1", "pve2", "pve3")]
    with ThreadPoolExecutor() as pool:
        list(pool.map(PmxcfsStore.create, paths, repeat(MAX_WAIT_S)))
    expected = ["barrier", "documents.0.new", "head.0.new", "history"]
    expected += [f"member.{node}.{server.pid}" for node, server in cluster.servers.items()]
    assert becomes_true(lambda: {file.name for file in paths[0].iterdir()} == set(expected))
    with closing(PmxcfsStore(paths[0], MAX_WAIT_S)) as store:
        commit(store, {"a": 1})
        PmxcfsStore.create(paths[1], MAX_WAIT_S)
        assert read_snapshot(store, "").revision == 1


# ------------------------------------------------------------------------------------------------------- changed


def test_forgotten_removals_count_as_changed(store: PmxcfsStore) -> None:
    passing = {f"passing/{number}": 1 for number in range(REMOVALS_KEPT + 1)}
    commit(store, {"kept": 1, **passing})
    half = dict.fromkeys(list(passing)[:2])
    commit(store, half)
    commit(store, {key: None for key in passing if key not in half})
    assert becomes_true(lambda: store.has_changed(2, ("passing/",)))
    assert not store.has_changed(2, ("kept",))
    assert store.has_changed(1, ("kept",)), "unknown counts as changed"


def test_killed_watch_worker_is_replaced(monkeypatch: pytest.MonkeyPatch, store: PmxcfsStore) -> None:
    monkeypatch.setattr(pmxcfs, "RESTART_DELAY_S", 0.1)
    commit(store, {"a": 1})
    assert becomes_true(lambda: store.has_changed(0, ("a",)))
    assert store._watch._worker
    process = store._watch._worker.process
    process.kill()
    process.wait()
    commit(store, {"b": 1})
    assert becomes_true(lambda: store.has_changed(1, ("b",)))
