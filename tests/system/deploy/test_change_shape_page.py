"""Types docs/two-machines.md#change-the-shape, and the advice for each dead end.

The cases share clusters, which take long to set up.
"""

import json
import re
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, expect_error, has_condition, quote
from tests.support.needs import needs
from tests.system.deploy.machines import (
    ADD_SERVICE,
    BACKUPS,
    DEPLOY_MARKS,
    INSTALL,
    LOST_MAJORITY,
    NAMES,
    OLD_MACHINES,
    THREE,
    DeployedCluster,
    format_witness_command,
    read_block,
    read_blocks,
    read_steps,
)
from tests.system.deploy.pairs import GUIDE, PEERS, Site, deploy_pair, is_online

pytestmark = [*DEPLOY_MARKS, needs(python="pyghmi"), pytest.mark.search]

SHAPES = "two-machines.md#Change the shape"
FILL_ETCD = """
cd /etc/hacore
export ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 ETCDCTL_USER=root:$(cat authority/root-password)
export ETCDCTL_CACERT=ca.pem ETCDCTL_CERT=client.pem ETCDCTL_KEY=client.key
while head -c 700000 /dev/urandom | base64 | etcdctl put /other; do sleep 0.5; done
"""


def repeat(command: str) -> str:
    """Return a script that repeats a command until it succeeds, as its refusal advises."""
    return f"for attempt in $(seq 30); do {command} && break; sleep 2; test $attempt != 30; done"


def wait_for_shape(cluster: DeployedCluster, nodes: list[str], voters: list[str], *, is_pair: bool) -> None:
    """Wait until each of the nodes has followed by itself."""
    assert cluster.list_voters(nodes[0]) == sorted(voters)

    def has_followed(name: str) -> bool:
        config = cluster.run_ok(name, "cat /etc/hacore/hacore.toml")
        numbers = {int(number) for number in re.findall(r"\.(\d+):2379", config)}
        unit = cluster.run(name, "systemctl show hacore-takeover --property ActiveState,UnitFileState,StatusText")
        words = ("=active", "=enabled", quote("the store works")) if is_pair else ("=inactive", "=disabled")
        return numbers == {NAMES.index(it) + 1 for it in voters} and all(word in unit.stdout for word in words)

    cluster.wait_for("the new shape", lambda: all(map(has_followed, nodes)))


def test_pair_grows_and_shrinks(tmp_path: Path, package: Path) -> None:
    with deploy_pair(tmp_path, package) as site:
        cluster = site.cluster
        cluster.add_empty_machine("gamma")
        cluster.run_ok("gamma", read_steps(GUIDE)[0][1][0])
        for check in (add_a_witness, make_it_a_node, return_to_a_pair, replace_a_machine_of_the_pair):
            check(site)
            assert not (cluster.shared / "twice").exists()
            assert site.list_starts("alpha") == ["alpha"]
            print(f"{check.__name__} has passed")


def add_a_witness(site: Site) -> None:
    """The witness gets no vote while a machine has not withdrawn from the pair."""
    cluster, (join,) = site.cluster, read_blocks(SHAPES, "Add a witness, on alpha only")
    cluster.run_ok("beta", "systemctl kill --signal STOP hacore-takeover")
    cluster.expect_error("alpha", join, "beta " + quote("may still take the store over"))
    assert cluster.list_voters("alpha") == ["alpha", "beta"]
    cluster.run_ok("beta", "systemctl kill --signal CONT hacore-takeover")
    cluster.run_ok("alpha", join)
    wait_for_shape(cluster, [*PEERS], THREE, is_pair=False)


def make_it_a_node(site: Site) -> None:
    site.cluster.run_section(*read_steps(SHAPES)[1])
    wait_for_shape(site.cluster, THREE, THREE, is_pair=False)


def return_to_a_pair(site: Site) -> None:
    *preparation, removal = read_block(SHAPES, "Remove the third machine").splitlines()
    site.cluster.run_annotated("\n".join(preparation))
    assert quote("are a pair") in site.cluster.run_ok("alpha", repeat(removal.partition("#")[0]))
    wait_for_shape(site.cluster, [*PEERS], [*PEERS], is_pair=True)
    assert site.list_starts("beta") == ["beta"]


