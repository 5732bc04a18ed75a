"""Declared memory limits placement, and priorities decide which service gets the room."""

from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.load_figures import Capacity
from hacore.core.documents.manager_status import Disarm, ServiceRecord, status_of
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.errors import InvalidInputError
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import assign_first_nodes, plan, with_documents
from hacore.core.manager.queries import find_shortages
from hacore.services.registry import describe_service
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import (
    NODES,
    ClusterState,
    apply_decision,
    event_fields,
    only_event,
)

GIB = 1 << 30


class SizedCluster(ClusterState):
    """Three nodes of 64 GiB. Each has a service that leaves the given number of GiB free."""

    def __init__(self, *free_gib: int) -> None:
        super().__init__()
        self.static.nodes.update(dict.fromkeys(NODES, Capacity(16, 64 * GIB)))
        for node, free in zip(NODES, free_gib, strict=True):
            if free != 64:
                self.add_sized(f"vm:{node[1]}00", 64 - free, rebalance=False, node=node)

    def add_sized(self, sid: str, gib: int, record: str = "started", node: str = "n1", **options: Any) -> None:
        added = ServiceRecord(record, node, f"of {sid}", running=record == "started")
        self.add_service(sid, added, Resource(node, memory=f"{gib}G", **options))

    def prefer(self, sid: str, node: str) -> None:
        self.rules["home"] = NodeAffinity([sid], {node: 1})

    def keep_together(self, *sids: str) -> None:
        self.rules["near"] = ResourceAffinity([*sids], "positive")

    def drain(self, node: str) -> None:
        self.status.nodes[node] = "maintenance"
        self.set_mode(node, "maintenance")
        self.status.maintenance = [node]

    def find(self, *sids: str) -> str:
        """Return state, node and target of these services after the master's decision."""
        records = self.decide_status().services
        return ", ".join(f"{records[sid].state} {records[sid].node} {records[sid].target}".strip() for sid in sids)

    def shortages(self) -> dict[str, str]:
        return find_shortages(self.apply())


def with_service(state: str, *free_gib: int) -> SizedCluster:
    """Return a cluster in which proc:a, of 16 GiB, is in this state on n1."""
    cluster = SizedCluster(*free_gib)
    cluster.add_sized("proc:a", 16, state)
    return cluster


@pytest.mark.parametrize(("text", "size"), [("48G", 48 * GIB), ("1.5 GiB", 3 << 29), ("512mb", 1 << 29), ("0", 0)])
def test_memory_has_binary_units(text: str, size: int) -> None:
    assert parse_memory(text) == size


@pytest.mark.parametrize("text", ["4096", "-1G", "G", "1e9K", "infT", "4G\n", "9" * 400 + "K"])
def test_memory_without_a_clear_meaning_is_refused(text: str) -> None:
    with pytest.raises(InvalidInputError, match="such as 48G"):
        parse_memory(text)


# -------------------------------------------------------------------------------------------------------- recovery


@pytest.mark.parametrize("scheduler", ["basic", "static"])
def test_recovery_uses_only_a_node_with_room(scheduler: str) -> None:
    cluster = SizedCluster(64, 15, 16)
    cluster.settings.scheduler = scheduler
    cluster.prefer("proc:a", "n2")
    cluster.add_sized("proc:a", 16)
    cluster.fence("n1")
    assert cluster.find("proc:a") == "started n3"
    cluster.settings.memory_ratio = 0.99
    assert cluster.find("proc:a") == "recovery n1"
    assert cluster.shortages() == {"proc:a": "it needs 16G of memory, but only 15.36G is free on n3"}


def test_unknown_sizes_and_stopped_services_are_not_limited() -> None:
    cluster = SizedCluster(64, -8, -8)
    cluster.add_sized("proc:unsized", 0)
    cluster.add_sized("proc:off", 16, "stopped", state="stopped")
    cluster.add_sized("proc:sized", 16)
    cluster.fence("n1")
    assert cluster.find("proc:unsized", "proc:off", "proc:sized") == "started n3, request_stop n2, recovery n1"
    del cluster.static.nodes["n3"]
    assert cluster.find("proc:sized") == "started n3"


