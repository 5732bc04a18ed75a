"""Documents in an etcd cluster: the store of a cluster of several machines.

1. **etcd features used**: linearizable transactions (``/v3/kv/txn``), and nothing else that correctness depends on. No
   lease, time to live or keep-alive: a deposed leader that does not know it yet still acknowledges those. No
   serializable read: a partitioned etcd member answers it with old data.
2. **A read is a transaction that writes nothing**, and always contains a range that is not serializable: etcd treats a
   transaction without any range as serializable. All of its ranges show the same moment.
3. **Revisions are etcd's own**: a document's is its ``mod_revision``, a snapshot's is the header's. Other clients that
   write to the same etcd make them grow in larger steps. A transaction that changes nothing gets no revision of its
   own.
4. **A transaction whose answer is lost is Unavailable**, and is never sent again. A read is retried on another etcd
   member. A transaction that etcd rejects for its quota is Unavailable, too, because it may have been carried out.
5. Every key begins with ``prefix``; keys outside it are never read. Values are JSON in ASCII. Hidden
   documents are read and watched only on request, so a user needs no permission for the others among them.
6. **A revision that decreases shows that etcd has lost writes**, as after a restore. Revisions are then used a second
   time, so conditions on them prove nothing. The store is Unavailable to this process from then on.
7. **A read fetches only what has changed** since the same read just before. It also counts the keys, so it notices a
   removal, and then fetches everything. A restore can raise the revision and keep old documents, so a read relies on no
   earlier one across an outage or a conflict, or for longer than ``MAX_BASIS_AGE_S``.
8. **In a pair, a barrier follows each call.** An etcd member that is forced to continue alone keeps only the entries
   that its log marks as committed, and that mark reaches the disk with the next entry of the same leader. The barrier
   is such an entry, and changes nothing. So whatever a call has written or shown is then kept by either member.
"""

from __future__ import annotations

import json
import os
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import pairwise
from typing import Any

from hacore.core.evidence.observations import EtcdHealth
from hacore.core.protocol.durations import CallTimeout
from hacore.core.protocol.requests import JSON, Committed, Conflict, Document, Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.stores import StoreError
from hacore.node.stores.encoding import DocumentDecoder, encode_key, encode_value, leave_out_key, prefix_range
from hacore.node.stores.etcd_admin import SpaceReport, probe_endpoints, read_health, read_space
from hacore.node.stores.etcd_connection import EtcdConnection, NoAnswerError, TlsFiles, as_no_answer
from hacore.node.stores.etcd_gateway import TRANSACTION_PATH, Gateway

SILENCE_LIMIT_S = 60.0
"""A connection without messages for this long is replaced, because it may have broken unnoticed."""
BUSY_KEYS = (b"heartbeat/", b"lock0")
"""The range of the heartbeats and locks. Every node writes there all the time, and daemons do not wake up for that."""


class EtcdWatch:
    """Tracks the changes of keys that begin with ``prefix``, with a thread on ``/v3/watch`` per requested range.

    The watch only wakes daemons early. No decision depends on it, so it may be late, and treats any gap as a change. An
    etcd member that is partitioned or stopped sends nothing, like one that has no changes. So the watch follows the
    etcd member that answers the calls, and continues there from the last revision received: nothing is missed.
    """

    def __init__(self, gateway: Gateway, prefix: bytes, on_change: Callable[[], None]) -> None:
        self._gateway, self._prefix = gateway, prefix
        low, high = prefix_range("", prefix)
        bounds = (low, *(prefix + key for key in BUSY_KEYS), high)
        self._ranges = [_RangeWatch(gateway, prefix, keys, on_change) for keys in pairwise(bounds)]
        self._hidden = _RangeWatch(gateway, prefix, (high, high[:-1] + b"\xff"), on_change)

    def has_changed(self, since: int, prefixes: tuple[bytes, ...]) -> bool:
        """Whether a key below ``prefixes`` has, or may have, changed after revision ``since``."""
        keys = tuple(self._prefix + prefix for prefix in prefixes)
        named = tuple(key for key in keys if key != self._prefix)
        asked = [*((watch, keys) for watch in self._ranges), (self._hidden, named)]
        answers = [watch.has_changed(since, own) for watch, own in asked if watch.overlaps(own)]  # each one starts
        return any(answers)

    def follow_call(self, *, is_answered: bool) -> None:
        """Reconnect unless the etcd member of the watch has just answered a call."""
        endpoint = self._gateway.rank_endpoints()[0] if is_answered else None
        for watch in (*self._ranges, self._hidden):
            if (connection := watch.connection) and connection.endpoint is not endpoint:
                watch.connection = None
                connection.abort()

    def close(self) -> None:
        """Stop listening."""
        for watch in (*self._ranges, self._hidden):
            watch.closed.set()
        self.follow_call(is_answered=False)


