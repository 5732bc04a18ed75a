"""The worker process that accesses pmxcfs for a store. Any access may hang, and this process can be killed then.

Run as a plain file by :mod:`hacore.proxmox.pmxcfs`, so it imports the standard library only:

    python -I -S pmxcfs_worker.py answer|watch|nudge DIRECTORY

After an upgrade of the package, running daemons of the previous release start this file: keep its path and messages.

``answer`` answers requests, one JSON line each, until standard input ends:

    {"do": "create", "head": HEAD, "content": TEXT}                 -> {"done": whether there was no store yet}
    {"do": "read", "known": HEAD}                                   -> {"head": HEAD, "content": TEXT}
    {"do": "commit", "head": HEAD, "next": HEAD, "content": TEXT}   -> {"done": whether HEAD was still current}
    {"do": "restore", ...}                                          -> like a commit, but only during a recovery
    {"do": "files"}                                                 -> {"files": {NAME: TEXT}}
    {"do": "repair", "head": HEAD, "content": TEXT, "files": NAMES} -> {"done": true}
    {"do": "group"}                                                 -> {"votes": {NODE: N}, "pids": {NODE: PID}}

During a recovery, the answer to a read also has {"recovery": REASON}, and its head does not count.
TEXT is the content of the head's base, or null if the other side has that already. The answer to any request may be
{"error": REASON}, or {"action_required": REASON} if an operator must fix something. ``watch`` writes an answer
like that of a read whenever there is a new head. ``nudge`` ends a write that pmxcfs has left unanswered.
"""

# ruff: noqa: PTH116, PTH118, PTH123, PTH208 -- names relative to an open directory: every call is to the same mount

from __future__ import annotations

import ctypes
import errno
import json
import os
import select
import struct
import subprocess
import sys
import time
import zlib
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, NamedTuple

BARRIER_FILE = "barrier"
BARRIER_OFFSET = 1 << 30
"""Far beyond the size limit of 1 MiB, which Proxmox has raised before."""
MIN_REJOIN_S = 1.0
"""No node is excluded and admitted again within this time: corosync's token timeout alone is 3 s by default."""
RECOVERY_S = 10.0
"""How long processes may restore lost transactions: two default rounds, in each of which every daemon reads."""
REPAIR_ADVICE = "run `hacore cluster repair`"
WATCH_INTERVAL_S = 0.2
REOPEN_INTERVAL_S = 1.0
PVE_HA_UNITS = ("pve-ha-lrm.service", "pve-ha-crm.service")
SYSTEMCTL_TIMEOUT_S = 5.0
MAX_STATUS_AGE_S = 120
"""If the status file of Proxmox's HA manager is younger than this, that manager is active on some node."""

PROCESS_GROUP_NAME = b"pve_dcdb_v1\0"
"""The process group that replicates the files. `.members` shows another, in which a pmxcfs stays after a disk error."""
CPG_NAME = struct.pack("I128s", len(PROCESS_GROUP_NAME), PROCESS_GROUP_NAME)
CPG_MEMBERS_MAX = 128
CS_OK, CS_ERR_TRY_AGAIN, CS_ERR_NOT_EXIST = 1, 6, 12
COROSYNC_RETRY_S = 0.02


class ActionRequiredError(Exception):
    """A problem that an operator must fix."""


class ProcessGroup(NamedTuple):  # not a Struct: this program runs without site-packages
    """The pmxcfs processes that receive this node's writes."""

    votes: dict[str, int]
    """The votes of all nodes in corosync.conf. A QDevice stores nothing, so its votes are left out."""
    pids: dict[str, int]

    @property
    def absent(self) -> list[str]:
        return sorted(self.votes.keys() - self.pids.keys())

    def is_majority(self, nodes: Collection[str]) -> bool:
        return 2 * sum(self.votes[node] for node in nodes) > sum(self.votes.values())


@cache
def _connect(service: str) -> tuple[ctypes.CDLL, ctypes.c_uint64]:
    """Connect to a service of corosync. Its command-line tools would cost several processes per transaction."""
    try:
        library, handle = ctypes.CDLL(f"lib{service}.so.4"), ctypes.c_uint64()
    except OSError as problem:
        raise ActionRequiredError(f"cannot count the pmxcfs processes: {problem}; install corosync") from None
    callbacks = [None] if service == "cpg" else []
    _require_ok(library[f"{service}_initialize"](ctypes.byref(handle), *callbacks))
    return library, handle


