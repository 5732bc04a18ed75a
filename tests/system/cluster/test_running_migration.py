"""Real daemons migrate their store while services run. Their traces are replayed at the end, as in each such test."""

from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.documents.document_keys import FORMAT_KEY, RESOURCES, STATUS
from hacore.core.documents.migrations import FORMAT
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.old_formats import read_values


@pytest.mark.slow
def test_master_migrates_and_records_that(tmp_path: Path) -> None:
    with closing(ProcessCluster(tmp_path)) as cluster:
        services = read_values(cluster.store)[RESOURCES]
        old = {sid: service | {"lock": "backup", "reset_if_fenced": True} for sid, service in services.items()}
        cluster.store.transact({}, {FORMAT_KEY: None, STATUS: None, RESOURCES: old})
        cluster.settle()
        cluster.wait_for("all starts", lambda: all(map(cluster.is_running, services)))
        records = read_values(cluster.store)[STATUS]["services"]

        cluster.wait_for("the migration", lambda: read_values(cluster.store).get(FORMAT_KEY) == {"number": FORMAT})
        values = read_values(cluster.store)
        assert values[RESOURCES] == {sid: service | {"if_isolated": "reset"} for sid, service in services.items()}
        assert values[STATUS]["services"] == records
        cluster.wait_for("its entry", lambda: cluster.operator.history(event="store_migrated"))
