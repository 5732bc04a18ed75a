"""A high-availability core for Linux clusters whose protocol is data. Programs start at ``hacore.Cluster``."""

from importlib import import_module
from typing import TYPE_CHECKING

__version__ = "0.1.0"
__all__ = ["Cluster"]

if TYPE_CHECKING:
    from hacore.api.cluster import Cluster
else:

    def __getattr__(name):
        """Import the API on first use, because every daemon imports this package, too."""
        if name != "Cluster":
            raise AttributeError(f"module 'hacore' has no attribute '{name}'")
        return import_module("hacore.api.cluster").Cluster
