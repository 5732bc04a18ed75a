"""Half of the votes are no majority of pmxcfs processes, because the other half could write, too."""

import pytest

from hacore.proxmox.pmxcfs_worker import ProcessGroup, needs_recovery

EQUAL_VOTES = dict.fromkeys("abcd", 1)
UNEQUAL_VOTES = {"a": 2, "b": 1, "c": 1}


@pytest.mark.parametrize(
    ("votes", "nodes", "is_majority"),
    [
        (EQUAL_VOTES, "ab", False),
        (EQUAL_VOTES, "abc", True),
        (UNEQUAL_VOTES, "a", False),
        (UNEQUAL_VOTES, "bc", False),
        (UNEQUAL_VOTES, "ab", True),
    ],
)
def test_majority_has_more_than_half_of_the_votes(votes: dict[str, int], nodes: str, is_majority: bool) -> None:
    assert ProcessGroup(votes, dict.fromkeys(nodes, 7)).is_majority(nodes) == is_majority


def test_files_are_not_trusted_after_half_of_the_processes_have_restarted() -> None:
    files = [f"member.{node}.7" for node in EQUAL_VOTES]
    assert not needs_recovery(ProcessGroup(EQUAL_VOTES, {"a": 7, "b": 7, "c": 7, "d": 8}), files)
    assert needs_recovery(ProcessGroup(EQUAL_VOTES, {"a": 7, "b": 7, "c": 8, "d": 8}), files)
