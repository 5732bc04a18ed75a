"""Which storage counts as shared: real mounts. tests/unit/linux has the disks."""

from pathlib import Path

from hacore.linux.shared_storage import SeenStorage, find_shared_storage
from tests.support.file_server import mount_file_server
from tests.support.needs import needs_fuse
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import run_process


@needs_fuse
@in_own_namespaces
def test_unknown_file_system_counts_wherever_it_is_still_in_use(tmp_path: Path) -> None:
    share = tmp_path / "share"
    run_shell(f"mount -t tmpfs tmpfs {tmp_path}")
    assert find_shared_storage() == []
    mount_file_server(share)
    run_shell(f"mount -i -o remount,bind,ro {share}")  # other mounts of it may be writable
    assert find_shared_storage() == [f"{share} (fuse.server)"]

    seen = SeenStorage(tmp_path / "history")
    with run_process("unshare", "--mount", "sh", "-c", "echo; exec cat"):
        run_shell(f"umount --lazy {share}")
        assert find_shared_storage() == [f"{share} (fuse.server)"]
        assert seen.update() == [f"{share} (fuse.server)"]
    assert seen.update() == [f"{share} (fuse.server), seen since the boot"]
