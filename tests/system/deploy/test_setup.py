"""`cluster create`, `node join` and the package off the straight path: variants, interruptions and refusals."""

import shutil
import sys

import pytest

from hacore import __version__
from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, expect_error, has_condition, quote
from tests.support.etcd.releases import ETCD
from tests.support.libraries import FOR_DEBIAN_12
from tests.support.packages import copy_sources
from tests.support.processes import run_command
from tests.system.deploy.machines import (
    ADD_SERVICE,
    CREATE,
    DEPLOY_MARKS,
    FETCH_METRICS,
    INSTALL,
    STEPS,
    THREE,
    VARIANTS,
    DeployedCluster,
    each_release,
    format_witness_command,
    read_blocks,
)

pytestmark = DEPLOY_MARKS

JOIN, JOIN_BY_PIPE = STEPS["3. The other nodes"]


@each_release
@pytest.mark.search
def test_interrupted_commands_can_be_repeated(cluster: DeployedCluster) -> None:
    cluster.run_on_all(INSTALL)
    for name, command in (("alpha", CREATE), ("beta", JOIN)):
        assert cluster.interrupt_at_each_step(name, command) > 10
        assert f"{name} is online" in cluster.run_ok(name, command)
    cluster.run_ok("alpha", JOIN_BY_PIPE.replace("beta 10.0.0.2", "gamma 10.0.0.3").replace("beta", "gamma"))
    assert cluster.list_voters("alpha") == THREE

    cluster.run_ok("alpha", ADD_SERVICE)
    cluster.settle()
    processes = "pgrep -f 'bin/etcd|-m hacore|http.server'"
    before = cluster.run_on_all(processes)
    for name, command in zip(cluster.machines, (CREATE, JOIN, JOIN), strict=True):
        assert "etcd runs on alpha, beta, gamma" in cluster.run_ok(name, command)
    cluster.expect_error("beta", CREATE, quote("machine that has joined"))
    assert cluster.run_on_all(processes) == before

    cluster.run_ok("alpha", "systemctl stop etcd; rm -r /var/lib/etcd/hacore")
    cluster.expect_error("alpha", CREATE, quote("lost its data"))
    assert cluster.run("alpha", "systemctl start etcd").returncode, "it creates no empty cluster"


@pytest.mark.search
def test_etcd_in_use_is_left_alone(cluster: DeployedCluster) -> None:
    cluster.run_on_all(INSTALL)
    fingerprint = "cat /etc/default/etcd; ls /etc/etcd; systemctl show etcd -p MainPID; etcdctl get precious"
    cluster.run_ok("alpha", "etcdctl put precious data")
    cluster.run_ok("beta", "echo ETCD_NAME=mine >> /etc/default/etcd")
    before = [cluster.run(name, f"set +e; {fingerprint}").stdout for name in ("alpha", "beta")]
    cluster.expect_error("alpha", CREATE, quote("is in use"))
    cluster.run_ok("gamma", CREATE)
    with expect_error(ErrorKind.REFUSED, quote("is in use")):
        cluster.operate("alpha").join("root@gamma")
    with expect_error(ErrorKind.REFUSED, quote("already configured")):
        cluster.operate("beta").join("root@gamma")
    assert [cluster.run(name, f"set +e; {fingerprint}").stdout for name in ("alpha", "beta")] == before
    cluster.run_ok("alpha", "systemctl disable --now etcd")
    with expect_error(ErrorKind.REFUSED, quote("is in use")):
        cluster.operate("alpha").join("root@gamma")
    assert cluster.run("alpha", "systemctl is-active etcd || systemctl is-enabled etcd").returncode
    with pytest.raises(CommandError, match="--name beta"):
        cluster.operate("beta").join("root@gamma", name="other")
    cluster.expect_error("gamma", CREATE.replace("10.0.0.2", "10.0.0.22"), quote("correct its `endpoints`"))

    cluster.add_empty_machine("delta")
    cluster.run_ok("delta", INSTALL)
    with expect_error(ErrorKind.REFUSED, quote("another machine is running as") + " gamma"):
        cluster.operate("delta").join("root@gamma", name="gamma")
    assert cluster.operate("delta").join("root@gamma").etcd_members == ["delta", "gamma"]


