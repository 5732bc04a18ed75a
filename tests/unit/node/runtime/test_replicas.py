"""The replica table on a real store: starts, claims and checks, with other nodes and faults between their steps."""

import sys
from collections.abc import Callable, Mapping
from typing import Any

import pytest

from hacore.core.daemons import replica_runs
from hacore.core.daemons.replica_runs import InspectReplica, ReplicaRun
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.replica_records import ReplicaReport, record_key
from hacore.core.errors import RefusedError, StoreError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Unavailable
from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables.replica_table import FOR_CLAIM, FOR_START
from hacore.node.runtime.replica_claims import claim, run_on_store
from tests.support.processes import read_output
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster

__all__ = ["cluster"]

NAME, A, B = "mirror:r0", "node1", "node2"
KEY, BOTH = record_key(NAME), [A, B]
ONLY_A = {"current": [A]}


def view(*, primary: bool = True, own: bool = True, peer: bool = True) -> ReplicaReport:
    return ReplicaReport(NAME, (A, B), primary, "connected" if peer else "disconnected", own, peer)


def record(cluster: FakeCluster, current: list[str] | None) -> None:
    cluster.put(KEY, current and {"current": current})


def assign(cluster: FakeCluster, state: str, node: str, **more: JSON) -> None:
    services = {"group:db": {"state": state, "node": node, "request_id": "1"}}
    cluster.put(STATUS, {"services": services, "replicas": {"group:db": [NAME]}, **more})


def run(cluster: FakeCluster, node: str, purpose: Fact) -> str:
    one = ReplicaRun(node, NAME, purpose, None)
    run_on_store(one.run(), cluster.store, {})
    return one.state


def check(cluster: FakeCluster, node: str, inspect: Callable[[], ReplicaReport | None]) -> str:
    return run_on_store(replica_runs.check(node, NAME), cluster.store, {InspectReplica: lambda _: inspect()}).state


@pytest.mark.parametrize(("current", "state"), [(None, "done"), (BOTH, "done"), ([A], "done"), ([B], "refused")])
def test_only_a_current_node_starts_or_claims(cluster: FakeCluster, current: list[str] | None, state: str) -> None:
    record(cluster, current)
    before = cluster.snapshot()
    assert (run(cluster, A, FOR_START), cluster.snapshot()) == (state, before)
    assert run(cluster, A, FOR_CLAIM) == state
    assert cluster.value(KEY) == {"current": [A] if state == "done" else [B]}


@pytest.mark.parametrize(
    ("current", "seen", "recorded"),
    [
        (None, view(primary=False), BOTH),
        ([A], view(), BOTH),
        ([A], view(primary=False), BOTH),
        (BOTH, view(peer=False), [A]),
        (BOTH, view(own=False), [B]),
        (BOTH, view(primary=False, own=False), [B]),
        ([A], view(own=False), [B]),
        ([A, "former"], view(), BOTH),
    ],
)
def test_check_records_the_disks(
    cluster: FakeCluster, current: list[str] | None, seen: ReplicaReport, recorded: list[str]
) -> None:
    record(cluster, current)
    assert (check(cluster, A, lambda: seen), cluster.value(KEY)) == ("done", {"current": recorded})


@pytest.mark.parametrize(
    ("current", "seen"),
    [
        (BOTH, view()),
        ([A], view(peer=False)),
        (BOTH, view(primary=False, peer=False)),
        (BOTH, view(own=False, peer=False)),
        (None, None),
        ([A], view(primary=False, own=False)),  # it has booted without its disk, so the peer may lag unnoticed
        ([B], view(primary=False)),  # a secondary that has not noticed the loss of its link
        ([B], view()),
    ],
)
def test_check_writes_nothing(cluster: FakeCluster, current: list[str] | None, seen: ReplicaReport | None) -> None:
    record(cluster, current)
    before = cluster.snapshot()
    check(cluster, A, lambda: seen)
    assert cluster.snapshot() == before


