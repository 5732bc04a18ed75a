"""The usage of real processes, also while one of their threads waits in the kernel."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hacore.linux.process_search import with_descendants
from hacore.linux.process_usage import read_usages
from hacore.linux.procfs import read_processes, read_text
from tests.support.needs import needs
from tests.support.waiting import wait_for

UNINTERRUPTIBLE = """
import os, sys, threading
opening = [(os.POSIX_SPAWN_OPEN, 0, sys.argv[1], os.O_RDONLY, 0)]
threading.Thread(target=lambda: os.posix_spawn("/bin/true", ["true"], {}, file_actions=opening)).start()
"""
"""A second thread has the state D, as in fsync, until a writer opens the pipe."""
LOCAL_UPLOAD = """
import socket, threading
server = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=socket.create_connection(server.getsockname()).sendall, args=[bytes(2 * 10**6)]).start()
server.accept()[0].recv(2 * 10**6, socket.MSG_WAITALL)
"""


@contextmanager
def run(*command: str) -> Iterator[int]:
    with subprocess.Popen(command) as process:
        try:
            yield process.pid
        finally:
            process.kill()


def test_writes_of_ended_children_count(tmp_path: Path) -> None:
    with run("sh", "-c", f"head -c 1000000 /dev/zero > {tmp_path}/data; exec sleep 1000") as pid:
        wait_for("the writes", lambda: read_usages([pid])[pid].io_bytes >= 10**6)
        wait_for("the sleep", lambda: not read_usages([pid])[pid].awaits_storage)
    assert not read_usages([pid])


def test_upload_counts() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        upload = f"import socket; peer = socket.create_connection({server.getsockname()}); peer.sendall(bytes(10**6))"
        with run(sys.executable, "-c", f"{upload}; peer.recv(1)") as pid, server.accept()[0] as connection:
            assert len(connection.recv(10**6, socket.MSG_WAITALL)) == 10**6
            wait_for("the upload", lambda: read_usages([pid])[pid].sent_bytes // 1000 == 1000)


@needs("ip", namespaces=True)
def test_upload_in_another_network_namespace_counts_once() -> None:
    script = f"ip link set lo up; {sys.executable} -c '{LOCAL_UPLOAD}'; sleep 1000 & exec sleep 1000"
    with run("unshare", "--net", "--pid", "--fork", "--kill-child", "sh", "-c", script) as pid:

        def list_pids() -> list[int]:
            return [process.pid for process in with_descendants(read_processes([pid]))]

        wait_for("the upload", lambda: [read_text(f"/proc/{pid}/comm") for pid in list_pids()].count("sleep\n") == 2)
        assert sum(usage.sent_bytes for usage in read_usages(list_pids()).values()) // 10**6 == 2


def test_uninterruptible_wait_of_any_thread_counts(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    with run(sys.executable, "-c", UNINTERRUPTIBLE, str(pipe)) as pid:
        wait_for("the second thread", lambda: len([*Path(f"/proc/{pid}/task").iterdir()]) > 1)
        try:
            wait_for("the wait", lambda: read_usages([pid])[pid].awaits_storage)
        finally:
            pipe.write_text("")
