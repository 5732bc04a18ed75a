"""The work of a request grows at most linearly with the number of services, and a wait leaves the processor free."""

import itertools
from pathlib import Path
from unittest.mock import Mock, patch

import msgspec

from hacore import Cluster
from hacore.api.control import follow
from hacore.api.goals import Progress
from hacore.documents.schema import Admitted, LrmStatus, Resource, Status
from tests.unit.cli.fake_cluster import FakeCluster


def write_file(cluster: FakeCluster, count: int) -> Path:
    services = {f"proc:s{n}": {"node": "node1", "config": {"command": f"sleep {n}"}} for n in range(count)}
    path = cluster.directory / "cluster.toml"
    path.write_bytes(msgspec.toml.encode({"services": services}))
    return path


def test_progress_of_a_file_does_not_decode_documents_per_service(cluster: FakeCluster) -> None:
    large = (Status, LrmStatus, dict[str, Resource], dict[str, Admitted])
    decodings = []
    with Cluster.open(cluster.directory) as api, cluster.run_master():
        for count in (2, 20):
            applied = api.apply(write_file(cluster, count))
            applied.wait(60)
            with patch("msgspec.convert", wraps=msgspec.convert) as convert:
                assert applied.progress().done
            decodings.append(len([call for call in convert.call_args_list if call.args[1] in large]))
    assert decodings[0] == decodings[1] > 0


def test_wait_pauses_in_proportion_to_its_work_although_the_store_changes(cluster: FakeCluster) -> None:
    goal = Mock(return_value=Progress("waiting"))
    with (
        Cluster.open(cluster.directory) as api,
        cluster.replace_sleep(lambda: cluster.put("counter", goal.call_count)),
        patch("hacore.api.control.thread_time", itertools.count(step=0.25).__next__),
    ):
        follow(api, goal, 10.0)
    assert goal.call_count == 11