class _RangeWatch:
    """Tracks the changes of a range of keys, without its end; starts at the first call of :meth:`has_changed`."""

    def __init__(
        self, gateway: Gateway, prefix: bytes, keys: tuple[bytes, bytes], on_change: Callable[[], None]
    ) -> None:
        self._gateway, self._prefix, self._on_change = gateway, prefix, on_change
        self._low, self._high = keys
        self._revisions: dict[bytes, int] = {}
        """The revision of each key's last known change."""
        self._last_revision = 0
        """All changes up to this revision were received. 0: the revision to start from is unknown."""
        self._first_revision = 0
        """All changes since this revision were received. 0: none were."""
        self._read_revision = 0
        """The caller knows the changes up to this revision."""
        self._thread: threading.Thread | None = None
        self._starting = threading.Lock()
        self.connection: EtcdConnection | None = None
        self.closed = threading.Event()

    def overlaps(self, prefixes: tuple[bytes, ...]) -> bool:
        return any(self._low <= prefix < self._high or self._low.startswith(prefix) for prefix in prefixes)

    def has_changed(self, since: int, prefixes: tuple[bytes, ...]) -> bool:
        with self._starting:
            self._read_revision = since
            if self._thread is None and not self.closed.is_set():
                self._last_revision = since
                self._thread = threading.Thread(target=self._run, name="watch", daemon=True)
                self._thread.start()
        if since < self._first_revision:
            return True
        revisions = dict(self._revisions)  # copied in one step, because the thread goes on changing it
        return any(revision > since and key.startswith(prefixes) for key, revision in revisions.items())

    def _run(self) -> None:
        while not self.closed.is_set():
            with suppress(NoAnswerError, StoreError):  # the next read or transaction reports the error
                self._listen()
            self.closed.wait(self._gateway.timeout_s)
            if 0 < self._last_revision < self._read_revision:  # spares etcd a search through old revisions
                self._first_revision = self._last_revision = self._read_revision

    def _listen(self) -> None:
        """Receive changes from one etcd member until the connection ends."""
        if not self._last_revision:
            self._last_revision = self._current_revision()
            self._first_revision = 0
        request = {
            "key": b64encode(self._low).decode(),
            "range_end": b64encode(self._high).decode(),
            "start_revision": str(self._last_revision + 1),
        }
        endpoint = self._gateway.rank_endpoints()[0]
        with self._gateway.stream(endpoint, "/v3/watch", {"create_request": request}, SILENCE_LIMIT_S) as (
            self.connection,
            answers,
        ):
            for answer in answers:
                if self.closed.is_set() or not self._apply(answer["result"]):
                    return
                self._on_change()

    def _current_revision(self) -> int:
        """Return the cluster's revision, by an ordinary call, which also logs in."""
        empty_range = {"request_range": {"key": b64encode(self._prefix).decode(), "count_only": True}}
        answer = self._gateway.call(TRANSACTION_PATH, {"success": [empty_range]}, idempotent=True)
        return int(answer["header"]["revision"])

    def _apply(self, result: dict[str, Any]) -> bool:
        """Apply a message; False if the etcd member has ended the watch. After a compaction or a refusal, all counts as
        changed."""
        if result.get("canceled"):
            self._last_revision = 0
            return False
        for event in result.get("events", ()):
            key, revision = event["kv"]["key"], int(event["kv"]["mod_revision"])
            self._revisions[b64decode(key)] = revision
            self._last_revision = max(self._last_revision, revision)
        self._first_revision = self._first_revision or self._last_revision
        return True


_NOTHING = Snapshot({}, 0)

MAX_BASIS_AGE_S = 5.0
"""Longer than the time between the rounds of a daemon, and shorter than a restore."""
FIRST_CONSISTENT = {(3, 4): 22, (3, 5): 6}
"""The first release of each series in which etcd members do not come to disagree after crashes or when others
join. Source: https://github.com/kubernetes/website/pull/40816, by a maintainer of etcd."""


def find_version_risk(version: str) -> str:
    """Return why transactions may not be linearizable with this version of etcd; "" if no reason is known."""
    major, minor, release = (int(part.split("-")[0]) for part in version.split(".")[:3])
    if release >= FIRST_CONSISTENT.get((major, minor), 0):
        return ""
    return f"members of etcd {version} can disagree about the data, so that services run twice"