@pytest.mark.parametrize("state", ["stopped", "recovery"])
def test_stopped_service_occupies_nothing(state: str) -> None:
    cluster = SizedCluster(64, 16, 0)
    cluster.prefer("proc:off", "n2")
    cluster.add_sized("proc:off", 32, state, state="stopped", node="n2" if state == "stopped" else "n1")
    cluster.add_sized("proc:on", 16)
    cluster.fence("n1")
    assert cluster.find("proc:on") == "started n2"


def test_stopped_guest_occupies_nothing_while_it_is_new_on_its_next_node() -> None:
    cluster = SizedCluster(64, 16, 0)
    cluster.prefer("vm:101", "n2")
    cluster.add_sized("vm:101", 32, "recovery", state="stopped", priority=1)
    cluster.add_sized("vm:102", 16)
    cluster.fence("n1")
    assert cluster.find("vm:101", "vm:102") == "new n2, new n2"


def test_higher_priority_is_recovered_first_and_then_larger_services() -> None:
    cluster = SizedCluster(64, 20, 0)
    for sid, gib, priority in ("proc:a", 4, 0), ("proc:b", 8, 0), ("proc:c", 12, 1), ("proc:d", 32, 2):
        cluster.add_sized(sid, gib, priority=priority)
    cluster.fence("n1")
    assert cluster.find("proc:a", "proc:b", "proc:c", "proc:d") == "recovery n1, started n2, started n2, recovery n1"


def test_room_is_kept_for_a_service_of_higher_priority_whose_node_is_fenced_later() -> None:
    cluster = SizedCluster(64, 64, 24)
    cluster.add_sized("proc:low", 16)
    cluster.add_sized("proc:tiny", 8)
    cluster.add_sized("proc:high", 16, priority=1, node="n2")
    cluster.fence("n1")
    cluster.lose_nodes("n2")
    assert cluster.find("proc:low", "proc:tiny", "proc:high") == "recovery n1, started n3, fence n2"
    assert cluster.shortages()["proc:low"].endswith("because services of higher priority come first")


def test_no_room_is_kept_for_a_service_that_may_not_return_to_its_node() -> None:
    cluster = SizedCluster(16, 0, 0)
    cluster.rules["pin"] = NodeAffinity(["proc:high"], {"n2": 1}, strict=True)
    cluster.add_sized("proc:high", 12, "recovery", priority=9)
    cluster.add_sized("proc:low", 12, "recovery")
    assert cluster.find("proc:high", "proc:low") == "recovery n1, started n1"


def test_no_room_is_kept_for_a_new_service_that_waits_for_its_lost_node() -> None:
    cluster = SizedCluster(64, 16, 0)
    cluster.add_sized("proc:high", 12, "new", priority=9)
    cluster.add_sized("proc:low", 12)
    cluster.fence("n1")
    assert cluster.find("proc:high", "proc:low") == "new n1, started n2"


def test_companions_must_fit_together() -> None:
    cluster = SizedCluster(64, 16, 24)
    cluster.keep_together("proc:a", "proc:c")
    for sid in "proc:a", "proc:b", "proc:c":
        cluster.add_sized(sid, 12)
    cluster.fence("n1")
    assert cluster.find("proc:a", "proc:b", "proc:c") == "started n3, started n2, started n3"
    cluster.resources["proc:c"].memory = "13G"
    assert cluster.shortages().keys() == {"proc:a", "proc:c"}


def test_running_companion_follows_to_a_node_with_room_for_both() -> None:
    cluster = SizedCluster(64, 8, 64)
    cluster.keep_together("proc:a", "vm:200")
    cluster.resources["vm:200"].memory, cluster.static.nodes["n3"] = "56G", Capacity(16, 128 * GIB)
    cluster.add_sized("proc:a", 12)
    cluster.fence("n1")
    assert cluster.find("proc:a", "vm:200") == "started n3, migrate n2 n3"
    cluster.static.nodes["n3"] = Capacity(16, 64 * GIB)
    assert cluster.find("proc:a", "vm:200") == "recovery n1, started n2"


