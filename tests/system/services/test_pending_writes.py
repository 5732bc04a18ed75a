"""The barriers after a stop, as far as they need no kernel of their own. tests/system/vm has disks that hang."""

import errno
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.admin.api.machine_checks import can_abort_connections
from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.observations import Processes
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.worker_requests import Stop
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.part_machine import PartTask
from hacore.core.supervision.parts import Supervision
from hacore.linux import netlink
from hacore.linux.netlink import find_orphaned_connections
from hacore.services import pending_writes
from hacore.services.local_host import LocalHost
from hacore.services.proc import ProcessDriver
from tests.support.file_server import mount_file_server
from tests.support.needs import needs, needs_fuse
from tests.support.other_user import NOBODY_UID
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.permits import accept_permit
from tests.support.processes import attach_loop
from tests.system.services.unsent_data import PORT, SERVER, close_with_unsent_data, connect_and_cut

REPAIR = "nft delete table inet cut"


def observe() -> str:
    return "\n".join(observation.text for observation in pending_writes.observe_storage("proc:writer"))


@needs("nft")
@in_own_namespaces
def test_unsent_data_is_discarded() -> None:
    server = close_with_unsent_data()
    with patch.object(pending_writes, "DRAIN_S", 0.1):
        assert observe() == ""
    run_shell(REPAIR)
    server.send(b"?")  # an aborted connection answers with a reset; any other has delivered its data, or will
    with pytest.raises(ConnectionResetError):
        print(server.recv(100))


@needs("nft")
@in_own_namespaces
def test_data_that_is_only_delayed_is_delivered() -> None:
    server = close_with_unsent_data()
    with patch.object(pending_writes, "DRAIN_S", 600), ThreadPoolExecutor() as threads:
        answer = threads.submit(observe)
        with pytest.raises(TimeoutError):
            answer.result(0.3)
        run_shell(REPAIR)
        assert answer.result() == ""
    assert server.recv(100) == b"write"


@needs("nft")
@in_own_namespaces
def test_connections_of_running_programs_are_left_alone() -> None:
    """The client has only shut its connection down, and the server still listens."""
    listener, client, server = connect_and_cut()
    client.send(b"request")
    client.shutdown(socket.SHUT_WR)
    with server:
        server.send(b"answer")
    assert not find_orphaned_connections()
    listener.close()
    assert [orphan.source_port for orphan in find_orphaned_connections()] == [PORT]


@needs("nft")
@in_own_namespaces
def test_last_answer_of_a_stopped_server_is_left_alone(tmp_path: Path) -> None:
    listener, _client, server = connect_and_cut()
    server.send(b"answer")
    host, supervision = LocalHost(tmp_path, "node1"), Supervision(PartTask.run, HealthTracker(print))
    host.started.write("proc:it", {})
    job = Job("", "proc:it", "", {})
    operations = JobOperations(host, supervision, job, accept_permit(job))

    def stop(*_: object) -> list[Processes]:
        listener.close()
        server.close()
        return [Processes("")]

    with patch.object(ProcessDriver, "stop", stop):  # this process is the server
        assert list(operations.stop(Stop("proc:it", {}, None))) == []
    assert not host.started.has("proc:it")
    assert [orphan.source_port for orphan in find_orphaned_connections()] == [PORT]


@needs("nft")
@in_own_namespaces
def test_unsent_data_is_reported_without_root() -> None:
    server = close_with_unsent_data()
    os.seteuid(NOBODY_UID)
    with patch.multiple(pending_writes, DRAIN_S=0, TIMEOUT_S=0.1):
        assert f"pending writes to {SERVER} port {PORT}" in observe()
    os.seteuid(0)
    run_shell(REPAIR)
    assert server.recv(100) == b"write"


@needs("ip")
@in_own_namespaces
def test_only_root_finds_out_whether_the_kernel_aborts_connections() -> None:
    run_shell("ip link set lo up")
    assert can_abort_connections()
    os.seteuid(NOBODY_UID)
    with pytest.raises(PermissionError):
        can_abort_connections()


@needs("nft")
@in_own_namespaces
def test_unsent_data_is_found_without_the_module_tcp_diag() -> None:
    server = close_with_unsent_data()
    [orphan] = find_orphaned_connections()
    assert orphan.source_port == server.getpeername()[1]
    with patch.object(netlink, "list_tcp_sockets", side_effect=FileNotFoundError):
        assert find_orphaned_connections() == {orphan}


@needs("losetup", "/dev/loop-control")
@in_own_namespaces
def test_cache_of_a_raw_disk_is_written_back(tmp_path: Path) -> None:
    file = tmp_path / "disk"
    file.write_bytes(bytes(2**20))
    with attach_loop(file) as lower, attach_loop(lower) as upper, Path(upper).open("r+b", buffering=0) as disk:
        disk.write(b"write")
        assert observe() == ""
        assert file.read_bytes().startswith(b"write")


@needs_fuse
@in_own_namespaces
def test_timeout_of_a_soft_mount_is_no_answer(tmp_path: Path) -> None:
    with patch.dict(os.environ, STATFS_ERRNO=str(errno.ESTALE)):
        mount_file_server(tmp_path / "stale")
    assert observe() == ""
    with patch.dict(os.environ, STATFS_ERRNO=str(errno.EIO)):
        mount_file_server(tmp_path / "soft")
    assert "soft, which does not answer" in observe()