def replace_a_machine_of_the_pair(site: Site) -> None:
    """The new pair takes over. Then the new node joins first, and the dead one is removed afterwards."""
    cluster = site.cluster
    # Until its next renewal, alpha still needs beta to extend its lease, as it did before the pair began.
    alpha = cluster.operate("alpha")
    cluster.wait_for("the lock of a pair", lambda: "beta" not in json.dumps(alpha.read_document("lock/agent/alpha")))
    site.power_off("beta")
    cluster.wait_for("the failover", lambda: site.list_starts("beta")[-1] == "alpha")
    cluster.operate("gamma").join("root@alpha", replace=True)
    cluster.retry(lambda: alpha.remove_node("beta"))
    wait_for_shape(cluster, ["alpha", "gamma"], ["alpha", "gamma"], is_pair=True)
    assert "gamma" in alpha.warnings(WarningCode.PAIR_WITHOUT_FENCE_DEVICE)

    # While gamma is away, the old machine finds a lone voter, but must not become the third one.
    cluster.take_down("gamma", "systemctl poweroff")
    alpha.recover()
    cluster.net.heal()
    cluster.boot("beta")
    site.wait_for_message("beta", quote("was removed from the cluster"))
    assert cluster.list_voters("alpha") == ["alpha"]


def test_three_nodes_have_no_dead_end(cluster: DeployedCluster) -> None:
    cluster.deploy("A service")
    cluster.settle()
    cluster.run_checks(fill_etcd, join_before_the_removal, change_one_address)


def fill_etcd(cluster: DeployedCluster) -> None:
    web = cluster.find_web_service()
    cluster.run_ok("alpha", "echo ETCD_QUOTA_BACKEND_BYTES=16777216 >> /etc/default/etcd; systemctl restart etcd")
    cluster.run_ok("alpha", FILL_ETCD)

    def is_advised() -> bool:
        warnings = [warning for name in THREE for warning in cluster.operate(name).list_warnings()]
        return has_condition(warnings, WarningCode.QUOTA_EXCEEDED, "", "`hacore cluster repair`")

    cluster.wait_for("the alarm", is_advised)
    assert cluster.operate("beta").repair_store().changed
    cluster.settle()
    assert cluster.find_web_service() == web


def join_before_the_removal(cluster: DeployedCluster) -> None:
    cluster.power_off("gamma")
    cluster.add_empty_machine("delta")
    cluster.run_ok("delta", INSTALL)
    cluster.wait_for_status(cluster.machines["alpha"], "the loss", lambda status: not is_online("gamma", status))
    cluster.operate("delta").join("root@alpha")
    cluster.retry(lambda: cluster.operate("alpha").remove_node("gamma"))
    nodes = ["alpha", "beta", "delta"]
    wait_for_shape(cluster, nodes, nodes, is_pair=False)


def change_address(cluster: DeployedCluster, name: str, old: int, new: int) -> None:
    cluster.run_ok(name, f"ip addr del 10.0.0.{old}/24 dev eth0; ip addr add 10.0.0.{new}/24 dev eth0")


def change_one_address(cluster: DeployedCluster) -> None:
    cluster.operate("alpha").drain("delta", timeout=120)
    change_address(cluster, "delta", 4, 14)
    cluster.run_ok("delta", read_block(SHAPES, "New addresses"))
    cluster.operate("alpha").resume_node("delta", no_wait=True)
    cluster.run_ok("alpha", repeat("grep 10.0.0.14:2379 /etc/hacore/hacore.toml"))
    assert cluster.list_voters("alpha") == ["alpha", "beta", "delta"]


