"""Runs all commands of docs/deploy.md and of the guides for production, in order, on three machines with systemd."""

import re
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from itertools import takewhile
from pathlib import Path

import pytest

from hacore.trace.check.runner import check
from tests.support.doc_commands import read_sections
from tests.support.etcd.cluster import wait_for
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.machine import DeployMachine
from tests.support.needs import needs, needs_fuse, require
from tests.support.systemd_machine import ROOT, needs_systemd

VENV_CHECK = "import ensurepip, sys; sys.exit(sys.version_info < (3, 11))"
"""The modules that the page needs in the system's own Python."""


def _has_python() -> bool:
    with suppress(OSError):
        return subprocess.run(["/usr/bin/python3", "-c", VENV_CHECK], capture_output=True, check=False).returncode == 0
    return False


pytestmark = [
    require("Debian's python3-venv, 3.11 or later", is_met=_has_python()),
    *(needs("etcd"), needs_namespaces, needs_fuse, pytest.mark.slow, pytest.mark.timeout(1800)),
    needs("/sys/class/watchdog"),
    needs_systemd,
]

PAGE = ROOT / "docs" / "deploy.md"
HOWTO = ROOT / "docs" / "howto"
MACHINE_NAMES = ("alpha", "beta", "gamma")
MACHINES_BY_HEADING = {"on each machine": MACHINE_NAMES, "on alpha only": ("alpha",), "on beta only": ("beta",)}
"""The endings of the headings whose commands are run."""
MAX_WAIT_S = 120.0

SSH_STAND_IN = """cat > /usr/local/bin/ssh <<'END'
#!/bin/sh
asked=$(mktemp -d /srv/wheels/ssh.XXXXXX)
if [ -f /proc/self/fd/0 ]; then cat > $asked/input; else touch $asked/input; fi
echo "$*" > $asked/new
mv $asked/new $asked/words
until [ -e $asked/code ]; do sleep 0.2; done
exit $(cat $asked/code)
END
chmod +x /usr/local/bin/ssh
"""
"""A fake ssh: machines cannot reach each other, so the test runs the requested commands."""


class DeployedCluster:
    """The three machines of the page."""

    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        self.checkout, self.wheels = path / "checkout", path / "wheels"
        shutil.copytree(ROOT, self.checkout, ignore=shutil.ignore_patterns(".*", "__pycache__"))
        packages = ".[metrics,tls,web] hatchling"
        make = f"python3 -m venv ../venv && ../venv/bin/pip wheel -c constraints.txt -qw ../wheels {packages}"
        subprocess.run(["sh", "-c", make], cwd=self.checkout, env={"PATH": "/usr/bin:/bin"}, check=True)
        self.net = cleanup.enter_context(closing(Network(len(MACHINE_NAMES))))
        self.machines: dict[str, DeployMachine] = {}
        self._path, self._cleanup = path, cleanup
        for name in MACHINE_NAMES:
            self.add_empty_machine(name)
        self._stopped = threading.Event()
        threading.Thread(target=self._serve_ssh, daemon=True).start()
        cleanup.callback(self._stopped.set)

    def add_empty_machine(self, name: str) -> None:
        path = self._path / (f"new-{name}" if name in self.machines else name)
        prefix = self.net.command_prefix(MACHINE_NAMES.index(name))
        machine = DeployMachine(name, path, prefix, self.checkout, self.wheels)
        self.machines[name] = self._cleanup.enter_context(closing(machine))
        machine.run_ok(SSH_STAND_IN)

    def run_section(self, title: str, blocks: list[str]) -> None:
        """Run the first block of a section on the machines that its heading names."""
        for name in MACHINES_BY_HEADING[title.rpartition(", ")[2]]:
            own = blocks[0].replace("address=10.0.0.1 ", f"address=10.0.0.{MACHINE_NAMES.index(name) + 1} ")
            self.machines[name].run_ok(own.replace("10.0.0.", f"{self.net.subnet}."))

    def _serve_ssh(self) -> None:
        while not self._stopped.wait(0.2):
            for words in self.wheels.glob("ssh.*/words"):
                where, _, command = words.read_text().partition(" ")
                words.unlink()
                stdin = f"/srv/wheels/{words.parent.name}/input"
                done = self.machines[where.removeprefix("root@")].run(f"{{ {command}\n}} < {stdin}")
                (words.parent / "code").write_text(str(done.returncode))

    def set_version(self, version: str) -> None:
        """Change the version of the checkout."""
        module = self.checkout / "hacore" / "__init__.py"
        module.write_text(
            re.sub(r'^__version__ = ".*"', f'__version__ = "{version}"', module.read_text(), flags=re.MULTILINE)
        )

    def running_versions(self) -> dict[str, str]:
        """Return the running versions, from the status that the nodes report to systemd."""
        ask = "systemctl show hacore --property StatusText"
        return {name: machine.run_ok(ask).split()[1] for name, machine in self.machines.items()}

    def find_web_service(self) -> dict[str, str]:
        """Return the machine that runs the page's service, and its pid there."""
        find = "pgrep -xf 'python3 -m http.server 8000 --bind 127.0.0.1' || true"
        found = {name: machine.run_ok(find).strip() for name, machine in self.machines.items() if machine.is_on()}
        return {name: pid for name, pid in found.items() if pid}

    def is_settled(self) -> bool:
        """Whether the service runs, and there are no warnings."""
        (status, *_) = (machine.run_ok("hacore status") for machine in self.machines.values() if machine.is_on())
        return "warning" not in status and "started, running" in status

    def take_down(self, name: str, command: str) -> None:
        """Run a command that takes a machine down, and wait until it is down."""
        machine = self.machines[name]
        machine.run(command)
        wait_for(f"{name} to go down", lambda: not machine.is_on(), MAX_WAIT_S)

    def boot_and_settle(self, name: str) -> None:
        """Power a machine on, and wait until the cluster is healthy without further action."""
        self.machines[name].boot()
        wait_for(f"{name} to come back", self.is_settled, MAX_WAIT_S)

    def has_node_metrics(self, number: int) -> bool:
        """Whether the metrics of a machine, which only the machine itself can reach, show its node as running."""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((self.net.address(number), 9650), MAX_WAIT_S)
        fetch = "import urllib.request as it; print(it.urlopen('http://127.0.0.1:9650/metrics').read().decode())"
        answer = self.machines[MACHINE_NAMES[number]].run(f'/opt/hacore/bin/python -c "{fetch}"')
        return "hacore_node_up 1.0" in answer.stdout.splitlines()

    def reset_machines(self) -> set[str]:
        return {name for name, machine in self.machines.items() if machine.watchdog.expired_s()}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[DeployedCluster]:
    with ExitStack() as end:
        yield DeployedCluster(tmp_path, end)


