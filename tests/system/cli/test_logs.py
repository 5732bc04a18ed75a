"""``hacore logs``."""

import pytest

from hacore.node.config.machine import CONFIG_NAME
from hacore.services.service_processes import service_file
from tests.support.cluster_operator import CommandError
from tests.support.clusters.process_cluster import operate
from tests.support.needs import needs
from tests.system.cli.command_processes import start_hacore, wait_for_exit
from tests.unit.admin.cli.fake_cluster import FakeCluster


def write_log(cluster: FakeCluster, node: str, text: str) -> None:
    log = service_file(cluster.directory / "nodes" / node, "proc:web", ".log")
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text(text)


def test_machine_shows_its_own_log(populated_cluster: FakeCluster) -> None:
    with pytest.raises(CommandError, match="hacore why proc:web"):
        operate(populated_cluster.directory).logs("proc:web")
    write_log(populated_cluster, "node1", "elsewhere\n")
    write_log(populated_cluster, "node2", "one\ntwo\nthree\n")
    (populated_cluster.directory / CONFIG_NAME).write_text('node = "node2"')
    code, out, err = wait_for_exit(start_hacore(populated_cluster.directory, "logs proc:web -n 2"))
    assert (code, out.splitlines()[1:]) == (0, ["two", "three"])
    assert "`ssh node1 hacore" in err


def test_log_is_followed_to_another_node_of_a_local_cluster(populated_cluster: FakeCluster) -> None:
    write_log(populated_cluster, "node1", "before\n")
    (populated_cluster.directory / "nodes/node2").mkdir()
    with start_hacore(populated_cluster.directory, "logs proc:web -f") as process:
        try:
            assert process.stdout is not None
            assert "before\n" in process.stdout
            write_log(populated_cluster, "node2", "after\n")
            assert "after\n" in process.stdout
        finally:
            process.terminate()


@needs("journalctl", "setpriv")
def test_group_shows_journal_and_files(cluster: FakeCluster) -> None:
    cluster.operator.add(
        "group:g", node="node1", members="unit:none,proc:web", set={"web.command": "date"}, no_wait=True
    )
    write_log(cluster, "node1", "served\n")
    code, out, err = wait_for_exit(start_hacore(cluster.directory, "logs group:g"))
    assert (code, out.splitlines()[-1]) == (0, "served")
    assert "No entries" in out or "journal" in err
