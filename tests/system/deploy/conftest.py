"""The package, and machines on which to install it."""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.systemd_machine import ROOT
from tests.system.deploy.machines import DeployedCluster, build_package


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Debian package of this checkout, built in a copy of it."""
    copy = tmp_path_factory.mktemp("package") / "checkout"
    shutil.copytree(ROOT, copy, ignore=shutil.ignore_patterns(".*", "__pycache__", "build", "dist"))
    return build_package(copy)


@pytest.fixture
def release() -> int:
    """The release of Debian, unless a test has a parameter of this name."""
    return 13


@pytest.fixture
def cluster(tmp_path: Path, package: Path, release: int) -> Iterator[DeployedCluster]:
    with ExitStack() as cleanup:
        cluster = DeployedCluster(tmp_path, cleanup, package, release, 3)
        yield cluster
        print(cluster.describe())
