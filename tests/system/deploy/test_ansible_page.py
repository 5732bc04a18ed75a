"""docs/install.md#ansible, with this computer as the control node."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.bmc import PASSWORD, point_guide_to_bmcs, serve_bmcs
from tests.support.cluster_operator import quote
from tests.support.needs import needs
from tests.support.processes import try_command
from tests.system.deploy.machines import DEPLOY_MARKS, NAMES, THREE, DeployedCluster, read_block, read_blocks
from tests.system.deploy.pairs import Site

pytestmark = [*DEPLOY_MARKS, needs("ansible-playbook", "ssh"), pytest.mark.search]

GUIDE = "install.md#Ansible"
RUN, FETCH_PAGE = read_blocks(GUIDE, "3. The run")
CHECK = read_block(GUIDE, "Change the services")
SECRETS = read_block(GUIDE, "Notifications and passwords")
TOKEN = "token-{{ no template }}"
SECOND_SERVICE = f"""
[services."proc:second"]
command = "exec sleep infinity"
environment.TOKEN = "{TOKEN}"
"""
IMPATIENT = '{"hacore_apply_options": ["--timeout", "20s"]}'
SECRET_TEXTS = re.compile(rf'change-me|{PASSWORD}|token-|"sha256\\*"')
"""The passwords of the guide and of the emulated BMCs, TOKEN, and the first key of an invitation."""
RECORD_COMMANDS = "systemd-run sh -c 'while sleep 0.3; do ps -ewwo args; done > /run/commands'"
SSH_CONFIG = """
IdentityFile {key}
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel error
"""


class ControlNode:
    """A directory with the files of the guide. Ansible runs verbosely, and no output may have a secret."""

    def __init__(self, cluster: DeployedCluster, path: Path, package: Path) -> None:
        self._cluster, self._path = cluster, path / "site"
        self._path.mkdir()
        self.cluster_file = self._path / "cluster.toml"
        hosts = "".join(f"Host {name}\nHostName {cluster.net.address(number)}\n" for number, name in enumerate(NAMES))
        (path / "ssh_config").write_text(SSH_CONFIG.format(key=cluster.shared / "key") + hosts)
        self._environment = {
            **os.environ,
            "LC_ALL": "C.UTF-8",
            "no_proxy": "*",
            "ANSIBLE_HOME": str(path / "home"),
            "ANSIBLE_SSH_CONTROL_PATH_DIR": str(path),
            "ANSIBLE_SSH_COMMON_ARGS": f"-F {path / 'ssh_config'}",
            "ANSIBLE_VERBOSITY": "3",
        }
        cluster.run_on_all(RECORD_COMMANDS)
        shutil.copy(package, self._path)
        for title in ("1. The role and the package", "2. The site"):
            self.run_ok("\n".join(read_blocks(GUIDE, title)))

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        script = script.replace("10.0.0.", f"{self._cluster.net.subnet}.")
        done = try_command("bash", "-ec", f"exec 2>&1\n{script}", cwd=self._path, env=self._environment, input="")
        with (self._path / "output.log").open("a") as log:
            log.write(f"$ {script}\n{done.stdout}")
        assert not SECRET_TEXTS.search(done.stdout)
        return done

    def run_ok(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, list_failures(done.stdout)
        return done.stdout

    def expect_failure(self, script: str, text: str) -> None:
        """Check that the play fails, and that a failed task shows the text."""
        done = self.run(script)
        assert done.returncode != 0
        assert text in list_failures(done.stdout)

    def check_deployment(self, nodes: list[str]) -> None:
        """Check that a client is served at once, that a second run changes nothing, and that no secret has leaked."""
        assert "Directory listing" in self.run_ok(FETCH_PAGE)
        status = self._cluster.operate("beta").status()
        assert status.node_states == dict.fromkeys(nodes, NodeState.ONLINE)
        assert status.service_states == {"proc:web": ServiceState.RUNNING}
        before = find_servers(self._cluster)
        assert len(before) == 1
        assert count_changes(self.run_ok(RUN)) == dict.fromkeys(self._cluster.machines, 0)
        assert find_servers(self._cluster) == before
        self.check_secrecy()

    def check_secrecy(self) -> None:
        """Check that the journals and the recorded lists of processes have no secret."""
        commands = "".join(self._cluster.run_on_all("cat /run/commands"))
        assert "--invitation" in commands
        assert SECRET_TEXTS.findall(commands) == []
        assert SECRET_TEXTS.findall("".join(self._cluster.run_on_all("journalctl --all --output=export"))) == []


def find_servers(cluster: DeployedCluster) -> list[str]:
    """Return the pids of the guide's web server on all machines."""
    return "".join(cluster.run_on_all("pgrep -xf 'python3 -m http.server 8000' || true")).split()


def list_failures(output: str) -> str:
    return "\n".join(re.findall(r"^(?:fatal|failed|ERROR|\[ERROR).*?(?:^}|\Z)", output, re.MULTILINE | re.DOTALL))


def count_changes(output: str) -> dict[str, int]:
    """Return the number of changed tasks by host."""
    return {host: int(count) for host, count in re.findall(r"^(\w+) +: ok=\d+ +changed=(\d+)", output, re.MULTILINE)}


