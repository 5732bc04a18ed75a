"""A member that has joined as a learner, as during the replacement of a node, serves no transactions."""

from contextlib import closing, suppress
from pathlib import Path

from hacore.core.protocol.requests import Committed, Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import call_member
from tests.support.etcd.member import MAX_WAIT_S, EtcdMember, free_port, needs_etcd, one_member, wait_for_answer
from tests.support.waiting import wait_for

pytestmark = needs_etcd


def test_learner_is_skipped(tmp_path: Path) -> None:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    with one_member(tmp_path) as voter, closing(EtcdStore((voter.url,), MAX_WAIT_S)) as store:
        wait_for_answer(store)
        members = call_member(voter.url, "cluster/member/add", {"peerURLs": [peer], "isLearner": True})["members"]
        cluster = ",".join(f"{member.get('name', 'new')}={member['peerURLs'][0]}" for member in members)
        learner = EtcdMember(
            tmp_path, "new", client, peer, cluster=cluster, options=["--initial-cluster-state=existing"]
        )
        learner.start()
        try:
            wait_for("the learner", lambda: is_serving(client))
            with closing(EtcdStore((client,), MAX_WAIT_S)) as alone:
                refusal = alone.transact({}, {"a": 1})
            assert isinstance(refusal, Unavailable)
            assert "learner" in refusal.reason
            with closing(EtcdStore((client, voter.url), MAX_WAIT_S)) as both:
                assert isinstance(both.transact({"a": 0}, {"a": 2}), Committed)
        finally:
            learner.kill()


def is_serving(url: str) -> bool:
    with suppress(OSError):
        return bool(call_member(url, "maintenance/status", {}))
    return False
