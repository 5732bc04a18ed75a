"""A high-availability core for Linux clusters whose protocol is data. Programs start at ``hacore.Cluster``.

    interlock  locks, lease, owner records, kill and multiplexer: what keeps each service on one node
    core       tables, documents, manager, daemons and verdicts: all decisions, without a clock, input or output
    linux      processes, control groups, sockets, storage and the clock
    services   one module or folder per service type
    node       the runtime: processes, stores, watchdogs, fence agents, and the recording of traces and history
    proxmox    a plug-in for Proxmox VE hosts: the types vm and ct, and the store in pmxcfs
    admin      API, command line, findings, status page and import

Each part imports only those above it, except that the interlock uses the core's requests, engine and keys. The
simulator, the local cluster and the diagrams are in ``hacore_lab``, and the model checker is in ``model_check``. A node
loads neither.

hacore/README.md explains how they work together.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__version__ = "0.5.0.dev0"
__all__ = ["Cluster"]

if TYPE_CHECKING:
    from hacore.admin.api.cluster import Cluster
else:

    def __getattr__(name):
        """Import the API on first use, because every daemon imports this package, too."""
        if name != "Cluster":
            raise AttributeError(f"module 'hacore' has no attribute '{name}'")
        return import_module("hacore.admin.api.cluster").Cluster
