"""A deposed leader that is not yet aware of it: it acknowledges etcd's lease keep-alives, but no renewal of a lock.

The lock is held through the leader, which is then paused. The other members elect a new leader, which revokes the
lease, and another client takes the lock. Meanwhile keep-alives and a renewal are sent to the paused member, which
finds them in its sockets when it resumes. It may acknowledge the keep-alive of the revoked lease. It nearly always
does if it is also cut off from the other members, because then no message from them waits in its sockets.
"""

import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import urlsplit

from hacore.core.protocol.store_requests import Committed, Conflict, Unavailable
from hacore.interlock.locks import Lock, agent_lock_key
from tests.support.etcd.cluster import EtcdCluster, call_member, commit, list_others, read_snapshot
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.waiting import wait_for

pytestmark = [needs_etcd, needs_namespaces]

TRIALS = 5
KEEPALIVES = 8
LEASE_S = 60
KEY = agent_lock_key("alpha")


class KeepAlive:
    """A request that is sent now, and whose answer is read later."""

    def __init__(self, url: str, lease: str) -> None:
        address = urlsplit(url)
        body = json.dumps({"ID": lease}).encode()
        head = f"POST /v3/lease/keepalive HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(body)}\r\n\r\n"
        self.link = socket.create_connection((address.hostname or "", address.port or 0), timeout=5.0)
        self.link.sendall(head.encode() + body)

    def granted_s(self) -> int:
        """Return the acknowledged time to live; 0 if there was none."""
        with self.link, self.link.makefile("rb") as answer:
            try:
                for line in answer:
                    if line.startswith(b"{"):
                        return int(json.loads(line).get("result", {}).get("TTL", 0))
            except TimeoutError:
                pass
        return 0


def run_trial(cluster: EtcdCluster, *, cut_off: bool) -> bool:
    """Return whether the stale leader acknowledged a keep-alive, and check that it never confirms a lock renewal."""
    cluster.settle()
    leader = cluster.find_leader()
    others = list_others(leader)
    owner, taker = cluster.store(leader, timeout_s=2.5), cluster.store(*others)
    with closing(owner), closing(taker), ThreadPoolExecutor() as pool:
        lease = call_member(cluster.urls[leader], "lease/grant", {"TTL": str(LEASE_S)})["ID"]
        lock = Lock().acquire("alpha", 20.0)
        held = commit(owner, {KEY: lock.to_document()})

        if cut_off:
            cluster.net.isolate(leader)
        cluster.members[leader].pause()
        wait_for("another leader", lambda: cluster.find_leader(others) in others)
        call_member(cluster.urls[others[0]], "lease/revoke", {"ID": lease})
        taken = taker.transact({KEY: held.revision}, {KEY: lock.acquire("beta", 20.0).to_document()})
        assert isinstance(taken, Committed)

        renewal = pool.submit(owner.transact, {KEY: held.revision}, {KEY: lock.renew().to_document()})
        keepalives = [KeepAlive(cluster.urls[leader], lease) for _ in range(KEEPALIVES)]
        time.sleep(0.1)  # all requests are in the socket buffers of the paused member
        cluster.members[leader].resume()
        granted_s = [keepalive.granted_s() for keepalive in keepalives]
        assert isinstance(renewal.result(), Conflict | Unavailable)
        cluster.settle()
        assert read_snapshot(taker)[KEY].value == lock.acquire("beta", 20.0).to_document()
        return LEASE_S in granted_s


def test_stale_leader_acknowledges_keepalives_and_confirms_no_renewal(cluster: EtcdCluster) -> None:
    run_trial(cluster, cut_off=False)
    assert any(run_trial(cluster, cut_off=True) for _ in range(TRIALS)), "it acknowledged none, although it is known to"