def read_steps(page: Path) -> list[tuple[str, list[str]]]:
    return [(title, commands) for title, commands in read_sections(page) if title.endswith(tuple(MACHINES_BY_HEADING))]


def test_deployment_guide(cluster: DeployedCluster) -> None:
    steps = iter(read_steps(PAGE))

    def follow(until: str) -> None:
        for title, blocks in steps:
            cluster.run_section(title, blocks)
            if until in title:
                return
        raise AssertionError(f"the page has no more section '{until}'")

    follow("A service")
    wait_for("the service", cluster.is_settled, MAX_WAIT_S)
    assert list(cluster.find_web_service()) == ["alpha"]
    follow("A reset")
    check_reset_recovery(cluster)
    check_updates(cluster, follow)
    follow("Metrics")
    wait_for("metrics", lambda: all(map(cluster.has_node_metrics, range(len(MACHINE_NAMES)))), MAX_WAIT_S)
    check_orderly_shutdown(cluster)
    check_traces(cluster)
    follow("Removal")
    assert cluster.find_web_service() == {}
    assert cluster.reset_machines() == {"alpha"}
    assert not list(steps)


def test_production_guides(cluster: DeployedCluster) -> None:
    deployment = takewhile(lambda step: "A reset" not in step[0], read_steps(PAGE))
    for step in (*deployment, *read_steps(PAGE.with_name("production.md"))):
        cluster.run_section(*step)
    wait_for("the service", cluster.is_settled, MAX_WAIT_S)
    with pytest.raises(TimeoutError):
        socket.create_connection((cluster.net.address(0), 2379), 2)
    alpha = cluster.machines["alpha"]
    assert "proc:web" in alpha.run_ok("hacore -C /etc/hacore-readonly status")
    assert "permission" in alpha.run("hacore -C /etc/hacore-readonly stop proc:web").stderr
    alpha.run_ok(dict(read_sections(PAGE.with_name("web.md")))["Run it on a node"][0])
    fetch = 'curl -s -u "me:$(cat /etc/hacore/web-password)" http://127.0.0.1:9652/api/status'
    wait_for("the status page", lambda: "proc:web" in alpha.run(fetch).stdout, MAX_WAIT_S)
    web = cluster.find_web_service()
    for command in re.findall(r"^    (hacore (?:timing|settings) .*)", (HOWTO / "change-timing.md").read_text(), re.M):
        alpha.run_ok(command)
    check_replacement(cluster)
    assert (cluster.find_web_service(), cluster.reset_machines()) == (web, set())
    check_restore(cluster)


