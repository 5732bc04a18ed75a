"""Which devices a CRM asks about a late node, and which answers make that node count as off."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from hacore.core.daemons.power_watch import PowerWatch
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.manager_status import Status
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.core.protocol.power_requests import CollectPowerReports, PowerReport, QueryPower
from hacore.core.protocol.requests import JSON, Handlers, run_requests
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key

TIMING = Timing(outage_s=8)
EXACT_TIMING = Timing(outage_s=8, heartbeat_s=2, call_timeout_s=0.5, offline_s=4.5, offline_delay_s=13.5)
"""Its limits have no rounding errors: a node is late after 2.5 s, and no query begins after 8 s."""
NODES = ("n1", "n2", "n3", "n4", "n5")
BMC, OTHER_BMC, THIRD_BMC = (FenceDevice("fence_ipmilan", {"ip": ip}) for ip in "abc")
OUTLET = FenceDevice("fence_apc_snmp")


class WatchBench:
    """The watch of ``node``. n1 is master, each node has these levels, and all have renewed their locks at 100 s."""

    def __init__(self, *levels: list[FenceDevice], node: str = "n1", timing: Timing = TIMING) -> None:
        self.tracker = ChangeTracker()
        self.watch = PowerWatch(node, timing, self.tracker)
        self.fencing = {node: [*levels] for node in NODES}
        self.online: tuple[str, ...] = NODES
        self.documents: dict[str, Document] = {}
        self.queries: list[QueryPower] = []
        self.reports: list[PowerReport] = []
        self.events: list[EmitEvent] = []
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
            EmitEvent: self.events.append,
        }
        snapshot = Snapshot(dict(self.documents), 0)
        run_requests(self.watch.collect_reports(), handlers)
        self.tracker.observe(snapshot, self.documents, now_s)
        run_requests(self.watch.query_late_nodes(snapshot, self.fencing, self.online, now_s), handlers)
        return self.watch.find_off(snapshot, now_s)

    def answer(self, now_s: float, *states: str, was_on: bool = True) -> None:
        self.reports.append(PowerReport(self.queries[-1].target, states, (was_on,) * len(states), now_s))

    def list_targets(self) -> list[str]:
        return [query.target for query in self.queries]

    def is_asked(self, now_s: float) -> bool:
        """Whether a read at this time, without a renewal of n2, causes a query."""
        count = len(self.queries)
        self.read(now_s, "n2")
        return len(self.queries) > count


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


def test_failing_levels_take_turns() -> None:
    bench = WatchBench([BMC], [OTHER_BMC], [THIRD_BMC], timing=EXACT_TIMING)
    for now_s in (102.5, 104, 105.5, 107):
        assert bench.is_asked(now_s)
        bench.answer(now_s, "")
    assert [query.devices for query in bench.queries] == dump([[BMC], [OTHER_BMC], [THIRD_BMC], [BMC]])


def test_new_silence_begins_with_the_first_level() -> None:
    bench = WatchBench([BMC], [OTHER_BMC])
    bench.read(102.5, "n2")
    bench.answer(102.7, "")
    bench.read(103)
    bench.read(105.5, "n2")
    assert [query.devices for query in bench.queries] == dump([[BMC], [BMC]])


def test_level_that_has_reported_off_is_asked_again_when_its_answer_is_old() -> None:
    bench = WatchBench([BMC], [OTHER_BMC], timing=replace(EXACT_TIMING, offline_delay_s=15.5))
    bench.read(102.5, "n2")
    bench.answer(102.5, "off")
    assert [bench.is_asked(now_s) for now_s in (107.75, 108)] == [False, True]
    assert bench.queries[-1].devices == dump([BMC])


def test_device_is_not_asked_again_before_it_has_answered() -> None:
    bench = WatchBench([BMC])
    assert [bench.is_asked(now_s) for now_s in (102.5, 106)] == [True, False]


@pytest.mark.parametrize(("now_s", "is_asked"), [(102.25, False), (102.5, True), (107.75, True), (108, False)])
def test_queries_begin_between_the_missed_renewal_and_halfway_to_the_offline_delay(
    now_s: float, is_asked: bool
) -> None:
    assert WatchBench([BMC], timing=EXACT_TIMING).is_asked(now_s) == is_asked


@pytest.mark.parametrize(("heartbeat_s", "late_s"), [(101, 102.5), (102.5, 105)])
def test_heartbeat_delays_the_query_only_if_it_follows_a_missed_renewal(heartbeat_s: float, late_s: float) -> None:
    bench = WatchBench([BMC], timing=EXACT_TIMING)
    bench.put(heartbeat_key("n2"), {})
    assert not bench.is_asked(heartbeat_s)
    assert bench.watch.list_waits_s(Snapshot(bench.documents, 0), ["n2"], NODES, late_s - 0.25) == [0.25]
    assert [bench.is_asked(now_s) for now_s in (late_s - 0.25, late_s)] == [False, True]


def test_node_is_late_again_when_its_lease_requests_end() -> None:
    bench = WatchBench([BMC], timing=EXACT_TIMING)
    bench.tracker.extend(agent_lock_key("n2"), 101)
    assert [bench.is_asked(now_s) for now_s in (103.25, 103.5)] == [False, True]


def test_each_of_two_nodes_is_announced_once_when_its_answer_arrives() -> None:
    bench = WatchBench([BMC])
    bench.read(102.5, "n2", "n3")
    for node, off in (("n3", {"n3"}), ("n2", {"n2", "n3"})):
        bench.reports.append(PowerReport(node, ("off",), (True,), 102.7))
        assert bench.read(102.8, "n2", "n3") == off
    assert bench.events == [EmitEvent("found_off", {"node": node}) for node in ("n3", "n2")]
    assert list(bench.watch.collect_reports()) == []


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


def test_sign_of_life_in_the_read_before_the_question_does_not_void_the_answer() -> None:
    bench = WatchBench([BMC], node="n2")
    bench.put(MANAGER_LOCK_KEY, Lock("n1").to_document())
    bench.read(102.5, "n1")
    bench.answer(102.7, "off")
    assert bench.read(102.8, "n1") == {"n1"}


@pytest.mark.parametrize("is_marked", [False, True])
def test_old_answer_counts_only_for_a_fencing_that_has_begun(is_marked: bool) -> None:
    bench = WatchBench([BMC])
    bench.read(102.5, "n2")
    bench.answer(102.7, "off")
    bench.put(STATUS, dump(Status(nodes={"n2": "fence" if is_marked else "online"})))
    assert bool(bench.read(102.8 + TIMING.offline_s + TIMING.fresh_heartbeat_s, "n2")) == is_marked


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


@pytest.mark.parametrize("lack", ["device", "deputy"])
def test_master_is_not_watched_without_a_device_or_another_online_node(lack: str) -> None:
    bench = WatchBench([BMC], node="n2")
    if lack == "device":
        del bench.fencing["n1"]
    else:
        bench.online = ("n1",)
    bench.read(102.5, "n1")
    assert bench.queries == []


def test_query_shows_no_password() -> None:
    assert "secret" not in repr(QueryPower("n2", dump([FenceDevice("fence_ipmilan", {"password": "secret"})])))
