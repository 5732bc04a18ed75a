"""The two kinds of cluster that are compared. They have the same machines, network, watchdogs and services."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Mapping, Sequence
from itertools import cycle
from pathlib import Path
from typing import Any, TypeAlias
from xml.etree import ElementTree
from xml.sax.saxutils import quoteattr

import tomlkit

from benchmarks.pacemaker.installation import FILES, INSTALL_PACEMAKER, PROTECT_HOST, write_installation
from hacore.admin.machine.credentials import create_credentials
from hacore.admin.machine.etcd_setup import list_users, set_up_users
from hacore.admin.machine.template import format_config, write_config
from hacore.node.config.machine import open_store
from hacore.node.runtime.member_host import load_backend, open_admin
from hacore_lab.local import overlap_detector
from tests.support.cluster_operator import Operator
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.namespace_machines import NamespaceMachines
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.machine import Machine
from tests.support.processes import run_command, try_command
from tests.support.repository import ROOT

PACEMAKER_ROOT = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "hacore/sbd"
MONITOR_S = 5
WATCHDOG_S = 5
"""As in sbd.conf. Pacemaker waits twice as long for a lost node, as its manual recommends."""

_COROSYNC_CONF = """
totem {{
    version: 2
    cluster_name: benchmark
    crypto_cipher: aes256
    crypto_hash: sha256
}}
logging {{
    to_syslog: yes
}}
quorum {{
    provider: corosync_votequorum
}}
nodelist {{
{nodes}}}
"""


def build_pacemaker_root() -> None:
    """Install Pacemaker into PACEMAKER_ROOT, unless it is there."""
    run_command(ROOT / "tools/build-debian-root.sh", "sbd", stdout=sys.stderr)


def _describe_resource(sid: str, command: str) -> str:
    """Return Pacemaker's configuration of a service, which moves only for a constraint or a fault."""
    name = sid.removeprefix("proc:")
    return f"""<primitive id="{name}" class="ocf" provider="benchmark" type="command">
        <instance_attributes id="{name}-a"><nvpair id="{name}-c" name="command" value={quoteattr(command)}/>
        </instance_attributes>
        <meta_attributes id="{name}-t"><nvpair id="{name}-s" name="resource-stickiness" value="1"/></meta_attributes>
        <operations><op id="{name}-m" name="monitor" interval="{MONITOR_S}s"/></operations>
    </primitive>"""


