"""Fixtures: a location for documents in each store backend."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from hacore_lab.local.sqlite import SqliteStore
from tests.support.etcd.member import needs_etcd, one_member, wait_for_answer
from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import PmxcfsCluster, pmxcfs_cluster
from tests.support.store_locations import MAX_WAIT_S, EtcdLocation, PmxcfsLocation, SqliteLocation, StoreLocation


@pytest.fixture(scope="session")
def template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("store") / "template"
    SqliteStore.create(path)
    return path


@pytest.fixture
def path(template: Path, tmp_path: Path) -> Path:
    """A new SQLite store for each test."""
    return Path(shutil.copy(template, tmp_path / "store"))


@pytest.fixture(scope="session")
def etcd_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with one_member(tmp_path_factory.mktemp("etcd")) as member:
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
        yield member.url


@pytest.fixture(scope="session")
def pmxcfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PmxcfsCluster]:
    with pmxcfs_cluster(tmp_path_factory.mktemp("pmxcfs")) as cluster:
        yield cluster


ENGINES = ["sqlite", pytest.param("etcd", marks=needs_etcd), pytest.param("pmxcfs", marks=needs_fuse)]


@pytest.fixture(params=ENGINES)
def location(request: pytest.FixtureRequest) -> StoreLocation:
    """The location of the documents, for tests that run on every backend."""
    if request.param == "sqlite":
        return SqliteLocation(request.getfixturevalue("path"), request.getfixturevalue("template"))
    if request.param == "pmxcfs":
        cluster = request.getfixturevalue("pmxcfs")
        cluster.set_environment(request.getfixturevalue("monkeypatch").setenv)
        return PmxcfsLocation(cluster.path("pve1")).create_another()
    return EtcdLocation(request.getfixturevalue("etcd_url"), "").create_another()


@pytest.fixture
def store(location: StoreLocation) -> Iterator[Store]:
    with closing(location.open()) as opened:
        yield opened
