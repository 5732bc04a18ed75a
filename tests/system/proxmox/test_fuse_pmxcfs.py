"""The fake pmxcfs behaves as pve-cluster 9.1.6 did on three nodes."""

import errno
import json
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import PmxcfsCluster, pmxcfs_cluster
from tests.support.store_locations import MAX_WAIT_S, becomes_true

pytestmark = needs_fuse

MIB = 1024 * 1024


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[PmxcfsCluster]:
    with pmxcfs_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def file(cluster: PmxcfsCluster) -> Path:
    """The only file of a directory on pve1."""
    file = cluster.path("pve1") / "old"
    file.parent.mkdir()
    file.write_text("content")
    assert becomes_true(lambda: cluster.read_version("pve2") == cluster.read_version("pve1"))
    return file


def fails_with(number: int) -> AbstractContextManager[object]:
    return pytest.raises(OSError, match=rf"\[Errno {number}\]")


def list_names(cluster: PmxcfsCluster, node: str) -> list[str]:
    return [entry.name for entry in cluster.path(node).iterdir()]


def test_only_an_empty_directory_can_be_renamed(cluster: PmxcfsCluster, file: Path) -> None:
    with fails_with(errno.ENOTEMPTY):
        file.parent.rename(cluster.path("pve1", "new"))
    file.unlink()
    file.parent.rename(cluster.path("pve1", "new"))


def test_rename_sets_the_time(file: Path) -> None:
    written = file.stat().st_mtime
    os.utime(file, (1, 1))
    assert file.rename(file.with_name("new")).stat().st_mtime >= written


def test_oversized_write_needs_quorum_and_stores_nothing(cluster: PmxcfsCluster, file: Path) -> None:
    version = cluster.read_version()
    with fails_with(errno.EFBIG):
        os.truncate(file, 2 * MIB)
    with file.open("r+b") as opened:
        with fails_with(errno.EFBIG):
            os.pwrite(opened.fileno(), b"0", MIB)
        cluster.control(cut="pve1")
        with fails_with(errno.EPERM):
            os.pwrite(opened.fileno(), b"0", MIB)
    assert (file.read_text(), cluster.read_version()) == ("content", version)


def test_mode_and_owner_can_be_set_but_not_changed(file: Path) -> None:
    file.chmod(0o600)
    os.chown(file, 0, file.stat().st_gid)
    os.chown(file, -1, file.stat().st_gid)
    with fails_with(errno.EPERM):
        file.chmod(0o644)
    with fails_with(errno.EPERM):
        os.chown(file, 0, 0)


def test_open_file_prevents_a_start_only_after_sigkill(cluster: PmxcfsCluster, file: Path) -> None:
    for end, can_start in ((cluster.stop, True), (cluster.kill, False)):
        directory = os.open(file.parent, os.O_RDONLY)
        end("pve1")
        assert cluster.start("pve1") == can_start
        os.close(directory)
    assert cluster.start("pve1")
    assert file.read_text() == "content"


@pytest.mark.parametrize(("other_writes", "winner"), [(0, "new"), (2, "old")])
def test_last_write_before_a_cut_survives_only_with_the_highest_version(
    cluster: PmxcfsCluster, file: Path, other_writes: int, winner: str
) -> None:
    cluster.control(cut_at_rename="pve1")
    file.rename(file.with_name("new"))
    assert (list_names(cluster, "pve1"), list_names(cluster, "pve2")) == (["new"], ["old"])
    for number in range(other_writes):
        cluster.path("pve2", f"other{number}").mkdir()
    cluster.control(heal="pve1")
    assert list_names(cluster, "pve1") == list_names(cluster, "pve2") == [winner]


def test_lone_process_writes_and_the_others_start_from_their_own_databases(cluster: PmxcfsCluster, file: Path) -> None:
    cluster.stop("pve2", "pve3")
    file.rename(file.with_name("new"))
    members = json.loads((cluster.mount / "pve1/.members").read_text())
    assert (members["cluster"]["quorate"], [node["online"] for node in members["nodelist"].values()]) == (1, [1, 0, 0])
    cluster.stop("pve1")
    cluster.start("pve2", "pve3")
    assert list_names(cluster, "pve2") == ["old"]
    cluster.start("pve1")
    assert list_names(cluster, "pve2") == ["new"]


def test_guest_has_one_configuration(cluster: PmxcfsCluster) -> None:
    here, there = (cluster.mount / "pve1/nodes" / node / "lxc/100.conf" for node in ("pve1", "pve2"))
    for config in (here, there):
        config.parent.mkdir(parents=True)
    here.write_text("")
    with fails_with(errno.EEXIST):
        there.write_text("")
    assert here.rename(there).stat().st_mode & 0o777 == 0o640


def test_unanswered_write_blocks_its_directory_until_a_write_elsewhere(cluster: PmxcfsCluster, file: Path) -> None:
    cluster.control(hang="pve1")
    with ThreadPoolExecutor() as pool:
        rename = pool.submit(file.rename, file.with_name("new"))
        assert becomes_true(lambda: list_names(cluster, "pve2") == ["new"])
        listing = pool.submit(list_names, cluster, "pve1")
        assert not wait([listing], 0.3).done
        assert not rename.done()
        os.utime(file.parents[1])
    assert listing.result() == [rename.result().name]


def test_hanging_processes_are_released_when_the_file_system_ends(tmp_path: Path) -> None:
    with pmxcfs_cluster(tmp_path) as cluster:
        cluster.control(stop="pve1")
        waiting = subprocess.Popen(["ls", cluster.path("pve1")], stderr=subprocess.DEVNULL)
        with pytest.raises(subprocess.TimeoutExpired):
            waiting.wait(0.5)
        waiting.kill()
        with pytest.raises(subprocess.TimeoutExpired):
            waiting.wait(0.5)
    waiting.wait(MAX_WAIT_S)


def test_node_without_quorum_refuses_writes_as_the_real_one(cluster: PmxcfsCluster, file: Path) -> None:
    cluster.control(cut="pve1")
    for error in (errno.EPERM, errno.EACCES, errno.EACCES):
        with fails_with(error):
            file.unlink()
    assert becomes_true(lambda: file.parent.stat().st_mode & 0o777 == 0o500)