def check_changes_of_services(cluster: DeployedCluster, control: ControlNode) -> None:
    operator, original = cluster.operate("alpha"), control.cluster_file.read_text()
    control.cluster_file.write_text(original + SECOND_SERVICE)
    preview = control.run_ok(CHECK)
    assert "add services proc:second" in preview
    assert sum(count_changes(preview).values()) == 1
    assert [*operator.status().services] == ["proc:web"]

    control.cluster_file.write_text(original.replace(":8000", ":8001") + SECOND_SERVICE)
    control.expect_failure(f"{RUN} --limit beta -e '{IMPATIENT}'", ":8001")
    assert TOKEN in cluster.run_ok("alpha", "hacore export --secrets")
    control.check_secrecy()
    control.cluster_file.write_text(original)  # the next run must stop and remove the second service


def check_loss_of_first_host(cluster: DeployedCluster, control: ControlNode) -> None:
    cluster.power_off("alpha")
    control.expect_failure(f"{RUN} --limit alpha,beta", "The cluster file was not applied")

    cluster.add_empty_machine("alpha")
    control.expect_failure(f"{RUN} --limit alpha", quote("add --replace"))
    assert not cluster.machines["alpha"].has("test -e /etc/hacore/hacore.toml")
    control.run_ok(read_block(GUIDE, "Replace a machine"))
    assert cluster.list_voters("alpha") == THREE


def test_three_nodes(cluster: DeployedCluster, tmp_path: Path, package: Path) -> None:
    control = ControlNode(cluster, tmp_path, package)
    assert "hacore_replace" in control.run_ok(read_block(GUIDE, "All variables"))
    assert all(count_changes(control.run_ok(CHECK))[name] for name in THREE)
    cluster.run_on_all("test ! -e /usr/bin/etcd -a ! -e /var/cache/hacore.deb -a ! -e /etc/hacore")

    cluster.run_on_all("cd /usr/local/sbin; mv modprobe modprobe.saved; cp /bin/false modprobe")
    control.expect_failure(RUN, "watchdog")
    cluster.run_on_all("cd /usr/local/sbin; mv modprobe.saved modprobe")
    control.run_ok(RUN)
    control.check_deployment(THREE)
    assert cluster.list_voters("alpha") == THREE
    check_changes_of_services(cluster, control)

    cluster.add_empty_machine("delta")
    control.run_ok(read_block(GUIDE, "Add a node"))
    status = cluster.operate("delta").status()
    assert status.node_states == dict.fromkeys(NAMES, NodeState.ONLINE)
    assert status.service_states == {"proc:web": ServiceState.RUNNING}
    check_loss_of_first_host(cluster, control)


def test_two_nodes_and_a_witness(cluster: DeployedCluster, tmp_path: Path, package: Path) -> None:
    control = ControlNode(cluster, tmp_path, package)
    control.run_ok(SECRETS)
    control.run_ok(read_block(GUIDE, "A witness"))
    control.expect_failure(f"{RUN} --limit alpha", "A new cluster needs all")

    # This run ends before the witness has its vote, so the next one must continue there.
    control.run_ok("cp -r roles whole; sed -i 's/{{ hacore_invite }} --witness\"/false\"/' roles/hacore/tasks/join.yml")
    control.expect_failure(RUN, "The cluster file was not applied")
    assert [warning.code for warning in cluster.operate("gamma").doctor()] == [WarningCode.NODE_WITHOUT_VOTE]
    control.run_ok(f"rm -r roles; mv whole roles; {RUN}")
    control.check_deployment(["alpha", "beta"])
    assert cluster.list_voters("gamma") == THREE
    assert cluster.run_ok("beta", "stat -c %a /etc/hacore/notify.urls; cat /etc/hacore/notify.urls").split() == [
        "600",
        "jsons://ha:change-me@example.org/hook",
    ]
    cluster.run_ok("gamma", "test ! -e /etc/hacore/notify.urls -a ! -e /etc/hacore/bmc-password")

    # The first host is empty, and no node runs. The other machines have the cluster all the same.
    cluster.power_off("beta", "gamma")
    cluster.destroy("alpha")
    control.expect_failure(f"{RUN} --limit alpha", "beta, gamma did not answer")
    cluster.add_empty_machine("beta")
    cluster.boot("gamma")
    cluster.wait_for_success(cluster.machines["gamma"], "systemctl is-active ssh")
    control.expect_failure(f"{RUN} --limit alpha", "there may be a cluster on gamma")
    assert not cluster.machines["alpha"].has("test -e /etc/hacore/hacore.toml")


def test_pair(tmp_path: Path, package: Path) -> None:
    with ExitStack() as cleanup:
        cluster = DeployedCluster(tmp_path, cleanup, package, size=2)
        switches = Site(cluster).switches.values()
        cleanup.enter_context(serve_bmcs(*switches))
        control = ControlNode(cluster, tmp_path, package)
        control.run_ok(point_guide_to_bmcs(f"{SECRETS}\n{read_block(GUIDE, 'A pair')}", cluster.net.outside, switches))
        control.run_ok(RUN)
        control.check_deployment(["alpha", "beta"])
        cluster.run_on_all("systemctl is-active hacore-takeover")
        assert [switch.commands for switch in switches] == [[], []]

        before = find_servers(cluster)
        cluster.set_version("99.1")
        (newer,) = cluster.checkout.glob("*.deb")
        control.run_ok(f"cp {newer} hacore.deb; sed -i '/hosts:/a\\  serial: 1' site.yml; {RUN}")
        assert cluster.running_versions() == {"alpha": "99.1", "beta": "99.1"}
        assert find_servers(cluster) == before
