"""Another name for the same real disk is no removal of a disk, but the name of another disk is."""

from contextlib import closing
from pathlib import Path
from uuid import uuid4

from hacore.core.documents.document_keys import RESOURCES
from tests.support.needs import needs
from tests.support.own_namespaces import run_shell
from tests.support.processes import attach_loop
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = needs("mkfs.ext4", "losetup", "/sbin/blkid", "/dev/loop-control")


def test_name_of_a_disk_is_corrected_without_the_option(tmp_path: Path) -> None:
    data, other, label = uuid4(), uuid4(), uuid4().hex[:12]
    run_shell(f"cd {tmp_path}; mkfs.ext4 -q -U {data} -L {label} data 8M; mkfs.ext4 -q -U {other} other 8M")
    cluster = FakeCluster(tmp_path)
    cluster.mark_updated()

    def store(device: str) -> None:
        config = {"command": "db", "+disk": [f"{device}:/srv/db"]}
        cluster.put(RESOURCES, {"proc:db": {"node": "node1", "config": config}})

    change = "set proc:db --dry-run --no-check --disk"
    with closing(cluster.store), attach_loop(tmp_path / "data"), attach_loop(tmp_path / "other"):
        store(f"LABEL={label}")
        cluster.run_ok(f"{change} UUID={data}:/srv/db")
        assert "would lose the disk" in cluster.run_refused(f"{change} UUID={other}:/srv/db")

        store("LABEL=misspelt")
        cluster.run_ok(f"{change} UUID={data}:/srv/db")
        cluster.settle(rounds=8)  # now it runs with that name, which its node may see
        assert "would lose the disk" in cluster.run_refused(f"{change} UUID={data}:/srv/db")
