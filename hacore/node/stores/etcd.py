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
   Each transaction itself looks for the document of a pair, so no client misses the moment at which a pair begins.
"""

from __future__ import annotations

import os
from base64 import b64decode, b64encode
from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.shape import list_daemon_endpoints
from hacore.core.protocol.durations import CallTimeout
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Document, Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.stores.encoding import DocumentDecoder, encode_key, encode_value, leave_out_key, prefix_range
from hacore.node.stores.etcd_connection import NoAnswerError, TlsFiles
from hacore.node.stores.etcd_gateway import TRANSACTION_PATH, Gateway
from hacore.node.stores.etcd_watch import EtcdWatch

_NOTHING = Snapshot({}, 0)

MAX_BASIS_AGE_S = 5.0
"""Longer than the time between the rounds of a daemon, and shorter than a restore."""


# Rule 1 comes from a trial with etcd 3.4.23: in 2 of 6 runs, a leader that had been paused acknowledged a keep-alive
# with the full time to live, while its successor counted that lease down.
class EtcdStore:
    """A :class:`hacore.node.stores.Store` in the etcd cluster with the etcd members ``endpoints``.

    ``tls`` is for https endpoints; ``login`` is a user and a password. With ``adaptive``, calls may take
    longer than ``timeout_s`` while etcd is slow. A thread calls ``on_change`` whenever :meth:`has_changed` may have
    become true. Reads skip the document ``forbidden_key``, because etcd refuses a range with any key that the user may
    not read; that user may not write barriers either. With ``follows_members``, the endpoints are replaced by those in
    the documents that are read. It connects at the first call.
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
        follows_members: bool = False,
        adaptive: CallTimeout | None = None,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        """Raises ValueError for an invalid endpoint."""
        self._prefix = encode_key(prefix)
        self._forbidden_key = self._prefix + forbidden_key.encode() if forbidden_key else b""
        self._follows_members = follows_members
        probe = {"success": [self._pair_range()]}
        self.gateway = Gateway(endpoints, timeout_s, tls=tls, login=login, probe=probe, adaptive=adaptive)
        self._decoder = DocumentDecoder()
        self._watch = EtcdWatch(self.gateway, self._prefix, on_change)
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
            if self._follows_members:
                local = [endpoint.url for endpoint in self.gateway.endpoints if endpoint.is_local]
                self.gateway.replace_endpoints(list_daemon_endpoints(answer, local))
        return answer

    def _read_since(self, basis: Snapshot, prefixes: tuple[str, ...]) -> tuple[Snapshot | Unavailable, bool]:
        """Return ``basis`` with the documents that were written after it, and whether none of it was removed."""
        whole = [prefix_range(prefix, self._prefix) for prefix in prefixes]
        ranges = [part for keys in whole for part in leave_out_key(keys, self._forbidden_key)]
        newer = {"min_mod_revision": basis.revision + 1}
        requests = [_range_request(start, range_end=_to_base64(end), **newer) for start, end in ranges]
        answer = self._call({"success": [self._pair_range(), *requests]}, idempotent=True)
        if isinstance(answer, Unavailable):
            return answer, True
        documents = {**basis.documents, **dict(map(self._decode, _found_keys(answer)))}
        counts = [int(response["response_range"].get("count", 0)) for response in answer.get("responses", [])[1:]]
        keys = sorted(self._prefix + name.encode() for name in documents)
        known_counts = [bisect_left(keys, end) - bisect_left(keys, start) for start, end in ranges]
        is_complete = not basis.documents or counts == known_counts
        return Snapshot(dict(sorted(documents.items())), int(answer["header"]["revision"])), is_complete

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """See :meth:`hacore.node.stores.Store.transact`."""
        keys = {key: self._prefix + encode_key(key) for key in [*checks, *writes]}
        request = {
            "compare": [_revision_check(keys[key], revision) for key, revision in checks.items()],
            "success": [self._pair_range(), *(_write_request(key, keys[key], it) for key, it in writes.items())],
            "failure": [self._pair_range(), *(_range_request(keys[key], keys_only=True) for key in checks)],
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

    def close(self) -> None:
        """See :meth:`hacore.node.stores.Store.close`."""
        self._watch.close()
        self.gateway.close()

    def _call(self, request: dict[str, Any], *, idempotent: bool) -> dict[str, Any] | Unavailable:
        if os.getpid() != self._pid:
            raise RuntimeError("a store cannot be used across a fork: open it in the new process")
        if self._data_loss is not None:
            return self._data_loss
        confirmed = self._highest_revision  # read before the call, because calls of other threads may overtake it
        try:
            answer = self.gateway.call(TRANSACTION_PATH, request, idempotent=idempotent)
            if not self._forbidden_key and int(answer["responses"][0]["response_range"].get("count", 0)):
                self._write_barrier(answer["header"]["raft_term"])
        except NoAnswerError as problem:
            self._backoff_until_s = now_s() + self.gateway.timeout_s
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
        # With --force-new-cluster, etcd 3.7.4 dropped a confirmed write unless another one had followed it:
        # findings/etcd-forced-member-drops-a-confirmed-write.sh.
        delete_nothing = {"success": [_write_request("", self._prefix, None)]}
        if self.gateway.call(TRANSACTION_PATH, delete_nothing, idempotent=True)["header"]["raft_term"] != term:
            raise NoAnswerError("etcd has elected a leader during the call", sent=True)

    def _decode(self, found: dict[str, Any]) -> tuple[str, Document]:
        key, text = b64decode(found["key"])[len(self._prefix) :], b64decode(found.get("value", ""))
        return self._decoder.decode(key, text, int(found["mod_revision"]))

    def _pair_range(self) -> dict[str, Any]:
        """Return the first range of each transaction. It shows a pair (rule 8), and is linearizable (rule 2)."""
        return _range_request(self._prefix + PAIR_KEY.encode(), count_only=True)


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
