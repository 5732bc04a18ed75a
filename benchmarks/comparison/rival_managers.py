"""Pacemaker and keepalived, as their operators use them."""

from __future__ import annotations

import re
from xml.etree import ElementTree

from tests.support.machine import Machine
from tests.system.sites.manager import Manager
from tests.system.sites.site import Site


class PacemakerManager(Manager):
    """The site's services are groups. The operator works on the last node, because no event takes that one down."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._machine = site.machines[site.nodes[-1]]

    def locate(self, sid: str) -> str:
        places = self._read_status().findall(f"resources/group[@id='{sid}']/resource/node")
        (node,) = {place.attrib["name"] for place in places}
        return node

    def move(self, sid: str, node: str) -> None:
        self._machine.run_ok(f"pcs resource move {sid} {node}")

    def find_standby(self, sid: str) -> str:
        # With a simulated failure, the XML of version 3.0.0 lacks the outcome.
        plan = self._machine.run_ok(f"crm_simulate --live-check --simulate --node-fail {self.locate(sid)}")
        outcome = re.search(rf"Revised Cluster Status:.*?Resource Group: {sid}:.*?Started (\w+)", plan, re.DOTALL)
        assert outcome, plan
        return outcome[1]

    def are_nodes_online(self) -> bool:
        online = self._read_status().findall("nodes/node[@online='true'][@unclean='false'][@pending='false']")
        return len(online) == len(self._site.nodes)

    def is_healthy(self) -> bool:
        resources = self._read_status().findall("resources//resource")
        states = {(each.get("role"), each.get("failed"), each.get("nodes_running_on")) for each in resources}
        return states == {("Started", "false", "1")} and self._machine.has("crm_resource --wait --timeout 2s")

    def restart(self) -> None:
        groups = " ".join(self._site.services)
        self.forget_failures()
        self._machine.run_ok(f"pcs resource disable {groups} --wait; pcs resource enable {groups} --wait")

    def forget_failures(self) -> None:
        self._machine.run_ok("pcs resource cleanup")

    def _read_status(self) -> ElementTree.Element:
        """Return the status. It has no nodes and no resources while Pacemaker starts."""
        return ElementTree.fromstring(self._machine.run("crm_mon --output-as xml").stdout)  # noqa: S314 - our own node


class KeepalivedManager(Manager):
    """The site has one address, and the priorities of its nodes fall in their order."""

    def __init__(self, site: Site) -> None:
        self._site = site

    def locate(self, sid: str) -> str:
        (node,) = self._find_holders()
        return node

    def move(self, sid: str, node: str) -> None:
        """Restart keepalived where the address is, because it has no command for a move."""
        assert node == self.find_standby(sid)
        self._site.run_on([self.locate(sid)], "systemctl restart keepalived")
        self._site.cluster.wait_for(f"the address on {node}", lambda: self._find_holders() == [node])

    def find_standby(self, sid: str) -> str:
        holder = self.locate(sid)
        return next(node for node in self._site.nodes if node != holder)

    def are_nodes_online(self) -> bool:
        return all(machine.has("systemctl is-active keepalived") for machine in self._site.machines.values())

    def is_healthy(self) -> bool:
        """Whether one node has the address, and all others are ready to take it."""
        states = sorted(map(_read_state, self._site.machines.values()))
        return states == ["BACKUP", "BACKUP", "MASTER"] and len(self._find_holders()) == 1

    def restart(self) -> None:
        self._site.run_on(self._site.nodes, "systemctl restart keepalived")

    def forget_failures(self) -> None:
        """Do nothing, because keepalived counts no failures."""

    def _find_holders(self) -> list[str]:
        (address,) = self._site.parts
        return self._site.find_holders(address)


def _read_state(machine: Machine) -> str:
    """Return the state of VRRP that keepalived has logged last, such as BACKUP; "" if there is none."""
    log = machine.run("journalctl --boot --unit keepalived | grep -oP 'Entering \\K\\w+(?= STATE)' | tail -n 1")
    return log.stdout.strip()