def _call(service: str, function: str, *arguments: object) -> int:
    library, handle = _connect(service)
    while (code := library[f"{service}_{function}"](handle, *arguments)) == CS_ERR_TRY_AGAIN:
        time.sleep(COROSYNC_RETRY_S)  # corosync is forming a new membership
    return int(code)


def _require_ok(code: int) -> None:
    if code != CS_OK:
        raise OSError(errno.EAGAIN, f"corosync does not answer (error {code}); run `systemctl status corosync`")


def _read_node_setting(index: int, key: str) -> bytes:
    """Return a value of corosync's node list; empty if it is not set."""
    value = ctypes.create_string_buffer(256)
    size = ctypes.c_size_t(len(value))
    code = _call("cmap", "get", f"nodelist.node.{index}.{key}".encode(), value, ctypes.byref(size), None)
    if code == CS_ERR_NOT_EXIST:
        return b""
    _require_ok(code)
    return value.raw[: size.value]


def read_process_group() -> ProcessGroup:
    """Return the process group of this node's pmxcfs, without joining it. Raises OSError if there is none."""
    local_id, size = ctypes.c_uint32(), ctypes.c_int(CPG_MEMBERS_MAX)
    addresses = (ctypes.c_uint32 * 3 * CPG_MEMBERS_MAX)()
    _require_ok(_call("cpg", "local_get", ctypes.byref(local_id)))
    _require_ok(_call("cpg", "membership_get", CPG_NAME, addresses, ctypes.byref(size)))
    pids = {node_id: pid for node_id, pid, _ in addresses[: size.value]}
    if local_id.value not in pids:
        raise OSError(errno.EAGAIN, "this node's pmxcfs has not joined the others; run `systemctl status pve-cluster`")
    process_group, index = ProcessGroup({}, {}), 0
    while node_id := int.from_bytes(_read_node_setting(index, "nodeid"), sys.byteorder):
        name = _read_node_setting(index, "name").rstrip(b"\0").decode() or str(node_id)
        process_group.votes[name] = int.from_bytes(_read_node_setting(index, "quorum_votes") or b"\1", sys.byteorder)
        if node_id in pids:
            process_group.pids[name] = pids[node_id]
        index += 1
    return process_group


def read_majority() -> ProcessGroup:
    """Return the process group. Raises OSError unless it is a majority: pmxcfs only requires corosync's quorum."""
    process_group = read_process_group()
    if not process_group.is_majority(process_group.pids):
        absent = ", ".join(process_group.absent)
        raise OSError(
            errno.EAGAIN,
            f"no majority of pmxcfs processes, because pmxcfs is stopped or unreachable on {absent}; "
            "run `systemctl status pve-cluster corosync` there",
        )
    return process_group


def require_unchanged(process_group: ProcessGroup) -> None:
    """Raise OSError if a process has left, and may lack a write, or has joined, and may have replaced the files."""
    if read_majority() != process_group:
        raise OSError(errno.EAGAIN, "a pmxcfs process has joined or left during the call; try again")


