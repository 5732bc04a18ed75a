"""A node is cut off while it has a service that survives the stop of its unit, and that is declared safe to kill.

Each case has a cluster of its own, because the reset that one service causes would also end the others. Each
service declares that it holds nothing, so the reset must follow from what the node finds by itself.
"""

from collections.abc import Callable

import pytest

from tests.system.engines.lab import LAB_MARKS, ONESHOT, EngineCluster, EngineMachine

pytestmark = LAB_MARKS


def check_failover(cluster: EngineCluster, is_on: Callable[[EngineMachine], bool], fault: str = "") -> None:
    """Start unit:app on a, run ``fault`` there, and cut a off: the service must be gone there when b has it."""
    cluster.add("unit:app", if_isolated="kill", shared_storage=False, holds=["nothing"])
    cluster.wait_for("the start", lambda: is_on(cluster.a) and cluster.is_started("unit:app"))
    cluster.a.run_ok(fault)
    cluster.net.unplug(0)
    cluster.wait_for("the recovery", lambda: is_on(cluster.b))
    assert not is_on(cluster.a), f"it runs twice\n{cluster.describe()}"


def test_guest_that_ignores_its_shutdown_ends_before_the_recovery(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.define_guest("app")
        machine.write_unit("app", ONESHOT, "ExecStart=virsh start app", "ExecStop=virsh shutdown app")
    check_failover(cluster, lambda machine: machine.is_running("app"))


def test_container_whose_stop_command_fails_ends_before_the_recovery(cluster: EngineCluster) -> None:
    cluster.write_project("app")
    check_failover(cluster, lambda machine: machine.is_running("app"), "rm /srv/app/docker-compose.yml")


@pytest.mark.search
def test_busy_mount_ends_before_the_recovery(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_unit("app", ONESHOT, "ExecStart=mount --mkdir --bind /home /data", "ExecStop=umount /data")
    keep_busy = "systemd-run --service-type=exec --working-directory=/data sleep infinity"
    check_failover(cluster, lambda machine: machine.has("findmnt /data"), keep_busy)


@pytest.mark.search
def test_mount_that_a_unit_pulls_in_ends_before_the_recovery(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write("/etc/systemd/system/data.mount", "[Mount]\nWhat=/home\nWhere=/data\nOptions=bind")
        machine.write_unit("app", "ExecStart=sleep infinity", "[Unit]", "RequiresMountsFor=/data")
    check_failover(cluster, lambda machine: machine.has("findmnt /data"))


@pytest.mark.search
def test_address_without_a_stop_command_ends_before_the_recovery(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_unit("app", ONESHOT, "ExecStart=ip address add 192.0.2.8/32 dev eth0")
    check_failover(cluster, lambda machine: machine.has("ip address | grep -F 192.0.2.8"))
