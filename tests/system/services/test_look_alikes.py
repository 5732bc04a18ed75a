"""An unprivileged user makes harmless look-alikes of what hacore observes: docs/security.md#untrusted-local-users.

Each observation is listed with its effect, with what hacore compares, and with who can make it appear. A service
*holds* the containers, guests, mounts and addresses that are declared for it. A node is *isolated* if it reaches
neither the store nor the other nodes.

A process of a service, or of a guest
    effect:   blocks a start or a stop
    compares: its control group, a secret mark, or root's pid file
    made by:  root, and the service
A start in progress, a task of Proxmox VE, Docker's daemon
    effect:   delays a stop; starts Docker
    compares: its command line, and that root has started it
    made by:  root
A unit or a container
    effect:   blocks a stop; keeps a service on its node
    compares: its control group, outside ``user.slice``
    made by:  root
A guest that a service ``holds``
    effect:   blocks a stop
    compares: that the process in libvirt's pid file exists
    made by:  root; any user whose process gets that pid, if the guest has ended while libvirt was down
A unit or a container of a user, or a user's FUSE mount
    effect:   an isolated node is reset, instead of killing its services
    compares: that it is newer than the service, or may be shared storage
    made by:  any user. This matters only with ``if_isolated = "kill"``
A FUSE mount that does not answer root
    effect:   delays or blocks a stop
    compares: only that it may have writes
    made by:  root; any user, if ``/etc/fuse.conf`` has ``user_allow_other``
A disk in use
    effect:   blocks a start or a stop
    compares: the device
    made by:  root, and users who may open its files
A mount, in any namespace
    effect:   blocks a start or a stop
    compares: its source, and that only root can mount its type; for FUSE, its owner
    made by:  root, and users whom ``/etc/fstab`` or udisks lets mount. Any user can keep a copy of root's mount
An address
    effect:   blocks a start or a stop
    compares: that it is in the node's network namespace
    made by:  root
A connection to a Unix socket
    effect:   an isolated node is reset
    compares: that a process of the service has it open
    made by:  the service
Unsent data of a closed connection, or requests of io_uring
    effect:   delays a stop
    compares: only that the kernel has them
    made by:  any user, because they are real writes
A listening port
    effect:   excuses unsent answers
    compares: its address and its number
    made by:  any user, but not for the connections of others
hacore's locks, records and sockets
    effect:   all of these
    compares: that they are in a directory of root
    made by:  root

Other processes are in test_service_identity.py, and in the tests of the drivers. Files are in test_other_users.py.
"""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup, find_cgroup
from hacore.linux.netlink import find_orphaned_connections
from hacore.services import daemon_clients, engines, holds, workloads
from hacore.services.holds.mount import MountHold
from hacore.services.pending_writes import find_hanging_mounts
from tests.support.needs import needs, needs_fuse, require
from tests.support.other_user import NOBODY_UID, needs_root
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import run_process
from tests.system.services.unsent_data import close_with_unsent_data

pytestmark = [needs_root, needs("unshare", "mount", "ip")]

SHARE = MountHold("nas:/data", "/mnt")
DISK = MountHold("/dev/absent", "/mnt")
MOUNT_FUSE = "mount -ict fuse.share -o fd=3,rootmode=40000,user_id=0,group_id=0 nas:/data /mnt 3<> /dev/fuse"
"""Stands for a file server, whose daemon has ended."""


@contextmanager
def run_in_user_namespace(script: str) -> Iterator[int]:
    """Run a script as the unprivileged user, who is root in namespaces of their own. Yields the pid that keeps them."""
    command = "unshare", "--map-root-user", "--mount", "--net", "sh", "-ec", f"{script}; echo; read -r _"
    with run_process(*command, cwd="/", user=NOBODY_UID, group=NOBODY_UID) as process:
        yield process.pid


def let_users_mount_fuse() -> None:
    run_shell(f"mountpoint -q {procfs.FUSE_CONNECTIONS} || mount -t fusectl none {procfs.FUSE_CONNECTIONS}")
    run_shell("mount -t tmpfs none /srv; mknod -m 666 /srv/fuse c 10 229; mount --bind /srv/fuse /dev/fuse")


@pytest.mark.parametrize(
    "mount", ["-t tmpfs nas:/data", "-t ramfs nas:/data", "-t tmpfs /dev/absent", "--bind /usr/bin"]
)
def test_mount_of_a_user_is_no_hold(mount: str) -> None:
    with run_in_user_namespace(f"mount {mount} /mnt"):
        assert [hold.observe("ocf:fs") for hold in (SHARE, DISK)] == ["", ""]
        assert not holds.find_held(["mount:/mnt"])


@needs_fuse
@in_own_namespaces
def test_copy_of_a_real_mount_is_a_hold_but_a_look_alike_of_its_type_is_not() -> None:
    let_users_mount_fuse()
    with run_in_user_namespace(MOUNT_FUSE):
        assert not SHARE.observe("ocf:fs")
        assert not holds.find_held(["mount:/mnt"])
    run_shell(MOUNT_FUSE.replace("/mnt", "/media").replace("data", "real"))
    with run_in_user_namespace("true") as pid:
        run_shell("umount -c /media")
        assert f"process {pid} " in MountHold("nas:/real", "/media").observe("ocf:fs")
        assert holds.find_held(["mount:/media"])


