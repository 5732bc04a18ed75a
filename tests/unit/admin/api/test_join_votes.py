"""Which etcd member gives up its vote for a new machine. No member listens at these addresses."""

from typing import Any, cast

import pytest

from hacore.admin.api.setup.invitation import Invitation
from hacore.admin.api.setup.join import _choose_vote
from hacore.core.documents.document_keys import MEMBERS
from hacore.core.errors import RefusedError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.clock import time_of_day_s

HOSTS = {"witness": "127.0.70.1", "a": "127.0.70.2", "b": "127.0.70.3"}
VOTERS = [EtcdMember(name, name, f"https://{at}:2380", f"https://{at}:2379", False) for name, at in HOSTS.items()]


def choose_predecessor(name: str, online: list[str]) -> str:
    documents: dict[str, JSON] = {heartbeat_key(node): {"at_s": time_of_day_s() + 3600} for node in online}
    documents[MEMBERS] = ["a", "b", "without-vote"]
    snapshot = Snapshot({key: Document(value, 1) for key, value in documents.items()}, 1)
    invitation = Invitation(name, ["127.0.0.1"], [], ["https://127.0.0.1:2379"], b"", cast("Any", None))
    return _choose_vote(invitation, snapshot, VOTERS)[1]


def test_witness_that_only_the_new_machine_cannot_reach_keeps_its_vote() -> None:
    with pytest.raises(RefusedError, match="hacore node remove witness"):
        choose_predecessor("new", online=["a", "b"])
    assert not choose_predecessor("without-vote", online=["a", "b"])


def test_new_machine_takes_the_vote_of_a_node_that_is_offline() -> None:
    assert choose_predecessor("new", online=["a"]) == "b"
