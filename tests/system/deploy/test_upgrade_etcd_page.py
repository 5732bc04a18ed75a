"""Runs the commands of docs/upgrade.md#upgrade-etcd under a cluster that was set up as in docs/install.md."""

import json
from functools import partial

import pytest

from tests.support.doc_commands import read_sections
from tests.support.etcd.releases import PROGRAMS, SERIES
from tests.support.needs import needs
from tests.support.waiting import wait_for
from tests.system.deploy.machines import DEPLOY_MARKS, MAX_WAIT_S, DeployedCluster

pytestmark = [*DEPLOY_MARKS, needs(*(PROGRAMS[series] for series in SERIES)), pytest.mark.search]

SERVICE_COMMAND = "sleep 86400"


def deploy(cluster: DeployedCluster) -> None:
    """Set up a cluster on Debian's etcd, with a service on each machine, so that all watchdogs are armed."""
    cluster.deploy()
    for name, machine in cluster.machines.items():
        machine.operator.add(f"proc:{name}", node=name, command=f"exec {SERVICE_COMMAND}")
    wait_for("the services", lambda: all(find_service_pids(cluster)), MAX_WAIT_S)


def find_service_pids(cluster: DeployedCluster) -> list[str]:
    return cluster.run_on_all(f"pgrep -xf '{SERVICE_COMMAND}' || true")


def run_step(cluster: DeployedCluster, name: str, number: int) -> str:
    """Run a step of the page on a machine, with the functions of step 1, and return the output."""
    steps = [block for _, (block,) in read_sections("upgrade.md#Upgrade etcd")]
    return cluster.run_ok(name, f"{steps[0]}\n{steps[number - 1]}")


def has_series(cluster: DeployedCluster, series: str) -> bool:
    versions = [json.loads(line)["etcdcluster"] for line in run_step(cluster, "alpha", 3).splitlines()]
    return versions == [f"{series}.0"] * len(cluster.machines)


def test_upgrade_resets_no_machine_and_interrupts_no_service(cluster: DeployedCluster) -> None:
    deploy(cluster)
    pids = find_service_pids(cluster)
    assert has_series(cluster, SERIES[0])
    assert {machine.watchdog.state() for machine in cluster.machines.values()} == {"active"}
    for series in SERIES:  # Debian's release of the first series is too old for a direct upgrade
        cluster.install_program(PROGRAMS[series], "/opt/etcd-new/etcd")
        for name in cluster.machines:
            run_step(cluster, name, 2)
        wait_for(f"the cluster version {series}", partial(has_series, cluster, series), MAX_WAIT_S)
    for name, machine in cluster.machines.items():
        machine.operator.pass_doctor()
        # A new service starts only if the master and this LRM work with the new etcd.
        machine.operator.add(f"proc:new-{name}", node=name, command="exec sleep 999")
        machine.run_ok("until pgrep -xf 'sleep 999'; do sleep 1; done")
    assert cluster.reset_machines() == set()
    assert find_service_pids(cluster) == pids
    cluster.check_traces()
