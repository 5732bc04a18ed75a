"""Which devices a CRM asks about a late node, and which answers make that node count as off."""

from __future__ import annotations

import pytest

from hacore.core.daemons.power_watch import PowerWatch
from hacore.core.documents.schema import STATUS, FenceDevice, Status, dump
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import DEPARTED, MANAGER_LOCK_KEY, ChangeTracker, Lock, agent_lock_key, heartbeat_key
from hacore.core.protocol.requests import (
    JSON,
    CollectPowerReports,
    Document,
    EmitEvent,
    Handlers,
    PowerReport,
    QueryPower,
    Snapshot,
    run_requests,
)

TIMING = Timing(outage_s=8)
NODES = ("n1", "n2", "n3", "n4", "n5")
BMC, OTHER_BMC = (FenceDevice("fence_ipmilan", {"ip": ip}) for ip in "ab")
OUTLET = FenceDevice("fence_apc_snmp")


class WatchBench:
    """The watch of ``node``. n1 is master, each node has these levels, and all have renewed their locks at 100 s."""

    def __init__(self, *levels: list[FenceDevice], node: str = "n1") -> None:
        self.tracker = ChangeTracker()
        self.watch = PowerWatch(node, TIMING, self.tracker)
        self.fencing = {node: [*levels] for node in NODES}
        self.documents: dict[str, Document] = {}
        self.queries: list[QueryPower] = []
        self.reports: list[PowerReport] = []
        self.read(100)

    def put(self, key: str, value: JSON) -> None:
        revision = max((document.revision for document in self.documents.values()), default=0)
        self.documents[key] = Document(value, revision + 1)

    def read(self, now_s: float, *silent: str) -> frozenset[str]:
        """Read after a renewal of all other nodes, and return the nodes that are off."""
        for node in sorted({*NODES} - {*silent}):
            self.put(agent_lock_key(node), Lock(node).to_document())
            self.put(heartbeat_key(node), {})
        if "n1" not in silent:
            self.put(MANAGER_LOCK_KEY, Lock("n1").to_document())
        reports, self.reports = self.reports, []
        handlers: Handlers = {
            QueryPower: self.queries.append,
            CollectPowerReports: lambda _: reports,
            EmitEvent: lambda _: None,
        }
        snapshot = Snapshot(dict(self.documents), 0)
        run_requests(self.watch.collect_reports(), handlers)
        self.tracker.observe(snapshot, self.documents, now_s)
        run_requests(self.watch.query_late_nodes(snapshot, self.fencing, NODES, now_s), handlers)
        return self.watch.find_off(snapshot, now_s)

    def answer(self, now_s: float, *states: str, was_on: bool = True) -> None:
        self.reports.append(PowerReport(self.queries[-1].target, states, (was_on,) * len(states), now_s))

    def list_targets(self) -> list[str]:
        return [query.target for query in self.queries]


@pytest.mark.parametrize(
    ("states", "was_on", "is_off"),
    [
        (("off", "off"), True, True),
        (("off", "off"), False, False),
        (("off", "on"), True, False),
        (("off", ""), True, False),
    ],
)
def test_all_devices_of_the_level_must_give_a_credible_off(states: tuple[str, ...], was_on: bool, is_off: bool) -> None:
    bench = WatchBench([BMC, OTHER_BMC])
    assert not bench.read(102.5, "n2")
    bench.answer(102.7, *states, was_on=was_on)
    assert ("n2" in bench.read(102.8, "n2")) == is_off


@pytest.mark.parametrize("level", [[OUTLET], [BMC, OUTLET]])
def test_level_that_covers_no_crash_is_not_asked(level: list[FenceDevice]) -> None:
    bench = WatchBench(level)
    bench.read(102.5, "n2")
    assert bench.queries == []


@pytest.mark.parametrize(("state", "asked"), [("", OTHER_BMC), ("on", BMC)])
def test_next_level_is_asked_only_if_the_first_fails(state: str, asked: FenceDevice) -> None:
    bench = WatchBench([OUTLET], [BMC], [OTHER_BMC])
    bench.read(102.5, "n2")
    bench.answer(102.7, state)
    bench.read(104.5, "n2")
    assert [query.devices for query in bench.queries] == [dump([BMC]), dump([asked])]


def test_queries_are_few_and_end_long_before_a_power_off() -> None:
    bench = WatchBench([BMC])
    for tenths in range(1001, 1200):
        count = len(bench.queries)
        bench.read(tenths / 10, "n2")
        if bench.queries[count:]:
            assert TIMING.heartbeat_s < tenths / 10 - 100 < TIMING.offline_delay_s - 4
            bench.answer(tenths / 10, "on")
    assert 2 <= len(bench.queries) <= 4


@pytest.mark.parametrize("sign", ["heartbeat", "renewal", "lease request"])
def test_sign_of_life_after_the_question_voids_the_answer(sign: str) -> None:
    bench = WatchBench([BMC])
    bench.read(102.5, "n2")
    bench.answer(102.7, "off")
    if sign == "heartbeat":
        bench.put(heartbeat_key("n2"), {})
    elif sign == "renewal":
        bench.put(agent_lock_key("n2"), Lock("n2").to_document())
    else:
        bench.tracker.extend(agent_lock_key("n2"), 102.6)
    assert not bench.read(102.8, "n2")


@pytest.mark.parametrize("is_marked", [False, True])
def test_old_answer_counts_only_for_a_fencing_that_has_begun(is_marked: bool) -> None:
    bench = WatchBench([BMC])
    bench.read(102.5, "n2")
    bench.answer(102.7, "off")
    bench.put(STATUS, dump(Status(nodes={"n2": "fence" if is_marked else "online"})))
    assert bool(bench.read(102.8 + TIMING.offline_s, "n2")) == is_marked


@pytest.mark.parametrize("case", ["no lock", "departed", "marked", "extends its lease"])
def test_node_that_is_not_expected_to_renew_is_not_late(case: str) -> None:
    bench = WatchBench([BMC])
    if case == "no lock":
        bench.put(agent_lock_key("n2"), Lock().to_document())
    elif case == "departed":
        bench.put(heartbeat_key("n2"), {DEPARTED: True})
    elif case == "marked":
        bench.put(STATUS, dump(Status(nodes={"n2": "fence"})))
    else:
        bench.tracker.extend(agent_lock_key("n2"), 101.5)
    bench.read(100.1, "n2")
    bench.read(102.6, "n2")
    assert bench.queries == []


@pytest.mark.parametrize(("silent", "asked"), [(["n2", "n3"], ["n2", "n3"]), (["n2", "n3", "n4"], [])])
def test_no_device_is_asked_if_many_nodes_are_late(silent: list[str], asked: list[str]) -> None:
    bench = WatchBench([BMC])
    bench.read(102.5, *silent)
    assert bench.list_targets() == asked


@pytest.mark.parametrize(("node", "asked"), [("n1", ["n4"]), ("n2", ["n1"]), ("n3", [])])
def test_only_one_crm_asks_each_device(node: str, asked: list[str]) -> None:
    bench = WatchBench([BMC], node=node)
    bench.read(102.5, "n1", "n4")
    assert bench.list_targets() == asked


def test_query_shows_no_password() -> None:
    assert "secret" not in repr(QueryPower("n2", dump([FenceDevice("fence_ipmilan", {"password": "secret"})])))
