"""Which results of the barriers count as pending writes. tests/system/vm shows the barriers on a real kernel."""

import pytest

from hacore.core.evidence.storage import Barriers, find_pending_writes

PASSED = Barriers(
    disks=["/dev/sdb"], is_ring_ending=False, can_see_rings=True, silent_storage=[], writing_disks=[], unsent_to=[]
)


@pytest.mark.parametrize(
    "barriers", [PASSED, PASSED._replace(writing_disks=["/dev/sdb"]), PASSED._replace(can_see_rings=False)]
)
def test_nothing_is_pending(barriers: Barriers) -> None:
    assert find_pending_writes(barriers) == []


@pytest.mark.parametrize(
    ("barriers", "place"),
    [
        (PASSED._replace(is_ring_ending=True), "possibly to /dev/sdb;"),
        (PASSED._replace(is_ring_ending=True, writing_disks=["/dev/sdc"]), "/dev/sdc, which has writes in flight"),
        (PASSED._replace(is_ring_ending=True, silent_storage=["/srv"]), "/srv, which does not answer"),
        (PASSED._replace(can_see_rings=False, writing_disks=["/dev/sdb"]), "/dev/sdb, which has writes in flight"),
        (PASSED._replace(is_ring_ending=True, disks=[]), "possibly to its storage;"),
        (PASSED._replace(unsent_to=["192.0.2.1 port 3260"]), "192.0.2.1 port 3260"),
    ],
)
def test_first_observation_names_the_storage_and_the_next_command(barriers: Barriers, place: str) -> None:
    text = find_pending_writes(barriers)[0].text
    assert place in text
    assert text.endswith("reconnect the storage")
