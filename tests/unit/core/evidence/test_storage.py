"""Which results of the barriers count as pending writes. tests/system/vm shows the barriers on a real kernel."""

import pytest
from msgspec.structs import replace

from hacore.core.evidence.storage import Barriers, find_pending_writes

PASSED = Barriers(
    disks=["/dev/sdb"], is_ring_ending=False, can_see_rings=True, silent_storage=[], writing_disks=[], unsent_to=[]
)


@pytest.mark.parametrize(
    "barriers", [PASSED, replace(PASSED, writing_disks=["/dev/sdb"]), replace(PASSED, can_see_rings=False)]
)
def test_nothing_is_pending(barriers: Barriers) -> None:
    assert find_pending_writes(barriers) == []


@pytest.mark.parametrize(
    ("barriers", "place"),
    [
        (replace(PASSED, is_ring_ending=True), "possibly to /dev/sdb;"),
        (replace(PASSED, is_ring_ending=True, writing_disks=["/dev/sdc"]), "/dev/sdc, which has writes in flight"),
        (replace(PASSED, is_ring_ending=True, silent_storage=["/srv"]), "/srv, which does not answer"),
        (replace(PASSED, can_see_rings=False, writing_disks=["/dev/sdb"]), "/dev/sdb, which has writes in flight"),
        (replace(PASSED, is_ring_ending=True, disks=[]), "possibly to its storage;"),
        (replace(PASSED, unsent_to=["192.0.2.1 port 3260"]), "192.0.2.1 port 3260"),
    ],
)
def test_first_observation_names_the_storage_and_the_next_command(barriers: Barriers, place: str) -> None:
    text = find_pending_writes(barriers)[0].text
    assert place in text
    assert text.endswith("reconnect the storage")
