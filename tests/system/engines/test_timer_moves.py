"""The runs of timers during moves and faults, between this computer's systemd and that of Debian 13."""

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import select_subjects
from tests.support.clusters.systemd_cluster import MAX_WAIT_S, TwoNodeCluster
from tests.support.machine import HostMachine, Machine
from tests.system.engines.lab import ENGINE_ROOT, LAB_MARKS, LabMachine

pytestmark = LAB_MARKS

JOBS = {"unit:alone.timer": "alone", "group:shop": "member"}
"""By service: the name of its timer and job."""
LAST_DATE_S = 4_000_000_000
PREPARE_DEBIAN = """
for unit in docker containerd libvirtd libvirt-guests; do ln -sf /dev/null etc/systemd/system/$unit.service; done
ln -sf /usr/share/zoneinfo/Asia/Tokyo etc/localtime
"""


def create_machine(name: str, path: Path, command_prefix: Sequence[str]) -> Machine:
    if name == "a":
        return HostMachine(name, path, command_prefix)
    return LabMachine(name, path, command_prefix, ENGINE_ROOT, PREPARE_DEBIAN)


class TimerCluster(TwoNodeCluster[Machine]):
    """Its timers run only at the times that a test adds. Each job appends its node to a shared file."""

    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        super().__init__(path, cleanup, create_machine)
        for name in JOBS.values():
            (self.a.shared / name).touch()
            for machine in self.both:
                job = f"echo %H >> /srv/shared/{name}; test ! -e /srv/shared/broken"
                machine.write_unit(name, "Type=oneshot", f"ExecStart=sh -c '{job}'")
                machine.write(f"/etc/systemd/system/{name}.timer", "[Timer]\nPersistent=yes\nAccuracySec=1ms")
        self.schedule(LAST_DATE_S)

    def schedule(self, at_s: float) -> int:
        date = time.strftime("%F %T UTC", time.gmtime(at_s))
        files = " ".join(f"/etc/systemd/system/{name}.timer" for name in JOBS.values())
        for machine in self.running_machines().values():
            machine.run_ok(f"echo OnCalendar={date} | tee -a {files}; systemctl daemon-reload")
        return int(at_s)

    def pass_due_time(self) -> None:
        due_s = self.schedule(time.time() + 2)
        self.wait_for("the due time", lambda: time.time() > due_s)

    def set_stamps(self, machine: Machine, date: str) -> None:
        stamps = " ".join(f"stamp-{name}.timer" for name in JOBS.values())
        machine.run_ok(f"mkdir -p /var/lib/systemd/timers; cd /var/lib/systemd/timers; touch -d '{date}' {stamps}")

    def start_all(self) -> None:
        for sid in JOBS:
            self.b.operator.start(sid, timeout=MAX_WAIT_S)

    def stop_all(self) -> None:
        for sid in JOBS:
            self.b.operator.stop(sid, timeout=MAX_WAIT_S)

    def move_all(self, node: str) -> None:
        for sid in JOBS:
            self.b.operator.move(sid, node, timeout=MAX_WAIT_S)

    def read_runs(self) -> set[str]:
        return {"".join((self.a.shared / name).read_text().split()) for name in JOBS.values()}

    def wait_for_timers(self, node: str, next_run_at_s: int = LAST_DATE_S) -> ClusterStatus:
        """Return the status when both timers wait on the node, and nothing is due before that time."""

        def are_waiting(status: ClusterStatus) -> bool:
            found = [(status.services[timer.service].node, timer.next_run_at_s) for timer in status.timers]
            return found == [(node, next_run_at_s)] * len(JOBS)

        return self.wait_for_status(self.b, f"the timers on {node}", are_waiting)

    def expect(self, node: str, runs: str, result: str) -> None:
        """Wait for the timers on the node. ``runs`` has the node of each run so far; ``result`` is that of the last."""
        self.wait_for(f"the runs {runs}", lambda: all(len(it) >= len(runs) for it in self.read_runs()))
        self.wait_for(f"the result {result}", lambda: self.list_last_runs(node) == {(runs[-1], result)})
        warned = set(select_subjects(self.wait_for_timers(node).warnings, WarningCode.TIMER_FAILING))
        assert self.read_runs() == {runs}
        assert warned == (set() if result == "success" else {*JOBS})

    def list_last_runs(self, node: str) -> set[tuple[str, str] | None]:
        runs = (timer.last_run for timer in self.wait_for_timers(node).timers)
        return {(run.node, run.result) if run else None for run in runs}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[TimerCluster]:
    with ExitStack() as cleanup:
        cluster = TimerCluster(tmp_path, cleanup)
        # Neither an old stamp nor a date in the past may cause a run when the timer is added.
        cluster.set_stamps(cluster.a, "2 hours ago")
        cluster.schedule(time.time() - 3600)
        for machine in cluster.both:
            machine.write_unit("web", "ExecStart=sleep infinity")
        cluster.add("unit:alone.timer")
        cluster.add("group:shop", members="unit:web,unit:member.timer")
        assert cluster.list_last_runs("a") == {None}
        yield cluster


def test_moves_neither_repeat_nor_skip_a_run(cluster: TimerCluster) -> None:
    a, b = cluster.both
    # A run falls due while no node has the timer, and the next node has never had it.
    cluster.stop_all()
    cluster.pass_due_time()
    cluster.move_all("b")
    cluster.start_all()
    cluster.expect("b", "b", "success")

    # Right after a run, the timer returns to a node with an older stamp.
    cluster.pass_due_time()
    cluster.wait_for("the run", lambda: cluster.read_runs() == {"bb"})
    cluster.move_all("a")
    cluster.expect("a", "bb", "success")

    (a.shared / "broken").touch()
    cluster.pass_due_time()
    cluster.expect("a", "bba", "exit-code")
    cluster.move_all("b")
    cluster.expect("b", "bba", "exit-code")
    (a.shared / "broken").unlink()
    b.run_ok("systemctl start alone member")
    cluster.expect("b", "bbab", "success")

    # The machines share a clock. So the stamps and dates are those of a node whose clock is ahead.
    cluster.set_stamps(b, "15 seconds")
    cluster.stop_all()
    cluster.schedule(int(b.run_ok("stat -c %Y /var/lib/systemd/timers/stamp-alone.timer")) - 1)
    cluster.move_all("a")
    cluster.start_all()
    cluster.wait_for_timers("a")
    assert cluster.read_runs() == {"bbab"}


@pytest.mark.search
def test_faults_repeat_no_run(cluster: TimerCluster) -> None:
    a, b = cluster.both
    # While the store is down, the job runs, and a timer that has ended is restarted.
    cluster.etcd.pause()
    a.run_ok("systemctl stop alone.timer")
    cluster.pass_due_time()
    cluster.wait_for("the run", lambda: cluster.read_runs() == {"a"})
    cluster.etcd.resume()
    cluster.expect("a", "a", "success")

    # An isolated node begins a run that it cannot record.
    due_s = cluster.schedule(time.time() + 30)
    cluster.wait_for_timers("a", due_s)
    cluster.wait_for("the time before the run", lambda: time.time() > due_s - 4)
    cluster.net.unplug(0)
    cluster.expect("b", "aa", "unknown")

    # The last node is off when a run falls due.
    due_s = cluster.schedule(time.time() + 10)
    b.power_off()
    cluster.wait_for("the due time", lambda: time.time() > due_s)
    b.boot()
    cluster.expect("b", "aab", "success")
