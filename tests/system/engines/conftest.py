"""The fixtures of the lab."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.system.engines.lab import EngineCluster, EngineMachine


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EngineMachine]:
    """One machine without a cluster, which the tests of a module share."""
    with closing(EngineMachine("a", tmp_path_factory.mktemp("lab"))) as shared:
        yield shared


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[EngineCluster]:
    with ExitStack() as cleanup:
        yield EngineCluster(tmp_path, cleanup, EngineMachine)


@pytest.fixture(params=["docker", "podman"])
def engine(request: pytest.FixtureRequest) -> str:
    return str(request.param)
