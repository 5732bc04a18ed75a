"""The work of a request grows at most linearly with the number of services, and a wait leaves the processor free."""

import itertools
from pathlib import Path
from unittest.mock import Mock, patch

import msgspec
import pytest

from hacore import Cluster
from hacore.admin.api.control import follow
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Status
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.errors import RefusedError
from hacore.core.operations.service import Service
from hacore.services.local_host import open_service
from tests.unit.admin.cli.fake_cluster import FakeCluster


def write_file(cluster: FakeCluster, count: int) -> Path:
    services = {f"proc:s{n}": {"node": "node1", "command": f"sleep {n}"} for n in range(count)}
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
    goal = Mock(side_effect=lambda _: iter(["waiting"]))
    with (
        Cluster.open(cluster.directory) as api,
        cluster.replace_sleep(lambda: cluster.put("counter", goal.call_count)),
        patch("hacore.admin.api.control.thread_time", itertools.count(step=0.25).__next__),
    ):
        follow(api, goal, 10.0)
    assert goal.call_count == 11


def test_node_does_not_compare_all_pairs_of_new_services(cluster: FakeCluster) -> None:
    (cluster.directory / "hacore.toml").write_text('node = "node1"')
    with (
        Cluster.open(cluster.directory) as api,
        patch("hacore.admin.api.change_checks.open_service", wraps=open_service) as opened,
    ):
        api.apply(write_file(cluster, 20))
    assert opened.call_count == 2 * 20


@pytest.mark.parametrize("ties", [{"proc:s0": {"proc:s2"}}, {"proc:s2": {"proc:s0"}}])
def test_coupling_is_found_in_both_directions(
    cluster: FakeCluster, ties: dict[str, set[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    (cluster.directory / "hacore.toml").write_text('node = "node1"')
    monkeypatch.setattr(Service, "list_coupled_uses", lambda service: ties.get(service.sid, set()))
    with Cluster.open(cluster.directory) as api:
        api.apply(write_file(cluster, 2))
        with pytest.raises(RefusedError, match=r"proc:s2 could run twice.*hacore remove proc:s0"):
            api.apply(write_file(cluster, 3))
