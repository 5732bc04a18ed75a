"""The peers that a node lists in its lock."""

from math import ceil

import pytest

from hacore.core.daemons.peer_selection import PeerSelection
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS, STATUS
from hacore.core.documents.manager_status import Status
from hacore.core.documents.node_reports import DEVICES_REPORT
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.interlock.locks import Lock, agent_lock_key
from tests.unit.core.daemons.scripted_host import TIMING, ScriptedHost


class Peers(ScriptedHost):
    """The selections of node a. Each letter is a node, and all were last seen at 100 s."""

    def __init__(self, members: str, departed: str = "") -> None:
        super().__init__()
        self.selection = PeerSelection("a", TIMING)
        self.put(MEMBERS, [*members])
        for node in departed:
            self.put(heartbeat_key(node), {DEPARTED: True})
        self.select(100)

    def select(self, now_s: float, online: str = "") -> str:
        for node in online:
            self.put(heartbeat_key(node), {})
        return "".join(self.selection.select(self.snapshot, now_s))


@pytest.mark.parametrize(
    ("members", "online", "departed", "listed", "has_grace"),
    [
        ("abcde", "bd", "", "abd", False),
        ("abcde", "b", "", "abcde", False),
        ("abcd", "b", "", "abcd", False),
        ("abcd", "b", "c", "ab", False),
        ("abcde", "b", "c", "ab", True),
        ("abcde", "", "c", "abde", False),
        ("abc", "", "abc", "a", True),
    ],
)
def test_each_majority_has_a_listed_node_unless_there_is_a_grace_period(
    members: str, online: str, departed: str, listed: str, has_grace: bool
) -> None:
    peers = Peers(members, departed)
    assert {peers.select(now_s, online) for now_s in (105, 110, 115)} == {listed}
    assert peers.selection.grace_s == (TIMING.reboot_s if has_grace else 0)


def test_node_of_a_pair_lists_only_itself_without_a_grace_period() -> None:
    peers = Peers("abc", departed="bc")
    peers.put(MEMBERS, [*"ab"])
    peers.put(PAIR_KEY, {"nodes": [*"ab"]})
    assert (peers.select(105, "b"), peers.selection.grace_s) == ("a", 0)


@pytest.mark.parametrize(
    ("members", "state", "owner", "silent_s", "device", "listed"),
    [
        ("ab", "unknown", "", 0, "works", "a"),
        ("ab", "unknown", "b", TIMING.offline_delay_s, "works", "a"),
        ("ab", "unknown", "b", 0, "works", "ab"),
        ("ab", "fence", "b", TIMING.offline_delay_s, "works", "ab"),
        ("ab", "online", "", 0, "works", "ab"),
        ("ab", "unknown", "", 0, "fails", "ab"),
        ("ab", "unknown", "", 0, "none", "ab"),
        ("abc", "unknown", "", TIMING.offline_delay_s, "works", "abc"),
    ],
)
def test_last_of_two_nodes_lists_only_itself_if_a_device_can_fence_it(
    *, members: str, state: str, owner: str, silent_s: float, device: str, listed: str
) -> None:
    peers = Peers(members)
    peers.put(STATUS, Status(nodes=dict.fromkeys(members, state) | {"a": "online"}))
    peers.put(agent_lock_key("b"), Lock(owner).to_document())
    peers.put(SETTINGS, {"fencing": {"b" if device == "none" else "a": [[{"agent": "fence_ipmilan"}]]}})
    peers.put(DEVICES_REPORT.key("b"), {"a": ["timed out"]} if device == "fails" else {})
    for second in range(1, ceil(silent_s) + 1):
        peers.select(100 + second)
    assert (peers.select(100 + ceil(silent_s)), peers.selection.grace_s) == (listed, 0)


def test_removed_node_is_listed_while_it_runs() -> None:
    peers = Peers("b")
    peers.put(STATUS, Status(nodes={"c": "online", "d": "maintenance", "e": "gone"}))
    assert peers.select(101) == "abcd"


def test_last_majority_counts_for_a_while_after_an_outage() -> None:
    peers = Peers("abcde")
    assert peers.select(105, "bc") == "abc"
    assert [peers.select(now_s) for now_s in (200, 205, 210)] == ["abc"] * 3
    assert peers.select(211, "d") == "abcd"
    assert peers.select(212) == "abcde"


def test_half_of_the_nodes_does_not_replace_the_last_majority() -> None:
    peers = Peers("abcd")
    assert peers.select(105, "bc") == peers.select(110, "b") == "abc"
