"""The history on whole nodes with etcd."""

import json
import re
from pathlib import Path

import pytest

from hacore.core.protocol.requests import HISTORY
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.process_cluster import SECRET, run_hacore
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.store_locations import read_snapshot

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed]


@pytest.mark.slow
def test_every_survivor_explains_the_death_of_the_master(tmp_path: Path) -> None:
    with NamespaceCluster(tmp_path).run() as cluster:
        old = cluster.master().owner
        (sid,) = (sid for sid, node in cluster.services.items() if node == old)
        survivors = sorted({*cluster.nodes} - {old})

        def ask(*words: str) -> list[str]:
            answers = [run_hacore(cluster.config_dir(node), *words) for node in survivors]
            assert [answer.stderr for answer in answers] == ["", ""]
            return [answer.stdout for answer in answers]

        cluster.run_ok("set", sid, "--max-restart", "3")
        cluster.fail_over(old, cluster.power_off)
        new, reason = cluster.running_services()[sid][0], r"was fenced.*, after it stopped answering at [\d:]+\."
        started = f"{sid} started on {new}"
        cluster.wait_for("the start to be recorded", lambda: started in ask("history", "-n", "9")[0])

        for subject, expected in {
            sid: rf"{sid} is running on {new}\. It moved from {old} to {new} at .*: {old} {reason} It ran again ",
            old: rf"{old} is offline[^.]*\. It {reason}",
        }.items():
            first, second = map(json.loads, ask("why", subject, "--json"))
            assert all(re.match(expected, answer["text"]) for answer in (first, second))
            assert (first["timeline"], first["missing"]) == (second["timeline"], second["missing"])
        (listed,) = {*ask("history", sid, "--verbose")}
        assert f"changed {sid}: max_restart = 1 -> 3" in listed
        assert f"on {old} changed {sid} from new to started" in listed, "a decision of the dead master"

        assert SECRET not in str(read_snapshot(cluster.store, HISTORY))
        assert not [file for file in cluster.directory.rglob("trace/*") if HISTORY in file.read_text()]
