"""Interrupted migrations in a cluster: never two copies, and the guest ends up running and guarded on one node.

The client of the module fails each test in which two copies write, or a confirmed write is lost.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, expect_error, quote
from tests.support.clusters.systemd_cluster import MAX_WAIT_S
from tests.system.engines.guests import GUEST_MARKS, QEMU, SID, Client, follow_guide
from tests.system.engines.guide import cut_power, isolate
from tests.system.engines.lab import EngineCluster, EngineMachine

pytestmark = [*GUEST_MARKS, pytest.mark.once]

KILL_VIRSH = "pkill -KILL -x virsh"
KILL_QEMU = f"pkill -KILL -f '{QEMU}'"
FULL_SPEED = "virsh migrate-setspeed web 10000"


@dataclass
class Move:
    """A move of the guest, which has run on ``source`` since ``boot``."""

    cluster: EngineCluster
    client: Client
    source: EngineMachine
    target: EngineMachine
    boot: int

    def begin(self) -> None:
        """Return during the copy, which takes 24 s at this speed."""
        self.source.run_ok("virsh migrate-setspeed web 1")
        self.source.operator.move(SID, self.target.name, no_wait=True)
        self.wait_for("virsh domjobinfo web | grep -E 'Data processed: .* MiB'")

    def hold_last_step(self) -> None:
        """Begin, and let the copy finish while the target's libvirtd hangs."""
        self.begin()
        self.target.run_ok("pkill -STOP -x libvirtd")
        self.source.run_ok(FULL_SPEED)
        self.wait_for("grep \"^<domstatus state='paused'\" /run/libvirt/qemu/web.xml")

    def wait_for(self, test: str) -> None:
        """Wait until the command succeeds on the source."""
        self.cluster.wait_for_success(self.source, test)

    def check_end(self, machine: EngineMachine, *, was_rebooted: bool = False) -> None:
        self.client.wait_for_answer(machine)
        found, _, boot = self.client.wait_until_settled()
        assert (found.name, boot != self.boot) == (machine.name, was_rebooted), self.cluster.describe()


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with follow_guide(tmp_path_factory.mktemp("lab")) as found:
        yield found


@pytest.fixture
def move(client: Client) -> Move:
    return Move(client.cluster, client, *client.wait_until_settled())


@pytest.mark.parametrize(
    ("interruption", "was_rebooted"),
    [
        (KILL_VIRSH, False),  # by itself, libvirt would continue
        ("pkill -KILL -x libvirtd", False),
        (KILL_QEMU, True),
    ],
    ids=["virsh", "libvirtd", "qemu"],
)
def test_interrupted_copy_leaves_the_guest_on_the_source(move: Move, interruption: str, was_rebooted: bool) -> None:
    move.begin()
    move.source.run_ok(interruption)
    move.check_end(move.source, was_rebooted=was_rebooted)


@pytest.mark.search
def test_killed_lrm_leaves_the_guest_on_the_source(move: Move) -> None:
    move.begin()
    move.source.deaths.expect()
    move.source.run_ok("kill -KILL $(ps -o ppid= -C virsh)")
    move.check_end(move.source)


@pytest.mark.search
def test_stop_during_the_copy_leaves_the_guest_on_the_source(move: Move) -> None:
    move.begin()
    move.source.operator.stop(SID, timeout=MAX_WAIT_S)
    move.source.operator.start(SID, no_wait=True)
    move.check_end(move.source, was_rebooted=True)


@pytest.mark.parametrize("interruption", [KILL_VIRSH, KILL_QEMU], ids=["virsh", "qemu"])
def test_migration_that_is_interrupted_after_the_copy_is_completed(move: Move, interruption: str) -> None:
    move.hold_last_step()
    move.source.run_ok(interruption)
    move.target.run_ok("pkill -CONT -x libvirtd")
    move.check_end(move.target)


@pytest.mark.search
def test_target_whose_last_answer_is_lost_never_runs(move: Move) -> None:
    """Without --suspend, libvirt runs both."""
    move.hold_last_step()
    move.wait_for("grep perform3_done /run/libvirt/qemu/web.xml")
    source = move.cluster.both.index(move.source)
    move.cluster.net.drop(source, [1 - source])
    move.target.run_ok("pkill -CONT -x libvirtd")
    move.client.wait_for_answer(move.source)
    assert move.target.has_process(QEMU)
    move.cluster.net.heal()
    move.check_end(move.source)


def test_isolated_source_is_reset_and_the_guest_boots_on_the_target(move: Move) -> None:
    move.begin()
    with isolate(move.cluster, move.source):
        move.source.run_ok(KILL_QEMU)
        move.client.wait_for_answer(move.target)
    move.check_end(move.target, was_rebooted=True)


@pytest.mark.search
def test_outdated_memory_on_the_target_is_not_resumed_when_the_source_fails(move: Move) -> None:
    move.hold_last_step()
    move.client.wait_for_answer(move.source)
    with cut_power(move.cluster, move.source):
        move.target.run_ok("pkill -CONT -x libvirtd")
        move.client.wait_for_answer(move.target)
    move.check_end(move.target, was_rebooted=True)


