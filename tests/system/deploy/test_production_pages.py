"""Types the guides for production on a cluster that was set up as in docs/install.md#three-nodes."""

import re
import shlex
import socket

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, Operator, expect_error, quote, select_subjects
from tests.system.deploy.machines import (
    CREATE,
    DEAD_MACHINE,
    DEPLOY_MARKS,
    INSTALL,
    MONITORING,
    PRODUCTION,
    DeployedCluster,
    each_release,
    read_block,
    read_blocks,
    read_steps,
)

pytestmark = DEPLOY_MARKS


@each_release
@pytest.mark.once("13")
def test_production_guides(cluster: DeployedCluster) -> None:
    cluster.deploy("A service")
    for step in read_steps(PRODUCTION):
        cluster.run_section(*step)
    cluster.settle()
    cluster.run_ok("alpha", read_block("operate.md#The status page", "Run it on a node"))
    cluster.run_ok("alpha", read_block(MONITORING, "Metrics, on each machine"))
    fetch = 'curl -s -u "me:$(cat /etc/hacore/web-password)" http://127.0.0.1:9652/api'
    for route in ("status", "history"):
        cluster.wait_for_output("alpha", f"{fetch}/{route}", "proc:web")
    check_firewall(cluster)
    check_privileges(cluster)
    web = cluster.find_web_service()
    timing_blocks = "\n".join(read_blocks("fencing.md#Timing", "Change the timing"))
    preview, change = re.findall(r"^hacore cluster (?:timing|set) .*", timing_blocks, re.MULTILINE)
    for command in (preview, change):
        cluster.run_ok("alpha", command)
    check_renewal(cluster)
    replace_machine(cluster, "beta", "alpha")
    assert (cluster.find_web_service(), cluster.reset_machines()) == (web, set())
    replace_machine(cluster, "alpha", "beta")
    assert len(cluster.find_web_service()) == 1


def check_firewall(cluster: DeployedCluster) -> None:
    """The rules cover every socket that other machines could reach, except that of ssh."""
    rules = re.findall(r"(tcp|udp) dport \{ (.*) \} drop", read_block(PRODUCTION, "A firewall, on each machine"))
    closed = {(protocol, port) for protocol, ports in rules for port in ports.split(", ")}
    sockets = [line.split() for line in cluster.run_ok("alpha", "ss -Hlntu").splitlines()]
    reachable = {(words[0], words[4].rpartition(":")[2]) for words in sockets if not words[4].startswith("127.")}
    assert reachable - {("tcp", "22")} == closed
    with pytest.raises(TimeoutError):
        socket.create_connection((cluster.net.address(0), 2379), 2)


def check_privileges(cluster: DeployedCluster) -> None:
    reader = Operator(lambda words: cluster.run("alpha", shlex.join(["hacore", "-C", "/etc/hacore-readonly", *words])))
    assert "proc:web" in reader.status().services
    with pytest.raises(CommandError, match="permission"):
        reader.stop("proc:web")
    as_other = "setpriv --reuid nobody --regid nogroup --clear-groups curl -sv --unix-socket /run/hacore-relay.sock x"
    cluster.expect_error("alpha", as_other, "Permission denied")
    for unit in ("hacore-metrics", "hacore-web"):
        pid = cluster.run_ok("alpha", f"systemctl show {unit} --property MainPID --value").strip()
        assert cluster.run_ok("alpha", f"ps -o user:20= -p {pid}; grep CapPrm /proc/{pid}/status").split() == [
            *("hacore-monitor", "CapPrm:", "0" * 16)
        ]
        as_server = f"nsenter -m -t {pid} setpriv --reuid hacore-monitor --regid hacore-monitor --clear-groups"
        found = cluster.run("alpha", f"{as_server} find /etc/hacore /etc/etcd /var/lib/hacore -type f -readable")
        readable = set(found.stdout.split())
        names = ("firewall.nft", "hacore.toml", "web-password")
        assert readable == {"/var/lib/hacore/monitor/peers.json", *(f"/etc/hacore/{name}" for name in names)}
    # On its port for peers, etcd answers a member's certificate, but not that of a client.
    ask = "curl -fsS --http1.1 --cacert /etc/hacore/ca.pem --cert {0}.pem --key {0}.key https://10.0.0.2:2380/version"
    assert "etcdserver" in cluster.run_ok("alpha", ask.format("/etc/etcd/member"))
    assert cluster.run("alpha", ask.format("/etc/hacore/client")).returncode


def check_renewal(cluster: DeployedCluster) -> None:
    """Renewed certificates are valid for the members, and for their clients. beta has invited no machine."""
    printed = cluster.run_ok("beta", "hacore cluster certificates --rotate certificates")
    commands = re.findall(r"^ +(ssh .*)", printed, re.MULTILINE)
    assert len(commands) == len(cluster.machines)
    cluster.run_ok("beta", "\n".join(commands))
    cluster.run_ok("alpha", "systemctl restart etcd hacore-metrics")
    cluster.wait_for_output("alpha", "curl -s http://127.0.0.1:9650/metrics", "hacore_store_up 1.0")
    cluster.settle()


def replace_machine(cluster: DeployedCluster, name: str, authority: str) -> None:
    cluster.destroy(name)
    cluster.run_ok(name, INSTALL)
    with expect_error(ErrorKind.REFUSED, "--replace"):
        cluster.operate(name).join(f"root@{authority}")
    cluster.expect_error(name, CREATE, quote("already runs a member"))
    ((_, (commands,)),) = read_steps(DEAD_MACHINE)
    cluster.run_ok(name, commands.replace("alpha", authority))
    cluster.settle()
    findings = cluster.operate(name).pass_doctor()
    assert select_subjects(findings, WarningCode.ETCD_MEMBER_DOWN) == []
