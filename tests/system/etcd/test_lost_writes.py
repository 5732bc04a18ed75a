"""A process stops using an etcd cluster that has lost confirmed writes."""

import shutil
from contextlib import closing
from pathlib import Path

from hacore.core.protocol.requests import Committed, Unavailable
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import MAX_WAIT_S, needs_etcd, one_member, wait_for_answer


@needs_etcd
def test_store_that_has_lost_writes_is_no_longer_used(tmp_path: Path) -> None:
    data, backup = tmp_path / "only", tmp_path / "backup"
    with one_member(tmp_path) as member, closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
        wait_for_answer(store)
        member.kill()
        shutil.copytree(data, backup)
        member.start()
        wait_for_answer(store)
        assert isinstance(store.transact({}, {"lock": "node1"}), Committed)
        member.kill()
        shutil.rmtree(data)
        backup.rename(data)
        member.start()
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as restarted:
            wait_for_answer(restarted)
            answer = store.read(("",))
            assert isinstance(answer, Unavailable)
            assert "has lost writes" in answer.reason
            reused = restarted.transact({}, {"lock": "node2"})
            assert isinstance(reused, Committed)
            assert store.transact({"lock": reused.revision}, {"lock": "node1"}) == answer
            assert wait_for_answer(restarted)["lock"].value == "node2"