@pytest.mark.search
def test_two_nodes_and_a_witness_survive_the_loss_of_a_node(cluster: DeployedCluster) -> None:
    cluster.deploy_with_witness()
    assert cluster.list_voters("alpha") == THREE
    assert quote("this machine is a witness") in cluster.run_ok("beta", format_witness_command("gamma", 3))
    cluster.operate("gamma").pass_doctor()
    cluster.run_ok("gamma", "systemctl stop etcd")
    cluster.expect_error("gamma", f"{JOIN.strip()} --replace --yes", quote("to repair it"))
    assert "etcd runs on alpha, beta, gamma" in cluster.run_ok("alpha", format_witness_command("gamma", 3, "--replace"))
    cluster.expect_error("alpha", format_witness_command("beta", 2), quote("is a node of the cluster"))
    assert cluster.run("gamma", "pgrep -f 'hacore .* node'").returncode
    cluster.run_ok("beta", "apt-get purge -y hacore; rm -r /etc/hacore /var/lib/hacore")
    assert "beta is online" in cluster.run_ok("beta", f"{INSTALL}\n{JOIN}")
    # etcd starts although its address is late.
    address = "10.0.0.3/24 dev eth0"
    cluster.run("gamma", f"ip address del {address}; systemctl restart etcd")
    alpha = cluster.operate("alpha")
    assert "gamma" in alpha.warnings(WarningCode.ETCD_MEMBER_DOWN)
    assert any("beta " + quote("for its quorum") in warning for warning in alpha.plan_node_down("beta").warnings)
    metrics = cluster.run_ok("alpha", f"systemctl start hacore-metrics; {FETCH_METRICS}")
    assert 'hacore_etcd_member_up{member="gamma"} 0.0' in metrics
    assert 'hacore_certificate_expiry_timestamp_seconds{certificate="/etc/hacore/client.pem"}' in metrics
    cluster.run_ok(
        "gamma", f"ip address add {address}; timeout 60 sh -c 'until systemctl is-active etcd; do sleep 1; done'"
    )
    cluster.run_ok("beta", ADD_SERVICE)
    cluster.operate("beta").start("proc:web", timeout=60)
    assert list(cluster.operate("beta").status().nodes) == ["alpha", "beta"]
    (lost,) = cluster.find_web_service()
    cluster.power_off(lost)
    cluster.wait_for_web_service()
    assert cluster.reset_machines() <= {lost}


def test_upgrade_without_a_freeze_resets_no_node(cluster: DeployedCluster) -> None:
    cluster.deploy("A service")
    cluster.settle()
    web = cluster.find_web_service()
    (where,) = web

    # Without a quorum there is no master. The nodes extend each other's leases.
    others = [name for name in cluster.machines if name != where]
    for name in others:
        cluster.run_ok(name, "systemctl stop etcd")
    cluster.set_version("99.1")
    assert "then run: hacore node update --installed" in cluster.upgrade(where)
    for name in others:
        cluster.run_ok(name, "systemctl start --no-block etcd")
    cluster.settle()

    cluster.run_ok(where, "install -D /dev/stdin /usr/lib/ocf/resource.d/test/Stuck <<'END'\n" + STUCK_AGENT)
    operator = cluster.operate(where)
    operator.add("ocf:stuck", node=where, set={"agent": "test:Stuck"}, timeout=60)
    with pytest.raises(CommandError):
        operator.stop("ocf:stuck", timeout=60)
    cluster.wait_for_warning(cluster.machines[where], WarningCode.SERVICE_ERROR, "ocf:stuck")
    cluster.set_version("99.2")
    assert "ocf:stuck is FAILED" in cluster.upgrade(where)
    assert operator.status().service_states["proc:web"] is ServiceState.RUNNING
    assert cluster.running_versions()[where] == __version__
    assert has_condition(operator.doctor(), WarningCode.VERSION_DIFFERS, "", "hacore node update --installed")

    cluster.run_ok(where, "rm /run/stuck")
    operator.stop("ocf:stuck", no_wait=True)
    operator.switch_to_installed()
    assert cluster.running_versions()[where] == "99.2"
    assert (cluster.find_web_service(), cluster.reset_machines()) == (web, set())


STUCK_AGENT = """#!/bin/sh
case $1 in
start) touch /run/stuck ;;
stop) [ ! -e /run/stuck ] ;;
monitor) [ -e /run/stuck ] || exit 7 ;;
meta-data) echo '<resource-agent name="Stuck"><parameters/><actions/></resource-agent>' ;;
esac
END"""


