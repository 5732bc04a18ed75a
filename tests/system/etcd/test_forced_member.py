"""An etcd member that is forced to continue alone keeps what a pair's store has confirmed."""

from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_admin import read_applied_revision, read_known_etcd_members
from tests.support.etcd.cluster import commit
from tests.support.etcd.member import MAX_WAIT_S, EtcdMember, free_url, needs_etcd, wait_for_answer
from tests.support.waiting import wait_until

pytestmark = needs_etcd


@pytest.mark.parametrize("survivor", ["a", "b"])
@pytest.mark.parametrize("barrier_by", ["writer", "reader"])
def test_value_that_a_call_has_written_or_shown_is_kept(tmp_path: Path, survivor: str, barrier_by: str) -> None:
    """Without a barrier it is lost: findings/etcd-forced-member-drops-a-confirmed-write.sh."""
    peers = {name: free_url() for name in "ab"}
    cluster = ",".join(f"{name}={url}" for name, url in peers.items())
    members = {name: EtcdMember(tmp_path, name, free_url(), url, cluster=cluster) for name, url in peers.items()}
    with ExitStack() as stack:

        def connect(name: str, forbidden_key: str = "") -> EtcdStore:
            return stack.enter_context(closing(EtcdStore((members[name].url,), 10, forbidden_key=forbidden_key)))

        for member in members.values():
            stack.enter_context(member)
        # A client with a forbidden key writes no barriers.
        writer, reader = connect("a", "" if barrier_by == "writer" else "other"), connect("b")
        wait_for_answer(writer)
        wait_for_answer(reader)
        reader.transact({}, {PAIR_KEY: True})
        written = commit(writer, {"record": "new"})
        if barrier_by == "reader":
            assert wait_for_answer(reader)["record"].value == "new"
        for member in members.values():
            member.kill()
        members[survivor].start()  # without a quorum
        wait_until(lambda: read_applied_revision(peers[survivor], None, MAX_WAIT_S) == written.revision)
        members[survivor].kill()
        members[survivor].command.append("--force-new-cluster")
        members[survivor].start()
        kept = wait_for_answer(connect(survivor))
        assert (kept["record"].value, kept.revision) == ("new", written.revision)
        assert [member.name for member in read_known_etcd_members(peers[survivor], None, MAX_WAIT_S)] == [survivor]