@contextmanager
def open_directory(path: str) -> Iterator[StoreDirectory]:
    """Open a directory for one request. Anything that stays open keeps a killed pmxcfs from mounting again."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    except (FileNotFoundError, NotADirectoryError):
        raise ActionRequiredError(
            f"{path} does not exist; start pve-cluster.service if it is not running, else run `hacore cluster create`"
        ) from None
    try:
        yield StoreDirectory(path, fd)
    finally:
        os.close(fd)


class StoreDirectory:
    """The store's open directory. All access fails if pmxcfs has ended or was mounted again."""

    def __init__(self, path: str, fd: int) -> None:
        self.path, self.fd = path, fd
        # Unless pmxcfs is mounted, /etc/pve is a local directory of this machine.
        device = os.fstat(fd).st_dev
        name = f"{os.major(device)}:{os.minor(device)}"
        with open("/proc/self/mountinfo") as mounts:
            kinds = [line.partition(" - ")[2].split()[0] for line in mounts if line.split()[2] == name]
        if not any(kind.startswith("fuse") for kind in kinds):
            raise ActionRequiredError(f"{self.path} is not on pmxcfs, which is not running; start pve-cluster.service")

    def require_pve_ha_stopped(self) -> None:
        """Raise ActionRequiredError if Proxmox's own HA manager is active on this node or, by its status file, on
        any."""
        result = subprocess.run(
            ["systemctl", "is-active", *PVE_HA_UNITS],
            capture_output=True,
            text=True,
            timeout=SYSTEMCTL_TIMEOUT_S,
            check=False,
        )
        states = result.stdout.split()
        if len(states) != len(PVE_HA_UNITS) or not set(states) <= {"inactive", "failed"}:
            reported = " ".join(states) or result.stderr.strip()
            raise ActionRequiredError(
                f"{' and '.join(PVE_HA_UNITS)} must not run with hacore, but systemd reports: {reported}; "
                f"run on every node: systemctl disable --now {' '.join(PVE_HA_UNITS)}"
            )
        # The age is measured with the clock of pmxcfs itself, from the timestamp of a new file.
        name = f"now.{os.uname().nodename}.{os.getpid()}"
        os.close(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, dir_fd=self.fd))
        now = os.stat(name, dir_fd=self.fd).st_mtime
        os.unlink(name, dir_fd=self.fd)
        with suppress(FileNotFoundError):
            status = os.path.join(self.path, "../../ha/manager_status")
            if now - os.stat(status).st_mtime < MAX_STATUS_AGE_S:
                raise ActionRequiredError(
                    f"Proxmox's HA manager is active ({os.path.normpath(status)} is fresh); stop it on every node"
                )

    def read_head(self) -> str:
        heads = [name for name in os.listdir(self.fd) if name.startswith("head.")]
        if len(heads) != 1:
            raise ActionRequiredError(f"the store {self.path} is damaged ({len(heads)} heads); {REPAIR_ADVICE}")
        return heads[0].removeprefix("head.")

    def pass_barrier(self) -> None:
        """Wait until this node has applied all earlier writes of any node. Raises OSError without quorum.

        A byte beyond the size limit is ordered like any write, but every node refuses it before it stores anything.
        A node that is cut off may still answer the messages of its last turn with corosync's token. So there are two
        writes: between them, the token has passed all other nodes.
        """
        fd = os.open(BARRIER_FILE, os.O_WRONLY | os.O_CREAT, 0o600, dir_fd=self.fd)
        try:
            for _ in range(2):
                try:
                    os.pwrite(fd, b"0", BARRIER_OFFSET)
                except OSError as problem:
                    if problem.errno != errno.EFBIG:
                        raise
        finally:
            os.close(fd)

    def confirm(self, head: str, since_s: float) -> bool:
        """Return whether the other nodes have a head that this node had after a barrier begun since ``since_s``.

        The last write before a node is cut off may be on that node only. Then the barrier fails, or it waits until the
        node has rejoined and its files were replaced. model_check/models/pmxcfs.py shows why each step is needed.
        """
        self.pass_barrier()
        # With pve-cluster 9.1.6, pmxcfs answered a write and lost it, because its node was cut off at that moment.
        return _now_s() - since_s < MIN_REJOIN_S or self.read_head() == head

    def read_latest(self, known: str) -> dict[str, Any]:
        """Return the newest head, confirmed. ``known`` is a head that was confirmed before."""
        process_group = read_majority()
        while True:
            since_s = _now_s()
            self.pass_barrier()
            names = os.listdir(self.fd)  # before the head, which may be restored until the recovery ends
            left_s = (
                self._measure_recovery_left_s(process_group, names) if needs_recovery(process_group, names) else 0.0
            )
            answer = self.read_local(known)
            if answer["head"] == known or self.confirm(answer["head"], since_s):
                break
        require_unchanged(process_group)
        if left_s > 0:
            reason = f"pmxcfs has restarted or rejoined on too many nodes to trust its files; wait {left_s:.1f} s"
            return {**answer, "recovery": f"{self.path}: {reason}"}
        self.record_processes(process_group, names)
        return answer

    def _measure_recovery_left_s(self, process_group: ProcessGroup, names: list[str]) -> float:
        """Return the rest of this process group's recovery."""
        # A file has the start of the recovery, because processes may be short-lived.
        self.read_local("")  # nothing can be restored while the store is damaged, so that time must not count
        with open("/proc/sys/kernel/random/boot_id") as boot_id:  # identifies the clock
            prefix = f"recovery.{boot_id.read().strip()}.{zlib.crc32(repr(process_group).encode())}."
        starts_s = [float(name.removeprefix(prefix)) for name in names if name.startswith(prefix)]
        if not starts_s:
            self.write(f"{prefix}{_now_s()}", "")
        return min(starts_s, default=_now_s()) + RECOVERY_S - _now_s()

    def record_processes(self, process_group: ProcessGroup, names: list[str]) -> None:
        """Record that these processes have all transactions. ``names`` are the directory's files."""
        wanted = _name_process_files(process_group).keys()
        found = {name for name in names if name.startswith(("member.", "recovery."))}
        with suppress(FileExistsError, FileNotFoundError):  # another process is doing the same
            for name in sorted(wanted - found):
                self.write(name, "")
            for name in sorted(found - wanted):
                os.unlink(name, dir_fd=self.fd)

    def read_local(self, known: str) -> dict[str, Any]:
        """Return the head on this node, which may be outdated, and its base unless ``known`` has the same."""
        while True:
            head = self.read_head()
            base = base_of(head)
            try:
                return {"head": head, "content": None if base == base_of(known) else self._read(f"documents.{base}")}
            except FileNotFoundError:  # there is a newer head
                if self.read_head() == head:
                    raise ActionRequiredError(
                        f"the store {self.path} is damaged (documents.{base} is missing); {REPAIR_ADVICE}"
                    ) from None

    def commit(self, head: str, next_head: str, content: str | None, *, is_restore: bool = False) -> dict[str, Any]:
        """Make ``next_head`` the head if ``head`` still is. ``content`` is that of a new base."""
        process_group, since_s = read_majority(), _now_s()
        try:
            if content is not None:  # the winner of a race may remove this file while it is being written
                self.write(f"documents.{next_head}", content)
            self.pass_barrier()
            if needs_recovery(process_group, os.listdir(self.fd)) != is_restore:
                return {"done": False}
            if content is not None and self._read(f"documents.{next_head}") != content:
                return {"done": False}  # a part was lost, and the node has rejoined
            os.rename(f"head.{head}", f"head.{next_head}", src_dir_fd=self.fd, dst_dir_fd=self.fd)
            done = True
        except FileNotFoundError:
            done = self.read_head() == next_head  # pmxcfs may repeat a message that it may not have sent
        if done and not self.confirm(next_head, since_s):
            return {"error": f"{self.path}: the other nodes may not have received the write"}
        require_unchanged(process_group)
        if not is_restore:
            self._remove_old_documents(next_head if done else head)
        return {"done": done}

    def _remove_old_documents(self, head: str) -> None:
        """Remove bases that no head from ``head`` on can refer to; what fails is removed the next time.

        ``head`` must be confirmed: if it were lost, the base of the head before it would be needed again.
        """
        with suppress(OSError, ValueError):
            names = os.listdir(self.fd)
            used = {base_of(head), *(base_of(name) for name in names if name.startswith("head."))}
            for name in names:
                kind, _, base = name.partition(".")
                if kind == "documents" and base not in used and revision_of(base) <= revision_of(head):
                    os.unlink(name, dir_fd=self.fd)

    def read_files(self) -> dict[str, str]:
        """Return the heads and bases of one moment, by name."""
        read_majority()
        self.pass_barrier()
        while True:
            names = [name for name in os.listdir(self.fd) if name.startswith(("head.", "documents."))]
            with suppress(FileNotFoundError):
                return {name: self._read(name) for name in names}

    def repair(self, head: str, content: str | None, files: list[str]) -> None:
        """Make ``head`` the only head, where these files were found. It counts only after a recovery.

        A repair that is late or runs twice removes no head but those that it has seen. At worst it adds a second one.
        """
        self.record_processes(ProcessGroup({}, {"repair": 0}), os.listdir(self.fd))
        if not needs_recovery(read_majority(), os.listdir(self.fd)):
            raise OSError(errno.EAGAIN, "another process has changed the directory")
        if content is not None:
            self.write(f"documents.{head}", content)
            self.write(f"head.{head}", "")
        for name in files:
            if name.startswith("head.") and name != f"head.{head}":
                os.unlink(name, dir_fd=self.fd)
        self.pass_barrier()

    def _read(self, name: str) -> str:
        with open(os.open(name, os.O_RDONLY, dir_fd=self.fd), encoding="latin-1", newline="") as file:
            return file.read()

    def write(self, name: str, content: str) -> None:
        with open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=self.fd), "wb") as file:
            file.write(content.encode("ascii"))


