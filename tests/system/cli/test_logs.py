"""``hacore logs``."""

import shlex
import sys
from pathlib import Path

import pytest

from hacore.node.config.machine import CONFIG_NAME
from hacore.node.reports.service_logs import LOG_CAP_BYTES, cap_logs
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
    assert "three" not in operate(populated_cluster.directory).logs("proc:web", node="node1")
    (populated_cluster.directory / CONFIG_NAME).write_text('node = "node2"')
    code, out, err = wait_for_exit(start_hacore(populated_cluster.directory, "logs proc:web -n 2 --node node2"))
    assert (code, out.splitlines()[1:], err) == (0, ["two", "three"], "")


def test_last_lines_are_shown_right_after_a_cut(populated_cluster: FakeCluster) -> None:
    write_log(populated_cluster, "node1", "x\n" * LOG_CAP_BYTES + "last words\n")
    assert cap_logs(populated_cluster.directory / "nodes/node1")
    assert "last words" in operate(populated_cluster.directory).logs("proc:web")


@pytest.mark.parametrize(("reached", "exit_code", "lines"), [("{node}", 0, ["two", "three"]), ("node3", 1, [])])
def test_log_is_fetched_from_the_services_node(
    populated_cluster: FakeCluster, reached: str, exit_code: int, lines: list[str]
) -> None:
    write_log(populated_cluster, "node1", "one\ntwo\nthree\n")
    for node in ("node2", "node3"):
        write_log(populated_cluster, node, "stopped\n")
    config = populated_cluster.directory / CONFIG_NAME
    config.write_text('node = "node2"')
    # The directory becomes that of the other machine.
    login = f"""echo 'node = "{reached}"' > {config}; PATH={Path(sys.executable).parent}:$PATH; eval "$0" """
    via = shlex.join(["sh", "-c", login]).encode()
    code, out, _ = wait_for_exit(start_hacore(populated_cluster.directory, "logs proc:web -n 2 --via", via))
    assert (code, out.splitlines()[1:]) == (exit_code, lines)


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
