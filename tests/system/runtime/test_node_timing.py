"""A cluster of real processes changes its timing without interrupting a service."""

from pathlib import Path

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import settings_of
from hacore.node.config.machine import CONFIG_NAME
from tests.system.runtime.running_clusters import (
    count_events,
    run_cluster,
)


def test_timing_changes_while_services_run(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        before = cluster.running_services()
        timing = {**settings_of(cluster.read()).timing, "round_s": 1.5, "hardware_s": 12}
        cluster.operator.replace_document(SETTINGS, "timing", value=timing)
        cluster.operator.set_settings({"timing.watchdog_timeout": "12s"}, timeout=80)  # waits for all nodes
        cluster.settle()
        assert cluster.running_services() == before, cluster.format_timeline()
        assert cluster.list_resets() == []
        assert not any(count_events(cluster, node, "fence_started", "crm") for node in cluster.nodes)
        for daemon in ("watchdog", "crm", "lrm"):
            timings = [line["begin"]["timing"] for line in cluster.trace("node1", daemon) if "begin" in line]
            assert [(timing["round_s"], timing["hardware_s"]) for timing in timings] == [
                (0.5, 10),
                (0.5, 12),
                (1.5, 12),
            ]


@pytest.mark.slow
def test_node_that_could_not_start_again_does_not_restart(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        before, lrm = cluster.running_services(), cluster.daemon_pids("node1", "lrm")
        config = cluster.directory / CONFIG_NAME
        config.write_text("half edited")
        settings = settings_of(cluster.read())
        settings.timing["reboot_s"] = 60
        cluster.store.transact({}, {SETTINGS: dump(settings)})
        log = cluster.home("node1") / "console.log"
        cluster.wait_for("the error", lambda: CONFIG_NAME in log.read_text())
        config.unlink()
        assert cluster.daemon_pids("node1", "lrm") == lrm
        cluster.operator.set_settings({"timing.reboot_timeout": 60}, timeout=85)
        assert cluster.running_services() == before
