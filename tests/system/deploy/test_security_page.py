"""Checks each row of "Who can do what" in docs/security.md on the installed package, and shuts a stolen machine out."""

import shlex
import subprocess
from collections.abc import Sequence

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import (
    CommandError,
    Operator,
    ServiceOptions,
    expect_error,
    has_condition,
    quote,
    select_subjects,
)
from tests.support.command_tree import COMMAND_LINES
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    FETCH_METRICS,
    INSTALL,
    WITH_WITNESS,
    DeployedCluster,
    each_release,
    read_block,
)

pytestmark = DEPLOY_MARKS

ETCDCTL = "etcdctl --endpoints https://10.0.0.1:2379 --dial-timeout 3s"
WITH_CLIENT = f"cd /etc/hacore; {ETCDCTL} --cacert ca.pem --cert client.pem --key client.key"
FIND_SERVICE = "pgrep -u daemon -xf 'sleep 9999'"
APP = ServiceOptions(command="TOKEN=STORED exec sleep 9999", set={"user": "daemon"})
PRIVATE_FILES = "/etc/hacore/{password,metrics-password,client.key,authority/authority.pem} /var/lib/hacore/peers.json"
PYTHON = "/usr/lib/hacore/bin/python -c"
INTERRUPT_PASSWORD_CHANGE = """from unittest.mock import patch; from hacore.admin.cli import main
with patch("hacore.admin.api.setup.stolen_machine.change_passwords", side_effect=KeyboardInterrupt): main()"""
"""Runs hacore until the nodes have the new passwords, and etcd still has the old ones."""


def run_as(cluster: DeployedCluster, user: str, script: str, machine: str = "alpha") -> str:
    """Return both outputs, also after an error."""
    return cluster.run_ok(machine, f"cd /; runuser -u {user} -- bash -c {shlex.quote(script)} || true")


