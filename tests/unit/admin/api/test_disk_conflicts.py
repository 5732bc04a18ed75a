"""Two guests of libvirt must not write to the same disk."""

from pathlib import Path

import pytest

from hacore import Cluster
from hacore.core.errors import RefusedError
from tests.support.guest_definitions import NBD, RBD, write_guest

ISCSI = "<source protocol='iscsi' name='iqn.2026-01.org.example:web{}'><host name='{}'/></source>"
SHAREABLE, READ_ONLY = "<shareable/>", "<readonly/>"


def add_guest(api: Cluster, directory: Path, name: str, disk: str) -> None:
    api.add(f"libvirt:{name}", "node1", check_timeout_s=0, settings={"file": write_guest(directory, name, disk)})


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (RBD, "<source protocol='rbd' name='pool/web'><host name='192.0.2.3' port='3300'/></source>"),
        (ISCSI.format("", "one"), ISCSI.format("/0", "two")),
        (NBD.format("one", ""), NBD.format("ONE", "port='10809'")),
        ("<source pool='ceph' volume='web'/>", "<source pool='ceph' volume='web'/>"),
        ("<source dev='/dev/mapper/web'/>", "<source dev='/dev//mapper/web'/>"),
        (RBD + SHAREABLE, RBD),
    ],
)
def test_second_writer_is_refused(api: Cluster, tmp_path: Path, first: str, second: str) -> None:
    add_guest(api, tmp_path, "one", first)
    with pytest.raises(RefusedError, match="libvirt:two and libvirt:one both write to "):
        add_guest(api, tmp_path, "two", second)
    assert "libvirt:two" not in api.config()


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (RBD, RBD.replace("web", "shop")),
        (ISCSI.format("/1", "one"), ISCSI.format("/10", "one")),
        (NBD.format("one", ""), NBD.format("two", "")),
        (RBD + SHAREABLE, RBD + SHAREABLE),
        (RBD, RBD + READ_ONLY),
    ],
)
def test_other_disks_are_accepted(api: Cluster, tmp_path: Path, first: str, second: str) -> None:
    add_guest(api, tmp_path, "one", first)
    add_guest(api, tmp_path, "two", second)
    assert "libvirt:two" in api.config()


def test_change_to_the_disk_of_a_group_member_is_refused(api: Cluster, tmp_path: Path) -> None:
    settings = {"one.file": write_guest(tmp_path, "one", RBD)}
    api.add("group:shop", "node1", check_timeout_s=0, members=["libvirt:one"], settings=settings)
    add_guest(api, tmp_path, "two", NBD.format("one", ""))
    (other := tmp_path / "other").mkdir()
    with pytest.raises(RefusedError, match="libvirt:two and libvirt:one both write to rbd:pool/web"):
        api.change("libvirt:two", skip_search=True, settings={"file": write_guest(other, "two", RBD)})


def test_cluster_file_with_two_writers_is_refused(api: Cluster, tmp_path: Path) -> None:
    files = {name: write_guest(tmp_path, name, RBD) for name in ("one", "two")}
    path = tmp_path / "cluster.toml"
    path.write_text("".join(f'[services."libvirt:{name}"]\nfile = "{file}"\n' for name, file in files.items()))
    with pytest.raises(RefusedError, match="both write to rbd:pool/web"):
        api.apply(path)
