"""Upgrades a cluster from the package of the last release to that of this checkout, while its services run."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.etcd.cluster import wait_for
from tests.support.needs import needs, report_missing
from tests.support.systemd_machine import ROOT
from tests.system.deploy.machines import DEPLOY_MARKS, MAX_WAIT_S, PAGE, DeployedCluster, build_package, read_steps

AGENT_FILES = ("/usr/lib/ocf/resource.d/heartbeat/IPaddr2", "/usr/lib/ocf/lib")
pytestmark = [*DEPLOY_MARKS, needs("git", *AGENT_FILES)]

OLD_VERSION, OLD_COMMIT = "0.1.0", "ec3381911f46a7ad5b1588c540a621506c5c9c82"
NEW_VERSION = "99.1"
"""Stands for this checkout, which has the version of the last release until the next one."""
SERVICES = ("proc:job", "unit:daemon", "group:site")

INSTALL_SERVICES = """
tar -xf /srv/shared/agent.tar -C /
cat > /usr/local/bin/serve <<'END'
#!/bin/bash
exec 9> /srv/shared/$1.lock
flock -n 9 || echo second-copy >> /srv/shared/$1.starts
echo $HOSTNAME >> /srv/shared/$1.starts
exec -a $1 sleep infinity
END
chmod +x /usr/local/bin/serve
printf '[Service]\\nExecStart=/usr/local/bin/serve unit:daemon\\n' > /etc/systemd/system/daemon.service
systemctl daemon-reload
systemctl enable --now hacore-metrics
"""
"""Each service records its starts, and holds a lock of the kernel that all machines share."""

ADD_SERVICES = """
hacore add proc:job --node alpha --command 'exec serve proc:job'
hacore add unit:daemon --node alpha
hacore add group:site --node alpha --members ocf:address,proc:server --set server.command='exec serve group:site' \\
    --set address.agent=heartbeat:IPaddr2 --set address.parameters.ip=10.0.0.50 \\
    --set address.parameters.cidr_netmask=24 --set address.parameters.nic=eth0
"""


@pytest.fixture(scope="session")
def old_package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Debian package of the last release, built from the history."""
    archive = subprocess.run(["git", "archive", OLD_COMMIT], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        report_missing(f"the commit of release {OLD_VERSION}, which `git fetch --unshallow` gets")
    sources = tmp_path_factory.mktemp("release")
    subprocess.run(["tar", "-x"], cwd=sources, input=archive.stdout, check=True)
    return build_package(sources)


def test_upgrade_from_the_last_release(old_package: Path, cluster: DeployedCluster) -> None:
    set_up_old_cluster(cluster, old_package)
    cluster.set_version(NEW_VERSION)

    # Each node is upgraded under services that the old version has started; alpha is also rolled back.
    install(cluster, "alpha", NEW_VERSION)
    move_services(cluster, "beta")
    move_services(cluster, "alpha")
    install(cluster, "alpha", OLD_VERSION)
    move_services(cluster, "beta")
    install(cluster, "beta", NEW_VERSION)
    install(cluster, "alpha", NEW_VERSION)
    move_services(cluster, "gamma")
    install(cluster, "gamma", NEW_VERSION)
    follow_changelog(cluster)
    assert cluster.reset_machines() == set()

    cluster.machines["gamma"].power_off()
    wait_for("the failover", lambda: all(find_pids(cluster).values()), MAX_WAIT_S)
    wait_for_services(cluster)
    for sid, pids in find_pids(cluster).items():
        (heir,) = pids
        starts = (cluster.shared / f"{sid}.starts").read_text().split()
        assert starts == ["alpha", "beta", "alpha", "beta", "gamma", heir]
    assert cluster.reset_machines() <= {"gamma"}, "its emulated watchdog keeps counting without power"


def set_up_old_cluster(cluster: DeployedCluster, old_package: Path) -> None:
    (offered,) = cluster.checkout.glob("*.deb")
    shutil.copy(old_package, offered)
    shutil.copy(old_package, cluster.shared / "old.deb")
    cluster.follow(iter(read_steps(PAGE)), "The result")
    assert set(cluster.running_versions().values()) == {OLD_VERSION}
    subprocess.run(["tar", "-cf", cluster.shared / "agent.tar", *AGENT_FILES], check=True)
    for name in cluster.machines:
        cluster.run_ok(name, INSTALL_SERVICES)
    cluster.run_ok("alpha", ADD_SERVICES)
    wait_for_services(cluster)
    cluster.run_ok("alpha", "hacore doctor")


def find_pids(cluster: DeployedCluster) -> dict[str, dict[str, str]]:
    """Return the process id of each service, by machine."""
    found: dict[str, dict[str, str]] = {sid: {} for sid in SERVICES}
    for name, machine in cluster.running_machines().items():
        for sid in SERVICES:
            if pid := machine.run(f"pgrep -xf '{sid} infinity'").stdout:
                found[sid][name] = pid
    return found


def wait_for_services(cluster: DeployedCluster) -> None:
    """Wait until each machine reports that all services run, and check that the address is with its group."""

    def is_reported_by(name: str) -> bool:
        return cluster.run(name, "hacore status").stdout.count("started, running") == len(SERVICES)

    wait_for("running services", lambda: all(map(is_reported_by, cluster.running_machines())), MAX_WAIT_S)
    (holder,) = (name for name, machine in cluster.machines.items() if machine.has_address(f"{cluster.net.subnet}.50"))
    assert list(find_pids(cluster)["group:site"]) == [holder]


def install(cluster: DeployedCluster, name: str, version: str) -> None:
    """Install a version on one machine, and check that it runs there, and that no service was interrupted."""
    pids, versions = find_pids(cluster), cluster.running_versions()
    arguments = {NEW_VERSION: "./hacore_*.deb", OLD_VERSION: "--allow-downgrades /srv/shared/old.deb"}[version]
    output = cluster.run_ok(name, f"apt-get install -y {arguments}")
    assert f"{name} is back to its previous state" in output, output
    assert cluster.running_versions() == versions | {name: version}
    wait_for_services(cluster)
    assert find_pids(cluster) == pids
    fetch = "curl -fsS http://127.0.0.1:9650/metrics"
    wait_for("the metrics", lambda: "hacore_store_up 1.0" in cluster.run(name, fetch).stdout, MAX_WAIT_S)


def move_services(cluster: DeployedCluster, target: str) -> None:
    for sid in SERVICES:
        cluster.run_ok(target, f"hacore relocate {sid} {target} --wait {MAX_WAIT_S:g}")
    wait_for_services(cluster)
    assert [list(pids) for pids in find_pids(cluster).values()] == [[target]] * len(SERVICES)


def follow_changelog(cluster: DeployedCluster) -> None:
    """Run the commands that the changelog asks for once all nodes are upgraded. No warning may remain."""
    pids = find_pids(cluster)
    for name in ("beta", "gamma"):
        cluster.run_ok(name, "hacore join root@alpha")
    cluster.run_ok("alpha", "hacore settings set if_isolated=kill")
    cluster.settle()
    for name in cluster.machines:
        cluster.run_ok(name, "test -d /etc/hacore/authority; hacore doctor")
    assert find_pids(cluster) == pids
