"""Scenarios that each depend on one precaution of lease extension, of killing services, or of resuming a deadline.

Each passes with hacore's daemons, and violates a property with a variant that lacks the precaution.
"""

from __future__ import annotations

from typing import Any

from hacore.core.documents.document_keys import MEMBERS
from hacore.core.protocol.lease_requests import AskPeers
from hacore.core.protocol.store_requests import Transact
from hacore.interlock.locks import agent_lock_key, expiry_key
from hacore_lab.sim.node_state import Node, SimProcess
from tests.simulation.daemons.rare_interleavings import CheckedCluster


class OutageCluster(CheckedCluster):
    """A cluster in which n1 is master, and each lock lists all three nodes."""

    def __init__(self, *sids: str, **options: Any) -> None:
        super().__init__(*sids, **options)
        self.run(2 * self.timing.round_s)
        assert self.find_master() == "n1"

    def start(self) -> None:
        super().start()
        for name in ("n2", "n3"):
            self.pause(name, "crm", 0.5)

    def elect(self, name: str) -> None:
        """Restart the CRMs of all other nodes, so that this node becomes master."""
        others = [other for other in self.nodes if other != name]
        for other in others:
            self.sim.disable_daemon(other, "crm")
        self.run(6)
        for other in others:
            self.sim.enable_daemon(other, "crm")
        assert self.find_master() == name

    def join(self, name: str) -> None:
        self.nodes[name] = node = Node(name)
        self.services.running[name] = node.running
        self.sim.timings[name] = self.timing
        self.sim.write(MEMBERS, list(self.nodes))
        self.boot(name)

    def listed_peers(self, name: str) -> list[str]:
        return list(self.read(agent_lock_key(name)).get("peers", ()))

    def wait_for_failover(self, sid: str, name: str) -> float:
        """Run until the service runs on another node than this one. Returns the time it took."""
        return self.wait_for_move(sid, name, 90)


def isolate_from_the_store(**options: Any) -> None:
    """A node reaches only its peers. They extend its lease for isolation_s, and then its service fails over."""
    cluster = OutageCluster(**options)
    cluster.lose_store("n2")
    assert cluster.wait_for_failover("ct:2", "n2") > cluster.timing.isolation_s
    assert cluster.list_event_nodes("watchdog_reset") == ["n2"]


def replace_the_master_during_an_extension(**options: Any) -> None:
    """A CRM that has agreed as standby becomes master, just when a node with a stuck service is cut off."""
    cluster = OutageCluster(**options)
    cluster.lose_store("n2")
    cluster.assert_uninterrupted(cluster.timing.lock_ttl_s + 2)
    cluster.block_stops("ct:2")
    cluster.cut("n2")
    cluster.run(cluster.timing.round_s / 2)
    cluster.sim.disable_daemon("n1", "crm")
    cluster.wait_for_failover("ct:2", "n2")


def end_an_outage_except_for_one_node(**options: Any) -> None:
    """Just before the store returns, a node with a stuck service is cut off. Its lock is old, its lease is not."""
    cluster = OutageCluster(**options)
    cluster.lose_store("n2")
    cluster.run(cluster.timing.round_s)  # every CRM reads the last renewal
    cluster.lose_store()
    cluster.assert_uninterrupted(cluster.timing.lock_ttl_s)
    cluster.block_stops("ct:2")
    cluster.cut("n2")
    cluster.run(cluster.timing.round_s)
    cluster.regain_store()
    cluster.wait_for_failover("ct:2", "n2")


def isolate_from_the_store_and_the_master(**options: Any) -> None:
    """Two of three nodes lose the store, and the requests of one of them do not reach the master."""
    cluster = OutageCluster(**options)
    cluster.lose_store("n2", "n3")
    cluster.nodes["n2"].unreachable_peers.add("n1")
    cluster.wait_for_failover("ct:2", "n2")
    assert cluster.boot_numbers() == [1, 2, 1]


def join_during_an_outage(**options: Any) -> None:
    """Only the new node reaches the store. It becomes master and marks the others, but no lock lists it."""
    cluster = OutageCluster(**options)
    cluster.lose_store()
    cluster.run(1)
    cluster.join("n4")
    cluster.assert_uninterrupted(3 * cluster.timing.lock_ttl_s)
    assert cluster.find_master() == "n4"
    cluster.regain_store()
    cluster.wait_until(60, lambda: cluster.boot_numbers() == [2, 2, 2, 1])  # they read their marks
    cluster.wait_for_all(60)


