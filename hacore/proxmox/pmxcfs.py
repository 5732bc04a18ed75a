"""Documents in pmxcfs, the cluster file system of Proxmox VE: the store of a cluster of Proxmox hosts.

1. **pmxcfs** keeps all files in the memory of every node. A write is a message to all nodes, which apply all messages
   in the same order (corosync); it returns when this node has applied it, and fails without quorum. A read is answered
   from this node's memory, with or without quorum.
2. **Compare and set.** pmxcfs has no such call, and its lock directories have no owner that could be verified: any node
   may remove them, and a slow holder goes on writing. But renaming a file fails if it does not exist. So an empty file,
   the *head*, names the newest revision (``head.N.ID``), and the documents are in ``documents.N.ID``, as one JSON text.
   A transaction writes the documents of the next revision under a unique name, and then renames the head that it has
   read to the next one. Of all processes that have read the same head, only one can do that, even if others are slow,
   are killed, or resume after a pause. No process waits for another. Small changes need no new file
   (:class:`Content`).
3. **Barriers.** Every read starts with writes that all nodes refuse as too large. After that, all earlier writes are
   known on this node; without quorum they fail in another way. pmxcfs may lose the last write of a node that is
   cut off. So a new head counts only after a further barrier, whether this process has written or read that head.
4. **Calls that hang.** A call blocks for about 8 s when the quorum is lost, and forever while pmxcfs is stopped. So a
   separate process makes all calls, and is killed at the deadline (:mod:`hacore.proxmox.pmxcfs_worker`). Its
   last call may still be carried out later; then rule 2 rejects it unless nothing was written in between.
5. **Majority.** pmxcfs accepts writes whenever corosync has quorum, even if no other pmxcfs runs. So a call counts only
   if the same pmxcfs processes were in corosync's process group before and after it, and have most of the votes.
6. **Recovery.** When a pmxcfs joins, the database with the most changes replaces all others, even if other programs
   made those changes on a minority. So the directory records the process group. Unless a majority of it is left,
   no call counts for ``RECOVERY_S``, and each process that has confirmed a newer revision restores it. A process that
   finds a loss at any other time stops using the store.
7. **Limits.** A pmxcfs in the process group is assumed to store the writes that it receives. Root on any node can
   remove the files. All documents together may have 1 MiB. The last transactions may be lost if all nodes lose power at
   once.
8. **Proxmox's own HA manager must not run**: it would start and stop the same guests, and move their files. Every
   worker process checks that before its first answer.
9. **The history is a store of its own**, in a subdirectory. Otherwise it would count towards the limit of rule 7, and
   every read would parse it, and every new base would write it again.
10. **Repair.** Programs that copy files may leave no head, or several. Then no call is answered. A repair keeps the
    newest revision that is intact, and forces a recovery as in rule 6, because that revision may be an old one.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import threading
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from pathlib import Path
from typing import Any
from zipfile import ZipFile

from msgspec import Struct
from msgspec.structs import astuple

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import ABSENT, HISTORY, Committed, Conflict, Document, Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.node.stores import StoreError, is_selected
from hacore.node.stores.encoding import encode_key, encode_value
from hacore.proxmox import pmxcfs_worker
from hacore.proxmox.pmxcfs_worker import REPAIR_ADVICE, ProcessGroup, base_of, revision_of

REMOVALS_KEPT = 100
"""How many removals are remembered, for ``has_changed``."""
MAX_HEAD_LENGTH = 255 - len("head.")
"""The usual limit of a file name, so that the directory can be copied to other file systems."""
RAW_DEFLATE = -zlib.MAX_WBITS
"""Selects zlib's format without a header."""
_encode = json.JSONEncoder(separators=(",", ":"), default=astuple).encode
"""Writes a document as ``[VALUE, REVISION]``."""