def _name_process_files(process_group: ProcessGroup) -> dict[str, str]:
    return {f"member.{node}.{pid}": node for node, pid in process_group.pids.items()}


def needs_recovery(process_group: ProcessGroup, names: list[str]) -> bool:
    """Whether the files may be those of a minority: too few of the processes that they record still take part."""
    return not process_group.is_majority(
        [node for name, node in _name_process_files(process_group).items() if name in names]
    )


def revision_of(head: str) -> int:
    """Return a head's revision. Its name is the revision and a random part that makes it unique."""
    return int(head.partition(".")[0])


def base_of(head: str) -> str:
    """Return the base of a head: ``N.ID`` is its own base, and ``N.ID.PATCH.BASE`` names an earlier one."""
    return ".".join(head.split(".")[-2:])


def _now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def create(path: str, head: str, content: str) -> bool:
    """Create a store with this head and content; False if ``path`` exists already."""
    parent, name = os.path.split(path)
    with open_directory(parent) as directory:
        process_group = read_majority()
        try:
            os.mkdir(name, 0o700, dir_fd=directory.fd)
        except FileExistsError:
            return False
    with open_directory(path) as directory:
        directory.pass_barrier()
        directory.record_processes(process_group, [])
        directory.write(f"documents.{head}", content)
        directory.write(f"head.{head}", "")
    return True


