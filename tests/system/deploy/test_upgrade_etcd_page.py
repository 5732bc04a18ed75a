"""Runs the commands of docs/howto/upgrade-etcd.md under a cluster that was set up as in docs/deploy.md."""

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.support.doc_commands import read_sections
from tests.support.etcd.cluster import wait_for
from tests.support.etcd.releases import PROGRAMS, SERIES
from tests.support.needs import needs
from tests.support.systemd_machine import ROOT
from tests.system.deploy import test_deploy_page as deployment
from tests.system.deploy.test_deploy_page import MACHINES_BY_HEADING, MAX_WAIT_S, DeployedCluster, check_traces

pytestmark = [*deployment.pytestmark, needs("curl", *(PROGRAMS[series] for series in SERIES))]

PAGE = ROOT / "docs" / "howto" / "upgrade-etcd.md"
SERVICE_COMMAND = "sleep 86400"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[DeployedCluster]:
    """A cluster on the oldest series, with a service on each machine, so that all watchdogs are armed."""
    with ExitStack() as cleanup:
        cluster = DeployedCluster(tmp_path, cleanup)
        for title, blocks in read_sections(deployment.PAGE):
            if "The store" in title:
                copy_program(cluster, SERIES[0], "/usr/bin/etcd")
            if "A service" in title:
                break
            if title.endswith(tuple(MACHINES_BY_HEADING)):
                cluster.run_section(title, blocks)
        for name, machine in cluster.machines.items():
            machine.run_ok(f"hacore add proc:{name} --node {name} --command 'exec {SERVICE_COMMAND}'")
        wait_for("the services", lambda: all(find_service_pids(cluster)), MAX_WAIT_S)
        yield cluster


def copy_program(cluster: DeployedCluster, series: str, target: str) -> None:
    shutil.copy(PROGRAMS[series], cluster.wheels / "etcd")
    for machine in cluster.machines.values():
        machine.run_ok(f"install -D /srv/wheels/etcd {target}")


def find_service_pids(cluster: DeployedCluster) -> list[str]:
    return [machine.run_ok(f"pgrep -xf '{SERVICE_COMMAND}' || true") for machine in cluster.machines.values()]


def run_step(cluster: DeployedCluster, name: str, number: int) -> str:
    """Run a step of the page on a machine, with the functions of step 1, and return the output."""
    steps = [block for _, (block,) in read_sections(PAGE)]
    script = f"{steps[0]}\n{steps[number - 1]}"
    return cluster.machines[name].run_ok(script.replace("10.0.0.", f"{cluster.net.subnet}."))


def has_series(cluster: DeployedCluster, series: str) -> bool:
    versions = [json.loads(line)["etcdcluster"] for line in run_step(cluster, "alpha", 3).splitlines()]
    return versions == [f"{series}.0"] * len(cluster.machines)


def test_upgrade_resets_no_machine_and_interrupts_no_service(cluster: DeployedCluster) -> None:
    pids = find_service_pids(cluster)
    assert has_series(cluster, SERIES[0])
    assert {machine.watchdog.state() for machine in cluster.machines.values()} == {"active"}
    for series in SERIES[1:]:
        copy_program(cluster, series, "/opt/etcd-new/etcd")
        for name in cluster.machines:
            run_step(cluster, name, 2)
        wait_for(f"the cluster version {series}", partial(has_series, cluster, series), MAX_WAIT_S)
    for name, machine in cluster.machines.items():
        machine.run_ok("hacore doctor")
        # A new service starts only if the master and this LRM work with the new etcd.
        machine.run_ok(f"hacore add proc:new-{name} --node {name} --command 'exec sleep 999'")
        machine.run_ok("until pgrep -xf 'sleep 999'; do sleep 1; done")
    assert cluster.reset_machines() == set()
    assert find_service_pids(cluster) == pids
    check_traces(cluster)
