"""The history on whole nodes with etcd."""

import re
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.core.protocol.store_requests import HISTORY
from hacore.node.history.observer import SILENCE
from tests.support.cluster_operator import quote
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.nodes import SECRET
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.store_locations import read_snapshot

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed]


@pytest.mark.slow
def test_every_survivor_explains_the_death_of_the_master(tmp_path: Path) -> None:
    with NamespaceCluster(tmp_path).run() as cluster:
        old = cluster.master().owner
        (sid,) = (sid for sid, node in cluster.services.items() if node == old)
        survivors = [cluster.operate(node) for node in cluster.nodes if node != old]
        cluster.operator.set(sid, max_restart=3)
        cluster.fail_over(old, cluster.power_off)
        new = cluster.running_services()[sid][0]

        def has_start() -> bool:
            return any(entry.nodes == [new] for entry in survivors[0].history(sid, event="service_started"))

        cluster.wait_for("the start to be recorded", has_start)

        silence = quote("was fenced") + rf".*, after it {SILENCE} at [\d:]+\."
        for subject, state, reason in (
            (sid, ServiceState.RUNNING, rf"{old} to {new} at .*: {old} {silence} " + quote("It ran again ")),
            (old, NodeState.OFFLINE, silence),
        ):
            first, second = (operator.why(subject) for operator in survivors)
            assert (first.state, second.state) == (state, state)
            assert all(re.search(reason, answer.text) for answer in (first, second))
            assert (first.timeline, first.missing) == (second.timeline, second.missing)
        entries, others = (operator.history(sid, verbose=True) for operator in survivors)
        assert entries == others
        assert any(entry.event == "changed" and "max_restart = 1 -> 3" in entry.text for entry in entries)
        decisions = [entry.text for entry in entries if (entry.event, entry.host) == ("service_state", old)]
        assert any("new to started" in text for text in decisions), "a decision of the dead master"

        assert SECRET not in str(read_snapshot(cluster.store, HISTORY))
        assert not [file for file in cluster.directory.rglob("trace/*") if HISTORY in file.read_text()]
