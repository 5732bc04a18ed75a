"""A process stops using an etcd cluster that has lost confirmed writes."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from hacore.core.protocol.requests import Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import commit
from tests.support.etcd.member import EtcdMember, needs_etcd, wait_for_answer


@contextmanager
def lose_writes(member: EtcdMember, store: EtcdStore) -> Iterator[None]:
    """Afterwards, start the member with the data that it had before."""
    data = member.data
    member.kill()
    backup = shutil.copytree(data, data.with_name("backup"))
    member.start()
    wait_for_answer(store)
    yield
    member.kill()
    shutil.rmtree(data)
    backup.rename(data)
    member.start()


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
