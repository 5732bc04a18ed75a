"""Documents that no version of hacore would write, or only a newer one, in a cluster of real processes."""

from __future__ import annotations

import sqlite3
from contextlib import closing

from hacore.core.documents.document_keys import RESOURCES, SETTINGS, STATUS
from hacore.interlock.locks import MANAGER_LOCK_KEY
from hacore_lab.local.sqlite import store_path
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import (
    share_cluster,
)

NOT_UTF8 = r'"M\udcfcller"'
"""How earlier versions stored text that is not UTF-8. It ended each daemon that wrote it to its trace."""
STORED_TEXTS = {
    "resources.old": "[" * 3000 + "]" * 3000,
    "zzz": "hello",
    RESOURCES: f'"proc:bad": {{"node": "node1", "max_restart": {NOT_UTF8}}}, '
    '"proc:new": {"node": "node2", "state": "ignored", "new": 1}',
    SETTINGS: f'"new": 1, "fencing": {{"node3": [[{{"agent": "fence_x", "parameters": {{"a": {NOT_UTF8}}}}}]]}}',
    MANAGER_LOCK_KEY: '"new": 1',
    STATUS: '"new": {"a": 1}',
}
"""Whole documents, or members to add to the object that is stored."""


shared_cluster = share_cluster()


def add_text(cluster: ProcessCluster, key: str, text: str) -> None:
    """Write to the store's file as another program would."""
    with closing(sqlite3.connect(store_path(cluster.directory), timeout=5.0, isolation_level=None)) as db:
        db.execute("BEGIN IMMEDIATE")
        row = db.execute("SELECT value FROM documents WHERE key = ?", (key.encode(),)).fetchone()
        value = f"{row[0][:-1]}, {text}}}" if row else text
        db.execute("UPDATE state SET number = number + 1")
        db.execute(
            "INSERT OR REPLACE INTO documents SELECT ?, ?, number FROM state",
            (key.encode(), value),
        )
        db.execute("COMMIT")


def test_invalid_and_newer_documents_end_no_daemon(cluster: ProcessCluster) -> None:
    pids, running = [cluster.daemon_pids(node) for node in cluster.nodes], cluster.running_services()
    for key, text in STORED_TEXTS.items():
        add_text(cluster, key, text)
    cluster.operator.add("proc:later", node="node2", command="exec sleep 1000", no_wait=True)
    cluster.wait_for_start("proc:later")
    assert [cluster.daemon_pids(node) for node in cluster.nodes] == pids
    assert running.items() <= cluster.running_services().items()
    repairs = [part.repair for part in cluster.operator.status().invalid]
    assert "hacore cluster document resources proc:bad max_restart --delete" in repairs
    cluster.operator.delete_document("resources", "proc:bad")
    cluster.set_power("node3", "off")
    cluster.set_power("node3", "on")
    cluster.wait_for("node3 to boot with settings of a newer version", lambda: len(cluster.daemon_pids("node3")) == 3)
    cluster.wait_for("node3 to be online", lambda: cluster.status().nodes["node3"] == "online")
