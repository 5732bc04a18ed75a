"""Many clients on three real members under random faults: committed transactions are kept, refused ones not applied.

Each transaction adds one to a counter and creates a document, on condition that both are unchanged since they were
read. So the documents show afterwards which transactions were applied, and the counter whether any was applied twice.
"""

import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest

from hacore.core.protocol.store_requests import Committed, Conflict, Unavailable
from hacore.node.stores import etcd
from hacore.node.stores.etcd_gateway import Gateway
from tests.support.etcd.cluster import EtcdCluster, list_others, read_snapshot
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.slow]

CLIENTS = 4
FAULT_DURATION_S = 45.0


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with closing(EtcdCluster(tmp_path_factory.mktemp("history"))) as three:
        three.settle()
        yield three


class History:
    """The answer to each transaction, and how new each read had to be."""

    def __init__(self) -> None:
        self.committed: set[str] = set()
        self.refused: set[str] = set()
        self.unknown: set[str] = set()
        self.newest = 0
        self.violations: list[str] = []
        self.reads = 0
        self.began_s = time.monotonic()

    def record(self, name: str, answer: Committed | Conflict | Unavailable) -> None:
        if isinstance(answer, Committed):
            self.newest = max(self.newest, answer.revision)
            self.committed.add(name)
        else:
            (self.refused if isinstance(answer, Conflict) else self.unknown).add(name)


def run_client(
    cluster: EtcdCluster, number: int, history: History, lock: threading.Lock, stop: threading.Event
) -> None:
    order = [(number + step) % 3 for step in range(3)]
    with closing(cluster.store(*order, timeout_s=0.5)) as store:
        for turn in range(10**6):
            if stop.is_set():
                return
            with lock:
                newest = history.newest
            seen = store.read(("count",))
            if isinstance(seen, Unavailable):
                continue
            with lock:
                history.reads += 1
                if seen.revision < newest:
                    history.violations.append(f"a read at {seen.revision}, after a commit at {newest} was known")
            name = f"done/{history.began_s}/{number}/{turn}"
            checks = {"count": seen["count"].revision, name: 0}
            answer = store.transact(checks, {"count": (seen["count"].value or 0) + 1, name: 1})
            with lock:
                history.record(name, answer)


def inject_fault(cluster: EtcdCluster, rng: random.Random) -> None:
    """Inject another fault, or end all of them."""
    number = rng.randrange(3)
    member, others = cluster.members[number], list_others(number)
    cluster.net.heal()
    match rng.choice(["part", "deafen", "mute", "pause", "kill", "none"]):
        case "part":
            cluster.net.isolate(number)
        case "deafen":
            cluster.net.drop(number, others)
        case "mute":
            for other in others:
                cluster.net.drop(other, [number])
        case "pause":
            member.pause()
            time.sleep(rng.uniform(0.1, 3.0))
            member.resume()
        case "kill":
            member.kill()
            time.sleep(rng.uniform(0.1, 2.0))
            member.start()


def run_clients(cluster: EtcdCluster, seed: int) -> History:
    """Run the clients, and return their history with all violations."""
    history, lock, over = History(), threading.Lock(), threading.Event()
    work = [
        threading.Thread(target=run_client, args=(cluster, number, history, lock, over)) for number in range(CLIENTS)
    ]
    for each in work:
        each.start()
    chance, until_s = random.Random(seed), time.monotonic() + FAULT_DURATION_S
    while time.monotonic() < until_s:
        time.sleep(chance.uniform(0.5, 2.0))
        inject_fault(cluster, chance)
    over.set()
    for each in work:
        each.join()
    cluster.settle()
    time.sleep(1.0)  # for transactions that are still in progress
    with closing(cluster.store(0, 1, 2, timeout_s=5.0)) as store:
        found = read_snapshot(store)
    done = {key for key in found.documents if key.startswith(f"done/{history.began_s}/")}
    history.violations += [f"{name} was confirmed, and is not there" for name in history.committed - done]
    history.violations += [f"{name} was refused, but is in the store" for name in history.refused & done]
    everything = sum(key.startswith("done/") for key in found.documents)
    if found["count"].value != everything:
        history.violations.append(f"{everything} have happened, and {found['count'].value} were counted")
    print(f"{len(history.committed)} committed, {len(history.refused)} refused, {history.reads} reads;", end=" ")
    print(f"of {len(history.unknown)} without an answer {len(history.unknown & done)} have happened")
    return history


@pytest.mark.search
def test_committed_transactions_are_kept_and_refused_ones_are_not_applied(cluster: EtcdCluster) -> None:
    history = run_clients(cluster, 1)
    assert history.violations == []
    assert len(history.committed) > 100
    assert len(history.refused) > 10
    assert len(history.unknown) > 2, "too few faults"


def resend_lost_transactions(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sends a transaction again if its answer is lost, which is wrong."""
    call = Gateway.call
    monkeypatch.setattr(Gateway, "call", lambda self, path, message, **_: call(self, path, message, idempotent=True))


def allow_stale_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes reads serializable, which may return old data."""
    plain = etcd._range_request
    monkeypatch.setattr(etcd, "_range_request", lambda key, **more: plain(key, serializable=True, **more))


@pytest.mark.timeout(600)
@pytest.mark.parametrize("spoil", [resend_lost_transactions, allow_stale_reads])
def test_faulty_stores_are_detected(
    cluster: EtcdCluster, monkeypatch: pytest.MonkeyPatch, spoil: Callable[[pytest.MonkeyPatch], None]
) -> None:
    spoil(monkeypatch)
    assert any(run_clients(cluster, seed).violations for seed in range(5))