def fence_through_a_report(**options: Any) -> None:
    """The master has joined after a node failed, so only the other nodes can measure that its lock has expired."""
    cluster = OutageCluster(**options)
    cluster.power_off("n2")
    cluster.join("n4")
    cluster.elect("n4")
    assert "n4" not in cluster.listed_peers("n2")
    cluster.wait_until(30, lambda: any(cluster.read(expiry_key(name)) for name in ("n1", "n3")))
    assert cluster.service_state("ct:2") == "fence"
    cluster.wait_for_failover("ct:2", "n2")


def list_a_peer_without_an_answer(**options: Any) -> None:
    """The first renewal that lists a new node is written, but not answered. Then only that node reaches the store."""
    cluster = OutageCluster(**options)
    n2 = cluster.nodes["n2"]

    def lose_answer(_: SimProcess, request: Transact) -> None:
        if "n4" in request.writes.get(agent_lock_key("n2"), {}).get("peers", ()):
            n2.loses_answers = True

    cluster.on_request(Transact, lose_answer)
    n2.unreachable_peers.add("n4")
    cluster.join("n4")
    cluster.wait_until(10, lambda: "n4" in cluster.listed_peers("n2"))
    cluster.lose_store("n1", "n2", "n3")
    cluster.wait_for_failover("ct:2", "n2")
    assert n2.boot_number == 2


def repeat_an_old_agreement(**options: Any) -> None:
    """The master no longer receives a node's requests, but copies of its first agreement keep arriving."""
    cluster = OutageCluster(**options)
    lrm = cluster.get_daemon("n2", "lrm")
    cluster.lose_store("n2", "n3")
    cluster.wait_until(5, lambda: "n1" in lrm.lease_messages)
    agreement = lrm.lease_messages["n1"]

    def repeat(process: SimProcess, _: AskPeers) -> None:
        if process is lrm:
            lrm.lease_messages["n1"] = agreement

    cluster.on_request(AskPeers, repeat)
    lrm.node.unreachable_peers.add("n1")
    cluster.wait_for_failover("ct:2", "n2")


def _isolate_until_reset(cluster: OutageCluster, affected: set[str]) -> None:
    affected.add("ct:2")
    cluster.cut("n2")
    cluster.wait_for_failover("ct:2", "n2")
    assert cluster.boot_numbers() == [1, 2, 1]


def isolate_with_an_unkillable_service(**options: Any) -> None:
    cluster = OutageCluster(if_isolated="kill", **options)
    _isolate_until_reset(cluster, cluster.services.stuck)


def isolate_with_a_pending_write(**options: Any) -> None:
    cluster = OutageCluster(if_isolated="kill", **options)
    _isolate_until_reset(cluster, cluster.services.on_shared_storage)


def isolate_with_an_uncontained_service(**options: Any) -> None:
    cluster = OutageCluster(if_isolated="kill", **options)
    _isolate_until_reset(cluster, cluster.services.uncontained)


def replace_an_lrm_that_awaits_a_reset(**options: Any) -> None:
    """The network returns in time for the next LRM to regain the lock, and an operator moves the service."""
    cluster = OutageCluster(if_isolated="kill", **options)
    n2 = cluster.nodes["n2"]
    cluster.services.on_shared_storage.add("ct:2")
    for name in cluster.nodes:  # so that no master marks n2
        cluster.cut(name)
    cluster.wait_until(cluster.timing.watchdog_s, lambda: not n2.running)
    n2.disabled_daemons.add("lrm")
    cluster.kill("n2", "lrm")
    cluster.sim.start(n2, "lrm")
    cluster.heal(*cluster.nodes)
    cluster.give("relocate ct:2 n3", cluster.timing.failover_with_master_s)
    assert cluster.boot_numbers() == [1, 2, 1]


def kill_an_lrm_whose_start_hangs(**options: Any) -> None:
    """The command cannot be killed, and would start the service after an operator has requested to stop it."""
    cluster = OutageCluster(**options)
    n2 = cluster.nodes["n2"]
    cluster.services.hanging.add("ct:2")
    n2.running.clear()
    cluster.wait_until(20, lambda: n2.operations)
    cluster.kill("n2", "lrm")
    cluster.request("ct:2", "stopped")
    cluster.run(20)
    assert cluster.boot_numbers() == [1, 2, 1]