def test_bound_pidfd_of_a_user_is_no_hold() -> None:
    """Since Linux 6.14, any user can bind a pidfd to a file. The table is made up, so that older kernels test it."""
    pidfd = procfs.Mount("0:999999", "/", "/mnt/data", "pidfs", "pidfs", False)
    with (
        run_in_user_namespace("true") as pid,
        patch.object(procfs, "read_mount_tables", return_value=[(pid, [pidfd])]),
    ):
        assert not holds.find_held(["mount:/mnt/data"])


@needs_fuse
@in_own_namespaces
def test_fuse_mount_of_a_user_is_no_hold_if_it_ends_during_the_search() -> None:
    let_users_mount_fuse()
    with run_in_user_namespace(MOUNT_FUSE):
        tables = list(procfs.read_mount_tables())
    with patch.object(procfs, "read_mount_tables", return_value=tables):
        assert not SHARE.observe("ocf:fs")


@needs_fuse
@in_own_namespaces
def test_copy_of_a_real_mount_is_a_hold_where_the_node_has_another_mount() -> None:
    """A container often has its volume on such a directory, for example /home."""
    run_shell("mount -t tmpfs none /srv; " + MOUNT_FUSE.replace("data", "volume"))
    with run_process("unshare", "--mount", "sh", "-ec", "mount -c --move /mnt /srv; echo; read -r _"):
        run_shell("umount -c /mnt")
        assert "on /srv " in MountHold("nas:/volume", "/mnt").observe("ocf:fs")


@needs_fuse
@in_own_namespaces
def test_fuse_mount_of_a_user_blocks_no_stop_if_its_path_is_too_long(tmp_path: Path) -> None:
    run_shell("mount -t tmpfs none /srv; mkdir -p /srv/top/share")
    run_shell(MOUNT_FUSE.replace("user_id=0", f"user_id={NOBODY_UID}").replace("/mnt", "/srv/top/share"))
    for _ in range(os.pathconf("/srv", "PC_PATH_MAX") // 200 + 1):
        run_shell(f"cd /srv; mkdir new; mv top new/{'x' * 200}; mv new top")
    assert not find_hanging_mounts(tmp_path, ())


@needs_fuse
@in_own_namespaces
def test_fuse_mount_of_a_user_delays_no_stop(tmp_path: Path) -> None:
    """Without allow_other, which needs user_allow_other, the kernel refuses root instead of asking the daemon."""
    mount = MOUNT_FUSE.replace("user_id=0", f"user_id={NOBODY_UID}")
    with run_process("sh", "-c", f"exec 3<> /dev/fuse; {mount.removesuffix('3<> /dev/fuse')}; echo; read -r _"):
        assert [it.point for it in procfs.read_own_mounts() if it.is_of_user] == ["/mnt"]
        assert not find_hanging_mounts(tmp_path, ())


def test_address_of_a_user_is_no_hold() -> None:
    with run_in_user_namespace("ip address add 192.0.2.77/32 dev lo"):
        assert not holds.find_held(["address:192.0.2.77"])


def test_process_of_a_user_is_no_engine() -> None:
    with patch("shutil.which", return_value="/usr/bin/docker"):
        before = engines.is_available("docker")
        with subprocess.Popen(["dockerd"], executable="cat", stdin=subprocess.PIPE, user=NOBODY_UID):
            assert engines.is_available("docker") == before


@require("control groups", is_met=os.access(find_cgroup("self") or "", os.W_OK))
@pytest.mark.parametrize(
    ("parent", "is_held"), [("user.slice/user@1.service/system.slice", False), ("system.slice", True)]
)
def test_unit_counts_by_its_control_group_and_not_by_names(parent: str, is_held: bool) -> None:
    root = Path(str(find_cgroup("self")), f"hacore-look-alike-{os.getpid()}")
    (unit := root / parent / "job.service").mkdir(parents=True)
    try:
        with run_in_user_namespace("printf aardvark-dns > /proc/$$/comm") as pid:
            (unit / "cgroup.procs").write_text(str(pid))
            with patch.object(workloads, "find_root", return_value=root):
                assert bool(holds.find_held(["unit:job.service"])) == is_held
    finally:
        ControlGroup(root).remove()


@needs("nft")
@in_own_namespaces
def test_port_of_a_user_hides_no_pending_write() -> None:
    server = close_with_unsent_data()
    os.seteuid(NOBODY_UID)
    with socket.create_server(("127.0.0.1", server.getpeername()[1])):
        os.seteuid(0)
        assert find_orphaned_connections()


@in_own_namespaces
def test_socket_of_a_user_counts_only_if_the_service_connects_to_it() -> None:
    os.seteuid(NOBODY_UID)
    with (
        socket.create_server("\0docker.sock", family=socket.AF_UNIX) as server,
        socket.socket(socket.AF_UNIX) as client,
    ):
        os.seteuid(0)
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[client.fileno()]) as service:
            assert "client" not in str(daemon_clients.check_clients([service.pid]))
            client.connect("\0docker.sock")
            with server.accept()[0]:
                assert "client of @docker.sock" in str(daemon_clients.check_clients([service.pid]))