class Content(Struct):
    """The documents of one revision, encoded as a *base* file with all of them, and a *patch* in the head's name.

    Every change of a file makes pmxcfs write at least a page of its database on every node, and a new base takes four
    changes. Most transactions only renew a lock or a heartbeat. So the documents that differ from the base are
    compressed, with the base as the dictionary, and become part of the head's name. Such a transaction is one rename.
    """

    documents: dict[str, Document] = {}
    removed: dict[str, int] = {}
    """The revision in which a document was removed, for the latest removals."""
    forgotten: int = 0
    """The newest revision whose removals are no longer known."""

    @property
    def revisions(self) -> dict[str, int]:
        """The revision in which each document was last written or removed."""
        return self.removed | {key: document.revision for key, document in self.documents.items()}

    @classmethod
    def of(cls, head: str, base_text: str) -> Content:
        """Return the content at a head, given the text of its base. Raises ValueError if either is damaged."""
        try:
            content = json.loads(base_text)
            if base_of(head) != head:
                patch = urlsafe_b64decode(head.split(".")[2])
                text = zlib.decompressobj(RAW_DEFLATE, base_text.encode()).decompress(patch)
                content["documents"].update(json.loads(text))
            documents = {key: Document(*pair) for key, pair in content["documents"].items()}
            return cls(documents, content["removed"], content["forgotten"])
        except (LookupError, TypeError, AttributeError, zlib.error) as problem:
            raise ValueError(problem) from problem

    def patched_head(self, name: str, base: str, base_text: str) -> str | None:
        """Return the head ``name`` with the changes since ``base``; None if they are too long or include a removal."""
        since = revision_of(base)
        if any(revision > since for revision in self.removed.values()):
            return None
        changed = {key: document for key, document in self.documents.items() if document.revision > since}
        deflate = zlib.compressobj(zlib.Z_BEST_COMPRESSION, wbits=RAW_DEFLATE, zdict=base_text.encode())
        patch = deflate.compress(_encode(changed).encode()) + deflate.flush()
        head = f"{name}.{urlsafe_b64encode(patch).decode()}.{base}"
        return head if len(head) <= MAX_HEAD_LENGTH else None

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`."""
        return since < self.forgotten or any(
            revision > since and is_selected(key, prefixes) for key, revision in self.revisions.items()
        )

    def can_follow(self, earlier: Content, revision: int) -> bool:
        """Whether all differences from ``earlier``, the content at ``revision``, were written after that revision."""
        revisions = self.revisions
        return all(
            revisions.get(key, self.forgotten) > revision or self.documents.get(key) == earlier.documents.get(key)
            for key in self.documents.keys() | earlier.documents.keys()
        )

    def to_json(self) -> str:
        """Return the text of a base. Recent documents come last, because a patch can refer to the last 32 kB only."""
        by_age = dict(sorted(self.documents.items(), key=lambda item: item[1].revision))
        return _encode({"documents": by_age, "removed": self.removed, "forgotten": self.forgotten})

    def write(self, writes: Mapping[str, JSON], revision: int) -> None:
        """Apply ``writes`` as the transaction ``revision``; None removes a document."""
        for key, value in writes.items():
            if value is not None:
                self.documents[key] = Document(value, revision)
                self.removed.pop(key, None)
            elif self.documents.pop(key, None):
                self.removed[key] = revision
        while len(self.removed) > REMOVALS_KEPT:
            oldest = min(self.removed, key=self.removed.__getitem__)
            self.forgotten = max(self.forgotten, self.removed.pop(oldest))


RESTART_DELAY_S = 5.0
"""A watching worker that has exited is restarted no sooner than this after its start."""

_ending_processes: list[subprocess.Popen[bytes]] = []
"""Killed and nudging workers that are not reaped yet: one that hangs in pmxcfs exits only when pmxcfs answers."""


class PmxcfsNoAnswerError(Exception):
    """There was no answer in time, or an error that may be transient."""


def _spawn(mode: str, path: Path, stream: int) -> subprocess.Popen[bytes]:
    """Start a worker with ``stream`` as its input and output."""
    _ending_processes[:] = [process for process in _ending_processes if process.poll() is None]
    command = [sys.executable, "-I", "-S", pmxcfs_worker.__file__, mode, str(path)]
    return subprocess.Popen(command, stdin=stream, stdout=stream, start_new_session=True)


class _Worker:
    """A :mod:`hacore.proxmox.pmxcfs_worker`, and the socket that is its input and output."""

    def __init__(self, mode: str, path: Path) -> None:
        self.sock, worker_sock = socket.socketpair()
        self.started_s, self._partial_line = now_s(), b""
        with worker_sock:
            self.process = _spawn(mode, path, worker_sock.fileno())

    def receive(self) -> list[dict[str, Any]]:
        """Read once, and return the messages that are complete now. Raises OSError."""
        if not (data := self.sock.recv(1 << 20)):
            raise ConnectionResetError("the worker process has exited")
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        return list(map(json.loads, lines))

    def kill(self) -> None:
        self.process.kill()
        _ending_processes.append(self.process)
        self.sock.close()


class PmxcfsClient(Struct):
    """Sends requests to a worker, one at a time, and kills it if it hangs."""

    path: Path
    _worker: _Worker | None = None
    _nudging: subprocess.Popen[bytes] | None = None

    def ask(self, request: Mapping[str, Any], until_s: float) -> dict[str, Any]:
        """Return the answer. Raises PmxcfsNoAnswerError if there is none by ``until_s``, StoreError if an operator must
        act."""
        try:
            answer = self._exchange(json.dumps(request).encode() + b"\n", until_s)
            if "action_required" in answer:
                raise StoreError(answer["action_required"])
            if "error" in answer:
                raise PmxcfsNoAnswerError(answer["error"])
            return answer
        except OSError as problem:
            self.close()
            self._nudge()
            raise PmxcfsNoAnswerError(f"{self.path}: no answer from pmxcfs ({problem})") from None
        except BaseException:  # the answer may still come, and must not be taken for the next one
            self.close()
            raise

    def close(self) -> None:
        """End the worker. The next request starts a new one."""
        if self._worker:
            self._worker.kill()
        self._worker = None

    def _nudge(self) -> None:
        """End a write that hangs, in a process of its own, because the nudge may hang as well."""
        if self._nudging is None or self._nudging.poll() is not None:
            with suppress(OSError):
                self._nudging = _spawn("nudge", self.path, subprocess.DEVNULL)
                _ending_processes.append(self._nudging)

    def _exchange(self, request: bytes, until_s: float) -> dict[str, Any]:
        self._worker = worker = self._worker or _Worker("answer", self.path)
        worker.sock.settimeout(_left_s(until_s))
        worker.sock.sendall(request)
        while True:
            worker.sock.settimeout(_left_s(until_s))
            if answers := worker.receive():
                return answers[0]


def _left_s(until_s: float) -> float:
    left_s = until_s - now_s()
    if left_s <= 0:
        raise TimeoutError("timed out")
    return left_s


class PmxcfsWatch:
    """Tracks the documents' revisions through a watching worker. Calls never wait: only the worker can hang."""

    def __init__(self, path: Path) -> None:
        self._path, self._lock = path, threading.Lock()
        self._worker: _Worker | None = None
        self._base_text, self._content = "", Content()

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`."""
        with self._lock:
            worker = self._worker
            if worker and worker.process.poll() is not None and now_s() > worker.started_s + RESTART_DELAY_S:
                worker.kill()
                worker = None
            self._worker = worker = worker or _Worker("watch", self._path)
            worker.sock.setblocking(False)
            with suppress(OSError):  # nothing more has arrived, or the worker has exited
                while True:
                    self._apply(worker.receive())
            return self._content.has_changed(since, prefixes)

    def _apply(self, updates: list[dict[str, Any]]) -> None:
        for update in updates:
            self._base_text = update["content"] or self._base_text
            with suppress(ValueError):  # a read reports the damage
                self._content = Content.of(update["head"], self._base_text)

    def close(self) -> None:
        """Stop watching."""
        with self._lock:
            if self._worker:
                self._worker.kill()


INITIAL_HEAD = "0.new"
"""The head of an empty store."""
HISTORY_DIRECTORY = "history"


def _name_head(revision: int) -> str:
    return f"{revision}.{urlsafe_b64encode(os.urandom(6)).decode()}"


def _is_history(keys: Collection[str]) -> bool:
    return bool(keys) and all(key.startswith(HISTORY) for key in keys)


def _find_newest(heads: Collection[str], files: Mapping[str, str]) -> str:
    """Return the intact head with the highest revision; "" if there is none."""
    intact = []
    for head in heads:
        with suppress(KeyError, ValueError):
            Content.of(head, files[f"documents.{base_of(head)}"])
            intact.append((revision_of(head), head))
    return max(intact, default=(0, ""))[1]


def _list_heads(files: Collection[str], prefix: str) -> list[str]:
    return [name.removeprefix(prefix) for name in files if name.startswith(prefix)]


def _save_files(files: Mapping[str, str], path: Path) -> None:
    with ZipFile(content := BytesIO(), "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text.encode("latin-1"))
    make_private_directory(path.parent)
    replace_private(path, content.getvalue())


@contextmanager
def _open_client(path: Path, purpose: str) -> Iterator[PmxcfsClient]:
    """Yield a client for a command, to which a missing answer is a StoreError."""
    try:
        with closing(PmxcfsClient(path)) as client:
            yield client
    except (PmxcfsNoAnswerError, OSError) as problem:
        raise StoreError(f"cannot {purpose} the store {path}: {problem}", "fix that and try again") from None


class PmxcfsStore:
    """A :class:`hacore.node.stores.Store` in a directory of pmxcfs, made once with :meth:`create`."""

    def __init__(self, path: Path, timeout_s: float, *, is_history: bool = False) -> None:
        """``timeout_s`` limits each call, in seconds. A missing store is reported by the first call."""
        self._path, self._timeout_s = path, timeout_s
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._closed = False
        self._client, self._watch = PmxcfsClient(path), PmxcfsWatch(path)
        self._head = self._base_text = ""
        self._has_lost_writes = False
        self._history = None if is_history else PmxcfsStore(path / HISTORY_DIRECTORY, timeout_s, is_history=True)

    @staticmethod
    def create(path: Path, timeout_s: float) -> None:
        """Create an empty store and its history, each unless it exists. Raises StoreError if that fails."""
        request = {"do": "create", "head": INITIAL_HEAD, "content": Content().to_json()}
        for directory in (path, path / HISTORY_DIRECTORY):
            with _open_client(directory, "create") as client:
                client.ask(request, now_s() + timeout_s)

    @staticmethod
    def repair(path: Path, copy: Path, timeout_s: float) -> int | None:
        """Repair a store, after saving its files in the ZIP archive ``copy``. Raises StoreError.

        Returns the revision that is kept; None if the store is not damaged, and was left alone.
        """
        with _open_client(path, "repair") as client:
            files = client.ask({"do": "files"}, now_s() + timeout_s)["files"]
            heads = _list_heads(files, "head.")
            head, content = _find_newest(heads, files), None
            if heads == [head]:
                return None
            if not head:  # a base is its own head
                base = _find_newest(_list_heads(files, "documents."), files)
                head = _name_head(revision_of(base or INITIAL_HEAD))
                content = (Content.of(base, files[f"documents.{base}"]) if base else Content()).to_json()
            _save_files(files, copy)
            client.ask({"do": "repair", "head": head, "content": content, "files": [*files]}, now_s() + timeout_s)
            return revision_of(head)

    @staticmethod
    def read_process_group(path: Path, timeout_s: float) -> ProcessGroup:
        """Return the pmxcfs processes that this node reaches. Raises StoreError."""
        with _open_client(path, "count the nodes of") as client:
            return ProcessGroup(**client.ask({"do": "group"}, now_s() + timeout_s))

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        """See :meth:`hacore.node.stores.Store.read`."""
        if self._history and _is_history(prefixes):
            return self._history.read(prefixes)
        try:
            with self._session() as until_s:
                documents = self._read_content(until_s).documents
                found = {key: document for key, document in documents.items() if is_selected(key, prefixes)}
                return Snapshot(found, revision_of(self._head))
        except PmxcfsNoAnswerError as problem:
            return Unavailable(str(problem))

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """See :meth:`hacore.node.stores.Store.transact`."""
        if self._history and _is_history([*checks, *writes]):
            return self._history.transact(checks, writes)
        for key in (*checks, *writes):
            encode_key(key)
        values = {key: json.loads(encode_value(key, value)) for key, value in writes.items()}
        try:
            with self._session() as until_s:
                while True:
                    content = self._read_content(until_s)
                    for key, expected in checks.items():
                        if content.documents.get(key, ABSENT).revision != expected:
                            return Conflict(key)
                    content.write(values, revision_of(self._head) + 1)
                    if not writes or self._commit(content, until_s):
                        return Committed(revision_of(self._head))
        except PmxcfsNoAnswerError as problem:
            return Unavailable(str(problem))

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`."""
        return not self._closed and self._watch.has_changed(since, prefixes)

    def close(self) -> None:
        """See :meth:`hacore.node.stores.Store.close`."""
        self._closed = True
        with self._lock:
            self._client.close()
        self._watch.close()
        if self._history:
            self._history.close()

    @contextmanager
    def _session(self) -> Iterator[float]:
        """Reserve the client for this thread, and yield the call's deadline. Raises PmxcfsNoAnswerError if it passes
        before."""
        if os.getpid() != self._pid:
            raise RuntimeError("a store cannot be used across a fork: open it in the new process")
        until_s = now_s() + self._timeout_s
        if not self._lock.acquire(timeout=self._timeout_s):
            raise PmxcfsNoAnswerError("timed out waiting for another thread's call")
        try:
            if self._closed:
                raise PmxcfsNoAnswerError("this process has closed the store")
            yield until_s
        finally:
            self._lock.release()

    def _read_content(self, until_s: float) -> Content:
        """Return the store's content, including all transactions committed before this call."""
        while not self._has_lost_writes:
            answer = self._client.ask({"do": "read", "known": self._head}, until_s)
            head = answer["head"]
            base_text = self._base_text if answer["content"] is None else answer["content"]
            content = self._parse(head, base_text)
            is_complete = self._is_complete(head, content)
            if "recovery" in answer:
                needs_restore = not is_complete and revision_of(head) <= revision_of(self._head)
                if not needs_restore or self._restore(head, until_s):
                    raise PmxcfsNoAnswerError(answer["recovery"])
            elif is_complete:
                self._head, self._base_text = head, base_text
                return content
            else:
                self._has_lost_writes = True
        raise StoreError(
            f"the store {self._path} has lost confirmed writes up to revision {revision_of(self._head)}",
            "check that no service runs twice, then run `systemctl reload hacore` on all nodes",
        )

    def _parse(self, head: str, base_text: str) -> Content:
        try:
            return Content.of(head, base_text)
        except ValueError as problem:
            raise StoreError(f"the documents of {head} in {self._path} are damaged", REPAIR_ADVICE) from problem

    def _is_complete(self, head: str, content: Content) -> bool:
        """Whether a head's content shows no loss of a transaction that this process has confirmed."""
        if self._head in {"", head}:
            return True
        revision, confirmed = revision_of(self._head), self._parse(self._head, self._base_text)
        return revision_of(head) >= revision and content.can_follow(confirmed, revision)

    def _restore(self, head: str, until_s: float) -> bool:
        """Replace ``head`` by the last confirmed revision; False if that head or the recovery is no longer current."""
        text = self._parse(self._head, self._base_text).to_json()
        request = {"do": "restore", "head": head, "next": _name_head(revision_of(self._head)), "content": text}
        return bool(self._client.ask(request, until_s)["done"])

    def _commit(self, content: Content, until_s: float) -> bool:
        """Make ``content`` the store's next revision; False if another transaction was committed since it was read."""
        name = _name_head(revision_of(self._head) + 1)
        patched = content.patched_head(name, base_of(self._head), self._base_text)
        next_head, text = (patched, None) if patched else (name, content.to_json())
        request = {"do": "commit", "head": self._head, "next": next_head, "content": text}
        if not self._client.ask(request, until_s)["done"]:
            return False
        self._head, self._base_text = next_head, text or self._base_text
        return True
