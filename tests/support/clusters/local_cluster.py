"""The emulated hardware of a NamespaceCluster: ``python -m tests.support.clusters.local_cluster PLAN``, with a JSON
file."""

import json
import sys
from pathlib import Path

from hacore_lab.local.emulated_cluster import LocalCluster

if __name__ == "__main__":
    plan = json.loads(Path(sys.argv[1]).read_text())
    commands = plan["commands"]
    LocalCluster(Path(plan["directory"]), list(commands), commands.__getitem__, plan["boot_s"], grace_s=0.0).run()
