"""Types the guides for a damaged member, a lost majority and a restore, and interrupts their commands."""

import re

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import expect_error, has_condition, quote
from tests.system.deploy.machines import (
    ADD_SERVICE,
    BACKUPS,
    DEAD_MACHINE,
    DEPLOY_MARKS,
    INSTALL,
    LOST_MAJORITY,
    OLD_MACHINES,
    THREE,
    DeployedCluster,
    each_release,
    read_block,
    read_blocks,
    read_steps,
)

pytestmark = DEPLOY_MARKS

BACKUP = "/var/backups/cluster.hacore"
FILL_LOG = """/usr/lib/hacore/bin/python - <<'END'
from pathlib import Path
from hacore.node.config.machine import open_store
store = open_store(Path("/etc/hacore"), 10.0)
for _ in range({writes}):
    store.transact({{}}, {{"absent": None}})
END"""
WRITES_IN_MEMORY = {12: 6000, 13: 1500}
"""By release of Debian. After more writes, a new member of etcd gets a snapshot, as in any cluster that is not new."""


@each_release
@pytest.mark.once("13")
def test_each_disaster_has_a_way_out(cluster: DeployedCluster, release: int) -> None:
    cluster.deploy("A service")
    cluster.run_ok("alpha", FILL_LOG.format(writes=WRITES_IN_MEMORY[release]))
    cluster.settle()
    cluster.run_checks(repair_a_member, lose_the_majority, restore_a_backup, replace_the_first_machine_by_another)


@pytest.mark.search
def test_witness_continues_and_another_survivor_joins_it(cluster: DeployedCluster) -> None:
    cluster.deploy_with_witness()
    cluster.run_ok("alpha", ADD_SERVICE)
    cluster.settle()
    cluster.run_ok("beta", "systemctl stop hacore etcd")
    cluster.destroy("alpha")
    assert not cluster.find_web_service()
    gamma = cluster.operate("gamma")
    with expect_error(ErrorKind.REFUSED, quote("a witness lacks the keys")):
        gamma.recover()
    lend_keys, remove_keys = read_blocks(LOST_MAJORITY, "On a witness")
    cluster.run_annotated(lend_keys)
    for step in read_steps(LOST_MAJORITY):
        cluster.run_section(*step)
    assert has_condition(gamma.doctor(), WarningCode.FILE_EXPOSED, "/etc/hacore", quote("has the keys of a node"))
    cluster.run_annotated(remove_keys)
    gamma.pass_doctor()
    cluster.settle()
    assert (cluster.list_voters("beta"), len(cluster.find_web_service())) == (THREE, 1)


def repair_a_member(cluster: DeployedCluster) -> None:
    web = cluster.find_web_service()
    (damaged,) = web
    cluster.run(damaged, "chmod 0 /var/lib/etcd/hacore/member/wal/*.wal; systemctl restart etcd")
    assert any("join --replace" in warning.remedy for warning in cluster.operate(damaged).list_warnings())
    (command,) = read_blocks(DEAD_MACHINE, "A damaged etcd member")
    cluster.interrupt_at_each_step(damaged, command)
    cluster.run_ok(damaged, f"{command}\nls /var/lib/etcd/hacore.old1/member/wal/*.wal")
    assert (cluster.list_voters(damaged), cluster.find_web_service()) == (THREE, web)
    assert re.search("applying (incoming )?snapshot", cluster.run_ok(damaged, "journalctl -u etcd"))


def lose_the_majority(cluster: DeployedCluster) -> None:
    """The survivor has missed the last change."""
    (_, (recover,)), join = read_steps(LOST_MAJORITY)
    assert "gamma" not in cluster.find_web_service()
    cluster.expect_error("gamma", recover, quote("has a quorum"))
    # With a partition, the shared kernel could deliver the change after its senders have gone.
    cluster.run_ok("gamma", "systemctl stop etcd")
    cluster.retry(lambda: cluster.operate("alpha").set("proc:web", comment="missed", no_wait=True))
    cluster.destroy("alpha")
    cluster.run("beta", "systemctl stop etcd")
    cluster.run_ok("gamma", "systemctl start --no-block etcd")
    cluster.expect_error("gamma", recover, "beta " + quote("still answers"))
    cluster.destroy("beta")
    gamma = cluster.operate("gamma")
    for conditions in (gamma.list_warnings(), gamma.doctor()):
        assert has_condition(conditions, WarningCode.ETCD_NO_MAJORITY, "", "hacore cluster recover")
    cluster.interrupt_at_each_step("gamma", recover.splitlines()[0])
    cluster.run_ok("gamma", recover)
    gamma.start("proc:web", timeout=120)
    assert [*cluster.find_web_service()] == ["gamma"]
    assert gamma.status().services["proc:web"].comment != "missed"
    cluster.run_section(*join)
    assert cluster.list_voters("alpha") == THREE


def restore_a_backup(cluster: DeployedCluster) -> None:
    backup, (_, (restore,)), (_, (join,)) = read_steps(BACKUPS)
    cluster.run_ok("beta", "umask 077; echo json://localhost > /etc/hacore/notify.urls")
    cluster.run_section(*backup)
    cluster.run_ok("beta", f"cp {BACKUP} /srv/shared")
    configuration = cluster.operate("beta").export()
    cluster.expect_error("beta", restore, quote("belongs to a cluster"))
    cluster.destroy("alpha")
    cluster.run_ok("alpha", f"{INSTALL}\ncp /srv/shared/cluster.hacore {BACKUP}")
    cluster.expect_error("alpha", restore, quote("still answers"))
    assert cluster.run("alpha", "ls /etc/hacore/*").returncode
    cluster.destroy("beta")
    cluster.power_off("gamma")
    cluster.interrupt_at_each_step("alpha", restore)
    cluster.run_ok("alpha", restore)
    cluster.run_ok("beta", f"{INSTALL}\n{join}\ngrep localhost /etc/hacore/notify.urls")

    cluster.boot("gamma")
    cluster.expect_error("gamma", join, quote("belongs to another cluster"))
    assert (cluster.list_voters("alpha"), cluster.find_web_service()) == (["alpha", "beta"], {})
    cluster.run_ok("gamma", read_block(OLD_MACHINES, "An old machine"))
    cluster.run_ok("gamma", join)
    assert cluster.operate("gamma").export() == configuration


def replace_the_first_machine_by_another(cluster: DeployedCluster) -> None:
    cluster.power_off("alpha")
    cluster.retry(lambda: cluster.operate("beta").remove_node("alpha"))
    assert cluster.list_voters("beta") == ["beta", "gamma"]
    cluster.add_empty_machine("delta")
    cluster.run_ok("delta", INSTALL)
    cluster.operate("delta").join("root@gamma")
    printed = cluster.run_ok("beta", "hacore cluster certificates --rotate new-authority")
    cluster.run_ok("beta", "\n".join(re.findall(r"^ +(ssh .* tar .*)", printed, re.MULTILINE)))
    authorities = {
        cluster.run_ok(name, "cat /etc/hacore/authority/authority.pem") for name in cluster.running_machines()
    }
    assert (len(authorities), cluster.list_voters("beta")) == (1, ["beta", "delta", "gamma"])
