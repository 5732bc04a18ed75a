"""The alert rules and the dashboard, evaluated by Prometheus's promtool."""

import json
import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from hacore.admin.api import metrics
from hacore.admin.api.metrics import METRICS
from hacore.admin.api.status_reader import build_status
from hacore.core.documents.document_keys import RESOURCES, STATUS
from hacore.core.documents.node_reports import PREREQUISITES_REPORT
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from tests.support.finding_examples import EXAMPLES
from tests.support.needs import needs
from tests.support.processes import run_captured
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import ONLINE, FakeCluster, make_check_report, make_report, make_success

ALERTS = ROOT / "packaging/monitoring/alerts.yml"
DASHBOARD = ALERTS.with_name("dashboard.json")
HEALTHY_MACHINE = {
    "up": "1",
    "hacore_node_up": "1",
    'hacore_peer_paths{node="node1"}': "1",
    'hacore_lease_extenders{node="node1"}': "0",
    'hacore_etcd_size_bytes{endpoint="a"}': "1000",
    'hacore_etcd_near_quota{endpoint="a"}': "0",
    'hacore_etcd_member_up{member="a"}': "1",
    'hacore_node_check_passing{node="node1",check="gateway"}': "1",
    "hacore_etcd_space_alarm": "0",
}
"""Series that a local cluster lacks."""
FAULTS = [
    ("MetricsMissing", "up", "0"),
    ("PeerUnreachable", 'hacore_peer_paths{node="node1"}', "0"),
    ("StandbyUnknown", 'hacore_standby_state{service="proc:web",node="node2",state="unknown"}', "1"),
    ("ServiceUnmonitored", 'hacore_service_monitored{service="proc:web"}', "0"),
    ("ServiceCrashing", 'hacore_unexpected_exits_total{service="proc:web"}', "0+1"),
    ("LockUnstable", 'hacore_lock_token{lock="manager"}', "0+1"),
    ("EtcdFillingUp", 'hacore_etcd_near_quota{endpoint="a"}', "1"),
]
"""An alert, and a series that must raise it: its value, or its first value and its growth per minute."""


@pytest.fixture
def healthy(populated_cluster: FakeCluster) -> dict[str, str]:
    """The series of `hacore cluster metrics` for a healthy cluster."""
    populated_cluster.put(RESOURCES, {"proc:web": populated_cluster.value(RESOURCES)["proc:web"]})
    populated_cluster.write(**make_report("node1", {"proc:web": make_success()}))
    for node in ("node2", "node3"):
        populated_cluster.put(PREREQUISITES_REPORT.key(node), make_check_report(populated_cluster.value(RESOURCES)))
    services = {"proc:web": {"state": "started", "node": "node1", "request_id": "1", "running": True}}
    populated_cluster.put(STATUS, {"master": "node2", "nodes": ONLINE, "services": services})
    populated_cluster.put(MANAGER_LOCK_KEY, Lock("node2", 1, 3, 9.0).to_document())
    with populated_cluster.renew_manager_lock():
        samples = populated_cluster.operator.metrics()
    return {name: str(value) for name, value in samples.items()} | HEALTHY_MACHINE


def make_case(series: Mapping[str, str], query: str, *expected_labels: str, minutes: int = 40) -> dict[str, object]:
    """Return a test for promtool: after ``minutes`` of these series, the query returns 1 for exactly these labels."""
    named = {name: name.replace("{", '{job="hacore",') if "{" in name else name + '{job="hacore"}' for name in series}
    inputs = [
        {"series": named[name], "values": f"{value}{'' if '+' in value else '+0'}x{minutes}"}
        for name, value in series.items()
    ]
    samples = [{"labels": labels, "value": 1} for labels in expected_labels]
    test = {"expr": query, "eval_time": f"{minutes}m", "exp_samples": samples}
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [test]}


def run_promtool(directory: Path, cases: list[dict[str, object]]) -> None:
    file = directory / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": cases}))
    done = run_captured(["promtool", "test", "rules", file])
    assert done.returncode == 0, done.stdout + done.stderr


@needs("promtool")
def test_each_fault_raises_its_alert_and_no_other(healthy: dict[str, str], tmp_path: Path) -> None:
    alerts = {alert for alert, _, _ in FAULTS} | {"Critical", "Warning"}
    assert alerts == set(re.findall(r"alert: Hacore(\w+)", ALERTS.read_text()))
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    cases = [
        make_case(healthy | {name: value}, firing, f'{{alertname="Hacore{alert}"}}') for alert, name, value in FAULTS
    ]
    unmonitored = {
        'hacore_service_state{service="proc:web",node="node1",state="unmonitored"}': "1",
        'hacore_service_running{service="proc:web"}': "0",
        'hacore_service_monitored{service="proc:web"}': "0",
    }
    cases.append(make_case(healthy | unmonitored, firing, '{alertname="HacoreServiceUnmonitored"}'))
    run_promtool(tmp_path, [make_case(healthy, firing), *cases])


@needs("promtool")
def test_each_warning_raises_one_alert_per_problem(tmp_path: Path) -> None:
    cases = []
    for code, example in EXAMPLES.items():
        if code.is_warning:
            problems = build_status(example.build_view()).problems
            series = {format_problem_series(labels): "1" for _, labels, _ in metrics._problem_samples(problems)}
            alerts = {f'{{alertname="Hacore{it.level.title()}",problem="{it.id}"}}' for it in problems}
            assert alerts, code
            cases.append(make_case(series, 'count by (alertname, problem) (ALERTS{alertstate="firing"})', *alerts))
    run_promtool(tmp_path, cases)


def format_problem_series(values: list[str]) -> str:
    labels = zip(METRICS["hacore_problem"].labels.split(), values, strict=True)
    return "hacore_problem{" + ",".join(f'{name}="{value}"' for name, value in labels) + "}"


@needs("promtool")
def test_each_panel_has_data(healthy: dict[str, str], tmp_path: Path) -> None:
    panels = json.loads(DASHBOARD.read_text().replace("$job", "hacore"))["panels"]
    run_promtool(tmp_path, [make_case(healthy, f"group({panel['targets'][0]['expr']})", "{}") for panel in panels])


def test_only_existing_metrics_are_used() -> None:
    assert set(re.findall(r"hacore_\w+", ALERTS.read_text() + DASHBOARD.read_text())) <= METRICS.keys()
