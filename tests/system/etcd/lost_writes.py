"""A member of etcd that loses writes which it has confirmed."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import EtcdMember, wait_for_answer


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
