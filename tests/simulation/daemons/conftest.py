"""Fixtures for tests of simulated daemons."""

from __future__ import annotations

import pytest

from hacore.core.protocol.durations import PRESETS, Timing
from hacore.node.config.store_backends import EtcdBackend


@pytest.fixture(
    params=[
        pytest.param({}, id="default"),
        pytest.param({**EtcdBackend.timing, **PRESETS["fast"]}, id="etcd", marks=pytest.mark.search),
    ]
)
def timing(request: pytest.FixtureRequest) -> Timing:
    """The default durations, and the shortest ones of a cluster on etcd."""
    return Timing(**request.param)
