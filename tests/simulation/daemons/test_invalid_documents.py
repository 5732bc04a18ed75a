"""Invalid documents end no daemon, reset no node and stop no service; what they do not concern is managed as before."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from functools import cache
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_catalog import type_of
from hacore.core.documents.document_keys import (
    DYNAMIC_STATS,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    UPDATE,
)
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.validation import find_invalid_parts
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.round_requests import Clock, EmitEvent
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES, SIDS, SimulatedCluster, list_seeds
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_results

Path = tuple[Any, ...]

OTHER_DOCUMENTS: Mapping[str, JSON] = {
    SETTINGS: {"scheduler": "static", "rebalance": True, "fencing": {"n1": [[{"agent": "fence_dummy"}]]}},
    RULES: {"apart": {"type": "resource-affinity", "resources": ["ct:1", "ct:2"], "affinity": "negative"}},
    STATIC_STATS: {"nodes": {f"n{i}": {"maxcpu": 4, "maxmem": 100} for i in (1, 2, 3)}, "services": {"ct:1": {}}},
    DYNAMIC_STATS: {"nodes": {"n1": {"cpu": 1, "mem": 1}}, "services": {"ct:1": {"cpu": 1}}},
    UPDATE: {"node": "n1"},
    "key-of-a-newer-version": "this is not JSON",
}
INVALID_VALUES: tuple[JSON, ...] = (None, "", "x", "\x00", -1, 2**70, 1.5, [], {}, True, ["x"], {"x": 1}, [[["x"]]])
NEW_FIELD = "field of a newer version"
json_values = st.sampled_from(INVALID_VALUES) | st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


class _Checker(SafetyChecker):
    """Checks the services whose records can be read."""

    def read_records(self) -> Mapping[str, Any]:
        status = self.sim.store[STATUS].value
        records = status.get("services") if isinstance(status, dict) else None
        return {
            sid: record for sid, record in (records.items() if isinstance(records, dict) else ()) if _is_record(record)
        }

    def on_commit(self, process: SimProcess | None, writes: Mapping[str, JSON], lock: JSON, token: Any) -> None:
        if process is not None:
            super().on_commit(process, writes, lock, token)


def _is_record(value: JSON) -> bool:
    return isinstance(value, dict) and all(isinstance(value.get(name), str) for name in ("state", "node", "request_id"))


class InvalidDocumentCluster(SimulatedCluster):
    """A cluster whose documents can be damaged."""

    def __init__(self) -> None:
        super().__init__(crm=Crm)  # named, so that no trace is checked: an interrupted round follows no table
        self.sim.checker = _Checker(self.sim)
        for key, value in OTHER_DOCUMENTS.items():
            self.sim.write(key, value)
        self.run(5)
        self.processes = self._daemons()

    def _daemons(self) -> list[SimProcess]:
        return [process for node in self.nodes.values() for process in node.daemons.values()]

    def damage(self, key: str, path: Path, value: JSON) -> None:
        self.sim.write(key, _replace(self.read(key), path, value))

    def assert_unharmed(self) -> None:
        assert not self.count_resets(), self.sim.format_log()
        assert self._daemons() == self.processes, self.sim.format_log()
        assert [self.find_nodes(sid) for sid in SIDS] == [["n1"], ["n2"], ["n3"]], self.sim.format_log()


def _paths(value: JSON, path: Path = ()) -> Iterator[Path]:
    """Yield the place of each part of the value, and of one more field in each object."""
    yield path
    if isinstance(value, dict):
        yield (*path, NEW_FIELD)
    for key, part in value.items() if isinstance(value, dict) else enumerate(value if isinstance(value, list) else ()):
        yield from _paths(part, (*path, key))


@cache
def _all_positions() -> dict[str, list[Path]]:
    """Return the places in each document of a cluster."""
    documents = InvalidDocumentCluster().sim.store.documents
    return {key: sorted(_paths(document.value), key=str) for key, document in documents.items()}


def _replace(document: JSON, path: Path, value: JSON) -> JSON:
    if not path:
        return value
    changed = part = deepcopy(document)
    for key in path[:-1]:
        part = part[key]
    part[path[-1]] = value
    return changed


def _must_be_harmless(cluster: InvalidDocumentCluster, key: str, path: Path, value: JSON) -> bool:
    """Whether the value is invalid or unknown. Others are valid orders, such as "ct:1 belongs on node x"."""
    if key.startswith("lock/agent/"):
        return path not in {(), ("owner",)}  # whoever writes another owner takes the lock
    document = Document(_replace(cluster.read(key), path, value), 1)
    is_invalid = bool(find_invalid_parts(Snapshot({key: document}, 1)))
    return value is not None and (is_invalid or path[-1:] == (NEW_FIELD,) or type_of(key) is None)


@pytest.mark.thorough
@traced_in_long_tests
@settings(suppress_health_check=[*HealthCheck])
@given(data=st.data())
def test_invalid_value_in_any_position_harms_nothing(data: st.DataObject) -> None:
    """No value at all raises an exception in a daemon; an invalid or unknown one has no effect on other services."""
    positions = _all_positions()
    key = data.draw(st.sampled_from(sorted(positions)))
    path, value = data.draw(st.sampled_from(positions[key])), data.draw(json_values)
    cluster = InvalidDocumentCluster()
    is_harmless = _must_be_harmless(cluster, key, path, value)
    if not is_harmless:
        cluster.sim.checker.disabled_properties = ALL_PROPERTIES
    cluster.damage(key, path, value)
    cluster.run(20)
    if is_harmless:
        cluster.assert_unharmed()


@pytest.mark.parametrize("key", [RESOURCES, SETTINGS])
def test_invalid_document_is_reported_once_per_daemon_and_does_not_speed_up_rounds(key: str) -> None:
    cluster = InvalidDocumentCluster()
    cluster.damage(key, (), "x")
    lock = cluster.read(agent_lock_key("n1"))
    cluster.run(20)
    reports = [entry["actor"] for entry in cluster.sim.events.entries if entry["event"] == "document_error"]
    assert sorted(reports) == [f"n{node}/{daemon}" for node in (1, 2, 3) for daemon in ("crm", "lrm")]
    assert cluster.read(agent_lock_key("n1"))["renewals"] - lock["renewals"] <= 25
    cluster.assert_unharmed()


def test_unknown_outcome_leaves_the_service_as_it_is() -> None:
    """As during a rolling update, if the LRM is newer than the master."""
    cluster = InvalidDocumentCluster()
    (request_id,) = list_results(lrm_of(cluster.snapshot, "n1"))
    for _ in range(5):
        cluster.damage("lrm/n1", ("services", "ct:1", "answers", request_id, "result"), "of-a-newer-version")
        cluster.run(1)
    assert cluster.service_state("ct:1") == "started"
    cluster.assert_unharmed()


class _UnexpectedError(Exception):
    """Raised in an LRM to simulate a bug."""


class _TolerantSimulator(Simulator):
    """Continues an LRM after an exception, as hacore.node.runtime.lrm_host does."""

    def _send(self, process: SimProcess, answer: Any) -> None:
        try:
            super()._send(process, answer)
        except _UnexpectedError as problem:
            process.generator = process.machine.abandon_round(problem)
            super()._send(process, None)


@pytest.fixture
def tolerant_simulator(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.simulation.daemons.simulated_cluster.Simulator", _TolerantSimulator)


@pytest.mark.usefixtures("tolerant_simulator")
def test_lrm_that_fails_on_all_documents_keeps_its_lock(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = InvalidDocumentCluster()

    def fail(*_: object) -> None:
        raise _UnexpectedError

    with monkeypatch.context() as patched:
        patched.setattr(Lrm, "_read_duties", fail)
        cluster.run(60)
        cluster.assert_unharmed()
    cluster.move("ct:1", "n3")


@pytest.mark.usefixtures("tolerant_simulator")
@pytest.mark.parametrize("seed", list_seeds(5))
def test_exceptions_at_random_requests_of_an_lrm_are_survived(seed: int) -> None:
    cluster, rng = InvalidDocumentCluster(), Random(seed)

    def fail_sometimes(process: SimProcess, request: Request[Any]) -> None:
        if process.kind == "lrm" and not isinstance(request, Clock | EmitEvent) and rng.random() < 0.02:
            raise _UnexpectedError

    cluster.sim.before_request = fail_sometimes
    cluster.move("ct:1", "n3", 120)
    cluster.run(60)
    cluster.sim.before_request = lambda _, __: None
    cluster.wait_for_all()
    assert not cluster.count_resets(), cluster.sim.format_log()


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("key", "path", "value"),
    [
        (RESOURCES, ("ct:1", "max_restart"), "x"),
        (RESOURCES, ("ct:1",), "x"),
        (STATUS, ("services", "ct:1", "state"), "of-a-newer-version"),
        (STATUS, ("services", "ct:1"), "x"),
        (STATUS, ("nodes", "n1"), "of-a-newer-version"),
        (RULES, ("apart", "type"), "of-a-newer-version"),
        (SETTINGS, (), "x"),
        (MEMBERS, (), "x"),
        ("lrm/n1", (), "x"),
    ],
    ids=str,
)
def test_the_rest_of_the_cluster_is_managed(key: str, path: Path, value: JSON) -> None:
    """ct:1 is on n1, and may be left alone. The others are recovered when n2 fails, and ct:1 once it can be read."""
    cluster = InvalidDocumentCluster()
    before = _get_part(cluster, key, path) or 1
    cluster.damage(key, path, value)
    cluster.run(5)
    cluster.power_off("n2")
    cluster.wait_for_running("ct:2", "ct:3", within_s=60)
    assert cluster.find_nodes("ct:1") == ["n1"]
    if key != "lrm/n1" and "nodes" not in path:  # these are corrected by the daemon that writes them
        assert _get_part(cluster, key, path) == value
        cluster.damage(key, path, before)
    cluster.boot("n2")
    cluster.run(20)
    cluster.power_off("n1")
    cluster.wait_for_all(60)


def _get_part(cluster: InvalidDocumentCluster, key: str, path: Path) -> JSON:
    part = cluster.read(key)
    for name in path:
        part = part.get(name)
    return part


def test_master_does_not_keep_rewriting_a_status_with_a_field_of_a_newer_version() -> None:
    """Writes come before fencing, so such a master would recover no service."""
    cluster = InvalidDocumentCluster()
    cluster.set_settings()  # rebalancing counts rounds in the status
    cluster.sim.write(STATUS, {**cluster.read(STATUS), NEW_FIELD: 1})
    revision = cluster.sim.store[STATUS].revision
    cluster.run(3)
    assert cluster.sim.store[STATUS].revision == revision


@pytest.mark.thorough
@pytest.mark.parametrize("key", [STATUS, RESOURCES])
def test_node_that_loses_its_lease_with_an_unreadable_service_is_reset(key: str) -> None:
    cluster = InvalidDocumentCluster()
    sim, (name,) = cluster.sim, cluster.find_nodes("ct:3")
    damaged = deepcopy(sim.store[key].value)
    damaged.get("services", damaged)["ct:3"]["node"] = 1
    sim.write(key, damaged)
    sim.run(2)
    sim.disturb(sim.nodes[name])
    sim.cut(name)
    sim.run(20)
    assert sim.nodes[name].boot_number == 2
    assert name not in cluster.find_nodes("ct:3")


@pytest.mark.thorough
def test_missed_renewal_kills_nothing_while_a_required_document_is_invalid() -> None:
    cluster = InvalidDocumentCluster()
    sim, resources = cluster.sim, cluster.read(RESOURCES)
    sim.write(RESOURCES, "x")
    sim.run(25)
    cluster.lose_store()
    sim.run(2)
    cluster.regain_store()
    sim.run(40)
    sim.write(RESOURCES, resources)
    sim.run(10)
    assert not cluster.list_events("services_killed", "kill_failed")
    assert cluster.is_running(*SIDS)
