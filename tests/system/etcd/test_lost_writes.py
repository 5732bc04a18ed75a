"""A process stops using an etcd cluster that has lost confirmed writes."""

from hacore.core.protocol.store_requests import Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import commit
from tests.support.etcd.member import EtcdMember, needs_etcd, wait_for_answer
from tests.system.etcd.lost_writes import lose_writes


@needs_etcd
def test_store_that_has_lost_writes_is_no_longer_used(member: EtcdMember, store: EtcdStore) -> None:
    with lose_writes(member, store):
        commit(store, {"lock": "node1"})
    with member.connect() as restarted:
        answer = store.read(("",))
        assert isinstance(answer, Unavailable)
        assert "has lost writes" in answer.reason
        reused = commit(restarted, {"lock": "node2"})
        assert store.transact({"lock": reused.revision}, {"lock": "node1"}) == answer
        assert wait_for_answer(restarted)["lock"].value == "node2"