class EtcdStore:
    """A :class:`hacore.node.stores.Store` in the etcd cluster with the etcd members ``endpoints``.

    ``tls`` is for https endpoints; ``login`` is a user and a password. With ``adaptive``, calls may take
    longer than ``timeout_s`` while etcd is slow. A thread calls ``on_change`` whenever :meth:`has_changed` may have
    become true. Reads skip the document ``forbidden_key``, because etcd refuses a range with any key that the user may
    not read. ``needs_barriers``: see rule 8. It connects at the first call.
    """

    def __init__(
        self,
        endpoints: tuple[str, ...],
        timeout_s: float,
        *,
        prefix: str = "/hacore/",
        tls: TlsFiles | None = None,
        login: tuple[str, str] | None = None,
        forbidden_key: str = "",
        needs_barriers: bool = False,
        adaptive: CallTimeout | None = None,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        """Raises ValueError for an invalid endpoint."""
        self._prefix = encode_key(prefix)
        self._forbidden_key = self._prefix + forbidden_key.encode() if forbidden_key else b""
        self._needs_barriers = needs_barriers
        probe = {"success": [self._empty_range()]}
        self._gateway = Gateway(endpoints, timeout_s, tls=tls, login=login, probe=probe, adaptive=adaptive)
        self._decoder, self._tls = DocumentDecoder(), tls
        self._watch = EtcdWatch(self._gateway, self._prefix, on_change)
        self._backoff_until_s = 0.0
        """Until when ``has_changed`` returns False, because the last call had no answer."""
        self._pid = os.getpid()
        self._highest_revision = 0
        self._bases: dict[tuple[str, ...], tuple[float, Snapshot]] = {}
        """By prefixes: when the last read began, and its answer (rule 7)."""
        self._data_loss: Unavailable | None = None
        """The answer to all calls once the revision has decreased (rule 6)."""

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        """See :meth:`hacore.node.stores.Store.read`."""
        began_s = now_s()
        basis_s, basis = self._bases.get(prefixes, (began_s, _NOTHING))
        answer, is_complete = self._read_since(basis if began_s - basis_s < MAX_BASIS_AGE_S else _NOTHING, prefixes)
        if not is_complete:
            answer, _ = self._read_since(_NOTHING, prefixes)
        if isinstance(answer, Snapshot):
            self._bases[prefixes] = began_s, answer
        return answer

    def _read_since(self, basis: Snapshot, prefixes: tuple[str, ...]) -> tuple[Snapshot | Unavailable, bool]:
        """Return ``basis`` with the documents that were written after it, and whether none of it was removed."""
        whole = [prefix_range(prefix, self._prefix) for prefix in prefixes]
        ranges = [part for keys in whole for part in leave_out_key(keys, self._forbidden_key)]
        newer = {"min_mod_revision": basis.revision + 1}
        requests = [_range_request(start, range_end=_to_base64(end), **newer) for start, end in ranges]
        answer = self._call({"success": [self._empty_range(), *requests]}, idempotent=True)
        if isinstance(answer, Unavailable):
            return answer, True
        documents = {**basis.documents, **dict(map(self._decode, _found_keys(answer)))}
        counts = [int(response["response_range"].get("count", 0)) for response in answer.get("responses", [])[1:]]
        is_complete = not basis.documents or counts == [self._count_keys(documents, keys) for keys in ranges]
        return Snapshot(dict(sorted(documents.items())), int(answer["header"]["revision"])), is_complete

    def _count_keys(self, names: Iterable[str], keys: tuple[bytes, bytes]) -> int:
        """Return how many of the documents are in the range ``keys``."""
        start, end = keys
        return sum(1 for name in names if start <= self._prefix + name.encode() < end)

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """See :meth:`hacore.node.stores.Store.transact`."""
        keys = {key: self._prefix + encode_key(key) for key in [*checks, *writes]}
        request = {
            "compare": [_revision_check(keys[key], revision) for key, revision in checks.items()],
            "success": [_write_request(key, keys[key], value) for key, value in writes.items()]
            or [self._empty_range()],
            "failure": [self._empty_range(), *(_range_request(keys[key], keys_only=True) for key in checks)],
        }
        answer = self._call(request, idempotent=not writes)
        if isinstance(answer, Unavailable):
            return answer
        if answer.get("succeeded"):
            return Committed(int(answer["header"]["revision"]))
        self._bases.clear()
        found = {b64decode(kv["key"]): int(kv["mod_revision"]) for kv in _found_keys(answer)}
        return Conflict(next(key for key, revision in checks.items() if found.get(keys[key], 0) != revision))

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`. Sends no request: a thread watches etcd.

        Also False for a while after a call that had no answer, so that callers do not retry without a pause.
        """
        if self._data_loss is not None or now_s() < self._backoff_until_s:
            return False
        return self._watch.has_changed(since, tuple(prefix.encode() for prefix in prefixes))

    def version(self) -> str:
        """Return the version of the first etcd member. Raises NoAnswerError or StoreError.

        The etcd member's status has the version, too, but some releases of 3.5 and 3.6 show the status to root only:
        https://github.com/etcd-io/etcd/issues/21663.
        """
        endpoint = self._gateway.endpoints[0]
        with as_no_answer(endpoint, sent=True):
            return str(json.loads(self._gateway.fetch(endpoint, "/version"))["etcdserver"])

    def read_space(self) -> SpaceReport:
        """Return how much space the etcd members use; works without a quorum, too."""
        return read_space(self._gateway)

    def read_health(self) -> EtcdHealth:
        """Return which etcd members work, and when the certificates expire."""
        return read_health(self._gateway, self._tls)

    def probe_endpoints(self) -> EtcdHealth:
        """Return the same for the endpoints; works without a quorum, too."""
        return probe_endpoints(self._gateway, self._tls)

    def close(self) -> None:
        """See :meth:`hacore.node.stores.Store.close`."""
        self._watch.close()
        self._gateway.close()

    def _call(self, request: dict[str, Any], *, idempotent: bool) -> dict[str, Any] | Unavailable:
        if os.getpid() != self._pid:
            raise RuntimeError("a store cannot be used across a fork: open it in the new process")
        if self._data_loss is not None:
            return self._data_loss
        confirmed = self._highest_revision  # read before the call, because calls of other threads may overtake it
        try:
            answer = self._gateway.call(TRANSACTION_PATH, request, idempotent=idempotent)
            if self._needs_barriers:
                self._write_barrier(answer["header"]["raft_term"])
        except NoAnswerError as problem:
            self._backoff_until_s = now_s() + self._gateway.timeout_s
            self._bases.clear()
            self._watch.follow_call(is_answered=False)
            return Unavailable(str(problem))
        self._watch.follow_call(is_answered=True)
        revision = int(answer["header"]["revision"])
        if revision < confirmed:
            self._data_loss = Unavailable(
                f"etcd has lost writes or was restored: its revision fell from {confirmed} to {revision}; "
                "run `systemctl stop hacore` on all nodes, then start it again"
            )
            return self._data_loss
        self._highest_revision = max(self._highest_revision, revision)
        return answer

    def _write_barrier(self, term: str) -> None:
        """Add an entry to etcd's log. Raises NoAnswerError, also if the leader has changed since ``term``."""
        delete_nothing = {"success": [_write_request("", self._prefix, None)]}
        if self._gateway.call(TRANSACTION_PATH, delete_nothing, idempotent=True)["header"]["raft_term"] != term:
            raise NoAnswerError("etcd has elected a leader during the call", sent=True)

    def _decode(self, found: dict[str, Any]) -> tuple[str, Document]:
        key, text = b64decode(found["key"])[len(self._prefix) :], b64decode(found.get("value", ""))
        return self._decoder.decode(key, text, int(found["mod_revision"]))

    def _empty_range(self) -> dict[str, Any]:
        """Return a range that matches no document; it makes a transaction linearizable (rule 2)."""
        return _range_request(self._prefix, count_only=True)


def _to_base64(data: bytes) -> str:
    return b64encode(data).decode()


def _range_request(key: bytes, **options: Any) -> dict[str, Any]:
    return {"request_range": {"key": _to_base64(key), **options}}


def _revision_check(key: bytes, revision: int) -> dict[str, Any]:
    """Return a comparison for a transaction. An absent key has revision 0 for etcd, too."""
    return {"target": "MOD", "key": _to_base64(key), "result": "EQUAL", "mod_revision": str(revision)}


def _write_request(key: str, etcd_key: bytes, value: JSON) -> dict[str, Any]:
    if value is None:
        return {"request_delete_range": {"key": _to_base64(etcd_key)}}
    return {"request_put": {"key": _to_base64(etcd_key), "value": _to_base64(encode_value(key, value).encode())}}


def _found_keys(answer: dict[str, Any]) -> Iterable[dict[str, Any]]:
    """Yield the keys that the ranges of a transaction have found."""
    for response in answer.get("responses", ()):
        yield from response.get("response_range", {}).get("kvs", ())