def _answer(path: str, request: dict[str, Any], *, is_first: bool) -> dict[str, Any]:
    do = request.pop("do")
    if do == "group":
        return read_process_group()._asdict()
    if do == "create":
        return {"done": create(path, **request)}
    with open_directory(path) as directory:
        if is_first:
            read_majority()  # the next check writes, and writes raise a minority's version above the others'
            directory.require_pve_ha_stopped()
        if do == "read":
            return directory.read_latest(**request)
        if do == "files":
            return {"files": directory.read_files()}
        if do == "repair":
            directory.repair(**request)
            return {"done": True}
        return directory.commit(request["head"], request["next"], request["content"], is_restore=do == "restore")


def serve_requests(path: str) -> None:
    """Answer requests until standard input ends, or one fails. The next process checks the directory again."""
    try:
        for number, line in enumerate(sys.stdin):
            print_json(_answer(path, json.loads(line), is_first=number == 0))
    except ActionRequiredError as problem:
        print_json({"action_required": str(problem)})
    except OSError as problem:
        too_large = f"the documents of {path} exceed the file size limit of pmxcfs; remove services"
        print_json(
            {"action_required": too_large} if problem.errno == errno.EFBIG else {"error": f"{path}: {problem.strerror}"}
        )
    except subprocess.SubprocessError as problem:
        print_json({"error": str(problem)})


def watch(path: str) -> None:
    """Report each new head that becomes known on this node, until standard input ends."""
    known, pause_s = "", WATCH_INTERVAL_S
    while not select.select([sys.stdin], [], [], pause_s)[0]:
        try:
            with open_directory(path) as directory:
                update = directory.read_local(known)
        except (OSError, ActionRequiredError):
            pause_s = REOPEN_INTERVAL_S
            continue
        pause_s = WATCH_INTERVAL_S
        if update["head"] != known:
            known = update["head"]
            print_json(update)


def nudge(path: str) -> None:
    """Write outside the store's directory. An unanswered write blocks its whole directory until another one arrives."""
    with suppress(OSError):
        os.utime(os.path.split(path)[0])


def print_json(message: dict[str, Any]) -> None:
    """Print a message as one line."""
    print(json.dumps(message), flush=True)


if __name__ == "__main__":
    with suppress(ConnectionError):  # the daemon has ended
        {"answer": serve_requests, "watch": watch, "nudge": nudge}[sys.argv[1]](sys.argv[2])