def operate_as(cluster: DeployedCluster, user: str) -> Operator:
    """Return an operator who is logged in on alpha as this user."""

    def run(words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        script = shlex.join(["hacore", *words])
        return cluster.run("alpha", f"cd /; runuser -u {user} -- bash -c {shlex.quote(script)}")

    return Operator(run)


def check_no_keys(cluster: DeployedCluster, user: str) -> None:
    assert run_as(cluster, user, f"cat {PRIVATE_FILES}").count("Permission denied") == 5
    with pytest.raises(CommandError, match="sudo"):
        operate_as(cluster, user).stop("proc:app")


def ask_peer_port(files: str, number: int = 1) -> str:
    return f"curl -fsSkm 10 --http1.1 --cert {files}.pem --key {files}.key https://10.0.0.{number}:2380/members"


def test_each_role_has_only_its_rights(cluster: DeployedCluster) -> None:
    cluster.run_on_all(INSTALL)
    cluster.run_ok("gamma", "rm /root/.ssh/id_ed25519")
    *nodes, witness = WITH_WITNESS.splitlines()
    cluster.run_annotated("\n".join(nodes))
    cluster.run_ok("alpha", "echo FILED > /etc/hacore/token; systemctl start hacore-metrics")
    options = APP | ServiceOptions(secret={"environment.A": "/etc/hacore/token"}, no_wait=True)
    cluster.operate("beta").add("proc:app", node="alpha", **options)
    cluster.run_annotated(witness)
    cluster.operate("alpha").start("proc:app", timeout=60)
    pid = cluster.run_ok("alpha", FIND_SERVICE)
    checks = check_root, check_local_user, check_readers, check_network, check_metrics_user, check_etcd_user
    for check in (*checks, check_witness, check_ports, check_stolen_witness, check_stolen_peer):
        check(cluster)
        may_reset = {"beta"} if check is check_stolen_peer else set()
        assert (cluster.run_ok("alpha", FIND_SERVICE), cluster.reset_machines() - may_reset) == (pid, set())
        print(f"{check.__name__} has passed")


@pytest.mark.search
def test_no_command_ends_in_a_traceback_without_root(cluster: DeployedCluster) -> None:
    cluster.run_on_all(INSTALL)
    cluster.run_annotated(WITH_WITNESS)
    command = "echo SER''VED; exec sleep 9999"  # the status shows the command, so only its output has the word
    cluster.operate("alpha").add("proc:app", node="alpha", command=command, timeout=60)
    assert "SERVED" in cluster.operate("beta").logs("proc:app")
    cluster.run_ok("beta", "useradd -G hacore reader")
    outputs = {}
    for user in ("nobody", "reader"):
        for line in COMMAND_LINES:  # as after `su`, in a directory that the user cannot enter
            script = f"cd /root; runuser -u {user} -- timeout 120 hacore {line} < /dev/null 2>&1; echo exit code $?"
            outputs[user, line] = cluster.run_ok("beta", f"set +e; {script}")
            print(f"{user}$ hacore {line}\n{outputs[user, line][-600:]}")
    assert [key for key, output in outputs.items() if "Traceback" in output or "exit code 124" in output] == []
    assert outputs["reader", "status"].endswith("exit code 0\n")
    assert [key for key, output in outputs.items() if "SERVED" in output] == [], "logs need a login as root"


def check_root(cluster: DeployedCluster) -> None:
    alpha = cluster.operate("alpha")
    cluster.operate("beta").add("proc:id", node="alpha", command="id -un > /run/id; exec sleep 999", timeout=60)
    alpha.start("proc:id", timeout=60)
    assert cluster.run_ok("alpha", "cat /run/id") == "root\n"
    assert has_condition(alpha.doctor(), WarningCode.FILE_EXPOSED, "/etc/hacore/token", "chmod o= /etc/hacore/token")
    assert cluster.run_ok("beta", "cd; hacore node invite delta 10.0.0.4 > file; stat -c %a file") == "600\n"
    cluster.run_ok("beta", "hacore cluster certificates --rotate certificates | grep 'ssh root@gamma' | sh")
    history = " ".join(entry.text for entry in alpha.history())
    changes = "invite delta", "the node beta", "the witness gamma", "--rotate certificates"
    assert [change for change in changes if change not in history] == []


def check_local_user(cluster: DeployedCluster) -> None:
    check_no_keys(cluster, "nobody")
    assert "hacore_node_up 1.0" in run_as(cluster, "nobody", FETCH_METRICS)
    assert "sleep 9999" in run_as(cluster, "nobody", "ps axww")
    with pytest.raises(CommandError, match="usermod -aG hacore"):
        operate_as(cluster, "nobody").status()
    assert "not permitted" in run_as(cluster, "nobody", "pkill -f '[d]aemon lrm'")
    show = "grep -E 'locked memory|realtime priority'"
    ordinary = cluster.run_ok("alpha", f"{show} /proc/$(pgrep -x etcd)/limits")
    assert cluster.run_ok("alpha", f"{show} /proc/$({FIND_SERVICE})/limits") == ordinary
    assert "HOME=/usr/sbin\0" in cluster.run_ok("alpha", f"cat /proc/$({FIND_SERVICE})/environ")
    imitate = "env HACORE_SID=proc:id HACORE_SERVICE=/var/lib/hacore/proc:id/ sleep 999"
    cluster.run_ok("alpha", f"systemd-run --uid nobody {imitate}")
    cluster.operate("alpha").stop("proc:id", timeout=60)
    cluster.run_ok("alpha", "pgrep -u nobody sleep")


def check_readers(cluster: DeployedCluster) -> None:
    cluster.run_ok("alpha", "useradd -G hacore reader")
    ask = "import socket as s; c = s.socket(s.AF_UNIX); c.connect('/run/hacore-relay.sock'); c.send(b'[\"\"]\\n')"
    for user in ("reader", "hacore-monitor"):
        check_no_keys(cluster, user)
        answer = run_as(cluster, user, f"{PYTHON} {shlex.quote(ask + '; print(c.makefile().readline())')}")
        assert [text in answer for text in ("proc:app", "STORED", "peers/key")] == [True, False, False]
    reader = operate_as(cluster, "reader")
    assert reader.status().service_states["proc:app"] is ServiceState.RUNNING
    assert reader.history("proc:app", event="added")
    assert reader.why().text


def check_network(cluster: DeployedCluster) -> None:
    cluster.run_ok("beta", "cd /etc/hacore; curl -fk --cert client.pem --key client.key https://10.0.0.1:2379/version")
    for url in ("https://10.0.0.1:2379/version", "https://10.0.0.1:2380/members", "http://10.0.0.1:9650/metrics"):
        assert cluster.run("beta", f"curl -fk --http1.1 {url}").returncode
    assert [ping_alpha(cluster, "beta", keys) for keys in ("own.keys", "PeerKeys.derive('0')")] == [True, False]


def ping_alpha(cluster: DeployedCluster, machine: str, keys: str) -> bool:
    script = f"""from hacore.node.runtime.lease_messages import *; own = PeerDirectory.load(Path('/var/lib/hacore'))
print(any(ping_peers(replace(own, keys={keys}))['alpha'].addresses for _ in range(5)))"""
    return cluster.run_ok(machine, f"{PYTHON} {shlex.quote(script)}") == "True\n"


def check_metrics_user(cluster: DeployedCluster) -> None:
    client = f"{WITH_CLIENT} --user hacore-metrics:$(cat metrics-password)"
    assert "STORED" in cluster.run_ok("alpha", f"{client} get /hacore/resources")
    for request in ("put /hacore/rules {}", "get /hacore/peers/key"):
        cluster.expect_error("alpha", f"{client} {request}", "permission denied")


def check_etcd_user(cluster: DeployedCluster) -> None:
    check_no_keys(cluster, "etcd")
    key = cluster.operate("alpha").read_document("peers/key", secrets=True)["secret"]
    for machine in ("alpha", "gamma"):
        found = run_as(cluster, "etcd", f"grep -rhoaE 'STORED|FILED|{key}' /var/lib/etcd/hacore", machine)
        assert set(found.split()) == {"STORED", key}
        assert "peerURLs" in run_as(cluster, "etcd", ask_peer_port("/etc/etcd/member", 2), machine)


def check_witness(cluster: DeployedCluster) -> None:
    files = cluster.run_ok("gamma", "find /etc/hacore /etc/etcd /var/lib/hacore -type f -printf '%f '")
    assert set(files.split()) == {"hacore.toml", "origin", "ca.pem", "member.pem", "member.key"}
    with expect_error(ErrorKind.STORE_UNUSABLE, quote("run this on a node")):
        cluster.operate("gamma").stop("proc:app")
    cluster.expect_error("gamma", "hacore node invite delta 10.0.0.4", quote("no certificate authority"))
    passwords = cluster.run_ok("alpha", "cd /etc/hacore; cat *password authority/root-password").split()
    assert cluster.run("gamma", f"grep -rF -e {' -e '.join(passwords)} /var/lib/etcd").returncode == 1


def check_ports(cluster: DeployedCluster) -> None:
    """The ports stay taken while hacore is stopped, and a ping does not start it."""
    cluster.run_ok("beta", "systemctl stop hacore")
    alpha = cluster.operate("alpha")
    assert has_condition(alpha.doctor(), WarningCode.PEER_UNREACHABLE, "beta", quote("does not answer on UDP"), "9651")
    assert cluster.run("beta", "systemctl is-active hacore").stdout == "inactive\n"
    for port in (9651, 9652):
        bind = f"import socketserver as s; s.UDPServer.allow_reuse_address = True; s.UDPServer(('', {port}), None)"
        assert "already in use" in run_as(cluster, "nobody", f"{PYTHON} {shlex.quote(bind)}", "beta")
    cluster.run_ok("beta", "systemctl start hacore")
    cluster.settle()
    alpha.update_node("alpha", "true")
    assert select_subjects(alpha.doctor(), WarningCode.PEER_UNREACHABLE) == []


def check_stolen_witness(cluster: DeployedCluster) -> None:
    alpha = cluster.operate("alpha")
    with expect_error(ErrorKind.REFUSED, "--stolen"):
        alpha.remove_node("gamma")
    alpha.remove_node("gamma", stolen=True)
    assert alpha.read_document(PAIR_KEY) is True
    assert cluster.run("gamma", ask_peer_port("/etc/etcd/member")).returncode
    cluster.wait_for("the metrics", lambda: "hacore_store_up 1.0" in cluster.run_ok("alpha", FETCH_METRICS))


def check_stolen_peer(cluster: DeployedCluster) -> None:
    """The last machine of a pair has no second member to bridge the restarts of its etcd."""
    assert cluster.operate("alpha").remove_node("beta", stolen=True).nodes == ["alpha"]
    assert cluster.list_voters("alpha") == ["alpha"]
    assert cluster.run("beta", ask_peer_port("/etc/etcd/member")).returncode


@each_release
@pytest.mark.search
def test_stolen_node_is_shut_out_while_it_runs(cluster: DeployedCluster) -> None:
    cluster.deploy()
    alpha = cluster.operate("alpha")
    alpha.add("proc:app", node="alpha", **APP)
    alpha.add("proc:b", node="gamma", command="exec sleep 888", timeout=90)
    cluster.run_ok("gamma", "cp -r /etc/hacore /etc/etcd /var/lib/hacore/peers.json /srv/shared")
    cluster.operate("alpha").start("proc:app", timeout=60)
    pid = cluster.run_ok("alpha", FIND_SERVICE)
    remove = read_block("security.md", "A stolen machine").strip() + " --yes"
    cluster.expect_error("beta", remove.replace("gamma", "gama"), quote("none of the machines"))
    cluster.expect_error("beta", remove + " --via 'env A={node} ssh root@gamma'", quote("nothing was changed"))
    via = 'echo $1 >> /run/reached; case $2 in *restart*) test -e /run/fixed || exit;; esac; exec ssh root@"$@"'
    cluster.machines["beta"].write("/run/via", via)
    to_do = quote("Still to do: ")
    remove += " --via 'sh /run/via {node}'"
    cluster.expect_error("beta", remove, to_do + quote("replacing the certificate authority"))
    interrupted = remove.replace("hacore", f"{PYTHON} {shlex.quote(INTERRUPT_PASSWORD_CHANGE)}", 1)
    cluster.expect_error("beta", f"touch /run/fixed; {interrupted}", to_do + quote("replacing etcd's passwords"))
    assert "cluster nodes: alpha, beta\n" in cluster.run_ok("beta", remove)

    assert cluster.run_ok("beta", "sort -u /run/reached") == "alpha\n"
    assert (cluster.list_voters("alpha"), cluster.run_ok("alpha", FIND_SERVICE)) == (["alpha", "beta"], pid)
    assert cluster.reset_machines() <= {"gamma"}
    alpha.start("proc:b", timeout=60)
    assert any("stolen" in entry.text for entry in alpha.history("gamma"))
    for number in (1, 2):
        assert cluster.run("alpha", ask_peer_port("/srv/shared/etcd/member", number)).returncode
    users = {"root": "authority/root-password", "hacore": "password", "hacore-metrics": "metrics-password"}
    for user, file in users.items():
        read = f"{WITH_CLIENT} get /hacore/members --user {user}"
        cluster.run_ok("alpha", f"{read}:$(cat {file})")
        cluster.expect_error("alpha", f"{read}:$(cat /srv/shared/hacore/{file})", "authentication failed")
    assert not ping_alpha(cluster, "beta", "PeerDirectory.load(Path('/srv/shared')).keys")
    assert ping_alpha(cluster, "beta", "own.keys")
