"""The playbook of docs/howto/cluster-file.md configures a cluster of real processes."""

import os
import re
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.clusters.process_cluster import ROOT, ProcessCluster
from tests.support.needs import needs
from tests.support.processes import run_captured


def run_playbook(cluster: ProcessCluster, inventory: Path, *options: str) -> int:
    """Return the number of tasks that report a change."""
    variables = ("-e", f"hacore_directory={cluster.directory}")
    done = run_captured(
        ["ansible-playbook", "-i", inventory, *variables, *options, ROOT / "docs/examples/ansible/playbook.yml"],
        env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "LC_ALL": "C.UTF-8"},
        input="",
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return int(re.findall(r" changed=(\d+)", done.stdout)[0])


@needs("ansible-playbook")
@pytest.mark.slow
def test_playbook_changes_the_cluster_once(tmp_path: Path) -> None:
    inventory = tmp_path / "inventory.ini"
    inventory.write_text(f"[hacore]\nlocalhost ansible_connection=local ansible_python_interpreter={sys.executable}\n")
    with closing(ProcessCluster(tmp_path)) as cluster:
        cluster.operator.replace_document("resources", value={})
        cluster.bring_up()
        assert run_playbook(cluster, inventory, "--check") == 1
        assert cluster.status().services == {}
        assert run_playbook(cluster, inventory) == 1
        assert {sid: record.running for sid, record in cluster.status().services.items()} == {
            "proc:db": True,
            "proc:web": True,
        }
        cluster.operator.move("proc:web", "node3", timeout=60)
        assert run_playbook(cluster, inventory) == 0
        assert cluster.status().services["proc:web"].node == "node3"