@pytest.mark.search
def test_failed_target_leaves_the_guest_on_the_source(move: Move) -> None:
    move.begin()
    with cut_power(move.cluster, move.target):
        move.cluster.wait_for_status(
            move.source, "the end of the move", lambda status: status.services[SID].state == "started"
        )
    move.check_end(move.source)


@pytest.mark.search
def test_migration_that_takes_too_long_is_aborted(move: Move) -> None:
    operator = move.source.operator
    operator.set(SID, set={"migrate_timeout": 3})
    move.source.run_ok("virsh migrate-setspeed web 1")
    try:
        with expect_error(ErrorKind.FAILED, quote("timed out after") + " 3 s"):
            operator.move(SID, move.target.name, timeout=MAX_WAIT_S)
    finally:  # the later tests share the guest
        operator.set(SID, set={"migrate_timeout": ""}, no_wait=True)
    move.check_end(move.source)


@pytest.mark.search
def test_cancelled_migration_leaves_the_guest_on_the_source(move: Move) -> None:
    move.begin()
    move.target.operator.cancel_move(SID, timeout=MAX_WAIT_S)
    move.check_end(move.source)


@pytest.mark.search
def test_migration_that_is_cancelled_too_late_is_completed(move: Move) -> None:
    move.hold_last_step()
    move.wait_for("grep perform3_done /run/libvirt/qemu/web.xml")
    move.source.operator.cancel_move(SID, no_wait=True)
    move.cluster.wait_for("the end of virsh", lambda: not move.source.has_process("^virsh .* migrate "))
    move.target.run_ok("pkill -CONT -x libvirtd")
    move.check_end(move.target)


@pytest.mark.search
def test_slow_migration_is_not_stalled(move: Move) -> None:
    move.source.operator.set(SID, set={"stall_timeout": 12})
    move.begin()
    move.source.operator.set(SID, set={"stall_timeout": ""}, no_wait=True)
    move.check_end(move.target)


@pytest.mark.parametrize("side", ["target", "source"])
@pytest.mark.search
def test_stalled_migration_is_aborted(move: Move, side: str) -> None:
    """A stopped QEMU answers libvirt as little as one that waits for its disk."""
    move.source.operator.set(SID, set={"stall_timeout": 12})
    move.begin()
    move.wait_for("virsh domjobinfo web | grep -E 'Data processed: +([6-9]|1[0-9]).* MiB'")
    stalled = move.source if side == "source" else move.target
    stalled.run_ok(f"pkill -STOP -f '{QEMU}'")
    stalled.operator.set(SID, set={"stall_timeout": ""}, no_wait=True)
    move.cluster.wait_for("the end of virsh", lambda: not move.source.has_process("^virsh .* migrate "))
    move.cluster.wait_for_warning(move.source, WarningCode.MOVE_INTERRUPTED, SID, quote("no progress for") + " 12 s")
    move.source.run_ok(f"pkill -CONT -f '{QEMU}'")
    move.check_end(move.source)


@pytest.mark.search
def test_target_that_could_start_the_guest_by_itself_is_refused(move: Move) -> None:
    move.source.run_ok("virsh dumpxml --migratable web > /srv/shared/web.xml")
    move.target.run_ok("virsh define /srv/shared/web.xml")
    with pytest.raises(CommandError) as failure:
        move.source.operator.move(SID, move.target.name, timeout=MAX_WAIT_S)
    _, reason, advice = failure.value.message.rpartition(quote("could start it, too"))
    assert reason, failure.value
    move.target.run_ok(advice.split("`")[1])
    move.check_end(move.source)


def test_guest_that_was_migrated_by_hand_is_not_started_a_second_time(move: Move) -> None:
    move.source.run_ok(f"{FULL_SPEED}; virsh migrate --live web qemu+ssh://{move.target.name}/system")

    def is_reported(status: ClusterStatus) -> bool:
        return any(quote("migrated without hacore") in warning.text for warning in status.warnings)

    move.cluster.wait_for_status(move.source, "the warning", is_reported)
    move.cluster.wait_for("the end of the copy", lambda: not move.target.has_process(QEMU))
    assert not move.source.has_process(QEMU)
    move.source.run_ok("rm /var/lib/hacore/services/*.guest")
    move.check_end(move.source, was_rebooted=True)


@pytest.mark.parametrize("policy", ["migrate", "failover"])
@pytest.mark.search
def test_guest_outlives_the_beginning_of_a_shutdown(move: Move, policy: str) -> None:
    """systemd must leave the guest, libvirtd and ssh to hacore, also without libvirt-guests."""
    _, shutdowns = move.client.disk.read_counters()
    move.source.operator.set_settings({"shutdown_policy": policy})
    move.source.run_ok(f"{FULL_SPEED}; systemctl poweroff --no-block")
    move.cluster.wait_until_off(move.source)
    was_rebooted = move.client.wait_for_answer(move.target).boot != move.boot
    move.source.power_off()
    move.source.boot()
    assert was_rebooted == move.client.disk.read_counters()[1] - shutdowns == (policy == "failover")
