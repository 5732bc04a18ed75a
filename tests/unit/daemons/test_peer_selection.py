"""Which nodes an LRM lists in its lock."""

from hacore.daemons.leases import PeerSelection
from hacore.documents.schema import MEMBERS
from hacore.protocol.locks import EXTENDS_LEASES, heartbeat_key
from hacore.protocol.requests import Document, Snapshot
from hacore.protocol.timing import Timing


def select_peers(*, online: str, older: str = "") -> str:
    """Return the peers that node a selects of the nodes a to e, after only some have written heartbeats."""
    selection = PeerSelection("a", Timing(offline_s=2.0))
    for now_s in (1, 5):
        heartbeats = {
            heartbeat_key(node): Document(
                {} if node in older else {EXTENDS_LEASES: True}, now_s if node in online else 1
            )
            for node in "abcde"
        }
        peers = selection.select(Snapshot({MEMBERS: Document([*"abcde"], 1), **heartbeats}, now_s), now_s)
    return "".join(peers)


def test_nodes_that_are_down_are_not_listed() -> None:
    assert select_peers(online="bd") == "abd"


def test_all_nodes_are_listed_without_a_majority() -> None:
    assert select_peers(online="ab") == "abcde"


def test_node_with_an_older_version_is_listed_while_it_is_down() -> None:
    assert select_peers(online="abc", older="e") == "abce"