# ----------------------------------------------------------------------------------------------------------- moves


def test_nothing_leaves_an_overcommitted_node_or_makes_way_for_a_higher_priority() -> None:
    cluster = SizedCluster(-8, 16, 16)
    cluster.prefer("proc:a", "n1")
    cluster.add_sized("proc:a", 8)
    cluster.add_sized("proc:high", 32, "stopped", priority=9, node="n2")
    assert cluster.find("proc:a", "vm:200", "proc:high") == "started n1, started n2, request_start n2"


def test_drain_moves_what_fits() -> None:
    cluster = with_service("started", 64, 16, 8)
    cluster.add_sized("proc:b", 16, priority=1)
    cluster.drain("n1")
    assert cluster.find("proc:a", "proc:b") == "started n1, relocate n1 n2"
    assert cluster.shortages().keys() == {"proc:a"}


@pytest.mark.parametrize(
    "record",
    [
        ServiceRecord("migrate", "n2", "1", "n3"),
        ServiceRecord("migrate", "n3", "1", "n2"),
        ServiceRecord("new", "n2", "1", arrived=True),
        ServiceRecord("request_stop", "n2", "1"),
        ServiceRecord("error", "n2", "1"),
    ],
    ids=lambda record: record.state,
)
def test_service_occupies_memory_wherever_it_may_run(record: ServiceRecord) -> None:
    cluster = SizedCluster(64, 16, 0)
    cluster.add_service("vm:101", record, Resource(record.node, memory="1G"))
    cluster.add_sized("proc:a", 16)
    cluster.drain("n1")
    assert cluster.find("proc:a") == "started n1"


def test_failed_start_moves_only_to_a_node_with_room() -> None:
    cluster = with_service("started", 64, 8, 16)
    cluster.answer("failed", "of proc:a")
    assert cluster.find("proc:a") == "relocate n1 n3"


def test_second_move_of_a_round_is_refused_if_only_one_fits() -> None:
    cluster = SizedCluster(64, 24, 64)
    for sid in "proc:a", "proc:b":
        cluster.add_sized(sid, 16)
        cluster.add_command(f"relocate {sid} n2")
    assert cluster.find("proc:a", "proc:b") == "relocate n1 n2, started n1"
    reason = only_event(cluster.decide(), "command_refused")["reason"]
    assert reason == "it needs 16G of memory, but only 8G is free on n2; stop or move another service first"


def test_failback_waits_for_room_also_with_a_cache() -> None:
    cluster, cache = SizedCluster(8, 64, 64), DecisionCache()
    cluster.prefer("proc:a", "n1")
    cluster.add_sized("proc:a", 16, node="n2")
    cluster.resources["vm:100"].state, cluster.status.services["vm:100"].state = "stopped", "request_stop"
    snapshot = cluster.snapshot()
    assert not cluster.decide(snapshot, cache).writes
    stopped = make_lrm_status("vm:100", "of vm:100", mode="active", result="success")
    snapshot = with_documents(snapshot, {"lrm/n1": dump(stopped)})
    written = apply_decision(snapshot, cluster.decide(snapshot, cache))
    assert status_of(written).services["proc:a"].target == "n1"


@pytest.mark.parametrize(("options", "target"), [({}, "n2"), ({"rebalance": False}, ""), ({"gib": 17}, "")])
def test_rebalancing_needs_room_and_consent(options: dict[str, Any], target: str) -> None:
    cluster = SizedCluster(32, 64, 0)
    cluster.static.nodes["n2"] = Capacity(64, 16 * GIB)
    cluster.settings.scheduler, cluster.settings.rebalance = "static", True
    cluster.settings.rebalance_hold_rounds = 0
    cluster.add_sized("proc:a", **{"gib": 16, "cpus": 16} | options)
    assert "".join(fields["target"] for fields in event_fields(cluster.decide(), "rebalance")) == target


