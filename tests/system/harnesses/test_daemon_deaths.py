"""Each harness fails its test if a daemon dies of a signal that the test has not sent."""

import os
import signal
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from hacore.admin.machine.processes import is_waiting_spare
from hacore.linux.procfs import children
from tests.support.clusters.process_cluster import ProcessCluster, find_processes
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.daemon_deaths import DEATH
from tests.support.etcd.member import needs_etcd, one_member
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines
from tests.support.pmxcfs.pmxcfs_cluster import pmxcfs_cluster
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import watchdog_machine

pytestmark = [needs_etcd, needs_namespaces, *needs_machines]


def kill_and_wait(pid: int, number: int) -> None:
    """Send a signal that no harness sees, and wait until the process is gone."""
    os.kill(pid, number)
    wait_until(lambda: not Path(f"/proc/{pid}").exists())


def kill_child(word: Path) -> None:
    """Kill the process that has this word in its command line, and leave it to its harness to reap it."""
    (pid,) = find_processes(word)
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


def close_with_failure(cleanup: ExitStack) -> str:
    with pytest.raises(AssertionError, match="the test has not sent") as failure:
        cleanup.close()
    return str(failure.value)


def test_process_cluster_fails(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        cluster = cleanup.enter_context(closing(ProcessCluster(tmp_path)))
        cluster.settle()
        main = cluster.host_status()["node1"]["pid"]
        wait_until(lambda: any(map(is_waiting_spare, children(main))))
        kill_and_wait(next(filter(is_waiting_spare, children(main))), signal.SIGKILL)
        kill_and_wait(cluster.daemon_pid("node1", "lrm"), signal.SIGSEGV)
        kill_and_wait(cluster.host_status()["node2"]["pid"], signal.SIGKILL)
        cluster.send_signal(cluster.daemon_pid("node3", "crm"), signal.SIGKILL)
        # Until this death is logged, its signal would explain one of the others.
        console = cluster.home("node3") / "console.log"
        cluster.wait_for("the report of the CRM's death", lambda: DEATH.search(console.read_text()))
        cluster.wait_for("a new LRM", lambda: cluster.daemon_pids("node1", "lrm"))
        cluster.settle()
        failure = close_with_failure(cleanup)
    assert "has not sent 3 of" in failure
    for daemon, number in (("watchdog", 9), ("lrm", 11), ("node", 9)):
        assert f"daemon {daemon} was killed by signal {number}" in failure


def test_machine_fails_for_deaths_in_each_of_its_boots(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        cluster = TwoNodeCluster(tmp_path, cleanup, HostMachine)
        machine = cluster.a
        machine.run_ok("pkill -KILL --oldest -f '[d]aemon crm'")
        cluster.wait_for_success(machine, "journalctl -u hacore | grep -q 'daemon crm was killed'")
        machine.power_off()
        machine.boot()
        machine.run_ok("systemctl start hacore; systemctl kill --signal KILL hacore")
        cluster.wait_for_success(
            machine, "test $(systemctl show -P NRestarts hacore) = 1 && systemctl is-active hacore"
        )
        machine.run_ok("kill -SEGV $(systemctl show -P MainPID hacore)")
        cluster.wait_for_success(machine, "journalctl -u hacore | grep -q status=11/SEGV")
        machine.power_off()
        failure = close_with_failure(cleanup)
    assert "has not sent 2 of" in failure
    assert "daemon crm was killed by signal 9" in failure
    assert "hacore.service: Main process exited" in failure


def test_member_of_etcd_fails(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        member = cleanup.enter_context(one_member(tmp_path))
        with member.connect():
            kill_child(member.data)
        assert "etcd was killed by signal 9" in close_with_failure(cleanup)


def test_watchdog_driver_fails(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        cleanup.enter_context(watchdog_machine(tmp_path))
        kill_child(tmp_path / "fuse")
        assert "driver was killed by signal 9" in close_with_failure(cleanup)


def test_pmxcfs_fails(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        server = cleanup.enter_context(pmxcfs_cluster(tmp_path)).servers["pve2"]
        server.kill()
        server.wait()
        assert "pmxcfs was killed by signal 9" in close_with_failure(cleanup)
