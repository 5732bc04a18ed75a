"""Power fencing in a cluster of real processes: a real fence agent, real IPMI, and nodes that lose power."""

from __future__ import annotations

import os
import threading
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.explain.vocabulary import NodeState
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.power_requests import CollectPowerOutcomes, CollectPowerReports, PowerOff, QueryPower
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.clock import now_s
from hacore.node.runtime import fencing_workers
from hacore_lab.local.demo import TIMING
from tests.support.bmc import PASSWORD, attach_bmcs, needs_ipmi
from tests.support.cluster_operator import quote
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.fence_agent import write_fence_agent
from tests.support.waiting import wait_for_threads
from tests.system.runtime.running_clusters import (
    run_cluster,
)

LONG_WATCHDOG_TIMING: dict[str, Any] = {**TIMING, "watchdog_s": 30.0, "hardware_s": 10.0, "offline_s": 4.0}
"""Long enough that fencing devices are always faster than the watchdog, even on a busy machine."""


def pause_daemons(cluster: ProcessCluster) -> str:
    """Pause LRM and CRM of a node: its services keep running, and its multiplexer waits for the deadline."""
    node = next(where for where, _ in cluster.running_services().values() if where != cluster.master().owner)
    for daemon in ("lrm", "crm"):
        cluster.pause(cluster.daemon_pid(node, daemon))
    return node


def master_rows(cluster: ProcessCluster) -> list[str]:
    return [line["row"] for line in cluster.trace(cluster.master().owner, "crm") if "row" in line]


@needs_ipmi
def test_ipmi_fencing_recovers_services_before_the_lock_expires(tmp_path: Path) -> None:
    with run_cluster(tmp_path, boot_s=600.0, timing=LONG_WATCHDOG_TIMING) as cluster:
        with attach_bmcs(cluster) as switches:
            (device,) = cluster.operator.query_devices("node1")
            assert (device.level, device.agent, device.state) == (1, "fence_ipmilan", "on")
            node = pause_daemons(cluster)
            cluster.wait_for_failover(node)
        assert "crm.master.take_powered_off_lock" in master_rows(cluster)
        assert cluster.list_resets() == []
        assert {name: switch.commands for name, switch in switches.items() if switch.commands} == {node: ["off"]}
        assert cluster.host_status()[node]["power"] == "off"
        traces = b"".join(path.read_bytes() for path in cluster.directory.glob("nodes/*/trace/crm.jsonl"))
        assert b'"PowerOff"' in traces
        assert PASSWORD.encode() not in traces


@needs_ipmi
def test_node_is_switched_on_again_over_ipmi(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing=LONG_WATCHDOG_TIMING) as cluster, attach_bmcs(cluster) as switches:
        node = pause_daemons(cluster)
        switches[node].turn_on = partial(cluster.set_power, node, "on")
        master = cluster.master().owner
        cluster.wait_for("the power-on", lambda: cluster.operator.history(node, event="powered_on"))
        cluster.wait_for("the return", lambda: cluster.operator.status().node_states[node] is NodeState.ONLINE)
        assert switches[node].commands == ["off", "on"]
        assert f"{master} " + quote("cut the power of") in cluster.operator.why(node).text
        assert node not in {where for where, _ in cluster.running_services().values()}


@needs_ipmi
def test_node_that_has_lost_power_does_not_wait_for_its_lock(tmp_path: Path) -> None:
    with run_cluster(tmp_path, boot_s=600.0, timing=LONG_WATCHDOG_TIMING) as cluster, attach_bmcs(cluster) as switches:
        node = next(where for where, _ in cluster.running_services().values() if where != cluster.master().owner)
        cluster.wait_for("the other nodes to query its BMC", lambda: switches[node].queries >= len(cluster.nodes) - 1)
        cluster.set_power(node, "off")
        cluster.wait_for_failover(node)
        assert "crm.master.take_powered_off_lock" in master_rows(cluster)
        assert switches[node].commands == []


@pytest.mark.parametrize("has_booted", [False, True])
@pytest.mark.parametrize(
    "case", ["on", "on long ago", "never on", "alive long after", "alive while off", "other address", "other node"]
)
def test_already_off_counts_only_after_an_on_while_alive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str, has_booted: bool
) -> None:
    def set_power(state: str, code: int) -> None:
        script = f"test $action = off && echo Success: Already OFF && exit; echo Status: {state}; exit {code}"
        write_fence_agent(tmp_path / "fence_ipmilan", script, ["ip"])

    def observe(node: str = "node2", address: str = "a", *, is_alive: bool = False) -> PowerOff:
        revision, levels = next(revisions), [[{"agent": "fence_ipmilan", "parameters": {"ip": address}}]]
        documents[SETTINGS] = Document({"fencing": {node: levels, "node9": "invalid"}}, revision)
        if is_alive:
            documents[heartbeat_key(node)] = Document({}, revision)
        workers.monitor_devices("node1", Snapshot(dict(documents), revision))
        wait_for_threads(f"monitor {node}")
        wait_for_threads("save the reports of fence devices")
        return PowerOff(node, 1, now_s() + 60, levels)

    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(fencing_workers, "SAVE_INTERVAL_S", 0.0)
    wake, revisions, documents = threading.Event(), count(1), dict[str, Document]()
    workers = fencing_workers.FencingWorkers(wake, tmp_path)
    set_power(*(("OFF", 2) if case == "never on" else ("ON", 0)))
    for _ in range(2):
        observe(is_alive=True)
    set_power("OFF", 2)
    if "long" in case:
        monkeypatch.setattr(fencing_workers, "now_s", lambda: now_s() + 3600)
    if case == "alive while off":
        monkeypatch.setattr(fencing_workers, "MONITOR_INTERVAL_S", 0.0)
    for _ in range(3):
        observe(is_alive="alive" in case)
    if has_booted:
        workers = fencing_workers.FencingWorkers(wake, tmp_path)
    request = observe("node3" if case == "other node" else "node2", "b" if case == "other address" else "a")
    workers.query_power(QueryPower(request.target, request.levels[0]))
    wake.wait()
    wake.clear()
    (report,) = workers.collect_reports(CollectPowerReports())
    assert (report.states, report.were_on) == (("off",), (case.startswith("on"),))
    workers.power_off(request)
    wake.wait()
    (outcome,) = workers.collect_outcomes(CollectPowerOutcomes())
    assert outcome.off if case.startswith("on") else "nothing to switch off" in outcome.reason


@pytest.mark.timed
def test_watchdog_resets_the_node_if_the_fence_agent_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = f'[ "$action" = status ] && exec echo Status: ON\necho $$ >> {tmp_path}/asked\nexec sleep 1000'
    write_fence_agent(tmp_path / "fence_hangs", script)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    with run_cluster(tmp_path, boot_s=600.0, timing=TIMING) as cluster:
        for node in cluster.nodes:
            cluster.operator.add_device(node, "fence_hangs")
        assert set(settings_of(cluster.read()).fencing) == set(cluster.nodes)
        node = pause_daemons(cluster)
        cluster.wait_for_failover(node)
        assert cluster.list_resets() == [node]
        rows = master_rows(cluster)
        assert "crm.master.power_off" in rows
        assert "crm.master.take_agent_lock" in rows
        assert "crm.master.take_powered_off_lock" not in rows
        assert not any(Path(f"/proc/{pid}").exists() for pid in (tmp_path / "asked").read_text().split())