# ---------------------------------------------------------------------------------------------------------- starts


@pytest.mark.parametrize(
    ("free_gib", "expected"),
    [((16, 64, 64), "started n1"), ((8, 8, 16), "request_start_balance n1 n3"), ((8, 8, 8), "request_start n1")],
)
def test_stopped_service_starts_where_it_fits(free_gib: tuple[int, ...], expected: str) -> None:
    cluster = with_service("stopped", *free_gib)
    assert cluster.find("proc:a") == expected


def test_start_does_not_use_the_room_of_a_drained_node() -> None:
    cluster = with_service("request_start", 64, 8, 8)
    cluster.drain("n1")
    assert cluster.find("proc:a") == "request_start n1"
    cluster.resources["proc:a"].memory = "8G"
    assert cluster.find("proc:a") == "relocate n1 n2"


def test_waiting_start_leaves_a_lost_node() -> None:
    cluster = with_service("request_start", 8, 8, 8)
    cluster.lose_nodes("n1")
    assert cluster.find("proc:a") == "fence n1"


def test_waiting_start_can_be_stopped_and_is_not_frozen() -> None:
    cluster = with_service("request_start", 8, 8, 8)
    cluster.add_command("stop proc:a 5")
    assert cluster.find("proc:a") == "request_stop n1"
    cluster.status.disarm = Disarm("freeze", "disarming")
    assert cluster.find("proc:a") == "request_start n1"


@pytest.mark.parametrize(("is_running", "expected"), [(True, "started n1"), (False, "request_stop n1")])
def test_new_service_on_a_full_node_is_started_only_if_it_runs_already(is_running: bool, expected: str) -> None:
    cluster = SizedCluster(8, 8, 8)
    cluster.add("proc:a", "new", resource=Resource("n1", memory="16G"))
    cluster.put_report("proc:a", result="success", is_not_running=not is_running)
    assert cluster.find("proc:a") == expected


def test_first_nodes_have_room() -> None:
    cluster = SizedCluster(8, 16, 32)
    cluster.add_sized("proc:off", 32, "stopped", state="stopped", node="n3")
    added = {"proc:a": Resource("", memory="16G"), "proc:b": Resource("", memory="32G")}
    placed = assign_first_nodes(cluster.snapshot(), cluster.resources | added)
    assert [placed[sid].node for sid in added] == ["n2", "n3"]


@given(
    st.lists(st.tuples(st.sampled_from(NODES), st.integers(1, 64), st.integers(0, 2)), min_size=2, max_size=8),
    st.sets(st.sampled_from(NODES), max_size=2),
    st.booleans(),
)
def test_no_node_is_exceeded_and_nothing_waits_that_fits(
    services: list[tuple[str, int, int]], failed: set[str], has_companions: bool
) -> None:
    """Services are added on any nodes. Then nodes fail."""
    cluster = SizedCluster(64, 64, 64)
    gib = {f"proc:s{number}": size for number, (_, size, _) in enumerate(services)}
    for sid, (node, size, priority) in zip(gib, services, strict=True):
        cluster.resources[sid] = Resource(node, memory=f"{size}G", priority=priority)
    if has_companions:
        cluster.keep_together("proc:s0", "proc:s1")
    start = with_documents(cluster.snapshot(), {RESOURCES: {}})
    added = plan(
        start, lambda seen: with_documents(seen, {RESOURCES: dump(cluster.resources)}), describe=describe_service
    )
    after = plan(cluster.snapshot(), lambda seen: seen, failed, describe=describe_service)
    for result, online in (added, {*NODES}), (after, {*NODES} - failed):
        used = Counter[str]()
        for sid in gib.keys() - result.shortages.keys():
            used[result.nodes[sid]] += gib[sid]
        assert result.converged
        assert used.keys() <= online
        assert max(used.values(), default=0) <= 64
        alone = result.shortages.keys() - {"proc:s0", "proc:s1"} if has_companions else result.shortages
        assert all(gib[sid] + used[node] > 64 for sid in alone for node in online)
