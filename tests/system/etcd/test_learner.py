"""A member that has joined as a learner, as during the replacement of a node, serves no transactions."""

from contextlib import closing, suppress
from pathlib import Path

from hacore.core.protocol.store_requests import Committed, Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import call_member
from tests.support.etcd.member import (
    MAX_WAIT_S,
    EtcdMember,
    free_url,
    needs_etcd,
)
from tests.support.waiting import wait_for

pytestmark = needs_etcd


def test_learner_is_skipped(tmp_path: Path, member: EtcdMember) -> None:
    client, peer = free_url(), free_url()
    with member.connect():
        members = call_member(member.url, "cluster/member/add", {"peerURLs": [peer], "isLearner": True})["members"]
    cluster = ",".join(f"{it.get('name', 'new')}={it['peerURLs'][0]}" for it in members)
    with EtcdMember(tmp_path, "new", client, peer, cluster=cluster, options=["--initial-cluster-state=existing"]):
        wait_for("the learner", lambda: is_serving(client))
        with closing(EtcdStore((client,), MAX_WAIT_S)) as alone:
            refusal = alone.transact({}, {"a": 1})
        assert isinstance(refusal, Unavailable)
        assert "learner" in refusal.reason
        with closing(EtcdStore((client, member.url), MAX_WAIT_S)) as both:
            assert isinstance(both.transact({"a": 0}, {"a": 2}), Committed)


def is_serving(url: str) -> bool:
    with suppress(OSError):
        return bool(call_member(url, "maintenance/status", {}))
    return False
