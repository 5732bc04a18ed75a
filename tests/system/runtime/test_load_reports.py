"""Nodes of real processes report their size and usage, and the master places services by these reports."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.node_reports import LOAD_REPORT, LoadReport, load_reports_of
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from hacore.linux.control_group import find_root
from hacore.node.reports.usage import read_machine, read_size
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.needs import needs_control_groups
from tests.support.processes import python_words
from tests.system.runtime.running_clusters import (
    QUICK_TIMING,
)

HELD_BYTES = 100 << 20
HOLD = shlex.join(python_words(f"import time; held = b'x' * {HELD_BYTES}; time.sleep(1000)"))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    cluster = ProcessCluster(tmp_path, timing=QUICK_TIMING)
    services = {sid: Resource("node1", config={"command": f"exec {HOLD}"}) for sid in ("proc:a", "proc:b")}
    update(cluster.store, RESOURCES, lambda _: services)
    cluster.bring_up()
    yield cluster
    cluster.close()


def test_machine_uses_a_part_of_its_size() -> None:
    before = read_machine(find_root())
    assert 0 < before.memory_bytes < read_size(find_root())[1]
    assert 0 < before.cpu_s <= read_machine(find_root()).cpu_s


@needs_control_groups
@pytest.mark.slow
def test_reported_sizes_limit_a_start_and_reported_usage_causes_one_move(cluster: ProcessCluster) -> None:
    def read_reports() -> dict[str, LoadReport]:
        return load_reports_of(cluster.read())

    def has_measured(count: int) -> bool:
        usages = [usage for report in read_reports().values() for usage in report.service_usages.values()]
        nodes = [report for report in read_reports().values() if report.service_usages]
        return len(nodes) == count and [usage.mem >= HELD_BYTES for usage in usages] == [True, True]

    cluster.wait_for("the sizes", lambda: len(read_reports()) == 3)
    cluster.wait_for("the services", lambda: sum(record.running for record in cluster.status().services.values()) == 2)
    written, size = cluster.read()[LOAD_REPORT.key("node1")], read_reports()["node1"].size
    assert (size.maxcpu, size.maxmem) == read_size(find_root())
    cluster.operator.add("proc:huge", command="sleep 1000", memory=f"{size.maxmem // 1024 + 1}K", no_wait=True)
    cluster.wait_for_warning(WarningCode.NO_ROOM, "proc:huge")
    assert cluster.read()[LOAD_REPORT.key("node1")] == written

    cluster.operator.set_settings({"scheduler": "dynamic"})
    cluster.wait_for("the usage", lambda: has_measured(1))
    cluster.operator.set("proc:a", rebalance=False)
    cluster.operator.set_settings({"rebalance": "true"})
    cluster.wait_for("the usage after a move", lambda: has_measured(2))
    assert list(read_reports()["node1"].service_usages) == ["proc:a"]