def test_view_from_before_a_repeated_claim_has_no_effect(cluster: FakeCluster) -> None:
    def lose_link_after_inspection() -> ReplicaReport:
        assert run(cluster, A, FOR_CLAIM) == "done"
        return view()

    record(cluster, [A])
    assert (check(cluster, A, lose_link_after_inspection), cluster.value(KEY)) == ("again", ONLY_A)


@pytest.mark.parametrize("value", [{"current": []}, {"current": A}, {}, "text"])
def test_damaged_record_allows_nothing(cluster: FakeCluster, value: JSON) -> None:
    cluster.put(KEY, value)
    assert [run(cluster, A, FOR_START), run(cluster, A, FOR_CLAIM), check(cluster, A, view)] == ["again"] * 3
    assert cluster.value(KEY) == value


@pytest.mark.parametrize("restored", [None, BOTH, [B]])
def test_restored_record_is_corrected_once_the_replicas_are_connected(
    cluster: FakeCluster, restored: list[str] | None
) -> None:
    record(cluster, restored)  # in truth, only A has all writes
    check(cluster, B, lambda: view(primary=False, own=False))
    if restored != [B]:  # otherwise B's device refuses the promotion until the end of the resynchronisation
        assert (run(cluster, A, FOR_START), run(cluster, B, FOR_START)) == ("done", "refused")
    check(cluster, A if restored != [B] else B, lambda: view(primary=False))
    assert cluster.value(KEY) == {"current": BOTH}


@pytest.mark.parametrize(
    ("state", "node", "more", "result"),
    [
        ("started", A, {}, "done"),
        ("freeze", A, {}, "done"),
        ("stopped", B, {}, "done"),
        ("new", B, {}, "done"),
        ("freeze", B, {"disarm": {"mode": "ignore", "state": "disarmed"}}, "done"),
        ("started", B, {"nodes": "damaged"}, "done"),
        ("started", B, {}, "refused"),
        ("fence", A, {}, "refused"),
        ("recovery", B, {}, "refused"),
    ],
)
def test_claim_spares_the_replica_that_the_service_needs(
    cluster: FakeCluster, state: str, node: str, more: dict[str, JSON], result: str
) -> None:
    assign(cluster, state, node, **more)
    assert run(cluster, A, FOR_CLAIM) == result


@pytest.mark.parametrize("rival", [lambda it: record(it, [B]), lambda it: assign(it, "started", B)])
def test_late_claim_is_refused(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, rival: Callable[[FakeCluster], None]
) -> None:
    def arrive_late(checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        del cluster.store.transact
        rival(cluster)
        return cluster.store.transact(checks, writes)

    monkeypatch.setattr(replica_runs, "RETRY_S", 0.0)
    vars(cluster.store)["transact"] = arrive_late
    with pytest.raises(RefusedError, match=B):
        claim(cluster.store, A, NAME, print)
    assert cluster.value(KEY) != ONLY_A


def test_claim_waits_until_the_store_confirms_it(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_once(method: str, fail: Callable[..., object]) -> None:
        def call(*arguments: Any) -> object:
            delattr(cluster.store, method)
            return fail(*arguments)

        setattr(cluster.store, method, call)

    def refuse(*_: object) -> None:
        raise StoreError("no space")

    monkeypatch.setattr(replica_runs, "RETRY_S", 0.0)
    fail_once("read", refuse)
    fail_once("transact", lambda *_: Unavailable("timed out"))
    reasons: list[str] = []
    claim(cluster.store, A, NAME, reasons.append)
    assert [reason.rpartition(": ")[2] for reason in reasons] == ["no space", "timed out"]
    assert cluster.value(KEY) == ONLY_A


def test_claim_imports_neither_drivers_of_services_nor_the_manager(cluster: FakeCluster) -> None:
    words = ["-C", str(cluster.directory), "node", "claim", NAME, "--node", A]
    script = f"import sys, hacore.admin.cli; hacore.admin.cli.main({words}, standalone_mode=False); print(*sys.modules)"
    loaded = read_output(sys.executable, "-c", script).split()
    assert cluster.value(KEY) == ONLY_A
    assert not {"hacore.services", "hacore.core.manager", "hacore.admin.api", "hacore.node.trace"} & {*loaded}