class HacoreCluster(NamespaceCluster):
    """hacore on etcd. Its commands do not wait for the outcome, because those of Pacemaker do not."""

    def add_service(self, sid: str, node: str, prelude: str = "") -> None:
        """Add a service, which runs the shell commands ``prelude`` when it starts."""
        service = self.make_service(sid, node)
        service.config["command"] = f"{prelude}\n{service.config['command']}"
        self.services[sid] = node
        self.configure({sid: service})

    def add_commands(self, commands: Mapping[str, str]) -> None:
        """Add a service for each shell command, spread over the nodes. They do not detect a double run."""
        services = {sid: self.make_service(sid, node) for sid, node in zip(commands, cycle(self.nodes))}
        for sid, service in services.items():
            service.config["command"] = commands[sid]
        self.configure(services)

    def locate_services(self) -> dict[str, str]:
        return {sid: record.node for sid, record in self.status().services.items()}

    def move(self, sid: str, node: str) -> None:
        Operator(self._run).move(sid, node, no_wait=True)

    def show_status(self) -> None:
        """Print the text, as the command of Pacemaker does."""
        self._run(["status"]).check_returncode()

    def _run(self, words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        """Run a command in the network of the first node, as with Pacemaker."""
        node = self.nodes[0]
        enter = ["nsenter", "--net", f"--target={self.host_status()[node]['pid']}"]
        return try_command(*enter, *self.hacore_command(node, *words), timeout=MAX_WAIT_S)

    def find_leader(self) -> str:
        """Return the node with etcd's leader."""
        return self.etcd_leader()[0]


class SecureCluster(HacoreCluster):
    """The same with the certificates, users and hacore.toml of `hacore cluster create`."""

    scheme = "https"

    def _configure_nodes(self) -> None:
        addresses = {node: [self.net.address(number)] for number, node in enumerate(self.nodes)}
        credentials = create_credentials(self.config_dir("node1"), addresses)
        for node in self.nodes:
            directory = self.config_dir(node)
            config = tomlkit.parse(format_config(directory, node=node, endpoints=self._list_endpoints(node)))
            config["state"] = str(self.home(node))
            write_config(directory, config.as_string())
            with tarfile.open(credentials.home / f"{node}.tar") as archive:
                for entry in archive:
                    archive.extract(entry.replace(name=Path(entry.name).name), directory, filter="data")
        self.store.close()
        self.store = open_store(self.config_dir("node1"), 5.0)

    def bring_up(self) -> None:
        super().bring_up()
        directory = self.config_dir("node1")
        set_up_users(open_admin(directory, self.urls), list_users(load_backend(directory), directory))

    def _call_member(self, url: str, path: str, message: dict[str, Any]) -> dict[str, Any]:
        return open_admin(self.config_dir("node1"), [url]).retry(f"call {path}", lambda call: call(path, message))


class _MeteredMachine(Machine):
    """A machine whose files are on this computer's disk, because writes to a tmpfs would not be counted."""

    def _mount_disk(self, disk: Path) -> None:
        """Leave the directory as it is."""


class PacemakerCluster(NamespaceMachines):
    """Pacemaker, corosync and diskless sbd, on machines that boot PACEMAKER_ROOT."""

    def start(self) -> None:
        """Power on all nodes, configure the cluster, and wait until every service runs."""
        self.directory.mkdir()
        nodes = "".join(
            f"node {{\nname: {node}\nnodeid: {number + 1}\nring0_addr: {self.net.address(number)}\n}}\n"
            for number, node in enumerate(self.nodes)
        )
        (self.directory / "corosync.conf").write_text(_COROSYNC_CONF.format(nodes=nodes))
        write_installation(self.directory)
        self.bring_up()
        for machine in self.machines.values():
            machine.run_ok(f"cd {self.directory}{INSTALL_PACEMAKER}systemctl start --no-block pacemaker")
        self.wait_for("Pacemaker to elect a DC", self.find_leader)
        self._run("crm_attribute", "--name=stonith-watchdog-timeout", f"--update={2 * WATCHDOG_S}")
        for sid, node in self.services.items():
            self.add_service(sid, node)
        self.restore_placement()

    def _create_machine(self, node: str, path: Path, command_prefix: list[str], prepare: str) -> Machine:
        return _MeteredMachine(node, path, command_prefix, PACEMAKER_ROOT, prepare)

    def _format_preparation(self, node: str) -> str:
        return f"""{PROTECT_HOST}
            [ -e opt/shared_kernel.so ] || systemctl --quiet --root=. disable corosync pacemaker sbd
            install "{overlap_detector.__file__}" opt
            install -D "{FILES}/agent.sh" usr/lib/ocf/resource.d/benchmark/command
        """

    def add_service(self, sid: str, node: str, prelude: str = "") -> None:
        """Add a service that prefers ``node``, and runs the shell commands ``prelude`` when it starts."""
        name = sid.partition(":")[2]
        serve = shlex.join(["python3", "-I", "-S", "/opt/overlap_detector.py", "serve", str(self.detector_dir), sid])
        self.services[sid] = node
        location = f'<rsc_location id="{name}-l" rsc="{name}" node="{node}" score="100"/>'
        self.add_commands({sid: f"{prelude}\nexec {serve} $(uname -n)"}, location)

    def add_commands(self, commands: Mapping[str, str], constraints: str = "") -> None:
        """Add a service for each shell command, and ``constraints`` in XML."""
        resources = "".join(_describe_resource(sid, command) for sid, command in commands.items())
        sections = f"<resources>{resources}</resources><constraints>{constraints}</constraints>"
        path = self.detector_dir / "new.xml"
        path.write_text(f"<configuration>{sections}</configuration>")
        self._run("cibadmin", "--modify", "--allow-create", "--scope=configuration", f"--xml-file={path}")

    def locate_services(self) -> dict[str, str]:
        resources = self._read_status().findall("resources/resource")
        return {f"proc:{each.attrib['id']}": node.attrib["name"] for each in resources for node in each.findall("node")}

    def move(self, sid: str, node: str) -> None:
        self._run("crm_resource", "--move", "--resource", sid.removeprefix("proc:"), "--node", node)

    def show_status(self) -> None:
        self._run("crm_mon", "--one-shot")

    def find_leader(self) -> str:
        """Return the designated controller (DC) of a cluster with a quorum, or "" if there is none."""
        leader = self._read_status().find("summary/current_dc[@with_quorum='true']")
        return "" if leader is None else leader.attrib["name"]

    def restore_placement(self) -> None:
        """End all faults, and wait until each service is back on its own node."""
        self.heal()
        self.wait_for("everything to settle", self._is_settled)

    def _is_settled(self) -> bool:
        if {sid: node for sid, (node, _) in self.running_services().items()} != self.services:
            return False
        status = self._read_status()
        online = status.findall("nodes/node[@online='true'][@unclean='false'][@pending='false']")
        started = status.findall("resources/resource[@role='Started'][@failed='false']")
        return (len(online), len(started)) == (len(self.nodes), len(self.services))

    def _read_status(self) -> ElementTree.Element:
        """Return the status according to the first node; it is empty while that node boots."""
        try:
            return ElementTree.fromstring(self._run("crm_mon", "--output-as=xml"))  # noqa: S314 - our own node
        except (subprocess.CalledProcessError, ElementTree.ParseError):
            return ElementTree.Element("status")

    def _run(self, *command: str) -> bytes:
        enter = self.enter(self.nodes[0])
        return subprocess.check_output([*enter, *command], stderr=subprocess.PIPE, timeout=MAX_WAIT_S)


Cluster: TypeAlias = HacoreCluster | PacemakerCluster