def install_wheel(cluster: DeployedCluster) -> None:
    """Build the wheel and install it as the page shows. The machines reach no index, so they get the libraries, too."""
    build, install, *_ = read_blocks(VARIANTS, "Installation with pip")
    sources = copy_sources(cluster.shared / "sources")
    run_command("sh", "-c", build.replace("python3", sys.executable), cwd=sources)
    [wheel] = sources.glob("*.whl")
    download = [sys.executable, "-m", "pip", "download", *FOR_DEBIAN_12, f"--dest={cluster.shared}/wheels"]
    # pip evaluates conditions such as python_version for the running Python, so it may omit typing_extensions.
    run_command(*download, f"{wheel}[metrics,notify,tls,web]", "typing_extensions")
    for file in (wheel, sources / "constraints.txt"):
        shutil.copy(file, cluster.checkout)
    cluster.run_on_all(f"apt-get install -y python3-venv\n{install}")


@pytest.mark.parametrize("release", [12])  # its Python is that of the libraries
@pytest.mark.search
def test_wheel_and_a_plain_etcd(cluster: DeployedCluster) -> None:
    install_wheel(cluster)
    _, _, set_up, update = read_blocks(VARIANTS, "Installation with pip")
    create = set_up.partition("#")[0]
    cluster.expect_error("alpha", create, quote("etcd is not installed"))
    cluster.install_program(shutil.which(ETCD) or ETCD, "/usr/local/bin/etcd")
    # Other distributions bring a unit that takes its settings from another file.
    unit = r"[Service]\nEnvironmentFile=-/etc/etcd/etcd.conf\nExecStart=etcd\n[Install]\nWantedBy=multi-user.target"
    cluster.run_ok("alpha", f"printf '{unit}' > /lib/systemd/system/etcd.service; systemctl enable etcd")
    cluster.expect_error("alpha", create, quote("etcd.service is in use"))
    cluster.run_ok("alpha", "systemctl disable etcd")

    cluster.run_annotated(set_up)
    assert cluster.list_voters("alpha") == THREE
    assert cluster.run("beta", "dpkg -s etcd-server || dpkg -s hacore").returncode
    cluster.run_ok("alpha", f"{ADD_SERVICE}\nsystemctl start hacore-metrics")
    cluster.settle()
    (lost,) = cluster.find_web_service()
    cluster.power_off(lost)
    cluster.wait_for_web_service()
    cluster.boot_and_settle(lost)

    web, sources = cluster.find_web_service(), cluster.shared / "sources"
    module = sources / "hacore" / "__init__.py"
    module.write_text(module.read_text().replace(f'"{__version__}"', '"99.1"'))
    next(cluster.checkout.glob("*.whl")).unlink()
    run_command(sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", sources, cwd=cluster.checkout)
    cluster.run_ok("alpha", f"{update}\nsystemctl start hacore-metrics")
    assert (cluster.running_versions()["alpha"], cluster.find_web_service()) == ("99.1", web)
    assert "hacore_store_up 1.0" in cluster.run_ok("alpha", FETCH_METRICS)


@pytest.mark.parametrize("release", [12])
@pytest.mark.search
def test_wheel_and_an_existing_etcd(cluster: DeployedCluster) -> None:
    install_wheel(cluster)
    url = start_other_etcd(cluster)
    commands, risks = read_blocks(VARIANTS, "An existing etcd")
    lines = commands.replace("https://10.0.0.9:2379", url).splitlines()
    create, join = (f"/opt/hacore/bin/{line.partition('#')[0]}" for line in lines)
    for name, command in (("alpha", create), ("beta", join), ("gamma", join)):
        cluster.expect_error(name, command, "accepted_risks")
        cluster.run_ok(name, f"sed -i '1i {risks}' /etc/hacore/hacore.toml\n{command}")
    cluster.run_ok("alpha", f"{join}\n{ADD_SERVICE}")
    cluster.settle()


def start_other_etcd(cluster: DeployedCluster) -> str:
    """Start an etcd on delta that hacore has not set up, and return its URL. On a node, it would be a warning."""
    cluster.add_empty_machine("delta")
    url = "http://10.0.0.4:2379"
    settings = f"ETCD_LISTEN_CLIENT_URLS={url}\\nETCD_ADVERTISE_CLIENT_URLS={url}\\n"
    cluster.run_ok("delta", "apt-get install -y etcd-server")
    cluster.run_ok("delta", f"printf '{settings}' > /etc/default/etcd; systemctl restart etcd")
    del cluster.machines["delta"]  # it keeps running, but gets no commands for nodes
    return url
