"""The commands that set a machine up report with --json whether they have changed anything."""

import msgspec

from hacore.admin.cli.setup_commands import SetupChange
from tests.system.deploy.machines import DEPLOY_MARKS, INSTALL, DeployedCluster

pytestmark = DEPLOY_MARKS

CREATE = "cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 --witness"


def set_up_twice(cluster: DeployedCluster, name: str, command: str) -> SetupChange:
    """Run a command that must change something only the first time, and return its last answer."""
    for is_first in (True, False):
        done = cluster.run(name, f"hacore {command} --json")
        assert done.returncode == 0, done.stderr
        answer = msgspec.json.decode(done.stdout, type=SetupChange)
        assert answer.changed == is_first, command
    return answer


def test_repeated_setup_changes_nothing(cluster: DeployedCluster) -> None:
    for name in ("alpha", "beta"):
        cluster.run_ok(name, INSTALL)
    created = set_up_twice(cluster, "alpha", CREATE)
    assert (created.node, created.etcd_members, created.lacks_machines) == ("alpha", ["alpha"], True)
    assert set_up_twice(cluster, "beta", "node join root@alpha").etcd_members == ["alpha", "beta"]
    cluster.run_ok("alpha", "hacore cluster backup /srv/shared/cluster.hacore")

    cluster.power_off("beta")
    assert set_up_twice(cluster, "alpha", "cluster recover --yes").etcd_members == ["alpha"]

    cluster.destroy("alpha")
    cluster.run_ok("alpha", INSTALL)
    assert set_up_twice(cluster, "alpha", "cluster restore /srv/shared/cluster.hacore --yes").node == "alpha"
