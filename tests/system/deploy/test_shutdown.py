"""Shutdowns of whole machines, with systemd and a member of etcd on each."""

import pytest

from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import select_subjects
from tests.support.waiting import wait_for
from tests.system.deploy.machines import DEPLOY_MARKS, MAX_WAIT_S, DeployedCluster

pytestmark = DEPLOY_MARKS

WRITER = """
cat > /usr/local/bin/writer <<'END'
#!/bin/sh
exec >> /srv/shared/log
trap 'sleep $2; echo $1 stopped; exit' TERM
echo $1 started
while :; do sleep 1 & wait; done
END
chmod +x /usr/local/bin/writer
printf '[Service]\\nExecStart=writer db 0\\nKillMode=mixed\\n' > /etc/systemd/system/db.service
printf '[Service]\\nExecStart=writer app 20\\nKillMode=mixed\\n' > /etc/systemd/system/app.service
systemctl daemon-reload
"""
"""The application takes longer to stop than a lease lasts."""
STARTED, STOPPED = ["db started", "app started"], ["app stopped", "db stopped"]


@pytest.fixture
def shop(cluster: DeployedCluster) -> DeployedCluster:
    cluster.deploy()
    cluster.run_on_all(WRITER)
    cluster.operate("alpha").add("group:shop", node="alpha", members="unit:db,unit:app")
    cluster.settle()
    assert take_log(cluster) == STARTED
    return cluster


def take_log(cluster: DeployedCluster) -> list[str]:
    lines = (cluster.shared / "log").read_text().splitlines()
    (cluster.shared / "log").write_text("")
    return lines


def wait_for_extended_lease(cluster: DeployedCluster) -> None:
    """Wait until alpha keeps its services without the store."""

    def is_extended() -> bool:
        outage = cluster.operate("alpha").outage()
        return outage is not None and any("alpha" in peer.extended_by for peer in outage.peers.values())

    wait_for("the extended lease", is_extended, MAX_WAIT_S)


def wait_for_move(cluster: DeployedCluster) -> None:
    log = cluster.shared / "log"
    wait_for("the move", lambda: STARTED[-1] in log.read_text(), MAX_WAIT_S)
    assert take_log(cluster) == STOPPED + STARTED


def check_return(cluster: DeployedCluster) -> None:
    assert take_log(cluster) == STOPPED
    for machine in cluster.machines.values():
        if not machine.is_on():
            machine.boot()
    cluster.settle()
    assert take_log(cluster) == STARTED
    shop = cluster.operate("alpha").status().services["group:shop"]
    assert [shop.exits, *(member.exits for member in shop.members)] == [0, 0, 0]
    assert not cluster.reset_machines()


def test_reboot_of_one_machine_and_power_off_of_all(shop: DeployedCluster) -> None:
    shop.take_down("alpha", "systemctl reboot")
    wait_for_move(shop)
    shop.machines["alpha"].boot()
    wait_for_move(shop)
    shop.settle()
    for name in ("gamma", "beta", "alpha"):
        shop.machines[name].run("systemctl poweroff")
    wait_for("all to go down", lambda: not shop.running_machines(), MAX_WAIT_S)
    check_return(shop)


@pytest.mark.search
def test_last_machine_keeps_its_services_without_the_quorum_and_stops_them(shop: DeployedCluster) -> None:
    shop.take_down("gamma", "systemctl poweroff")
    shop.take_down("beta", "systemctl reboot")
    wait_for_extended_lease(shop)
    assert take_log(shop) == []
    shop.take_down("alpha", "systemctl poweroff")
    check_return(shop)


@pytest.mark.search
def test_reboot_of_the_idle_node_leaves_services_running_although_the_witness_is_dead(cluster: DeployedCluster) -> None:
    cluster.deploy_with_witness()
    cluster.run_on_all(WRITER)
    cluster.operate("alpha").add("unit:db", node="alpha")
    cluster.operate("alpha").start("unit:db", timeout=60)
    cluster.take_down("gamma", "systemctl poweroff")
    cluster.take_down("beta", "systemctl reboot")
    alpha = cluster.machines["alpha"]
    wait_for_extended_lease(cluster)
    alpha.run("sleep 20")  # longer than a lease lasts
    cluster.machines["beta"].boot()

    def has_quorum() -> bool:
        status = alpha.operator.try_status()
        return status is not None and not select_subjects(status.warnings, WarningCode.LEASE_EXTENDED)

    wait_for("the quorum", has_quorum, MAX_WAIT_S)
    assert take_log(cluster) == ["db started"]
    assert not alpha.run("systemctl is-active db").returncode
    assert not cluster.reset_machines()