def test_disasters_have_no_dead_end(cluster: DeployedCluster) -> None:
    cluster.deploy_with_witness()
    cluster.run_ok("alpha", ADD_SERVICE)
    for check in (continue_on_the_newest_survivor, change_all_addresses):
        check(cluster)
        cluster.wait_for("the service", lambda: [*cluster.find_web_service()] == ["beta"])
        print(f"{check.__name__} has passed")
    restore_on_one_machine(cluster)


def continue_on_the_newest_survivor(cluster: DeployedCluster) -> None:
    """Two of four members survive. The node has missed a change, and its hacore.toml lacks the second witness."""
    cluster.add_empty_machine("delta")
    cluster.run_ok("beta", "cp /etc/hacore/hacore.toml /root")
    cluster.run_ok("delta", INSTALL)
    cluster.run_ok("alpha", format_witness_command("delta", 4))
    cluster.run_ok("beta", "systemctl stop etcd")
    alpha = cluster.operate("alpha")
    cluster.retry(lambda: alpha.set("proc:web", comment="newest", no_wait=True))
    cluster.retry(lambda: alpha.set("proc:web", max_restart=2, no_wait=True))  # etcd may drop the last write
    cluster.power_off("alpha", "gamma")
    cluster.run_ok("beta", "cp /root/hacore.toml /etc/hacore; sleep 3; systemctl start --no-block etcd")
    with pytest.raises(CommandError) as refusal:
        cluster.operate("beta").recover()
    assert "delta " + quote("has the newest data") in refusal.value.message
    shut_down, recover, join = re.findall("`(.*?)`", refusal.value.message)
    lend_keys, remove_keys = (it.replace("gamma", "delta") for it in read_blocks(LOST_MAJORITY, "On a witness"))
    cluster.run_annotated(lend_keys)
    cluster.take_down("beta", shut_down)
    cluster.run_ok("delta", f"{recover} --yes")
    cluster.boot("beta")
    cluster.run_ok("beta", f"{join} --yes")
    cluster.run_annotated(remove_keys)
    assert cluster.operate("beta").export()["services"]["proc:web"]["comment"] == "newest"


def change_all_addresses(cluster: DeployedCluster) -> None:
    cluster.run_ok("delta", "systemctl stop etcd")
    change_address(cluster, "beta", 2, 11)
    change_address(cluster, "delta", 4, 2)
    beta = cluster.operate("beta")
    assert has_condition(beta.list_warnings(), WarningCode.ETCD_NO_MAJORITY, "", "hacore cluster recover")
    with expect_error(ErrorKind.REFUSED, "hacore cluster recover --address"):
        beta.recover()
    cluster.run_ok("beta", read_block(LOST_MAJORITY, "All machines have new addresses"))
    assert "beta, delta" in cluster.run_ok("beta", format_witness_command("delta", 2, "--replace"))


def restore_on_one_machine(cluster: DeployedCluster) -> None:
    """The service belongs to beta, which does not return. The backup is restored on an empty alpha."""
    assert [*cluster.find_web_service()] == ["beta"]
    cluster.operate("beta").back_up("/srv/shared/backup")
    cluster.run_ok("beta", read_block(OLD_MACHINES, "An old machine"))
    assert not cluster.find_web_service()
    cluster.power_off("beta", "delta")
    cluster.add_empty_machine("alpha")
    cluster.run_ok("alpha", INSTALL)
    restore = "hacore cluster restore /srv/shared/backup --node alpha=10.0.0.1 --yes"
    assert "hacore node fence NODE --already-off" in cluster.run_ok("alpha", restore)
    alpha = cluster.operate("alpha")
    assert alpha.status().services["proc:web"].node == "beta"
    (commands,) = read_blocks(BACKUPS, "With fewer machines")
    confirm, remove = commands.replace("gamma", "beta").splitlines()
    cluster.run_ok("alpha", f"timeout 60 sh -c 'until {confirm} --yes; do sleep 2; done'; {remove}")
    alpha.remove_node("gamma")
    alpha.remove_node("delta")
    assert cluster.run_ok("alpha", "grep ^endpoints /etc/hacore/hacore.toml").count("https") == 1
    assert [*cluster.wait_for_web_service()] == ["alpha"]