def check_replacement(cluster: DeployedCluster) -> None:
    """Replace beta by an empty machine."""
    cluster.take_down("beta", "systemctl poweroff --force --force")
    cluster.add_empty_machine("beta")
    cluster.run_section("The software, on beta only", read_steps(PAGE)[0][1])
    for step in read_steps(HOWTO / "replace-node.md"):
        cluster.run_section(*step)
    wait_for("the new beta", cluster.is_settled, MAX_WAIT_S)


def check_restore(cluster: DeployedCluster) -> None:
    """Restore a backup after two members of etcd have lost their data, while the service still runs."""
    backup, (_, (stop,)), *restore = read_steps(HOWTO / "backup.md")
    cluster.run_section(*backup)
    cluster.machines["alpha"].run_ok("hacore relocate proc:web beta --wait 60")
    for name in ("beta", "gamma"):
        cluster.machines[name].run_ok("systemctl stop etcd; rm -r /var/lib/etcd/hacore")
    for machine in cluster.machines.values():
        machine.run(stop)
    for machine in cluster.machines.values():
        wait_for("the reset", lambda host=machine: not host.is_on() or host.watchdog.state() == "inactive", MAX_WAIT_S)  # type: ignore[misc] # mypy cannot infer a default argument
        if not machine.is_on():
            machine.boot()
        assert machine.run("systemctl is-active hacore").stdout.strip() in {"inactive", "failed"}
    assert cluster.find_web_service() == {}
    for step in restore:
        cluster.run_section(*step)
    wait_for("the service", lambda: cluster.find_web_service() and cluster.is_settled(), MAX_WAIT_S)
    assert len(cluster.find_web_service()) == 1


def check_reset_recovery(cluster: DeployedCluster) -> None:
    """Check the recovery after a reset of alpha."""
    wait_for("the reset", lambda: not cluster.machines["alpha"].is_on(), MAX_WAIT_S)
    wait_for("the service elsewhere", cluster.find_web_service, MAX_WAIT_S)
    cluster.boot_and_settle("alpha")
    assert cluster.reset_machines() == {"alpha"}
    assert any("to=fence" in host.run_ok("journalctl -u hacore -p err") for host in cluster.machines.values())


def check_updates(cluster: DeployedCluster, follow: Callable[[str], None]) -> None:
    """Update alpha, then every machine, and finally reload the machine with the service through systemd."""
    web, before = cluster.find_web_service(), cluster.running_versions()
    cluster.set_version("99.1")
    follow("Updates")
    assert cluster.running_versions() == {**before, "alpha": "99.1"}
    cluster.set_version("99.0")  # for alpha, this is a rollback
    follow("All nodes")
    assert cluster.running_versions() == dict.fromkeys(MACHINE_NAMES, "99.0")
    (where,) = web
    daemons = "pgrep -f 'hacore .* daemon ' || true"
    old = set(cluster.machines[where].run_ok(daemons).split())
    cluster.machines[where].run_ok("systemctl reload hacore")
    wait_for(
        "new daemons", lambda: len(set(cluster.machines[where].run_ok(daemons).split()) - old) == len(old), MAX_WAIT_S
    )
    wait_for("all to be well", cluster.is_settled, MAX_WAIT_S)
    assert cluster.find_web_service() == web, "the service was not interrupted"


def check_orderly_shutdown(cluster: DeployedCluster) -> None:
    """Take down the machine with the service: it keeps the service during a reboot, but not when it is powered off."""
    (where,) = cluster.find_web_service()
    cluster.take_down(where, "systemctl reboot")
    cluster.boot_and_settle(where)
    assert list(cluster.find_web_service()) == [where]
    cluster.take_down(where, "systemctl poweroff")
    wait_for("the service elsewhere", cluster.find_web_service, MAX_WAIT_S)
    cluster.boot_and_settle(where)


def check_traces(cluster: DeployedCluster) -> None:
    """Check the traces of all daemons."""
    for name, machine in cluster.machines.items():
        machine.run_ok(f"mkdir -p /srv/wheels/traces/{name} && cp -r /var/lib/hacore/trace /srv/wheels/traces/{name}")
    checked = check([cluster.wheels / "traces"])
    assert checked.rows
    assert [str(problem) for problem in checked.problems] == []
