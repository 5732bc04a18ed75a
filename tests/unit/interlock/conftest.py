"""A site with three nodes."""

import pytest

from tests.unit.interlock.interlock_bench import MasterBench, NodeBench, Site


@pytest.fixture
def site():
    return Site()


@pytest.fixture
def a(site):
    return NodeBench(site, "a").guard()


@pytest.fixture
def b(site):
    return NodeBench(site, "b").guard()


@pytest.fixture
def master(site):
    return MasterBench(site)
