"""Replicated data in a cluster of real processes, with a plug-in whose device is a file per node."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.admin.cli.json_output import ErrorKind
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.node_reports import REPLICAS_REPORT
from hacore.core.documents.replica_records import read_current
from hacore.core.documents.resources import Resource
from tests.support.cluster_operator import expect_error
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.plugins import write_metadata
from tests.system.runtime.running_clusters import (
    QUICK_TIMING,
)

PLUGIN = """
import json
from pathlib import Path
from hacore.core.documents.node_reports import ReplicaReport
from hacore.services.proc import ProcessDriver
from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import Replicated

class Plugin(ProcessDriver, Replicated):
    repeat_claim = lambda *_: None
    validate = staticmethod(lambda sid, config: None)

    def start(self, sid, config):
        with open(Path(__file__).parent / "promotions", "a") as file:
            print(self.node, file=file)
        super().start(sid, config)

    def read_replica(self, sid, config):
        if (device := Path(__file__).parent / self.node).exists():
            is_primary = judge(sid, self.observe(sid, config)).is_present
            return ReplicaReport(sid, ("node1", "node2"), is_primary, *json.loads(device.read_text()))
"""
SID, NAME = "group:db", "mirror:r0"
MEMBER = {"command": "exec sleep 1000"}


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessCluster]:
    write_metadata(tmp_path / "site", "mirror", '[project.entry-points."hacore.services"]\nmirror = "mirror:Plugin"')
    (tmp_path / "site/mirror.py").write_text(PLUGIN)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"))
    cluster = ProcessCluster(tmp_path, timing=QUICK_TIMING)
    service = Resource("node2", max_restart=0, config={"members": [NAME], "r0": MEMBER})
    update(cluster.store, RESOURCES, lambda _: {SID: service})
    yield cluster
    cluster.close()


def test_outdated_node_is_used_only_after_its_resynchronisation(cluster: ProcessCluster, tmp_path: Path) -> None:
    def set_device(node: str, *state: object) -> None:
        (tmp_path / "next").write_text(json.dumps(state))
        (tmp_path / "next").rename(tmp_path / "site" / node)

    def wait_for_record(*nodes: str) -> None:
        cluster.wait_for(f"the record {nodes}", lambda: read_current(cluster.read(), NAME) == [*nodes])

    cluster.operator.claim(NAME, node="node1")  # without daemons
    set_device("node1", "resyncing", True, False)
    set_device("node2", "resyncing", False, True, False, 47)
    cluster.bring_up()
    cluster.wait_for_start(SID)
    assert (tmp_path / "site/promotions").read_text() == "node1\n"
    cluster.wait_for("the report", lambda: "synced_percent=40" in str(REPLICAS_REPORT.read(cluster.read(), "node2")))

    set_device("node2", "connected", True, True)
    set_device("node1", "connected", True, True)
    wait_for_record("node1", "node2")
    with expect_error(ErrorKind.REFUSED):
        cluster.operator.claim(NAME, node="node2")

    set_device("node1", "disconnected", True, False)
    wait_for_record("node1")

    def is_recorded() -> bool:
        texts = [entry.text for entry in cluster.operator.history("node1", event="replica_state")]
        return any(NAME in text and "disconnected" in text and text.endswith("node1") for text in texts)

    cluster.wait_for("the entry in the history", is_recorded)
