"""Which nodes an LRM lists in its lock."""

from hacore.daemons.leases import PeerSelection
from hacore.documents.schema import MEMBERS
from hacore.protocol.durations import Timing
from hacore.protocol.locks import heartbeat_key
from hacore.protocol.requests import Document, Snapshot


def select_peers(*, online: str) -> str:
    """Return the peers that node a selects of the nodes a to e, after only some have written heartbeats."""
    selection = PeerSelection("a", Timing(offline_s=2.0))
    for now_s in (1, 5):
        heartbeats = {heartbeat_key(node): Document({}, now_s if node in online else 1) for node in "abcde"}
        peers = selection.select(Snapshot({MEMBERS: Document([*"abcde"], 1), **heartbeats}, now_s), now_s)
    return "".join(peers)


def test_nodes_that_are_down_are_not_listed() -> None:
    assert select_peers(online="bd") == "abd"


def test_all_nodes_are_listed_without_a_majority() -> None:
    assert select_peers(online="ab") == "abcde"
