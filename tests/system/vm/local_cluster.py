"""Emulated hardware for a node outside the virtual machine. The argument is a JSON file with the plan."""

import json
import sys
from pathlib import Path

from hacore_lab.local.emulated_cluster import LocalCluster

if __name__ == "__main__":
    plan = json.loads(Path(sys.argv[1]).read_text())
    commands = plan["commands"]
    LocalCluster(Path(plan["directory"]), list(commands), commands.__getitem__, plan["boot_s"], grace_s=0.0).run()
