"""The commands that set a machine up report with --json whether they have changed anything."""

import re

import msgspec
import pytest

from hacore.admin.cli.setup_commands import SetupChange
from tests.support.cluster_operator import quote
from tests.system.deploy.machines import DEPLOY_MARKS, INSTALL, DeployedCluster, format_witness_command

pytestmark = [*DEPLOY_MARKS, pytest.mark.search]

CREATE = "cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 --witness"
LIST_FILES = "find /etc/hacore /etc/etcd -maxdepth 1 -type f | sort | xargs sha256sum"


def set_up_twice(cluster: DeployedCluster, name: str, command: str) -> SetupChange:
    """Run a command that must change something only the first time, and return its last answer."""
    for is_first in (True, False):
        done = cluster.run(name, f"hacore {command} --json")
        assert done.returncode == 0, done.stderr
        answer = msgspec.json.decode(done.stdout, type=SetupChange)
        assert answer.changed == is_first, command
    return answer


def test_repeated_setup_changes_nothing(cluster: DeployedCluster) -> None:
    cluster.run_on_all(INSTALL)
    created = set_up_twice(cluster, "alpha", CREATE)
    assert (created.node, created.etcd_members, created.lacks_machines) == ("alpha", ["alpha"], True)
    assert set_up_twice(cluster, "beta", "node join root@alpha").etcd_members == ["alpha", "beta"]
    assert '"changed": true' in cluster.run_ok("alpha", format_witness_command("gamma", 3, "--json"))
    # The other node's CRM adds the witness to its file by itself.
    cluster.wait_for_output("beta", "grep 10.0.0.3:2379 /etc/hacore/hacore.toml", "https")
    before = cluster.run_on_all(LIST_FILES)
    repeated = {"alpha": f"hacore {CREATE}", "beta": "hacore node join root@alpha"}
    for name, command in (*repeated.items(), ("alpha", format_witness_command("gamma", 3))):
        printed = cluster.run_ok(name, f"{command} 2>&1")
        assert quote("nothing was changed") in printed
        assert not re.search("^(making|installing|starting) ", printed, re.MULTILINE)
    assert cluster.run_on_all(LIST_FILES) == before
    cluster.run_ok("alpha", "hacore cluster backup /srv/shared/cluster.hacore")

    cluster.power_off("beta")
    cluster.power_off("gamma")
    assert set_up_twice(cluster, "alpha", "cluster recover --yes").etcd_members == ["alpha"]

    cluster.destroy("alpha")
    cluster.run_ok("alpha", INSTALL)
    assert set_up_twice(cluster, "alpha", "cluster restore /srv/shared/cluster.hacore --yes").node == "alpha"
