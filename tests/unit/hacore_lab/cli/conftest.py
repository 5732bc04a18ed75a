"""Fixtures for tests of the commands under ``local``, ``sim`` and ``protocol``."""

from tests.unit.admin.cli.conftest import cluster, directory

__all__ = ["cluster", "directory"]
