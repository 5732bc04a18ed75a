"""Another user of the machine can neither hold a lock of the daemons, nor read their traces, nor configure root."""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from hacore.linux.file_locks import ProcessLock
from hacore.linux.unix_socket import listen
from hacore.node.config.machine import CONFIG_NAME, Config, ConfigError, load_config
from hacore.node.trace.recorder import Trace
from tests.support.clusters.nodes import SECRET
from tests.support.needs import needs
from tests.support.other_user import NOBODY_UID, needs_root, open_path, run_as_nobody
from tests.support.processes import run_process
from tests.system.runtime.running_clusters import (
    run_cluster,
)

__all__ = ["open_path"]

pytestmark = needs_root


def test_daemons_files_are_private_even_in_an_open_directory(open_path: Path) -> None:
    with run_cluster(open_path) as cluster:
        assert run_as_nobody("ls", cluster.directory).returncode != 0, "the directory itself is private"
        for directory in [cluster.directory, *cluster.directory.rglob("*/")]:
            with suppress(FileNotFoundError):
                directory.chmod(0o755)
        found = run_as_nobody("find", cluster.directory, "-type", "f", "-name", "*.lock")
        assert "lrm.lock" in found.stdout
        accessible = run_as_nobody("find", cluster.directory, "-type", "f,s", "(", "-readable", "-o", "-writable", ")")
        assert (accessible.stdout, accessible.stderr) == ("", "")
        processes = run_as_nobody(
            "sh", "-c", "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr '\\0' '\\n'"
        )
        assert str(cluster.directory) in processes.stdout
        assert SECRET not in processes.stdout


@needs("flock")
def test_locks_that_others_can_open_become_private(open_path: Path) -> None:
    lock = open_path / "lrm.lock"
    lock.touch(0o644)
    assert run_as_nobody("flock", "--nonblock", lock, "true").returncode == 0
    ProcessLock(lock).release()
    assert run_as_nobody("flock", "--nonblock", lock, "true").returncode != 0


def test_traces_are_private(open_path: Path) -> None:
    trace = open_path / "trace" / "lrm.jsonl"
    trace.parent.mkdir()
    Trace(trace, "node1", "lrm").close()
    assert trace.exists()
    assert run_as_nobody("cat", trace).returncode != 0


@needs("flock")
def test_locked_directory_does_not_keep_sockets_from_being_bound(open_path: Path) -> None:
    with run_process("flock", open_path, "sh", "-c", "echo held; exec sleep 1000", user=NOBODY_UID):
        listen(open_path / "mux.sock").close()


# --------------------------------------------------------------------------------------------------- configuration


def give_away(path: Path) -> None:
    os.chown(path, NOBODY_UID, NOBODY_UID)


def add_store_of_another_user(directory: Path) -> None:
    (directory / "store.db").touch()
    give_away(directory / "store.db")


def link_elsewhere(path: Path) -> None:
    """Replace the directory by a link that the other user can redirect."""
    path.rename(path.with_name("real"))
    path.symlink_to(path.with_name("real"))
    os.chown(path, NOBODY_UID, NOBODY_UID, follow_symlinks=False)


EXPOSED: dict[str, tuple[Callable[[Path], object], str]] = {
    "directory of another user": (give_away, "chown root"),
    "writable directory": (lambda path: path.chmod(0o777), "chmod go-w"),
    "sticky directory": (lambda path: path.chmod(0o1777), "hacore -C /root/c"),
    "writable file": (lambda path: (path / CONFIG_NAME).chmod(0o666), "chmod go-w"),
    "file of another user": (lambda path: give_away(path / CONFIG_NAME), "chown root"),
    "store of another user": (add_store_of_another_user, "chown root"),
    "parent of another user": (lambda path: give_away(path.parent), "hacore -C /root/c"),
    "writable parent": (lambda path: path.parent.chmod(0o777), "hacore -C /root/c"),
    "link of another user": (link_elsewhere, "chown root"),
}


@pytest.mark.parametrize("case", EXPOSED)
def test_root_refuses_configuration_that_others_can_change(open_path: Path, case: str) -> None:
    directory = open_path / "parent" / "c"
    directory.mkdir(parents=True)
    (directory / CONFIG_NAME).write_text('node = "alpha"\n')
    assert load_config(directory) == Config(node="alpha")
    expose, fix = EXPOSED[case]
    expose(directory)
    with pytest.raises(ConfigError, match=fix):
        load_config(directory)


def test_sticky_parent_is_safe(open_path: Path) -> None:
    open_path.chmod(0o1777)
    (open_path / "c").mkdir()
    assert load_config(open_path / "c") == Config()
    assert load_config(open_path / "none") == Config()
