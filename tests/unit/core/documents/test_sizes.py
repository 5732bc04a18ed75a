"""The reports of nodes: when they are written, what overrides them, and when they are too old for rebalancing."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.load_figures import Capacity, Usage
from hacore.core.documents.node_reports import LOAD_REPORT, LoadReport, sizes_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.manager.dry_run import with_documents
from hacore.core.protocol.store_requests import Snapshot
from tests.unit.core.manager.cluster_state import ClusterState

GIB = 1 << 30
SIZE = Capacity(10, 100 * GIB)


def add_reports(cluster: ClusterState, **reports: LoadReport) -> Snapshot:
    return with_documents(cluster.snapshot(), {LOAD_REPORT.key(node): dump(report) for node, report in reports.items()})


def measure(*sids: str) -> LoadReport:
    return LoadReport(SIZE, {}, Usage(2 * len(sids), GIB), dict.fromkeys(sids, Usage(2, 0)))


@pytest.mark.parametrize(
    ("change", "is_written"),
    [
        ({"usage": Usage(2.4, 5 * GIB)}, False),
        ({"usage": Usage(2.6, GIB)}, True),
        ({"usage": Usage(2, 7 * GIB)}, True),
        ({"usage": None}, True),
        ({"service_usages": {"vm:101": Usage(1, 0)}}, True),
        ({"service_usages": {"vm:101": Usage(2, 0), "vm:102": Usage()}}, True),
        ({"service_sizes": {"vm:101": Capacity(1, 1)}}, True),
    ],
)
def test_only_a_significant_change_is_written(change: dict[str, Any], is_written: bool) -> None:
    assert replace(measure("vm:101"), **change).differs_from(measure("vm:101")) == is_written


def test_options_override_written_sizes_and_these_override_reports() -> None:
    cluster = ClusterState(resources={f"vm:10{number}": Resource("n1") for number in (1, 2, 3)})
    cluster.resources["vm:103"].memory = "3G"
    cluster.static.nodes["n2"] = Capacity(1, GIB)
    cluster.static.services.update(dict.fromkeys(["vm:102", "vm:103"], Capacity(2, 2 * GIB)))
    reports = {
        node: LoadReport(SIZE, dict.fromkeys(cluster.resources, Capacity(cpus, GIB)))
        for node, cpus in {"n1": 1, "n2": 9}.items()
    }
    assert "vm:101" not in sizes_of(add_reports(cluster, **reports), cluster.resources).services
    cluster.settings.scheduler = "static"
    sizes = sizes_of(add_reports(cluster, **reports), cluster.resources)
    assert sizes.nodes == {"n1": SIZE, "n2": Capacity(1, GIB)}
    assert list(sizes.services.values()) == [Capacity(1, GIB), Capacity(2, 2 * GIB), Capacity(2, 3 * GIB)]


def test_invalid_report_counts_as_none() -> None:
    snapshot = add_reports(ClusterState(), n1=LoadReport(SIZE))
    snapshot = with_documents(snapshot, {LOAD_REPORT.key("n2"): {"size": {"maxcpu": 0, "maxmem": 1}}})
    assert sizes_of(leave_out_invalid(snapshot), {}).nodes == {"n1": SIZE}


@pytest.mark.parametrize("has_started", [False, True])
@pytest.mark.parametrize("measured_again", ["", "n1", "n2", "n1 n2"])
def test_rebalancing_waits_for_reports_of_both_nodes_of_a_move(measured_again: str, has_started: bool) -> None:
    """vm:104 has just moved from n1 to n2, and n3 is still empty."""
    cluster, stayed = ClusterState(), ("vm:101", "vm:102", "vm:103")
    cluster.settings.scheduler, cluster.settings.rebalance = "dynamic", True
    cluster.settings.rebalance_hold_rounds = 0
    for sid in stayed:
        cluster.add_running(sid, "n1", sid)
    cluster.add("vm:104", "started", "n2", "4", running=has_started, has_moved=not has_started)
    snapshot = add_reports(
        cluster,
        n1=measure(*stayed) if "n1" in measured_again else measure(*stayed, "vm:104"),
        n2=measure("vm:104") if "n2" in measured_again and has_started else measure(),
        n3=measure(),
    )
    events = cluster.decide(snapshot).events
    targets = [event.fields["target"] for event in events if event.kind == "rebalance"]
    assert targets == (["n3"] if has_started and measured_again == "n1 n2" else [])
