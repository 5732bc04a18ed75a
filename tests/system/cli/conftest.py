"""The fixtures of the commands' unit tests."""

from tests.unit.admin.cli.conftest import cluster, host, populated_cluster

__all__ = ["cluster", "host", "populated_cluster"]
