"""The package, and machines on which to install it."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.packages import provide_package
from tests.support.systemd_machine import SystemdMachine
from tests.system.deploy.machines import DeployedCluster


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return provide_package(tmp_path_factory.mktemp("package"))


@pytest.fixture
def release() -> int:
    """The release of Debian, unless a test has a parameter of this name."""
    return 13


@pytest.fixture
def cluster(tmp_path: Path, package: Path, release: int) -> Iterator[DeployedCluster]:
    with ExitStack() as cleanup:
        cluster = DeployedCluster(tmp_path, cleanup, package, release)
        yield cluster
        print(cluster.describe())


@pytest.fixture
def machine() -> Iterator[SystemdMachine]:
    """A machine with nothing but systemd."""
    with closing(SystemdMachine()) as machine:
        machine.wait_until_up()
        yield machine
