"""The search for local data, with real processes that write to a private /srv."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.core.operations.driver import DataSources
from hacore.services.data_search import DataSearch
from hacore.services.local_host import open_service
from hacore.services.proc import ProcessDriver
from tests.support.own_namespaces import in_own_namespaces, run_shell

PRELUDE = """
import ctypes, mmap, os, resource, sys
def create(path):
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT)
    os.write(descriptor, b"data")
    return descriptor
def map_and_close(path, protection, flags):
    descriptor = create(path)
    ctypes.CDLL(None).mmap(None, ctypes.c_size_t(4), protection, flags, descriptor, ctypes.c_long(0))
    os.close(descriptor)
ready = os.dup(1)
"""
SHARED_MAPPING = "mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED"
OWN_MOUNTS = "ctypes.CDLL(None).unshare(0x20000)"


@contextmanager
def run(script: str) -> Iterator[int]:
    command = [sys.executable, "-c", f"{PRELUDE}\n{script}\nos.write(ready, b'.'); sys.stdin.read()"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stdout.read(1)
        yield process.pid


def search(path: Path, script: str, places: Sequence[str] = (), holds: Sequence[str] = ()) -> list[str]:
    """Return the local data of a service that runs the script. A second search must find the same."""
    run_shell(f"mkdir {path}/srv; mount --bind {path}/srv /srv; mkdir /srv/app")
    with run(script) as pid:
        with patch.object(ProcessDriver, "read_data_sources", return_value=DataSources(places, lambda: [pid])):
            data = DataSearch(open_service("proc:app", {"command": "true"}, path / "home", "node1"), path / "home")
        found = data.find_local(holds)
        assert data.find_local(holds, found[:10]) == found
    return found


@pytest.mark.parametrize(
    "script",
    [
        "create('/srv/app/db')",
        "os.chroot('/srv/app'); create('/db')",
        f"{OWN_MOUNTS}; os.chroot('/srv/app'); create('/db')",
        f"map_and_close('/srv/app/db', {SHARED_MAPPING})",
        f"os.chroot('/srv/app'); map_and_close('/db', {SHARED_MAPPING})",
        f"{OWN_MOUNTS}; os.system('mount --bind /srv/app /mnt'); map_and_close('/mnt/db', {SHARED_MAPPING})",
        "descriptor = create('/srv/app/db'); os.dup2(descriptor, 1); os.close(descriptor)",
    ],
    ids=["plain", "chroot", "private chroot", "mapping", "mapping in a chroot", "mapping of a volume", "output"],
)
@in_own_namespaces
def test_written_file_is_data(tmp_path: Path, script: str) -> None:
    assert search(tmp_path, script) == ["/srv/app/db"]


@pytest.mark.parametrize(
    "script",
    [
        "map_and_close('/srv/app/db', mmap.PROT_READ, mmap.MAP_SHARED)",
        "map_and_close('/srv/app/db', mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_PRIVATE)",
        f"map_and_close('/srv/app/db', {SHARED_MAPPING}); os.unlink('/srv/app/db')",
        "memory = mmap.mmap(-1, 4096)",
        "descriptor = create('/srv/app/messages'); os.dup2(descriptor, 1); os.dup2(descriptor, 2)",
        "descriptor = create('/srv/app/nohup.out'); os.dup2(descriptor, 1); os.close(descriptor)",
    ],
    ids=["read-only mapping", "private mapping", "deleted mapping", "shared memory", "both streams", "named output"],
)
@in_own_namespaces
def test_other_uses_of_files_are_no_data(tmp_path: Path, script: str) -> None:
    assert search(tmp_path, script) == []


@in_own_namespaces
def test_appended_output_is_a_log(tmp_path: Path) -> None:
    script = "descriptor = os.open('/srv/app/runs', os.O_WRONLY | os.O_CREAT | os.O_APPEND); os.dup2(descriptor, 1)"
    assert search(tmp_path, script) == []


@in_own_namespaces
def test_other_appended_file_is_data(tmp_path: Path) -> None:
    script = "os.open('/srv/app/journal', os.O_WRONLY | os.O_CREAT | os.O_APPEND)"
    assert search(tmp_path, script) == ["/srv/app/journal"]


@in_own_namespaces
def test_file_whose_name_is_no_utf8_is_data(tmp_path: Path) -> None:
    assert search(tmp_path, r"create(b'/srv/app/k\xe4se')") == [r"/srv/app/k\xe4se"]


@in_own_namespaces
@pytest.mark.thorough
def test_more_files_than_a_command_line_can_name(tmp_path: Path) -> None:
    script = """
os.makedirs(directory := '/srv/app/' + '/'.join(['x' * 250] * 14))
for number in range(900):
    create(f'{directory}/{number}')
"""
    assert len(search(tmp_path, script)) == 900


@in_own_namespaces
def test_disk_covers_its_files_through_a_link(tmp_path: Path) -> None:
    script = "os.symlink('app', '/srv/link'); create('/srv/link/db')"
    assert search(tmp_path, script, holds=["mount:/srv/link"]) == []


@in_own_namespaces
def test_declared_directory_counts_unless_it_leads_to_a_log(tmp_path: Path) -> None:
    script = "os.symlink('/var/log', '/srv/link')"
    assert search(tmp_path, script, places=["/srv/event-log", "/srv/link"]) == ["/srv/event-log"]
