"""A disk is mounted while many services start after a failover. In 0.2.0, the next drain left 18 of 40 of them down."""

from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS, RULES
from hacore.core.documents.operator_documents import Command, Commands
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity
from hacore.core.documents.unowned import unowned_of
from hacore.core.findings.codes import WarningCode
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell

SIDS = [f"proc:s{number}" for number in range(12)]


@needs("mkfs.ext4", "/dev/loop-control")
@pytest.mark.slow
@in_own_namespaces
def test_unrelated_mount_keeps_no_service_down_at_a_drain_of_real_nodes(tmp_path: Path) -> None:
    """One of the starts runs the script that mounts, so that the moment is certain. hacore cannot see who has."""
    script, backup = tmp_path / "script", tmp_path / "backup"
    run_shell(f"cd {tmp_path}; truncate -s 8M disk; mkfs.ext4 -q disk")
    script.write_text(f'[ "$HACORE_NODE_NAME" = node2 ] && mkdir {backup} && mount -o loop {tmp_path}/disk {backup}')
    config = {"command": f"sh {script}; exec sleep 1000"}

    with closing(ProcessCluster(tmp_path)) as cluster:

        def are_running_on(node: str) -> bool:
            return all(cluster.is_running(sid) and cluster.status().services[sid].node == node for sid in SIDS)

        cluster.store.transact({}, {RULES: {"place": dump(NodeAffinity(SIDS, {"node1": 3, "node2": 2, "node3": 1}))}})
        cluster.configure({sid: Resource("node1", shared_storage=False, config=config) for sid in SIDS})
        cluster.bring_up()
        cluster.wait_for("the start", lambda: are_running_on("node1"))
        cluster.set_power("node1", "off")
        cluster.wait_for("the failover", lambda: are_running_on("node2"))
        warned = {sid: cluster.status().services[sid] for sid in SIDS if sid in unowned_of(cluster.read())}
        assert warned
        warnings = cluster.operator.warnings(WarningCode.SIDE_EFFECT)
        assert all(f"hacore node dismiss mount:{backup}" in warnings[sid].remedy for sid in warned)

        # The command refuses the drain if a service was already running when the disk was mounted.
        cluster.store.transact({}, {COMMANDS: dump(Commands(1, [Command(1, "enable-node-maintenance node2")]))})
        cluster.wait_for("the drain", lambda: cluster.status().nodes["node2"] == "maintenance")
        cluster.wait_for_start(*SIDS)
        assert {sid: cluster.status().services[sid] for sid in warned} == warned
        cluster.operator.dismiss(f"mount:{backup}")
        cluster.wait_for("the end of the drain", lambda: are_running_on("node3"))
